//! A benchmark run: writes every key once, runs the clients, and optionally rereads the keys to verify the writes.

mod fleet;

use crate::check::Check;
use crate::cpu::{used, with_descendants};
use crate::link::Tls;
use crate::mix::{Generator, Kind, Operation, Workload};
use crate::pace::Pace;
use crate::protocol::{Door, Protocol};
use crate::tally::{Report, Second, Tally};
use fleet::{Done, Fleet, Next, Work, name_of, number_in};
use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The configuration of a run, including the target store.
#[derive(Clone)]
pub struct Load {
    /// The addresses of the nodes. Clients are assigned to them round-robin.
    pub nodes: Vec<SocketAddr>,
    pub door: Door,
    pub tls: Option<Tls>,
    /// The token or password, if the store requires one.
    pub token: Option<String>,
    /// The number of replicas that must confirm each write through `WAIT`, for Redis.
    pub wait: Option<u32>,
    /// Whether to use `WAITAOF` for that, so that they must have synced it.
    pub waits_for_disk: bool,
    pub workload: Workload,
    /// How many clients there are.
    pub clients: usize,
    /// How many operations each client sends before it reads the replies.
    pub pipeline: usize,
    /// The open loop's schedule. Without one, each client sends its next request as soon as the previous reply arrives.
    pub pace: Option<Pace>,
    /// How long the measured phase lasts.
    pub duration: Duration,
    /// How long a client waits for a reply.
    pub timeout: Duration,
    /// The seed of all random choices.
    pub seed: u64,
    /// Whether every key is written once before the run.
    pub fills: bool,
    /// Whether the keys are reread after the run, to verify that they have the last acknowledged writes.
    pub checks: bool,
    /// The server processes whose CPU time is measured, including their children.
    pub processes: Vec<u32>,
}

/// Omits the token.
impl fmt::Debug for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Load")
            .field("nodes", &self.nodes)
            .field("door", &self.door)
            .field("tls", &self.tls)
            .field("wait", &self.wait)
            .field("workload", &self.workload)
            .field("clients", &self.clients)
            .field("pipeline", &self.pipeline)
            .field("pace", &self.pace)
            .field("duration", &self.duration)
            .field("timeout", &self.timeout)
            .field("seed", &self.seed)
            .field("fills", &self.fills)
            .field("checks", &self.checks)
            .field("processes", &self.processes)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Stage<'a> {
    /// Writing every key: the number written, and the total.
    Filling(u64, u64),
    /// Running: the last second's results, and the number of seconds elapsed.
    Working(&'a Second, usize),
    /// Rereading the keys: the number read, and the total.
    Checking(u64, u64),
}

/// The smallest value that has room for the number of the write that stored it.
pub const CHECKED_SIZE_MIN: usize = 16;
/// The minimum number of clients for the fill and check phases.
const FILLERS_MIN: usize = 256;
/// The minimum timeout in the fill and check phases, which have more clients than the measured phase and need longer.
const FILL_TIMEOUT: Duration = Duration::from_secs(10);

