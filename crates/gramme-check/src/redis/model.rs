//! A model of a single Redis server, limited to what the workload uses. It is the strict checker's reference.

mod sessions;

use super::history::{Reply, Words};
use super::scripts::{Call, FOLLOWED_KEYS, LOWEST_BALANCE, Script};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// A TTL in milliseconds that ends long after the run.
pub(super) const LONG_TTL: &str = "2000000000000";

/// The keys of one group. A clone shares the values.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Model {
    entries: BTreeMap<Rc<str>, Rc<Entry>>,
    /// Each client's watched keys, as long as none of them has changed.
    watches: BTreeMap<usize, Rc<[String]>>,
}

#[derive(Clone, Debug, Default, Hash)]
struct Entry {
    /// The value of a string.
    text: Option<Rc<str>>,
    list: VecDeque<Rc<str>>,
    /// The fields of a hash, the members of a set, a sorted set or a HyperLogLog, or the set bits of a bitmap.
    members: BTreeMap<Rc<str>, Rc<str>>,
    /// The fields that have a TTL.
    timed: BTreeSet<Rc<str>>,
    expires: Option<Interval>,
}

/// A point in time that is only known to lie between two bounds, in microseconds.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Interval {
    pub(super) earliest: u64,
    pub(super) latest: u64,
}

/// One atomic step on a model.
pub(super) struct Execution {
    pub(super) model: Model,
    /// Whether the step has written a key or begun to watch one.
    pub(super) has_written: bool,
    now: Interval,
    /// Whether this step treats a key as expired if its expiry is within the clock error. Nodes can disagree on that, so each step chooses
    /// anew.
    expires_early: bool,
}

impl Model {
    pub(super) fn has_expiring_keys(&self) -> bool {
        self.entries.values().any(|entry| entry.expires.is_some())
    }

    pub(super) fn begin(&self, now: Interval, expires_early: bool) -> Execution {
        Execution { model: self.clone(), has_written: false, now, expires_early }
    }
}

impl Execution {
    pub(super) fn watch(&mut self, client: usize, keys: &[String]) -> Reply {
        self.model.watches.insert(client, keys.into());
        self.has_written = true;
        Reply::ok()
    }

    pub(super) fn exec(&mut self, client: usize, commands: &[Words], watched: bool) -> Reply {
        if watched && self.model.watches.remove(&client).is_none() {
            return Reply::Nil;
        }
        // Whether a watch still holds depends on the order, so even an EXEC that only reads counts as a write.
        self.has_written |= watched;
        Reply::Array(commands.iter().map(|words| self.command(words)).collect())
    }

    pub(super) fn command(&mut self, words: &[String]) -> Reply {
        match Script::called_by(words) {
            Some(call) => self.script(&call),
            None => self.call(&words.iter().map(String::as_str).collect::<Vec<_>>()),
        }
    }

    fn call(&mut self, words: &[&str]) -> Reply {
        match *words {
            ["GET", key] => self.get(key),
            ["MGET", ref keys @ ..] => Reply::Array(keys.iter().map(|key| self.get(key)).collect()),
            ["EXISTS", key] => Reply::Integer(self.entry(key).is_some().into()),
            ["SET", key, _, "NX", ..] if self.entry(key).is_some() => Reply::Nil,
            ["SET", key, value] | ["SET", key, value, "NX"] => self.set(key, value),
            ["SET", key, value, "PX", ms] | ["SET", key, value, "NX", "PX", ms] => {
                self.expire_after_set(key, value, ms)
            }
            ["SETNX", key, value] => {
                Reply::Integer((self.call(&["SET", key, value, "NX"]) != Reply::Nil).into())
            }
            ["MSET", ref pairs @ ..] => {
                for &[key, value] in pairs.as_chunks().0 {
                    self.set(key, value);
                }
                Reply::ok()
            }
            ["GETSET", key, value] => {
                let before = self.get(key);
                self.set(key, value);
                before
            }
            ["DEL", ref keys @ ..] => {
                Reply::Integer(keys.iter().filter_map(|key| self.take(key)).count() as i64)
            }
            ["RENAME", from, to] => match self.take(from) {
                Some(entry) => {
                    self.change(to, |target| *target = entry);
                    Reply::ok()
                }
                None => Reply::Error("ERR no such key".to_owned()),
            },
            ["INCR", key] => self.add(key, 1),
            ["INCRBY", key, amount] => self.add(key, integer(amount)),
            ["DECRBY", key, amount] => self.add(key, -integer(amount)),
            [name, ..] if name.starts_with("PF") || name.contains("BIT") => self.call_on_bits(words),
            // The workload's TTLs end long after the run.
            ["PEXPIRE", key, _] => Reply::Integer(self.entry(key).is_some().into()),
            _ => self.call_of_sessions(words).unwrap_or_else(|| self.call_on_collection(words)),
        }
    }

