//! A primary's ledger of one partition in one term: its entries, the keys that they hold, and the answers that wait for a majority.

use crate::env::Mono;
use crate::replica::SnapshotGuard;
use crate::shard::state::{Held, Holds, KeyHold};
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{Key, NodeId, Stamp};
use gramme_wire::transact::{Applied, Entry, EntryState, Ledger};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// The shard that has asked, and the number to which the answer goes.
pub(super) type Asker = (Address, u64);

pub(super) struct Leader {
    pub(super) ledger: Ledger,
    /// The primary's latest term in which a majority had promised no higher ledger.
    pub(super) confirmed_in: Term,
    /// The latest version that was sent to the homes, and when.
    pub(super) sent: (u64, Mono),
    pub(super) synced: BTreeMap<NodeId, u64>,
    sent_to: BTreeMap<NodeId, SentTo>,
    /// The latest version that a majority has synced. The first one installs the ledger.
    pub(super) chosen: u64,
    /// Lower than the number of any grant since the ledger was installed. `None` until it is.
    pub(super) installed: Option<u64>,
    /// An entry with this stamp or an earlier one may have been committed and removed without this shard's knowledge.
    pub(super) unknown_through: Stamp,
    /// The entries that are not applied.
    pub(super) open: BTreeMap<Owner, Open>,
    /// Holds that end, and answers that go out, once a version is chosen.
    settling: Vec<(u64, Vec<KeyHold>)>,
    answers: Vec<Answer>,
}

/// Which large entries a home has been sent.
struct SentTo {
    /// Those of this version and earlier ones.
    through: u64,
    /// The version in which the home last turned out to lack one.
    lacked_in: u64,
}

/// Most homes have the adopted entries.
impl Default for SentTo {
    fn default() -> SentTo {
        SentTo { through: 1, lacked_in: 0 }
    }
}

struct Answer {
    version: u64,
    /// Whether it also goes out once no majority is in reach.
    is_eventual: bool,
    asker: Asker,
    state: EntryState,
}

pub(super) struct Open {
    /// The version that has added the entry.
    version: u64,
    pub(super) bytes: usize,
    pub(super) is_large: bool,
    /// Whether no other primary can have stored its changes, and no earlier attempt of this one.
    pub(super) is_untouched: bool,
    /// The keys whose changes this node's records lack. A key's snapshot must end before its hold does.
    pub(super) unapplied: BTreeMap<Key, (Option<SnapshotGuard>, KeyHold)>,
    unsettled: Vec<KeyHold>,
    /// Set once a majority has the changes.
    result: Option<Applied>,
    /// Who waits for that.
    waiting: BTreeSet<Asker>,
}

impl Leader {
    /// Takes over the latest ledger of a majority.
    pub(super) fn adopt(term: Term, latest: Ledger, holds: &Rc<Holds>, now: Mono) -> Leader {
        let Ledger { forgotten_through, entries, .. } = latest;
        let mut leader = Leader {
            ledger: Ledger { term, version: 1, forgotten_through, entries: Vec::new() },
            confirmed_in: Term::default(),
            sent: (0, now),
            synced: BTreeMap::new(),
            sent_to: BTreeMap::new(),
            chosen: 0,
            installed: None,
            unknown_through: forgotten_through,
            open: BTreeMap::new(),
            settling: Vec::new(),
            answers: Vec::new(),
        };
        for entry in entries {
            // It was granted these keys after the earlier entries had changed them.
            for earlier in leader.open.values_mut() {
                entry.bases.iter().for_each(|(key, _)| _ = earlier.unapplied.remove(key));
            }
            if entry.applied.is_none() {
                leader.open.insert(entry.transaction.owner, Open::new(&entry, entry.bytes(), 1, holds, now));
            }
            leader.ledger.entries.push(entry);
        }
        leader
    }

    /// Whether the grant with this number is of this term.
    pub(super) fn has_granted(&self, grant: u64) -> bool {
        self.installed.is_some_and(|number| number < grant)
    }

    pub(super) fn entry(&self, owner: Owner) -> Option<&Arc<Entry>> {
        self.ledger.entries.iter().find(|entry| entry.transaction.owner == owner)
    }

