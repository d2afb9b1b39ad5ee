//! The counters of INFO. Each shard keeps its own, and readers sum them. Only CONFIG RESETSTAT resets them.

use gramme_commands::table;
use gramme_wire::resp::Reply;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) enum Count {
    Commands,
    Hits,
    Misses,
    Evicted,
    Expired,
    Errors,
    BytesIn,
    BytesOut,
}

pub(crate) struct RedisCounts {
    counts: [AtomicU64; Count::BytesOut as usize + 1],
    /// For each command of the table: its calls, their microseconds, the calls that were rejected, and those that failed.
    commands: Box<[[AtomicU64; 4]]>,
    errors: Mutex<BTreeMap<String, u64>>,
}

impl Default for RedisCounts {
    fn default() -> RedisCounts {
        let commands = table::all().iter().map(|_| Default::default()).collect();
        RedisCounts { counts: Default::default(), commands, errors: Mutex::default() }
    }
}

impl RedisCounts {
    pub(crate) fn add(&self, count: Count, amount: usize) {
        self.counts[count as usize].fetch_add(amount as u64, Relaxed);
    }

    pub(crate) fn get(&self, count: Count) -> u64 {
        self.counts[count as usize].load(Relaxed)
    }

    /// Counts the reply to the command at this position of the table, if it is there. `took` is `None` if it has not run.
    pub(crate) fn command(&self, position: Option<usize>, took: Option<Duration>, reply: &Reply) {
        let code = reply.error_code();
        if let Some([calls, us, rejected, failed]) = position.map(|position| &self.commands[position]) {
            if let Some(took) = took {
                calls.fetch_add(1, Relaxed);
                us.fetch_add(took.as_micros() as u64, Relaxed);
            }
            if code.is_some() {
                if took.is_some() { failed } else { rejected }.fetch_add(1, Relaxed);
            }
        }
        if let Some(code) = code {
            self.add(Count::Errors, 1);
            // Scripts can invent codes.
            let is_plain = code.len() <= CODE_BYTES_MAX
                && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
            let mut errors = self.errors();
            let has_room = errors.len() < CODES_MAX || errors.contains_key(code);
            *errors.entry(if is_plain && has_room { code } else { "ERR" }.to_owned()).or_default() += 1;
        }
    }

    pub(crate) fn of_command(&self, position: usize) -> [u64; 4] {
        self.commands[position].each_ref().map(|count| count.load(Relaxed))
    }

    pub(crate) fn errors(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn reset(&self) {
        self.counts.iter().chain(self.commands.as_flattened()).for_each(|count| count.store(0, Relaxed));
        self.errors().clear();
    }
}

const CODES_MAX: usize = 128;
const CODE_BYTES_MAX: usize = 32;
