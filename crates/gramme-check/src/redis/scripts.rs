//! The Lua scripts of the workload. The checkers recognize a script by its text and run their own model of it.

use super::history::Words;

/// The lowest balance that [`Script::Transfer`] leaves. Accounts begin at 0.
pub(super) const LOWEST_BALANCE: i64 = -10;
/// The number of keys that [`Script::Follow`] chooses from.
pub(super) const FOLLOWED_KEYS: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    /// Moves `ARGV[1]` from the first key to the second, unless that overdraws the first.
    Transfer,
    /// Returns the values of its keys, and writes nothing.
    Audit,
    /// Deletes a lock if it has the token `ARGV[1]`.
    Unlock,
    /// Sets a lock's time to live to `ARGV[2]` milliseconds if it has the token `ARGV[1]`.
    Extend,
    /// Pops the id of a job, and takes the job's data from an undeclared key with the prefix `ARGV[1]`.
    TakeJob,
    /// Reads its key, and stores `ARGV[2]` in an undeclared key. That key has the prefix `ARGV[1]`, and a suffix that depends on the value
    /// read.
    Follow,
    /// Returns the value of the first key. After a loop of `ARGV[2]` iterations it stores `ARGV[1]` in the second.
    ReadThenSet,
    /// Adds `ARGV[1]` to the set at each key.
    AddToAll,
    /// Increments its key, and publishes `ARGV[1]` and the new number on the channel named after the key. It also reads the undeclared key
    /// `ARGV[2]`, which may force the executor to rerun the script.
    Announce,
    /// Renames the undeclared key `ARGV[1]` to its key. Fails if `ARGV[1]` is absent.
    RenameFrom,
    /// Adds the job `ARGV[1]` to a stream that has a consumer group. Returns the previous job, which tells the checker their order. No
    /// script returns entry ids, because they are unpredictable.
    Produce,
    /// Returns the next job of the group, which is then pending for the consumer `ARGV[1]`.
    Consume,
    /// Claims the oldest pending job, acknowledges and deletes it, and returns it.
    Finish,
    /// Reads all new jobs, and then returns all pending ones.
    Drain,
}

/// A parsed EVAL command.
pub(super) struct Call<'a> {
    pub(super) script: Script,
    pub(super) keys: &'a [String],
    pub(super) args: &'a [String],
}

