//! Merges concurrent changes of a user, so that the removal of the user or of a token beats any edit that did not know of it.
//!
//! An entry that creates or removes a user is an *origin*, and replaces all that came before it. An edit names the origin that it descends
//! from. Entries with different origins are ordered by those origins and not by their own stamps, so a removal beats every edit of the
//! user that it has removed. Edits with the same origin are merged part by part.

use super::{Grant, TokenHash, User, read_flag, read_grants, read_tokens, write_grants, write_tokens};
use crate::codec::{BadBytes, Reader, Writer};
use crate::gossip::Entry;
use crate::hlc::Stamp;
use crate::limits::{USER_BYTES_MAX, USER_REMOVED_TOKENS_MAX};
use alloc::collections::{BTreeMap, BTreeSet};

/// Merges two entries of one user. Commutative, associative and idempotent, whatever the entries contain.
pub fn join(one: &Entry, other: &Entry) -> Entry {
    let rank = |entry: &Entry, edited: &Option<Edited>| match edited {
        Some(edited) => (edited.origin, true),
        None => ((entry.stamp, entry.tie), false),
    };
    let edits = (Edited::read(one).ok(), Edited::read(other).ok());
    let ranks = (rank(one, &edits.0), rank(other, &edits.1));
    match edits {
        (Some(mine), Some(theirs)) if ranks.0 == ranks.1 => {
            let (stamp, tie) = (one.stamp, one.tie).max((other.stamp, other.tie));
            mine.join(theirs).entry(stamp, tie)
        }
        _ => (ranks.0, one).max((ranks.1, other)).1.clone(),
    }
}

/// A user who has been edited. Each part has the stamp of its last change, and of two versions of a part the later wins.
#[derive(Clone)]
pub(super) struct Edited {
    /// The stamp and the tiebreaker of the entry that created the user.
    origin: (Stamp, u64),
    is_off: (Stamp, bool),
    /// After a merge, these may include tokens that `removals` overrules.
    tokens: (Stamp, BTreeSet<TokenHash>),
    grants: (Stamp, BTreeSet<Grant>),
    /// The latest tokens that were removed, by [`prefix_of`]. The flag is `false` if the token has since been added again.
    removals: BTreeMap<u64, (Stamp, bool)>,
}

impl Edited {
    /// Reads an entry of either kind. Returns `None` if it has no user.
    pub(super) fn from_entry(entry: &Entry) -> Option<Edited> {
        Edited::read(entry).ok().or_else(|| {
            let (User { is_off, tokens, grants }, stamp) = (User::read(entry).ok()??, entry.stamp);
            Some(Edited {
                origin: (stamp, entry.tie),
                is_off: (stamp, is_off),
                tokens: (stamp, tokens),
                grants: (stamp, grants),
                removals: BTreeMap::new(),
            })
        })
    }

    pub(super) fn user(&self) -> User {
        let is_valid = |token: &&TokenHash| {
            self.removals.get(&prefix_of(token)).is_none_or(|(_, is_removed)| !is_removed)
        };
        let tokens = self.tokens.1.iter().filter(is_valid).copied().collect();
        User { is_off: self.is_off.1, tokens, grants: self.grants.1.clone() }
    }

    /// Stamps the parts in which `after` differs.
    pub(super) fn edit(mut self, after: &User, stamp: Stamp) -> Edited {
        let before = self.user();
        if before.is_off != after.is_off {
            self.is_off = (stamp, after.is_off);
        }
        if before.grants != after.grants {
            self.grants = (stamp, after.grants.clone());
        }
        if before.tokens != after.tokens {
            self.tokens = (stamp, after.tokens.clone());
        }
        for added in after.tokens.difference(&before.tokens) {
            self.removals.entry(prefix_of(added)).and_modify(|removal| *removal = (stamp, false));
        }
        self.removals
            .extend(before.tokens.difference(&after.tokens).map(|token| (prefix_of(token), (stamp, true))));
        self.with_latest_removals()
    }

    fn join(self, other: Edited) -> Edited {
        let mut removals = self.removals;
        for (prefix, theirs) in other.removals {
            removals.entry(prefix).and_modify(|mine| *mine = theirs.max(*mine)).or_insert(theirs);
        }
        let joined = Edited {
            origin: self.origin,
            is_off: self.is_off.max(other.is_off),
            tokens: self.tokens.max(other.tokens),
            grants: self.grants.max(other.grants),
            removals,
        };
        joined.with_latest_removals()
    }

    fn with_latest_removals(mut self) -> Edited {
        while self.removals.len() > USER_REMOVED_TOKENS_MAX
            && let Some((_, oldest)) = self.removals.iter().map(|(prefix, removal)| (*removal, *prefix)).min()
        {
            self.removals.remove(&oldest);
        }
        self
    }

    pub(super) fn entry(&self, stamp: Stamp, tie: u64) -> Entry {
        let mut w = Writer::new();
        w.u8(EDITED);
        w.u64(self.origin.0.0);
        w.u64(self.origin.1);
        w.u64(self.is_off.0.0);
        w.u8(self.is_off.1.into());
        w.u64(self.tokens.0.0);
        write_tokens(&mut w, &self.tokens.1);
        w.u64(self.grants.0.0);
        write_grants(&mut w, &self.grants.1);
        w.varint(self.removals.len() as u64);
        for (prefix, (stamp, is_removed)) in &self.removals {
            w.u64(*prefix);
            w.u64(stamp.0);
            w.u8((*is_removed).into());
        }
        Entry { stamp, tie, bytes: w.into_bytes() }
    }

    /// Reads the entry of an edit. Refuses stamps that are later than the entry's own, since only that one is checked against the time.
    /// Also refuses what [`Edited::entry`] would write differently, and grants so long that a merge could exceed the limit of an entry.
    pub(super) fn read(entry: &Entry) -> Result<Edited, BadBytes> {
        let mut r = Reader::new(&entry.bytes);
        if r.u8()? != EDITED {
            return Err(BadBytes::Malformed);
        }
        let stamp = |r: &mut Reader<'_>| {
            Some(Stamp(r.u64()?)).filter(|stamp| *stamp <= entry.stamp).ok_or(BadBytes::Malformed)
        };
        let origin = (stamp(&mut r)?, r.u64()?);
        let is_off = (stamp(&mut r)?, read_flag(&mut r)?);
        let tokens = (stamp(&mut r)?, read_tokens(&mut r)?);
        let (granted_at, grants_from) = (stamp(&mut r)?, r.position());
        let grants = (granted_at, read_grants(&mut r)?);
        let grants_bytes = r.position() - grants_from;
        let count = r.count(USER_REMOVED_TOKENS_MAX)?;
        let removal = |_| Ok((r.u64()?, (stamp(&mut r)?, read_flag(&mut r)?)));
        let removals = (0..count).map(removal).collect::<Result<_, BadBytes>>()?;
        let edited = Edited { origin, is_off, tokens, grants, removals };
        let is_valid = grants_bytes <= USER_BYTES_MAX && edited.entry(entry.stamp, entry.tie) == *entry;
        if is_valid { Ok(edited) } else { Err(BadBytes::Malformed) }
    }
}

/// Returns the first eight bytes of a token's hash.
fn prefix_of(token: &TokenHash) -> u64 {
    u64::from_le_bytes(core::array::from_fn(|at| token[at]))
}

/// The first byte of an edit. An origin is empty, or begins with 0 or 1.
const EDITED: u8 = 2;
