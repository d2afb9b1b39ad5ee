//! Runs the steps of recurring background tasks: retries them with backoff, and keeps their errors for `gramme repair status`.

pub(super) mod outcomes;

use crate::heal::Healer;
use crate::probe::Probe;
use crate::request::TaskStatus;
use gramme_core::PartitionId;
use std::time::Duration;

/// Runs a task for one partition. Retries it while the pauses add up to less than `retry_for`. Returns whether it has succeeded.
pub(super) async fn run(
    node: &Healer,
    task: &'static str,
    partition: PartitionId,
    mut retry_for: Duration,
    step: impl AsyncFn() -> Result<(), String>,
) -> bool {
    let (env, mut pause) = (&node.env, FIRST_PAUSE);
    loop {
        let result = step().await;
        let has_succeeded = result.is_ok();
        node.outcomes.record(task, partition, result, env.now());
        if has_succeeded {
            return true;
        }
        env.probe(Probe::TaskFailed);
        let Some(rest) = retry_for.checked_sub(pause) else { return false };
        env.sleep_until(env.now() + pause).await;
        (retry_for, pause) = (rest, 2 * pause);
    }
}

/// Reports the tasks that have run. Errors count only for partitions that this shard still has.
pub(super) fn status(node: &Healer) -> Vec<TaskStatus> {
    let (now, all) = (node.env.now(), node.outcomes.all());
    let status = all.iter().map(|(&name, outcomes)| {
        let current = outcomes.errors.iter().filter(|(partition, _)| node.home(**partition).is_some());
        TaskStatus {
            name,
            succeeded_ms: outcomes.succeeded_at.map(|at| now.since(at).as_millis() as u64),
            errors: current.map(|(partition, error)| (*partition, error.clone())).collect(),
        }
    });
    status.collect()
}

const FIRST_PAUSE: Duration = Duration::from_secs(2);
