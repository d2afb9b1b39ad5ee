//! The doors' sessions, by which the leader recognises a resent run and returns its stored result (`docs/strict-design.md#sessions`).
//!
//! A session has one row for each round with results that its door may still wait for, and always keeps its newest row.

use super::disk::{Damaged, Disk};
use super::pops::{CONFIRMING_ABOVE, taken_by};
use crate::env::Mono;
use crate::store::rows::{self, KIND_SESSION};
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::limits::ROUND_RUNS_MAX;
use gramme_wire::strict::{RowValue, SessionRow, Ticket, WorkResult};
use std::collections::BTreeMap;
use std::time::Duration;

/// The leader's copy of the sessions' rows. The methods that return changed rows assume that their round takes effect.
pub(super) struct Sessions {
    partition: PartitionId,
    open: BTreeMap<u64, Session>,
}

#[derive(Default)]
struct Session {
    floor: u64,
    results: BTreeMap<u64, WorkResult>,
    /// For each row, the index of its entry and the highest number among its results.
    rows: Vec<(u64, u64)>,
    /// By this leader's own clock, so that no other clock can end a session early.
    used_at: Mono,
    /// How often the leader has looked for abandoned pops since its door last sent something.
    silent_checks: u32,
}

#[derive(Debug, PartialEq)]
pub(super) enum Known<'s> {
    NotRun,
    Ran(&'s WorkResult),
    /// A blocking pop has taken elements, and its door has yet to [confirm](super::pops) their delivery.
    Undelivered(&'s WorkResult),
    /// The door no longer waits for this run, which may or may not have taken effect.
    BelowFloor,
    NoSession,
}

type Rows = Vec<(Bytes, Option<Bytes>)>;

impl Sessions {
    pub(super) async fn load(disk: &Disk, now: Mono) -> Result<Sessions, Damaged> {
        let mut sessions = Sessions { partition: disk.group.partition, open: BTreeMap::new() };
        disk.for_each(KIND_SESSION, |row, value| {
            let key = <[u8; 16]>::try_from(&rows::rest(row)[..]).map(u128::from_be_bytes);
            let (key, row) =
                key.ok().zip(SessionRow::decode(value).ok()).ok_or_else(|| disk.damaged(KIND_SESSION))?;
            sessions.open.entry((key >> 64) as u64).or_default().add(key as u64, row, now);
            Ok(())
        })
        .await?;
        Ok(sessions)
    }

    pub(super) fn look_up(&self, ticket: Ticket) -> Known<'_> {
        match self.open.get(&ticket.session) {
            None => Known::NoSession,
            Some(session) if ticket.number < session.floor => Known::BelowFloor,
            Some(session) => match session.results.get(&ticket.number) {
                Some(result) if is_undelivered(ticket.number, result) => Known::Undelivered(result),
                result => result.map_or(Known::NotRun, Known::Ran),
            },
        }
    }

    /// Counts a check, and returns the undelivered pops of the sessions that have been silent for more than `checks_max`.
    pub(super) fn abandoned_pops(&mut self, checks_max: u32) -> Vec<Ticket> {
        self.open
            .values_mut()
            .for_each(|session| session.silent_checks = session.silent_checks.saturating_add(1));
        let silent = self.open.iter().filter(|(_, session)| session.silent_checks > checks_max);
        let pops = silent.flat_map(|(&id, session)| {
            let undelivered =
                session.results.iter().filter(|(number, result)| is_undelivered(**number, result));
            undelivered.map(move |(&number, _)| Ticket { session: id, number, floor: 0 })
        });
        pops.collect()
    }

    /// Whether a session with an undelivered pop has missed a check, but not yet more than `checks_max`.
    pub(super) fn has_pops_to_wait_for(&self, checks_max: u32) -> bool {
        let is_silent = |session: &&Session| (1..=checks_max).contains(&session.silent_checks);
        self.open.values().filter(is_silent).any(Session::has_undelivered_pops)
    }

    /// Copies for how long each session has been idle. `previous` must be of the same term: another leader may have served a door since.
    pub(super) fn copy_idle_times(&mut self, previous: &Sessions) {
        for (id, session) in &mut self.open {
            if let Some(previous) = previous.open.get(id) {
                (session.used_at, session.silent_checks) = (previous.used_at, previous.silent_checks);
            }
        }
    }

    /// Returns the id of the session that the job at this position of a round opens.
    pub(super) fn new_id(index: u64, position: usize) -> u64 {
        index * ROUND_RUNS_MAX as u64 + position as u64
    }

    /// Opens a session in the round with this index.
    pub(super) fn open(&mut self, id: u64, index: u64, now: Mono) -> Rows {
        self.store(id, index, SessionRow::default(), now)
    }

    /// Stores the results of the round with this index.
    pub(super) fn record(&mut self, index: u64, results: Vec<(Ticket, WorkResult)>, now: Mono) -> Rows {
        let mut by_session: BTreeMap<u64, SessionRow> = BTreeMap::new();
        for (ticket, result) in results {
            let row = by_session.entry(ticket.session).or_default();
            row.floor = row.floor.max(ticket.floor);
            row.results.push((ticket.number, result));
        }
        by_session.into_iter().flat_map(|(id, row)| self.store(id, index, row, now)).collect()
    }

    fn store(&mut self, id: u64, index: u64, mut row: SessionRow, now: Mono) -> Rows {
        let (partition, session) = (self.partition, self.open.entry(id).or_default());
        // The leader's own withdrawals have no floor.
        if row.floor > 0 {
            session.silent_checks = 0;
        }
        row.floor = row.floor.max(session.floor);
        let obsolete = session.rows.extract_if(.., |(_, highest)| *highest < row.floor);
        let mut changes: Rows = obsolete.map(|(index, _)| (row_key(partition, id, index), None)).collect();
        changes.push((row_key(partition, id, index), Some(row.encode())));
        session.add(index, row, now);
        changes
    }

    /// Ends the sessions that have been idle for this long, and the least recently used ones beyond the limit.
    pub(super) fn end_idle(&mut self, now: Mono, idle: Duration) -> Rows {
        let may_end = |(_, session): &(&u64, &Session)| !session.has_undelivered_pops();
        let mut by_use: Vec<(Mono, u64)> =
            self.open.iter().filter(may_end).map(|(&id, session)| (session.used_at, id)).collect();
        by_use.sort_unstable();
        let idle_count = by_use.partition_point(|&(used_at, _)| now.since(used_at) >= idle);
        by_use.truncate(idle_count.max(by_use.len().saturating_sub(SESSIONS_MAX)));
        let ended = by_use.into_iter().filter_map(|(_, id)| self.open.remove_entry(&id));
        let rows =
            ended.flat_map(|(id, session)| session.rows.into_iter().map(move |(index, _)| (id, index)));
        rows.map(|(id, index)| (row_key(self.partition, id, index), None)).collect()
    }
}

