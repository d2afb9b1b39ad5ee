//! Submits key commands to the node, which runs them in rounds (`docs/rounds.md`).

use crate::doors::resp::RespShard;
use crate::doors::resp::commands::script;
use crate::doors::resp::conn::scope::Scope;
use crate::net::client_state;
use crate::service::failure_of;
use bytes::Bytes;
use gramme_commands::round;
use gramme_commands::script::{Query, Text, keys_among};
use gramme_commands::table::{self, Entry};
use gramme_core::limits::{BULK_FROM, REQUEST_MS, SCRIPT_MEMORY_BYTES_MAX};
use gramme_core::{Key, Outcome};
use gramme_node::Delivery;
use gramme_node::request::{Call, Request, Response};
use gramme_wire::resp::{Reply, RequestResult};
use gramme_wire::transact::{Command, End, Ran, Run, Watched};
use gramme_wire::{Failure, Reason};
use std::collections::HashSet;

/// Converts a command to the form that is sent to an executor. A script is always identified by its hash.
pub(crate) fn command(entry: &Entry, args: &[Bytes], text: Option<Text>, scope: Scope) -> Command {
    let Some(Text { source, name }) = text else {
        return Command::sharing(scope.database as u8, args.into());
    };
    let verb = if entry.writes() { "EVALSHA" } else { "EVALSHA_RO" };
    let words = [verb.into(), name.into()].into_iter().chain(args[2..].iter().cloned()).collect();
    let mut command = Command::sharing(scope.database as u8, words);
    (command.script, command.declared_only, command.may_publish) =
        (Some(source), scope.has_limits, !scope.has_closed_channels);
    command.query_replies.extend(scope.tracks_script.then(gramme_commands::script::tracking::request));
    command.query_replies.extend(Query::denial(scope.denied));
    command
}

/// Builds a run from consecutive commands of a pipeline, with their connection's options.
pub(crate) fn pipeline(shard: &RespShard, scope: Scope, commands: Vec<Command>) -> Run {
    let buffer_bytes_max = shard.service.memory.budget.buffer_bytes(usize::MAX) as u64;
    let follows_take = shard.receipts.borrow().after_take > 0;
    Run { r: scope.r, w: scope.w, buffer_bytes_max, follows_take, ..Run::pipeline(commands) }
}

/// Executes a run. For a pipeline, only the first few commands may have run; the caller then submits the rest.
pub(crate) async fn run(shard: &RespShard, scope: Scope, run: Run) -> Result<Ran, Box<Failure>> {
    match run.commands.iter().all(|command| command.script.is_none()) {
        true => submit(shard, run).await,
        false => Box::pin(run_with_queries(shard, scope, run)).await,
    }
}

/// Executes a run whose scripts, or commands like KEYS, may need replies from this door.
pub(crate) async fn run_with_queries(
    shard: &RespShard,
    scope: Scope,
    mut run: Run,
) -> Result<Ran, Box<Failure>> {
    loop {
        let ran = submit(shard, run.clone()).await?;
        let End::NeedsQuery(position, query) = &ran.end else { return Ok(ran) };
        // The query must see the writes of the commands before its script. If there are any such commands, return their replies first; the
        // caller resubmits the rest.
        let Some(command) = run.commands.get_mut(*position as usize).filter(|_| ran.replies.is_empty())
        else {
            return Ok(ran);
        };
        let scope = Scope { database: command.database.into(), ..scope };
        script::answer_query(shard, scope, query.clone(), &mut command.query_replies).await;
        if command.script.is_none() {
            check_listings(&run, *position as usize)?;
        }
    }
}

/// Fails a transaction if the latest listing for the command at `position` has failed, or if its listings are too large together.
fn check_listings(run: &Run, position: usize) -> Result<(), Box<Failure>> {
    let listings = run
        .commands
        .iter()
        .filter(|command| command.script.is_none())
        .flat_map(|command| &command.query_replies);
    let is_too_large = listings.map(|(_, reply)| reply.size()).sum::<usize>() > SCRIPT_MEMORY_BYTES_MAX;
    match run.commands[position].query_replies.last() {
        Some((_, Reply::Failed(failure))) => {
            Err(Box::new(Failure { outcome: Outcome::NotApplied, ..(**failure).clone() }))
        }
        Some((_, Reply::Unsupported(reason))) => Err(Box::new(Failure::invalid(reason))),
        _ if is_too_large => Err(Box::new(Failure::invalid(script::too_much_listed()))),
        _ => Ok(()),
    }
}

