//! Chooses the state that a user means.
//!
//! Invariant: no choice passes over a loss, a gap or damage. The refusal names the states that come into question, and the user consents
//! by naming one exactly.

use super::{Kind, Timeline};
use crate::dir::BackupDir;
use crate::times::{CLOCK_SKEW_MS, UserTime};
use gramme_cli::failure::Failure;
use gramme_core::history::WriteHistory;
use gramme_text::time::parse_iso;

/// What a restore does to the keys that the cluster has.
#[derive(Clone, Copy)]
pub(crate) enum Effect<'k> {
    /// It only adds what is lost. The cluster has these writes, as far as is known.
    Merges(Option<&'k WriteHistory>),
    /// It could replace newer values with older ones.
    Writes,
}

impl Timeline {
    /// Returns the state with this backup name, or exactly this time.
    pub(crate) fn named(&self, text: &str, time_ms: Option<u64>) -> Option<usize> {
        let (mut all, time_ms) = (0..self.states.len(), time_ms.or_else(|| parse_iso(text)));
        let by_name = all.clone().find(|&state| self.backup(state).name == text);
        by_name
            .or_else(|| all.rfind(|&state| self.is_snapshot(state) && Some(self.time_ms(state)) == time_ms))
    }

    /// Returns the newest state, or the last before a loss that no restore has made up for. `None` if there is no state at all.
    pub(crate) fn newest(&self, dir: &BackupDir, effect: Effect<'_>) -> Result<Option<usize>, Failure> {
        let Some(newest) = self.states.len().checked_sub(1) else { return Ok(None) };
        self.sound(newest, BACKUP)?;
        let has =
            |writes: &WriteHistory| matches!(effect, Effect::Merges(Some(known)) if known.covers(writes));
        let lost = self.losses(newest).into_iter().filter(|(_, loss)| !has(&loss.writes));
        let mut wanted = Vec::from_iter(lost.map(|(state, _)| state));
        if wanted.is_empty() || !has(&self.history(dir, newest)?.held) {
            wanted.push(newest);
        }
        wanted.dedup();
        match (&wanted[..], effect) {
            (&[first, ..], _) if self.last_sound(first).is_none() => Err(Failure::failed(format!(
                "the cluster has lost data, and no state from before that is sound ({}): to do without that data, pass {BACKUP}{}",
                self.problem(first).unwrap_or_default(),
                self.label(newest)
            ))),
            (&[only], _) => self.sound(only, BACKUP).map(Some),
            (_, Effect::Merges(Some(_))) => Err(Failure::failed(format!(
                "the cluster has lost data more than once, so no one state has it all: restore each in turn, with {}. An older state also has the keys that were deleted after it",
                self.flags(&wanted, BACKUP).join(" and then ")
            ))),
            _ => Err(Failure::failed(format!(
                "the cluster has lost data, which the newest state lacks: choose a state from before the loss or the newest, with {}",
                self.flags(&wanted, BACKUP).join(" or ")
            ))),
        }
    }

    /// Whether the cluster has lost data after this state.
    pub(crate) fn is_before_loss(&self, state: usize) -> bool {
        self.losses(self.states.len() - 1).iter().any(|&(last, _)| last == state)
    }

    /// Returns the state that `at` names, or else the last snapshot up to then. `flag` comes before a state in the advice.
    pub(crate) fn at(&self, dir: &BackupDir, at: &UserTime, flag: &str) -> Result<usize, Failure> {
        if let Some(named) = self.exactly(dir, at)? {
            return self.sound(named, flag);
        }
        let dated = Vec::from_iter((0..self.states.len()).filter(|&state| self.is_snapshot(state)));
        let is_future = |state: usize| self.time_ms(state) > at.now_ms + CLOCK_SKEW_MS;
        let past = Vec::from_iter(dated.iter().copied().filter(|&state| !is_future(state)));
        let is_due = |state: &usize| self.time_ms(*state) <= at.ms;
        let mut last_due = Vec::from_iter(
            past.windows(2).filter(|pair| is_due(&pair[0]) && !is_due(&pair[1])).map(|pair| pair[0]),
        );
        last_due.extend(past.last().copied().filter(is_due));
        let Some(&state) = last_due.last() else { return Err(self.nothing_before(dir, at, &dated)) };
        // Where a clock has jumped, the times do not tell which state was the last.
        last_due.extend(
            past.iter()
                .rfind(|&&earlier| {
                    earlier < state && self.time_ms(earlier) > self.time_ms(state) + CLOCK_SKEW_MS
                })
                .filter(|earlier| is_due(earlier)),
        );
        last_due.extend(dated.iter().find(|&&later| later > state).filter(|&&next| is_future(next)));
        if last_due.len() > 1 {
            last_due.sort_unstable();
            last_due.dedup();
            let (time, flags) = (at.show(at.ms), self.flags(&last_due, flag).join(" or "));
            return Err(Failure::failed(format!(
                "a clock was wrong, so it is unknown which state was the last before {time}: choose {flags}"
            )));
        }
        let may_be_due =
            |later: &usize| matches!(self.states[*later].kind, Kind::CutOff(since_ms) if since_ms < at.ms);
        if let Some(cut_off) = (state + 1..self.states.len()).find(may_be_due) {
            return Err(self.refusal(cut_off, state, flag));
        }
        self.sound(state, flag)?;
        match self.losses(state).last() {
            None => Ok(state),
            Some(&(before, _)) => Err(Failure::failed(format!(
                "the cluster had lost data by {}: choose the last state before the loss, or the one without that data, with {}",
                at.show(at.ms),
                self.flags(&[before, state], flag).join(" or ")
            ))),
        }
    }

