//! A command may miss an acknowledged write only while no node that has the write, as a home or as a hint, can be reached, even through a
//! third node. No fault switches this rule off: each excuse is for one command and one write, and comes from the ground truth.
//!
//! Strings do not merge. If one of two writes had an excuse for missing the other, either may win, and later reads lack the loser.

use super::reach::{Reach, copies_at, relays, was_out_of_reach};
use crate::check::exemption::{Excuses, Exemption};
use crate::workload::redis::RedisHistory;
use crate::workload::redis::tracer::{KeyKind, TracedCommand, TracedKey};
use crate::world::name;
use crate::world::truth::{StoredCopy, Token};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Describes the first unexcused miss of each key.
pub(super) fn check(history: &RedisHistory, excuses: &Excuses) -> Vec<String> {
    let mut by_key: BTreeMap<TracedKey, Vec<&TracedCommand>> = BTreeMap::new();
    history.traced.iter().for_each(|command| by_key.entry(command.key).or_default().push(command));
    let first_miss = |commands: Vec<&TracedCommand>| {
        let writes = commands.iter().filter_map(|command| Some((command.written?, *command))).collect();
        let key = KeyHistory { history, excuses, writes, out_of_reach: RefCell::default() };
        commands.iter().find_map(|command| key.unexcused_miss(command))
    };
    by_key.into_values().filter_map(first_miss).collect()
}

struct KeyHistory<'a> {
    history: &'a RedisHistory,
    excuses: &'a Excuses,
    writes: BTreeMap<Token, &'a TracedCommand>,
    /// The results of `may_miss` for pairs of writes. After a long network partition, every command asks about the same pairs.
    out_of_reach: RefCell<BTreeMap<(Token, Token), bool>>,
}

