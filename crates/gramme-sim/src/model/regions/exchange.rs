//! The steps of a walk over regions in which homes talk to each other.

use super::world::{HOMES, KEYS, REMOVAL, Store, World, neighbour, region_of};
use crate::model::Invariant;
use gramme_core::region::LinkState;
use gramme_core::region::rules::{Report, doubtful, third_regions_to_verify, without_deleted};
use gramme_core::{Content, Dot, Frontier, Record, Seen};
use std::rc::Rc;

#[derive(Clone)]
pub(super) enum Message {
    /// A write that is replicated within a region, or pushed to another.
    Record { from: usize, to: usize, key: usize, record: Rc<Record>, sender_frontier: Frontier },
    /// A whole pull session within a region.
    Session { to: usize, source: Store },
    /// What a home has durably seen, for its neighbour.
    Seen { to: usize, bases: Frontier },
    /// What a region has seen.
    Report { from: usize, to: usize, homes: Report, forgotten: Forgotten },
}

/// The frontier of a home, the regions that it has linked, and those that may not have seen everything below that frontier.
#[derive(Clone, Default)]
pub(super) struct Forgotten {
    frontier: Frontier,
    linked: Vec<usize>,
    behind: Vec<usize>,
}

/// A pull from another region that is in progress.
pub(super) struct Pull {
    from: usize,
    /// The frontier against which the home has verified its values, and for each key the siblings that it has found to be deleted.
    verified: Frontier,
    deleted: [Vec<Dot>; KEYS],
    /// Whether the values of a third region could not be verified.
    is_partial: bool,
    /// What the source had when the session began, and what this home had seen.
    session: Option<(Store, Rc<Seen>)>,
}

