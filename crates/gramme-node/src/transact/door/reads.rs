//! Reads of one key, which skip rounds unless the key is locked (`docs/rounds.md#get-and-set`).
//!
//! The primary is part of the read's quorum. Otherwise one read could see a transaction's first key changed, and the next its second key
//! unchanged.

use super::strings::{only_reply, single_command_run};
use super::submit;
use crate::coordinate;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::probe::Probe;
use crate::request::Get;
use crate::transact::executor::round::Guesses;
use crate::transact::failover::deposed;
use crate::transact::next::Next;
use crate::transact::{Transactor, conditions, execute_on_shard, grant_from_record};
use gramme_commands::round::{Locked, Locks, Outcome, Program, StoreLimits};
use gramme_core::bucket::Level;
use gramme_core::collection::elements_of;
use gramme_core::notifications::Event;
use gramme_core::{Key, NodeId, PartitionId, Record};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{End, Ran, Read, Run, Waits};
use gramme_wire::{Failure, Reason};
use std::sync::Arc;

/// `ticket` is that of the request's [`Arrival`].
pub(crate) async fn get(
    node: &Transactor,
    partition: PartitionId,
    mut get: Get,
    ticket: u64,
    deadline: Mono,
) -> Result<Reply, Failure> {
    let (key, r) = (get.key.clone(), get.r);
    let (settings, n) = (node.settings(key.bucket()), node.live.borrow().reads().n());
    let count = |level: Level| level.resolve(n).unwrap_or(n);
    // A client whose quorums do not overlap has chosen speed over consistency.
    let quorums_overlap = count(r.unwrap_or(settings.r)) + count(settings.w) > n;
    let primary = node.first_reachable(partition, &[]).filter(|_| quorums_overlap);
    let needs_majority = node.needs_majority(&settings, r.unwrap_or(settings.r));
    if needs_majority {
        get.pr = get.pr.max(node.majority(partition) as u8);
    }
    let skips_round = primary.is_none_or(|primary| may_skip_round(node, partition, &key, primary))
        && (!needs_majority || node.reaches_majority(partition));
    if skips_round && node.commands_region(key.bucket()).is_none() {
        let (_in_flight, resignations) = (node.track_in_flight(), node.locks.resignations.get());
        match coordinate::get_string(node, partition, get, primary, deadline).await {
            Err(_) if needs_majority && !node.reaches_majority(partition) => {}
            // A home may have just found its copy damaged. It repairs that at once, and a round retries.
            Err(Failure { reason: Reason::Unavailable, .. })
                if needs_majority && node.env.now() < deadline => {}
            Ok(_) if primary == Some(node.id()) && node.locks.resignations.get() != resignations => {}
            Ok(reply) => return Ok(reply),
            Err(failure) if Next::get_needs_round(&failure, primary.is_some()) => {}
            Err(failure) => return Err(failure),
        }
    }
    let arrival = Arrival::from_here(node.env.now());
    let submit =
        async |run| submit(node, run, arrival, None).await.inspect(|ran| node.report_run(ticket, ran));
    Box::pin(get_in_run(&key, r, submit)).await
}

pub(crate) async fn get_in_run(
    key: &Key,
    r: Option<Level>,
    submit: impl AsyncFnOnce(Run) -> Result<Ran, Failure>,
) -> Result<Reply, Failure> {
    let run = Run { r, ..single_command_run(key, "GET", [])? };
    Ok(only_reply(submit(run).await?)?.0)
}

/// Runs a command that only reads `key` on this home's record. Returns `None` if it needs a round.
pub(super) async fn run_at_door(node: &Transactor, run: &Arc<Run>, key: &Key) -> Option<Ran> {
    let (partition, now) = (node.partition_of(key), node.env.now());
    // A round need not wait for this node's disk.
    node.home(partition).filter(|home| node.store.batch_of(&home.row(key)) == 0)?;
    let primary = node.first_reachable(partition, &[])?;
    let is_unusual = node.has_regions()
        || node.keeps_siblings(key.bucket())
        || node.env.notifications().flags.wants(Event::Keymiss)
        || !node.is_certain_of_time(now);
    if is_unusual || !may_skip_round(node, partition, key, primary) {
        return None;
    }
    let program =
        Some(Program::new(run.clone())).filter(|program| !program.writes() && !program.may_use_any_key())?;
    let (get, resignations) = (Get { r: run.r, ..Get::new(key.clone()) }, node.locks.resignations.get());
    let deadline = now + node.timeouts().request();
    let stored = coordinate::confirmed_record(node, partition, &get, primary, deadline).await?;
    let now_ms = node.reading_ms();
    if primary == node.id() && node.locks.resignations.get() != resignations
        || expires_before(stored.record(), now_ms + EXPIRY_MARGIN_MS)
    {
        return None;
    }
    let grant = Ok(grant_from_record(node, key, stored.record(), Read::Value, now_ms));
    let locked = Locked { partition, primary: node.address(), grant, limits: StoreLimits::NONE };
    let locks = Locks::from([(key.clone(), locked)]);
    let conditions = conditions(node, &[&program], now_ms, false);
    let began = node.env.now();
    let mut executed =
        execute_on_shard(node, &[&program], &locks, &conditions, &mut Guesses(node, now_ms)).await;
    assert!(executed.changes.is_empty() && executed.messages.is_empty(), "a read has no effects");
    let Outcome::Finished(finished) = executed.outcomes.pop()? else { return None };
    node.env.probe(Probe::ReadAtDoor);
    let ended = node.env.now();
    let waits =
        node.waits_to_send(began, ended, Waits { run_us: Waits::us(ended.since(began)), ..Waits::default() });
    finished.result.ok().filter(|ran| ran.end == End::Complete).map(|ran| Ran { waits, ..ran })
}

fn may_skip_round(node: &Transactor, partition: PartitionId, key: &Key, primary: NodeId) -> bool {
    match primary == node.id() {
        true => node.may_read_unlocked(partition, key),
        false => !node.is_silent(primary) && !deposed::notify(node, primary),
    }
}

fn expires_before(record: &Record, until_ms: u64) -> bool {
    let fields = record.siblings().iter().filter_map(|sibling| elements_of(sibling)?.next_expiry_ms());
    record.expires_ms().into_iter().chain(fields).any(|at_ms| at_ms < until_ms)
}

/// So close to an expiry, only the primary's clock decides. Otherwise a value could vanish at one door, and then be read at another.
const EXPIRY_MARGIN_MS: u64 = 1000;