/// Refuses a command or transaction with more keys than this node can lock at once.
pub(crate) fn check_key_count(shard: &RespShard, commands: &[Command]) -> Result<(), Reply> {
    let check = |count| round::check_key_count(count, shard.service.memory.budget.buffer_bytes(usize::MAX));
    let words = commands.iter().map(|command| command.words.len()).sum();
    if words < BULK_FROM || check(words).is_ok() {
        return Ok(());
    }
    let mut keys = HashSet::new();
    for Command { database, words, script, .. } in commands {
        let declared = script.as_ref().and_then(|_| keys_among(words).ok()).unwrap_or_default();
        let named = table::find(&words[0]).into_iter().flat_map(|entry| entry.keys_among(words));
        keys.extend(named.chain(declared).map(|key| (database, &key[..])));
    }
    check(keys.len()).map_err(Reply::Failed)
}

/// Executes a read on the shard that has its key, where it may need no round.
pub(super) async fn read_on(shard: &RespShard, owner: usize, run: Run) -> Result<Ran, Box<Failure>> {
    let call = Call { client: client_state::current(), ..Call::new(REQUEST_MS, Request::Run(Box::new(run))) };
    match shard.service.shards.call_on(owner, call).await {
        Response::Ran(ran) => Ok(*ran),
        other => Err(failure_of(other)),
    }
}

async fn submit(shard: &RespShard, run: Run) -> Result<Ran, Box<Failure>> {
    confirm(shard, shard.node.submit(run, client_state::current()).await?).await
}

/// For how many commands a client that has taken an element counts as a consumer (`docs/quotas.md#consumers`).
const COMMANDS_AFTER_TAKE: usize = 16;

/// Records a run's writes for WAIT, quotas and the audit log, and waits for the regions that must have them.
async fn confirm(shard: &RespShard, mut ran: Ran) -> Result<Ran, Box<Failure>> {
    shard.receipts.borrow_mut().deleted.extend(ran.deleted.drain(..).map(|key| (key, RequestResult::Ok)));
    let left = shard.receipts.borrow().after_take.saturating_sub(ran.replies.len());
    shard.receipts.borrow_mut().after_take = if ran.has_taken { COMMANDS_AFTER_TAKE } else { left };
    match ran.is_shared {
        true => shard.note_receipts(ran.receipts.drain(..)),
        false => ran.receipts.drain(..).for_each(|receipt| shard.receipts.borrow_mut().add_own(receipt)),
    }
    if !ran.unconfirmed.is_empty() {
        Box::pin(shard.replicate(std::mem::take(&mut ran.unconfirmed))).await?;
    }
    Ok(ran)
}

/// Returns the reply of a run that had one command.
pub(super) fn only_reply(mut replies: Vec<Reply>) -> Result<Reply, Box<Failure>> {
    match replies.pop() {
        Some(Reply::Failed(failure)) => Err(failure),
        reply => reply.ok_or_else(|| Box::new(Failure::maybe_applied(Reason::Unavailable))),
    }
}

/// Runs a blocking command. The popped elements are put back unless their deliveries are ended.
pub(super) async fn run_blocking(
    shard: &RespShard,
    scope: Scope,
    command: Command,
) -> (Reply, Vec<Delivery>) {
    let attempt = async {
        let blocking = pipeline(shard, scope, vec![command]);
        let (ran, delivery) = shard.node.submit_blocking(blocking, client_state::current()).await?;
        let reply = only_reply(confirm(shard, ran).await?.replies)?;
        Ok((reply, delivery.into_iter().collect()))
    };
    attempt.await.unwrap_or_else(|failure| (Reply::Failed(failure), Vec::new()))
}

/// Returns the current state of these keys of the client's database, for WATCH.
pub(crate) async fn watch(
    shard: &RespShard,
    scope: Scope,
    keys: &[Key],
) -> Result<Vec<Watched>, Box<Failure>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let words = ["WATCH".into()].into_iter().chain(keys.iter().map(|key| Bytes::copy_from_slice(key.key())));
    let command = Command::new(scope.database as u8, words.collect());
    let reply = only_reply(run(shard, scope, pipeline(shard, scope, vec![command])).await?.replies)?;
    Watched::from_reply(keys, &reply).ok_or_else(|| Box::new(Failure::not_applied(Reason::Unavailable)))
}
