//! Random walks over ring changes that skip absent members. Nodes are cut off but keep running, guess wrongly who is down, and switch
//! layouts some time before they report it. No read may miss a write because of the layouts that the two have used.

use crate::change::{chosen, decree, staged};
use crate::rings::member;
use gramme_core::change::{Chain, Link, Progress, Step, catch_up, change_state, skip};
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::Change;
use gramme_core::paxos::Decree;
use gramme_core::{Layout, NodeId, PartitionId};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MEMBERS: u64 = 8;
const MACHINES: u64 = 10;
const PARTITIONS: usize = 4;

struct Walk {
    /// All committed layouts, and their links in order.
    chain: Chain,
    links: Vec<Link>,
    nodes: BTreeMap<NodeId, Node>,
    cut_off: BTreeSet<NodeId>,
    /// Whether nodes really refuse the reads that they have reported refusing.
    fences_work: bool,
    rng: u64,
}

struct Node {
    chain: Chain,
    reported: Progress,
    /// A step that the node has taken, but not yet reported.
    unreported: Option<Progress>,
    reports: BTreeMap<NodeId, Progress>,
    reads: Decree,
    live: BTreeSet<Decree>,
    refuses: BTreeSet<NodeId>,
}

impl Walk {
    fn new(seed: u64) -> Walk {
        let members = (1..=MEMBERS).map(|id| member(id, "z", 1)).collect();
        let chain = Chain::new(Arc::new(Layout::first(members, 2, PARTITIONS).expect("a layout")));
        let first = decree(0, 1);
        let node = || Node {
            chain: chain.clone(),
            reported: Progress::at(first),
            unreported: None,
            reports: BTreeMap::new(),
            reads: first,
            live: BTreeSet::from([first]),
            refuses: BTreeSet::new(),
        };
        let nodes = (1..=MACHINES).map(|id| (NodeId(id), node())).collect();
        Walk { chain, links: Vec::new(), nodes, cut_off: BTreeSet::new(), fences_work: true, rng: seed }
    }

