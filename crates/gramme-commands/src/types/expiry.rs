//! The commands that read or set a key's expiry.

use crate::action::Action;
use crate::numbers::ExpiryOption;
use crate::{Expiry, word};
use bytes::Bytes;
use gramme_wire::resp::Reply;

/// `TTL key`: returns the remaining seconds.
pub(crate) fn ttl(_: &[Bytes]) -> Result<Action, Reply> {
    get_expiry(|at, now| (at.saturating_sub(now) + 500) / 1000)
}

/// `PTTL key`: returns the remaining milliseconds.
pub(crate) fn pttl(_: &[Bytes]) -> Result<Action, Reply> {
    get_expiry(u64::saturating_sub)
}

/// `EXPIRETIME key`: returns when the key expires, in Unix seconds.
pub(crate) fn expiretime(_: &[Bytes]) -> Result<Action, Reply> {
    get_expiry(|at, _| (at + 500) / 1000)
}

/// `PEXPIRETIME key`: returns when the key expires, in Unix milliseconds.
pub(crate) fn pexpiretime(_: &[Bytes]) -> Result<Action, Reply> {
    get_expiry(|at, _| at)
}

/// Replies with `time(expiry, now)`; -2 if the key is missing, and -1 if it never expires.
fn get_expiry(time: fn(u64, u64) -> u64) -> Result<Action, Reply> {
    Ok(Action::read_only(move |draft| {
        let current = draft.current(0);
        Reply::Integer(match current.expiry() {
            _ if current.sibling().is_none() => -2,
            Expiry::At(at) => time(at, current.now_ms) as i64,
            _ => -1,
        })
    }))
}

/// `EXPIRE key seconds [NX | XX | GT | LT]`.
pub(crate) fn expire(args: &[Bytes]) -> Result<Action, Reply> {
    set_expiry("expire", ExpiryOption::Ex, args)
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`.
pub(crate) fn pexpire(args: &[Bytes]) -> Result<Action, Reply> {
    set_expiry("pexpire", ExpiryOption::Px, args)
}

/// `EXPIREAT key unix-time-seconds [NX | XX | GT | LT]`.
pub(crate) fn expireat(args: &[Bytes]) -> Result<Action, Reply> {
    set_expiry("expireat", ExpiryOption::ExAt, args)
}

/// `PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]`.
pub(crate) fn pexpireat(args: &[Bytes]) -> Result<Action, Reply> {
    set_expiry("pexpireat", ExpiryOption::PxAt, args)
}

/// Sets the time when a key expires. If that time has passed, the key is deleted, as in Redis.
fn set_expiry(command: &str, option: ExpiryOption, args: &[Bytes]) -> Result<Action, Reply> {
    let condition = Condition::parse(&args[3..])?;
    let time = option.parse_time(command, &args[2])?;
    Ok(Action::change(move |draft| {
        let current = draft.current(0);
        let at = time.resolve(current.now_ms);
        let until = if let Expiry::At(until) = current.expiry() { Some(until) } else { None };
        let is_set = current.sibling().is_some() && condition.allows(until, at);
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
struct Condition {
    /// NX: the key has no TTL.
    nx: bool,
    /// XX: the key has a TTL.
    xx: bool,
    /// GT: the new expiry is later than the current one.
    gt: bool,
    /// LT: the new expiry is earlier than the current one.
    lt: bool,
}

impl Condition {
    fn parse(args: &[Bytes]) -> Result<Condition, Reply> {
        let mut condition = Condition::default();
        for arg in args {
            let option = match &*word(arg) {
                "nx" => &mut condition.nx,
                "xx" => &mut condition.xx,
                "gt" => &mut condition.gt,
                "lt" => &mut condition.lt,
                _ => {
                    let option = String::from_utf8_lossy(arg);
                    return Err(Reply::err(format_args!("Unsupported option {option}")));
                }
            };
            *option = true;
        }
        match condition {
            Condition { nx: true, xx, gt, lt } if xx || gt || lt => {
                Err(Reply::err("NX and XX, GT or LT options at the same time are not compatible"))
            }
            Condition { gt: true, lt: true, .. } => {
                Err(Reply::err("GT and LT options at the same time are not compatible"))
            }
            condition => Ok(condition),
        }
    }

    /// Returns whether a key that expires at `until` (`None` is never) may get the new time `at`.
    fn allows(&self, until: Option<u64>, at: u64) -> bool {
        let fits = |wanted: bool, holds: bool| !wanted || holds;
        fits(self.nx, until.is_none())
            && fits(self.xx, until.is_some())
            && fits(self.gt, until.is_some_and(|until| at > until))
            && fits(self.lt, until.is_none_or(|until| at < until))
    }
}
