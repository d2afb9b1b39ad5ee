//! Redis clients in regions without `commands_in`, where each region runs its own rounds on the same keys. There are keys of every type
//! for three uses, which [`crate::check::active_active`] checks:
//!
//! - `shared`: a client in each region adds tokens and drains them, like a job that collects usage counts;
//! - `renewed`: a client moves between the regions, and changes the TTL;
//! - `expired`: a client lets the key expire in one region, and then writes it in another.

mod commands;

pub use commands::{DataType, Token};

use crate::check::history::History;
use crate::harness::cluster::{CallResult, Cluster};
use crate::harness::run::Plan;
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::Fault;
use crate::workload::{LWW, Work};
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use commands::TOKENS_MAX;
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Key, Outcome};
use gramme_node::request::{Call, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run};
use std::cell::RefCell;
use std::rc::Rc;

#[derive(Debug, Default)]
pub struct ActiveActiveHistory {
    pub keys: Vec<KeyHistory>,
    /// If a region is parked: when the link was cut before that, in milliseconds.
    pub parked_from_ms: Option<u64>,
}

#[derive(Debug)]
pub struct KeyHistory {
    pub name: String,
    pub data_type: DataType,
    /// The operations, in the order in which they ended.
    pub operations: Vec<Operation>,
    /// What each region shows once all have converged; `None` if the read failed.
    pub final_states: Vec<Option<FinalState>>,
}

#[derive(Debug)]
pub struct Operation {
    pub region: usize,
    pub action: Action,
    pub outcome: Outcome,
    /// The tokens that an acknowledged drain has returned.
    pub drained: Vec<Token>,
    pub invoked_ms: u64,
    pub returned_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Add(Token),
    /// Adds a token, and gives the key a short TTL.
    AddExpiring(Token),
    Drain,
    /// Sets an expiry time that no run reaches, or [`NO_EXPIRY`].
    SetExpiry(i64),
}

#[derive(Debug, PartialEq, Eq)]
pub struct FinalState {
    pub tokens: Vec<Token>,
    /// The reply to PEXPIRETIME.
    pub expiry: i64,
}

impl ActiveActiveHistory {
    /// Returns how many additions and drains there were, and how many of them succeeded.
    pub fn ratio(&self) -> (usize, usize) {
        let operations = self.keys.iter().flat_map(|key| &key.operations);
        let counted = operations.filter(|op| !matches!(op.action, Action::SetExpiry(_)));
        (counted.clone().count(), counted.filter(|op| op.outcome == Outcome::Applied).count())
    }
}

impl KeyHistory {
    pub fn key(&self) -> Key {
        Key::new(LWW, self.name.as_bytes()).expect("the workload's keys are valid")
    }
}

/// Returns the work of each client of a run.
pub fn clients(plan: &Plan, cluster: &Cluster, history: &Rc<RefCell<History>>) -> Vec<Work> {
    let Some(regions) = plan.knobs.regions.filter(|regions| regions.is_active_active) else {
        return Vec::new();
    };
    let first_ms =
        |is: fn(Fault) -> bool| plan.faults.iter().find(|timed| is(timed.fault)).map(|timed| timed.at_ms);
    let parked_ms =
        first_ms(|fault| matches!(fault, Fault::Order { order: AdminCommand::ParkRegion { .. }, .. }));
    history.borrow_mut().active_active.parked_from_ms =
        parked_ms.map(|at_ms| first_ms(|fault| matches!(fault, Fault::Cut { .. })).unwrap_or(at_ms));
    // Timestamps order the changes of a TTL, so its rules assume correct clocks.
    let has_right_clocks = plan.has_steady_clocks();
    let mut rng = Rng::stream(plan.seed, "active-active", 0);
    let mut work: Vec<Work> = Vec::new();
    for data_type in DataType::ALL {
        let new_key = |usage: &str| {
            let (keys, name) =
                (&mut history.borrow_mut().active_active.keys, format!("{usage}/{data_type:?}"));
            keys.push(KeyHistory { name, data_type, operations: Vec::new(), final_states: Vec::new() });
            keys.len() - 1
        };
        let client = |key: usize, number: usize| Client {
            cluster: cluster.clone(),
            history: history.clone(),
            key,
            rng: Rng::stream(plan.seed, "active-active client", (key * regions.count + number) as u64),
        };
        if data_type != DataType::String && rng.chance(600) {
            let (key, drain_permille) = (new_key("shared"), rng.pick(&[0, 200, 500]));
            for region in 0..regions.count {
                work.push(Box::pin(client(key, region).add_and_drain(region, drain_permille)));
            }
        }
        if has_right_clocks && rng.chance(300) {
            work.push(Box::pin(client(new_key("renewed"), 0).renew()));
        }
        if has_right_clocks && rng.chance(300) {
            work.push(Box::pin(client(new_key("expired"), 0).write_after_expiry()));
        }
    }
    work
}

