//! String commands. Each parses its arguments, and returns the action on its keys.

mod conditions;

pub(crate) use conditions::{delex, digest};

use crate::action::{Action, WRONG_TYPE, value_reply};
use crate::decimal::{Decimal, INFINITE};
use crate::numbers::{ExpiryOption, integer};
use crate::types::collections::parse_count;
use crate::{Access, Draft, Expiry, ReadMode, word};
use bytes::{Bytes, BytesMut};
use conditions::Condition;
use gramme_core::limits::VALUE_BYTES_MAX;
use gramme_wire::Expect;
use gramme_wire::resp::Reply;

/// `GET key`.
pub(crate) fn get(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::Get)
}

/// `MGET key [key...]`.
pub(crate) fn mget(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::read_only(|draft| {
        Reply::Array((0..draft.len()).map(|at| value_reply(draft.current(at))).collect())
    }))
}

/// `STRLEN key`.
pub(crate) fn strlen(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::read_only(|draft| Reply::Integer(draft.current(0).bytes().len() as i64)))
}

/// `GETRANGE key start end`. A negative position counts from the end.
pub(crate) fn getrange(args: &[Bytes]) -> Result<Action, Reply> {
    let (start, end) = (integer(&args[2])?, integer(&args[3])?);
    Ok(Action::read_only(move |draft| {
        let value = draft.current(0).value().cloned().unwrap_or_default();
        let len = value.len() as i64;
        let place = |at: i64| if at < 0 { at.saturating_add(len).max(0) } else { at };
        let (from, to) = (place(start), place(end).min(len - 1));
        let is_empty = from > to || (start < 0 && end < 0 && start > end);
        Reply::Value(if is_empty { Bytes::new() } else { value.slice(from as usize..=to as usize) })
    }))
}

/// `SET key value [NX | XX | condition] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`.
pub(crate) fn set(args: &[Bytes]) -> Result<Action, Reply> {
    let value = args[2].clone();
    let Options { expect, condition, get, keep, persists, time } = Options::parse(&args[3..])?;
    if persists {
        return Err(Reply::err("syntax error"));
    }
    let expiry = match time {
        Some((option, time)) => option.expiry("set", time)?,
        None => Expiry::ByBucket,
    };
    if !get && !keep && condition.is_none() {
        match expect {
            None => return Ok(Action::Set(value, expiry)),
            Some(Expect::Absent) => return Ok(set_new(value, expiry, (Reply::Ok, Reply::Null))),
            _ => {}
        }
    }
    Ok(Action::change(move |draft| {
        let current = draft.current(0);
        let is_expected =
            expect.is_none_or(|expect| current.sibling().is_some() == (expect == Expect::Present));
        let condition = condition.as_ref().filter(|_| is_expected);
        if (get || condition.is_some()) && current.kind().is_some() {
            return Reply::Error(WRONG_TYPE.into());
        }
        let is_allowed = match condition.map(|condition| condition.holds(current.value())) {
            Some(Ok(holds)) => holds,
            Some(Err(error)) => return error,
            None => is_expected,
        };
        let reply = match (get, is_allowed) {
            (true, _) => value_reply(current),
            (false, true) => Reply::Ok,
            (false, false) => Reply::Null,
        };
        let expiry = if keep { current.expiry() } else { expiry };
        if is_allowed {
            draft.set(0, value.clone(), expiry);
        }
        reply
    }))
}

/// Returns whether these options of SET or MSETEX give a TTL, and whether they read the value.
pub(crate) fn expires_and_reads(options: &[Bytes]) -> (bool, bool) {
    Options::parse(options).map_or((false, false), |options| (options.time.is_some(), options.get))
}

/// Sets a key if it is missing. Replies with `done` if it set the key, and with `refused` otherwise.
fn set_new(value: Bytes, expiry: Expiry, (done, refused): (Reply, Reply)) -> Action {
    let run = move |draft: &mut Draft<'_>| {
        if draft.exists(0) {
            return refused.clone();
        }
        draft.set(0, value.clone(), expiry);
        done.clone()
    };
    Action::Run { read_mode: ReadMode::Presence, access: Access::Write, run: Box::new(run) }
}

/// `SETNX key value`.
pub(crate) fn setnx(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(set_new(args[2].clone(), Expiry::ByBucket, (Reply::Integer(1), Reply::Integer(0))))
}

/// `SETEX key seconds value`.
pub(crate) fn setex(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::Set(args[3].clone(), ExpiryOption::Ex.expiry("setex", &args[2])?))
}

/// `PSETEX key milliseconds value`.
pub(crate) fn psetex(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::Set(args[3].clone(), ExpiryOption::Px.expiry("psetex", &args[2])?))
}

