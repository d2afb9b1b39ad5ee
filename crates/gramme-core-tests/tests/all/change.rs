//! Tests of ring changes under delayed gossip: every node writes to all layouts that any node reads from, and all nodes reach the last
//! layout.

use crate::rings::member;
use gramme_core::change::{BadLink, Cause, Chain, ChangeState, Link, Progress, Step, catch_up, change_state};
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::{Change, Staged};
use gramme_core::paxos::{Ballot, Certificate, Decree};
use gramme_core::{Layout, Member, NodeId, Stamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const N: usize = 2;
const Q: usize = 8;

fn first(members: u64) -> Layout {
    let members: Vec<Member> = (1..=members).map(|id| member(id, "z", 1)).collect();
    Layout::first(members, N, Q).expect("a layout")
}

pub(crate) fn staged(layout: &Layout, changes: &[(u64, Change)]) -> Staged {
    let mut all = Staged::new();
    for (at, (node, change)) in changes.iter().enumerate() {
        let stamp = Stamp::from_ms(1 + at as u64);
        all.stage(layout, NodeId(*node), change.clone(), stamp, NodeId(1)).expect("it can be staged");
    }
    all
}

pub(crate) fn decree(lineage: u64, version: u64) -> Decree {
    Decree { lineage, version }
}

/// Returns a link that all members have accepted.
pub(crate) fn chosen(parent: &Layout, at: Decree, layout: Layout) -> Link {
    let accepted_by = parent.members().iter().map(|member| member.id).collect();
    let ballot = Ballot { round: 1, node: NodeId(1), attempt: 1 };
    let certificate =
        Certificate { decree: at, parent: parent.hash(), hash: layout.hash(), ballot, accepted_by };
    Link { decree: at, layout, cause: Cause::Chosen(certificate) }
}

fn links(parent: &Layout, after: Decree, changes: &[(u64, Change)]) -> Vec<Link> {
    let plan = plan(parent, &staged(parent, changes)).expect("a plan");
    let (mut last, mut at, mut links) = (parent.clone(), after, Vec::new());
    for layout in plan.chain() {
        at = at.next().expect("there are numbers enough");
        links.push(chosen(&last, at, layout.clone()));
        last = layout.clone();
    }
    links
}

/// A model of nodes that know each other's progress only through gossip.
struct Cluster {
    nodes: BTreeMap<NodeId, Node>,
    rng: u64,
}

struct Node {
    chain: Chain,
    mine: Progress,
    reports: BTreeMap<NodeId, Progress>,
    /// The layouts that the node currently writes to.
    live: BTreeSet<Decree>,
    up: bool,
}

impl Cluster {
    fn new(first: &Layout, others: &[u64]) -> Cluster {
        let start = Progress::at(decree(0, 1));
        let ids = first.members().iter().map(|member| member.id).chain(others.iter().map(|&id| NodeId(id)));
        let new_node = |id: NodeId| {
            let chain = Chain::new(Arc::new(first.clone()));
            let live = BTreeSet::from([decree(0, 1)]);
            (id, Node { chain, mine: start, reports: BTreeMap::new(), live, up: true })
        };
        Cluster { nodes: ids.map(new_node).collect(), rng: 7 }
    }

    fn draw(&mut self, below: usize) -> usize {
        self.rng = self.rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng >> 33) as usize % below
    }

    fn learn(&mut self, at: u64, links: &[Link]) {
        let node = self.nodes.get_mut(&NodeId(at)).expect("a node");
        links.iter().for_each(|link| _ = node.chain.add(link).expect("a sound link"));
    }

    /// A random node takes its next step, or gossips with another.
    fn step(&mut self, links: &[Link]) {
        let ids: Vec<NodeId> = self.nodes.iter().filter(|(_, node)| node.up).map(|(id, _)| *id).collect();
        let (me, other) = (ids[self.draw(ids.len())], ids[self.draw(ids.len())]);
        if self.draw(3) == 0 {
            return self.advance(me);
        }
        let theirs = &self.nodes[&other];
        let knows = theirs.chain.head().0;
        let mut heard = theirs.reports.clone();
        heard.insert(other, theirs.mine);
        let local = self.nodes.get_mut(&me).expect("a node");
        for link in links.iter().filter(|link| link.decree <= knows) {
            match local.chain.add(link) {
                Ok(_) | Err(BadLink::NoParent) => {}
                Err(bad) => panic!("{bad}"),
            }
        }
        for (node, progress) in heard.into_iter().filter(|(node, _)| *node != me) {
            let before = local.reports.entry(node).or_default();
            *before = before.join(progress);
        }
    }

    fn state(&self, me: NodeId) -> ChangeState {
        let node = &self.nodes[&me];
        change_state(&node.chain, me, node.mine, &node.reports, &BTreeSet::new())
    }

    fn advance(&mut self, me: NodeId) {
        {
            let node = self.nodes.get_mut(&me).expect("a node");
            if let Some(progress) = catch_up(&node.chain, node.mine, &node.reports) {
                node.mine = progress;
            }
        }
        let state = self.state(me);
        let node = self.nodes.get_mut(&me).expect("a node");
        node.live = state.live;
        match state.step {
            Step::Adopt => node.mine.adopted = state.target,
            Step::Fill if state.awaited.is_empty() => node.mine.filled = state.target,
            Step::Read if state.awaited.is_empty() => node.mine.reads = state.target,
            _ => {}
        }
        self.check();
    }

    /// Checks that every running member writes to each layout that a running member reads from.
    fn check(&self) {
        let is_active = |node: &Node, id: NodeId| {
            let layout = node.chain.layout(node.mine.reads).expect("known");
            layout.member(id).is_some() && node.up
        };
        for (reader, r) in self.nodes.iter().filter(|(id, node)| is_active(node, **id)) {
            for (writer, w) in self.nodes.iter().filter(|(id, node)| is_active(node, **id)) {
                assert!(
                    w.live.contains(&r.mine.reads),
                    "node {reader} reads by {}, and node {writer} writes by {:?} alone",
                    r.mine.reads,
                    w.live
                );
            }
        }
    }

    fn run(&mut self, links: &[Link], steps: usize) {
        (0..steps).for_each(|_| self.step(links));
    }

    fn assert_all_at(&self, last: Decree) {
        for (id, node) in self.nodes.iter().filter(|(_, node)| node.up) {
            assert_eq!(node.mine.reads, last, "node {id}: {:?}, {:?}", node.mine, self.state(*id));
            assert_eq!(node.live, BTreeSet::from([last]), "node {id}");
        }
    }
}

