//! The leader's side of closing holes. Each round surveys all nodes, asks them to freeze the dead incarnations, and closes those.
//!
//! Invariant: the leader closes an incarnation only after every member has confirmed, in the same round, that it has frozen the incarnation
//! at that set. If a round is interrupted, the sets stay frozen and the next round asks every node again.

use crate::heal::Healer;
use crate::heal::closing::answer::{self, learn_all};
use crate::heal::closing::plan::{Next, Report, next};
use crate::heal::closing::regions;
use crate::peers::{PeerOutcome, Step, refused};
use crate::probe::Probe;
use gramme_core::closed::{Closed, End};
use gramme_core::limits::{CLOSING_MS, SURVEY_MS};
use gramme_core::seen::SeenRow;
use gramme_core::{Incarnation, NodeId, PartitionId};
use gramme_wire::{PeerReply, PeerRequest, Reason};
use std::collections::BTreeSet;
use std::time::Duration;

/// Runs one round for the incarnations in `about`, which have holes in a partition's seen clocks. Returns the nodes whose missing replies
/// kept an incarnation open.
pub(super) async fn round(
    node: &Healer,
    partition: PartitionId,
    about: Vec<Incarnation>,
) -> BTreeSet<NodeId> {
    let mut reports = match survey(node, partition, &about).await {
        Ok(reports) => reports,
        Err(waits_for) => return waits_for,
    };
    let Some(remote_reports) = regions::survey(node, partition, &about).await else { return BTreeSet::new() };
    reports.extend(remote_reports);
    let mut waits_for = BTreeSet::new();
    for incarnation in about {
        match next(incarnation, &reports) {
            Next::Wait => {}
            Next::Close(set) => waits_for.extend(close(node, partition, incarnation, set).await),
            Next::Widen(set) => {
                freeze_everywhere(node, partition, incarnation, &set).await;
            }
            Next::Announce(set) => announce(node, partition, incarnation, set),
        }
    }
    waits_for
}

/// Returns the reports of all nodes of this region that may accept writes, or else the nodes whose reports are missing. A node with
/// different live layouts refuses the request, because it may know a member that is not being asked.
pub(super) async fn survey(
    node: &Healer,
    partition: PartitionId,
    about: &[Incarnation],
) -> Result<Vec<Report>, BTreeSet<NodeId>> {
    let layout_version = node.live().layout_version();
    let survey = PeerRequest::Survey { about: about.to_vec(), layout_version };
    let writers = node.live().possible_writers();
    let replies = ask_all(node, partition, &writers, survey).await;
    let reports: Vec<Report> = replies.into_iter().filter_map(|(from, body)| report(from, body)).collect();
    let waits_for = missing_reports(node, partition, &reports);
    if !waits_for.is_empty() {
        node.env.probe(Probe::ClosingWaits);
        return Err(waits_for);
    }
    Ok(reports)
}

/// Asks every node to freeze an incarnation, and closes the incarnation if all nodes have frozen it. Returns the nodes
/// that have not.
async fn close(
    node: &Healer,
    partition: PartitionId,
    incarnation: Incarnation,
    set: SeenRow,
) -> BTreeSet<NodeId> {
    let Frozen { is_complete, silent, more } = freeze_everywhere(node, partition, incarnation, &set).await;
    match more {
        // A node has merged more writes since the survey. The nodes that have frozen the smaller set refuse these
        // writes until they freeze the larger one.
        Some(more) => {
            let mut all = set;
            all.join(&more);
            freeze_everywhere(node, partition, incarnation, &all).await;
        }
        None if is_complete => {
            node.env.probe(Probe::IncarnationClosed);
            announce(node, partition, incarnation, set);
        }
        None => node.env.probe(Probe::ClosingWaits),
    }
    silent
}

/// The result of asking all nodes of all regions to freeze an incarnation.
struct Frozen {
    is_complete: bool,
    /// The nodes of this region that have not frozen it.
    silent: BTreeSet<NodeId>,
    /// The writes of the nodes that refused because they have seen more.
    more: Option<SeenRow>,
}

async fn freeze_everywhere(
    node: &Healer,
    partition: PartitionId,
    incarnation: Incarnation,
    set: &SeenRow,
) -> Frozen {
    let (silent, mut more) = freeze(node, partition, incarnation, set).await;
    let (is_frozen_in_regions, more_in_regions) = regions::freeze(node, partition, incarnation, set).await;
    more_in_regions.iter().for_each(|seen| more.get_or_insert_default().join(seen));
    Frozen { is_complete: silent.is_empty() && is_frozen_in_regions, silent, more }
}

