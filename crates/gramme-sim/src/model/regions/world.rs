//! The state of a walk over regions, and the steps that concern one home: writes, merges, reclaiming and crashes.

use super::exchange::{Forgotten, Message, Pull};
use crate::model::step::Broken;
use crate::model::world::Past;
pub(super) use crate::model::world::writer_of;
use crate::model::{Invariant, Tally};
use crate::world::rng::Rng;
use gramme_core::reclaim::{Admission, Reply, Settling, admit, fill, reclaimable, strip_clock};
use gramme_core::record::checksum;
use gramme_core::region::LinkState;
use gramme_core::region::rules::{Report, may_prune};
use gramme_core::{
    Content, Context, Dot, Frontier, Incarnation, NodeId, Record, RequestId, Seen, Sibling, Stamp,
};
use std::rc::Rc;

/// The homes of one region. Home h is in region h / 2.
pub(super) const HOMES: usize = 2;
pub(super) const KEYS: usize = 2;
const REGIONS_MAX: usize = 4;
const WRITES_MAX: usize = 200;
/// The request id of a tombstone that no client wrote.
pub(super) const REMOVAL: usize = 255;

pub(super) struct World<'a> {
    pub(super) rng: Rng,
    pub(super) homes: Vec<Home>,
    /// For each region, how its newest layout treats each other region.
    pub(super) links: Vec<Vec<Option<LinkState>>>,
    /// Whether all regions were linked from the start.
    were_linked: bool,
    may_park: bool,
    pub(super) has_parked: bool,
    pub(super) wire: Vec<Message>,
    pub(super) writes: Vec<Write>,
    /// The contexts that clients have got, each with its key and the writes that its client has seen.
    contexts: Vec<(usize, Context, Past)>,
    incarnations: u64,
    pub(super) tally: Tally,
    pub(super) broken: Option<Broken>,
    trace: Option<&'a mut Vec<String>>,
}

pub(super) struct Write {
    pub(super) key: usize,
    pub(super) is_delete: bool,
    /// The writes that this one has replaced.
    pub(super) past: Past,
}

#[derive(Default)]
pub(super) struct Home {
    pub(super) live: Store,
    pub(super) durable: Store,
    last_dot: Dot,
    /// The links in the layout that this home has adopted.
    pub(super) adopted: Vec<Option<LinkState>>,
    pub(super) neighbour_has_seen: Option<Frontier>,
    /// For each region, the last report that this home may rely on, and what the last report of all says about forgotten writes.
    pub(super) reports: [Option<Report>; REGIONS_MAX],
    pub(super) forgotten: [Forgotten; REGIONS_MAX],
    pub(super) pull: Option<Pull>,
    settling: Settling,
    /// For each key, the latest stamp of a tombstone that this home has removed.
    reclaimed_stamp: [Stamp; KEYS],
}

#[derive(Clone, Default)]
pub(super) struct Store {
    pub(super) records: [Rc<Record>; KEYS],
    pub(super) seen: Rc<Seen>,
    pub(super) frontier: Frontier,
}

pub(super) fn region_of(home: usize) -> usize {
    home / HOMES
}

pub(super) fn neighbour(home: usize) -> usize {
    home ^ 1
}

impl<'a> World<'a> {
    /// Either all regions are linked from the start, or the first knows of none, and the others ask it to link them.
    pub(super) fn new(seed: u64, trace: Option<&'a mut Vec<String>>) -> World<'a> {
        let mut rng = Rng::stream(seed, "region walk", 0);
        let (regions, are_linked, may_park) = (rng.pick(&[2, 2, 3]), rng.chance(500), rng.chance(500));
        World { may_park, trace, ..World::with_regions(rng, regions, are_linked) }
    }

    pub(super) fn with_regions(rng: Rng, regions: usize, are_linked: bool) -> World<'a> {
        let state = |own: usize, other: usize| {
            (are_linked || other == 0 || other == own).then_some(LinkState::Linked)
        };
        let links: Vec<Vec<_>> =
            (0..regions).map(|own| (0..regions).map(|other| state(own, other)).collect()).collect();
        let home = |at: usize| Home {
            last_dot: Dot { incarnation: Incarnation(at as u64 + 1), n: 0 },
            adopted: links[region_of(at)].clone(),
            ..Home::default()
        };
        World {
            homes: (0..regions * HOMES).map(home).collect(),
            rng,
            links,
            were_linked: are_linked,
            may_park: true,
            has_parked: false,
            wire: Vec::new(),
            writes: Vec::new(),
            contexts: Vec::new(),
            incarnations: (regions * HOMES) as u64,
            tally: Tally { runs: 1, ..Tally::default() },
            broken: None,
            trace: None,
        }
    }

