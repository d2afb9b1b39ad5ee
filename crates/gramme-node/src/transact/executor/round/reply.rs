//! Builds the reply to a job's door from the job's result and the outcome of the commit.

use crate::transact::Transactor;
use crate::transact::executor::committer::{Receipts, add_receipt};
use crate::transact::executor::state::Job;
use crate::transact::next::Next;
use gramme_commands::round::Finished;
use gramme_core::{Key, Outcome};
use gramme_wire::Failure;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Ran, Receipt};

/// Builds the result to send to a job's door.
pub(super) fn job_result(
    node: &Transactor,
    job: &Job,
    finished: Finished,
    stored: &Result<Receipts, Next>,
    is_shared: bool,
) -> Result<Ran, Next> {
    let (result, writers) = (finished.result.map_err(Next::Fail), finished.writers);
    let failure = match stored {
        Ok(_) if writers.is_empty() => return result,
        Ok(all) => return result.map(|ran| with_receipts(node, ran, job, all, is_shared)),
        Err(next) if writers.is_empty() || next.outcome() == Outcome::NotApplied => {
            return Err(next.with_outcome(Outcome::NotApplied));
        }
        Err(next) => next.clone().give_up(),
    };
    let mut ran = result?;
    if job.program.run().is_multi || ran.replies.len() == 1 && ran.end == gramme_wire::transact::End::Complete
    {
        return Err(Next::Fail(failure));
    }
    // The other replies of a pipeline may reflect these uncertain writes, so they fail too.
    let unchanged = Box::new(Failure { outcome: Outcome::NotApplied, ..(*failure).clone() });
    for (position, reply) in ran.replies.iter_mut().enumerate() {
        *reply = Reply::Failed(if writers.contains(&position) { failure.clone() } else { unchanged.clone() });
    }
    ran.deleted.clear();
    Ok(ran)
}

/// Adds the receipts for the keys that a job may have written. If `is_shared`, `all` must be sorted by key.
fn with_receipts(node: &Transactor, mut ran: Ran, job: &Job, all: &Receipts, is_shared: bool) -> Ran {
    ran.is_shared = is_shared;
    let mut add = |stored: &(Key, Receipt)| add_receipt(node, &mut ran, stored);
    if is_shared && !job.program.may_use_any_key() {
        let positions =
            job.program.keys().filter_map(|(key, _)| all.binary_search_by(|(other, _)| other.cmp(key)).ok());
        positions.for_each(|position| add(&all[position]));
    } else {
        all.iter().for_each(add);
    }
    ran
}