/// Asks every node of this region to freeze an incarnation at this set. Returns the nodes that have not frozen it. If a node refused because
/// it has seen writes outside the set, also returns what it has seen.
pub(super) async fn freeze(
    node: &Healer,
    partition: PartitionId,
    incarnation: Incarnation,
    set: &SeenRow,
) -> (BTreeSet<NodeId>, Option<SeenRow>) {
    let asked = node.live().possible_writers();
    let mut silent: BTreeSet<NodeId> = asked.iter().copied().collect();
    let mut more: Option<SeenRow> = None;
    let layout_version = node.live().layout_version();
    let request = PeerRequest::Freeze { incarnation, set: set.clone(), layout_version };
    for (from, body) in ask_all(node, partition, &asked, request).await {
        match body {
            PeerReply::Freeze { frozen: true, .. } => {
                silent.remove(&from);
            }
            PeerReply::Freeze { frozen: false, seen } => more.get_or_insert_default().join(&seen),
            _ => {}
        }
    }
    (silent, more)
}

/// Records locally that a set is final, and notifies all other nodes. A node that misses the message learns of the set from a home later.
fn announce(node: &Healer, partition: PartitionId, incarnation: Incarnation, set: SeenRow) {
    let mut ends = Closed::new();
    ends.set(incarnation, End { set, closed: true });
    learn_all(node, partition, &ends);
    let deadline = node.env.now() + Duration::from_millis(CLOSING_MS);
    for peer in node.peers() {
        node.routes.send(peer, partition, PeerRequest::Ends { ends: ends.clone() }, deadline);
    }
}

/// Asks a peer which incarnations are closed, and records them locally.
pub(crate) async fn learn_from(node: &Healer, partition: PartitionId, peer: NodeId) -> Result<(), Reason> {
    let replies =
        ask_all(node, partition, &[peer], PeerRequest::Survey { about: Vec::new(), layout_version: 0 }).await;
    let report =
        replies.into_iter().find_map(|(from, body)| report(from, body)).ok_or(Reason::Unavailable)?;
    learn_all(node, partition, &report.ends);
    Ok(())
}

/// Sends a request to these members, which may include this node. Returns the replies that arrive in time.
async fn ask_all(
    node: &Healer,
    partition: PartitionId,
    members: &[NodeId],
    request: PeerRequest,
) -> Vec<(NodeId, PeerReply)> {
    let deadline = node.env.now() + Duration::from_millis(SURVEY_MS);
    let mut gather = node.routes.open(partition, deadline);
    let mut replies = Vec::new();
    for &peer in members.iter().filter(|&&member| member != node.id()) {
        gather.ask(peer, request.clone());
    }
    if members.contains(&node.id()) {
        let own = match &request {
            PeerRequest::Survey { about, .. } => answer::survey(node, partition, about).await,
            PeerRequest::Freeze { incarnation, set, .. } => {
                answer::freeze(node, partition, *incarnation, set).await
            }
            _ => return replies,
        };
        replies.push((node.id(), own.unwrap_or_else(refused)));
    }
    while let Step::Outcome(from, outcome) = gather.next(deadline).await {
        if let PeerOutcome::Replied(reply) = outcome {
            replies.push((from, reply));
        }
    }
    replies
}

fn report(node: NodeId, reply: PeerReply) -> Option<Report> {
    match reply {
        PeerReply::Survey { home, live, seen, ends } => Some(Report { node, home, live, seen, ends }),
        _ => None,
    }
}

/// The members that have not reported, and the homes whose copies are incomplete.
fn missing_reports(node: &Healer, partition: PartitionId, reports: &[Report]) -> BTreeSet<NodeId> {
    let live = node.live();
    let is_home = |member| live.is_home(partition, member);
    let is_usable = |report: &&Report| match report.home {
        Some(generation) => generation.complete,
        None => !is_home(report.node),
    };
    let heard: BTreeSet<NodeId> = reports.iter().filter(is_usable).map(|report| report.node).collect();
    live.possible_writers().into_iter().filter(|member| !heard.contains(member)).collect()
}
