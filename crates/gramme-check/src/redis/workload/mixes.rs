//! The state machine of one client. Every value that it writes is either a unique token or a number.

mod sessions;

use super::{Mix, Rng};
use crate::redis::history::{Reply, Request, Words};
use crate::redis::model::LONG_TTL;
use crate::redis::scripts::{LOWEST_BALANCE, Script};

/// The number of iterations of a slow script's loop. Each takes two Lua instructions.
const SLOW_ITERATIONS: &str = "50000";
const ACCOUNTS: u64 = 3;
const REGISTERS: u64 = 4;
/// The elements `v0` to `v95` have different registers in a HyperLogLog, which therefore counts them exactly.
const VISITORS: u64 = 96;
/// How many of those elements a client adds to one key. The first eight clients add disjoint sets.
const VISITS_PER_KEY: u64 = 12;

/// The common prefix of a group's keys.
pub(super) struct Keys(pub(super) String);

impl Keys {
    fn named(&self, name: &str) -> String {
        format!("{}{name}", self.0)
    }

    fn numbered(&self, name: &str, index: u64) -> String {
        format!("{}{name}{index}", self.0)
    }
}

/// What a client does with the reply that it waits for.
#[derive(Debug)]
enum Awaiting {
    Watch(Transfer),
    Balances(Transfer),
    /// If the client gets the lock, it sends these requests.
    Lock(Vec<Request>),
    /// The client removes the job that it receives from this list of active jobs.
    Job(String),
    /// The client sends this command, followed by the value that it receives.
    Value(Words),
}

#[derive(Debug)]
struct Transfer {
    from: String,
    to: String,
    amount: i64,
}

#[derive(Debug)]
pub(super) struct Client {
    index: usize,
    pub(super) rng: Rng,
    tokens: u64,
    visits: u64,
    awaiting: Option<Awaiting>,
    /// The requests to send before starting anything new, in reverse order.
    planned: Vec<Request>,
}

impl Client {
    pub(super) fn new(index: usize, rng: Rng) -> Client {
        Client { index, rng, tokens: 0, visits: 0, awaiting: None, planned: Vec::new() }
    }

    pub(super) fn follow_up(&mut self) -> Option<Request> {
        self.planned.pop()
    }

    pub(super) fn observe(&mut self, reply: &Reply) {
        match (self.awaiting.take(), reply) {
            (Some(Awaiting::Watch(transfer)), Reply::Text(_)) => {
                self.planned.push(command(&["MGET", &transfer.from, &transfer.to]));
                self.awaiting = Some(Awaiting::Balances(transfer));
            }
            (Some(Awaiting::Balances(transfer)), Reply::Array(balances)) => {
                let balance = |index: usize| balances.get(index).and_then(Reply::number).unwrap_or(0);
                let (from, to) = (balance(0) - transfer.amount, balance(1) + transfer.amount);
                let mut commands = vec![words(&["SET", &transfer.to, &to.to_string()])];
                // An account that would be overdrawn is not debited. The EXEC then depends on a key that it watches but does not write.
                if from >= LOWEST_BALANCE {
                    commands.push(words(&["SET", &transfer.from, &from.to_string()]));
                }
                self.planned.push(Request::Multi { commands, watched: true });
            }
            (Some(Awaiting::Lock(requests)), Reply::Text(_) | Reply::MaybeApplied) => {
                self.planned.extend(requests.into_iter().rev());
            }
            (Some(Awaiting::Job(active)), Reply::Text(job)) => {
                self.planned.push(command(&["LREM", &active, "1", job]))
            }
            (Some(Awaiting::Value(words)), Reply::Text(value)) => {
                self.planned.push(Request::Command([words, vec![value.clone()]].concat()))
            }
            _ => {}
        }
    }