    /// Appends an entry, and takes those of the round's snapshots that it needs.
    pub(super) fn append(
        &mut self,
        entry: Arc<Entry>,
        bytes: usize,
        snapshots: &mut BTreeMap<Key, SnapshotGuard>,
        holds: &Rc<Holds>,
        now: Mono,
    ) {
        self.ledger.version += 1;
        let mut open =
            Open { is_untouched: true, ..Open::new(&entry, bytes, self.ledger.version, holds, now) };
        open.unapplied.iter_mut().for_each(|(key, (snapshot, _))| *snapshot = snapshots.remove(key));
        self.open.insert(entry.transaction.owner, open);
        self.ledger.entries.push(entry);
    }

    /// Returns the ledger as a home gets it, which is sent each large entry once.
    pub(super) fn ledger_for(&mut self, home: NodeId) -> Ledger {
        let through =
            std::mem::replace(&mut self.sent_to.entry(home).or_default().through, self.ledger.version);
        self.ledger.with_references(|owner| self.open[&owner].version <= through)
    }

    /// Notes that a home lacks an entry to which this version refers. Returns whether that is news.
    pub(super) fn note_lacking(&mut self, home: NodeId, version: u64) -> bool {
        let sent_to = self.sent_to.entry(home).or_default();
        let is_news = version >= sent_to.lacked_in;
        if is_news {
            (*sent_to, self.sent.0) = (SentTo { through: 0, lacked_in: self.ledger.version }, 0);
        }
        is_news
    }

    /// Answers once an entry is chosen, or at once if it is applied.
    pub(super) fn answer_vote(&mut self, entry: &Entry, asker: Asker) {
        match &entry.applied {
            Some(applied) => self.answer(asker, EntryState::Applied(applied.clone())),
            None => {
                // Only the executor may go on without a majority. Elsewhere it may have aborted the transaction, and run it again.
                let owner = entry.transaction.owner;
                let is_eventual = entry.transaction.is_eventual && asker == (owner.executor, owner.round);
                let version = self.open[&owner].version;
                self.answers.retain(|earlier| earlier.asker != asker);
                self.answers.push(Answer { version, is_eventual, asker, state: EntryState::Chosen });
            }
        }
    }

    /// Answers once an entry is applied. Returns whether its changes have yet to be stored.
    pub(super) fn answer_commit(&mut self, entry: &Entry, asker: Asker) -> bool {
        let Some(open) = self.open.get_mut(&entry.transaction.owner) else {
            self.answer_vote(entry, asker);
            return false;
        };
        open.waiting.insert(asker);
        open.result.is_none()
    }

    pub(super) fn answer(&mut self, asker: Asker, state: EntryState) {
        self.answers.push(Answer { version: 0, is_eventual: false, asker, state });
    }

    /// Answers once a majority has confirmed the term anew. A deposed primary would deny the entries of its successor.
    pub(super) fn answer_if_current(&mut self, asker: Asker, state: EntryState) {
        self.ledger.version += 1;
        self.answers.retain(|earlier| earlier.asker != asker);
        self.answers.push(Answer { version: self.ledger.version, is_eventual: false, asker, state });
    }

    /// Redirects the nodes that wait for an entry, because this node cannot apply it.
    pub(super) fn decline(&mut self, owner: Owner) {
        let waiting = self.open.get_mut(&owner).map(|open| std::mem::take(&mut open.waiting));
        waiting.into_iter().flatten().for_each(|asker| self.answer(asker, EntryState::Moved(None)));
    }

    /// Records that a majority has the changes of an entry. It counts as applied only after the earlier entries on its keys, since a
    /// successor would take the last one that is left for the key's latest write.
    pub(super) fn set_result(&mut self, owner: Owner, result: Applied) {
        self.open.entry(owner).and_modify(|open| open.result = Some(result));
        self.mark_applied();
    }