    /// Returns the state that `to` names, or else the first snapshot from then on. It must come after the state `from`.
    pub(crate) fn end_of_window(
        &self,
        dir: &BackupDir,
        from: usize,
        to: &UserTime,
    ) -> Result<usize, Failure> {
        let flag = format!("--undo {}..", self.label(from));
        let named = self.exactly(dir, to)?;
        let first_due = || {
            (from + 1..self.states.len())
                .find(|&state| self.is_snapshot(state) && self.time_ms(state) >= to.ms)
        };
        let Some(state) = named.or_else(first_due) else {
            return Err(Failure::missing(format!(
                "there is no restore point since {}: wait for the next one, or create a backup",
                to.show(to.ms)
            )));
        };
        if state <= from {
            return Err(Failure::usage("the window of --undo must end after it begins"));
        }
        self.sound(state, &flag)?;
        match self.losses(state).last().filter(|&&(before, _)| before >= from && named.is_none()) {
            None => Ok(state),
            Some(&(before, _)) => Err(Failure::failed(format!(
                "the cluster has lost data within that window: end it before the loss or after it, with {}",
                self.flags(&[before, state], &flag).join(" or ")
            ))),
        }
    }

    /// Returns a state unless it cannot be restored.
    pub(crate) fn sound(&self, state: usize, flag: &str) -> Result<usize, Failure> {
        if self.problem(state).is_none() { Ok(state) } else { Err(self.refusal(state, state, flag)) }
    }

    /// Returns the state that a time names exactly. Only then may it lie in the future, or be a backup's name with a number.
    fn exactly(&self, dir: &BackupDir, at: &UserTime) -> Result<Option<usize>, Failure> {
        let named = self.named(&at.text, at.has_milliseconds().then_some(at.ms));
        match named {
            None if at.is_only_a_name() => Err(dir.no_such_backup(&at.text)),
            None => at.check_past().map(|()| None).map_err(Failure::usage),
            named => Ok(named),
        }
    }

    /// Explains why a state cannot be restored, and offers the last sound one up to `latest`.
    fn refusal(&self, state: usize, latest: usize, flag: &str) -> Failure {
        let sound = self.last_sound(latest);
        let mut advice = sound.map_or_else(
            || "no earlier state is sound".to_owned(),
            |sound| format!("to take the last sound state before that, pass {flag}{}", self.label(sound)),
        );
        let losses = sound.map(|sound| self.losses(sound)).unwrap_or_default();
        if let Some(before) = losses.last().and_then(|&(before, _)| self.last_sound(before)) {
            advice +=
                &format!(", or {flag}{} for the last before the cluster has lost data", self.label(before));
        }
        let (name, problem) = (&self.backup(state).name, self.problem(state).unwrap_or_default());
        Failure::failed(format!("backup {name} is damaged ({problem}): {advice}"))
    }

    fn last_sound(&self, latest: usize) -> Option<usize> {
        (0..=latest).rfind(|&state| self.problem(state).is_none())
    }

    /// Returns the arguments that choose these states, or the last sound ones before them.
    fn flags(&self, states: &[usize], flag: &str) -> Vec<String> {
        let sound = states.iter().filter_map(|&state| self.last_sound(state));
        sound.map(|state| format!("{flag}{}", self.label(state))).collect()
    }

    fn nothing_before(&self, dir: &BackupDir, at: &UserTime, snapshots: &[usize]) -> Failure {
        let advice = match snapshots.iter().find(|&&state| self.problem(state).is_none()) {
            Some(&first) => format!("the oldest is that of {}", at.show(self.time_ms(first))),
            None => "no backup there is a complete snapshot, so choose one with --backup".to_owned(),
        };
        let (dir, time) = (dir.storage.location(), at.show(at.ms));
        Failure::missing(format!("{dir} has no restore point up to {time}: {advice}"))
    }

    /// Returns how far a state is from a time that the user has given, unless that names it.
    pub(crate) fn distance_ms(&self, state: usize, time: &UserTime) -> u64 {
        if self.backup(state).name == time.text { 0 } else { self.time_ms(state).abs_diff(time.ms) }
    }
}

pub(crate) const BACKUP: &str = "--backup ";
pub(crate) const AT: &str = "--at ";
