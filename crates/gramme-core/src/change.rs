//! How a cluster moves from one layout to the next while it serves requests (`docs/protocol/membership.md#ring-changes`). Every node takes
//! the same three steps. It persists each step, then reports it to the others:
//!
//! ```text
//! adopted   the node writes to the homes of the new layout too; its replicas refuse writes that use only older layouts
//! filled    all nodes have adopted the layout, and this node holds all data that the layout assigns to it
//! reads     all nodes have filled the layout; this node reads by it, and has ended all requests that began before
//! ```
//! A layout is *live* if some node may still read from it, or if this node has adopted it. A write succeeds once enough homes have it in
//! each live layout. Once every node reads from the new layout, nodes stop writing to the old one.
//!
//! Invariant: a node reads from a layout only after every member has reported that it writes to that layout and holds its share of the
//! data. No node stops writing to a layout that another may still read from. Progress never goes backwards, so after a crash a node resumes
//! at the step where it stopped.
//!
//! Nodes move through committed layouts one at a time, so that at most one slot of each partition changes at once. But they jump straight
//! to a layout that returns to an earlier version, declares a member lost, or begins a new lineage.
//!
//! Nodes wait for an unresponsive member, unless a committed layout declares it lost, or the change moves none of its partitions. In the
//! second case they take two more steps, which keep it from reading by the old layout: see [`skip`].

mod chain;
pub mod skip;

pub use chain::{BadLink, Cause, Chain, Link};

use crate::codec::{BadBytes, Reader, Writer};
use crate::gossip::{Entry, Name};
use crate::hlc::Stamp;
use crate::id::NodeId;
use crate::paxos::{Decree, read_decree, write_decree};
use alloc::collections::{BTreeMap, BTreeSet};

/// One node's progress through ring changes. Each of the numbers only grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The latest layout that the node has adopted.
    pub adopted: Decree,
    /// The latest layout whose data the node holds.
    pub filled: Decree,
    /// The layout that the node uses for reads.
    pub reads: Decree,
    /// The latest layout for which the node has handed over all data that the layout assigns to other nodes.
    pub emptied: Decree,
    /// The node refuses reads from members that have not reported that they read from this layout or a later one.
    pub fenced: Decree,
    /// The node knows that no member can read from a layout before this one, although some have not reported that.
    pub retired: Decree,
}

impl Progress {
    /// Returns the progress of a node that has taken all three steps to `decree`. It may still have data to hand
    /// over, so `emptied` is zero.
    pub fn at(decree: Decree) -> Progress {
        Progress { adopted: decree, filled: decree, reads: decree, ..Progress::default() }
    }

    /// Returns the gossip entry that reports this progress to the other nodes.
    pub fn entry(&self, node: NodeId, stamp: Stamp, boot: u64) -> (Name, Entry) {
        let mut w = Writer::new();
        for decree in [self.adopted, self.filled, self.reads, self.emptied] {
            write_decree(&mut w, decree);
        }
        if self.fenced.max(self.retired) > Decree::default() {
            write_decree(&mut w, self.fenced);
            write_decree(&mut w, self.retired);
        }
        (Name::Progress(node), Entry { stamp, tie: boot, bytes: w.into_bytes() })
    }

    /// Reads the bytes of an entry that [`Progress::entry`] made. Skips what a newer release appends.
    pub fn read(entry: &Entry) -> Result<Progress, BadBytes> {
        let mut r = Reader::new(&entry.bytes);
        let mut progress = Progress {
            adopted: read_decree(&mut r)?,
            filled: read_decree(&mut r)?,
            reads: read_decree(&mut r)?,
            emptied: read_decree(&mut r)?,
            ..Progress::default()
        };
        if r.position() < entry.bytes.len() {
            (progress.fenced, progress.retired) = (read_decree(&mut r)?, read_decree(&mut r)?);
        }
        Ok(progress)
    }

