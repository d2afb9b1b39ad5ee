//! Authentication and permissions for both doors.
//!
//! - [`grants`]: the text form of a permission, such as `read:carts/u4`.
//! - [`restrictions`]: what a restricted administrator may change.
//! - [`tokens`]: generates and hashes tokens.
//! - [`refusals`]: logs refused clients.
//!
//! See also `service/user_changes.rs`, `service/node_auth.rs` and `telemetry/audit.rs`.

pub(crate) mod grants;
pub(crate) mod refusals;
pub(crate) mod restrictions;
pub(crate) mod tokens;

use crate::config::settings::Token;
use gramme_core::gossip::user::{Denied, Right, Scope, TokenHash, User};
use gramme_node::Accounts;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError, RwLock};

/// This node's copy of a user.
#[derive(Debug)]
pub(crate) struct UserEntry {
    pub(crate) name: String,
    pub(crate) user: Arc<User>,
    is_admin: bool,
    denied: Denied,
}

/// The identity of an authenticated client.
#[derive(Clone, Debug)]
pub(crate) enum Principal {
    /// Anybody: the cluster has neither a token nor users.
    Anyone,
    /// A client that has presented `security.token`. Such a client is an administrator.
    Token,
    /// Another node of this cluster, which may read this node's status.
    Node,
    /// A user, who has presented the token with this hash.
    User(Arc<UserEntry>, TokenHash),
}

impl Principal {
    /// Returns whether the client has all permissions. It may still have restrictions.
    pub(crate) fn is_admin(&self) -> bool {
        match self {
            Principal::Anyone | Principal::Token => true,
            Principal::Node => false,
            Principal::User(entry, _) => entry.is_admin,
        }
    }

    /// Returns the commands that the client's restrictions deny.
    pub(crate) fn denied(&self) -> Denied {
        if let Principal::User(entry, _) = self { entry.denied } else { Denied::default() }
    }

    /// Returns whether the client has this permission globally.
    pub(crate) fn may(&self, right: Right) -> bool {
        match self {
            Principal::Anyone | Principal::Token => true,
            Principal::Node => right == Right::Metrics,
            Principal::User(entry, _) => entry.user.may(right),
        }
    }

    /// Returns whether the client has this permission on all keys of a bucket that begin with `prefix`.
    pub(crate) fn may_with(&self, right: Right, bucket: &str, prefix: &[u8]) -> bool {
        match self {
            Principal::Anyone | Principal::Token => true,
            Principal::Node => false,
            Principal::User(entry, _) => entry.user.may_with(right, bucket, prefix),
        }
    }

    /// Returns whether the client has any permission on any key of a bucket.
    pub(crate) fn has_access_to(&self, bucket: &str) -> bool {
        match self {
            Principal::Anyone | Principal::Token => true,
            Principal::Node => false,
            Principal::User(entry, _) => entry.user.grants.iter().any(|grant| match &grant.scope {
                Scope::Everything => grant.right.covers_keys(),
                Scope::Bucket(granted) | Scope::Keys(granted, _) => granted == bucket,
            }),
        }
    }

    /// Returns the prefixes in a bucket for which the client has a permission, as text.
    pub(crate) fn prefixes_in(&self, bucket: &str, right: Right) -> Vec<String> {
        let Principal::User(entry, _) = self else { return Vec::new() };
        let prefixes = entry.user.grants.iter().filter_map(|grant| match &grant.scope {
            Scope::Keys(granted, prefix) if granted == bucket && grant.right == right => {
                Some(format!("{:?}", String::from_utf8_lossy(prefix.as_ref())))
            }
            _ => None,
        });
        prefixes.collect()
    }

