//! Decides whether the nodes that store a key accept a change (`docs/storage.md#refused-writes`). This is the last point at which a limit
//! can refuse it: a change that is committed is stored.

use super::Locked;
use crate::Change;
use gramme_core::Sibling;
use gramme_core::collection::groups::Group;
use gramme_core::collection::{Elements, Kind, elements_of, entries};
use gramme_core::limits::{COLLECTION_ROW_BYTES_MAX, ELEMENT_MEMORY_BYTES};
use gramme_core::quota::Quota;
use gramme_core::record::Content;
use gramme_wire::Reason;
use gramme_wire::transact::{Refused, Shortage};

/// What an executor knows about the nodes that store a key, beyond the primary's grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreLimits {
    /// The most memory that the key's collection may take.
    pub collection_bytes_max: u64,
    /// The worst shortage among the nodes that a write needs. `None` if the primary has not reported its capacity. It may then run an older
    /// release, which makes no exception for draining.
    pub shortage: Option<Shortage>,
    pub is_at_fallback: bool,
    /// The limits of its quota that the key's bucket has reached.
    pub reached: Quota,
    /// Those of them whose reserve for consumers is used up too.
    pub exhausted: Quota,
}

impl StoreLimits {
    pub const NONE: StoreLimits = StoreLimits {
        collection_bytes_max: u64::MAX,
        shortage: Some(Shortage::None),
        is_at_fallback: false,
        reached: Quota::NONE,
        exhausted: Quota::NONE,
    };

    /// Returns how many more pending entries fit into a stream, if their group's and consumer's names take `name_bytes`.
    pub(super) fn pending_entries_max(&self, stream: &Elements, name_bytes: usize) -> usize {
        let room = self.room_for_groups(stream, self.collection_bytes_max / PENDING_SHARE).unwrap_or(0);
        // A small collection has no cap.
        let while_small =
            COLLECTION_ROW_BYTES_MAX.saturating_sub(stream.bytes()) / (PENDING_BYTES + name_bytes as u64);
        // The consumer may be new too.
        (room / (GROUP_ELEMENT_BYTES + name_bytes as u64)).max(while_small).saturating_sub(1) as usize
    }

    /// Returns the memory that a stream's groups may still take, or `None` if they take too much. They may exceed the cap by `reserve`,
    /// and have that much even if the cap was lowered below the size of the entries.
    fn room_for_groups(&self, stream: &Elements, reserve: u64) -> Option<u64> {
        let used = (stream.len() - entries::count(stream)) as u64 * GROUP_ELEMENT_BYTES;
        let total = self.collection_bytes_max.saturating_add(reserve);
        total.checked_sub(collection_memory(stream)).max(reserve.checked_sub(used))
    }
}

/// The name of the metadata in which a grant gives the length of a string that it omits.
pub const OMITTED_LENGTH: &[u8] = b"\0length";

fn omitted_length(granted: &Sibling) -> Option<i64> {
    let (_, length) = granted.meta.iter().find(|(name, _)| name == OMITTED_LENGTH)?;
    Some(u32::from_le_bytes(length[..].try_into().ok()?).into())
}

/// What an atomic group of commands does to one key.
pub(super) struct Transition<'t> {
    pub(super) before: Option<&'t Sibling>,
    pub(super) change: &'t Change,
    pub(super) adds_sibling: bool,
}

impl Transition<'_> {
    /// Returns how many bytes the value gains. An empty value still takes more than none.
    pub(super) fn growth(&self) -> i64 {
        let bytes = |sibling: &Sibling| match &sibling.content {
            Content::Tombstone => 0,
            Content::Value(value) => 1 + omitted_length(sibling).unwrap_or(value.len() as i64),
            Content::Elements(elements) => elements.bytes().max(1) as i64,
        };
        bytes(&self.change.sibling) - self.before.map_or(0, bytes)
    }

    fn edits(&self, kind: Kind) -> bool {
        self.change.edits.as_ref().is_some_and(|(edits, _)| edits.kind == kind && !edits.clears)
    }

    /// Whether the commands add no entry to an existing stream, as when a group delivers, claims or acknowledges entries.
    pub(super) fn only_consumes(&self) -> bool {
        let streams = self.before.and_then(elements_of).zip(elements_of(&self.change.sibling));
        streams.filter(|_| self.edits(Kind::Stream)).is_some_and(|(before, after)| {
            before.kind() == Kind::Stream
                && !before.is_summary()
                && entries::ids_after(after, entries::Header::read(before).last_id).next().is_none()
        })
    }
}

