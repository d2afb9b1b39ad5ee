//! A plain SET, which skips rounds unless its key is locked (`docs/rounds.md#get-and-set`).
//!
//! The primary coordinates it. At another home, it could land between a script's read and its write, and be lost.

use super::forward::forward;
use super::{submit, submit_here, unanswered};
use crate::coordinate::{self, Origin, PendingWrite};
use crate::env::Mono;
use crate::peers::Arrival;
use crate::transact::Transactor;
use crate::transact::next::Next;
use bytes::Bytes;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::record::checksum;
use gramme_core::{Content, Key, Outcome, PartitionId, RequestId};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, FirstAttempt, Ran, Receipt, Run};
use gramme_wire::{Failure, Op, Put, Reason};

pub(crate) async fn set(
    node: &Transactor,
    partition: PartitionId,
    mut put: Put,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Option<Receipt>, Failure> {
    put.request = RequestId::for_blind_set(node.env.random());
    let in_flight = node.track_in_flight();
    let primary = node.first_reachable(partition, &[]).unwrap_or(node.id());
    let result = match primary == node.id() {
        _ if node.commands_region(put.key.bucket()).is_some() => Err(Next::Retry(Outcome::NotApplied)),
        true => match begin_as_primary(node, partition, &put, arrival, deadline).await {
            Ok(write) => write
                .finish()
                .await
                .map(|done| Receipt::new(partition, &done))
                .map_err(Next::after_direct_set),
            Err(next) => Err(next),
        },
        false => Box::pin(forward(node, partition, primary, &put, arrival, deadline)).await,
    };
    let outcome = match result {
        Ok(receipt) => return Ok(Some(receipt)),
        Err(Next::Retry(outcome)) => outcome,
        Err(Next::Fail(failure)) => return Err(*failure),
    };
    let attempt = unanswered::Attempt { primary, sent_at: arrival.at };
    if outcome != Outcome::NotApplied
        && let Some(receipt) = Box::pin(unanswered::finish(node, partition, &put, attempt)).await?
    {
        return Ok(Some(receipt));
    }
    drop(in_flight);
    // A first attempt that has not been replaced could return after a later SET, and win by its timestamp.
    let first_attempt = match (&put.op, outcome) {
        (Op::Set(value), Outcome::MaybeApplied) => {
            Some((put.request, checksum(&Content::Value(value.clone()))))
        }
        _ => None,
    };
    let submit = async |run| {
        let result = match first_attempt {
            Some(_) => submit_here(node, FirstAttempt(first_attempt), run, arrival, None).await,
            None => submit(node, run, arrival, None).await,
        };
        result.inspect(|ran| node.report_run(arrival.ticket, ran))
    };
    let result = Box::pin(set_in_run(put, submit)).await;
    result.map_err(|failure| Failure { outcome: failure.outcome.max(outcome), ..failure })
}

pub(crate) async fn set_in_run(
    put: Put,
    submit: impl AsyncFnOnce(Run) -> Result<Ran, Failure>,
) -> Result<Option<Receipt>, Failure> {
    let Op::Set(value) = put.op else { return Err(Failure::invalid("a SET must have a value")) };
    let expiry = match (put.expires_ms, put.ttl_ms) {
        (Some(at), _) => Some(("PXAT", at)),
        (None, ttl_ms) => ttl_ms.filter(|&ms| ms > 0).map(|ms| ("PX", ms)),
    };
    let options = expiry.into_iter().flat_map(|(name, ms)| [Bytes::from(name), ms.to_string().into()]);
    let run = Run { w: put.w, ..single_command_run(&put.key, "SET", [value].into_iter().chain(options))? };
    match only_reply(submit(run).await?)? {
        (Reply::Error(text) | Reply::Unsupported(text), _) => {
            Err(Failure::invalid(text.trim_start_matches("ERR ")))
        }
        (_, receipt) => Ok(receipt),
    }
}

/// Stores a SET at its primary, and sends it to the other homes.
pub(in crate::transact) async fn begin_as_primary(
    node: &Transactor,
    partition: PartitionId,
    put: &Put,
    arrival: Arrival,
    deadline: Mono,
) -> Result<PendingWrite, Next> {
    let lacks_quorum = || {
        let w = put.w.unwrap_or_else(|| node.settings(put.key.bucket()).w);
        coordinate::can_reach_w(node, partition, w).is_err()
    };
    if !node.may_overwrite(partition, &put.key)
        || !node.is_fit()
        || node.reach.borrow().has_silent_peers() && lacks_quorum()
    {
        return Err(Next::Retry(Outcome::NotApplied));
    }
    coordinate::begin_as_primary(node, partition, put, Origin::Client(arrival), deadline)
        .await
        .map_err(Next::after_direct_set)
}

/// Builds a run with a single command on one key.
pub(super) fn single_command_run(
    key: &Key,
    name: &'static str,
    args: impl IntoIterator<Item = Bytes>,
) -> Result<Run, Failure> {
    let database = BUCKETS_OF_DATABASES.iter().position(|bucket| *bucket == key.bucket());
    let database = database.ok_or_else(|| Failure::invalid("the bucket is not a Redis database"))?;
    let words = [Bytes::from(name), Bytes::copy_from_slice(key.key())].into_iter().chain(args).collect();
    Ok(Run::pipeline(vec![Command::new(database as u8, words)]))
}

pub(super) fn only_reply(mut ran: Ran) -> Result<(Reply, Option<Receipt>), Failure> {
    match ran.replies.pop() {
        Some(Reply::Failed(failure)) => Err(*failure),
        Some(reply) => {
            // As a range, the receipt says that other clients may have shared the write.
            let widen = |receipt: Receipt| Receipt {
                first: receipt.first - u64::from(ran.is_shared && receipt.first > 1),
                ..receipt
            };
            Ok((reply, ran.receipts.pop().map(widen)))
        }
        None => Err(Failure::maybe_applied(Reason::Unavailable)),
    }
}
