//! The cluster secret, and its rotation.
//!
//! A rotation has two steps. Each reaches the nodes one by one, and must have reached all of them before the next begins:
//!
//! | after | a peer must know | contexts are signed with | contexts are accepted with |
//! |---|---|---|---|
//! | | old | old | old |
//! | [`Secrets::begin_rotation`] | old or new | old | old or new |
//! | [`Secrets::finish_rotation`] | new | new | old or new |
//!
//! Invariant: two nodes that are at most one step apart share a secret, and accept each other's contexts.

use crate::context::{BadContext, Context, Secret};
use crate::id::Key;
use core::fmt;

/// The secrets that a node knows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Secrets {
    /// Signs contexts, and authenticates peers.
    pub current: Secret,
    /// The secret that will replace `current`, while a rotation is unfinished.
    pub next: Option<Secret>,
    /// The secret that `current` has replaced. It admits no peer, but its contexts stay valid until the next rotation finishes.
    pub previous: Option<Secret>,
}

impl Secrets {
    /// Returns the secrets that authenticate a peer: the current one, and then the next.
    pub fn for_peers(&self) -> impl DoubleEndedIterator<Item = Secret> + use<> {
        [self.current].into_iter().chain(self.next)
    }

    pub fn admits_peer(&self, secret: &Secret) -> bool {
        self.for_peers().any(|admitted| admitted == *secret)
    }

    /// Parses a token, and checks that it was signed for this key with any of the secrets.
    pub fn read_context(&self, token: &str, key: &Key) -> Result<Context, BadContext> {
        let mut results =
            self.for_peers().chain(self.previous).map(|secret| Context::from_token(token, key, &secret));
        results.find(|result| *result != Err(BadContext::Garbled)).unwrap_or(Err(BadContext::Garbled))
    }

    /// Adds the next secret, unless there is one.
    pub fn begin_rotation(self, next: Secret) -> Secrets {
        Secrets { next: self.next.or(Some(next)), ..self }
    }

    /// Replaces the current secret with the next, if there is one.
    pub fn finish_rotation(self) -> Secrets {
        self.next.map_or(self, |next| Secrets { current: next, next: None, previous: Some(self.current) })
    }

    /// Whether `earlier` is the same as these secrets, or a recent step on the way to them.
    pub fn follows(&self, earlier: &Secrets) -> bool {
        let is_same_rotation =
            self.current == earlier.current && earlier.next.is_none_or(|next| self.next == Some(next));
        is_same_rotation || self.previous == Some(earlier.current)
    }
}

impl From<&Secret> for Secrets {
    /// Returns the secrets of a cluster that has never rotated them.
    fn from(secret: &Secret) -> Secrets {
        Secrets { current: *secret, next: None, previous: None }
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}
