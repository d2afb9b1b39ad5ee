//! Blocking commands, which wait until another client adds to a list or sorted set. In a transaction or script they do not wait.

use super::collections::change;
use super::lists::{End, lmove, lmpop, pop_first, rpoplpush};
use super::sorted_sets::{pop, zmpop};
use crate::action::Action;
use bytes::Bytes;
use gramme_wire::resp::Reply;
use std::time::Duration;

/// `BLPOP` and `BRPOP key [key...] timeout`: returns the key and the item.
pub(crate) fn blpop(args: &[Bytes]) -> Result<Action, Reply> {
    first_item(args, End::Left)
}

pub(crate) fn brpop(args: &[Bytes]) -> Result<Action, Reply> {
    first_item(args, End::Right)
}

fn first_item(args: &[Bytes], end: End) -> Result<Action, Reply> {
    let (keys, timeout) = split_last_timeout(args)?;
    let keys = keys[1..].to_vec();
    let pop = change(move |draft| {
        let popped = pop_first(draft, 0..keys.len(), end, 1)?;
        let pair = |(at, items): (usize, Vec<Bytes>)| {
            let items = items.into_iter().map(Reply::Value);
            Reply::Array(std::iter::once(Reply::Value(keys[at].clone())).chain(items).collect())
        };
        Ok(popped.map_or(Reply::NoArray, pair))
    });
    Ok(Action::Wait(timeout, Box::new(pop)))
}

/// `BLMPOP timeout numkeys key [key...] LEFT|RIGHT [COUNT count]`.
pub(crate) fn blmpop(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, timeout) = split_first_timeout(args)?;
    Ok(Action::Wait(timeout, Box::new(lmpop(&rest)?)))
}

/// `BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout`.
pub(crate) fn blmove(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, timeout) = split_last_timeout(args)?;
    Ok(Action::Wait(timeout, Box::new(lmove(rest)?)))
}

/// `BRPOPLPUSH source destination timeout`.
pub(crate) fn brpoplpush(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, timeout) = split_last_timeout(args)?;
    Ok(Action::Wait(timeout, Box::new(rpoplpush(rest)?)))
}

/// `BZPOPMIN` and `BZPOPMAX key [key...] timeout`: returns the key, the member and its score.
pub(crate) fn bzpopmin(args: &[Bytes]) -> Result<Action, Reply> {
    first_member(args, false)
}

pub(crate) fn bzpopmax(args: &[Bytes]) -> Result<Action, Reply> {
    first_member(args, true)
}

fn first_member(args: &[Bytes], highest: bool) -> Result<Action, Reply> {
    let (keys, timeout) = split_last_timeout(args)?;
    let keys = keys[1..].to_vec();
    let pop = change(move |draft| {
        for (at, key) in keys.iter().enumerate() {
            if let Some((name, score)) = pop(draft, at, 1, highest)?.pop() {
                let all = vec![Reply::Value(key.clone()), Reply::Value(name), Reply::Double(score)];
                return Ok(Reply::Array(all));
            }
        }
        Ok(Reply::NoArray)
    });
    Ok(Action::Wait(timeout, Box::new(pop)))
}

/// `BZMPOP timeout numkeys key [key...] MIN|MAX [COUNT count]`.
pub(crate) fn bzmpop(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, timeout) = split_first_timeout(args)?;
    Ok(Action::Wait(timeout, Box::new(zmpop(&rest)?)))
}

type Timeout = Option<Duration>;

fn split_last_timeout(args: &[Bytes]) -> Result<(&[Bytes], Timeout), Reply> {
    let (timeout, rest) = args.split_last().ok_or_else(|| Reply::err("syntax error"))?;
    Ok((rest, parse_timeout(timeout)?))
}

fn split_first_timeout(args: &[Bytes]) -> Result<(Vec<Bytes>, Timeout), Reply> {
    Ok(([&args[..1], &args[2..]].concat(), parse_timeout(&args[1])?))
}

/// Parses a timeout in seconds. 0 means forever.
fn parse_timeout(text: &[u8]) -> Result<Timeout, Reply> {
    let number = |text: &str| match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(|seconds| seconds as f64),
        None => text.parse::<f64>().ok(),
    };
    let seconds = std::str::from_utf8(text).ok().and_then(number).filter(|seconds| !seconds.is_nan());
    let seconds = seconds.ok_or_else(|| Reply::err("timeout is not a float or out of range"))?;
    if seconds < 0.0 {
        return Err(Reply::err("timeout is negative"));
    }
    if seconds > TIMEOUT_SECONDS_MAX {
        return Err(Reply::err("timeout is out of range"));
    }
    // Redis counts whole milliseconds, and rounds up.
    Ok((seconds > 0.0).then_some(Duration::from_secs_f64(seconds).max(Duration::from_millis(1))))
}

/// Redis refuses a timeout whose end, in Unix milliseconds, does not fit into 63 bits.
const TIMEOUT_SECONDS_MAX: f64 = 9.223_37e15;
