//! Merges concurrent changes of a user, so that none undoes another, and the stricter one wins where they conflict.
//!
//! An entry that creates or removes a user is an *origin*, and replaces all that came before it. An edit names the origin that it descends
//! from. Entries with different origins are ordered by those origins and not by their own stamps, so a removal beats every edit of the
//! user that it has removed.
//!
//! Edits with the same origin merge as an observed-remove set of tokens, permissions and restrictions. A change of an item replaces the
//! changes of it that its author knew, and a version vector tells those from the ones that have yet to arrive. So nothing that was removed
//! can return, without a tombstone. The tombstones of tokens and permissions only serve to beat concurrent additions.

mod codec;

use super::{Grant, TokenHash, User, write_grant};
use crate::codec::Writer;
use crate::gossip::Entry;
use crate::hlc::Stamp;
use crate::limits::{USER_AUTHORS_MAX, USER_BYTES_MAX, USER_GRANTS_MAX, USER_REMOVALS_MAX, USER_TOKENS_MAX};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Merges two entries of one user. Commutative and idempotent, and associative unless the result exceeds a limit. Nodes converge even then,
/// because what a merge drops counts as replaced.
pub fn join(one: &Entry, other: &Entry) -> Entry {
    let rank = |entry: &Entry, edited: &Option<Edited>| match edited {
        Some(edited) => (edited.origin, true),
        None => ((entry.stamp, entry.tie), false),
    };
    let edits = (Edited::read(one).ok(), Edited::read(other).ok());
    let ranks = (rank(one, &edits.0), rank(other, &edits.1));
    match edits {
        (Some(mine), Some(theirs)) if ranks.0 == ranks.1 && one != other => {
            let (stamp, tie) = (one.stamp, one.tie).max((other.stamp, other.tie));
            mine.join(&theirs).entry(stamp, tie)
        }
        _ => (ranks.0, one).max((ranks.1, other)).1.clone(),
    }
}

/// A user who has been edited.
#[derive(Clone, Default)]
pub(super) struct Edited {
    /// The stamp and the tiebreaker of the entry that created the user.
    origin: (Stamp, u64),
    /// The version vector: the stamp of the last edit of each author.
    seen: BTreeMap<u64, Stamp>,
    /// The edits of all authors up to this stamp count as seen. It rises when an author is dropped from `seen`.
    floor: Stamp,
    /// The changes that no other has replaced.
    changes: BTreeSet<Change>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    item: Item,
    stamp: Stamp,
    author: u64,
    /// Whether this is a tombstone. Its item is then a [key](Item::key).
    is_removal: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Off,
    Token(TokenHash),
    Grant(Grant),
}

impl Item {
    fn all_of(user: &User) -> BTreeSet<Item> {
        let (tokens, grants) = (user.tokens.iter().copied(), user.grants.iter().cloned());
        tokens
            .map(Item::Token)
            .chain(grants.map(Item::Grant))
            .chain(user.is_off.then_some(Item::Off))
            .collect()
    }

    /// Returns what a tombstone keeps of the item. Of a token, that is the first eight bytes of its hash.
    fn key(&self) -> Item {
        match self {
            Item::Token(hash) => Item::Token(core::array::from_fn(|at| if at < 8 { hash[at] } else { 0 })),
            other => other.clone(),
        }
    }

    /// Whether the user may do less with this item than without. Such an item gets no tombstone, so its addition wins.
    fn is_restriction(&self) -> bool {
        match self {
            Item::Off => true,
            Item::Token(_) => false,
            Item::Grant(grant) => grant.right.is_restriction(),
        }
    }
}

impl Edited {
    pub(super) fn user(&self) -> User {
        let mut user = User::default();
        for change in self.by_item().into_iter().filter(|changes| !is_removed(changes)).flatten() {
            match &change.item {
                Item::Off => user.is_off = true,
                Item::Token(hash) => _ = user.tokens.insert(*hash),
                Item::Grant(grant) => _ = user.grants.insert(grant.clone()),
            }
        }
        user
    }

