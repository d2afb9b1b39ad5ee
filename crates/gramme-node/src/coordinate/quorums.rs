//! Counts a write's acknowledgements separately for each live layout. The write succeeds once it has a quorum in every one
//! (`docs/protocol/membership.md#ring-changes`). Outside a ring change there is just one count. While N changes, so does the size of a
//! quorum.
//!
//! A home counts in each layout in which it is a home. A fallback counts in all layouts. A home of layout A counts in layout B only if it
//! was asked to stand in for a home of B, because otherwise readers that use B would not query it.
//!
//! Invariant: distinct nodes are counted, never messages ([`Quorum`]).

use crate::live::LiveLayouts;
use gramme_core::bucket::Level;
use gramme_core::{Layout, NodeId, PartitionId, Quorum, Verdict};
use gramme_wire::Acks;
use std::rc::Rc;
use std::sync::Arc;

/// A write's acknowledgements, counted per live layout.
pub(super) struct Quorums {
    partition: PartitionId,
    /// How many nodes must have the write, in each layout.
    need: Need,
    counts: Vec<Count>,
    /// The events so far, which are replayed when the live layouts change.
    history: Vec<Event>,
}

/// How many nodes must have a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Need {
    pub(super) nodes: Level,
    /// How many of them must be homes, in each layout.
    pub(super) homes: usize,
}

/// What a write does if W nodes have it, but no majority of the homes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Majority {
    /// It succeeds.
    Unneeded,
    /// It waits for the homes that are in reach, and then succeeds. Other sides do not see it until it has reached a majority.
    Preferred,
    /// It waits for the homes, or fails. The other side may have built on the same old value.
    Required,
}

struct Count {
    layout: Arc<Layout>,
    quorum: Quorum,
}

#[derive(Clone, Copy)]
enum Event {
    Asked(NodeId),
    /// The node was asked while it was a fallback in all live layouts.
    AskedFallback(NodeId),
    /// The first node stands in for the second, which is a home.
    StandsIn(NodeId, NodeId),
    Acked(NodeId),
    Failed(NodeId),
}

impl Quorums {
    /// Creates the counts, before any node was asked.
    pub(super) fn new(live: &Rc<LiveLayouts>, partition: PartitionId, need: Need) -> Quorums {
        let mut quorums = Quorums { partition, need, counts: Vec::new(), history: Vec::new() };
        quorums.follow(live);
        quorums
    }

    /// Switches to these live layouts, and replays all past events against them.
    pub(super) fn follow(&mut self, live: &Rc<LiveLayouts>) {
        let count = |layout: &Arc<Layout>| Count {
            layout: layout.clone(),
            quorum: Quorum::new(self.need.nodes.count(layout.n()), self.need.homes.min(layout.n())),
        };
        self.counts = live.layouts().map(|(_, layout)| count(layout)).collect();
        for at in 0..self.history.len() {
            self.count(self.history[at]);
        }
    }

    /// Notes that a node was asked, as a home or as a fallback.
    pub(super) fn asked(&mut self, node: NodeId) {
        let is_home = self.counts.iter().any(|count| count.layout.is_home(self.partition, node));
        self.note(if is_home { Event::Asked(node) } else { Event::AskedFallback(node) });
    }

    /// Records that a node which was already asked also stands in for `home`. It then also counts in the layouts in which `home` is a home
    /// and the node is not.
    pub(super) fn stands_in(&mut self, node: NodeId, home: NodeId) {
        self.note(Event::StandsIn(node, home));
    }

    /// Whether the node already counts in every layout in which `home` is a home.
    pub(super) fn is_seated(&self, node: NodeId, home: NodeId) -> bool {
        let has_home = |count: &&Count| count.layout.is_home(self.partition, home);
        self.counts
            .iter()
            .filter(has_home)
            .all(|count| count.quorum.has_acked(node) || count.quorum.is_pending(node))
    }

    /// Notes that a node has the write.
    pub(super) fn ack(&mut self, node: NodeId) {
        self.note(Event::Acked(node));
    }

    /// Notes that a node does not have the write, and will not take it.
    pub(super) fn fail(&mut self, node: NodeId) {
        self.note(Event::Failed(node));
    }