    /// Returns why the client may not run scripts, as words that follow its name, or `None` if it may.
    pub(crate) fn script_obstacle(&self) -> Option<&'static str> {
        match self {
            Principal::Anyone | Principal::Token => None,
            Principal::User(entry, _) if entry.user.may_run_scripts() => None,
            Principal::User(entry, _) if entry.user.is_denied_scripts() => {
                Some("has the restriction no-scripts")
            }
            Principal::User(..) | Principal::Node => Some("lacks a permission to read or write some keys"),
        }
    }

    /// Returns the client's name, for logs and for Redis.
    pub(crate) fn name(&self) -> &str {
        match self {
            Principal::Anyone | Principal::Token => DEFAULT,
            Principal::Node => "another node",
            Principal::User(entry, _) => &entry.name,
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Credentials<'a> {
    /// A token alone: `security.token`, or `NAME.SECRET` of a user.
    Token(&'a [u8]),
    /// A user's name and a token. Clients that were given only a token send an empty name, or `default`.
    Pair(&'a [u8], &'a [u8]),
}

/// The cluster's users. Shard 0 replaces them whenever gossip brings a change, and all threads read them.
#[derive(Debug, Default)]
pub(crate) struct Users {
    entries: RwLock<Arc<BTreeMap<String, Arc<UserEntry>>>>,
    removed: RwLock<BTreeSet<String>>,
    count: AtomicU64,
    /// Increases with every change, so that a connection knows when to recheck its user.
    revision: AtomicU64,
}

impl Users {
    pub(crate) fn set(&self, accounts: Accounts) {
        let entries = accounts.users.into_iter().map(|(name, user)| {
            let (is_admin, denied) = (user.is_admin(), user.denied());
            (name.clone(), Arc::new(UserEntry { name, user, is_admin, denied }))
        });
        let entries: BTreeMap<String, Arc<UserEntry>> = entries.collect();
        let count = entries.len() as u64;
        *self.entries.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(entries);
        *self.removed.write().unwrap_or_else(PoisonError::into_inner) = accounts.removed;
        self.count.store(count, Relaxed);
        self.revision.fetch_add(1, std::sync::atomic::Ordering::Release);
    }

    /// Returns all users, by name.
    pub(crate) fn all(&self) -> Arc<BTreeMap<String, Arc<UserEntry>>> {
        self.entries.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<UserEntry>> {
        self.entries.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()
    }

    /// Returns whether there was a user of this name who was removed.
    pub(crate) fn was_removed(&self, name: &str) -> bool {
        self.removed.read().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    /// Returns a client-supplied name for the log, but only if that user exists. People mistakenly pass tokens as names, and a token must
    /// not be logged. `is_known` vouches for a name that may not be listed, such as that of a user who was just removed.
    pub(crate) fn name_for_log<'n>(&self, name: &'n str, is_known: bool) -> &'n str {
        if is_known || name == DEFAULT || self.get(name).is_some() { name } else { "(no such user)" }
    }

    /// Returns a number that changes whenever the users do.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Returns the identity of a client without credentials, or `None` if credentials are required.
    pub(crate) fn anonymous(&self, token: Option<&Token>) -> Option<Principal> {
        (token.is_none() && self.count.load(Relaxed) == 0).then_some(Principal::Anyone)
    }

    /// Authenticates a client. Returns `None` if the credentials are invalid.
    pub(crate) fn identify(&self, token: Option<&Token>, credentials: Credentials<'_>) -> Option<Principal> {
        if let Some(anyone) = self.anonymous(token) {
            return Some(anyone);
        }
        let (name, secret) = match credentials {
            Credentials::Token(secret) | Credentials::Pair(b"" | b"default", secret) => {
                if token.is_some_and(|token| token.admits(secret)) {
                    return Some(Principal::Token);
                }
                (tokens::name_in(secret)?, secret)
            }
            Credentials::Pair(name, secret) => (name, secret),
        };
        let entry = self.get(std::str::from_utf8(name).ok()?)?;
        let hash = tokens::hash(secret);
        // This comparison is not constant-time, but the timing of a hash comparison reveals nothing about the token.
        let is_valid = !entry.user.is_off && entry.user.tokens.contains(&hash);
        is_valid.then_some(Principal::User(entry, hash))
    }

    /// Revalidates a client against the current users. Returns `None` if its user is disabled, or the user or token was removed.
    pub(crate) fn revalidate(&self, token: Option<&Token>, principal: &Principal) -> Option<Principal> {
        match principal {
            Principal::Anyone => self.anonymous(token),
            Principal::Token | Principal::Node => Some(principal.clone()),
            Principal::User(before, hash) => {
                let entry = self.get(&before.name)?;
                let is_valid = !entry.user.is_off && entry.user.tokens.contains(hash);
                is_valid.then_some(Principal::User(entry, *hash))
            }
        }
    }
}

/// Redis's name for a client that gives no user name.
pub(crate) const DEFAULT: &str = "default";

#[cfg(test)]
mod tests;
