//! Generates the requests of each command workload.

use crate::mix::Workload;
use fastrand::Rng;

/// A command with its arguments.
pub(super) type Request = Vec<String>;

/// The operation that all clients repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandWorkload {
    /// SET of a random key: the baseline for the others.
    Set,
    /// INCR of one key.
    Incr,
    /// HSET of a random field of one small hash.
    Hset,
    /// INCR of a random counter.
    IncrMany,
    /// HSET of a random field of a random small hash.
    HsetMany,
    /// SET NX of a new key.
    SetNx,
    /// RPUSH to one list.
    Rpush,
    /// LPOP from one list, which starts with as many items as there are keys.
    Lpop,
    /// A script that reads and writes one key.
    Script,
    /// MSET of 100 keys.
    Mset,
    /// MGET of 100 keys.
    Mget,
    /// One job in a BullMQ-like queue: one script adds the job, and another finishes it. Each script uses ten keys that all clients share,
    /// and two undeclared keys that belong to the job.
    Job,
    /// GET of a random key, while the first client runs scripts that take about a second.
    BesideSlowScript,
    /// The mix of a web application: 35 % GET and 10 % SET with a TTL, 20 % HGETALL and 10 % HSET, 10 % INCR, 10 % pushes and pops of one
    /// queue, and 5 % scripts.
    App,
}

const HASH_FIELDS: u32 = 16;
const SESSION_FIELDS: u32 = 4;
const KEYS_PER_COMMAND: u64 = 100;
/// MGET, MSET and the application mix choose among at most this many keys, so that the setup is quick.
const BATCH_KEYS_MAX: u64 = 10_000;
const QUEUE_PREFIX: &str = "bench:queue:";
const QUEUE_KEYS: [&str; 10] =
    ["wait", "active", "meta", "id", "delayed", "prioritized", "completed", "events", "marker", "stalled"];

const COUNT_SCRIPT: &str = "\
    local count = tonumber(redis.call('GET', KEYS[1]) or 0) + 1
    redis.call('SET', KEYS[1], count)
    return count";
const SLOW_SCRIPT: &str = "\
    local sum = 0
    for i = 1, 1e8 do sum = sum + i end
    return redis.call('INCR', KEYS[1])";
const ADD_JOB_SCRIPT: &str = "\
    local id = redis.call('INCR', KEYS[4])
    if redis.call('EXISTS', ARGV[1] .. id .. ':lock') == 1 then return redis.error_reply('a job id came twice') end
    redis.call('HSET', ARGV[1] .. id, 'name', 'job', 'data', ARGV[2])
    redis.call('HEXISTS', KEYS[3], 'paused')
    redis.call('LLEN', KEYS[2])
    redis.call('ZCARD', KEYS[5])
    redis.call('ZCARD', KEYS[6])
    redis.call('ZSCORE', KEYS[7], id)
    redis.call('SISMEMBER', KEYS[10], id)
    redis.call('LPUSH', KEYS[1], id)
    redis.call('ZADD', KEYS[9], 0, '0')
    redis.call('XADD', KEYS[8], 'MAXLEN', '~', 1000, '*', 'event', 'waiting', 'job', id)
    return id";
const FINISH_JOB_SCRIPT: &str = "\
    redis.call('HEXISTS', KEYS[3], 'paused')
    redis.call('GET', KEYS[4])
    redis.call('ZRANGEBYSCORE', KEYS[5], 0, 1)
    redis.call('ZCARD', KEYS[6])
    local id = redis.call('RPOPLPUSH', KEYS[1], KEYS[2])
    if not id then return redis.error_reply('a job was lost') end
    if not redis.call('HGET', ARGV[1] .. id, 'data') then return redis.error_reply('a job has no data') end
    redis.call('DEL', ARGV[1] .. id, ARGV[1] .. id .. ':lock')
    redis.call('LREM', KEYS[2], -1, id)
    redis.call('SREM', KEYS[10], id)
    redis.call('ZADD', KEYS[7], id, id)
    redis.call('ZREMRANGEBYRANK', KEYS[7], 0, -101)
    redis.call('ZREM', KEYS[9], '0')
    redis.call('XADD', KEYS[8], 'MAXLEN', '~', 1000, '*', 'event', 'completed', 'job', id)
    return id";