    pub(super) fn log(&mut self, line: impl FnOnce() -> String) {
        self.trace.iter_mut().zip([line]).for_each(|(trace, line)| trace.push(line()));
    }

    /// Commits a layout that links a region, parks it or links it again.
    pub(super) fn change_link(&mut self, own: usize, other: usize) {
        let state = match self.links[own][other] {
            _ if own == other => return,
            // A region must stay parked for a while, or nothing is forgotten without it.
            Some(LinkState::Parked) if self.rng.chance(800) => return,
            Some(LinkState::Linked) if self.may_park => LinkState::Parked,
            _ => LinkState::Linked,
        };
        self.has_parked |= state == LinkState::Parked;
        self.links[own][other] = Some(state);
        self.log(|| format!("region {own} has region {other} {state:?}"));
    }

    pub(super) fn adopt_links(&mut self, at: usize) {
        self.homes[at].adopted = self.links[region_of(at)].clone();
    }

    /// Whether a home exchanges records with another region: all homes of its own must have adopted the link.
    pub(super) fn is_linked(&self, at: usize, other: usize) -> bool {
        let has_adopted = |home: usize| self.homes[home].adopted[other] == Some(LinkState::Linked);
        let is_wanted = other != region_of(at) && self.links[region_of(at)][other] == Some(LinkState::Linked);
        is_wanted && has_adopted(at) && has_adopted(neighbour(at))
    }

    /// Lets a client write at one home: without a context, with an old one, or after a read at another home.
    pub(super) fn client(&mut self, at: usize, reader: usize) {
        let key = self.rng.index(KEYS);
        let read = match self.rng.below(10) {
            _ if self.writes.len() == WRITES_MAX => return,
            0 => (key, Context::blind(), Past::default()),
            1 if !self.contexts.is_empty() => self.contexts[self.rng.index(self.contexts.len())].clone(),
            2..=4 => self.read(key, reader),
            _ => self.read(key, at),
        };
        let is_delete = self.rng.chance(500);
        self.write(at, read, is_delete);
    }

    /// Coordinates a write that replaces what its client has [read](World::read).
    pub(super) fn write(&mut self, at: usize, (key, context, past): (usize, Context, Past), is_delete: bool) {
        let number = self.writes.len();
        self.writes.push(Write { key, is_delete, past });
        (self.tally.writes, self.tally.deletes) =
            (self.tally.writes + 1, self.tally.deletes + u64::from(is_delete));
        let sibling = self.mint(at, number, is_delete);
        let record = self.homes[at].live.records[key].put(&context, sibling.clone());
        self.log(|| {
            format!("home {at} takes write {number} of key {key} as {}, delete: {is_delete}", sibling.dot)
        });
        self.store(at, key, record);
        self.sync(at);
        let Store { records, frontier, .. } = self.homes[at].live.clone();
        self.wire.push(Message::Record {
            from: at,
            to: neighbour(at),
            key,
            record: records[key].clone(),
            sender_frontier: frontier,
        });
    }

    /// Reads a key from a home and its neighbour. Returns the context, and the writes that the client has then seen.
    pub(super) fn read(&mut self, key: usize, at: usize) -> (usize, Context, Past) {
        let stores = [at, neighbour(at)].map(|home| &self.homes[home].durable);
        let record =
            fill(&stores.map(|store| Reply { record: &store.records[key], frontier: &store.frontier }), 0)
                .record;
        let mut past = Past::default();
        for write in record.siblings().iter().map(writer_of).filter(|&write| write != REMOVAL) {
            past.add(write);
            past.join(&self.writes[write].past);
        }
        self.contexts.push((key, Context::from_record(&record, None), past));
        self.contexts[self.contexts.len() - 1].clone()
    }

    /// Returns a sibling with the home's next dot, which the home then counts as seen.
    pub(super) fn mint(&mut self, at: usize, number: usize, is_delete: bool) -> Sibling {
        let home = &mut self.homes[at];
        home.last_dot.n += 1;
        Rc::make_mut(&mut home.live.seen).add(home.last_dot);
        let content = if is_delete { Content::Tombstone } else { Content::Value(Default::default()) };
        Sibling {
            dot: home.last_dot,
            checksum: checksum(&content),
            content,
            stamp: Stamp::from_ms(number as u64 + 1),
            request: RequestId(number as u128),
            author: NodeId(at as u64 + 1),
            ttl_ms: 0,
            content_type: Default::default(),
            meta: Vec::new(),
        }
    }