    pub(super) fn begin(&mut self, mix: Mix, keys: &Keys) -> Request {
        match mix {
            Mix::Registers => self.registers(keys),
            Mix::Transfers => self.transfers(keys, 8),
            Mix::Ledger => self.transfers(keys, 6),
            Mix::Lock => self.lock(keys),
            Mix::Lease => self.lease(keys),
            Mix::Queue => self.queue(keys),
            Mix::Claims => self.claims(keys),
            Mix::Counter => self.counter(keys),
            Mix::Journal => self.journal(keys),
            Mix::SlowScript => self.slow_script(keys),
            Mix::Stream => self.stream(keys),
            Mix::Visitors => self.visitors(keys),
            Mix::Sessions => self.sessions(keys),
        }
    }

    fn token(&mut self) -> String {
        self.tokens += 1;
        format!("c{}-{}", self.index, self.tokens)
    }

    /// Returns two different keys out of `count`.
    fn pair(&mut self, keys: &Keys, name: &str, count: u64) -> (String, String) {
        let first = self.rng.below(count);
        let second = (first + 1 + self.rng.below(count - 1)) % count;
        (keys.numbered(name, first), keys.numbered(name, second))
    }

    fn registers(&mut self, keys: &Keys) -> Request {
        let (a, b) = self.pair(keys, "r", REGISTERS);
        // Only these two are ever deleted, so a lost write to the others is detectable even after faults.
        let (x, y) = self.pair(keys, "r", 2);
        let (value, other) = (self.token(), self.token());
        match self.rng.below(24) {
            0..=3 => command(&["GET", &a]),
            4..=6 => command(&["SET", &a, &value]),
            7 | 8 => command(&["MGET", &a, &b]),
            9 | 10 => command(&["MSET", &a, &value, &b, &other]),
            11 => command(&["DEL", &x]),
            12 => command(&["GETSET", &a, &value]),
            13 => command(&["SETNX", &x, &value]),
            14 => command(&["RENAME", &x, &y]),
            15 => pipeline(&[&["SET", &a, &value], &["SET", &b, &other], &["GET", &a]]),
            16 => {
                // Checks atomicity: of two consecutive plain reads, the second must see a transaction if the first did.
                self.planned.push(command(&["GET", &b]));
                command(&["GET", &a])
            }
            17 => Request::Command(Script::RenameFrom.eval(&[&y], &[&x])),
            18 => Request::Command(Script::Follow.eval(&[&a], &[&keys.named("r"), &value])),
            21 | 22 => pipeline(&[&["GET", &b], &["SET", &b, &value], &["SET", &a, &other], &["GET", &b]]),
            23 => pipeline(&[&["GET", &b], &["GET", &a]]),
            _ => Request::Command(Script::ReadThenSet.eval(&[&a, &b], &[&value, "0"])),
        }
    }

    /// Picks among the first `kinds` kinds of request. The first six only add, subtract and read; the others use WATCH and SET.
    fn transfers(&mut self, keys: &Keys, kinds: u64) -> Request {
        let (from, to) = self.pair(keys, "account", ACCOUNTS);
        let all: Vec<String> = (0..ACCOUNTS).map(|index| keys.numbered("account", index)).collect();
        let all: Vec<&str> = all.iter().map(String::as_str).collect();
        let amount = 1 + self.rng.below(9) as i64;
        let text = amount.to_string();
        match self.rng.below(kinds) {
            0 | 1 => Request::Command(Script::Transfer.eval(&[&from, &to], &[&text])),
            2 => multi(&[&["DECRBY", &from, &text], &["INCRBY", &to, &text]]),
            3 => command(&[&["MGET"], &all[..]].concat()),
            4 => Request::Command(Script::Audit.eval(&all, &[])),
            5 => command(&["GET", &from]),
            _ => {
                let watch = Request::Watch(vec![from.clone(), to.clone()]);
                self.awaiting = Some(Awaiting::Watch(Transfer { from, to, amount }));
                watch
            }
        }
    }