impl CommandWorkload {
    pub const ALL: [CommandWorkload; 14] = [
        Self::Set,
        Self::Incr,
        Self::Hset,
        Self::IncrMany,
        Self::HsetMany,
        Self::SetNx,
        Self::Rpush,
        Self::Lpop,
        Self::Script,
        Self::Mset,
        Self::Mget,
        Self::Job,
        Self::BesideSlowScript,
        Self::App,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Incr => "incr",
            Self::Hset => "hset",
            Self::IncrMany => "incr-many",
            Self::HsetMany => "hset-many",
            Self::SetNx => "set-nx",
            Self::Rpush => "rpush",
            Self::Lpop => "lpop",
            Self::Script => "script",
            Self::Mset => "mset",
            Self::Mget => "mget",
            Self::Job => "job",
            Self::BesideSlowScript => "beside-slow-script",
            Self::App => "app",
        }
    }

    /// Returns the requests that delete the leftovers of an earlier run, and write the data that this run will read.
    pub(super) fn setup(self, sizes: &Workload) -> impl Iterator<Item = Request> {
        let leftovers = if self == Self::Job { queue_keys().collect() } else { vec![self.hot_key()] };
        let count = match self {
            Self::Lpop => sizes.keys,
            Self::Mget | Self::App => sizes.keys.min(BATCH_KEYS_MAX),
            _ => 0,
        };
        let value = "x".repeat(sizes.size);
        let fill = (0..count).step_by(KEYS_PER_COMMAND as usize).map(move |first| {
            let numbers = first..count.min(first + KEYS_PER_COMMAND);
            match self {
                Self::Lpop => request(&["RPUSH", &self.hot_key()], numbers.map(|_| value.clone())),
                _ => request(&["MSET"], numbers.flat_map(|number| [key(number), value.clone()])),
            }
        });
        [request(&["DEL"], leftovers)].into_iter().chain(fill)
    }

    /// Returns the maximum number of operations. A list workload ends early when its list is empty or full.
    pub(super) fn operations_max(self, sizes: &Workload) -> u64 {
        if matches!(self, Self::Lpop | Self::Rpush) { sizes.keys } else { u64::MAX }
    }

    /// Returns whether the operations of this client count in the result.
    pub(super) fn is_measured(self, client: usize) -> bool {
        self != Self::BesideSlowScript || client > 0
    }

    /// Returns the requests of a client's next operation. Each is sent after the reply to the one before it.
    pub(super) fn operation(self, client: usize, sizes: &Workload, rng: &mut Rng) -> Vec<Request> {
        let (hot_key, value) = (self.hot_key(), "x".repeat(sizes.size));
        let batch = (0..KEYS_PER_COMMAND).map(|_| key(rng.u64(..sizes.keys.min(BATCH_KEYS_MAX))));
        let job_step = |script| {
            let arguments = queue_keys().chain([QUEUE_PREFIX.into(), value.clone()]);
            request(&["EVAL", script, &QUEUE_KEYS.len().to_string()], arguments)
        };
        vec![match self {
            Self::Job => return vec![job_step(ADD_JOB_SCRIPT), job_step(FINISH_JOB_SCRIPT)],
            Self::Set => request(&["SET"], [key(rng.u64(..sizes.keys)), value]),
            Self::Incr => request(&["INCR"], [hot_key]),
            Self::Hset => request(&["HSET"], [hot_key, rng.u32(..HASH_FIELDS).to_string(), value]),
            Self::IncrMany => request(&["INCR"], [format!("bench:counter:{}", rng.u64(..sizes.keys))]),
            Self::HsetMany => {
                let hash = format!("bench:session:{}", rng.u64(..sizes.keys));
                request(&["HSET"], [hash, rng.u32(..SESSION_FIELDS).to_string(), value])
            }
            // The name ignores the seed, or a second run would find all its keys taken.
            Self::SetNx => {
                request(&["SET", &format!("bench:lock:{:x}", fastrand::u64(..)), &value, "NX"], [])
            }
            Self::Rpush => request(&["RPUSH"], [hot_key, value]),
            Self::Lpop => request(&["LPOP"], [hot_key]),
            Self::Script => request(&["EVAL", COUNT_SCRIPT, "1"], [hot_key]),
            Self::Mset => request(&["MSET"], batch.flat_map(|key| [key, value.clone()])),
            Self::Mget => request(&["MGET"], batch),
            Self::App => app_request(hot_key, value, rng.u64(..sizes.keys.min(BATCH_KEYS_MAX)), rng),
            Self::BesideSlowScript if client == 0 => request(&["EVAL", SLOW_SCRIPT, "1"], [hot_key]),
            Self::BesideSlowScript => request(&["GET"], [key(rng.u64(..sizes.keys))]),
        }]
    }

    fn hot_key(self) -> String {
        format!("bench:{}", self.name())
    }
}

/// Returns a random request of the application mix, for this user.
fn app_request(queue: String, value: String, user: u64, rng: &mut Rng) -> Request {
    let named = |kind: &str, count: u64| format!("bench:{kind}:{}", user % count);
    match rng.u32(..100) {
        0..35 => request(&["GET"], [key(user)]),
        35..45 => request(&["SET", &key(user), &value, "EX", "3600"], []),
        45..65 => request(&["HGETALL"], [named("profile", 1000)]),
        65..75 => request(&["HSET"], [named("profile", 1000), rng.u32(..SESSION_FIELDS).to_string(), value]),
        75..85 => request(&["INCR"], [named("views", 100)]),
        85..90 => request(&["RPUSH"], [queue, value]),
        90..95 => request(&["LPOP"], [queue]),
        _ => request(&["EVAL", COUNT_SCRIPT, "1"], [named("limit", 1000)]),
    }
}

fn key(number: u64) -> String {
    format!("bench:{number:012}")
}

fn queue_keys() -> impl Iterator<Item = String> {
    QUEUE_KEYS.iter().map(|name| format!("{QUEUE_PREFIX}{name}"))
}

fn request(start: &[&str], rest: impl IntoIterator<Item = String>) -> Request {
    start.iter().map(|word| (*word).to_owned()).chain(rest).collect()
}