    /// Replaces the changes of the items in which `after` differs.
    pub(super) fn edit(mut self, after: &User, stamp: Stamp, author: u64) -> Edited {
        let (before, after) = (Item::all_of(&self.user()), Item::all_of(after));
        let mut changed: BTreeSet<Item> = before.symmetric_difference(&after).map(Item::key).collect();
        self.changes.retain(|change| !changed.contains(&change.item.key()));
        let added = Vec::from_iter(after.into_iter().filter(|item| changed.contains(&item.key())));
        changed.retain(|key| !key.is_restriction() && added.iter().all(|item| item.key() != *key));
        let change = |is_removal| move |item| Change { item, stamp, author, is_removal };
        self.changes
            .extend(added.into_iter().map(change(false)).chain(changed.into_iter().map(change(true))));
        self.seen.insert(author, stamp);
        self.within_limits()
    }

    fn join(mut self, other: &Edited) -> Edited {
        let news = Vec::from_iter(other.changes.iter().filter(|change| !self.has_seen(change)).cloned());
        self.changes.retain(|change| other.changes.contains(change) || !other.has_seen(change));
        self.changes.extend(news);
        for (&author, &stamp) in &other.seen {
            self.seen.entry(author).and_modify(|mine| *mine = stamp.max(*mine)).or_insert(stamp);
        }
        self.floor = self.floor.max(other.floor);
        self.within_limits()
    }

    fn has_seen(&self, change: &Change) -> bool {
        change.stamp <= self.seen.get(&change.author).copied().unwrap_or(self.floor)
    }

    fn by_item(&self) -> Vec<Vec<&Change>> {
        let mut items: BTreeMap<Item, Vec<&Change>> = BTreeMap::new();
        self.changes.iter().for_each(|change| items.entry(change.item.key()).or_default().push(change));
        items.into_values().collect()
    }

    /// Drops the oldest authors and tombstones. If concurrent edits together have added too much, also drops the newest tokens and
    /// permissions.
    fn within_limits(mut self) -> Edited {
        let mut stamps = Vec::from_iter(self.seen.values().copied());
        stamps.sort_unstable();
        let floor = self.floor.max(stamps.into_iter().rev().nth(USER_AUTHORS_MAX).unwrap_or_default());
        self.seen.retain(|_, stamp| *stamp > floor);

        let mut items = self.by_item();
        items.sort_by_key(|changes| {
            let stamps = changes.iter().map(|change| change.stamp.0);
            match is_removed(changes) {
                false => (u8::from(!changes[0].item.is_restriction()), stamps.min()),
                true => (2, stamps.map(|stamp| !stamp).min()),
            }
        });
        let mut room =
            [USER_REMOVALS_MAX, USER_TOKENS_MAX, USER_GRANTS_MAX, USER_BYTES_MAX, codec::CHANGES_BYTES_MAX];
        items.retain(|changes| {
            let needed = needs(changes);
            let fits = needed.iter().zip(&room).all(|(needed, room)| needed <= room);
            if fits {
                room = core::array::from_fn(|at| room[at] - needed[at]);
            }
            fits
        });
        let changes = items.into_iter().flatten().cloned().collect();
        Edited { floor, changes, ..self }
    }
}

fn is_removed(changes: &[&Change]) -> bool {
    changes.iter().any(|change| change.is_removal)
}

/// Returns what the changes of one item take: tombstones, tokens, grants, bytes of grants, and bytes of the entry.
fn needs(changes: &[&Change]) -> [usize; 5] {
    let mut w = Writer::new();
    changes.iter().for_each(|change| change.write(&mut w));
    let bytes = w.len();
    match &changes[0].item {
        _ if is_removed(changes) => [1, 0, 0, 0, bytes],
        Item::Off => [0, 0, 0, 0, bytes],
        Item::Token(_) => [0, changes.chunk_by(|one, next| one.item == next.item).count(), 0, 0, bytes],
        Item::Grant(grant) => {
            write_grant(&mut w, grant);
            [0, 0, 1, w.len() - bytes, bytes]
        }
    }
}