    fn mark_applied(&mut self) {
        let mut unfinished: Vec<Arc<Entry>> = Vec::new();
        for position in 0..self.ledger.entries.len() {
            let entry = self.ledger.entries[position].clone();
            let Some(open) = self.open.get_mut(&entry.transaction.owner) else { continue };
            let is_first =
                |_: &mut Applied| !unfinished.iter().any(|earlier| share_a_change(earlier, &entry));
            let Some(applied) = open.result.take_if(is_first) else {
                unfinished.push(entry);
                continue;
            };
            self.close(entry.transaction.owner, &EntryState::Applied(applied.clone()));
            let (transaction, applied) = (entry.transaction.clone(), Some(applied));
            self.ledger.entries[position] =
                Arc::new(Entry { transaction, bases: Vec::new(), changes: Vec::new(), applied });
        }
    }

    /// Removes an entry, and returns it.
    pub(super) fn remove(&mut self, owner: Owner, may_be_committed: bool) -> Option<Arc<Entry>> {
        let position = self.ledger.entries.iter().position(|entry| entry.transaction.owner == owner)?;
        let entry = self.ledger.entries.remove(position);
        if may_be_committed {
            self.ledger.forgotten_through = self.ledger.forgotten_through.max(entry.transaction.stamp);
            if entry.applied.is_none() {
                self.unknown_through = self.unknown_through.max(entry.transaction.stamp);
            }
        }
        self.close(owner, &EntryState::Forgotten);
        self.mark_applied();
        Some(entry)
    }

    /// Starts the version in which an entry is no longer open.
    fn close(&mut self, owner: Owner, state: &EntryState) {
        self.ledger.version += 1;
        let Some(open) = self.open.remove(&owner) else { return };
        self.settling.push((self.ledger.version, open.unsettled));
        open.waiting.into_iter().for_each(|asker| self.answer(asker, state.clone()));
    }

    /// Advances the chosen version, as far as `is_majority` accepts the homes that have synced it.
    pub(super) fn choose(&mut self, is_majority: impl Fn(&dyn Fn(NodeId) -> bool) -> bool) {
        let is_chosen = |version: &u64| is_majority(&|home| self.synced.get(&home) >= Some(version));
        let newer = self.synced.values().copied().filter(|&version| version > self.chosen);
        self.chosen = newer.filter(is_chosen).max().unwrap_or(self.chosen);
        self.settling.retain(|(version, _)| *version > self.chosen);
    }

    pub(super) fn take_due_answers(
        &mut self,
        reaches_majority: impl Fn() -> bool,
    ) -> impl Iterator<Item = (Asker, EntryState)> {
        let chosen = self.chosen;
        let is_due =
            move |answer: &mut Answer| answer.version <= chosen || answer.is_eventual && !reaches_majority();
        self.answers.extract_if(.., is_due).map(|answer| (answer.asker, answer.state))
    }

    pub(super) fn has_askers(&self) -> bool {
        !self.answers.is_empty() || self.open.values().any(|open| !open.waiting.is_empty())
    }

    /// Returns who waits for an answer.
    pub(super) fn into_askers(self) -> BTreeSet<Asker> {
        let waiting = self.open.into_values().flat_map(|open| open.waiting);
        waiting.chain(self.answers.into_iter().map(|answer| answer.asker)).collect()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.ledger.entries.is_empty() && self.chosen == self.ledger.version
    }
}

impl Open {
    fn new(entry: &Entry, bytes: usize, version: u64, holds: &Rc<Holds>, now: Mono) -> Open {
        let keys = || entry.changes.iter().map(|change| &change.put.key);
        Open {
            version,
            bytes,
            is_large: entry.transaction.is_large,
            is_untouched: false,
            unapplied: keys()
                .map(|key| (key.clone(), (None, holds.hold(key, Held::Unapplied, now))))
                .collect(),
            unsettled: keys().map(|key| holds.hold(key, Held::Unsettled, now)).collect(),
            result: None,
            waiting: BTreeSet::new(),
        }
    }
}

/// An entry's changes are sorted by key.
fn share_a_change(one: &Entry, other: &Entry) -> bool {
    let is_in_other = |key: &Key| other.changes.binary_search_by(|change| change.put.key.cmp(key)).is_ok();
    one.changes.iter().any(|change| is_in_other(&change.put.key))
}