    fn note(&mut self, event: Event) {
        self.history.push(event);
        self.count(event);
    }

    fn count(&mut self, event: Event) {
        let partition = self.partition;
        match event {
            Event::Asked(node) | Event::AskedFallback(node) => {
                // A node that has ceased to be a home since it was asked counts like a fallback.
                let is_home = self.counts.iter().any(|count| count.layout.is_home(partition, node));
                let everywhere = !is_home || matches!(event, Event::AskedFallback(_));
                for count in &mut self.counts {
                    let home = count.layout.is_home(partition, node);
                    if home || everywhere {
                        count.quorum.asked(node, home);
                    }
                }
            }
            Event::StandsIn(node, home) => {
                let acked = self.has_acked(node);
                for count in &mut self.counts {
                    let is_home = |node| count.layout.is_home(partition, node);
                    if is_home(home) && !is_home(node) {
                        count.quorum.asked(node, false);
                        if acked {
                            count.quorum.ack(node, false);
                        }
                    }
                }
            }
            Event::Acked(node) => {
                for count in &mut self.counts {
                    let home = count.layout.is_home(partition, node);
                    if home || count.quorum.is_pending(node) {
                        count.quorum.ack(node, home);
                    }
                }
            }
            Event::Failed(node) => self.counts.iter_mut().for_each(|count| count.quorum.fail(node)),
        }
    }

    /// Returns `Reached` if there is a quorum in every layout, and `Impossible` if some layout can no longer reach one.
    pub(super) fn verdict(&self) -> Verdict {
        let verdicts = || self.counts.iter().map(|count| count.quorum.verdict());
        if verdicts().any(|verdict| verdict == Verdict::Impossible) {
            Verdict::Impossible
        } else if verdicts().all(|verdict| verdict == Verdict::Reached) {
            Verdict::Reached
        } else {
            Verdict::Pending
        }
    }

    /// Whether a majority of the homes has the write, or still may get it, in each of these live layouts.
    pub(super) fn majority(&self, live: &LiveLayouts) -> Verdict {
        if live.is_majority(self.partition, |home| self.has_acked(home)) {
            Verdict::Reached
        } else if live.is_majority(self.partition, |home| self.has_acked(home) || self.is_pending(home)) {
            Verdict::Pending
        } else {
            Verdict::Impossible
        }
    }

    /// Whether a node has the write.
    pub(super) fn has_acked(&self, node: NodeId) -> bool {
        self.counts.iter().any(|count| count.quorum.has_acked(node))
    }

    /// Whether a node was asked and has neither replied nor failed.
    pub(super) fn is_pending(&self, node: NodeId) -> bool {
        self.counts.iter().any(|count| count.quorum.is_pending(node))
    }

    /// How many nodes must have the write, in the layout that is furthest from its quorum.
    pub(super) fn need(&self) -> usize {
        self.weakest().need()
    }

    /// How many nodes have the write, in the layout that is furthest from its quorum.
    pub(super) fn acks(&self) -> Acks {
        super::acks(self.weakest())
    }