impl KeyHistory<'_> {
    fn unexcused_miss(&self, command: &TracedCommand) -> Option<String> {
        let seen = command.seen.as_ref()?;
        let mut missed =
            self.writes.iter().filter(|(token, write)| !seen.contains(token) && must_see(command, write));
        let (&token, _) = missed.find(|(token, _)| !self.is_excused(command, seen, **token))?;
        Some(self.describe(command, seen, token))
    }

    fn is_excused(&self, command: &TracedCommand, seen: &BTreeSet<Token>, missed: Token) -> bool {
        let write = self.writes[&missed];
        let were_apart = |rival: Token| {
            self.writes
                .get(&rival)
                .is_some_and(|other| self.may_miss(other, missed) || self.may_miss(write, rival))
        };
        let excuse = |exemption, applies| self.excuses.grant(exemption, applies);
        excuse(Exemption::OutOfReach, self.may_miss(command, missed))
            || excuse(Exemption::AcrossOneWayCut, self.came_later_across_a_cut(command, missed))
            || match command.key.kind {
                KeyKind::Log => excuse(Exemption::ConflictWhileApart, rivals(seen, write).any(were_apart)),
                KeyKind::Register => seen.last().is_some_and(|&last| {
                    excuse(
                        Exemption::LateWrite,
                        self.writes.get(&last).is_some_and(|set| set.operation.has_failed()),
                    ) || excuse(Exemption::ConflictWhileApart, were_apart(last))
                        || excuse(Exemption::ClockSkew, self.may_lose_by_timestamp(write, last))
                }),
                KeyKind::Set | KeyKind::List => {
                    excuse(Exemption::ConflictWhileApart, command.written.is_some_and(were_apart))
                }
            }
    }

    /// Whether a write was first stored after the command began, at a running node that the command's door could not reach. A one-way cut
    /// lets its copies arrive, but the command may have read before that, at another primary.
    fn came_later_across_a_cut(&self, command: &TracedCommand, token: Token) -> bool {
        let (truth, relays) = (&self.history.truth, relays(self.history, command));
        let is_cut_off = |copy: &StoredCopy| {
            Reach::new(truth, &relays, command.door, copy.span.start)
                .is_some_and(|reach| reach.is_cut_from(copy.host))
        };
        !self.history.is_strict()
            && self
                .first_copy(token)
                .filter(|copy| copy.span.start > command.operation.invoked)
                .is_some_and(is_cut_off)
    }

    /// Whether clock skew may rank a SET below an older one that it could not reach. A value that merely begins with the older token is
    /// no copy of that write, since it has neither its dot nor its timestamp.
    fn may_lose_by_timestamp(&self, set: &TracedCommand, older: Token) -> bool {
        let is_within_skew = |older: &&TracedCommand| {
            set.operation.invoked.saturating_sub(older.operation.returned) <= self.history.stamp_skew_us
        };
        self.writes.get(&older).is_some_and(is_within_skew)
            && self.may_miss_copies(set, older, |copy| !copy.is_prefix)
    }

    /// Whether a write was out of a command's reach while the command ran.
    fn may_miss(&self, command: &TracedCommand, token: Token) -> bool {
        let decide = || self.may_miss_copies(command, token, |_| true);
        let Some(written) = command.written else { return decide() };
        *self.out_of_reach.borrow_mut().entry((written, token)).or_insert_with(decide)
    }

    fn may_miss_copies(
        &self,
        command: &TracedCommand,
        token: Token,
        counts: fn(&StoredCopy) -> bool,
    ) -> bool {
        let (truth, relays) = (&self.history.truth, relays(self.history, command));
        let write = &self.writes[&token].operation;
        let copies: Vec<_> =
            truth.copies.get(&token).into_iter().flatten().filter(|copy| counts(copy)).collect();
        let merges = matches!(command.key.kind, KeyKind::Set | KeyKind::List);
        // A command that waits for a failover runs long after it was sent.
        let own_copy = command.written.and_then(|written| self.first_copy(written));
        let ran = own_copy.map_or(command.operation.invoked, |copy| copy.span.start);
        let stored_before = copies.iter().filter(|copy| copy.span.start < ran).count();
        let completed = match self.first_copy(token) {
            Some(copy) if write.has_failed() => copy.span.start,
            // Its reply may wait until a network partition has healed. A string must have had its quorum before, or else get an error.
            Some(_) if stored_before >= if merges { 1 } else { 2 } => {
                write.returned.min(command.operation.returned)
            }
            _ => write.returned,
        };
        // A command that failed may have lost touch with its door, so it is judged from the node that wrote it first.
        let writer = command.written.and_then(|written| truth.first_writers.get(&written));
        let (node, ended) = match writer.zip(own_copy) {
            Some((&writer, _)) if command.operation.has_failed() => (writer, ran),
            _ => (command.door, command.operation.returned),
        };
        !self.history.is_strict()
            && write.invoked <= ended
            && was_out_of_reach(truth, &relays, node, command.operation.invoked..ended, &copies, completed)
    }

    fn first_copy(&self, token: Token) -> Option<&StoredCopy> {
        self.history.truth.copies.get(&token)?.first()
    }

    fn describe(&self, command: &TracedCommand, seen: &BTreeSet<Token>, missed: Token) -> String {
        let write = self.writes[&missed];
        let at = command.operation.invoked.max(write.operation.returned);
        let line = |command: &TracedCommand| {
            let copies =
                command.written.map(|token| copies_at(&self.history.truth, token, at)).unwrap_or_default();
            let copies = copies.into_iter().map(|copy| {
                let role = if copy.is_hint { "hint" } else { "home" };
                format!("; {role} {} since {:.3}", name(copy.host), copy.span.start as f64 / 1e3)
            });
            summary(command) + &copies.collect::<String>()
        };
        let mut text = format!(
            "a command on {} missed the acknowledged write {missed} without an excuse:\n  missed:  {}\n  command: {}",
            command.key.name(),
            line(write),
            summary(command)
        );
        let rival = rivals(seen, write).find(|rival| Some(*rival) != command.written);
        if let Some(rival) = rival.and_then(|rival| self.writes.get(&rival)) {
            text += &format!("\n  it saw:  {}", line(rival));
        }
        text
    }
}

/// Whether a command must see a write: one that was acknowledged before the command began, or one that was acknowledged first and has not
/// seen the command's own write.
fn must_see(command: &TracedCommand, write: &TracedCommand) -> bool {
    let is_unseen =
        command.written.zip(write.seen.as_ref()).is_some_and(|(token, seen)| !seen.contains(&token));
    let deadline = if is_unseen { command.operation.returned } else { command.operation.invoked };
    !write.operation.has_failed() && write.operation.returned < deadline
}

