//! Sorted set commands that address members by name, or pop them from an end. The submodules have ranges, unions and places.

pub(crate) mod geo;
pub(crate) mod ranges;
pub(crate) mod unions;

use super::collections::{
    change, error_reply, parse_count, parse_mpop_args, parse_random_args, read_only, remove, sample, scan,
};
use crate::action::Action;
use crate::errors::wrong_arity;
use crate::numbers::double;
use crate::{Draft, word};
use bytes::Bytes;
use gramme_core::collection::{Edit, EditOp, Elements, Kind};
use gramme_core::notifications::Event;
use gramme_wire::resp::Reply;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A member with its score.
type Member = (Bytes, f64);

fn members(draft: &Draft<'_>, at: usize) -> Result<Arc<Elements>, Reply> {
    draft.members(at, Kind::Sorted).map_err(error_reply)
}

/// Builds the reply for a list of members.
fn members_reply(found: Vec<Member>, with_scores: bool) -> Reply {
    if with_scores {
        let pair = |(name, score)| (Reply::Value(name), Reply::Double(score));
        return Reply::Pairs(found.into_iter().map(pair).collect());
    }
    Reply::Array(found.into_iter().map(|(name, _)| Reply::Value(name)).collect())
}

fn set_to((name, score): Member) -> Edit {
    Edit { name, to: EditOp::Value(gramme_wire::resp::double_text(score).into()) }
}

/// `ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member...]`: returns how many members are new.
pub(crate) fn zadd(args: &[Bytes]) -> Result<Action, Reply> {
    let zadd_args = ZaddArgs::parse(args, false)?;
    Ok(change(move |draft| zadd_args.run(draft)))
}

/// `ZINCRBY key increment member`: returns the new score.
pub(crate) fn zincrby(args: &[Bytes]) -> Result<Action, Reply> {
    let zadd_args = ZaddArgs::parse(args, true)?;
    Ok(change(move |draft| zadd_args.run(draft)))
}

#[derive(Default)]
struct ZaddArgs {
    list: Vec<Member>,
    /// Whether the command increments the score and returns the result, as with INCR.
    increments: bool,
    only_new: bool,
    only_existing: bool,
    only_higher: bool,
    only_lower: bool,
    counts_changed: bool,
}

impl ZaddArgs {
    fn parse(args: &[Bytes], increments: bool) -> Result<ZaddArgs, Reply> {
        let mut parsed = ZaddArgs { increments, ..ZaddArgs::default() };
        let mut rest = &args[2..];
        while let [option, others @ ..] = rest {
            match &*word(option) {
                "nx" => parsed.only_new = true,
                "xx" => parsed.only_existing = true,
                "gt" => parsed.only_higher = true,
                "lt" => parsed.only_lower = true,
                "ch" => parsed.counts_changed = true,
                "incr" => parsed.increments = true,
                _ => break,
            }
            rest = others;
        }
        let ZaddArgs { only_new, only_existing, only_higher, only_lower, .. } = parsed;
        if rest.is_empty() || !rest.len().is_multiple_of(2) {
            return Err(Reply::err("syntax error"));
        }
        if only_new && only_existing {
            return Err(Reply::err("XX and NX options at the same time are not compatible"));
        }
        if only_higher && only_lower || only_new && (only_higher || only_lower) {
            return Err(Reply::err("GT, LT, and/or NX options at the same time are not compatible"));
        }
        if parsed.increments && rest.len() > 2 {
            return Err(Reply::err("INCR option supports a single increment-element pair"));
        }
        let pair = |pair: &[Bytes]| Ok::<_, Reply>((pair[1].clone(), double(&pair[0])?));
        parsed.list = rest.chunks(2).map(pair).collect::<Result<_, _>>()?;
        Ok(parsed)
    }