    /// Stores a changed record, and prunes its clock as far as the frontier allows.
    pub(super) fn store(&mut self, at: usize, key: usize, record: Record) {
        let live = &mut self.homes[at].live;
        let span = record.clock.span();
        // The walk prunes during a parking too, since homes do so as soon as it ends.
        let intervals_max = if may_prune(&record, &live.frontier, false) { 0 } else { usize::MAX };
        live.records[key] = Rc::new(strip_clock(record, &live.records[key], &live.frontier, intervals_max));
        self.tally.stripped += u64::from(live.records[key].clock.span() < span);
    }

    pub(super) fn merge(&mut self, at: usize, key: usize, record: &Record, sender_frontier: &Frontier) {
        let Store { records, frontier, .. } = self.homes[at].live.clone();
        let Admission::Join(admitted) = admit(&records[key], record, &frontier, sender_frontier, 0) else {
            self.tally.stale += 1;
            return;
        };
        record
            .siblings()
            .iter()
            .for_each(|sibling| _ = Rc::make_mut(&mut self.homes[at].live.seen).add(sibling.dot));
        if !records[key].lacks(&admitted) {
            return;
        }
        let joined = records[key].join(&admitted);
        self.log(|| {
            format!(
                "home {at} now has writes {:?} of key {key}",
                joined.siblings().iter().map(writer_of).collect::<Vec<_>>()
            )
        });
        let was_hidden = |sibling: &&Sibling| {
            !sibling.is_dead(0)
                && records[key].sibling(sibling.dot).is_none()
                && sibling.stamp < self.homes[at].reclaimed_stamp[key]
        };
        if let Some(write) = joined
            .siblings()
            .iter()
            .find(was_hidden)
            .map(writer_of)
            .filter(|_| self.were_linked && !self.has_parked)
        {
            let detail =
                format!("key {key}: write {write} comes to home {at}, which has removed a newer tombstone");
            self.broken.get_or_insert((Invariant::HiddenStaysHidden, detail));
        }
        self.store(at, key, joined);
    }

    /// Returns what a home knows that the homes of its region have durably seen.
    pub(super) fn report_of_homes(&self, at: usize) -> Report {
        let home = &self.homes[at];
        Report::of_homes(&[Some(&home.durable.seen.bases()), home.neighbour_has_seen.as_ref()])
    }

    pub(super) fn reclaim(&mut self, at: usize) {
        let (home, regions) = (&self.homes[at], self.links.len());
        let is_awaited =
            |other: &usize| *other != region_of(at) && home.adopted[*other] == Some(LinkState::Linked);
        let awaited: Vec<usize> = (0..regions).filter(is_awaited).collect();
        let add = |report: Report, &other: &usize| report.with_region(home.reports[other].as_ref());
        let Report { all, any } = awaited.iter().fold(self.report_of_homes(at), add);
        let home = &mut self.homes[at];
        let settled = home.settling.settle(all, any).unwrap_or_default();
        home.live.frontier = home.live.frontier.join(&settled);
        for (record, stamp) in home.live.records.iter_mut().zip(&mut home.reclaimed_stamp) {
            if reclaimable(record, &home.live.frontier, 0) {
                *stamp = record.siblings().iter().map(|sibling| sibling.stamp).fold(*stamp, Stamp::max);
                *record = Rc::default();
                self.tally.reclaimed += 1;
            }
        }
        let frontier = home.live.frontier.clone();
        let is_behind = |home: &Home| !home.durable.seen.bases().reaches(&frontier);
        if let Some(behind) =
            self.homes.iter().position(is_behind).filter(|_| self.were_linked && !self.has_parked)
        {
            let detail =
                format!("the frontier of home {at} covers writes that home {behind} has not durably seen");
            self.broken.get_or_insert((Invariant::ForgottenEarly, detail));
        }
        self.log(|| format!("home {at} reclaims below {:?}", frontier.bases()));
    }

    pub(super) fn sync(&mut self, at: usize) {
        self.homes[at].durable = self.homes[at].live.clone();
    }

    /// Restarts a home from its disk, with a new incarnation.
    pub(super) fn crash(&mut self, at: usize) {
        self.incarnations += 1;
        self.tally.restarts += 1;
        let Home { durable, adopted, .. } = std::mem::take(&mut self.homes[at]);
        let last_dot = Dot { incarnation: Incarnation(self.incarnations), n: 0 };
        self.homes[at] = Home { live: durable.clone(), durable, last_dot, adopted, ..Home::default() };
        self.log(|| format!("home {at} restarts"));
    }
}
