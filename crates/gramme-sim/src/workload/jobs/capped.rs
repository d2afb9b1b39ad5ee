//! Clients that run transactions against the memory caps of collections and nodes, and then drain their full queues. All nodes are up, so
//! a transaction must succeed or change nothing, and draining must never fail.

use super::{JobClients, jobs_in};
use futures_util::future::try_join_all;
use gramme_core::Outcome;
use gramme_node::MemoryLimits;
use gramme_wire::Reason;
use serde::{Deserialize, Serialize};
use std::cell::Cell;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CappedOptions {
    /// The memory limit of each host.
    pub limit_bytes: Vec<u64>,
    /// Whether the clients also fill the nodes with strings.
    pub fills_nodes: bool,
    /// After how many requests every limit falls by a sixth, which takes a full node past the level at which it refuses replication.
    pub squeeze_after: u64,
}

pub(super) async fn run(clients: &JobClients, options: &CappedOptions) -> Result<(), String> {
    set_limits(clients, |host| Some(options.limit_bytes[host]));
    clients.sleep_until(BEGIN_MS).await;
    let result = async {
        require(clients, &["XGROUP CREATE jobs/stream workers 0 MKSTREAM", "SET jobs/count 0"]).await?;
        let requests = Cell::new(0);
        try_join_all((0..CLIENTS).map(|_| fill(clients, options, &requests))).await?;
        drain(clients, options).await
    };
    let result = result.await;
    // Full homes catch up only once they have room.
    set_limits(clients, |_| None);
    result
}

fn set_limits(clients: &JobClients, limit_bytes: impl Fn(usize) -> Option<u64>) {
    for (number, host) in clients.cluster.world().hosts.borrow_mut().iter_mut().enumerate() {
        (host.memory.limit_bytes, host.memory.holds_values) = (limit_bytes(number), true);
    }
}

async fn fill(clients: &JobClients, options: &CappedOptions, requests: &Cell<u64>) -> Result<(), String> {
    while requests.get() < REQUESTS {
        let job = requests.replace(requests.get() + 1);
        if job == options.squeeze_after {
            set_limits(clients, |host| Some(options.limit_bytes[host] / 6 * 5));
        }
        let (line, is_push) = match clients.below(if options.fills_nodes { 8 } else { 6 }) {
            0..=2 => (format!("RPUSH jobs/todo {job:0JOB_BYTES$}"), true),
            3 => (format!("XADD jobs/stream * job {job:0JOB_BYTES$}"), true),
            4 => ("LMOVE jobs/todo jobs/done LEFT RIGHT".to_owned(), false),
            5 => (format!("EVAL {MOVE_TO_UNDECLARED_KEY} 1 jobs/todo"), false),
            _ => (format!("SET ballast/{job} {job:0BALLAST_BYTES$}"), false),
        };
        let lines = if is_push { vec!["INCR jobs/count", &line] } else { vec![&*line] };
        match clients.transact(clients.below(options.limit_bytes.len()), DATABASE, &lines).await {
            Ok(_) => clients.history.borrow_mut().pushed.extend(is_push.then_some(job)),
            Err(failure)
                if failure.outcome == Outcome::NotApplied
                    && matches!(failure.reason, Reason::OutOfMemory(_)) =>
            {
                clients.cluster.world().log.borrow_mut().count(REFUSED);
            }
            Err(failure) => return Err(format!("{line:.40}: {failure:?}")),
        }
        clients.sleep_until(clients.now_ms() + clients.below(40) as u64).await;
    }
    Ok(())
}

async fn drain(clients: &JobClients, options: &CappedOptions) -> Result<(), String> {
    let limit_bytes = options.limit_bytes.iter().copied().max().unwrap_or(0);
    let cap = MemoryLimits { limit_bytes, ceiling_bytes: limit_bytes }.collection_bytes() as usize;
    for take in
        ["XREADGROUP GROUP workers worker STREAMS jobs/stream >", "LPOP jobs/todo 4", "RPOP jobs/done 4"]
    {
        let mut drained = Vec::new();
        while let jobs = require(clients, &[take]).await?
            && !jobs.is_empty()
        {
            drained.extend(jobs);
            if take.starts_with("XREADGROUP") {
                require(clients, &[&format!("EVAL {ACKNOWLEDGE_AND_DELETE} 1 jobs/stream")]).await?;
            }
        }
        if drained.len() * (JOB_BYTES + gramme_core::limits::ELEMENT_MEMORY_BYTES) > cap {
            return Err(format!("{take} found {} jobs, which exceed the cap of {cap} bytes", drained.len()));
        }
        clients.history.borrow_mut().found.extend(drained);
    }
    let (count, pushed) =
        (require(clients, &["GET jobs/count"]).await?, clients.history.borrow().pushed.len());
    if count == [pushed as u64] {
        Ok(())
    } else {
        Err(format!("{pushed} transactions succeeded, but they counted {count:?}"))
    }
}

/// Runs commands that must succeed at any host, and returns the jobs in the last reply.
async fn require(clients: &JobClients, lines: &[&str]) -> Result<Vec<u64>, String> {
    let host = clients.below(clients.cluster.options().hosts);
    Ok(jobs_in(&clients.require(host, DATABASE, lines).await?))
}

pub const REFUSED: &str = "refused for memory";
/// When the clients begin.
pub const BEGIN_MS: u64 = 2_500;
/// A database whose rows count towards a host's memory. No node has its settings, as when a door has only just opened it.
const DATABASE: u8 = 1;
const CLIENTS: usize = 4;
pub const REQUESTS: u64 = 240;
const JOB_BYTES: usize = 1_000;
const BALLAST_BYTES: usize = 4_000;
// The scripts have no spaces, since those separate the words of a command.
const MOVE_TO_UNDECLARED_KEY: &str = "return(redis.call('LMOVE',KEYS[1],'jobs/done','LEFT','RIGHT'))";
const ACKNOWLEDGE_AND_DELETE: &str = "for\t_,entry\tin\tipairs(redis.call('XPENDING',KEYS[1],'workers','-','+',100))do\t\
    redis.call('XACK',KEYS[1],'workers',entry[1]);redis.call('XDEL',KEYS[1],entry[1])end";