/// `MSET key value [key value...]`.
pub(crate) fn mset(args: &[Bytes]) -> Result<Action, Reply> {
    let values = values("mset", args)?;
    let run = move |draft: &mut Draft<'_>| {
        set_all(draft, &values);
        Reply::Ok
    };
    Ok(Action::Run { read_mode: ReadMode::Nothing, access: Access::Write, run: Box::new(run) })
}

/// `MSETNX key value [key value...]`.
pub(crate) fn msetnx(args: &[Bytes]) -> Result<Action, Reply> {
    let values = values("msetnx", args)?;
    let run = move |draft: &mut Draft<'_>| {
        let is_free = !(0..draft.len()).any(|at| draft.exists(at));
        if is_free {
            set_all(draft, &values);
        }
        Reply::Integer(is_free.into())
    };
    Ok(Action::Run { read_mode: ReadMode::Presence, access: Access::Write, run: Box::new(run) })
}

/// `MSETEX numkeys key value [key value...] [NX | XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`: returns whether it has set the keys.
pub(crate) fn msetex(args: &[Bytes]) -> Result<Action, Reply> {
    let count = parse_count(&args[1], 1, "invalid numkeys value")?;
    let (pairs, options) = args[2..]
        .split_at_checked(count.saturating_mul(2))
        .ok_or_else(|| Reply::err("wrong number of key-value pairs"))?;
    let Options { expect, condition: None, get: false, keep, persists: false, time } =
        Options::parse(options)?
    else {
        return Err(Reply::err("syntax error"));
    };
    let expiry = time.map_or(Ok(Expiry::ByBucket), |(option, time)| option.expiry("msetex", time))?;
    let values: Vec<Bytes> = pairs.iter().skip(1).step_by(2).cloned().collect();
    let run = move |draft: &mut Draft<'_>| {
        let is_allowed = expect
            .is_none_or(|expect| (0..draft.len()).all(|at| draft.exists(at) == (expect == Expect::Present)));
        for (at, value) in values.iter().enumerate().filter(|_| is_allowed) {
            let expiry = if keep { draft.current(at).expiry() } else { expiry };
            draft.set(at, value.clone(), expiry);
        }
        Reply::Integer(is_allowed.into())
    };
    let read_mode = match expect {
        _ if keep => ReadMode::Values,
        Some(_) => ReadMode::Presence,
        None => ReadMode::Nothing,
    };
    Ok(Action::Run { read_mode, access: Access::Write, run: Box::new(run) })
}

fn values(command: &str, args: &[Bytes]) -> Result<Vec<Bytes>, Reply> {
    if args.len().is_multiple_of(2) {
        return Err(Reply::err(format_args!("wrong number of arguments for '{command}' command")));
    }
    Ok(args[1..].as_chunks().0.iter().map(|[_, value]| value.clone()).collect())
}

/// If a key is named twice, its last value counts, as in Redis.
fn set_all(draft: &mut Draft<'_>, values: &[Bytes]) {
    for (at, value) in values.iter().enumerate() {
        draft.set(at, value.clone(), Expiry::ByBucket);
    }
}

/// `GETSET key value`.
pub(crate) fn getset(args: &[Bytes]) -> Result<Action, Reply> {
    let value = args[2].clone();
    Ok(Action::change(move |draft| {
        let reply = value_reply(draft.current(0));
        draft.set(0, value.clone(), Expiry::ByBucket);
        reply
    }))
}

/// `GETDEL key`.
pub(crate) fn getdel(_: &[Bytes]) -> Result<Action, Reply> {
    let run = |draft: &mut Draft<'_>| {
        let reply = value_reply(draft.current(0));
        draft.delete(0);
        reply
    };
    Ok(Action::Run { read_mode: ReadMode::Values, access: Access::Delete, run: Box::new(run) })
}

/// `APPEND key value`.
pub(crate) fn append(args: &[Bytes]) -> Result<Action, Reply> {
    let more = args[2].clone();
    Ok(Action::change(move |draft| {
        let value = Bytes::from([draft.current(0).bytes(), &more].concat());
        let len = Reply::Integer(value.len() as i64);
        draft.edit(0, value);
        len
    }))
}

/// `INCR key`.
pub(crate) fn incr(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::Add(1))
}

/// `DECR key`.
pub(crate) fn decr(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::Add(-1))
}

/// `INCRBY key increment`.
pub(crate) fn incrby(args: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::Add(integer(&args[2])?))
}

/// `DECRBY key decrement`.
pub(crate) fn decrby(args: &[Bytes]) -> Result<Action, Reply> {
    let by = integer(&args[2])?.checked_neg();
    by.map(Action::Add).ok_or_else(|| Reply::err("decrement would overflow"))
}

