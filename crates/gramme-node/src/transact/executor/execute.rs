//! Runs commands once. The rounds of ordinary and of strict buckets share this.

use crate::transact::Transactor;
use gramme_commands::round::{Conditions, Executed, Locks, Outside, Program, execute};
use gramme_commands::script::{self, Query};
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::limits::{
    COMMAND_VISITS_MAX, SCAN_SLICE_US, SCRIPT_MEMORY_BYTES_MAX, SHARD_SCRIPT_BYTES_MAX, SHARD_SCRIPT_MS,
    SHARD_VISITS_MAX,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// After this many executions with wrong guesses, a script waits for each new key.
pub(crate) const GUESSING_EXECUTIONS_MAX: usize = 3;

/// Runs the programs on the shard's thread, and lets its other tasks run between two commands.
pub(crate) async fn execute_on_shard(
    node: &Transactor,
    programs: &[&Program],
    locks: &Locks,
    conditions: &Conditions,
    outside: &mut dyn Outside,
) -> Executed {
    let env = &node.env;
    let mut began = env.now();
    let pause = async || {
        if env.now().since(began) >= Duration::from_micros(SCAN_SLICE_US) {
            env.yield_now().await;
            began = env.now();
        }
    };
    execute(programs, locks, conditions, outside, pause).await
}

pub(crate) fn conditions(
    node: &Transactor,
    programs: &[&Program],
    now_ms: u64,
    is_on_thread: bool,
) -> Conditions {
    let mut settings = BTreeMap::new();
    for command in programs.iter().flat_map(|program| &program.run().commands) {
        settings.entry(command.database).or_insert_with(|| node.database_settings(command.bucket()));
        // A script queries its door before it uses another database, so its queries name all other databases that it needs.
        for query in command.query_replies.iter().filter_map(|(query, _)| Query::decode(query.clone())) {
            let bucket = BUCKETS_OF_DATABASES[usize::from(query.database)];
            settings.entry(query.database).or_insert_with(|| node.database_settings(bucket));
        }
    }
    let are_limits_final = is_on_thread;
    let (time_ms, memory_bytes, visits_max) = if are_limits_final {
        (node.env.script_ms(), SCRIPT_MEMORY_BYTES_MAX, COMMAND_VISITS_MAX)
    } else {
        (SHARD_SCRIPT_MS, SHARD_SCRIPT_BYTES_MAX, SHARD_VISITS_MAX)
    };
    let script_limits = script::Limits { time_ms, memory_bytes, visits_max, meter: node.env.script_meter() };
    let notifications = node.env.notifications().flags;
    Conditions { settings, now_ms, script_limits, visits_max, are_limits_final, notifications }
}