    /// Returns the greater value of each number.
    pub fn join(self, other: Progress) -> Progress {
        Progress {
            adopted: self.adopted.max(other.adopted),
            filled: self.filled.max(other.filled),
            reads: self.reads.max(other.reads),
            emptied: self.emptied.max(other.emptied),
            fenced: self.fenced.max(other.fenced),
            retired: self.retired.max(other.retired),
        }
    }
}

/// One node's state in a ring change, and what it should do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeState {
    /// The layout that the node is moving to, or the adopted layout if there is no change in progress.
    pub target: Decree,
    /// The layouts that the node writes to. It reads from one of them.
    pub live: BTreeSet<Decree>,
    /// The step that the node can take next.
    pub step: Step,
    /// The nodes that must report their progress before this node takes the step, in order of id.
    pub awaited: BTreeSet<NodeId>,
}

/// The next step of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write to the homes of the target too.
    Adopt,
    /// Fetch the data that the target assigns to this node, and report that once `awaited` is empty.
    Fill,
    /// Switch reads to the target, once `awaited` is empty.
    Read,
    /// Refuse reads from the members that the change skips.
    Fence,
    /// Report that no member can read from an older layout, once `awaited` is empty.
    Retire,
    /// Wait until the nodes in `awaited` have caught up with this node, or do nothing if there are none.
    Idle,
}

/// Decides what this node does next. `mine` is this node's last report, and `reports` has the last report of every other node. A node that
/// has reported nothing counts as still using the first layout. `absent` are the members that seem to be down. That only decides whom this
/// node waits for: any guess is safe.
pub fn change_state(
    chain: &Chain,
    me: NodeId,
    mine: Progress,
    reports: &BTreeMap<NodeId, Progress>,
    absent: &BTreeSet<NodeId>,
) -> ChangeState {
    let assumed = skip::assumed_progress(chain, me, mine, reports);
    let mut counted = stragglers(chain, me, mine, &assumed);
    for decree in [mine.reads, mine.filled, mine.adopted] {
        add_members(chain, decree, &mut counted);
    }
    let progress_of = |node: &NodeId| assumed.get(node).copied().unwrap_or(Progress::at(chain.first));
    let reading = lagging(chain, me, mine.adopted, &counted, |node| progress_of(node).reads == mine.reads);
    let is_settled = mine.reads == mine.adopted && reading.is_empty();
    let target = chain.next_target(mine, is_settled);
    let missed = skip::missed(chain, me, mine, target, reports);
    let may_jump = missed.awaited.is_empty() || mine.adopted == target;
    let target = if may_jump { target } else { mine.adopted };
    add_members(chain, target, &mut counted);
    // Lost nodes are ignored, so the layout that a lost node last read from does not stay live.
    let is_lost = lost_by(chain, target);
    let present = counted.iter().filter(|node| !is_lost(node));
    let read_by = present.filter_map(|node| assumed.get(node)).map(|progress| progress.reads);
    // A new member may report an old layout before it catches up. A removed node that has handed over everything must not become a home of
    // that layout again: no node talks to it any more, so it would never learn that it may drop those replicas.
    let has_handed_over = chain.has_handed_over(me, mine) == Some(true);
    let read_by = read_by.filter(|reads| !has_handed_over || *reads >= mine.emptied);
    let live = [mine.reads, mine.filled, mine.adopted, target].into_iter().chain(read_by);
    let live = live.chain(missed.live.into_iter().filter(|decree| *decree < target));
    let live: BTreeSet<Decree> = live.filter(|decree| chain.layout(*decree).is_some()).collect();
    let waiting_for = |has_reached: fn(&Progress, Decree) -> bool| {
        lagging(chain, me, target, &counted, |node| has_reached(&progress_of(node), target))
    };
    let (step, mut awaited) = if !may_jump {
        return ChangeState { target, live, step: Step::Idle, awaited: missed.awaited };
    } else if mine.adopted != target {
        (Step::Adopt, BTreeSet::new())
    } else if mine.filled != target {
        (Step::Fill, waiting_for(|progress, target| progress.adopted == target))
    } else if mine.reads != target {
        // A peer that reads from the target has filled it, but its `filled` may already name the next layout. The peer can get that far
        // ahead because it does not wait for nodes that are not members of the target.
        (Step::Read, waiting_for(|progress, target| progress.filled == target || progress.reads == target))
    } else {
        (Step::Idle, reading)
    };
    let is_any_absent = !awaited.is_disjoint(absent);
    let Some(involved) = is_any_absent.then(|| skip::required(chain, &live)).flatten() else {
        return ChangeState { target, live, step, awaited };
    };
    let is_near = |node: &NodeId| skip::can_catch_up(chain, reports.get(node), target);
    awaited.retain(|node| !absent.contains(node) || involved.contains(node) || !is_near(node));
    let (step, awaited) = match step {
        Step::Idle if !awaited.is_empty() => (step, awaited),
        Step::Idle if involved.contains(&me) && mine.fenced < target => (Step::Fence, awaited),
        Step::Idle => {
            (Step::Retire, lagging(chain, me, target, &involved, |node| progress_of(node).fenced >= target))
        }
        _ => (step, awaited),
    };
    ChangeState { target, live, step, awaited }
}

