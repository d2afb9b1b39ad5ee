//! Clients of job queues. Each job has a unique number, so [`crate::check::jobs`] can account for every one.

pub mod blocking;
pub mod capped;
pub mod siblings;

use crate::check::history::History;
use crate::harness::cluster::{CallResult, Cluster};
use crate::workload::Work;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{Call, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run};
use gramme_wire::{Failure, Reason};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOptions {
    Blocking(blocking::BlockingOptions),
    Capped(capped::CappedOptions),
    Siblings(siblings::SiblingOptions),
}

/// What became of the jobs of a run.
#[derive(Debug, Default)]
pub struct JobHistory {
    /// The jobs whose push was acknowledged.
    pub pushed: BTreeSet<u64>,
    /// The jobs that workers received, and those that were still queued at the end.
    pub found: Vec<u64>,
    /// The jobs that a door delivered or put back just before it died, so that its keeper may not have heard of it.
    pub last_of_dead_door: BTreeSet<u64>,
    /// How many jobs were asked for by pops that a node's death left without a result. Each may put back a job that it never took.
    pub interrupted: usize,
    /// Replies that the guarantees rule out.
    pub wrong_replies: Vec<String>,
}

/// Returns the work of a run's job clients, if it has any.
pub fn clients(seed: u64, cluster: &Cluster, history: &Rc<RefCell<History>>) -> Option<Work> {
    let (options, history) = (cluster.options().jobs.clone()?, history.clone());
    let rng = RefCell::new(Rng::stream(seed, "jobs", 0));
    let clients = JobClients { cluster: cluster.clone(), rng, history: RefCell::default() };
    // This stays if the run ends before the clients do.
    history.borrow_mut().jobs.wrong_replies.push("the clients did not finish".to_owned());
    Some(Box::pin(async move {
        let result = match &options {
            JobOptions::Blocking(options) => blocking::run(&clients, options).await,
            JobOptions::Siblings(options) => siblings::run(&clients, options).await,
            JobOptions::Capped(options) => capped::run(&clients, options).await,
        };
        clients.history.borrow_mut().wrong_replies.extend(result.err());
        history.borrow_mut().jobs = clients.history.take();
    }))
}

/// The state that the clients share.
struct JobClients {
    cluster: Cluster,
    rng: RefCell<Rng>,
    history: RefCell<JobHistory>,
}

impl JobClients {
    fn below(&self, bound: usize) -> usize {
        self.rng.borrow_mut().index(bound)
    }

    fn now_ms(&self) -> u64 {
        self.cluster.world().now() / 1_000_000
    }

    async fn sleep_until(&self, ms: u64) {
        Sleep::until(self.cluster.world().clone(), ms * 1_000_000).await;
    }

    /// Runs commands as one transaction, and returns the last reply.
    async fn transact(&self, host: usize, database: u8, lines: &[&str]) -> Result<Reply, Failure> {
        let run = Run::multi(lines.iter().map(|line| command(database, line)).collect(), Vec::new());
        let call = Call::new(REQUEST_MS, Request::Run(Box::new(run)));
        let shard = self.below(self.cluster.options().shards);
        match self.cluster.call_shard(host, shard, call).await {
            CallResult::Answered(Response::Ran(mut ran)) => {
                Ok(ran.replies.pop().expect("a command has a reply"))
            }
            CallResult::Answered(Response::Failed(failure)) => Err(*failure),
            _ => Err(Failure::maybe_applied(Reason::Unavailable)),
        }
    }

    /// Runs commands that must succeed.
    async fn require(&self, host: usize, database: u8, lines: &[&str]) -> Result<Reply, String> {
        match self.transact(host, database, lines).await {
            result @ (Err(_) | Ok(Reply::Error(_) | Reply::Unsupported(_))) => {
                Err(format!("{:.60}: {result:?}", lines[0]))
            }
            Ok(reply) => Ok(reply),
        }
    }
}

/// Splits a command at its spaces.
fn command(database: u8, line: &str) -> Command {
    Command::new(database, line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect())
}

/// Returns the jobs in a reply: all strings that are numbers.
fn jobs_in(reply: &Reply) -> Vec<u64> {
    match reply {
        Reply::Value(text) => String::from_utf8_lossy(text).parse().into_iter().collect(),
        Reply::Array(items) => items.iter().flat_map(jobs_in).collect(),
        Reply::ByKey(pairs) => pairs.iter().flat_map(|(_, items)| jobs_in(items)).collect(),
        _ => Vec::new(),
    }
}