    fn draw(&mut self, below: u64) -> u64 {
        self.rng = self.rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng >> 33) % below
    }

    fn any_node(&mut self) -> NodeId {
        NodeId(1 + self.draw(MACHINES))
    }

    fn commit(&mut self, at: NodeId, layouts: &[Layout]) {
        for layout in layouts {
            let (head, parent) = self.chain.head();
            let link = chosen(parent, head.next().expect("a number"), layout.clone());
            self.chain.add(&link).expect("a valid link");
            self.links.push(link);
        }
        self.learn(at, self.chain.head().0);
    }

    fn change(&mut self, at: NodeId, node: u64, change: Change) {
        let head = self.chain.head().1.clone();
        let plan = plan(&head, &staged(&head, &[(node, change)])).expect("a plan");
        self.commit(at, plan.chain());
    }

    /// Commits a join, a leave, a new weight or an abort.
    fn change_randomly(&mut self) {
        let (at, node) = (self.any_node(), self.any_node());
        let head = self.chain.head().1.clone();
        let reads = self.nodes[&at].reads;
        match (head.member(node), self.draw(4)) {
            (_, 0) if reads < self.chain.head().0 => {
                let base = self.chain.layout(reads).expect("known").clone();
                self.commit(at, &[head.revert_to(&base)]);
            }
            (None, _) if head.removed().contains(&node) => {}
            (None, _) => self.change(at, node.0, Change::Join(member(node.0, "z", 1))),
            (Some(_), 1) if head.members().len() > 4 => self.change(at, node.0, Change::Leave),
            (Some(member), _) => self.change(at, node.0, Change::Weight(member.weight % 3 + 1)),
        }
    }

    fn learn(&mut self, me: NodeId, up_to: Decree) {
        let chain = &mut self.nodes.get_mut(&me).expect("a node").chain;
        let known = chain.head().0;
        for link in self.links.iter().filter(|link| known < link.decree && link.decree <= up_to) {
            chain.add(link).expect("a valid link");
        }
    }

    fn gossip(&mut self, me: NodeId, other: NodeId) {
        let theirs = &self.nodes[&other];
        let own_report = (theirs.reported != Progress::at(decree(0, 1))).then_some((other, theirs.reported));
        let heard: Vec<_> = theirs.reports.clone().into_iter().chain(own_report).collect();
        self.learn(me, theirs.chain.head().0);
        let reports = &mut self.nodes.get_mut(&me).expect("a node").reports;
        for (node, progress) in heard.into_iter().filter(|(node, _)| *node != me) {
            reports.insert(node, progress.join(reports.get(&node).copied().unwrap_or_default()));
        }
    }

    /// Reports the last step, or takes the next one.
    fn advance(&mut self, me: NodeId, absent: &BTreeSet<NodeId>) {
        let node = self.nodes.get_mut(&me).expect("a node");
        if let Some(progress) = node.unreported.take() {
            node.reported = progress;
            return;
        }
        let caught_up = catch_up(&node.chain, node.reported, &node.reports);
        let mut mine = caught_up.unwrap_or(node.reported);
        if caught_up.is_some() {
            let homes = |decree| {
                let layout = node.chain.layout(decree).expect("known");
                partitions().filter(|&partition| layout.is_home(partition, me)).collect::<BTreeSet<_>>()
            };
            assert!(homes(mine.reads).is_subset(&homes(node.reported.filled)), "node {me} skips a fill");
        }
        let state = change_state(&node.chain, me, mine, &node.reports, absent);
        match state.step {
            _ if caught_up.is_some() || !state.awaited.is_empty() => {}
            Step::Adopt => mine.adopted = state.target,
            Step::Fill => mine.filled = state.target,
            Step::Read => mine.reads = state.target,
            Step::Fence => mine.fenced = state.target,
            Step::Retire => mine.retired = state.target,
            Step::Idle => {}
        }
        (node.reads, node.live) = (mine.reads, state.live);
        node.refuses = skip::fenced_out(&node.chain, me, mine.fenced, &node.reports);
        node.unreported = Some(mine).filter(|mine| *mine != node.reported);
    }

    fn step(&mut self) -> Result<(), String> {
        let (me, other) = (self.any_node(), self.any_node());
        let is_apart = |node: &NodeId| self.cut_off.contains(node) != self.cut_off.contains(&me);
        let mut absent: BTreeSet<NodeId> = self.nodes.keys().copied().filter(is_apart).collect();
        if !absent.contains(&other) {
            self.gossip(me, other);
        }
        if self.draw(20) == 0 {
            absent.insert(self.any_node());
        }
        self.advance(me, &absent);
        self.check(me)
    }

    fn run(&mut self, steps: usize) -> Result<(), String> {
        (0..steps).try_for_each(|_| self.step())
    }

    /// Changes the ring again and again, while changing sets of nodes are cut off.
    fn wander(&mut self) -> Result<(), String> {
        for _ in 0..8 {
            let node = self.any_node();
            match self.draw(3) {
                0 => self.cut_off.clear(),
                _ => _ = self.cut_off.insert(node),
            }
            self.change_randomly();
            let steps = self.draw(600);
            self.run(steps as usize)?;
        }
        Ok(())
    }

    fn layout(&self, decree: Decree) -> &Layout {
        self.chain.layout(decree).expect("committed")
    }

    /// Checks each pair of a reader and a writer that includes the node which has just acted.
    fn check(&self, changed: NodeId) -> Result<(), String> {
        let serves = |node: NodeId| self.layout(self.nodes[&node].reads).member(node).is_some();
        let pairs = self.nodes.keys().flat_map(|&other| [(changed, other), (other, changed)]);
        for (reader, writer) in pairs.filter(|&(reader, writer)| serves(reader) && serves(writer)) {
            if let Some(partition) = partitions().find(|&partition| self.can_miss(reader, writer, partition))
            {
                let (reads, live) = (self.nodes[&reader].reads, &self.nodes[&writer].live);
                return Err(format!("{reader} reads {partition} from {reads}, {writer} writes to {live:?}"));
            }
        }
        Ok(())
    }

    /// Whether a read and a write can both be served by homes, without the write having a quorum among the homes of the read.
    fn can_miss(&self, reader: NodeId, writer: NodeId, partition: PartitionId) -> bool {
        let homes = |decree| self.layout(decree).homes(partition);
        let newest = |node: NodeId| *self.nodes[&node].live.last().expect("a layout");
        let read_homes = homes(self.nodes[&reader].reads);
        let refuses = |home: &NodeId| self.fences_work && self.nodes[home].refuses.contains(&reader);
        !self.nodes[&writer].live.iter().any(|&decree| homes(decree) == read_homes)
            && !read_homes.iter().all(refuses)
            && homes(newest(writer)).iter().any(|&home| newest(home) <= newest(writer))
    }

    /// Returns the nodes that have not finished the last change.
    fn unfinished(&self) -> BTreeSet<NodeId> {
        let head = self.chain.head().0;
        let is_finished = |node: &Node| node.reported.reads == head && node.live == BTreeSet::from([head]);
        self.nodes.iter().filter(|(_, node)| !is_finished(node)).map(|(id, _)| *id).collect()
    }

    /// Commits the leave of node 1, and returns a member that it involves and one that it does not.
    fn first_node_leaves(&mut self) -> (NodeId, NodeId) {
        self.change(NodeId(1), 1, Change::Leave);
        let involved = skip::involved(&self.chain, &BTreeSet::from([decree(0, 1), self.chain.head().0]));
        let involved = involved.expect("members may be skipped");
        let find =
            |is_involved| (2..=MEMBERS).map(NodeId).find(|node| involved.contains(node) == is_involved);
        (find(true).expect("a home"), find(false).expect("a bystander"))
    }
}

