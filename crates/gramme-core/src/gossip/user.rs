//! The users of a cluster: the hashes of their tokens, and their permissions. Gossip spreads one entry per user.

mod dangerous;
mod edits;

pub use dangerous::{Dangerous, Denied};
pub use edits::join;

use super::{Entry, Name};
use crate::codec::{BadBytes, Reader, Writer};
use crate::hlc::Stamp;
use crate::id::NodeId;
use crate::limits::{USER_GRANTS_MAX, USER_NAME_BYTES_MAX, USER_TOKENS_MAX};
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use bytes::Bytes;
use edits::Edited;

/// A permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Right {
    Read,
    /// Write and delete keys.
    Write,
    /// Do everything: also change the ring, buckets and users.
    Admin,
    /// Read the state of the cluster and of its nodes, but no data.
    Metrics,
    /// Read all that a backup holds, and change nothing.
    Backup,
    /// A restriction: the user may run no scripts, even as an administrator. See [`User::may_run_scripts`].
    NoScripts,
    /// A restriction: the user may not run this command, even as an administrator.
    No(Dangerous),
}

impl Right {
    /// All but those that name a command.
    pub const ALL: [Right; 6] =
        [Right::Read, Right::Write, Right::Admin, Right::Metrics, Right::Backup, Right::NoScripts];

    pub fn as_str(self) -> &'static str {
        match self {
            Right::Read => "read",
            Right::Write => "write",
            Right::Admin => "admin",
            Right::Metrics => "metrics",
            Right::Backup => "backup",
            Right::NoScripts => "no-scripts",
            Right::No(command) => command.restriction(),
        }
    }

    /// Whether this permission allows clients to read or write keys.
    pub fn covers_keys(self) -> bool {
        matches!(self, Right::Read | Right::Write | Right::Admin)
    }

    /// Whether this takes something away from a user.
    pub fn is_restriction(self) -> bool {
        matches!(self, Right::NoScripts | Right::No(_))
    }

    /// Parses the output of [`Right::as_str`].
    pub fn parse(word: &str) -> Option<Right> {
        Right::ALL.into_iter().chain(Dangerous::ALL.map(Right::No)).find(|right| right.as_str() == word)
    }
}

/// The keys to which a permission applies, or which a request touches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// All keys, and all operations that involve no keys.
    Everything,
    Bucket(String),
    /// The keys of a bucket that begin with these bytes.
    Keys(String, Bytes),
}

impl Scope {
    /// Whether all keys of a bucket that begin with `prefix` are in this scope. A single key is its own prefix.
    pub fn has(&self, bucket: &str, prefix: &[u8]) -> bool {
        match self {
            Scope::Everything => true,
            Scope::Bucket(mine) => mine == bucket,
            Scope::Keys(mine, own_prefix) => mine == bucket && prefix.starts_with(own_prefix),
        }
    }
}

/// A permission for some keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    pub right: Right,
    /// The keys; [`Scope::Everything`] for all but [`Right::Read`] and [`Right::Write`].
    pub scope: Scope,
}

/// The SHA-256 of a token.
pub type TokenHash = [u8; 32];

/// A user, without the name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// Whether the user is disabled.
    pub is_off: bool,
    pub tokens: BTreeSet<TokenHash>,
    /// What the user may do.
    pub grants: BTreeSet<Grant>,
}

impl User {
    /// Whether the user may do everything.
    pub fn is_admin(&self) -> bool {
        !self.is_off && self.grants.iter().any(|grant| grant.right == Right::Admin)
    }

    pub fn may(&self, right: Right) -> bool {
        self.has(right, |scope| *scope == Scope::Everything)
    }

    /// Whether the user has a permission for all keys of a bucket that begin with `prefix`.
    pub fn may_with(&self, right: Right, bucket: &str, prefix: &[u8]) -> bool {
        self.has(right, |scope| scope.has(bucket, prefix))
    }

    /// Whether the user has a permission on some keys or channels, and is not denied scripts.
    pub fn may_run_scripts(&self) -> bool {
        self.grants.iter().any(|grant| grant.right.covers_keys()) && !self.is_denied_scripts()
    }

    pub fn is_denied_scripts(&self) -> bool {
        self.grants.contains(&Grant { right: Right::NoScripts, scope: Scope::Everything })
    }

    /// Returns the commands that the user's restrictions deny.
    pub fn denied(&self) -> Denied {
        let command = |grant: &Grant| if let Right::No(command) = grant.right { Some(command) } else { None };
        self.grants.iter().filter_map(command).collect()
    }