impl Load {
    /// Runs the load, and calls `progress` periodically.
    pub fn run(&self, mut progress: impl FnMut(Stage<'_>)) -> Result<Report, String> {
        let protocol = Protocol {
            door: self.door,
            token: self.token.clone(),
            wait: self.wait,
            waits_for_disk: self.waits_for_disk,
        };
        let mut check = self.checks.then(Check::default);
        let fleet = |clients, pipeline, timeout| {
            Fleet::new(
                &self.nodes,
                self.tls.clone(),
                protocol.clone(),
                clients,
                timeout,
                pipeline,
                self.workload.size,
            )
        };
        if self.fills {
            let mut fill =
                KeySweep::new(Kind::Write, (0..self.workload.keys).collect(), &mut check, &mut progress);
            for clients in [self.clients.max(FILLERS_MIN), FILLERS_MIN / 4, FILLERS_MIN / 16] {
                if fill.resume() {
                    fleet(clients, 1, self.timeout.max(FILL_TIMEOUT))?.run(&mut fill);
                }
            }
            if let Some(reason) = fill.failure {
                return Err(format!("the keys could not be written: {reason}"));
            }
        }
        let mut measured_fleet = fleet(self.clients, self.pipeline.max(1), self.timeout)?;
        let processes = with_descendants(&self.processes);
        let cpu_before = used(&processes);
        let began = Instant::now();
        let mut mixed = MixedWork {
            generator: Generator::new(&self.workload, self.seed),
            tally: Tally::begin(began),
            began,
            run: self.duration,
            pace: self.pace,
            due: 0.0,
            issued: 0,
            check: &mut check,
            progress: &mut progress,
        };
        measured_fleet.run(&mut mixed);
        let (tally, issued) = (mixed.tally, mixed.issued);
        let mut report = tally.end(Instant::now(), self.workload, self.door, self.clients);
        report.pipeline = self.pipeline;
        report.rate = self.pace.map(|pace| pace.rate);
        report.days = self.pace.map_or(0, |pace| pace.days);
        report.unsent = self.pace.map_or(0, |pace| pace.total(self.duration)).saturating_sub(issued);
        if !processes.is_empty() {
            let cpu = cpu_before.and_then(|before| Some(used(&processes)?.saturating_sub(before)));
            let done = (report.reads.count + report.writes.count).max(1) as f64;
            report.cpu_us = cpu.map(|cpu| cpu.as_secs_f64() * 1e6 / done);
        }
        if let Some(written) = check.as_ref().map(Check::keys) {
            match fleet(self.clients.max(FILLERS_MIN), 1, self.timeout.max(FILL_TIMEOUT)) {
                Ok(mut fleet) => {
                    fleet.run(&mut KeySweep::new(Kind::Read, written, &mut check, &mut progress))
                }
                Err(_) => written.iter().for_each(|_| check.iter_mut().for_each(Check::unread)),
            }
        }
        report.checked = check.map(Check::finish);
        Ok(report)
    }
}

/// The measured phase of a run.
struct MixedWork<'a> {
    generator: Generator,
    tally: Tally,
    began: Instant,
    run: Duration,
    pace: Option<Pace>,
    /// When the next operation is due, in seconds since the run began.
    due: f64,
    issued: u64,
    check: &'a mut Option<Check>,
    progress: &'a mut dyn FnMut(Stage<'_>),
}

impl MixedWork<'_> {
    fn tick(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(self.began).as_secs() as usize;
        if let Some(second) = self.tally.tick(now) {
            (self.progress)(Stage::Working(second, passed));
        }
    }
}

impl Work for MixedWork<'_> {
    fn next(&mut self, now: Instant) -> Next {
        self.tick(now);
        let due = self.pace.map_or(now, |_| self.began + Duration::from_secs_f64(self.due));
        let ends = self.began + self.run;
        if now >= ends || due >= ends {
            return Next::End;
        }
        if due > now {
            return Next::Wait(due);
        }
        self.issued += 1;
        self.due = self.pace.map_or(0.0, |pace| pace.next(self.due, self.run));
        Next::Do(self.generator.next(), due)
    }

    fn ended(&mut self, done: Done<'_>) {
        self.tick(done.at);
        self.tally.retried += u64::from(done.was_retried);
        let Operation { kind, key, number } = done.operation;
        let check = self.check.as_mut().filter(|_| kind != Kind::Read);
        match done.result {
            Ok(value) => {
                self.tally.done(kind, done.due, done.at);
                self.tally.missing += u64::from(kind == Kind::Read && value.is_none());
                check.into_iter().for_each(|check| check.acknowledged(key, number, done.began, done.at));
            }
            Err(reason) => {
                self.tally.failed(reason);
                check.into_iter().for_each(|check| check.failed(key, number));
            }
        }
    }
}

/// One operation on each key: a write before the run, or a read after it.
struct KeySweep<'a> {
    kind: Kind,
    keys: Vec<u64>,
    at: usize,
    done: u64,
    check: &'a mut Option<Check>,
    progress: &'a mut dyn FnMut(Stage<'_>),
    /// The keys whose writes have failed.
    failed: Vec<u64>,
    /// The reason for a failed write. After a failure, the sweep pauses.
    failure: Option<String>,
}