#[test]
fn everyone_comes_through_joins_leaves_and_weights_in_any_order_of_news() {
    for seed in 0..40 {
        let layout = first(4);
        let mut cluster = Cluster::new(&layout, &[5, 6]);
        cluster.rng = seed;
        let mut all =
            links(&layout, decree(0, 1), &[(5, Change::Join(member(5, "z", 1))), (1, Change::Leave)]);
        let last = all.last().expect("a link");
        let more = links(&last.layout, last.decree, &[(6, Change::Join(member(6, "z", 2)))]);
        all.extend(more);
        cluster.learn(2, &all);
        cluster.run(&all, 4000);
        cluster.assert_all_at(all.last().expect("a link").decree);
    }
}

#[test]
fn a_node_that_is_away_is_waited_for_and_one_that_is_lost_is_not() {
    let layout = first(4);
    let mut cluster = Cluster::new(&layout, &[5]);
    let all = links(&layout, decree(0, 1), &[(5, Change::Join(member(5, "z", 1)))]);
    cluster.learn(2, &all);
    cluster.nodes.get_mut(&NodeId(4)).expect("a node").up = false;
    cluster.run(&all, 3000);
    assert!(cluster.nodes.values().all(|node| node.mine.reads == decree(0, 1)), "one has said nothing");
    assert_eq!(cluster.state(NodeId(2)).awaited, BTreeSet::from([NodeId(4)]), "and it is named");
    // The node is declared lost, so the pending change proceeds as soon as that is known.
    let last = all.last().expect("a link").clone();
    let lost = links(&last.layout, last.decree, &[(4, Change::Lost)]);
    let forced: Vec<Link> = lost
        .iter()
        .map(|link| Link {
            decree: decree(1, link.decree.version),
            cause: Cause::Forced { by: NodeId(2) },
            ..link.clone()
        })
        .collect();
    let all: Vec<Link> = all.into_iter().chain(forced).collect();
    cluster.learn(2, &all);
    cluster.run(&all, 4000);
    cluster.assert_all_at(all.last().expect("a link").decree);
}

/// A machine may fail permanently after it was removed, and before it has taken part in the change that removes it.
#[test]
fn a_removed_node_that_never_comes_back_is_waited_for_until_it_is_given_up() {
    let layout = first(4);
    let mut cluster = Cluster::new(&layout, &[]);
    let mut all = links(&layout, decree(0, 1), &[(4, Change::Leave)]);
    cluster.learn(2, &all);
    cluster.nodes.get_mut(&NodeId(4)).expect("a node").up = false;
    cluster.run(&all, 3000);
    assert_eq!(cluster.state(NodeId(2)).awaited, BTreeSet::from([NodeId(4)]));
    let last = all.last().expect("a link").clone();
    let given_up = last.layout.with_lost(BTreeSet::from([NodeId(4)])).expect("a layout");
    assert_eq!(given_up.members(), last.layout.members());
    let at = last.decree.next().expect("a number");
    all.push(chosen(&last.layout, at, given_up));
    cluster.learn(2, &all);
    cluster.run(&all, 4000);
    cluster.assert_all_at(at);
}