fn partitions() -> impl Iterator<Item = PartitionId> {
    (0..PARTITIONS as u16).map(PartitionId)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases.div_ceil(8)))]

    #[test]
    fn no_read_misses_a_write_and_all_nodes_arrive(seed: u64) {
        let mut walk = Walk::new(seed);
        prop_assert_eq!(walk.wander(), Ok(()));
        walk.cut_off.clear();
        for _ in 0..200 {
            if walk.unfinished().is_empty() {
                break;
            }
            prop_assert_eq!(walk.run(200), Ok(()));
        }
        prop_assert_eq!(walk.unfinished(), BTreeSet::new());
    }
}

/// The member learns of the abort before it hears that the others already read from the aborted layout.
#[test]
fn a_skipped_member_does_not_jump_over_a_layout_that_others_read_from() {
    let mut walk = Walk::new(1);
    let (_, bystander) = walk.first_node_leaves();
    walk.cut_off.insert(bystander);
    assert_eq!(walk.run(2000), Ok(()));
    let abort = walk.chain.head().1.revert_to(walk.layout(decree(0, 1)));
    walk.commit(bystander, &[abort]);
    assert_eq!(walk.run(200), Ok(()));
    assert_eq!(walk.nodes[&bystander].live, BTreeSet::from([decree(0, 1)]), "so its writes are refused");
    walk.cut_off.clear();
    assert_eq!((walk.run(3000), walk.unfinished()), (Ok(()), BTreeSet::new()));
}

#[test]
fn the_walk_finds_a_stale_read_if_fences_do_not_work() {
    assert!((0..100).any(|seed| Walk { fences_work: false, ..Walk::new(seed) }.wander().is_err()));
}

#[test]
fn a_change_skips_an_absent_bystander_which_catches_up_later() {
    let mut walk = Walk::new(1);
    let (home, bystander) = walk.first_node_leaves();
    walk.cut_off.insert(bystander);
    assert_eq!(walk.run(2000), Ok(()));
    assert_eq!(walk.unfinished(), BTreeSet::from([bystander]));
    assert_eq!(walk.nodes[&home].refuses, BTreeSet::from([bystander]));
    walk.cut_off.clear();
    assert_eq!(walk.run(1000), Ok(()));
    assert_eq!((walk.unfinished(), &walk.nodes[&home].refuses), (BTreeSet::new(), &BTreeSet::new()));
}

#[test]
fn a_change_waits_for_an_absent_home_of_a_moving_partition() {
    let mut walk = Walk::new(1);
    let (home, _) = walk.first_node_leaves();
    walk.cut_off.insert(home);
    assert_eq!(walk.run(2000), Ok(()));
    assert!(walk.nodes.values().all(|node| node.reads == decree(0, 1)));
}

#[test]
fn a_removed_node_whose_report_is_forgotten_is_not_waited_for() {
    let mut walk = Walk::new(1);
    walk.first_node_leaves();
    let done = Progress { retired: decree(0, 1), ..Progress::at(walk.chain.head().0) };
    let reports = (3..=MEMBERS).map(|id| (NodeId(id), done)).collect();
    let state = change_state(&walk.chain, NodeId(2), done, &reports, &BTreeSet::new());
    assert_eq!((state.step, state.awaited, state.live.len()), (Step::Idle, BTreeSet::new(), 1));
}

#[test]
fn a_member_is_not_skipped_so_often_that_it_could_not_catch_up() {
    let mut walk = Walk::new(1);
    let absent = BTreeSet::from([NodeId(8)]);
    let awaited_after = |walk: &mut Walk, changes: u32| {
        for _ in 0..changes {
            let head = walk.chain.head().1.clone();
            walk.commit(NodeId(1), &[head.with_lost(BTreeSet::new()).expect("a layout")]);
        }
        let head = walk.chain.head().0;
        let done = Progress { retired: decree(0, head.version - 1), ..Progress::at(head) };
        let reports = (2..MEMBERS).map(|id| (NodeId(id), done)).collect();
        change_state(&walk.chain, NodeId(1), done, &reports, &absent).awaited
    };
    assert_eq!(awaited_after(&mut walk, 128), BTreeSet::new());
    assert_eq!(awaited_after(&mut walk, 1), absent);
}
