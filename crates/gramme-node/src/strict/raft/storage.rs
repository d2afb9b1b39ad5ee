//! openraft's log storage and state machine, on a replica's [`Log`] and [`StateMachine`]. A snapshot is only metadata, because the rows
//! are [copied](crate::strict::copy) in place.

use super::runtime::{current_scope, enter};
use super::types::{Mirror, Types};
use crate::strict::log::Log;
use crate::strict::state_machine::StateMachine;
use futures_util::{Stream, StreamExt};
use gramme_wire::strict::LogEntry;
use openraft::storage::{
    EntryResponder, IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder,
    RaftStateMachine, Snapshot,
};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::rc::Rc;

#[derive(Clone)]
pub(super) struct RaftLog(pub(super) Rc<Log>);

impl RaftLog {
    /// An error stops the library, and the group then replaces this replica.
    async fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<EntryOf<Types>>> {
        let entries = self.0.read(start..end, bytes_max).await;
        entries.map(Mirror::into_raft).map_err(|_| io::Error::other("the log is damaged"))
    }
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let start = match range.start_bound() {
            Bound::Included(&first) => first,
            Bound::Excluded(&before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&last) => last.saturating_add(1),
            Bound::Excluded(&end) => end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<EntryOf<Types>>> {
        self.read(start, end, APPEND_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.replica().vote.into_raft())
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState {
            last_purged_log_id: self.0.replica().purged.into_raft(),
            last_log_id: self.0.last().into_raft(),
        })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let scope = current_scope();
        let began = scope.env.now();
        scope.pace.stop_following(began);
        self.0.save_vote(Mirror::from_raft(vote)).await;
        scope.pace.record_sync(began, scope.env.now());
        Ok(())
    }

    async fn append<I: IntoIterator<Item = EntryOf<Types>>>(
        &mut self,
        entries: I,
        flushed: IOFlushed<Types>,
    ) -> io::Result<()> {
        let (scope, entries) =
            (current_scope(), entries.into_iter().map(|entry| LogEntry::from_raft(&entry)).collect());
        self.0.append(entries, move || enter(&scope, || flushed.io_completed(Ok(())))).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.0.truncate_after(Mirror::from_raft(&last)).await;
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.0.purge(Mirror::from_raft(&last)).await;
        Ok(())
    }
}

#[derive(Clone)]
pub(super) struct RaftRows(pub(super) Rc<StateMachine>);

impl RaftRows {
    fn snapshot(&self) -> SnapshotOf<Types, ()> {
        Snapshot { meta: self.0.applied().into_raft(), snapshot: () }
    }
}

impl RaftSnapshotBuilder<Types> for RaftRows {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        Ok(self.snapshot())
    }
}

impl RaftStateMachine<Types> for RaftRows {
    type SnapshotData = ();
    type SnapshotBuilder = RaftRows;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let meta = self.snapshot().meta;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin>(
        &mut self,
        mut entries: S,
    ) -> io::Result<()> {
        while let Some((entry, responder)) = entries.next().await.transpose()? {
            let has_effect = self.0.apply(LogEntry::from_raft(&entry)).await;
            responder.into_iter().for_each(|responder| responder.send(has_effect));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> RaftRows {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        self.0.skip_to(Mirror::from_raft(meta)).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        Ok(Some(self.snapshot()).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

/// A message to a follower ends with the entry that reaches this size.
const APPEND_BYTES: usize = 1 << 20;