    fn call_on_bits(&mut self, words: &[&str]) -> Reply {
        let union = |keys: &[&str]| -> BTreeMap<Rc<str>, Rc<str>> {
            keys.iter().filter_map(|key| self.entry(key)).flat_map(|entry| entry.members.clone()).collect()
        };
        match *words {
            ["PFADD", key, element] => self.call(&["SADD", key, element]),
            ["PFCOUNT" | "BITCOUNT", ref keys @ ..] => Reply::Integer(union(keys).len() as i64),
            ["PFMERGE", key, ..] => {
                let members = union(&words[1..]);
                self.change(key, |entry| entry.members = members);
                Reply::ok()
            }
            ["SETBIT", key, offset, "0"] => self.call(&["SREM", key, offset]),
            ["SETBIT", key, offset, "1"] => {
                Reply::Integer((self.call(&["SADD", key, offset]) == Reply::Integer(0)).into())
            }
            ["BITFIELD", key, "INCRBY", "u32", _, amount] => {
                Reply::Array(vec![self.add(key, integer(amount))])
            }
            _ => unknown(words),
        }
    }

    fn call_on_collection(&mut self, words: &[&str]) -> Reply {
        let Some(&key) = words.get(1) else { return unknown(words) };
        let entry = self.entry(key).cloned().unwrap_or_default();
        match *words {
            ["RPUSH" | "LPUSH", _, element] => {
                self.change(key, |entry| match words[0] {
                    "RPUSH" => entry.list.push_back(element.into()),
                    _ => entry.list.push_front(element.into()),
                });
                Reply::Integer(entry.list.len() as i64 + 1)
            }
            ["LPOP" | "RPOP", _] if entry.list.is_empty() => Reply::Nil,
            ["LPOP", _] => bulk(self.change(key, |entry| entry.list.pop_front()).as_ref()),
            ["RPOP", _] => bulk(self.change(key, |entry| entry.list.pop_back()).as_ref()),
            ["LMOVE", _, to, "LEFT", "RIGHT"] => {
                let moved = self.call(&["LPOP", key]);
                if let Reply::Text(element) = &moved {
                    self.call(&["RPUSH", to, element]);
                }
                moved
            }
            ["LREM", _, "1", element] => {
                let position = entry.list.iter().position(|other| **other == *element);
                let removed = position.map(|position| self.change(key, |entry| entry.list.remove(position)));
                Reply::Integer(removed.is_some().into())
            }
            ["LLEN", _] => Reply::Integer(entry.list.len() as i64),
            ["LRANGE", _, "0", "-1"] => Reply::Array(entry.list.iter().map(Some).map(bulk).collect()),
            ["SADD", _, member] | ["ZADD", _, "1", member] if entry.members.contains_key(member) => {
                Reply::Integer(0)
            }
            ["SADD", _, member] | ["ZADD", _, "1", member] => self.call(&["HSET", key, member, ""]),
            ["HSET", _, field, value] => {
                let before = self.change(key, |entry| entry.members.insert(field.into(), value.into()));
                Reply::Integer(before.is_none().into())
            }
            ["SREM" | "ZREM", _, member] if !entry.members.contains_key(member) => Reply::Integer(0),
            ["SREM" | "ZREM", _, member] => {
                self.change(key, |entry| entry.members.remove(member));
                Reply::Integer(1)
            }
            ["HGET", _, field] => bulk(entry.members.get(field)),
            ["SCARD" | "ZCARD" | "HLEN", _] => Reply::Integer(entry.members.len() as i64),
            ["SMEMBERS" | "HKEYS", _] | ["ZRANGE", _, "0", "-1"] => {
                Reply::Array(entry.members.keys().map(Some).map(bulk).collect())
            }
            _ => unknown(words),
        }
    }