fn add_members(chain: &Chain, decree: Decree, counted: &mut BTreeSet<NodeId>) {
    let members = chain.layout(decree).into_iter().flat_map(|layout| layout.members());
    counted.extend(members.map(|member| member.id));
}

/// Returns the nodes in `counted` for which `has_reached` is false, excluding this node and lost nodes.
fn lagging(
    chain: &Chain,
    me: NodeId,
    target: Decree,
    counted: &BTreeSet<NodeId>,
    has_reached: impl Fn(&NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let is_lost = lost_by(chain, target);
    counted.iter().filter(|node| **node != me && !is_lost(node) && !has_reached(node)).copied().collect()
}

/// Returns a predicate for whether a node is declared lost, by `target` or by the history of the latest layout.
fn lost_by(chain: &Chain, target: Decree) -> impl Fn(&NodeId) -> bool {
    let lost = chain.lost_nodes();
    move |node| lost.contains(node) || chain.layout(target).is_some_and(|layout| layout.lost().contains(node))
}

/// Returns the nodes that read from a different layout than this node does, and are members of that layout. They may be missing from this
/// node's layout, because it removes them or because their join was aborted. Omits nodes that a later layout has declared lost.
fn stragglers(
    chain: &Chain,
    me: NodeId,
    mine: Progress,
    reports: &BTreeMap<NodeId, Progress>,
) -> BTreeSet<NodeId> {
    let is_lost_since = |node: NodeId, reads: Decree| {
        chain.line().any(|(decree, layout)| decree > reads && layout.lost().contains(&node))
    };
    let straggles = |(node, progress): &(&NodeId, &Progress)| {
        progress.reads != mine.reads
            && **node != me
            && chain.layout(progress.reads).is_some_and(|layout| layout.member(**node).is_some())
            && !is_lost_since(**node, progress.reads)
    };
    reports.iter().filter(straggles).map(|(node, _)| *node).collect()
}

/// Lets a new or returning node skip ahead. If other nodes already read from a layout that this node has not filled, or refuse its reads,
/// returns the progress for their layout; otherwise `None`. The others did not wait for this node. So they do not count it as a member, or
/// they have skipped it, or it did report and has since lost that state.
pub fn catch_up(chain: &Chain, mine: Progress, reports: &BTreeMap<NodeId, Progress>) -> Option<Progress> {
    let reads = reports.values().map(|progress| progress.reads);
    let top = reads.filter(|decree| chain.layout(*decree).is_some()).max()?;
    let is_skipped = skip::latest(chain, reports.values().map(|progress| progress.fenced)) > mine.reads;
    (top > mine.filled || is_skipped && top > mine.reads).then(|| mine.join(Progress::at(top)))
}