/// `INCRBYFLOAT key increment`.
pub(crate) fn incrbyfloat(args: &[Bytes]) -> Result<Action, Reply> {
    let by = Decimal::parse(&args[2]);
    Ok(Action::change(move |draft| {
        let current =
            draft.current(0).value().map_or(Some(Decimal::default()), |value| Decimal::parse(value));
        let Some((current, by)) = current.zip(by.clone()) else {
            return Reply::err("value is not a valid float");
        };
        let Some(sum) = current.plus(by) else { return Reply::err(INFINITE) };
        let text = Bytes::from(sum.to_string());
        draft.edit(0, text.clone());
        Reply::Value(text)
    }))
}

/// `SETRANGE key offset value`. If the old value ends before the offset, zeros fill the gap.
pub(crate) fn setrange(args: &[Bytes]) -> Result<Action, Reply> {
    let part = args[3].clone();
    let Ok(offset) = usize::try_from(integer(&args[2])?) else {
        return Err(Reply::err("offset is out of range"));
    };
    let end = offset.saturating_add(part.len());
    Ok(Action::change(move |draft| {
        let current = draft.current(0).bytes();
        if part.is_empty() {
            return Reply::Integer(current.len() as i64);
        }
        if end > VALUE_BYTES_MAX {
            let message = "string exceeds maximum allowed size (proto-max-bulk-len)";
            return if end > REDIS_STRING_BYTES_MAX {
                Reply::err(message)
            } else {
                Reply::Unsupported(message.into())
            };
        }
        let mut value = BytesMut::from(current);
        value.resize(value.len().max(end), 0);
        value[offset..end].copy_from_slice(&part);
        let len = Reply::Integer(value.len() as i64);
        draft.edit(0, value.freeze());
        len
    }))
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`.
pub(crate) fn getex(args: &[Bytes]) -> Result<Action, Reply> {
    let expiry = match Options::parse(&args[2..])? {
        Options { expect: None, condition: None, get: false, keep: false, persists, time } => match time {
            // As in Redis, an invalid time is an error only if the key exists.
            Some((option, time)) => option.expiry("getex", time),
            None if persists => Ok(Expiry::Never),
            None => return Ok(Action::Get),
        },
        _ => return Err(Reply::err("syntax error")),
    };
    Ok(Action::change(move |draft| {
        let current = draft.current(0);
        let (reply, is_persistent) = (value_reply(current), current.expiry() == Expiry::Never);
        match &expiry {
            _ if reply == Reply::Null => {}
            Err(refusal) => return refusal.clone(),
            Ok(Expiry::Never) if is_persistent => {}
            Ok(expiry) => draft.expire(0, *expiry),
        }
        reply
    }))
}

/// The options of SET, MSETEX and GETEX, in any order. Repeating an option changes nothing.
#[derive(Default)]
struct Options<'a> {
    expect: Option<Expect>,
    condition: Option<Condition>,
    get: bool,
    keep: bool,
    persists: bool,
    time: Option<(ExpiryOption, &'a Bytes)>,
}

impl<'a> Options<'a> {
    fn parse(args: &'a [Bytes]) -> Result<Options<'a>, Reply> {
        let mut options = Options::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let fits = match &*word(arg) {
                "nx" => {
                    options.expect.replace(Expect::Absent).is_none_or(|earlier| earlier == Expect::Absent)
                }
                "xx" => {
                    options.expect.replace(Expect::Present).is_none_or(|earlier| earlier == Expect::Present)
                }
                "get" => {
                    options.get = true;
                    true
                }
                "keepttl" => {
                    options.keep = true;
                    options.time.is_none()
                }
                "persist" => {
                    options.persists = true;
                    options.time.is_none()
                }
                other => match (ExpiryOption::from_name(other), args.next()) {
                    (Some(option), Some(time)) => {
                        let before = options.time.replace((option, time));
                        !options.keep
                            && !options.persists
                            && before.is_none_or(|(before, _)| before == option)
                    }
                    // As in Redis, NX or XX may follow a condition, but not precede it.
                    (None, Some(operand)) if options.expect.is_none() => Condition::new(other, operand)
                        .is_some_and(|condition| {
                            options
                                .condition
                                .replace(condition.clone())
                                .is_none_or(|before| before.is_same_kind(&condition))
                        }),
                    _ => false,
                },
            };
            if !fits {
                return Err(Reply::err("syntax error"));
            }
        }
        Ok(options)
    }
}

/// The longest string that Redis accepts.
const REDIS_STRING_BYTES_MAX: usize = 512 << 20;