/// Returns the writes in `seen` that `write` has not built on.
fn rivals(seen: &BTreeSet<Token>, write: &TracedCommand) -> impl Iterator<Item = Token> {
    seen.iter().copied().filter(|token| write.seen.as_ref().is_some_and(|base| !base.contains(token)))
}

/// Describes a command without its value, which is long.
pub(super) fn summary(command: &TracedCommand) -> String {
    let TracedCommand { operation, door, written, .. } = command;
    format!(
        "{}{} at {}, {:.3} to {:.3} ms, {}",
        operation.request.commands()[0][..2].join(" "),
        written.map_or(String::new(), |token| format!(" {token}")),
        name(*door),
        operation.invoked as f64 / 1e3,
        operation.returned as f64 / 1e3,
        if operation.has_failed() { operation.replies[0].to_string() } else { "ok".to_owned() }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::truth::{Component, FOREVER};
    use gramme_check::redis::{Operation, Reply, Request};

    fn check(history: &RedisHistory) -> Vec<String> {
        super::check(history, &Excuses::default())
    }

    /// Returns the copy that a home has from this time on.
    fn copy_at(host: usize, from: u64) -> StoredCopy {
        StoredCopy { host, is_hint: false, is_prefix: false, span: from..FOREVER, rotted: None }
    }

    const SECOND: u64 = 1_000_000;
    const ISOLATED: [Component; 3] = [Component::Link(0, 1), Component::Link(0, 2), Component::Link(3, 0)];

    /// Counts the violations among four hosts. Write 0 is on hosts 1 and 2 from second 1 on, and the outages last from second 2 to 4. Each
    /// command goes to host 0, and is given as its time, its write, and what it saw.
    fn violations(kind: KeyKind, out: &[Component], commands: &[(u64, Option<u32>, &[u32])]) -> usize {
        check(&history(kind, out, commands)).len()
    }

    fn history(kind: KeyKind, out: &[Component], commands: &[(u64, Option<u32>, &[u32])]) -> RedisHistory {
        let mut history = RedisHistory { hosts: 4, ..RedisHistory::default() };
        out.iter().for_each(|&component| history.truth.add_outage(component, 2 * SECOND..4 * SECOND));
        let copies = vec![copy_at(1, SECOND), StoredCopy { is_hint: true, ..copy_at(2, SECOND) }];
        history.truth.copies.insert(Token(0), copies);
        // It reaches host 0 just after the outages.
        history.truth.copies.entry(Token(0)).or_default().push(copy_at(0, 4 * SECOND + 50));
        for &(invoked, written, seen) in [(SECOND, Some(0), &[0][..])].iter().chain(commands) {
            let request = Request::Command(vec!["GET".into(), "k".into()]);
            history.traced.push(TracedCommand {
                key: TracedKey { kind, number: 0 },
                door: 0,
                outsiders: Vec::new(),
                written: written.map(Token),
                seen: Some(seen.iter().copied().map(Token).collect()),
                operation: Operation {
                    client: 0,
                    invoked,
                    returned: invoked + 10,
                    request,
                    replies: vec![Reply::ok()],
                },
                failure: None,
            });
        }
        history
    }

    #[test]
    fn a_stale_read_is_excused_only_while_every_copy_is_out_of_reach() {
        let stale_read = |out: &[Component], at| violations(KeyKind::Log, out, &[(at, None, &[])]);
        assert_eq!(stale_read(&ISOLATED, 3 * SECOND), 0);
        assert_eq!(stale_read(&ISOLATED, 4 * SECOND + 100), 0, "the links are not yet known to be back");
        assert_eq!(stale_read(&ISOLATED, 5 * SECOND), 1, "the links are back");
        assert_eq!(stale_read(&ISOLATED[..2], 3 * SECOND), 1, "host 3 can relay");
        assert_eq!(stale_read(&[Component::Process(1)], 3 * SECOND), 1, "host 2 has a hint");
        assert_eq!(stale_read(&[Component::Process(1), Component::Process(2)], 3 * SECOND), 0);
        assert_eq!(
            stale_read(&[Component::Process(0)], 4 * SECOND - 5),
            1,
            "a returning node waits for its links"
        );
    }

    #[test]
    fn a_host_that_is_no_member_is_no_relay() {
        let mut history = history(KeyKind::Log, &ISOLATED[..2], &[(3 * SECOND, None, &[])]);
        assert_eq!(check(&history).len(), 1);
        history.traced[1].outsiders = vec![3];
        assert_eq!(check(&history).len(), 0);
    }

    #[test]
    fn only_a_string_may_lose_a_write_to_an_excused_conflict() {
        let commands = [(3 * SECOND, Some(1), &[1][..]), (9 * SECOND, None, &[1])];
        assert_eq!(violations(KeyKind::Log, &ISOLATED, &commands), 0);
        assert_eq!(violations(KeyKind::Set, &ISOLATED, &commands), 1);
    }

    #[test]
    fn a_late_reply_takes_no_excuse_from_a_command_that_has_missed_the_write_meanwhile() {
        let late_reply = |kind, out: &[Component], copies| {
            let mut history = history(kind, out, &[(3 * SECOND, Some(1), &[1])]);
            history.traced[0].operation.returned = 5 * SECOND;
            history.traced[0].door = 1;
            history.truth.copies.entry(Token(0)).or_default().drain(copies..2);
            history.truth.copies.insert(Token(1), vec![copy_at(3, 3 * SECOND + 5)]);
            check(&history).len()
        };
        assert_eq!(late_reply(KeyKind::Set, &ISOLATED, 1), 0);
        assert_eq!(late_reply(KeyKind::Set, &ISOLATED[..2], 1), 1, "host 3 can relay");
        assert_eq!(late_reply(KeyKind::Log, &ISOLATED, 2), 0);
        assert_eq!(late_reply(KeyKind::Log, &ISOLATED, 1), 1, "it had no quorum");
    }

    #[test]
    fn a_string_with_a_late_reply_needs_its_quorum_before_the_command_that_missed_it_has_run() {
        let quorum_at = |at| {
            let mut history = history(KeyKind::Log, &ISOLATED, &[(3 * SECOND, Some(1), &[1])]);
            (history.traced[0].operation.returned, history.traced[0].door) = (5 * SECOND, 1);
            history.truth.copies.entry(Token(0)).or_default()[1].span.start = at;
            history.truth.copies.insert(Token(1), vec![copy_at(3, 3 * SECOND + 5)]);
            check(&history).len()
        };
        assert_eq!((quorum_at(3 * SECOND + 4), quorum_at(3 * SECOND + 6)), (0, 1));
    }

    #[test]
    fn a_set_may_lose_to_an_older_one_only_if_that_was_out_of_reach_and_within_the_clock_skew() {
        let with_local_copy = |is_prefix, stamp_skew_us| {
            let commands = [(3 * SECOND, Some(1), &[0, 1][..]), (9 * SECOND, None, &[0])];
            let mut history = history(KeyKind::Register, &ISOLATED, &commands);
            history.stamp_skew_us = stamp_skew_us;
            let copy = StoredCopy { is_hint: true, is_prefix, ..copy_at(0, 2 * SECOND) };
            history.truth.copies.entry(Token(0)).or_default().push(copy);
            check(&history).len()
        };
        assert_eq!(with_local_copy(true, 3 * SECOND), 0);
        assert_eq!(with_local_copy(false, 3 * SECOND), 1, "the write itself was in reach");
        assert_eq!(with_local_copy(true, SECOND), 1, "the later timestamp must win");
    }

    #[test]
    fn a_slow_write_may_miss_a_later_one_from_across_a_one_way_cut() {
        let slow_write = |out: &[Component]| {
            let mut history = history(
                KeyKind::Set,
                out,
                &[(3 * SECOND, Some(1), &[0, 1]), (3 * SECOND + 5, Some(2), &[0, 2])],
            );
            (history.traced[1].operation.returned, history.traced[2].door) = (5 * SECOND, 1);
            let copy = |host| copy_at(host, 3 * SECOND + 9);
            history.truth.copies.insert(Token(2), vec![copy(1), copy(0)]);
            check(&history).len()
        };
        assert_eq!((slow_write(&ISOLATED), slow_write(&ISOLATED[..2])), (0, 1));
    }

    #[test]
    fn of_two_concurrent_writes_one_must_see_the_other() {
        assert_eq!(violations(KeyKind::Set, &[], &[(SECOND + 5, Some(1), &[1])]), 1);
        assert_eq!(violations(KeyKind::Set, &[], &[(SECOND + 5, Some(1), &[0, 1])]), 0);
    }
}
