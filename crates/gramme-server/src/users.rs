//! Who the clients of this node are, and what each may do. Both doors ask this module.
//!
//! ```text
//! grants   the text form of a right, such as `read:carts/u4`
//! tokens   makes tokens, and hashes them
//! change   adds, changes and removes users
//! between  how nodes of the cluster prove themselves at each other's HTTP doors
//! refusals logs who was refused
//! audit    logs the orders that change the cluster
//! ```

pub(crate) mod grants;
pub(crate) mod refusals;
pub(crate) mod tokens;

use crate::config::settings::Token;
use gramme_core::gossip::user::{Right, Scope, TokenHash, User};
use gramme_node::Accounts;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock};

/// A user as this node knows it.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) name: String,
    pub(crate) user: Arc<User>,
    is_admin: bool,
}

/// A client that this node has admitted.
#[derive(Clone, Debug)]
pub(crate) enum Who {
    /// Anybody: the cluster has neither a token nor users.
    Anyone,
    /// A client that has presented `security.token`, which is an administrator.
    Token,
    /// Another node of this cluster, which may read how this one is.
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

    /// Returns whether the client has a right on everything.
    pub(crate) fn may(&self, right: Right) -> bool {
        match self {
            Who::Anyone | Who::Token => true,
            Who::Node => right == Right::Metrics,
            Who::User(known, _) => known.user.may(right),
        }
    }

    /// Returns whether the client has a right on all keys of a bucket that begin with `prefix`.
    pub(crate) fn may_with(&self, right: Right, bucket: &str, prefix: &[u8]) -> bool {
        match self {
            Who::Anyone | Who::Token => true,
            Who::Node => false,
            Who::User(known, _) => known.user.may_with(right, bucket, prefix),
        }
    }

    /// Returns whether the client has a right on any key of a bucket.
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

/// The users of the cluster. Shard 0 replaces them whenever gossip brings news, and all threads read them.
#[derive(Debug, Default)]
pub(crate) struct Users {
    known: RwLock<Arc<BTreeMap<String, Arc<Known>>>>,
    removed: RwLock<BTreeSet<String>>,
    count: AtomicU64,
    /// Grows with every change, so that a connection notices when to look again.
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

    /// Returns a name that a client has given, for the log, if there is such a user. People put tokens in the place of
    /// names, and a token must not be logged.
    pub(crate) fn name_for_log(&self, given: Option<&[u8]>) -> String {
        let Some(given) = given else { return DEFAULT.to_owned() };
        match std::str::from_utf8(given) {
            Ok(name) if name == DEFAULT || self.get(name).is_some() => name.to_owned(),
            _ => "no known user".to_owned(),
        }
    }

    /// Returns a number that is another one after every change.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Returns the level whose formats the cluster uses.
    pub(crate) fn level(&self) -> u32 {
        self.level.load(Relaxed)
    }

    /// Returns who a client is that has presented nothing; `None` if clients have to.
    pub(crate) fn stranger(&self, token: Option<&Token>) -> Option<Who> {
        (token.is_none() && self.count.load(Relaxed) == 0).then_some(Who::Anyone)
    }

    /// Returns who has presented this; `None` if it is not valid.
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
        // The comparison may take longer the more of a hash is right. That tells nothing about the token itself.
        let is_valid = !known.user.is_off && known.user.tokens.contains(&hash);
        is_valid.then_some(Who::User(known, hash))
    }

    /// Returns the same client as the users are known now; `None` if the user or the token was removed.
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

/// The name that Redis has for a client that gives none.
pub(crate) const DEFAULT: &str = "default";

/// Returns the name of a user as the log may show it. People also type a token in the place of a name, so a name that no
/// user has is left out.
pub(crate) fn name_for_log<'n>(users: &Users, name: &'n str, is_done: bool) -> &'n str {
    if is_done || users.get(name).is_some() { name } else { "(no such user)" }
}

#[cfg(test)]
mod tests;