impl Session {
    fn add(&mut self, index: u64, row: SessionRow, now: Mono) {
        self.rows.push((index, row.results.iter().map(|(number, _)| *number).max().unwrap_or(0)));
        self.results.extend(row.results);
        (self.floor, self.used_at) = (self.floor.max(row.floor), now);
        self.results = self.results.split_off(&self.floor);
    }

    fn has_undelivered_pops(&self) -> bool {
        self.results.iter().any(|(number, result)| is_undelivered(*number, result))
    }
}

fn is_undelivered(number: u64, result: &WorkResult) -> bool {
    number > CONFIRMING_ABOVE && taken_by(result).is_some()
}

fn row_key(partition: PartitionId, session: u64, index: u64) -> Bytes {
    rows::row(partition.0, KIND_SESSION, &[session.to_be_bytes(), index.to_be_bytes()].concat())
}

/// Each shard of each member has one session, and leaves one behind when it restarts.
const SESSIONS_MAX: usize = 64 * gramme_core::limits::MEMBERS_MAX;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Key;
    use gramme_core::collection::Kind;
    use gramme_wire::strict::Output;
    use gramme_wire::transact::{End, Ran, Taken};

    const PARTITION: PartitionId = PartitionId(0x8000);
    const IDLE: Duration = Duration::from_secs(600);
    const POP: u64 = CONFIRMING_ABOVE + 1;

    fn ticket(number: u64, floor: u64) -> Ticket {
        Ticket { session: 5, number, floor }
    }

    fn result(number: u64) -> WorkResult {
        Ok(Output::Number(number))
    }

    fn opened() -> Sessions {
        let mut sessions = Sessions { partition: PARTITION, open: BTreeMap::new() };
        sessions.open(5, 5, Mono(0));
        sessions
    }

    /// Returns the sessions after a blocking pop whose delivery nobody confirms.
    fn with_undelivered_pop() -> Sessions {
        let ran = Ran::new(Vec::new(), End::Complete);
        let key = Key::new("default", b"jobs").expect("the key is valid");
        let elements = vec![("1".into(), "job".into())];
        let popped = Ok(Output::Ran(ran, Some(Taken { key, kind: Kind::List, elements })));
        let mut sessions = opened();
        sessions.record(6, vec![(ticket(POP, POP), popped)], Mono(0));
        sessions
    }

    fn removed(rows: Rows) -> Vec<Bytes> {
        rows.into_iter().filter(|(_, value)| value.is_none()).map(|(row, _)| row).collect()
    }

    #[test]
    fn a_result_stays_until_the_floor_has_passed_it() {
        let mut sessions = opened();
        sessions.record(6, vec![(ticket(2, 1), result(2))], Mono(0));
        assert_eq!(sessions.look_up(ticket(2, 1)), Known::Ran(&result(2)));
        assert_eq!(sessions.look_up(ticket(1, 1)), Known::NotRun, "it was overtaken");
        let rows = sessions.record(7, vec![(ticket(3, 3), result(3))], Mono(0));
        assert_eq!(removed(rows), [row_key(PARTITION, 5, 6)]);
        assert_eq!(
            [1, 2].map(|number| sessions.look_up(ticket(number, 1))),
            [Known::BelowFloor, Known::BelowFloor]
        );
    }

    #[test]
    fn the_wait_for_a_silent_door_goes_on_after_the_sessions_are_loaded_again() {
        let (mut before, mut after) = (with_undelivered_pop(), with_undelivered_pop());
        assert_eq!([before.abandoned_pops(2), before.abandoned_pops(2)], [[], []]);
        after.copy_idle_times(&before);
        assert_eq!(after.abandoned_pops(2), [ticket(POP, 0)]);
    }

    #[test]
    fn loading_the_sessions_again_does_not_keep_an_idle_one_open() {
        let mut after = Sessions { partition: PARTITION, open: BTreeMap::new() };
        after.open(5, 5, Mono(0) + IDLE);
        after.copy_idle_times(&opened());
        assert_eq!(removed(after.end_idle(Mono(0) + IDLE, IDLE)), [row_key(PARTITION, 5, 5)]);
    }

    #[test]
    fn the_leader_waits_for_a_pop_from_the_first_missed_check_until_it_is_abandoned() {
        let mut sessions = with_undelivered_pop();
        let waits = [(); 4].map(|()| {
            let waits = sessions.has_pops_to_wait_for(2);
            sessions.abandoned_pops(2);
            waits
        });
        assert_eq!(waits, [false, true, true, false]);
    }

    #[test]
    fn an_idle_session_ends_with_its_rows() {
        let mut sessions = opened();
        sessions.record(6, vec![(ticket(1, 1), result(1))], Mono(0) + IDLE);
        assert_eq!(sessions.end_idle(Mono(0) + IDLE + IDLE / 2, IDLE), []);
        assert_eq!(removed(sessions.end_idle(Mono(0) + 2 * IDLE, IDLE)), [row_key(PARTITION, 5, 6)]);
        assert_eq!(sessions.look_up(ticket(1, 1)), Known::NoSession);
    }
}