    fn lock(&mut self, keys: &Keys) -> Request {
        let (lock, token) = (keys.named("lock"), self.token());
        match self.rng.below(8) {
            0 => command(&["GET", &lock]),
            // Frees the lock if its holder has failed, and otherwise races with the holder.
            1 => command(&["DEL", &lock]),
            _ => {
                let work = command(&["GETSET", &keys.named("resource"), &token]);
                let unlock = Request::Command(Script::Unlock.eval(&[&lock], &[&token]));
                self.awaiting = Some(Awaiting::Lock(vec![work, unlock]));
                command(&["SET", &lock, &token, "NX"])
            }
        }
    }

    fn lease(&mut self, keys: &Keys) -> Request {
        let (lease, token) = (keys.named("lease"), self.token());
        let ms = (5 + self.rng.below(60)).to_string();
        let extend = Request::Command(Script::Extend.eval(&[&lease], &[&token, &ms]));
        let unlock = Request::Command(Script::Unlock.eval(&[&lease], &[&token]));
        let afterwards = match self.rng.below(8) {
            0 | 1 => return command(&["GET", &lease]),
            2 => return Request::Command(Script::Audit.eval(&[&keys.named("other"), &lease], &[])),
            3 => Vec::new(),
            4 => vec![extend],
            5 => vec![extend, unlock],
            _ => vec![unlock],
        };
        self.awaiting = Some(Awaiting::Lock(afterwards));
        command(&["SET", &lease, &token, "NX", "PX", &ms])
    }

    fn queue(&mut self, keys: &Keys) -> Request {
        let (waiting, active, ids) = (keys.named("waiting"), keys.named("active"), keys.named("ids"));
        let job = self.token();
        match self.rng.below(14) {
            0..=2 => command(&["RPUSH", &waiting, &job]),
            3..=5 => {
                let request = command(&["LMOVE", &waiting, &active, "LEFT", "RIGHT"]);
                self.awaiting = Some(Awaiting::Job(active));
                request
            }
            6 => command(&["LPOP", &waiting]),
            7 => multi(&[&["LLEN", &waiting], &["LRANGE", &active, "0", "-1"]]),
            8 | 9 => {
                let hash = keys.named(&format!("job-{job}"));
                pipeline(&[&["HSET", &hash, "data", &self.token()], &["LPUSH", &ids, &job]])
            }
            _ => Request::Command(Script::TakeJob.eval(&[&ids], &[&keys.named("job-")])),
        }
    }

    fn stream(&mut self, keys: &Keys) -> Request {
        let (script, argument) = match self.rng.below(8) {
            0..=2 => (Script::Produce, self.token()),
            3..=5 => (Script::Consume, format!("c{}", self.index)),
            _ => (Script::Finish, format!("c{}", self.index)),
        };
        Request::Command(script.eval(&[&keys.named("jobs")], &[&argument]))
    }

    fn claims(&mut self, keys: &Keys) -> Request {
        let (set, sorted, flag) = (keys.named("set"), keys.named("sorted"), keys.named("flag"));
        let member = format!("m{}", self.rng.below(2));
        match self.rng.below(14) {
            0..=2 => command(&["SADD", &set, &member]),
            3 | 4 => command(&["SREM", &set, &member]),
            5 | 6 => command(&["ZADD", &sorted, "1", &member]),
            7 | 8 => command(&["ZREM", &sorted, &member]),
            9 => command(&["SET", &flag, &self.token()]),
            10 | 11 => command(&["DEL", &flag]),
            12 => command(&["DEL", &set, &flag]),
            _ => command(&["SMEMBERS", &set]),
        }
    }