/// Reads the final state of every key, at the members of one region.
pub fn read_all(cluster: &Cluster, members: &[usize], history: &RefCell<History>) {
    let mut keys = std::mem::take(&mut history.borrow_mut().active_active.keys);
    for key in &mut keys {
        let read_at = |&host: &usize| {
            let commands = [key.data_type.read(&key.name), format!("PEXPIRETIME {}", key.name)];
            let caller = cluster.clone();
            let read = async move { send(&caller, host, &commands).await };
            let replies = cluster.world().run_for(2 * TIMEOUT_MS * 1_000_000, read)?.ok()?;
            Some(FinalState { tokens: key.data_type.tokens(&replies[0]), expiry: integer(&replies[1])? })
        };
        let state = members.iter().find_map(read_at);
        key.final_states.push(state);
    }
    history.borrow_mut().active_active.keys = keys;
}

struct Client {
    cluster: Cluster,
    history: Rc<RefCell<History>>,
    /// The position of the client's key in the history.
    key: usize,
    rng: Rng,
}

impl Client {
    /// Some clients are done early, so that a key may change on only one side of a cut.
    async fn add_and_drain(mut self, region: usize, drain_permille: u32) {
        let regions = self.cluster.options().region_count();
        let pause_ms = self.working_ms() * regions as u64 / u64::from(TOKENS_MAX) / self.rng.pick(&[1, 1, 6]);
        self.pause(BEGIN_MS, 0).await;
        for token in (region as Token..TOKENS_MAX).step_by(regions) {
            self.pause(0, pause_ms).await;
            self.perform(region, Action::Add(token)).await;
            self.pause(0, pause_ms).await;
            if self.rng.chance(drain_permille) {
                self.perform(region, Action::Drain).await;
            }
        }
    }

    async fn renew(mut self) {
        self.pause(BEGIN_MS, 0).await;
        self.perform_anywhere(Action::Add(0)).await;
        for _ in 0..RENEWALS {
            self.pause(CLOCK_ERROR_MS, self.working_ms() / RENEWALS).await;
            let expiry =
                if self.rng.chance(250) { NO_EXPIRY } else { FAR_FUTURE_MS + self.rng.below(1 << 30) as i64 };
            if self.perform_anywhere(Action::SetExpiry(expiry)).await {
                self.count("ttl changed");
            }
        }
    }

    async fn write_after_expiry(mut self) {
        self.pause(BEGIN_MS, self.working_ms() / 2).await;
        // An unacknowledged TTL might still be set after the next write.
        if self.perform_anywhere(Action::AddExpiring(0)).await {
            self.pause(SHORT_TTL_MS + CLOCK_ERROR_MS, self.working_ms() / 4).await;
            if self.perform_anywhere(Action::Add(1)).await {
                self.count("written after expiry");
            }
        }
    }

    async fn perform_anywhere(&mut self, action: Action) -> bool {
        let region = self.rng.index(self.cluster.options().region_count());
        self.perform(region, action).await
    }

    /// Sends an action to a random member of a region, unless the workload has ended. Returns whether it was applied.
    async fn perform(&mut self, region: usize, action: Action) -> bool {
        // A client may wake after the history has been taken for the checks.
        if self.now_ms() > self.cluster.options().writes_until_ms() {
            return false;
        }
        let (commands, options, invoked_ms) = (self.commands(action), self.cluster.options(), self.now_ms());
        let host = region + options.region_count() * self.rng.index(options.hosts / options.region_count());
        let result = send(&self.cluster, host, &commands).await;
        let key = &mut self.history.borrow_mut().active_active.keys[self.key];
        let (outcome, drained) = match (result, action) {
            (Err(outcome), _) => (outcome, Vec::new()),
            (Ok(replies), Action::Drain) => (Outcome::Applied, key.data_type.tokens(&replies[0])),
            (Ok(replies), Action::SetExpiry(_)) if integer(&replies[0]) == Some(0) => {
                (Outcome::NotApplied, Vec::new())
            }
            (Ok(_), _) => (Outcome::Applied, Vec::new()),
        };
        if drained.iter().any(|&token| token as usize % options.region_count() != region) {
            self.count("drained another region's write");
        }
        key.operations.push(Operation {
            region,
            action,
            outcome,
            drained,
            invoked_ms,
            returned_ms: self.now_ms(),
        });
        outcome == Outcome::Applied
    }

