//! Runs the commands of a round once.

use super::{Abort, GUESSING_EXECUTIONS_MAX, Placement, Round};
use crate::shard::Node;
use crate::transact::read::{empty_grant, grant_from_record};
use bytes::Bytes;
use gramme_commands::round::{Conditions, Executed, Outside, Program, execute};
use gramme_commands::script::{self, Query};
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::limits::{
    COMMAND_VISITS_MAX, SCAN_SLICE_US, SCRIPT_MEMORY_BYTES_MAX, SHARD_SCRIPT_BYTES_MAX, SHARD_SCRIPT_MS,
    SHARD_VISITS_MAX,
};
use gramme_wire::Failure;
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::{Grant, Read};
use std::collections::BTreeMap;
use std::time::Duration;

impl Round {
    /// `executions` counts the executions in this attempt, including this one.
    pub(super) async fn execute(&mut self, now_ms: u64, executions: usize) -> Result<Executed, Abort> {
        let conditions = self.conditions(now_ms);
        if self.placement != Placement::Shard {
            if executions >= GUESSING_EXECUTIONS_MAX {
                self.placement = Placement::WaitingThread;
            }
            return self.execute_on_thread(conditions).await;
        }
        let (env, programs) =
            (&self.node.0.env, self.jobs.iter().map(|job| &job.program).collect::<Vec<&Program>>());
        let mut began = env.now();
        let pause = async || {
            if env.now().since(began) >= Duration::from_micros(SCAN_SLICE_US) {
                env.yield_now().await;
                began = env.now();
            }
        };
        Ok(execute(&programs, &self.attempt.locks, &conditions, &mut Guesses(&self.node, now_ms), pause)
            .await)
    }

    fn conditions(&self, now_ms: u64) -> Conditions {
        let mut settings = BTreeMap::new();
        for command in self.jobs.iter().flat_map(|job| &job.program.run().commands) {
            settings.entry(command.database).or_insert_with(|| self.node.database_settings(command.bucket()));
            // A script queries its door before it uses another database, so its queries name all other databases that it needs.
            for query in command.query_replies.iter().filter_map(|(query, _)| Query::decode(query.clone())) {
                let bucket = BUCKETS_OF_DATABASES[usize::from(query.database)];
                settings.entry(query.database).or_insert_with(|| self.node.database_settings(bucket));
            }
        }
        let are_limits_final = self.placement != Placement::Shard;
        let (time_ms, memory_bytes, visits_max) = if are_limits_final {
            (self.node.0.env.script_ms(), SCRIPT_MEMORY_BYTES_MAX, COMMAND_VISITS_MAX)
        } else {
            (SHARD_SCRIPT_MS, SHARD_SCRIPT_BYTES_MAX, SHARD_VISITS_MAX)
        };
        let script_limits =
            script::Limits { time_ms, memory_bytes, visits_max, meter: self.node.0.env.script_meter() };
        let notifications = self.node.0.env.notifications().flags;
        Conditions { settings, now_ms, script_limits, visits_max, are_limits_final, notifications }
    }
}

/// Guesses a key's value at a given time from this shard's cache. An uncached key is assumed to be missing.
struct Guesses<'n>(&'n Node, u64);

impl Outside for Guesses<'_> {
    fn look_up(&mut self, key: &Key) -> Result<Grant, Box<Failure>> {
        let Guesses(node, now_ms) = *self;
        let own =
            node.home(node.partition_of(key)).and_then(|home| node.0.store.cached_for_read(&home.row(key)));
        Ok(own.map_or_else(empty_grant, |(stored, _)| {
            grant_from_record(node, key, stored.record(), Read::Value, now_ms)
        }))
    }

    fn subscribers(&mut self, subject: Subject, channel: &Bytes) -> u64 {
        self.0.0.env.subscribers(subject, channel)
    }
}
