//! The options that a connection has chosen for its commands.

use crate::doors::resp::RespShard;
use crate::keys::{KeyClient, databases};
use gramme_core::bucket::Level;
use gramme_core::gossip::user::Denied;

#[derive(Clone, Copy, Default)]
pub(crate) struct Scope {
    /// The connection's ID in CLIENT LIST.
    pub(crate) client_id: i64,
    /// The number of the database that the client has selected.
    pub(crate) database: usize,
    /// Whether SELECT failed to prepare the database's bucket, so that this must be retried before a command uses it.
    pub(crate) is_closed: bool,
    /// Whether the user is restricted to some keys of the database.
    pub(crate) has_limits: bool,
    /// Whether the user lacks permission to publish on some channels.
    pub(crate) has_closed_channels: bool,
    /// Whether the user may read every channel, so that its scripts may call PUBSUB.
    pub(crate) may_list_channels: bool,
    /// Whether the user may read and write every bucket, so that its scripts may call SELECT and FLUSHALL.
    pub(crate) may_use_all_databases: bool,
    /// Whether the user may read every bucket, so that its scripts may see the sizes of databases and the keys in channel names.
    pub(crate) may_read_all: bool,
    pub(crate) is_admin: bool,
    /// The commands that the user may not run, in scripts either.
    pub(crate) denied: Denied,
    /// Whether the command is a script whose reads the client tracks.
    pub(crate) tracks_script: bool,
    /// R and W for commands that do not specify them. With `None`, the bucket's settings apply.
    pub(crate) r: Option<Level>,
    pub(crate) w: Option<Level>,
}

impl Scope {
    /// Returns the bucket of the connection's database.
    pub(crate) fn bucket(self) -> &'static str {
        databases::BUCKETS[self.database]
    }

    /// Goes back to the database and the levels of an earlier scope. The permissions stay current.
    pub(crate) fn restore_options(&mut self, earlier: Scope) {
        let Scope { database, is_closed, r, w, .. } = earlier;
        *self = Scope { database, is_closed, r, w, ..*self };
    }

    /// Creates the `KeyClient` for one command. `explain` says whether to record the steps that the nodes take.
    pub(crate) fn client(self, shard: &RespShard, explain: bool) -> KeyClient<'_> {
        KeyClient::new(shard, self.r, self.w, explain)
    }
}