    fn has(&self, right: Right, covers: impl Fn(&Scope) -> bool) -> bool {
        let allows =
            |grant: &Grant| grant.right == Right::Admin || grant.right == right && covers(&grant.scope);
        !self.is_off && self.grants.iter().any(allows)
    }

    /// Returns a gossip entry that creates a user, and replaces all that came before. `None` marks the user as removed: the entry stays, so
    /// that a node that was offline does not bring the user back.
    pub fn entry(name: &str, user: Option<&User>, stamp: Stamp, author: NodeId) -> (Name, Entry) {
        let mut w = Writer::new();
        if let Some(user) = user {
            w.u8(user.is_off.into());
            write_tokens(&mut w, &user.tokens);
            write_grants(&mut w, &user.grants);
        }
        let name = Name::User(Bytes::copy_from_slice(name.as_bytes()));
        (name, Entry { stamp, tie: author.0, bytes: w.into_bytes() })
    }

    /// Returns a gossip entry that changes the user of the entry `before` into this one, or `None` if that entry has no user. The change
    /// loses to a concurrent removal ([`join`]). `stamp` must be later than that of `before`.
    pub fn edit_entry(&self, before: &Entry, stamp: Stamp, author: NodeId) -> Option<Entry> {
        Some(Edited::from_entry(before)?.edit(self, stamp, author.0).entry(stamp, author.0))
    }

    /// Reads an entry that [`User::entry`] or [`User::edit_entry`] made; `None` if the user was removed.
    pub fn read(entry: &Entry) -> Result<Option<User>, BadBytes> {
        if entry.bytes.is_empty() {
            return Ok(None);
        }
        if let Ok(edited) = Edited::read(entry) {
            return Ok(Some(edited.user()));
        }
        let mut r = Reader::new(&entry.bytes);
        let user =
            User { is_off: read_flag(&mut r)?, tokens: read_tokens(&mut r)?, grants: read_grants(&mut r)? };
        r.end()?;
        Ok(Some(user))
    }
}

/// Whether this is a valid user name. Names appear in tokens, logs and Redis ACL rules, so they must not contain spaces or anything special
/// to a terminal or shell.
pub fn is_user_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    (1..=USER_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

fn read_flag(r: &mut Reader<'_>) -> Result<bool, BadBytes> {
    match r.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(BadBytes::Malformed),
    }
}

fn write_tokens(w: &mut Writer, tokens: &BTreeSet<TokenHash>) {
    w.varint(tokens.len() as u64);
    tokens.iter().for_each(|token| w.raw(token));
}

fn read_tokens(r: &mut Reader<'_>) -> Result<BTreeSet<TokenHash>, BadBytes> {
    let count = r.count(USER_TOKENS_MAX)?;
    (0..count).map(|_| r.raw(32)?.try_into().map_err(|_| BadBytes::Malformed)).collect()
}

fn write_grants(w: &mut Writer, grants: &BTreeSet<Grant>) {
    w.varint(grants.len() as u64);
    grants.iter().for_each(|grant| write_grant(w, grant));
}

fn read_grants(r: &mut Reader<'_>) -> Result<BTreeSet<Grant>, BadBytes> {
    let count = r.count(USER_GRANTS_MAX)?;
    (0..count).map(|_| read_grant(r)).collect()
}

fn write_grant(w: &mut Writer, grant: &Grant) {
    w.u8(match grant.right {
        Right::Read => 1,
        Right::Write => 2,
        Right::Admin => 3,
        Right::Metrics => 4,
        Right::Backup => 5,
        Right::NoScripts => 6,
        Right::No(command) => command as u8,
    });
    match &grant.scope {
        Scope::Everything => w.u8(0),
        Scope::Bucket(bucket) => {
            w.u8(1);
            w.slice(bucket.as_bytes());
        }
        Scope::Keys(bucket, prefix) => {
            w.u8(2);
            w.slice(bucket.as_bytes());
            w.slice(prefix);
        }
    }
}

fn read_grant(r: &mut Reader<'_>) -> Result<Grant, BadBytes> {
    let right = match r.u8()? {
        1 => Right::Read,
        2 => Right::Write,
        3 => Right::Admin,
        4 => Right::Metrics,
        5 => Right::Backup,
        6 => Right::NoScripts,
        code => Right::No(
            Dangerous::ALL.into_iter().find(|known| *known as u8 == code).ok_or(BadBytes::Malformed)?,
        ),
    };
    let scope = match r.u8()? {
        0 => Scope::Everything,
        1 => Scope::Bucket(r.text()?.to_string()),
        2 => Scope::Keys(r.text()?.to_string(), Bytes::copy_from_slice(r.slice()?)),
        _ => return Err(BadBytes::Malformed),
    };
    Ok(Grant { right, scope })
}