    fn weakest(&self) -> &Quorum {
        let surplus =
            |quorum: &&Quorum| [quorum.acks(), quorum.homes()].map(|has| has as i64 - quorum.need() as i64);
        self.counts.iter().map(|count| &count.quorum).min_by_key(surplus).expect("a layout is live")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::change::{Cause, Chain, Link};
    use gramme_core::layout::plan::plan;
    use gramme_core::layout::staged::{CLUSTER, Change, Staged};
    use gramme_core::paxos::Decree;
    use gramme_core::{Member, Stamp};
    use std::collections::BTreeSet;

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("n{id}:1"),
            http: String::new(),
            zone: "z".into(),
            weight: 1,
        }
    }

    /// The live layouts of four members that have adopted a change.
    fn changing(node: NodeId, change: Change) -> Rc<LiveLayouts> {
        let first = Layout::first((1..=4).map(member).collect(), 3, 8).expect("a layout");
        let mut staged = Staged::new();
        staged.stage(&first, node, change, Stamp::from_ms(1), NodeId(1)).expect("staged");
        let next = plan(&first, &staged).expect("a plan").chain()[0].clone();
        let mut chain = Chain::new(Arc::new(first));
        let one = Decree { lineage: 0, version: 1 };
        let two = Decree { lineage: 1, version: 2 };
        chain
            .add(&Link { decree: two, layout: next, cause: Cause::Forced { by: NodeId(1) } })
            .expect("taken");
        Rc::new(LiveLayouts::from_chain(&chain, &BTreeSet::from([one, two]), one, two, []).expect("known"))
    }

    /// A cluster of four members, of which the fourth is replaced. Returns the live layouts, a partition of which the
    /// fourth member is a home, the homes that stay, the home that leaves, and the one that joins.
    fn replaced() -> (Rc<LiveLayouts>, PartitionId, Vec<NodeId>, NodeId, NodeId) {
        let live = changing(NodeId(4), Change::Replace(member(5)));
        let first = live.reads();
        let partition = (0..8).map(PartitionId).find(|&p| first.is_home(p, NodeId(4))).expect("one");
        let stay = first.homes(partition).iter().copied().filter(|&home| home != NodeId(4)).collect();
        (live, partition, stay, NodeId(4), NodeId(5))
    }

    #[test]
    fn who_goes_and_who_comes_count_by_one_layout_each() {
        let (live, partition, stay, leaving, joining) = replaced();
        let mut quorums = Quorums::new(&live, partition, Need { nodes: Level::Count(2), homes: 0 });
        [stay[0], stay[1], leaving, joining].into_iter().for_each(|node| quorums.asked(node));
        quorums.ack(leaving);
        quorums.ack(joining);
        assert_eq!(quorums.verdict(), Verdict::Pending, "one by each layout");
        quorums.ack(stay[0]);
        assert_eq!(quorums.verdict(), Verdict::Reached);
        assert_eq!(quorums.acks(), Acks { homes: 2, fallbacks: 0 });
    }

    #[test]
    fn while_n_grows_a_quorum_is_a_majority_of_each_layout() {
        let live = changing(CLUSTER, Change::Copies(4));
        let homes = live.homes(PartitionId(0));
        let mut quorums = Quorums::new(&live, PartitionId(0), Need { nodes: Level::Quorum, homes: 0 });
        homes.iter().for_each(|&node| quorums.asked(node));
        homes[..2].iter().for_each(|&node| quorums.ack(node));
        assert_eq!((quorums.verdict(), quorums.need()), (Verdict::Pending, 3), "two of four are too few");
        quorums.ack(homes[3]);
        assert_eq!(quorums.verdict(), Verdict::Reached);
    }

    #[test]
    fn a_node_that_sits_for_a_home_counts_there_too() {
        let (live, partition, stay, leaving, joining) = replaced();
        let mut quorums = Quorums::new(&live, partition, Need { nodes: Level::Count(1), homes: 0 });
        quorums.asked(joining);
        quorums.ack(joining);
        assert_eq!(quorums.verdict(), Verdict::Impossible, "nobody who is read by the old layout was asked");
        assert!(!quorums.is_seated(joining, leaving));
        quorums.stands_in(joining, leaving);
        assert!(quorums.is_seated(joining, leaving));
        assert_eq!(quorums.verdict(), Verdict::Reached);
        let _ = stay;
    }

    #[test]
    fn what_has_happened_counts_by_layouts_that_come_later() {
        let (live, partition, stay, leaving, joining) = replaced();
        let old = Rc::new(LiveLayouts::single(live.reads_decree(), live.reads().clone()));
        let mut quorums = Quorums::new(&old, partition, Need { nodes: Level::Count(2), homes: 0 });
        [stay[0], stay[1], leaving].into_iter().for_each(|node| quorums.asked(node));
        quorums.ack(leaving);
        quorums.ack(stay[0]);
        assert_eq!(quorums.verdict(), Verdict::Reached);
        quorums.follow(&live);
        assert_eq!(quorums.verdict(), Verdict::Pending, "the new layout has only one who stays");
        quorums.asked(joining);
        quorums.ack(joining);
        assert_eq!(quorums.verdict(), Verdict::Reached);
    }
}