    fn commands(&mut self, action: Action) -> Vec<String> {
        let KeyHistory { name, data_type, .. } = &self.history.borrow().active_active.keys[self.key];
        match action {
            Action::Add(token) => vec![data_type.add(name, token)],
            Action::AddExpiring(token) => {
                vec![data_type.add(name, token), format!("PEXPIRE {name} {SHORT_TTL_MS}")]
            }
            Action::Drain => data_type.drain(name, self.rng.chance(500)),
            Action::SetExpiry(NO_EXPIRY) => vec![format!("PERSIST {name}")],
            Action::SetExpiry(at_ms) => vec![format!("PEXPIREAT {name} {at_ms}")],
        }
    }

    async fn pause(&mut self, least_ms: u64, extra_ms_max: u64) {
        let pause_us = least_ms * 1000 + self.rng.below(extra_ms_max * 1000 + 1);
        Sleep::span(self.cluster.world().clone(), pause_us * 1000).await;
    }

    fn working_ms(&self) -> u64 {
        self.cluster.options().writes_until_ms() - BEGIN_MS
    }

    fn now_ms(&self) -> u64 {
        self.cluster.world().now() / 1_000_000
    }

    fn count(&self, event: &'static str) {
        self.cluster.world().log.borrow_mut().count(event);
    }
}

/// Sends one command, or several as a transaction. Returns their replies, or the outcome of a failure.
async fn send(cluster: &Cluster, host: usize, lines: &[String]) -> Result<Vec<Reply>, Outcome> {
    let parse =
        |line: &String| Command::new(0, line.split(' ').map(|word| Bytes::from(word.to_owned())).collect());
    let commands = lines.iter().map(parse).collect();
    let run = if lines.len() == 1 { Run::pipeline(commands) } else { Run::multi(commands, Vec::new()) };
    let submitted = cluster.world().within(TIMEOUT_MS, submit(cluster, host, run)).await;
    let result = submitted.unwrap_or(Err(Outcome::MaybeApplied));
    cluster.world().note("redis", host as u64, 0, || format!("at host {host}: {lines:?}: {result:?}"));
    result
}

/// Does what the Redis door does with a run: submits it, and waits for other regions if its database requires that.
async fn submit(cluster: &Cluster, host: usize, run: Run) -> Result<Vec<Reply>, Outcome> {
    let call = |request| cluster.call(host, Call::new(REQUEST_MS, request));
    let ran = match call(Request::Run(Box::new(run))).await {
        CallResult::Answered(Response::Ran(ran)) => *ran,
        CallResult::Answered(Response::Failed(failure)) => return Err(failure.outcome),
        CallResult::Unreachable => return Err(Outcome::NotApplied),
        _ => return Err(Outcome::MaybeApplied),
    };
    for (key, dot) in ran.unconfirmed {
        if !matches!(call(Request::Replicate(key, dot)).await, CallResult::Answered(Response::Replicated)) {
            return Err(Outcome::MaybeApplied);
        }
    }
    ran.replies.iter().filter_map(failure_outcome).max().map_or(Ok(ran.replies), Err)
}

fn failure_outcome(reply: &Reply) -> Option<Outcome> {
    match reply {
        Reply::Counted(_, reply) => failure_outcome(reply),
        Reply::Failed(failure) => Some(failure.outcome),
        Reply::Error(text) | Reply::Unsupported(text) => panic!("a valid command was refused: {text}"),
        _ => None,
    }
}

fn integer(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Counted(_, reply) => integer(reply),
        Reply::Integer(number) => Some(*number),
        _ => None,
    }
}

/// When the clients begin. By then the regions are connected, and all nodes have the database's settings.
pub const BEGIN_MS: u64 = 7_000;
/// What PEXPIRETIME returns for a key without a TTL.
pub const NO_EXPIRY: i64 = -1;
/// How long a client waits for a reply.
pub const TIMEOUT_MS: u64 = 3 * REQUEST_MS;
/// A time in 2096.
const FAR_FUTURE_MS: i64 = 4_000_000_000_000;
const SHORT_TTL_MS: u64 = 200;
/// How far two correct clocks can drift apart during a run.
const CLOCK_ERROR_MS: u64 = 500;
const RENEWALS: u64 = 5;
