//! Finds out whether a replica has diverged from the others (`docs/strict-design.md#divergence`). Raft rules that out only if no disk
//! forgets what it has synced.
//!
//! Invariant: a replica changes its rows only if a majority of the voters has others. The leader alone may be the one that is wrong.

use super::disk::page_of;
use super::replica::{Parts, Replica};
use super::{ask, describe, is_responsive, repair};
use crate::probe::{Probe, Work};
use crate::store::rows::KIND_SESSION;
use crate::strict::Strict;
use bytes::Bytes;
use gramme_core::NodeId;
use gramme_core::paxos::majority;
use gramme_wire::strict::Work::Inspect;
use gramme_wire::strict::{
    LogEntry, LogId, Payload, RaftRequest, RowPage, Served, StrictReply, StrictRequest, Submission, Vote,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Whether the Raft library may see a request. It would skip the entries of a leader with another history, and acknowledge them.
pub(super) async fn admits(replica: &Replica, request: &RaftRequest) -> bool {
    let (RaftRequest::Append { vote, .. } | RaftRequest::Install { vote, .. }) = request else { return true };
    let rejected = &replica.parts.contacts.rejected_leader;
    if rejected.get() != Some(*vote) && contradicts(&replica.parts, request).await {
        reject(replica, *vote);
    }
    rejected.get() != Some(*vote)
}

async fn contradicts(parts: &Parts, request: &RaftRequest) -> bool {
    let RaftRequest::Append { vote, previous, entries, .. } = request else { return false };
    match parts.log.replica().vote {
        // A deposed leader may have any entries.
        Some(own) if own.term > vote.term => return false,
        Some(own) if own.term == vote.term && own.is_committed && own.candidate != vote.candidate => {
            return true;
        }
        _ => {}
    }
    let is_applied = |id: &LogId| (1..=parts.state_machine.applied_index()).contains(&id.index);
    if let Some(previous) = previous.filter(|id| is_applied(id) && Some(*id) != parts.log.last())
        && has_other_id(parts, previous).await
    {
        return true;
    }
    for entry in
        entries.iter().take_while(|entry| parts.log.last().is_some_and(|last| entry.id.index <= last.index))
    {
        let differs = match own_entry(parts, entry.id.index).await {
            Some(own) if own.id == entry.id => own != *entry,
            _ => is_applied(&entry.id) && has_other_id(parts, entry.id).await,
        };
        if differs {
            return true;
        }
    }
    false
}

async fn own_entry(parts: &Parts, index: u64) -> Option<LogEntry> {
    parts.log.read(index..index + 1, 1).await.ok()?.into_iter().find(|entry| entry.id.index == index)
}

async fn has_other_id(parts: &Parts, id: LogId) -> bool {
    match own_entry(parts, id.index).await {
        Some(own) => own.id != id,
        None => parts.log.replica().purged.is_some_and(|purged| {
            id.index == purged.index && id.term != purged.term
                || id.index < purged.index && id.term > purged.term
        }),
    }
}

/// Stops following a leader. If the other followers do so too, they elect another.
fn reject(replica: &Replica, leader: Vote) {
    replica.parts.contacts.rejected_leader.set(Some(leader));
    replica.parts.disk.env.probe(Probe::StrictDiverged);
}

/// Compares this follower with each new leader, forever. Has it replaced once a majority follows a leader that it has rejected.
pub(super) async fn follow_loop(node: &Strict, replica: &Replica) {
    let (parts, mut compared) = (&replica.parts, None);
    loop {
        node.sleep_with_jitter(CHECK_MS).await;
        let vote = parts.log.replica().vote;
        if let Some(rejected) = parts.contacts.rejected_leader.get()
            && vote.is_none_or(|own| own.term <= rejected.term)
        {
            if replica.bucket.remote.is_some() || is_confirmed(node, parts, rejected.candidate.node).await {
                parts.disk.has_damaged_log.set(true);
            }
        } else if replica.bucket.remote.is_none()
            && vote != compared
            && let Some(vote) = vote.filter(|vote| vote.is_committed && vote.candidate != replica.id())
            && compare_with_leader(node, replica, vote).await.is_some()
        {
            compared = Some(vote);
        }
    }
}

/// Whether a majority follows a leader, which this replica does not.
async fn is_confirmed(node: &Strict, parts: &Parts, leader: NodeId) -> bool {
    let read = StrictRequest::Submit { submission: Submission::Read(Inspect), may_relay: false };
    let reply = ask(node, leader, parts.disk.group, read, node.timeouts().scale(TIMEOUT)).await;
    matches!(reply, Some(StrictReply::Served { result: Served::Done(Ok(_)), .. }))
}

/// A leader that has lost entries may have used their ids again, and then no append contradicts anything. But the two replicas will differ
/// in their sessions, which are few.
async fn compare_with_leader(node: &Strict, replica: &Replica, vote: Vote) -> Option<()> {
    let (parts, leader) = (&replica.parts, vote.candidate);
    let applied = parts.state_machine.applied_index();
    let theirs = describe(node, leader.node, parts.disk.group).await??;
    (theirs.id == leader && theirs.leader == Some(leader)).then_some(())?;
    if theirs.last.is_some_and(|last| last.term == vote.term && last.index < applied) {
        reject(replica, vote);
    }
    let sessions = parts.disk.row(KIND_SESSION, &[]);
    if !page_differences(node, parts, leader.node, &sessions, None).await?.rows.is_empty() {
        replica.reread_at.set(node.env.now());
    }
    Some(())
}

/// Compares the rows with a prefix, and repairs those in which this replica is outvoted. Returns in how many it differs from all others
/// that have replied.
pub(super) async fn rows(node: &Strict, replica: &Replica, prefix: &Bytes) -> u64 {
    let (mut after, mut count) = (None, 0);
    while replica.bucket.remote.is_none() {
        let Some(mut page) = outvoted(node, replica, prefix, after.clone()).await else { break };
        // A copy or a repair may have brought a row from an entry that had yet to arrive.
        if !page.rows.is_empty() {
            node.sleep_with_jitter(CHECK_MS).await;
            let again = outvoted(node, replica, prefix, after).await.unwrap_or_default();
            page = Differences { rows: &page.rows & &again.rows, peers: page.peers.min(again.peers), ..page };
        }
        if !page.rows.is_empty() {
            node.env.probe(Probe::StrictDiverged);
            count += page.rows.len() as u64;
            if page.peers >= majority(replica.consensus.voter_count()) {
                repair::repair_each(node, replica, &Vec::from_iter(&page.rows)).await;
            }
        }
        after = page.end;
        if after.is_none() {
            break;
        }
    }
    count
}

/// The rows of a range in which this replica differs from some peers.
#[derive(Default)]
struct Differences {
    rows: BTreeSet<Bytes>,
    peers: usize,
    /// The last row of the range, unless it is open-ended.
    end: Option<Bytes>,
}

/// Compares a page with one voter after another, for as long as some rows differ from all of them.
async fn outvoted(
    node: &Strict,
    replica: &Replica,
    prefix: &Bytes,
    after: Option<Bytes>,
) -> Option<Differences> {
    let mut all = None::<Differences>;
    for voter in replica.other_voters().into_iter().filter(|voter| is_responsive(node, voter.node)) {
        let Some(next) = page_differences(node, &replica.parts, voter.node, prefix, after.clone()).await
        else {
            continue;
        };
        let merged = match all.take() {
            None => next,
            Some(Differences { rows, peers, end }) => Differences {
                rows: &rows & &next.rows,
                peers: peers + 1,
                end: end.into_iter().chain(next.end).min(),
            },
        };
        if all.insert(merged).rows.is_empty() {
            break;
        }
    }
    all
}

/// Both replicas go on applying entries, so this leaves out the rows that have changed between the older and the newer of their states.
/// Returns `None` if the peer does not reply, or one of the two is far behind.
async fn page_differences(
    node: &Strict,
    parts: &Parts,
    peer: NodeId,
    prefix: &Bytes,
    after: Option<Bytes>,
) -> Option<Differences> {
    let (group, own_index) = (parts.disk.group, parts.state_machine.applied_index());
    let fetch = StrictRequest::Fetch { prefix: prefix.clone(), after, rows_max: u64::MAX };
    let StrictReply::Fetched { content_index, page } =
        ask(node, peer, group, fetch, node.timeouts().scale(TIMEOUT)).await?
    else {
        return None;
    };
    node.admission()
        .slice_unless_idle(
            Work::Scrub,
            page.rows.iter().map(|(row, value)| (row.len() + value.len()) as u64).sum(),
        )
        .await;
    let mut rows = differing_rows(parts, prefix, &page).await?;
    if !rows.is_empty() {
        let their_last = describe(node, peer, group).await??.last?.index;
        let until = node.env.now() + node.timeouts().scale(TIMEOUT);
        while parts.state_machine.applied_index() < their_last {
            (node.env.now() < until).then_some(())?;
            node.sleep_with_jitter(POLL_MS).await;
        }
        remove_changed(parts, own_index.min(content_index), &mut rows).await?;
    }
    Some(Differences { rows, peers: 1, end: page.end().cloned() })
}

async fn differing_rows(parts: &Parts, prefix: &Bytes, page: &RowPage) -> Option<BTreeSet<Bytes>> {
    let (mut theirs, mut rows, mut after) =
        (BTreeMap::from_iter(page.rows.clone()), BTreeSet::new(), page.after.clone());
    let is_in_range = |row: &Bytes| page.end().is_none_or(|end| row <= end);
    parts.disk.sync().await;
    loop {
        let own = parts.disk.scan(page_of(prefix.clone(), after)).await.ok()?;
        after = own.rows.last().map(|(row, _)| row.clone()).filter(|row| own.more && is_in_range(row));
        let differs =
            |(row, value): &(Bytes, Bytes)| is_in_range(row) && theirs.remove(row).as_ref() != Some(value);
        rows.extend(own.rows.into_iter().filter(differs).map(|(row, _)| row));
        if after.is_none() {
            return Some(rows.into_iter().chain(theirs.into_keys()).collect());
        }
    }
}

/// Removes the rows that the entries after `index` change. Returns `None` if the log no longer has them all.
async fn remove_changed(parts: &Parts, mut index: u64, rows: &mut BTreeSet<Bytes>) -> Option<()> {
    // A copy skips entries before the log is purged of them.
    let last = parts.log.last().filter(|last| last.index >= parts.state_machine.content_index())?.index;
    while index < last && !rows.is_empty() {
        let entries = parts.log.read(index + 1..last + 1, READ_BYTES).await.ok()?;
        entries.first().filter(|first| first.id.index == index + 1)?;
        index += entries.len() as u64;
        for entry in entries {
            let Payload::Round(round) = entry.payload else { continue };
            round.rows.iter().for_each(|(row, _)| _ = rows.remove(row));
            for prefix in &round.removed_prefixes {
                rows.retain(|row| !row.starts_with(prefix));
            }
        }
    }
    Some(())
}

const CHECK_MS: u64 = 1000;
const POLL_MS: u64 = 20;
const TIMEOUT: Duration = Duration::from_secs(3);
const READ_BYTES: usize = 1 << 20;
