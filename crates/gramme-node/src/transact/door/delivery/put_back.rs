//! Returns the elements of failed deliveries to their collections.
//!
//! A put-back is a round of its own. So it waits for the lock of a pop that is still being committed, and a pop that has lost its lock
//! cannot pass the fence after it. The keeper keeps its copy until the put-back is stored.

use super::copies;
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::Transactor;
use gramme_commands::round::put_back_run;
use gramme_core::Outcome;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Ran, Run};
use gramme_wire::{Failure, Reason};

/// `submit` submits a run in this region, whichever kind of bucket it uses.
pub(crate) async fn put_back_loop(
    node: Transactor,
    submit: impl AsyncFn(Run) -> Result<Ran, Failure> + Clone + 'static,
) {
    let deliveries = &node.door.deliveries;
    loop {
        let take_failed = || Some(deliveries.failed.take()).filter(|failed| !failed.is_empty());
        for number in deliveries.has_failures.wait_for(take_failed).await {
            let run = put_back_run(&deliveries.open.borrow()[&number].taken);
            let submit = submit.clone();
            node.spawn("put back", async move |node| {
                if let Some(run) = run {
                    put_back(&node, run, submit).await;
                }
                copies::close(&node, number);
            });
        }
    }
}

/// Retries until the elements are stored, or their key turns out to hold another type. Put-backs cannot pile up meanwhile, because pops
/// need the same nodes.
async fn put_back(node: &Transactor, run: Run, submit: impl AsyncFn(Run) -> Result<Ran, Failure>) {
    let mut pause_ms = FIRST_PAUSE_MS;
    loop {
        match submit(run.clone()).await.map(|mut ran| ran.replies.pop()) {
            // A strict bucket must not deliver an element twice, and another client may have popped it since.
            Err(Failure { reason: Reason::Strict(_), outcome: Outcome::MaybeApplied, .. }) => {
                return node.env.probe(Probe::PutBackDropped);
            }
            Ok(Some(Reply::Integer(0))) => return,
            Ok(Some(Reply::Integer(_))) => return node.env.probe(Probe::PutBack),
            Ok(Some(Reply::Failed(_)) | None) | Err(_) => node.sleep_with_jitter(pause_ms).await,
            Ok(Some(_)) => return node.env.probe(Probe::PutBackDropped),
        }
        pause_ms = (2 * pause_ms).min(LAST_PAUSE_MS);
    }
}

const FIRST_PAUSE_MS: u64 = 50;
const LAST_PAUSE_MS: u64 = 1000;
