//! Serves the requests of other nodes about a strict bucket.

use super::replica::{Parts, Replica};
use super::{Group, ask, copy, ranges, repair};
use crate::coordinate::within;
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::Node;
use gramme_wire::strict::{LogEntry, Payload, RaftRequest, StrictReply, StrictRequest, Submission};

/// Returns `None` to refuse the request. Its sender then tries again, or elsewhere.
pub(super) async fn serve(
    node: &Node,
    group: &Group,
    request: StrictRequest,
    deadline: Mono,
) -> Option<StrictReply> {
    let replica = group.replica();
    match request {
        // While a replica is being opened, "none" would be a lie.
        StrictRequest::Describe if replica.is_none() && group.has_rows.get() => None,
        StrictRequest::Describe => {
            Some(StrictReply::Described(replica.map(|replica| replica.describe(node))))
        }
        StrictRequest::Submit { submission, may_relay } => {
            submit(node, &*replica?, submission, may_relay, deadline).await
        }
        StrictRequest::Raft { to, request } => {
            let replica = replica.filter(|replica| replica.id() == to && admits(&replica.parts, &request))?;
            within(node, deadline, replica.consensus.serve(request)).await?
        }
        StrictRequest::Fetch { prefix, after, rows_max } => {
            within(node, deadline, repair::serve_fetch(&replica?.parts, prefix, after, rows_max)).await?
        }
        StrictRequest::Copy { to, page } => {
            let replica = replica.filter(|replica| replica.id() == to && has_room(&replica.parts))?;
            Some(StrictReply::Copied { is_complete: copy::receive(&replica.parts, page).await? })
        }
    }
}

/// Whether the Raft library may see a request.
pub(super) fn admits(parts: &Parts, request: &RaftRequest) -> bool {
    match request {
        RaftRequest::Append { entries, .. } => {
            let is_valid = |entry: &LogEntry| match &entry.payload {
                Payload::Round(round) => round.rows.iter().all(|(row, _)| ranges::is_shared(parts, row)),
                Payload::Blank | Payload::Membership(_) => true,
            };
            (entries.is_empty() || has_room(parts)) && entries.iter().all(is_valid)
        }
        RaftRequest::Vote { last, .. } => parts.startup.may_support(*last),
        RaftRequest::Transfer { .. } => true,
        // This node may have crashed since the copy's last page.
        RaftRequest::Install { applied, .. } => {
            applied.last.is_some_and(|last| last.index <= parts.state_machine.level())
        }
    }
}

fn has_room(parts: &Parts) -> bool {
    parts.disk.store.check().is_ok() && parts.disk.store.has_capacity()
}

/// Queues a submission if this replica leads. Otherwise passes it to the leader, if `may_relay` is set.
pub(super) async fn submit(
    node: &Node,
    replica: &Replica,
    submission: Submission,
    may_relay: bool,
    deadline: Mono,
) -> Option<StrictReply> {
    let (consensus, now) = (&replica.consensus, node.0.env.now());
    if consensus.leading_term().is_some() {
        let result = within(node, deadline, replica.queue.push(submission, now, deadline)?).await?.ok()?;
        return Some(StrictReply::Served { leader: node.id(), result });
    }
    let leader = consensus.leader().filter(|leader| may_relay && leader.node != node.id())?;
    node.0.env.probe(Probe::StrictRunRelayed);
    let request = StrictRequest::Submit { submission, may_relay: false };
    consensus
        .while_leader_stays(ask(
            node,
            leader.node,
            replica.parts.disk.partition,
            request,
            deadline.since(now),
        ))
        .await?
}