/// How many keys are written or read between two calls of `progress`.
const PROGRESS_INTERVAL: u64 = 1000;

impl<'a> KeySweep<'a> {
    fn new(
        kind: Kind,
        keys: Vec<u64>,
        check: &'a mut Option<Check>,
        progress: &'a mut dyn FnMut(Stage<'_>),
    ) -> KeySweep<'a> {
        KeySweep { kind, keys, at: 0, done: 0, check, progress, failed: Vec::new(), failure: None }
    }

    /// Prepares to write the failed and the remaining keys, and returns whether there are any. Many clients can overload a slow cluster, so
    /// the caller goes on with fewer.
    fn resume(&mut self) -> bool {
        self.at -= self.failed.len();
        self.keys[self.at..][..self.failed.len()].copy_from_slice(&self.failed);
        self.failed.clear();
        self.failure = None;
        self.at < self.keys.len()
    }
}

impl Work for KeySweep<'_> {
    fn next(&mut self, now: Instant) -> Next {
        match self.keys.get(self.at).filter(|_| self.failure.is_none()) {
            None => Next::End,
            Some(&key) => {
                self.at += 1;
                Next::Do(Operation { kind: self.kind, key, number: key }, now)
            }
        }
    }

    fn ended(&mut self, done: Done<'_>) {
        self.done += 1;
        let Operation { key, number, .. } = done.operation;
        match (self.kind, done.result, self.check.as_mut()) {
            (Kind::Read, Ok(value), Some(check)) => check.verify(key, &name_of(key), value.map(number_in)),
            (Kind::Read, Err(_), Some(check)) => check.unread(),
            (_, Ok(_), Some(check)) => check.acknowledged(key, number, done.began, done.at),
            (_, Err(reason), _) => {
                self.failed.push(key);
                self.failure = Some(reason);
                self.done -= 1;
                return;
            }
            _ => {}
        }
        if self.done.is_multiple_of(PROGRESS_INTERVAL) || self.done == self.keys.len() as u64 {
            let total = self.keys.len() as u64;
            (self.progress)(if self.kind == Kind::Read {
                Stage::Checking(self.done, total)
            } else {
                Stage::Filling(self.done, total)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mix::Mix;

    #[test]
    fn a_fill_resumes_with_the_keys_that_failed_or_remain() {
        let (mut check, mut progress, now) = (None, |_: Stage<'_>| {}, Instant::now());
        let mut fill = KeySweep::new(Kind::Write, vec![10, 11, 12], &mut check, &mut progress);
        let write = |fill: &mut KeySweep<'_>, result| {
            let Next::Do(operation, due) = fill.next(now) else { return None };
            fill.ended(Done { operation, due, began: now, at: now, was_retried: false, result });
            Some(operation.key)
        };
        let first = [Ok(None), Err("timeout".to_owned()), Ok(None)].map(|result| write(&mut fill, result));
        assert_eq!(first, [Some(10), Some(11), None]);
        assert!(fill.resume());
        assert_eq!([(); 3].map(|()| write(&mut fill, Ok(None))), [Some(11), Some(12), None]);
        assert!(!fill.resume() && fill.failure.is_none());
    }

    #[test]
    fn debug_output_of_a_load_omits_the_token() {
        let (mix, spread) = Mix::ycsb('a').expect("a workload");
        let load = Load {
            nodes: Vec::new(),
            door: Door::Http,
            tls: None,
            token: Some("secret".to_owned()),
            wait: None,
            waits_for_disk: false,
            workload: Workload { mix, spread, keys: 1, size: 1 },
            clients: 1,
            pipeline: 1,
            pace: None,
            duration: Duration::ZERO,
            timeout: Duration::ZERO,
            seed: 0,
            fills: false,
            checks: false,
            processes: Vec::new(),
        };
        let protocol =
            Protocol { door: load.door, token: load.token.clone(), wait: None, waits_for_disk: false };
        let text = format!("{load:?} {protocol:?}");
        assert!(text.contains("clients: 1") && !text.contains("secret"), "{text}");
    }
}