    fn counter(&mut self, keys: &Keys) -> Request {
        let (total, window) = (keys.named("total"), keys.named("window"));
        // Different amounts let the checker tell which addition is lost or doubled.
        let amount = (2 + self.rng.below(1_000_000)).to_string();
        match self.rng.below(14) {
            0 => command(&["INCR", &total]),
            1..=3 => command(&["INCRBY", &total, &amount]),
            4 => pipeline(&[&["INCR", &window], &["INCRBY", &total, &amount], &["GET", &total]]),
            5 => command(&["GET", &total]),
            6 | 7 => Request::Command(Script::Announce.eval(&[&total], &[&self.token(), &window])),
            8..=10 => command(&["INCR", &window]),
            11 => command(&["SET", &window, &amount]),
            12 => command(&["DEL", &window]),
            _ => command(&["GET", &window]),
        }
    }

    fn journal(&mut self, keys: &Keys) -> Request {
        let (a, b) = self.pair(keys, "set", 3);
        let (list, hash, entry) = (keys.named("list"), keys.named("hash"), self.token());
        match self.rng.below(8) {
            0 | 1 => {
                multi(&[&["SADD", &a, &entry], &["RPUSH", &list, &entry], &["HSET", &hash, &entry, "1"]])
            }
            2..=4 => Request::Command(Script::AddToAll.eval(&[&a, &b], &[&entry])),
            5 => command(&["RPUSH", &list, &entry]),
            6 => command(&["HSET", &hash, &entry, "1"]),
            _ => multi(&[&["SCARD", &a], &["SCARD", &b], &["LLEN", &list], &["HLEN", &hash]]),
        }
    }

    fn visitors(&mut self, keys: &Keys) -> Request {
        let day = keys.numbered("day", self.visits / VISITS_PER_KEY);
        let (recent, week, seen) = (keys.named("recent"), keys.named("week"), keys.named("seen"));
        let visitor =
            format!("v{}", (self.index as u64 * VISITS_PER_KEY + self.visits % VISITS_PER_KEY) % VISITORS);
        let bit = self.rng.below(12).to_string();
        let kind = self.rng.below(20);
        self.visits += u64::from(kind < 8);
        match kind {
            0..=5 => command(&["PFADD", &day, &visitor]),
            6 => pipeline(&[&["PFADD", &day, &visitor], &["PFCOUNT", &day]]),
            7 => multi(&[&["PFADD", &day, &visitor], &["SETBIT", &seen, &bit, "1"]]),
            8 => command(&["PFCOUNT", &day]),
            9 | 10 => command(&["PEXPIRE", &day, LONG_TTL]),
            11 | 12 => command(&["PFADD", &recent, &visitor]),
            13 => command(&["DEL", &recent]),
            14 => command(&["PFMERGE", &week, &recent]),
            15 => command(&["PFCOUNT", &week, &recent]),
            16 | 17 => command(&["SETBIT", &seen, &bit, &self.rng.below(2).to_string()]),
            18 => command(&["BITCOUNT", &seen]),
            _ => command(&["BITFIELD", &keys.named("hits"), "INCRBY", "u32", "#1", "1"]),
        }
    }

    fn slow_script(&mut self, keys: &Keys) -> Request {
        let (hot, result) = (keys.named("hot"), keys.named("result"));
        match self.rng.below(12) {
            0 => Request::Command(
                Script::ReadThenSet.eval(&[&hot, &result], &[&self.token(), SLOW_ITERATIONS]),
            ),
            1 => Request::Command(Script::ReadThenSet.eval(&[&hot, &result], &[&self.token(), "0"])),
            2 => command(&["MGET", &result, &hot]),
            3 => command(&["GET", &result]),
            _ => command(&["INCR", &hot]),
        }
    }
}

fn words(words: &[&str]) -> Words {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn command(line: &[&str]) -> Request {
    Request::Command(words(line))
}

fn pipeline(lines: &[&[&str]]) -> Request {
    Request::Pipeline(lines.iter().map(|line| words(line)).collect())
}

fn multi(lines: &[&[&str]]) -> Request {
    Request::Multi { commands: lines.iter().map(|line| words(line)).collect(), watched: false }
}