    fn run(&self, draft: &mut Draft<'_>) -> Result<Reply, Reply> {
        let current = members(draft, 0)?;
        // The scores set so far, because the command may name a member twice.
        let mut changed: BTreeMap<&Bytes, f64> = BTreeMap::new();
        let (mut edits, mut new, mut others, mut last) = (Vec::new(), 0, 0, None);
        for (name, number) in &self.list {
            let before = changed.get(name).copied().or_else(|| current.score(name));
            if before.map_or(self.only_existing, |_| self.only_new) {
                continue;
            }
            let score = before.filter(|_| self.increments).unwrap_or(0.0) + number;
            if score.is_nan() {
                return Err(Reply::err("resulting score is not a number (NaN)"));
            }
            if before.is_some_and(|before| {
                self.only_higher && score <= before || self.only_lower && score >= before
            }) {
                continue;
            }
            let are_integers =
                exact_integer(before.unwrap_or(0.0)).is_some() && exact_integer(score).is_some();
            edits.push(match exact_integer(*number).filter(|_| self.increments && are_integers) {
                // Stored as an addition, so that concurrent increments count too.
                Some(by) => Edit { name: name.clone(), to: EditOp::Sum(by) },
                None => set_to((name.clone(), score)),
            });
            match before {
                None => new += 1,
                Some(before) => others += i64::from(before != score),
            }
            changed.insert(name, score);
            last = Some(score);
        }
        if !edits.is_empty() {
            draft
                .rewrite(0, |draft| (draft.edit_members(0, Kind::Sorted, edits), new + others > 0))
                .map_err(error_reply)?;
        }
        if new + others > 0 {
            draft.raise(0, if self.increments { Event::Zincr } else { Event::Zadd });
        }
        Ok(match self.increments {
            true => last.map_or(Reply::Null, Reply::Double),
            false => Reply::Integer(if self.counts_changed { new + others } else { new }),
        })
    }
}

/// Returns a score as an integer, if it is one that a double represents exactly.
fn exact_integer(score: f64) -> Option<i64> {
    (score.fract() == 0.0 && score.abs() <= EXACT_MAX).then_some(score as i64)
}

/// `ZREM key member [member...]`: returns how many existed.
pub(crate) fn zrem(args: &[Bytes]) -> Result<Action, Reply> {
    let names = args[2..].to_vec();
    Ok(change(move |draft| remove(draft, Kind::Sorted, &names)))
}

/// `ZCARD key`.
pub(crate) fn zcard(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(read_only(|draft| Ok(Reply::Integer(members(draft, 0)?.len() as i64))))
}

/// `ZSCORE key member`.
pub(crate) fn zscore(args: &[Bytes]) -> Result<Action, Reply> {
    let name = args[2].clone();
    Ok(read_only(move |draft| Ok(members(draft, 0)?.score(&name).map_or(Reply::Null, Reply::Double))))
}

/// `ZMSCORE key member [member...]`.
pub(crate) fn zmscore(args: &[Bytes]) -> Result<Action, Reply> {
    let names = args[2..].to_vec();
    Ok(read_only(move |draft| {
        let members = members(draft, 0)?;
        let score = |name: &Bytes| members.score(name).map_or(Reply::Null, Reply::Double);
        Ok(Reply::Array(names.iter().map(score).collect()))
    }))
}

/// `ZRANK key member [WITHSCORE]`.
pub(crate) fn zrank(args: &[Bytes]) -> Result<Action, Reply> {
    rank(args, "zrank")
}

/// `ZREVRANK key member [WITHSCORE]`.
pub(crate) fn zrevrank(args: &[Bytes]) -> Result<Action, Reply> {
    rank(args, "zrevrank")
}

