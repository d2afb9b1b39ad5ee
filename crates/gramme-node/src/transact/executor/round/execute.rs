//! Runs the commands of a round once.

use super::{Abort, Placement, Round};
use crate::transact::Transactor;
use crate::transact::executor::execute::{GUESSING_EXECUTIONS_MAX, conditions, execute_on_shard};
use crate::transact::primary::value::{empty_grant, grant_from_record};
use bytes::Bytes;
use gramme_commands::round::{Executed, Outside, Program};
use gramme_core::Key;
use gramme_wire::Failure;
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::{Grant, Read};

impl Round {
    /// `executions` counts the executions in this attempt, including this one.
    pub(super) async fn execute(&mut self, now_ms: u64, executions: usize) -> Result<Executed, Abort> {
        let programs: Vec<&Program> = self.jobs.iter().map(|job| &job.program).collect();
        let conditions = conditions(&self.node, &programs, now_ms, self.placement != Placement::Shard);
        if self.placement != Placement::Shard {
            if executions >= GUESSING_EXECUTIONS_MAX {
                self.placement = Placement::WaitingThread;
            }
            return self.execute_on_thread(conditions).await;
        }
        let mut guesses = Guesses(&self.node, now_ms);
        Ok(execute_on_shard(&self.node, &programs, &self.attempt.locks, &conditions, &mut guesses).await)
    }
}

/// Guesses a key's value at a given time from this shard's cache. An uncached key is assumed to be missing.
pub(in crate::transact) struct Guesses<'n>(pub &'n Transactor, pub u64);

impl Outside for Guesses<'_> {
    fn look_up(&mut self, key: &Key) -> Result<Grant, Box<Failure>> {
        let Guesses(node, now_ms) = *self;
        let own =
            node.home(node.partition_of(key)).and_then(|home| node.store.cached_for_read(&home.row(key)));
        Ok(own.map_or_else(empty_grant, |(stored, _)| {
            grant_from_record(node, key, stored.record(), Read::Value, now_ms)
        }))
    }

    fn subscribers(&mut self, subject: Subject, channel: &Bytes) -> u64 {
        self.0.env.subscribers(subject, channel)
    }
}
