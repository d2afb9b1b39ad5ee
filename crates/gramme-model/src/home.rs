//! A home: it promises terms, installs their logs, and stores their entries.

use crate::case::Case;
use crate::ledger::{Entry, Position};
use crate::message::{Confirmation, Message, ToHome, ToPrimary, Values};
use crate::mutation::Mutation;
use crate::replica::{Replica, Standing};
use crate::ring::{Node, Term, View};
use crate::world::{Home, Place, World};
use std::rc::Rc;

impl World {
    pub(crate) fn receive_at_home(&mut self, from: Node, at: Place, message: ToHome) {
        let (ToHome::Recover(term)
        | ToHome::Refused(term)
        | ToHome::Install { term, .. }
        | ToHome::Append { term, .. }) = message;
        let Replica { standing, promised, .. } = self.home(at).replica;
        if standing == Standing::Lost {
            return;
        }
        if let ToHome::Append { chosen, .. } = message
            && self.mutated(Mutation::DoneWithoutTerm)
        {
            self.write(at).apply_through(chosen);
        }
        if self.is_lower(term, promised) {
            return self.send(at, from, Message::Home(ToHome::Refused(promised)));
        }
        self.promise(at, term);
        match message {
            ToHome::Recover(_) => {
                let replica = Rc::new(self.home(at).replica.clone());
                self.send_after_sync(at, from, Message::Promise(term, replica));
            }
            ToHome::Install { log, snapshot, .. } => self.install(at, term, &log, snapshot),
            ToHome::Append { after, entries, chosen, probe, pulled, .. }
                if self.home(at).replica.follows(term) =>
            {
                self.append(at, after, &entries, chosen);
                self.answer_probe(at, probe, pulled);
            }
            ToHome::Append { .. } => self.send(at, from, Message::Primary(ToPrimary::NeedSnapshot(term))),
            ToHome::Refused(_) => {}
        }
    }

    /// The term as it is compared.
    pub(crate) fn rank(&self, term: Term) -> Term {
        if self.mutated(Mutation::TermsWithoutView) { Term { view: View::default(), ..term } } else { term }
    }

    pub(crate) fn is_lower(&self, term: Term, other: Term) -> bool {
        self.rank(term) < self.rank(other)
    }

    /// A node that promises a higher term is no longer a candidate or a primary.
    pub(crate) fn promise(&mut self, at: Place, term: Term) {
        if self.is_lower(self.home(at).replica.promised, term) {
            self.write(at).promised = term;
            let home = self.home_mut(at);
            (home.candidate, home.primary, home.view) = (None, None, home.view.max(term.view));
        }
    }

    fn install(&mut self, at: Place, term: Term, log: &Replica, is_snapshot: bool) {
        let replica = &self.home(at).replica;
        if replica.installed == term && replica.end() >= log.end() && !self.mutated(Mutation::InstallShortens)
        {
            return self.acknowledge(at);
        }
        let (is_far_behind, was_abstaining) =
            (replica.is_far_behind(log), replica.standing != Standing::Votes);
        if is_far_behind && !is_snapshot {
            return self.send(at, term.owner, Message::Primary(ToPrimary::NeedSnapshot(term)));
        }
        self.coverage.note(Case::TentativeDropped, replica.end() > log.end());
        self.coverage.note(Case::HomeFarBehind, is_far_behind);
        self.coverage.note(Case::Rejoined, was_abstaining);
        if is_snapshot && !self.mutated(Mutation::SnapshotWithoutRecords) {
            self.write(at).merge_all(&log.versions());
        }
        self.write(at).install(term, log);
        self.acknowledge(at);
    }

    fn append(&mut self, at: Place, after: Position, entries: &[Entry], chosen: Position) {
        if self.mutated(Mutation::AdoptGap) {
            // No round is attempt 0, so this entry does nothing.
            let gap = after.saturating_sub(self.home(at).replica.end());
            self.write(at).entries.extend(std::iter::repeat_n(Entry::Forget(0), gap));
        }
        let known = self.home(at).replica.end().checked_sub(after);
        for entry in known.and_then(|known| entries.get(known..)).unwrap_or_default() {
            self.store(at, entry.clone());
        }
        self.apply_through(at, chosen);
    }

    pub(crate) fn store(&mut self, at: Place, entry: Entry) {
        if let Entry::Change(change) = &entry
            && self.mutated(Mutation::WriteInPlace)
        {
            change.writes.iter().for_each(|&(key, version)| self.write(at).records[key].apply(version));
        }
        self.write(at).entries.push(entry);
    }

    /// Nothing waits for the sync of a watermark: after a crash, the entries are tentative again.
    pub(crate) fn apply_through(&mut self, at: Place, chosen: Position) {
        self.home_mut(at).replica.apply_through(chosen);
    }

    /// What this node adds to an operation that it sends to the partition's primary.
    pub(crate) fn confirmation(&self, at: Place) -> Option<Confirmation> {
        let replica = &self.home(at).replica;
        let confirmation = Confirmation { home: at.node, term: replica.installed, merges: replica.merges };
        (replica.follows(replica.installed) || self.mutated(Mutation::ConfirmByAnyDoor))
            .then_some(confirmation)
    }

    pub(crate) fn acknowledge(&mut self, at: Place) {
        self.send_synced(at, 0, None);
    }

    fn answer_probe(&mut self, at: Place, probe: u32, pulled: u32) {
        let replica = &self.home(at).replica;
        let has_more = replica.merges > pulled && !self.mutated(Mutation::ProbeWithoutRecords);
        self.send_synced(at, probe, has_more.then(|| (replica.merges, Values(replica.versions().into()))));
    }

    fn send_synced(&mut self, at: Place, probe: u32, merged: Option<(u32, Values)>) {
        let Home { replica, disk, .. } = self.home(at);
        let (term, end) = (replica.installed, replica.end());
        let is_hasty = self.mutated(Mutation::AcknowledgeBeforeSync)
            || self.mutated(Mutation::CountBeforeSync) && (disk.installed, disk.end()) == (term, end);
        let synced = Message::Primary(ToPrimary::Synced { term, end, probe, merged });
        if is_hasty {
            self.send(at, term.owner, synced);
        } else {
            self.send_after_sync(at, term.owner, synced);
        }
    }
}