    fn script(&mut self, call: &Call<'_>) -> Reply {
        match (call.script, call.keys, call.args) {
            (Script::Transfer, [from, to], [amount]) => {
                let amount = integer(amount);
                if self.get(from).number().unwrap_or(0) - amount < LOWEST_BALANCE {
                    return Reply::Integer(0);
                }
                self.add(from, -amount);
                self.add(to, amount);
                Reply::Integer(1)
            }
            (Script::Audit, keys, []) => Reply::Array(keys.iter().map(|key| self.get(key)).collect()),
            (Script::Unlock | Script::Extend, [key], [token, ..]) if self.get(key).texts() != [token] => {
                Reply::Integer(0)
            }
            (Script::Unlock, [key], [_]) => self.call(&["DEL", key]),
            (Script::Extend, [key], [token, ms]) => {
                self.expire_after_set(key, token, ms);
                Reply::Integer(1)
            }
            (Script::TakeJob, [queue], [prefix]) => {
                let Reply::Text(id) = self.call(&["RPOP", queue]) else { return Reply::Nil };
                let job = format!("{prefix}{id}");
                let data = self.call(&["HGET", &job, "data"]);
                self.take(&job);
                Reply::Array(vec![Reply::Text(id), data])
            }
            (Script::Follow, [key], [prefix, value]) => {
                let last = self.get(key).texts().first().and_then(|text| text.bytes().last()).unwrap_or(b'0');
                self.call(&["GETSET", &format!("{prefix}{}", last % FOLLOWED_KEYS), value])
            }
            (Script::ReadThenSet, [source, target], [value, _]) => {
                let read = self.get(source);
                self.set(target, value);
                read
            }
            (Script::AddToAll, keys, [member]) => {
                for key in keys {
                    self.call(&["SADD", key, member]);
                }
                // The reply does not say whether a member was new.
                self.has_written = true;
                Reply::Integer(keys.len() as i64)
            }
            (Script::Announce, [key], [_, _]) => self.add(key, 1),
            (Script::RenameFrom, [to], [from]) => self.call(&["RENAME", from, to]),
            (Script::Produce | Script::Consume | Script::Finish | Script::Drain, [key], _) => {
                self.stream_script(call, key)
            }
            _ => unknown(&[call.script.name()]),
        }
    }

    /// Models a stream as the list of its jobs, with the pending ones as its members.
    fn stream_script(&mut self, call: &Call<'_>, key: &str) -> Reply {
        let entry = self.entry(key).cloned().unwrap_or_default();
        let pending = entry.members.len();
        match (call.script, call.args) {
            (Script::Produce, [job]) => {
                self.call(&["RPUSH", key, job]);
                bulk(entry.list.back())
            }
            (Script::Consume, _) if pending < entry.list.len() => {
                self.call(&["SADD", key, &entry.list[pending]]);
                bulk(entry.list.get(pending))
            }
            (Script::Finish, _) if pending > 0 => {
                self.call(&["SREM", key, &entry.list[0]]);
                self.call(&["LPOP", key])
            }
            (Script::Drain, _) => {
                entry.list.iter().for_each(|job| _ = self.call(&["SADD", key, job]));
                self.call(&["LRANGE", key, "0", "-1"])
            }
            _ => Reply::Nil,
        }
    }

    fn entry(&self, key: &str) -> Option<&Rc<Entry>> {
        self.model.entries.get(key).filter(|entry| match entry.expires {
            None => true,
            Some(expires) if self.expires_early => self.now.latest < expires.earliest,
            Some(expires) => self.now.earliest <= expires.latest,
        })
    }

    /// Changes a key, which need not exist. If nothing is left in it, it is deleted.
    fn change<T>(&mut self, key: &str, edit: impl FnOnce(&mut Entry) -> T) -> T {
        let mut entry = self.entry(key).map(|entry| Entry::clone(entry)).unwrap_or_default();
        let result = edit(&mut entry);
        if entry.text.is_none() && entry.list.is_empty() && entry.members.is_empty() {
            self.model.entries.remove(key);
        } else {
            self.model.entries.insert(key.into(), Rc::new(entry));
        }
        self.model.watches.retain(|_, keys| keys.iter().all(|watched| watched != key));
        self.has_written = true;
        result
    }

    fn take(&mut self, key: &str) -> Option<Entry> {
        self.entry(key)?;
        Some(self.change(key, std::mem::take))
    }

    fn get(&self, key: &str) -> Reply {
        bulk(self.entry(key).and_then(|entry| entry.text.as_ref()))
    }

    fn set(&mut self, key: &str, value: &str) -> Reply {
        self.change(key, |entry| *entry = Entry { text: Some(value.into()), ..Entry::default() });
        Reply::ok()
    }

    fn expire_after_set(&mut self, key: &str, value: &str, ms: &str) -> Reply {
        let lifetime = integer(ms).unsigned_abs() * 1000;
        let expires = Interval {
            earliest: self.now.earliest.saturating_add(lifetime),
            latest: self.now.latest.saturating_add(lifetime),
        };
        self.set(key, value);
        self.change(key, |entry| entry.expires = Some(expires));
        Reply::ok()
    }

    fn add(&mut self, key: &str, amount: i64) -> Reply {
        let Some(sum) = self.get(key).number().and_then(|number| number.checked_add(amount)) else {
            return Reply::Error("ERR value is not an integer or out of range".to_owned());
        };
        self.change(key, |entry| entry.text = Some(sum.to_string().into()));
        Reply::Integer(sum)
    }
}

fn bulk(text: Option<&Rc<str>>) -> Reply {
    text.map_or(Reply::Nil, |text| Reply::Text(text.to_string()))
}

pub(super) fn integer(word: &str) -> i64 {
    word.parse().unwrap_or(0)
}

fn unknown(words: &[&str]) -> Reply {
    Reply::Error(format!("the checker has no model of {}", words.join(" ")))
}