impl Script {
    const ALL: [Script; 14] = [
        Script::Transfer,
        Script::Audit,
        Script::Unlock,
        Script::Extend,
        Script::TakeJob,
        Script::Follow,
        Script::ReadThenSet,
        Script::AddToAll,
        Script::Announce,
        Script::RenameFrom,
        Script::Produce,
        Script::Consume,
        Script::Finish,
        Script::Drain,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Script::Transfer => "transfer",
            Script::Audit => "audit",
            Script::Unlock => "unlock",
            Script::Extend => "extend",
            Script::TakeJob => "take-job",
            Script::Follow => "follow",
            Script::ReadThenSet => "read-then-set",
            Script::AddToAll => "add-to-all",
            Script::Announce => "announce",
            Script::RenameFrom => "rename-from",
            Script::Produce => "produce",
            Script::Consume => "consume",
            Script::Finish => "finish",
            Script::Drain => "drain",
        }
    }

    pub fn text(self) -> &'static str {
        match self {
            Script::Transfer => {
                "local balance = tonumber(redis.call('GET', KEYS[1]) or '0') \
                 if balance - tonumber(ARGV[1]) < -10 then return 0 end \
                 local order = cmsgpack.unpack(cmsgpack.pack({to = KEYS[2], amount = tonumber(ARGV[1])})) \
                 redis.call('DECRBY', KEYS[1], (struct.unpack('>i', struct.pack('>i', ARGV[1])))) \
                 redis.call('INCRBY', order.to, order.amount) \
                 return 1"
            }
            Script::Audit => {
                "local values = {} \
                 for i, key in ipairs(KEYS) do values[i] = redis.call('GET', key) end \
                 return values"
            }
            Script::Unlock => {
                "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end \
                 return 0"
            }
            Script::Extend => {
                "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end \
                 return 0"
            }
            Script::TakeJob => {
                "local id = redis.call('RPOP', KEYS[1]) \
                 if not id then return false end \
                 local data = redis.call('HGET', ARGV[1] .. id, 'data') \
                 redis.call('DEL', ARGV[1] .. id) \
                 return cjson.decode(cjson.encode({id, data}))"
            }
            Script::Follow => {
                "local value = redis.call('GET', KEYS[1]) or '0' \
                 return redis.call('GETSET', ARGV[1] .. (bit.band(value:match('.$'):byte(), 255) % 3), ARGV[2])"
            }
            Script::ReadThenSet => {
                "local value = redis.call('GET', KEYS[1]) \
                 local sum = 0 \
                 for i = 1, tonumber(ARGV[2]) do sum = sum + i end \
                 redis.call('SET', KEYS[2], ARGV[1]) \
                 return value"
            }
            Script::AddToAll => {
                "for _, key in ipairs(KEYS) do redis.call('SADD', key, ARGV[1]) end \
                 return #KEYS"
            }
            Script::Announce => {
                "local number = redis.call('INCR', KEYS[1]) \
                 redis.call('EXISTS', ARGV[2]) \
                 redis.call('PUBLISH', KEYS[1], ARGV[1] .. ' ' .. number) \
                 return number"
            }
            Script::RenameFrom => "return redis.pcall('RENAME', ARGV[1], KEYS[1])",
            Script::Produce => {
                "redis.pcall('XGROUP', 'CREATE', KEYS[1], 'g', '0', 'MKSTREAM') \
                 local newest = redis.call('XREVRANGE', KEYS[1], '+', '-', 'COUNT', 1)[1] \
                 redis.call('XADD', KEYS[1], '*', 'job', ARGV[1]) \
                 return newest and newest[2][2]"
            }
            Script::Consume => {
                "local read = redis.pcall('XREADGROUP', 'GROUP', 'g', ARGV[1], 'COUNT', 1, 'STREAMS', KEYS[1], '>') \
                 return read and read[1] and read[1][2][1][2][2]"
            }
            Script::Finish => {
                "local claimed = redis.pcall('XAUTOCLAIM', KEYS[1], 'g', ARGV[1], 0, 0, 'COUNT', 1)[2] \
                 if not claimed or not claimed[1] then return false end \
                 if ARGV[2] == 'XACKDEL' then redis.call('XACKDEL', KEYS[1], 'g', 'IDS', 1, claimed[1][1]) \
                 elseif ARGV[2] then redis.call('XDELEX', KEYS[1], 'DELREF', 'IDS', 1, claimed[1][1]) \
                 else redis.call('XACK', KEYS[1], 'g', claimed[1][1]) redis.call('XDEL', KEYS[1], claimed[1][1]) end \
                 return claimed[1][2][2]"
            }
            Script::Drain => {
                "redis.pcall('XREADGROUP', 'GROUP', 'g', 'drain', 'STREAMS', KEYS[1], '>') \
                 local jobs = redis.pcall('XAUTOCLAIM', KEYS[1], 'g', 'drain', 0, 0, 'COUNT', 100000)[2] or {} \
                 for i, entry in ipairs(jobs) do jobs[i] = entry[2][2] end \
                 return jobs"
            }
        }
    }

    /// Returns the EVAL that runs this script.
    pub fn eval(self, keys: &[&str], args: &[&str]) -> Words {
        let count = keys.len().to_string();
        ["EVAL", self.text(), &count].iter().chain(keys).chain(args).map(|word| (*word).to_owned()).collect()
    }

    pub(super) fn called_by(words: &[String]) -> Option<Call<'_>> {
        let [name, text, count, rest @ ..] = words else { return None };
        if name != "EVAL" {
            return None;
        }
        let script = Script::ALL.into_iter().find(|script| script.text() == text)?;
        let (keys, args) = rest.split_at_checked(count.parse().ok()?)?;
        Some(Call { script, keys, args })
    }
}
