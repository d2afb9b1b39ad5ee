//! Serves the requests of other nodes about a strict bucket.

use super::found::awaits_confirmation;
use super::queue::Task;
use super::records::data_row;
use super::replica::{Parts, Replica};
use super::{Group, ask_peer, compare, convert, copy, learners, ranges, repair};
use crate::coordinate::within;
use crate::env::Mono;
use crate::probe::Probe;
use crate::strict::Strict;
use gramme_core::Key;
use gramme_wire::strict::{
    LogEntry, Output, Payload, RaftRequest, Served, StrictReply, StrictRequest, Submission, Work,
};
use std::time::Duration;

/// Returns `None` to refuse the request. Its sender then tries again, or elsewhere.
pub(super) async fn serve(
    node: &Strict,
    group: &Group,
    request: StrictRequest,
    deadline: Mono,
) -> Option<StrictReply> {
    let replica = group.replica();
    match request {
        StrictRequest::Describe => Some(match replica {
            Some(replica) => {
                StrictReply::Described(Some(within(node, deadline, replica.describe(node)).await?))
            }
            None if group.is_opening.get() && !awaits_confirmation(node, &group.bucket) => return None,
            None if group.has_rows.get() => StrictReply::Stopped,
            None => StrictReply::Described(None),
        }),
        StrictRequest::Prepare => None,
        StrictRequest::Script { kill } => {
            let leader = replica.filter(|replica| replica.consensus.leading_term().is_some())?;
            Some(StrictReply::Script { running_ms: leader.queue.script(kill, node.env.now()) })
        }
        StrictRequest::CheckEmpty { regions } => {
            let is_empty =
                within(node, deadline, convert::is_empty_here(node, &group.bucket, &regions)).await??;
            Some(StrictReply::Checked { is_empty })
        }
        StrictRequest::Submit { submission, may_relay } => {
            submit(node, &*replica?, submission, may_relay, deadline).await
        }
        StrictRequest::Raft { to, request } => {
            let replica = replica.filter(|replica| replica.id() == to && admits(&replica.parts, &request))?;
            compare::admits(&replica, &request).await.then_some(())?;
            within(node, deadline, replica.consensus.serve(&replica.parts, request)).await?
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
                Payload::Round(round) => round
                    .rows
                    .iter()
                    .map(|(row, _)| row)
                    .chain(&round.removed_prefixes)
                    .all(|row| ranges::is_shared(parts, row)),
                Payload::Blank | Payload::Membership(_) => true,
            };
            (entries.is_empty() || has_room(parts)) && entries.iter().all(is_valid)
        }
        RaftRequest::Vote { last, .. } => parts.startup.may_support(*last),
        RaftRequest::Transfer { .. } => true,
        // This node may have crashed since the copy's last page.
        RaftRequest::Install { applied, .. } => {
            applied.last.is_some_and(|last| last.index <= parts.state_machine.content_index())
        }
    }
}

fn has_room(parts: &Parts) -> bool {
    parts.disk.store.check().is_ok() && parts.disk.store.has_capacity()
}

/// Queues a submission if this replica leads. Otherwise passes it to the leader, if `may_relay` is set.
async fn submit(
    node: &Strict,
    replica: &Replica,
    submission: Submission,
    may_relay: bool,
    deadline: Mono,
) -> Option<StrictReply> {
    let consensus = &replica.consensus;
    if consensus.leading_term().is_some() {
        let result = match submission {
            Submission::Read(Work::Watch(key, tag)) => watch(node, replica, key, tag, deadline).await?,
            Submission::Read(Work::AwaitRegions { index, regions }) => {
                let until = node.env.now() + Duration::from_millis(WATCH_MS);
                Served::Done(Ok(Output::Number(
                    learners::await_regions(node, replica, index, regions, until).await,
                )))
            }
            submission => queue(node, replica, submission, deadline).await?,
        };
        return Some(StrictReply::Served { leader: node.id(), result });
    }
    let leader = consensus.leader().filter(|leader| may_relay && leader.node != node.id())?;
    node.env.probe(Probe::StrictRunRelayed);
    let (request, timeout) =
        (StrictRequest::Submit { submission, may_relay: false }, deadline.since(node.env.now()));
    consensus.while_leader_stays(ask_peer(node, leader.node, replica.bucket.group, request, timeout)).await?
}

async fn queue(node: &Strict, replica: &Replica, submission: Submission, deadline: Mono) -> Option<Served> {
    let follower =
        if let Submission::ReadWithVote(id, vote, _) = submission { Some((id, vote)) } else { None };
    let (task, ticket) = Task::from_submission(submission)?;
    within(node, deadline, replica.queue.push(task, ticket, follower, node.env.now(), deadline)?).await?.ok()
}

/// Reads a key's tag in a round. If it is the known one, waits a while for the record to change.
async fn watch(node: &Strict, replica: &Replica, key: Key, known: u64, deadline: Mono) -> Option<Served> {
    let (store, row) = (&node.store, data_row(node, replica.bucket.group, &key));
    let (watcher, until) = (store.watch(&row), node.env.now() + Duration::from_millis(WATCH_MS));
    let served = queue(node, replica, Submission::Read(Work::Watch(key, known)), deadline).await?;
    if served != Served::Done(Ok(Output::Number(known)))
        || !replica.consensus.while_leader_stays(watcher.next(until)).await?
    {
        return Some(served);
    }
    Some(Served::Done(Ok(Output::Number(store.cached(&row).map_or(known, |stored| stored.record().tag())))))
}

/// How long a leader watches a key, or waits for other regions. A door notices a paused or deposed leader only after that.
pub(super) const WATCH_MS: u64 = 300;
