//! The model of the commands that are newer than Redis 7.2.

use super::{Execution, LONG_TTL};
use crate::redis::history::Reply;

impl Execution {
    /// Returns `None` for any other command.
    pub(super) fn call_of_sessions(&mut self, words: &[&str]) -> Option<Reply> {
        Some(match *words {
            ["SET", key, _, "IFEQ", expected] if self.get(key).texts() != [expected] => Reply::Nil,
            ["SET", key, value, "IFEQ", _] => self.set(key, value),
            ["DELEX", key, "IFEQ", expected] if self.get(key).texts() != [expected] => Reply::Integer(0),
            ["DELEX", key, "IFEQ", _] => self.call(&["DEL", key]),
            ["MSETEX", "2", a, value, b, other, "PX", LONG_TTL] => {
                self.call(&["MSET", a, value, b, other]);
                Reply::Integer(1)
            }
            // All places are the same, so they are sorted by name.
            ["GEOADD", key, _, _, member] => self.call(&["ZADD", key, "1", member]),
            [_, key, .., "FIELDS", "1", field] => Reply::Array(vec![self.call_on_field(words, key, field)?]),
            ["HSETEX", key, "FNX", .., field, _] if self.call(&["HGET", key, field]) != Reply::Nil => {
                Reply::Integer(0)
            }
            // No client reads a field with a short TTL before it has expired.
            ["HSETEX", _, "PX", ttl, ..] if ttl != LONG_TTL => {
                self.has_written = true;
                Reply::Integer(1)
            }
            ["HSETEX", key, .., field, value] => {
                self.call(&["HSET", key, field, value]);
                self.set_timed(key, field, words.contains(&"PX"));
                Reply::Integer(1)
            }
            _ => return None,
        })
    }

    fn call_on_field(&mut self, words: &[&str], key: &str, field: &str) -> Option<Reply> {
        let value = self.call(&["HGET", key, field]);
        Some(match words[0] {
            "HPEXPIRE" | "HPERSIST" if value == Reply::Nil => Reply::Integer(-2),
            "HGETEX" | "HGETDEL" if value == Reply::Nil => value,
            "HPEXPIRE" => Reply::Integer(self.set_timed(key, field, true).into()),
            "HPERSIST" => Reply::Integer(if self.set_timed(key, field, false) { 1 } else { -1 }),
            "HGETEX" => {
                // The reply does not say whether the field had a TTL.
                self.has_written = true;
                self.set_timed(key, field, true);
                value
            }
            "HGETDEL" => {
                self.change(key, |entry| (entry.members.remove(field), entry.timed.remove(field)));
                value
            }
            _ => return None,
        })
    }

    /// Gives a field a TTL, or removes it. Returns whether that is a change.
    fn set_timed(&mut self, key: &str, field: &str, is_timed: bool) -> bool {
        self.entry(key).is_some_and(|entry| entry.timed.contains(field) != is_timed)
            && self.change(key, |entry| {
                if is_timed { entry.timed.insert(field.into()) } else { entry.timed.remove(field) }
            })
    }
}
