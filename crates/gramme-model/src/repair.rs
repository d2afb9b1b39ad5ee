//! How records move outside the log: sloppy writes, hints, anti-entropy, and the pulls of a new or emptied home.

use crate::case::Case;
use crate::history::{Execution, SloppyWrite};
use crate::message::{Message, Repair, Values};
use crate::mutation::Mutation;
use crate::replica::{Replica, Standing, Version};
use crate::ring::{Key, Node, Term, View, is_majority, keys_of, partition_of};
use crate::set::Set;
use crate::world::{Place, World};

/// A fill or a refill: a pull from every other home.
pub(crate) struct Pull {
    session: usize,
    view: View,
    awaited: Set,
    highest: Term,
}

impl World {
    /// Stores a plain SET at some homes, and as a hint that is never lost.
    pub(crate) fn write_sloppily(&mut self, homes: Set, key: Key) {
        let attempt = self.history.new_attempt();
        let version = Version::blind(self.timestamp(), attempt);
        self.note(format_args!("homes {homes:?} accept the sloppy write {version:?} of key {key}"));
        let execution =
            Execution { run: None, began: self.now, reads: Vec::new(), writes: vec![(key, version)] };
        self.history.executions[attempt] = Some(execution);
        self.history.sloppy.push(SloppyWrite { key, version, reached_majority: None });
        homes.iter().for_each(|node| self.merge(Place { node, partition: partition_of(key) }, key, version));
    }

    /// Sends one record or hint to one home.
    pub(crate) fn repair(&mut self, at: Place) {
        let homes = self.rings[at.partition].homes(self.home(at).view);
        let (Some(to), Some(key)) = (self.pick(homes), self.pick(keys_of(at.partition))) else { return };
        let home = self.home(at);
        let mut version = match &home.primary {
            Some(primary) if self.mutated(Mutation::RepairSeesTentative) => primary.value(&home.replica, key),
            _ => home.replica.records[key].version,
        };
        if self.one_in(4) {
            let hints = self.history.sloppy.iter().filter(|write| write.key == key);
            version = hints.map(|write| write.version).max().unwrap_or_default();
        }
        self.history.exposed.push(version.value);
        self.send(at, to, Message::Repair(Repair::Merge(key, version)));
    }

    fn merge(&mut self, at: Place, key: Key, version: Version) {
        let home = self.home(at);
        if version <= home.replica.records[key].version {
            return;
        }
        if let Some(primary) = &home.primary
            && self.history.executions[version.value].as_ref().is_some_and(|it| it.run.is_none())
        {
            let is_locked = primary.is_locked(Set::default().with(key));
            self.coverage.note(Case::SloppyDuringTerm, true);
            self.coverage.note(Case::SloppyUnderLock, is_locked);
        }
        self.write(at).merge(key, version);
    }

    /// Notes for the checker which sloppy writes must be visible from now on.
    pub(crate) fn observe_sloppy_writes(&mut self) {
        for index in 0..self.history.sloppy.len() {
            let SloppyWrite { key, version, reached_majority: None } = self.history.sloppy[index] else {
                continue;
            };
            let partition = partition_of(key);
            let holders = self.nodes_where(partition, |home| home.disk.records[key].version >= version);
            let ring = &self.rings[partition];
            if ring.live(ring.view).iter().all(|&layout| is_majority(holders, layout)) {
                let primaries = self.nodes_where(partition, |home| home.primary.is_some());
                self.coverage.note(Case::SloppyWithoutPrimary, !holders.includes(primaries));
                self.history.sloppy[index].reached_majority = Some(self.now);
            }
        }
    }

    /// Starts or continues a pull, if this node has lost its disk, or is a home of a layout that is not yet filled.
    pub(crate) fn pull(&mut self, at: Place) {
        let (ring, home) = (&self.rings[at.partition], self.home(at));
        let view = home.view;
        let must_fill = view.is_joint() && home.replica.filled < view && ring.newest(view).contains(at.node);
        if home.pull.as_ref().is_none_or(|pull| pull.view < view)
            && (must_fill || home.replica.standing == Standing::Lost)
        {
            let awaited = ring.homes(view).without(at.node);
            self.pull_sessions += 1;
            self.home_mut(at).pull =
                Some(Pull { session: self.pull_sessions, view, awaited, highest: Term::default() });
        }
        let Some(Pull { session, awaited, .. }) = self.home(at).pull else { return };
        let is_refill = self.home(at).replica.standing == Standing::Lost;
        awaited.iter().for_each(|to| self.send(at, to, Message::Repair(Repair::Pull { session, is_refill })));
    }

    pub(crate) fn receive_repair(&mut self, from: Node, at: Place, message: Repair) {
        match message {
            Repair::Merge(key, version) => self.merge(at, key, version),
            Repair::Pull { session, is_refill } => {
                let replica = &self.home(at).replica;
                if replica.standing == Standing::Lost
                    && !is_refill
                    && !self.mutated(Mutation::FillFromLostHome)
                {
                    return;
                }
                let pulled = Repair::Pulled {
                    session,
                    promised: replica.promised,
                    records: Values(replica.versions().into()),
                };
                self.send(at, from, Message::Repair(pulled));
            }
            Repair::Pulled { session, promised, records } => {
                let Some(mut pull) = self.home_mut(at).pull.take_if(|it| it.session == session) else {
                    return;
                };
                let is_lost = self.home(at).replica.standing == Standing::Lost;
                self.write(at).merge_all(&records.0);
                (pull.awaited, pull.highest) = (pull.awaited.without(from), pull.highest.max(promised));
                if pull.awaited.len() > 0 && !(is_lost && self.mutated(Mutation::RefillFromOneHome)) {
                    self.home_mut(at).pull = Some(pull);
                    return;
                }
                self.write(at).filled = pull.view;
                if is_lost {
                    self.finish_refill(at, &pull);
                }
            }
        }
    }

    /// Every term that has counted a lost promise or acknowledgement is at most `highest`, or of an older view. The home refuses all those.
    fn finish_refill(&mut self, at: Place, &Pull { view, highest, .. }: &Pull) {
        let above = Term { view: view.max(highest.view), number: highest.number + 1, owner: 0 };
        let (standing, term) = match self.mutation {
            Some(Mutation::VoteAfterRefill) => (Standing::Votes, above),
            Some(Mutation::RefillForgetsPromises) => (Standing::Abstains, Term::default()),
            Some(Mutation::RejoinSameTerm) => (Standing::Abstains, highest),
            _ => (Standing::Abstains, above),
        };
        self.note(format_args!("{at} is refilled, and promises {term:?}"));
        self.write(at).standing = standing;
        self.promise(at, term);
    }

    /// A former home deletes all but its promise.
    pub(crate) fn leave(&mut self, at: Place) {
        let home = self.home(at);
        let Replica { standing, promised, installed, .. } = home.replica;
        if installed != Term::default() && !self.rings[at.partition].homes(home.view).contains(at.node) {
            self.note(format_args!("{at} deletes its data"));
            let promised =
                if self.mutated(Mutation::LeaveForgetsPromise) { Term::default() } else { promised };
            *self.write(at) = Replica { standing, promised, ..Replica::default() };
            let home = self.home_mut(at);
            (home.candidate, home.primary) = (None, None);
        }
    }
}
