//! Finds the members that count towards quorums, but cannot make up for the failure of another one.

use super::{Member, State, links};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Weakness {
    Connecting,
    CatchingUp,
    /// Its replies for the damaged rows do not count.
    Damaged,
    /// Requests that had to wait for it would time out.
    TooSlow,
    /// It cannot serve its own clients in time, let alone those of another node.
    Overloaded,
}

impl Weakness {
    /// `timeout` is that of requests.
    pub(super) fn find(member: &Member<'_>, members: &[Member<'_>], timeout: Duration) -> Option<Weakness> {
        let status = member.status.as_ref().ok().filter(|_| member.state.serves())?;
        let is_too_slow = member.described.degraded
            && Duration::from_micros(member.described.p99_us) >= timeout / 2
            || status.node.disk_stall_ms.is_some_and(|ms| Duration::from_millis(ms) >= timeout);
        if member.state == State::CatchingUp {
            Some(Weakness::CatchingUp)
        } else if status.store.damaged_rows > 0 || status.store.damaged_partitions > 0 {
            Some(Weakness::Damaged)
        } else if status.node.overload.is_some() {
            Some(Weakness::Overloaded)
        } else if is_too_slow {
            Some(Weakness::TooSlow)
        } else {
            links::is_connecting(member, members).then_some(Weakness::Connecting)
        }
    }

    /// Says that these members have the weakness.
    pub(super) fn describe(self, names: &[&str]) -> String {
        let (subject, is, has) = match names {
            [name] => ((*name).to_owned(), "is", "has"),
            [one, other] => (format!("{one} and {other}"), "are", "have"),
            _ => (format!("{} nodes", names.len()), "are", "have"),
        };
        match self {
            Weakness::Connecting => format!("{subject} {is} still connecting"),
            Weakness::CatchingUp => format!("{subject} {is} catching up"),
            Weakness::Damaged => format!("{subject} {has} damaged rows"),
            Weakness::TooSlow => format!("{subject} {is} too slow to rely on"),
            Weakness::Overloaded => format!("{subject} {is} overloaded"),
        }
    }
}
