//! The commands that read or set a key's expiry.

use crate::Expiry;
use crate::action::Action;
use crate::numbers::Clock;
use crate::word;
use bytes::Bytes;
use gramme_wire::resp::Reply;

/// `TTL key`: returns the remaining seconds.
pub(crate) fn ttl(_: &[Bytes]) -> Result<Action, Reply> {
    tell(|at, now| (at.saturating_sub(now) + 500) / 1000)
}

/// `PTTL key`: returns the remaining milliseconds.
pub(crate) fn pttl(_: &[Bytes]) -> Result<Action, Reply> {
    tell(u64::saturating_sub)
}

/// `EXPIRETIME key`: returns when the key expires, in Unix seconds.
pub(crate) fn expiretime(_: &[Bytes]) -> Result<Action, Reply> {
    tell(|at, _| (at + 500) / 1000)
}

/// `PEXPIRETIME key`: returns when the key expires, in Unix milliseconds.
pub(crate) fn pexpiretime(_: &[Bytes]) -> Result<Action, Reply> {
    tell(|at, _| at)
}

/// Replies with `time(expiry, now)`; -2 if the key is missing, and -1 if it never expires.
fn tell(time: fn(u64, u64) -> u64) -> Result<Action, Reply> {
    Ok(Action::look(move |draft| {
        let held = draft.current(0);
        Reply::Integer(match held.expiry() {
            _ if held.sibling().is_none() => -2,
            Expiry::At(at) => time(at, held.now_ms) as i64,
            _ => -1,
        })
    }))
}

/// `EXPIRE key seconds [NX | XX | GT | LT]`.
pub(crate) fn expire(args: &[Bytes]) -> Result<Action, Reply> {
    say("expire", Clock::Ex, args)
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`.
pub(crate) fn pexpire(args: &[Bytes]) -> Result<Action, Reply> {
    say("pexpire", Clock::Px, args)
}

/// `EXPIREAT key unix-time-seconds [NX | XX | GT | LT]`.
pub(crate) fn expireat(args: &[Bytes]) -> Result<Action, Reply> {
    say("expireat", Clock::ExAt, args)
}

/// `PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]`.
pub(crate) fn pexpireat(args: &[Bytes]) -> Result<Action, Reply> {
    say("pexpireat", Clock::PxAt, args)
}

/// Sets the time when a key expires. If that time has passed, the key is deleted, as in Redis.
fn say(command: &str, clock: Clock, args: &[Bytes]) -> Result<Action, Reply> {
    let only = Only::read(&args[3..])?;
    let time = clock.point(command, &args[2])?;
    Ok(Action::change(move |draft| {
        let held = draft.current(0);
        let at = time.after(held.now_ms);
        let until = if let Expiry::At(until) = held.expiry() { Some(until) } else { None };
        let is_set = held.sibling().is_some() && only.allows(until, at);
        if is_set {
            draft.expire(0, Expiry::At(at));
        }
        Reply::Integer(is_set.into())
    }))
}

/// `PERSIST key`.
pub(crate) fn persist(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::change(|draft| {
        let expires = matches!(draft.current(0).expiry(), Expiry::At(_));
        if expires {
            draft.expire(0, Expiry::Never);
        }
        Reply::Integer(expires.into())
    }))
}

/// The conditions under which a command may set a key's expiry.
#[derive(Default)]
struct Only {
    /// NX: the key has no TTL.
    new: bool,
    /// XX: the key has a TTL.
    known: bool,
    /// GT: the new expiry is later than the current one.
    longer: bool,
    /// LT: the new expiry is earlier than the current one.
    shorter: bool,
}

impl Only {
    fn read(args: &[Bytes]) -> Result<Only, Reply> {
        let mut only = Only::default();
        for arg in args {
            let option = match &*word(arg) {
                "nx" => &mut only.new,
                "xx" => &mut only.known,
                "gt" => &mut only.longer,
                "lt" => &mut only.shorter,
                _ => {
                    let option = String::from_utf8_lossy(arg);
                    return Err(Reply::err(format_args!("Unsupported option {option}")));
                }
            };
            *option = true;
        }
        match only {
            Only { new: true, known, longer, shorter } if known || longer || shorter => {
                Err(Reply::err("NX and XX, GT or LT options at the same time are not compatible"))
            }
            Only { longer: true, shorter: true, .. } => {
                Err(Reply::err("GT and LT options at the same time are not compatible"))
            }
            only => Ok(only),
        }
    }

    /// Returns whether a key that expires at `until` (`None` is never) may get the new time `at`.
    fn allows(&self, until: Option<u64>, at: u64) -> bool {
        let fits = |wanted: bool, holds: bool| !wanted || holds;
        fits(self.new, until.is_none())
            && fits(self.known, until.is_some())
            && fits(self.longer, until.is_some_and(|until| at > until))
            && fits(self.shorter, until.is_none_or(|until| at < until))
    }
}
