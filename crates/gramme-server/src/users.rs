//! Authentication and permissions for both doors.
//!
//! - [`grants`]: the text form of a permission, such as `read:carts/u4`.
//! - [`tokens`]: generates and hashes tokens.
//! - [`refusals`]: logs refused clients.
//!
//! See also `service/user_changes.rs`, `service/node_auth.rs` and `telemetry/audit.rs`.

pub(crate) mod grants;
pub(crate) mod refusals;
pub(crate) mod tokens;

use crate::config::settings::Token;
use gramme_core::gossip::user::{Right, Scope, TokenHash, User};
use gramme_node::Accounts;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};

/// This node's copy of a user.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) name: String,
    pub(crate) user: Arc<User>,
    is_admin: bool,
}

/// The identity of an authenticated client.
#[derive(Clone, Debug)]
pub(crate) enum Who {
    /// Anybody: the cluster has neither a token nor users.
    Anyone,
    /// A client that has presented `security.token`, which is an administrator.
    Token,
    /// Another node of this cluster, which may read this node's status.
    Node,
    /// A user, who has presented the token with this hash.
    User(Arc<Known>, TokenHash),
}

impl Who {
    /// Returns whether the client may do everything.
    pub(crate) fn is_admin(&self) -> bool {
        match self {
            Who::Anyone | Who::Token => true,
            Who::Node => false,
            Who::User(known, _) => known.is_admin,
        }
    }

    /// Returns whether the client has this permission globally.
    pub(crate) fn may(&self, right: Right) -> bool {
        match self {
            Who::Anyone | Who::Token => true,
            Who::Node => right == Right::Metrics,
            Who::User(known, _) => known.user.may(right),
        }
    }

    /// Returns whether the client has this permission on all keys of a bucket that begin with `prefix`.
    pub(crate) fn may_with(&self, right: Right, bucket: &str, prefix: &[u8]) -> bool {
        match self {
            Who::Anyone | Who::Token => true,
            Who::Node => false,
            Who::User(known, _) => known.user.may_with(right, bucket, prefix),
        }
    }

    /// Returns whether the client has any permission on any key of a bucket.
    pub(crate) fn may_something_in(&self, bucket: &str) -> bool {
        match self {
            Who::Anyone | Who::Token => true,
            Who::Node => false,
            Who::User(known, _) => known.user.grants.iter().any(|grant| match &grant.scope {
                Scope::Everything => grant.right != Right::Metrics,
                Scope::Bucket(mine) | Scope::Keys(mine, _) => mine == bucket,
            }),
        }
    }

    /// Returns the client's name, for logs and for Redis.
    pub(crate) fn name(&self) -> &str {
        match self {
            Who::Anyone | Who::Token => DEFAULT,
            Who::Node => "another node",
            Who::User(known, _) => &known.name,
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Presented<'a> {
    /// A token alone: `security.token`, or `NAME.SECRET` of a user.
    Token(&'a [u8]),
    /// A user's name and a token.
    Pair(&'a [u8], &'a [u8]),
}

/// The cluster's users. Shard 0 replaces them whenever gossip brings a change, and all threads read them.
#[derive(Debug, Default)]
pub(crate) struct Users {
    known: RwLock<Arc<BTreeMap<String, Arc<Known>>>>,
    removed: RwLock<BTreeSet<String>>,
    count: AtomicU64,
    /// Increases with every change, so that a connection knows when to recheck its user.
    revision: AtomicU64,
    level: AtomicU32,
}

impl Users {
    pub(crate) fn set(&self, accounts: Accounts) {
        let known = accounts.users.into_iter().map(|(name, user)| {
            let is_admin = user.is_admin();
            (name.clone(), Arc::new(Known { name, user, is_admin }))
        });
        let known: BTreeMap<String, Arc<Known>> = known.collect();
        let count = known.len() as u64;
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(known);
        *self.removed.write().unwrap_or_else(PoisonError::into_inner) = accounts.removed;
        self.level.store(accounts.level, Relaxed);
        self.count.store(count, Relaxed);
        self.revision.fetch_add(1, std::sync::atomic::Ordering::Release);
    }

    /// Returns all users, by name.
    pub(crate) fn all(&self) -> Arc<BTreeMap<String, Arc<Known>>> {
        self.known.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Known>> {
        self.known.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    /// Returns whether there was a user of this name who was removed.
    pub(crate) fn was_removed(&self, name: &str) -> bool {
        self.removed.read().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    /// Returns a client-supplied name for the log, but only if that user exists. People mistakenly pass tokens as names, and a token must
    /// not be logged.
    pub(crate) fn name_for_log(&self, given: Option<&[u8]>) -> String {
        let Some(given) = given else { return DEFAULT.to_owned() };
        match std::str::from_utf8(given) {
            Ok(name) if name == DEFAULT || self.get(name).is_some() => name.to_owned(),
            _ => "no known user".to_owned(),
        }
    }

    /// Returns a number that changes whenever the users do.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Returns the cluster's format level.
    pub(crate) fn level(&self) -> u32 {
        self.level.load(Relaxed)
    }

    /// Returns the identity of a client without credentials, or `None` if credentials are required.
    pub(crate) fn stranger(&self, token: Option<&Token>) -> Option<Who> {
        (token.is_none() && self.count.load(Relaxed) == 0).then_some(Who::Anyone)
    }

    /// Authenticates a client. Returns `None` if the credentials are invalid.
    pub(crate) fn identify(&self, token: Option<&Token>, presented: Presented<'_>) -> Option<Who> {
        if let Some(anyone) = self.stranger(token) {
            return Some(anyone);
        }
        let (name, secret) = match presented {
            Presented::Token(secret) | Presented::Pair(b"" | b"default", secret)
                if token.is_some_and(|token| token.admits(secret)) =>
            {
                return Some(Who::Token);
            }
            Presented::Token(secret) => (tokens::name_in(secret)?, secret),
            Presented::Pair(name, secret) => (name, secret),
        };
        let known = self.get(std::str::from_utf8(name).ok()?)?;
        let hash = tokens::hash(secret);
        // This comparison is not constant-time, but the timing of a hash comparison reveals nothing about the token.
        let is_valid = !known.user.is_off && known.user.tokens.contains(&hash);
        is_valid.then_some(Who::User(known, hash))
    }

    /// Revalidates a client against the current users. Returns `None` if its user is disabled, or the user or token was removed.
    pub(crate) fn again(&self, token: Option<&Token>, who: &Who) -> Option<Who> {
        match who {
            Who::Anyone => self.stranger(token),
            Who::Token | Who::Node => Some(who.clone()),
            Who::User(before, hash) => {
                let known = self.get(&before.name)?;
                let is_valid = !known.user.is_off && known.user.tokens.contains(hash);
                is_valid.then_some(Who::User(known, *hash))
            }
        }
    }
}

/// Redis's name for a client that gives no user name.
pub(crate) const DEFAULT: &str = "default";

/// Returns a user name that is safe to log. Unknown names are hidden, because people mistakenly type a token instead of a name.
pub(crate) fn name_for_log<'n>(users: &Users, name: &'n str, is_done: bool) -> &'n str {
    if is_done || users.get(name).is_some() { name } else { "(no such user)" }
}

#[cfg(test)]
mod tests;
