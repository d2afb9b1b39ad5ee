//! The mix with the commands that are newer than Redis 7.2.

use super::{Awaiting, Client, Keys, command, multi, words};
use crate::redis::history::Request;
use crate::redis::model::LONG_TTL;
use crate::redis::scripts::Script;

impl Client {
    pub(super) fn sessions(&mut self, keys: &Keys) -> Request {
        match self.rng.below(8) {
            0..=2 => self.timed_entries(keys),
            3 | 4 => self.timed_claims(keys),
            5 | 6 => self.swaps(keys),
            _ => self.finished_at_once(keys),
        }
    }

    /// Adds fields that must stay to a hash whose other fields expire all the time. Only the final read looks at those, and finds none.
    fn timed_entries(&mut self, keys: &Keys) -> Request {
        let (hash, entry, short) =
            (keys.named("entries"), self.token(), (1 + self.rng.below(40)).to_string());
        let set = |ttl| ["HSETEX", &hash, "PX", ttl, "FIELDS", "1", &entry, "1"];
        match self.rng.below(7) {
            0..=2 => command(&set(&short)),
            3 => command(&set(LONG_TTL)),
            4 => multi(&[&set(&short), &["HSETEX", &hash, "FIELDS", "1", &entry, "1"]]),
            5 => command(&["HSET", &hash, &entry, "1"]),
            _ => command(&["GEOADD", &keys.named("places"), "13.4", "52.5", &entry]),
        }
    }

    fn timed_claims(&mut self, keys: &Keys) -> Request {
        let (hash, field) = (keys.named("claims"), format!("f{}", self.rng.below(2)));
        let value = self.rng.below(1_000_000_000).to_string();
        match self.rng.below(9) {
            0..=2 => command(&["HSETEX", &hash, "FNX", "PX", LONG_TTL, "FIELDS", "1", &field, &value]),
            3 | 4 => command(&["HGETDEL", &hash, "FIELDS", "1", &field]),
            5 => command(&["HPEXPIRE", &hash, LONG_TTL, "NX", "FIELDS", "1", &field]),
            6 => command(&["HPERSIST", &hash, "FIELDS", "1", &field]),
            7 => command(&["HGETEX", &hash, "PX", LONG_TTL, "FIELDS", "1", &field]),
            _ => command(&["HGET", &hash, &field]),
        }
    }

    /// Compare-and-set and compare-and-delete. Only the first key is ever deleted.
    fn swaps(&mut self, keys: &Keys) -> Request {
        let ((a, b), value, other) = (self.pair(keys, "r", 3), self.token(), self.token());
        let (key, next) = match self.rng.below(6) {
            0 | 1 => return command(&["MSETEX", "2", &a, &value, &b, &other, "PX", LONG_TTL]),
            2 => (keys.numbered("r", 0), words(&["DELEX", &keys.numbered("r", 0), "IFEQ"])),
            _ => (a.clone(), words(&["SET", &a, &value, "IFEQ"])),
        };
        self.awaiting = Some(Awaiting::Value(next));
        command(&["GET", &key])
    }

    fn finished_at_once(&mut self, keys: &Keys) -> Request {
        let (jobs, consumer) = (keys.named("jobs"), format!("c{}", self.index));
        Request::Command(match self.rng.below(6) {
            0 | 1 => Script::Produce.eval(&[&jobs], &[&self.token()]),
            2 | 3 => Script::Consume.eval(&[&jobs], &[&consumer]),
            4 => Script::Finish.eval(&[&jobs], &[&consumer, "XACKDEL"]),
            _ => Script::Finish.eval(&[&jobs], &[&consumer, "XDELEX"]),
        })
    }
}
