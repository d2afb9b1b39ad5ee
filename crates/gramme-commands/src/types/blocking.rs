//! Commands that wait until another client has put something into a list or a sorted set. In a transaction or
//! a script they do not wait.

use super::collections::change;
use super::lists::{End, lmove, lmpop, pop_first, rpoplpush};
use super::sorted_sets::{pop, zmpop};
use crate::action::Action;
use bytes::Bytes;
use gramme_wire::resp::Reply;
use std::time::Duration;

/// `BLPOP` and `BRPOP key [key...] timeout`: answers the key and the item.
pub(crate) fn blpop(args: &[Bytes]) -> Result<Action, Reply> {
    first_item(args, End::Left)
}

pub(crate) fn brpop(args: &[Bytes]) -> Result<Action, Reply> {
    first_item(args, End::Right)
}

fn first_item(args: &[Bytes], end: End) -> Result<Action, Reply> {
    let (keys, patience) = last_is_timeout(args)?;
    let keys = keys[1..].to_vec();
    let pop = change(move |draft| {
        let popped = pop_first(draft, 0..keys.len(), end, 1)?;
        let pair = |(at, items): (usize, Vec<Bytes>)| {
            let items = items.into_iter().map(Reply::Value);
            Reply::Array(std::iter::once(Reply::Value(keys[at].clone())).chain(items).collect())
        };
        Ok(popped.map_or(Reply::NoArray, pair))
    });
    Ok(Action::Wait(patience, Box::new(pop)))
}

/// `BLMPOP timeout numkeys key [key...] LEFT|RIGHT [COUNT count]`.
pub(crate) fn blmpop(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, patience) = first_is_timeout(args)?;
    Ok(Action::Wait(patience, Box::new(lmpop(&rest)?)))
}

/// `BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout`.
pub(crate) fn blmove(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, patience) = last_is_timeout(args)?;
    Ok(Action::Wait(patience, Box::new(lmove(rest)?)))
}

/// `BRPOPLPUSH source destination timeout`.
pub(crate) fn brpoplpush(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, patience) = last_is_timeout(args)?;
    Ok(Action::Wait(patience, Box::new(rpoplpush(rest)?)))
}

/// `BZPOPMIN` and `BZPOPMAX key [key...] timeout`: answers the key, the member and its score.
pub(crate) fn bzpopmin(args: &[Bytes]) -> Result<Action, Reply> {
    first_member(args, false)
}

pub(crate) fn bzpopmax(args: &[Bytes]) -> Result<Action, Reply> {
    first_member(args, true)
}

fn first_member(args: &[Bytes], highest: bool) -> Result<Action, Reply> {
    let (keys, patience) = last_is_timeout(args)?;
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
    Ok(Action::Wait(patience, Box::new(pop)))
}

/// `BZMPOP timeout numkeys key [key...] MIN|MAX [COUNT count]`.
pub(crate) fn bzmpop(args: &[Bytes]) -> Result<Action, Reply> {
    let (rest, patience) = first_is_timeout(args)?;
    Ok(Action::Wait(patience, Box::new(zmpop(&rest)?)))
}

type Patience = Option<Duration>;

fn last_is_timeout(args: &[Bytes]) -> Result<(&[Bytes], Patience), Reply> {
    let (timeout, rest) = args.split_last().ok_or_else(|| Reply::err("syntax error"))?;
    Ok((rest, patience(timeout)?))
}

fn first_is_timeout(args: &[Bytes]) -> Result<(Vec<Bytes>, Patience), Reply> {
    Ok(([&args[..1], &args[2..]].concat(), patience(&args[1])?))
}

/// Reads a time in seconds. 0 is for ever.
fn patience(text: &[u8]) -> Result<Patience, Reply> {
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
    Ok(Some(Duration::from_secs_f64(seconds).max(Duration::from_millis(1))).filter(|_| seconds > 0.0))
}

/// Redis refuses a timeout whose end, in milliseconds since 1970, does not fit into 63 bits.
const TIMEOUT_SECONDS_MAX: f64 = 9.223_37e15;