/// Otherwise a leaving node would still be a home in that layout, have nothing to hand over, and report that it is done.
#[test]
fn nobody_writes_by_the_layout_that_a_lost_node_last_read_by() {
    let layout = first(4);
    let mut cluster = Cluster::new(&layout, &[5, 6]);
    cluster.run(&[], 500);
    cluster.nodes.get_mut(&NodeId(4)).expect("a node").up = false;
    let join = |id| (id, Change::Join(member(id, "z", 1)));
    // Partitions that lose two homes change twice.
    let all = links(&layout, decree(0, 1), &[(4, Change::Lost), (1, Change::Leave), join(5), join(6)]);
    let begun = &all[..1];
    assert!(begun[0].layout.member(NodeId(4)).is_some() && begun[0].layout.lost().contains(&NodeId(4)));
    cluster.learn(2, begun);
    cluster.run(begun, 2000);
    cluster.assert_all_at(begun[0].decree);
}

#[test]
fn a_change_is_called_off_at_any_moment() {
    for seed in 0..60 {
        let layout = first(4);
        let mut cluster = Cluster::new(&layout, &[5]);
        cluster.rng = seed;
        let mut all = links(&layout, decree(0, 1), &[(5, Change::Join(member(5, "z", 1)))]);
        cluster.learn(2, &all);
        cluster.run(&all, 20 * seed as usize);
        let reads = cluster.nodes[&NodeId(2)].mine.reads;
        let back_to = cluster.nodes[&NodeId(2)].chain.layout(reads).expect("known").clone();
        let last = all.last().expect("a link").clone();
        let at = last.decree.next().expect("a number");
        all.push(chosen(&last.layout, at, last.layout.revert_to(&back_to)));
        cluster.learn(3, &all);
        cluster.run(&all, 4000);
        cluster.assert_all_at(at);
    }
}

#[test]
fn a_stranger_follows_and_a_returned_node_takes_up_where_the_others_are() {
    let layout = first(4);
    let mut cluster = Cluster::new(&layout, &[9]);
    cluster.nodes.get_mut(&NodeId(9)).expect("a node").up = false;
    let all = links(&layout, decree(0, 1), &[(1, Change::Weight(3))]);
    cluster.learn(2, &all);
    cluster.run(&all, 3000);
    cluster.nodes.get_mut(&NodeId(9)).expect("a node").up = true;
    cluster.run(&all, 3000);
    cluster.assert_all_at(all.last().expect("a link").decree);
}

#[test]
fn a_link_is_taken_with_its_proof_alone() {
    let layout = first(4);
    let all = links(&layout, decree(0, 1), &[(1, Change::Weight(3)), (2, Change::Weight(2))]);
    let mut chain = Chain::new(Arc::new(layout.clone()));
    let mut few = all[0].clone();
    if let Cause::Chosen(certificate) = &mut few.cause {
        certificate.accepted_by.truncate(2);
    }
    assert!(matches!(chain.add(&few), Err(BadLink::Unproven(_))));
    assert_eq!(chain.head().0, decree(0, 1));
    assert_eq!(chain.add(&all[0]), Ok(true));
    assert_eq!(chain.add(&all[0]), Ok(false));
    let other = links(&layout, decree(0, 1), &[(3, Change::Weight(5))]);
    assert_eq!(chain.add(&other[0]), Err(BadLink::Contradiction(decree(0, 2))));
    assert_eq!(chain.contradiction(), Some(decree(0, 2)));
}

#[test]
fn links_and_progress_are_read_as_they_were_written_or_not_at_all() {
    let layout = first(3);
    for link in links(&layout, decree(0, 1), &[(1, Change::Weight(3))]) {
        let (name, entry) = link.entry();
        assert_eq!(Link::read(&name, &entry), Ok(link.clone()));
        for cut in 0..entry.bytes.len() {
            let cut = gramme_core::gossip::Entry { bytes: entry.bytes.slice(..cut), ..entry.clone() };
            assert!(Link::read(&name, &cut).is_err());
        }
        let other = gramme_core::gossip::Name::Layout(decree(0, 7), link.layout.hash());
        assert!(Link::read(&other, &entry).is_err(), "under another number");
    }
    let progress = Progress { emptied: decree(2, 9), ..Progress::at(decree(1, 300)) };
    let (_, entry) = progress.entry(NodeId(3), Stamp::from_ms(5), 6);
    assert_eq!(Progress::read(&entry), Ok(progress));
    assert_eq!(entry.bytes[..], [1, 172, 2, 1, 172, 2, 1, 172, 2, 2, 9], "as released");
    let progress = Progress { fenced: decree(1, 5), retired: decree(0, 4), ..progress };
    let (_, entry) = progress.entry(NodeId(3), Stamp::from_ms(5), 6);
    assert_eq!((Progress::read(&entry), &entry.bytes[11..]), (Ok(progress), &[1, 5, 0, 4][..]));
}

