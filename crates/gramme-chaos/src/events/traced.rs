//! Redis clients whose every write can be accounted for in the end. Appenders add unique tokens to strings that have one writer each, so no
//! conflict explains a missing one. Producers push unique jobs, and workers take them with blocking pops.

use super::report::{Finding, Kind};
use crate::redis::clients::{Client, History};
use gramme_check::redis::{Operation, Reply, Request};
use gramme_cli::failure::Failure;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

pub(super) struct TracedClients {
    started: Instant,
    history: Rc<RefCell<History>>,
    is_stopped: Rc<Cell<bool>>,
    tasks: Vec<JoinHandle<()>>,
}

pub(super) struct TracedHistory {
    started: Instant,
    pub(super) history: History,
}

impl TracedClients {
    pub(super) fn start(nodes: &[String], pause: Duration) -> TracedClients {
        let (started, history, is_stopped) =
            (Instant::now(), Rc::new(RefCell::new(History::new(nodes.len()))), Rc::new(Cell::new(false)));
        let spawn = |index: usize| {
            let (mut client, history, is_stopped) =
                (Client::new(nodes, index), history.clone(), is_stopped.clone());
            client.reply_timeout = REPLY_TIMEOUT;
            spawn_local(async move {
                for step in (0..).take_while(|_| !is_stopped.get()) {
                    client.record(request(index, step), started, &history).await;
                    sleep(pause).await;
                }
            })
        };
        TracedClients {
            tasks: (0..APPENDERS + 2 * QUEUES).map(spawn).collect(),
            started,
            history,
            is_stopped,
        }
    }

    /// Stops the clients after their current requests.
    pub(super) async fn stop(self) -> Result<TracedHistory, Failure> {
        self.is_stopped.set(true);
        for task in self.tasks {
            task.await.map_err(|e| Failure::failed(format!("a client of the run crashed: {e}")))?;
        }
        Ok(TracedHistory { started: self.started, history: self.history.take() })
    }
}

impl TracedHistory {
    /// Accounts for each token, given the results of [`final_reads`]. `cuts` are the times at which W nodes became unreachable: an append
    /// that was being replicated just then may have been only on those.
    pub(super) fn judge(&self, finals: &[Operation], cuts: &[Instant]) -> Vec<Finding> {
        let operations = &self.history.operations;
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let texts =
            operations.iter().chain(finals).flat_map(|operation| &operation.replies).flat_map(Reply::texts);
        texts
            .flat_map(|text| text.split_inclusive(';'))
            .for_each(|token| *counts.entry(token).or_default() += 1);
        let was_hidden = |operation: &Operation| {
            let replicating = operation.invoked..operation.returned + REPLICATION_US;
            cuts.iter().any(|&cut| replicating.contains(&((cut - self.started).as_micros() as u64)))
        };
        let finding = |operation: &Operation| {
            let [name, _, token] = &operation.request.commands()[0][..] else { return None };
            let count = counts.get(token.as_str()).copied().unwrap_or(0);
            let kind = match (name.as_str(), &operation.replies[0], count) {
                (_, Reply::Error(_), _) | (_, Reply::NotApplied, 1..) | ("APPEND", _, 2..) => Kind::Other,
                ("APPEND", Reply::Integer(_), 0) if was_hidden(operation) => Kind::ExcusedWrite,
                ("APPEND", Reply::Integer(_), 0) => Kind::LostWrite,
                ("RPUSH", Reply::Integer(_), 0) => Kind::LostJob,
                ("RPUSH", _, 2..) => Kind::DoubledJob,
                _ => return None,
            };
            Some(Finding { kind, description: format!("this took effect {count} times: {operation}") })
        };
        operations.iter().filter_map(finding).collect()
    }
}

/// Returns a client's next request. The first clients are appenders, and then each queue has a producer and a worker.
fn request(client: usize, step: usize) -> Request {
    let token = format!("{client}-{step};");
    match client.checked_sub(APPENDERS) {
        None => command(&["APPEND", &log_key(client * LOGS_PER_APPENDER + step % LOGS_PER_APPENDER), &token]),
        Some(number) if number.is_multiple_of(2) => command(&["RPUSH", &queue_key(number / 2), &token]),
        Some(number) => command(&["BLPOP", &queue_key(number / 2), BLOCK_SECONDS]),
    }
}

pub(super) fn final_reads() -> Vec<Request> {
    let logs = (0..APPENDERS * LOGS_PER_APPENDER).map(|number| command(&["GET", &log_key(number)]));
    logs.chain((0..QUEUES).map(|number| command(&["LRANGE", &queue_key(number), "0", "-1"]))).collect()
}

fn log_key(number: usize) -> String {
    format!("log-{number}")
}

fn queue_key(number: usize) -> String {
    format!("jobs-{number}")
}

fn command(words: &[&str]) -> Request {
    Request::Command(words.iter().map(|word| (*word).to_owned()).collect())
}

/// Longer than a node works on a command, because a worker that gives up could drop a job that is on its way.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
const APPENDERS: usize = 6;
const LOGS_PER_APPENDER: usize = 8;
const QUEUES: usize = 6;
/// Short, so that waiting for a job does not show as a gap.
const BLOCK_SECONDS: &str = "0.05";
/// How long after its acknowledgement a write may still be on its way to the third home.
const REPLICATION_US: u64 = 20_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_token_is_accounted_for() {
        let operation = |second: u64, line: &str, reply: Reply| Operation {
            client: 0,
            invoked: second * 1_000_000,
            returned: second * 1_000_000 + 1,
            request: command(&line.split(' ').collect::<Vec<_>>()),
            replies: vec![reply],
        };
        let text = |text: &str| Reply::Text(text.to_owned());
        let operations = vec![
            operation(1, "APPEND log kept;", Reply::Integer(1)),
            operation(2, "APPEND log hidden;", Reply::Integer(1)),
            operation(3, "APPEND log lost;", Reply::Integer(1)),
            operation(3, "APPEND log unsure;", Reply::MaybeApplied),
            operation(3, "APPEND log refused;", Reply::NotApplied),
            operation(2, "RPUSH jobs dropped;", Reply::Integer(1)),
            operation(4, "BLPOP jobs 1", Reply::MaybeApplied),
            operation(5, "RPUSH jobs twice;", Reply::Integer(1)),
            operation(6, "BLPOP jobs 1", Reply::Array(vec![text("jobs"), text("twice;")])),
        ];
        let finals = [
            operation(9, "GET log", text("kept;refused;")),
            operation(9, "LRANGE jobs 0 -1", text("twice;")),
        ];
        let traced =
            TracedHistory { started: Instant::now(), history: History { operations, ..History::default() } };
        let findings = traced.judge(&finals, &[traced.started + Duration::from_secs(2)]);
        let kinds: Vec<Kind> = findings.iter().map(|finding| finding.kind).collect();
        assert_eq!(
            kinds,
            [Kind::ExcusedWrite, Kind::LostWrite, Kind::Other, Kind::LostJob, Kind::DoubledJob]
        );
    }
}
