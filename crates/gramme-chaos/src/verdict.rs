//! The verdict on a round, a scenario or a whole run, with its reasons. The grade *broken* is only for the guarantees to clients: no
//! acknowledged write is lost, no replaced value comes back, no write takes effect late, and no request fails. Any other problem except a
//! crash counts as *slow*, which may be the machine's fault.

use gramme_cli::failure::Failure;
use gramme_cli::output::print_text;
use std::fmt;

/// How well a run went, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Grade {
    /// All went as it should.
    #[default]
    Kept,
    /// Every guarantee held, but something took too long, or too little happened.
    Slow,
    /// A node exited unexpectedly.
    Crashed,
    Broken,
}

/// A grade, with the reasons for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) grade: Grade,
    pub(super) reasons: Vec<String>,
}

impl Grade {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Grade::Kept => "kept",
            Grade::Slow => "slow",
            Grade::Crashed => "CRASHED",
            Grade::Broken => "BROKEN",
        }
    }

    /// Returns the command's error message for this grade; `None` if the run passed.
    pub(super) fn failure(self) -> Option<&'static str> {
        match self {
            Grade::Kept => None,
            Grade::Slow => Some("every promise was kept, but not all of it was in time"),
            Grade::Crashed => Some("a node ended by itself"),
            Grade::Broken => Some("a promise was broken"),
        }
    }
}

impl Verdict {
    /// Adds a reason, if it applies. Only the reasons for the worst grade are kept.
    pub(super) fn add(&mut self, applies: bool, grade: Grade, reason: impl Into<String>) {
        if !applies || grade < self.grade {
            return;
        }
        if grade > self.grade {
            (self.grade, self.reasons) = (grade, Vec::new());
        }
        self.reasons.push(reason.into());
    }

    /// Prints the verdict as the last line of a scenario's report. `kept` says what held, if all went well.
    pub(super) fn conclude(&self, kept: &str) -> Result<Grade, Failure> {
        print_text(&if self.grade == Grade::Kept { format!("KEPT: {kept}") } else { self.to_string() })?;
        Ok(self.grade)
    }

    /// Returns the verdict on a run of several rounds. `total` includes what was broken in any round or at the end.
    pub(super) fn overall(total: Verdict, rounds: &[Verdict]) -> Verdict {
        if total.grade == Grade::Broken {
            return total;
        }
        let mut overall = Verdict::default();
        for (at, round) in rounds.iter().enumerate() {
            for reason in &round.reasons {
                overall.add(true, round.grade, format!("round {}: {reason}", at + 1));
            }
        }
        overall
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.grade.as_str())?;
        if self.reasons.is_empty() { Ok(()) } else { write!(f, ": {}", self.reasons.join("; ")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(reasons: &[(Grade, &str)]) -> Verdict {
        let mut verdict = Verdict::default();
        reasons.iter().for_each(|(grade, reason)| verdict.add(true, *grade, *reason));
        verdict
    }

    #[test]
    fn only_the_reasons_for_the_worst_grade_are_told() {
        assert_eq!(verdict(&[]).to_string(), "kept");
        let slow = [(Grade::Slow, "a"), (Grade::Slow, "b")];
        assert_eq!(verdict(&slow).to_string(), "slow: a; b");
        let broken = verdict(&[slow[0], (Grade::Broken, "1 write was lost"), slow[1]]);
        assert_eq!(broken.to_string(), "BROKEN: 1 write was lost");
    }

    #[test]
    fn a_run_is_as_good_as_its_worst_round_and_names_it() {
        let (kept, slow) = (Verdict::default(), verdict(&[(Grade::Slow, "too long")]));
        let overall = Verdict::overall(slow.clone(), &[kept.clone(), slow.clone()]);
        assert_eq!(overall.to_string(), "slow: round 2: too long");
        let broken = verdict(&[(Grade::Broken, "1 write was lost")]);
        assert_eq!(Verdict::overall(broken.clone(), &[kept, slow]), broken, "it was seen only at the end");
    }
}
