//! The Redis commands that a user can be denied one by one.

/// A command of Redis's category `@dangerous`. The others in that category need the permission `admin`. The numbers are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dangerous {
    Config = 7,
    FlushAll = 8,
    FlushDb = 9,
    Info = 10,
    Keys = 11,
    Latency = 12,
    Restore = 13,
    Role = 14,
    Sort = 15,
    SortRo = 16,
}

use Dangerous::{Config, FlushAll, FlushDb, Info, Keys, Latency, Restore, Role, Sort, SortRo};

impl Dangerous {
    pub const ALL: [Dangerous; 10] =
        [Config, FlushAll, FlushDb, Info, Keys, Latency, Restore, Role, Sort, SortRo];

    /// Returns the name of the restriction that denies the command.
    pub fn restriction(self) -> &'static str {
        match self {
            Config => "no-config",
            FlushAll => "no-flushall",
            FlushDb => "no-flushdb",
            Info => "no-info",
            Keys => "no-keys",
            Latency => "no-latency",
            Restore => "no-restore",
            Role => "no-role",
            Sort => "no-sort",
            SortRo => "no-sort_ro",
        }
    }

    /// Returns the command's name, in lower case.
    pub fn command(self) -> &'static str {
        &self.restriction()["no-".len()..]
    }

    /// Parses the output of [`Dangerous::command`].
    pub fn parse(command: &str) -> Option<Dangerous> {
        Dangerous::ALL.into_iter().find(|known| known.command() == command)
    }
}

/// A set of dangerous commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Denied(u32);

impl Denied {
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn has(self, command: Dangerous) -> bool {
        self.0 & (1 << command as u8) != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Dangerous> {
        Dangerous::ALL.into_iter().filter(move |command| self.has(*command))
    }
}

impl FromIterator<Dangerous> for Denied {
    fn from_iter<I: IntoIterator<Item = Dangerous>>(commands: I) -> Denied {
        Denied(commands.into_iter().fold(0, |bits, command| bits | (1 << command as u8)))
    }
}
