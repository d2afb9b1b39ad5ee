//! The steps of a walk that remove something permanently. Homes reclaim the tombstones that all homes have seen, and nodes close dead
//! incarnations, one message at a time.

use super::world::{FALLBACK, HOMES, Message, NODES, World};
use gramme_core::closed::{self, Closed, End, agreed, union};
use gramme_core::reclaim::{furthest, reclaimable, stable};
use gramme_core::seen::SeenRow;
use gramme_core::{Frontier, Incarnation, Record, Seen};
use std::rc::Rc;

/// A close in progress: the set of writes at which nodes freeze the incarnation, and a bitmask of the nodes that have done so.
pub(super) struct Proposal {
    incarnation: Incarnation,
    set: SeenRow,
    frozen_by: u8,
    /// Whether this proposal does not close the incarnation, but only lets nodes that froze a smaller set accept the
    /// missing writes.
    widens: bool,
}

impl World<'_> {
    /// Lets a home remove what is deleted or has expired, as far as the reports of the other homes allow.
    pub(super) fn reclaim(&mut self, at: usize) {
        let node = &self.nodes[at];
        if node.live.is_joining() || node.durable.is_joining() {
            return;
        }
        let own = closed::bases(&node.durable.seen, &node.durable.closed);
        let reports = HOMES.into_iter().map(|home| match &node.live.reported[home] {
            _ if home == at => Some(&own),
            Some((_, base)) => Some(base),
            None => None,
        });
        let seen_by_any = furthest(reports.clone());
        let seen_by_all = stable(reports);
        let past = self.past(at);
        let live = &mut self.nodes[at].live;
        let settled = live.settling.settle(seen_by_all.clone(), seen_by_any).unwrap_or_default();
        live.frontier = live.frontier.join(&settled);
        for (record, reclaimed_stamp) in live.records.iter_mut().zip(&mut live.reclaimed_stamp) {
            if reclaimable(record, &live.frontier, past) {
                *reclaimed_stamp =
                    record.siblings().iter().map(|s| s.stamp).max().unwrap_or_default().max(*reclaimed_stamp);
                *record = Rc::default();
                self.tally.reclaimed += 1;
            }
        }
        self.log(|| format!("node {at} reclaims below {:?}", seen_by_all.bases()));
    }

    /// Takes the next step of the close in progress, or begins a new one.
    pub(super) fn close_somewhere(&mut self) {
        match self.closing.take() {
            Some(proposal) => self.advance(proposal),
            None => {
                let incarnation = Incarnation(1 + self.rng.below(self.incarnations));
                self.closing = self.propose(incarnation);
            }
        }
    }

    /// Proposes the final set of an incarnation that no node uses any more; `None` unless every node is up.
    ///
    /// It proposes more than a node's leader does: also a set that some node must refuse, because it has frozen a larger one. That stands
    /// for a leader whose reports are out of date.
    pub(super) fn propose(&mut self, incarnation: Incarnation) -> Option<Proposal> {
        let is_live = |at: &usize| {
            let node = &self.nodes[*at];
            [&node.live, &node.durable].iter().any(|store| store.incarnation == incarnation)
        };
        let is_away = |at: &usize| !self.nodes[*at].alive || self.nodes[*at].live.is_joining();
        let decided = self.finals.iter().any(|(closed, _)| *closed == incarnation);
        if decided || (0..NODES).any(|at| is_live(&at) || is_away(&at)) {
            return None;
        }
        let rows: Vec<SeenRow> = (0..NODES).map(|at| self.nodes[at].durable.row(incarnation)).collect();
        let (homes, others) = rows.split_at(HOMES.len());
        if let Some(set) = agreed(homes, others).filter(|set| set.top() > 0) {
            return Some(Proposal { incarnation, set, frozen_by: 0, widens: false });
        }
        // A frozen set may have a write that only a lost disk had, and a node accepts no set without it.
        let frozen = || self.nodes.iter().filter_map(|node| node.live.closed.end(incarnation));
        let set = union(rows.iter().chain(frozen().map(|end| &end.set)));
        frozen().next().is_some().then_some(Proposal { incarnation, set, frozen_by: 0, widens: true })
    }

    /// Lets one more node freeze the incarnation, durably. Once all nodes have frozen it, the set is final.
    pub(super) fn advance(&mut self, mut proposal: Proposal) {
        let missing: Vec<usize> = (0..NODES).filter(|at| proposal.frozen_by >> at & 1 == 0).collect();
        if let Some(&at) = missing.get(self.rng.index(missing.len().max(1))) {
            if !self.nodes[at].alive || self.nodes[at].live.is_joining() {
                self.closing = Some(proposal);
                return;
            }
            let node = &mut self.nodes[at];
            let seen = node.live.row(proposal.incarnation);
            let closed = Rc::make_mut(&mut node.live.closed);
            if !closed.freeze(proposal.incarnation, &proposal.set, &seen) {
                return;
            }
            node.durable.closed = node.live.closed.clone();
            proposal.frozen_by |= 1 << at;
        }
        if proposal.frozen_by != (1 << NODES) - 1 {
            self.closing = Some(proposal);
        } else if !proposal.widens {
            self.tally.closed += 1;
            let Proposal { incarnation, set, .. } = proposal;
            self.log(|| format!("incarnation {} is closed at {set:?}", incarnation.0));
            self.finals.push((incarnation, set));
            self.announce();
        }
    }

    /// Sends all final sets to every node again.
    pub(super) fn announce(&mut self) {
        for (incarnation, set) in self.finals.clone() {
            for to in 0..NODES {
                self.wire.push(Message::Close { to, incarnation, set: set.clone() });
            }
        }
    }

    pub(super) fn learn_ends(&mut self, at: usize, closed: &Closed) {
        for (incarnation, end) in closed.ends().filter(|(_, end)| end.closed) {
            self.end(at, incarnation, &end.set);
        }
    }

    /// Closes an incarnation at a node, given its final set of valid writes.
    ///
    /// Only a replica that has lost its data since it froze the incarnation can have writes outside that set (void writes). It drops every
    /// record that contains one, and must pull everything again. It also takes a new incarnation, because the dropped records may contain
    /// its own dots. Otherwise those dots would trigger the tripwire when another replica sends the records back.
    pub(super) fn end(&mut self, at: usize, incarnation: Incarnation, set: &SeenRow) {
        let live = &mut self.nodes[at].live;
        if live.closed.is_closed(incarnation) {
            return;
        }
        Rc::make_mut(&mut live.closed).set(incarnation, End { set: set.clone(), closed: true });
        let closed = live.closed.clone();
        let is_void = |record: &Record| closed.admit(record).is_none();
        let void: Vec<usize> = (0..live.records.len()).filter(|&key| is_void(&live.records[key])).collect();
        for &key in &void {
            live.records[key] = Rc::default();
        }
        if !void.is_empty() {
            self.log(|| format!("node {at} discards its records of {void:?}"));
            self.renew(at);
            let live = &mut self.nodes[at].live;
            let remaining = live.records.iter().flat_map(|record| record.siblings());
            live.seen = Rc::new(remaining.fold(Seen::new(), |mut seen, sibling| {
                seen.add(sibling.dot);
                seen
            }));
        }
        let live = &mut self.nodes[at].live;
        if !void.is_empty() && at != FALLBACK {
            live.awaits = HOMES.into_iter().filter(|&home| home != at).fold(0, |bits, home| bits | 1 << home);
            live.frontier = Frontier::none();
            let life = self.new_incarnation().0;
            self.nodes[at].live.generation = life;
        }
    }
}