/// What an atomic group of commands does to all its keys together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Grows,
    /// It adds no more than it removes.
    Moves,
    /// It returns popped elements, which would otherwise be lost.
    PutsBack,
}

impl Locked {
    /// Whether any limit concerns this change.
    pub fn may_refuse(&self, change: &Change) -> bool {
        !self.grant.as_ref().is_ok_and(|grant| grant.refusal.is_none())
            || self.oversized(change).is_some()
            || self.limits.reached.is_set()
    }

    /// Returns the changed collection, if it exceeds its memory cap.
    fn oversized<'c>(&self, change: &'c Change) -> Option<&'c Elements> {
        let elements = elements_of(&change.sibling).filter(|elements| elements.is_large())?;
        (collection_memory(elements) > self.limits.collection_bytes_max).then_some(elements)
    }

    /// Returns an error if a change must not be committed.
    pub(super) fn admit(&self, transition: &Transition<'_>, effect: Effect) -> Result<(), Reason> {
        let is_addition = transition.change.sum.is_some();
        if let Some((refused, reason)) = self.grant.as_ref().ok().and_then(|grant| grant.refusal.as_deref())
            && match refused {
                Refused::All => true,
                Refused::Growth => {
                    !self.fits_despite_shortage(transition, effect)
                        || is_addition && self.limits.is_at_fallback
                }
                Refused::Additions if matches!(reason, Reason::TooManySiblings(_)) => transition.adds_sibling,
                Refused::Additions => is_addition,
            }
        {
            return Err(reason.clone());
        }
        let adds_data = |_: &&Elements| transition.growth() > 0 && effect != Effect::PutsBack;
        let Some(elements) = self.oversized(transition.change).filter(adds_data) else { return Ok(()) };
        if self.limits.shortage.is_none() || !transition.only_consumes() {
            return Err(Reason::OutOfMemory(collection_too_large(self.limits.collection_bytes_max)));
        }
        // Consumers can go on claiming when no more entries can be pending. Otherwise those of a dead consumer would block the stream.
        let pending =
            |stream: &Elements| Group::all(stream).map(|group| group.count_pending(stream)).sum::<usize>();
        let delivers =
            pending(elements) > transition.before.and_then(elements_of).map_or(0, |before| pending(before));
        let reserve = self.limits.collection_bytes_max / if delivers { PENDING_SHARE } else { GROUPS_SHARE };
        let room = self.limits.room_for_groups(elements, reserve);
        room.map(drop).ok_or_else(|| Reason::OutOfMemory(TOO_MANY_PENDING.to_owned()))
    }

    fn fits_despite_shortage(&self, transition: &Transition<'_>, effect: Effect) -> bool {
        let growth = transition.growth();
        match self.limits.shortage {
            None => growth <= 0,
            Some(_) if effect == Effect::PutsBack => true,
            Some(Shortage::MemoryExhausted) => growth < 0 && transition.change.edits.is_some(),
            Some(shortage) => {
                let is_move = effect == Effect::Moves && transition.edits(Kind::List);
                growth <= 0 || transition.only_consumes() || is_move && shortage <= Shortage::MemoryFull
            }
        }
    }
}

/// About how many bytes of memory a collection takes.
pub fn collection_memory(elements: &Elements) -> u64 {
    elements.bytes() + (elements.len() * ELEMENT_MEMORY_BYTES) as u64
}

/// Returns the error message for a collection that has reached its memory cap.
pub fn collection_too_large(bytes_max: u64) -> String {
    format!(
        "the collection would take more than {} MiB of memory, a sixth of the node's limit: remove some elements, or raise storage.memory_mb",
        bytes_max >> 20
    )
}

/// An upper bound on the memory of a consumer or a pending entry, without the names of its group and consumer.
const GROUP_ELEMENT_BYTES: u64 = ELEMENT_MEMORY_BYTES as u64 + PENDING_BYTES;
const PENDING_BYTES: u64 = 96;
/// A stream may exceed its cap by a fifth for pending entries, and by a quarter for all elements of its groups.
const PENDING_SHARE: u64 = 5;
const GROUPS_SHARE: u64 = 4;
const TOO_MANY_PENDING: &str = "the stream is at its memory cap, and has no room for more pending entries or consumers: acknowledge some entries first";