#[test]
fn where_nobody_has_said_anything_yet_the_first_change_begins() {
    let one = first(3);
    let mut chain = Chain::new(Arc::new(one.clone()));
    for link in links(&one, decree(0, 1), &[(4, Change::Join(member(4, "z", 1)))]) {
        chain.add(&link).expect("a sound link");
    }
    let state =
        change_state(&chain, NodeId(1), Progress::at(decree(0, 1)), &BTreeMap::new(), &BTreeSet::new());
    assert_eq!((state.target, state.step), (decree(0, 2), Step::Adopt));
}

#[test]
fn a_stranger_that_has_begun_a_change_is_not_left_behind_in_it() {
    let one = first(3);
    let mut chain = Chain::new(Arc::new(one.clone()));
    for link in links(&one, decree(0, 1), &[(4, Change::Join(member(4, "z", 1)))]) {
        chain.add(&link).expect("a sound link");
    }
    // It adopted the new layout in time, but no node waited for it.
    let mine = Progress { adopted: decree(0, 2), ..Progress::at(decree(0, 1)) };
    let reports = (1..=4).map(|id| (NodeId(id), Progress::at(decree(0, 2)))).collect();
    assert_eq!(catch_up(&chain, mine, &reports), Some(Progress::at(decree(0, 2))));
    // A node that the others waited for takes the last step by itself.
    let mine = Progress { filled: decree(0, 2), ..mine };
    assert_eq!(catch_up(&chain, mine, &reports), None);
}

/// Seed 3231892738: the others had moved to the next layout, and no node took another step.
#[test]
fn a_stranger_that_has_filled_a_layout_reads_by_it_though_the_others_fill_the_next() {
    let one = first(3);
    let mut chain = Chain::new(Arc::new(one.clone()));
    let changes = [(4, Change::Join(member(4, "z", 1))), (5, Change::Join(member(5, "y", 1)))];
    for link in links(&one, decree(0, 1), &changes) {
        chain.add(&link).expect("a sound link");
    }
    let mine = Progress { reads: decree(0, 1), ..Progress::at(decree(0, 2)) };
    let theirs = Progress { reads: decree(0, 2), ..Progress::at(decree(0, 3)) };
    let reports = (1..=4).map(|id| (NodeId(id), theirs)).collect();
    let state = change_state(&chain, NodeId(5), mine, &reports, &BTreeSet::new());
    assert_eq!((state.target, state.step, state.awaited), (decree(0, 2), Step::Read, BTreeSet::new()));
}

#[test]
fn who_was_to_go_stayed_and_goes_after_all_is_removed_from_the_last_time_on() {
    let one = first(4);
    let mut chain = Chain::new(Arc::new(one.clone()));
    let leave = [(4, Change::Leave)];
    let mut last = one.clone();
    for link in links(&one, decree(0, 1), &leave) {
        chain.add(&link).expect("a sound link");
        last = link.layout;
    }
    assert!(chain.removed_at(NodeId(4)).is_some());
    let back = last.revert_to(&one);
    let undone = chain.head().0.next().expect("a number");
    chain.add(&chosen(&last, undone, back.clone())).expect("a sound link");
    assert_eq!(chain.removed_at(NodeId(4)), None);
    links(&back, undone, &leave).iter().for_each(|link| _ = chain.add(link).expect("a sound link"));
    assert!(chain.removed_at(NodeId(4)).is_some_and(|at| at > undone), "{:?}", chain.removed_at(NodeId(4)));
}

#[test]
fn a_node_that_hears_of_a_whole_forced_chain_at_once_takes_it_from_its_beginning() {
    let one = first(3);
    let mut chain = Chain::new(Arc::new(one.clone()));
    let (mut parent, mut forced) = (one, Vec::new());
    for (at, id) in [4, 5].into_iter().enumerate() {
        let staged = staged(&parent, &[(id, Change::Join(member(id, "z", 1)))]);
        let layout = plan(&parent, &staged).expect("a plan").chain()[0].clone();
        forced.push(decree(1, 2 + at as u64));
        let link =
            Link { decree: forced[at], layout: layout.clone(), cause: Cause::Forced { by: NodeId(1) } };
        chain.add(&link).expect("a sound link");
        parent = layout;
    }
    let state =
        change_state(&chain, NodeId(2), Progress::at(decree(0, 1)), &BTreeMap::new(), &BTreeSet::new());
    assert_eq!(state.target, forced[0]);
}