impl World<'_> {
    /// Takes a step, and delivers the messages that it sends.
    pub(super) fn immediately(&mut self, step: impl FnOnce(&mut Self)) {
        let in_flight = self.wire.len();
        step(self);
        self.wire.split_off(in_flight).into_iter().for_each(|message| self.deliver(message));
    }

    /// Delivers or loses a message. A few are delivered again later.
    pub(super) fn receive(&mut self) {
        if self.wire.is_empty() {
            return;
        }
        let position = self.rng.index(self.wire.len());
        let message =
            if self.rng.chance(200) { self.wire[position].clone() } else { self.wire.swap_remove(position) };
        if self.rng.chance(850) {
            self.deliver(message);
        }
    }

    pub(super) fn deliver(&mut self, message: Message) {
        match message {
            Message::Record { from, to, key, record, sender_frontier } => {
                if from == neighbour(to) || self.is_linked(to, region_of(from)) {
                    self.merge(to, key, &record, &sender_frontier);
                }
            }
            Message::Session { to, source } => {
                let seen = self.homes[to].live.seen.clone();
                self.merge_news(to, &source, &seen, &source.frontier);
                Rc::make_mut(&mut self.homes[to].live.seen).join(&source.seen);
            }
            Message::Seen { to, bases } => self.homes[to].neighbour_has_seen = Some(bases),
            Message::Report { from, to, homes, forgotten } => {
                let home = &mut self.homes[to];
                if forgotten.linked.iter().all(|&region| home.adopted[region].is_some()) {
                    home.reports[region_of(from)] = Some(homes);
                }
                home.forgotten[region_of(from)] = forgotten;
            }
        }
    }

    fn merge_news(&mut self, at: usize, source: &Store, seen: &Seen, sender_frontier: &Frontier) {
        for key in (0..KEYS).filter(|&key| source.records[key].is_new_to(seen)) {
            self.merge(at, key, &source.records[key], sender_frontier);
        }
    }

    pub(super) fn push(&mut self, from: usize, to: usize) {
        let key = self.rng.index(KEYS);
        let record = self.homes[from].durable.records[key].clone();
        if self.is_linked(from, region_of(to)) && !record.is_empty() {
            self.wire.push(Message::Record { from, to, key, record, sender_frontier: Frontier::none() });
        }
    }

    pub(super) fn pull_from_neighbour(&mut self, at: usize) {
        self.sync(neighbour(at));
        self.wire.push(Message::Session { to: at, source: self.homes[neighbour(at)].durable.clone() });
    }

    /// Sends the neighbour what a home has seen, or a home of another region what this region has seen.
    pub(super) fn report(&mut self, from: usize, to: usize) {
        let home = &self.homes[from];
        if to == neighbour(from) {
            self.wire.push(Message::Seen { to, bases: home.durable.seen.bases() });
        } else if self.are_connected(from, to) {
            let (frontier, current) = (home.durable.frontier.clone(), self.current_regions(from));
            let linked = current.clone().filter(|&region| home.adopted[region] == Some(LinkState::Linked));
            let behind = current.filter(|&region| !self.has_seen(from, region, &frontier)).collect();
            let forgotten = Forgotten { frontier, linked: linked.collect(), behind };
            self.wire.push(Message::Report { from, to, homes: self.report_of_homes(from), forgotten });
        }
    }

    /// The other regions that a home has linked or parked.
    fn current_regions(&self, at: usize) -> impl Iterator<Item = usize> + Clone {
        let adopted = &self.homes[at].adopted;
        (0..adopted.len()).filter(move |&region| region != region_of(at) && adopted[region].is_some())
    }

    /// Whether a home knows that all homes of a region have seen everything below a frontier.
    fn has_seen(&self, at: usize, region: usize, frontier: &Frontier) -> bool {
        self.homes[at].reports[region].clone().unwrap_or_default().all.reaches(frontier)
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        self.is_linked(one, region_of(other)) && self.is_linked(other, region_of(one))
    }

    /// Takes the next step of a home's pull from another region: it verifies its values, the source reads its records, or the home merges
    /// them. If the home is not pulling yet, it pulls from `from`.
    pub(super) fn pull_from_region(&mut self, at: usize, from: usize) {
        self.homes[at].pull = match self.homes[at].pull.take() {
            None => self.verify(at, from),
            Some(pull) if !self.are_connected(at, pull.from) => None,
            Some(pull @ Pull { session: None, .. }) => {
                self.sync(pull.from);
                Some(Pull {
                    session: Some((
                        self.homes[pull.from].durable.clone(),
                        self.homes[at].durable.seen.clone(),
                    )),
                    ..pull
                })
            }
            Some(pull) => return self.finish_pull(at, pull),
        }
    }

    fn verify(&mut self, at: usize, from: usize) -> Option<Pull> {
        let verified = self.homes[at].forgotten[region_of(from)].frontier.clone();
        let (mut deleted, mut is_partial): ([Vec<Dot>; KEYS], _) = Default::default();
        if !self.are_connected(at, from) {
            return None;
        }
        if !self.homes[at].live.seen.bases().reaches(&verified) {
            is_partial = !self.gather_values(at, from);
            for (key, deleted) in deleted.iter_mut().enumerate() {
                let lacks =
                    |home: usize, dot: Dot| self.homes[home].durable.records[key].sibling(dot).is_none();
                *deleted = doubtful(&self.homes[at].live.records[key], &verified);
                deleted.retain(|&dot| lacks(from, dot) && lacks(neighbour(from), dot));
            }
        }
        Some(Pull { from, verified, deleted, is_partial, session: None })
    }

    /// Fetches the values that only the neighbour or a third region has. Returns whether it could reach all such regions.
    fn gather_values(&mut self, at: usize, from: usize) -> bool {
        // The guarantee excludes copies that are delayed for as long as a region is parked.
        if self.has_parked {
            self.wire.clear();
            self.homes.iter_mut().for_each(|home| home.pull = None);
        }
        self.immediately(|world| world.pull_from_neighbour(at));
        let Forgotten { frontier, linked, behind } = &self.homes[at].forgotten[region_of(from)];
        let mut thirds = third_regions_to_verify(
            (region_of(at), region_of(from)),
            self.current_regions(at),
            linked,
            behind,
        );
        thirds.retain(|&third| !self.has_seen(at, third, frontier));
        for home in thirds.iter().flat_map(|third| third * HOMES..(third + 1) * HOMES) {
            if !self.are_connected(at, home) {
                return false;
            }
            let (source, seen) = (self.homes[home].live.clone(), self.homes[at].live.seen.clone());
            self.merge_news(at, &source, &seen, &Frontier::none());
        }
        true
    }

    fn finish_pull(&mut self, at: usize, Pull { from, verified, deleted, is_partial, session }: Pull) {
        let Some((source, seen)) = session else { return };
        if !seen.bases().join(&verified).reaches(&source.frontier) {
            return;
        }
        self.merge_news(at, &source, &seen, &Frontier::none());
        for (key, dots) in deleted.iter().enumerate() {
            let record = self.homes[at].live.records[key].clone();
            let has_value = record.siblings().iter().any(|sibling| sibling.content != Content::Tombstone);
            if !has_value || dots.iter().all(|&dot| record.sibling(dot).is_none()) {
                continue;
            }
            // A region may keep a tombstone beside a value, although another had removed it before they were linked.
            let is_value = |&dot: &Dot| record.sibling(dot).is_some_and(|sibling| !sibling.is_dead(0));
            if !self.has_parked && dots.iter().any(is_value) {
                let detail = format!(
                    "key {key}: home {at} still has {dots:?}, whose delete home {from} has forgotten"
                );
                self.broken.get_or_insert((Invariant::ForgottenEarly, detail));
            }
            let tombstone = self.mint(at, REMOVAL, true);
            self.store(
                at,
                key,
                without_deleted(&record, dots, tombstone).expect("the record has one of them"),
            );
            self.tally.conflicts += 1;
            self.log(|| format!("home {at} removes {dots:?} of key {key}"));
        }
        let sender_seen = Seen::clone(&source.seen);
        let sender_seen = if is_partial { sender_seen.above(&verified) } else { sender_seen };
        Rc::make_mut(&mut self.homes[at].live.seen).join(&sender_seen);
        self.sync(at);
        self.tally.pulls += 1;
        self.log(|| format!("home {at} has pulled from home {from}"));
    }
}