fn rank(args: &[Bytes], command: &'static str) -> Result<Action, Reply> {
    let name = args[2].clone();
    let with_score = match &args[3..] {
        [] => false,
        [option] if word(option) == "withscore" => true,
        [_] => return Err(Reply::err("syntax error")),
        _ => return Err(wrong_arity(command)),
    };
    Ok(read_only(move |draft| {
        let members = members(draft, 0)?;
        let found = members.rank(&name).zip(members.score(&name));
        Ok(match found {
            None if with_score => Reply::NoArray,
            None => Reply::Null,
            Some((rank, score)) => {
                let rank = if command == "zrank" { rank } else { members.len() - 1 - rank };
                let rank = Reply::Integer(rank as i64);
                if with_score { Reply::Array(vec![rank, Reply::Double(score)]) } else { rank }
            }
        })
    }))
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count]`.
pub(crate) fn zscan(args: &[Bytes]) -> Result<Action, Reply> {
    scan(args, Kind::Sorted)
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`. A negative count allows duplicates.
pub(crate) fn zrandmember(args: &[Bytes]) -> Result<Action, Reply> {
    let (count, with_scores) = parse_random_args(args, "withscores")?;
    Ok(read_only(move |draft| {
        let members = members(draft, 0)?;
        let mut taken = sample(draft, &members, count.unwrap_or(1))?;
        if count.is_none() {
            return Ok(taken.pop().map_or(Reply::Null, Reply::Value));
        }
        let score = |name: Bytes| members.score(&name).map(|score| (name, score));
        Ok(members_reply(taken.into_iter().filter_map(score).collect(), with_scores))
    }))
}

/// `ZPOPMIN key [count]`: removes the members with the lowest scores, and returns them.
pub(crate) fn zpopmin(args: &[Bytes]) -> Result<Action, Reply> {
    zpop(args, false)
}

/// `ZPOPMAX key [count]`.
pub(crate) fn zpopmax(args: &[Bytes]) -> Result<Action, Reply> {
    zpop(args, true)
}

fn zpop(args: &[Bytes], highest: bool) -> Result<Action, Reply> {
    let count = match &args[2..] {
        [] => None,
        [count] => Some(parse_count(count, 0, "value is out of range, must be positive")?),
        _ => return Err(Reply::err("syntax error")),
    };
    Ok(change(move |draft| {
        let mut taken = pop(draft, 0, count.unwrap_or(1), highest)?;
        Ok(match (count, taken.pop()) {
            (None, Some((name, score))) => Reply::Array(vec![Reply::Value(name), Reply::Double(score)]),
            (_, last) => {
                taken.extend(last);
                members_reply(taken, true)
            }
        })
    }))
}

/// `ZMPOP numkeys key [key...] MIN | MAX [COUNT count]`: pops members from the first non-empty sorted set.
pub(crate) fn zmpop(args: &[Bytes]) -> Result<Action, Reply> {
    let (keys, highest, count) = parse_mpop_args(&args[1..], |end| match &*word(end) {
        "min" => Ok(false),
        "max" => Ok(true),
        _ => Err(Reply::err("syntax error")),
    })?;
    Ok(change(move |draft| {
        for (at, key) in keys.iter().enumerate() {
            let taken = pop(draft, at, count, highest)?;
            if !taken.is_empty() {
                let pair = |(name, score)| Reply::Array(vec![Reply::Value(name), Reply::Double(score)]);
                let taken = Reply::Array(taken.into_iter().map(pair).collect());
                return Ok(Reply::Array(vec![Reply::Value(key.clone()), taken]));
            }
        }
        Ok(Reply::NoArray)
    }))
}

/// Removes up to `count` members from an end, and returns them.
pub(crate) fn pop(
    draft: &mut Draft<'_>,
    at: usize,
    count: usize,
    highest: bool,
) -> Result<Vec<Member>, Reply> {
    let members = members(draft, at)?;
    draft.budget.visit(count.min(members.len()))?;
    let place = |taken| if highest { members.len() - 1 - taken } else { taken };
    let ranked = |taken| members.ranked(place(taken)).map(|(score, name)| (name.clone(), score));
    let taken: Vec<Member> = (0..count.min(members.len())).filter_map(ranked).collect();
    take(draft, at, &taken)?;
    Ok(taken)
}

/// Removes members that the command has found.
fn take(draft: &mut Draft<'_>, at: usize, found: &[Member]) -> Result<(), Reply> {
    if found.is_empty() {
        return Ok(());
    }
    let gone = found.iter().map(|(name, _)| Edit { name: name.clone(), to: EditOp::Remove }).collect();
    draft.edit_members(at, Kind::Sorted, gone).map_err(error_reply)
}

/// A double represents every integer up to this exactly.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;
