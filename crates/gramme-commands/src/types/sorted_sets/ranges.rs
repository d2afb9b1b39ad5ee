//! Sorted set commands on a range of members: by rank, by score or lexicographically.

use super::{Member, members, members_reply, read_only, set_to, take};
use crate::action::Action;
use crate::numbers::integer;
use crate::types::collections::{change, error_reply};
use crate::{Budget, word};
use bytes::Bytes;
use gramme_core::collection::{Elements, Kind};
use gramme_wire::resp::Reply;

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    /// Lexicographic order. Redis specifies the result only if all members have the same score; Gramme always orders by member name.
    Name,
}

/// Resolves one end of a range to an index: inclusive for the start, exclusive for the end.
type Bound = Box<dyn Fn(&Elements) -> usize>;

impl By {
    fn bounds(self, low: &Bytes, high: &Bytes) -> Result<[Bound; 2], Reply> {
        let parse_bound = match self {
            By::Rank => rank_bound,
            By::Score => score_bound,
            By::Name => lex_bound,
        };
        Ok([parse_bound(low, false)?, parse_bound(high, true)?])
    }
}

/// Parses a rank. Negative ones count from the end.
fn rank_bound(text: &Bytes, is_end: bool) -> Result<Bound, Reply> {
    let rank = integer(text)?;
    Ok(Box::new(move |members| {
        let all = members.len() as i64;
        let rank = if rank < 0 { all.saturating_add(rank) } else { rank };
        rank.saturating_add(is_end.into()).clamp(0, all) as usize
    }))
}

/// Parses `1.5`, or `(1.5` for an exclusive bound.
fn score_bound(text: &Bytes, is_end: bool) -> Result<Bound, Reply> {
    let (text, excludes) = text.strip_prefix(b"(").map_or((&text[..], false), |text| (text, true));
    let text = std::str::from_utf8(text).ok().map(str::trim_ascii_start);
    let score = text.and_then(|text| if text.is_empty() { Some(0.0) } else { text.parse::<f64>().ok() });
    let score =
        score.filter(|score| !score.is_nan()).ok_or_else(|| Reply::err("min or max is not a float"))?;
    Ok(Box::new(move |members| members.below(score, is_end != excludes)))
}

/// Parses `[name`, `(name` for an exclusive bound, `-` or `+`.
fn lex_bound(text: &Bytes, is_end: bool) -> Result<Bound, Reply> {
    let excludes = match (text.first(), text.len()) {
        (Some(b'-'), 1) => return Ok(Box::new(|_| 0)),
        (Some(b'+'), 1) => return Ok(Box::new(Elements::len)),
        (Some(b'['), _) => false,
        (Some(b'('), _) => true,
        _ => return Err(Reply::err("min or max not valid string range item")),
    };
    let name = text.slice(1..);
    Ok(Box::new(move |members| {
        members.position(&name) + usize::from(is_end != excludes && members.contains(&name))
    }))
}

/// A range of members, with its direction and LIMIT.
struct Range {
    by: By,
    bounds: [Bound; 2],
    is_reversed: bool,
    /// The offset and the count; `None` means all.
    limit: (usize, Option<usize>),
}

impl Range {
    fn new(by: By, low: &Bytes, high: &Bytes) -> Result<Range, Reply> {
        Ok(Range { by, bounds: by.bounds(low, high)?, is_reversed: false, limit: (0, None) })
    }

    /// Returns the range as half-open indexes `(start, end)`.
    fn ends(&self, members: &Elements) -> (usize, usize) {
        let [low, high] = self.bounds.each_ref().map(|bound| bound(members));
        (low, high.max(low))
    }

    /// Parses a command's bounds and options. `by` and `is_reversed` are `None` unless the command's name implies them. The second result
    /// is `WITHSCORES`.
    fn parse(
        args: &[Bytes],
        by: Option<By>,
        is_reversed: Option<bool>,
        allows_scores: bool,
    ) -> Result<(Range, bool), Reply> {
        let syntax = || Reply::err("syntax error");
        let (mut wanted, mut reversed, mut with_scores, mut limit) = (by, is_reversed, false, None);
        let mut options = args[2..].iter();
        while let Some(option) = options.next() {
            match &*word(option) {
                "withscores" if allows_scores => with_scores = true,
                "limit" if options.len() >= 2 => {
                    let mut number = || options.next().map_or_else(|| Err(syntax()), |text| integer(text));
                    limit = Some((number()?, number()?));
                }
                "rev" if reversed.is_none() => reversed = Some(true),
                "bylex" if wanted.is_none() => wanted = Some(By::Name),
                "byscore" if wanted.is_none() => wanted = Some(By::Score),
                _ => return Err(syntax()),
            }
        }
        let (by, is_reversed) = (wanted.unwrap_or(By::Rank), reversed.unwrap_or(false));
        let (skipped, count) = limit.unwrap_or((0, -1));
        if by == By::Rank && count != -1 {
            return Err(Reply::err(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Name && with_scores {
            return Err(Reply::err("syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        let (low, high) =
            if is_reversed && by != By::Rank { (&args[1], &args[0]) } else { (&args[0], &args[1]) };
        let limit = match usize::try_from(skipped) {
            _ if by == By::Rank => (0, None),
            Ok(skipped) => (skipped, usize::try_from(count).ok()),
            Err(_) => (0, Some(0)),
        };
        Ok((Range { is_reversed, limit, ..Range::new(by, low, high)? }, with_scores))
    }

    fn find(&self, budget: &Budget, members: &Elements) -> Result<Vec<Member>, Reply> {
        let (mut low, mut high) = self.ends(members);
        if self.by == By::Rank && self.is_reversed {
            // These ranks count from the last member.
            (low, high) = (members.len() - high, members.len() - low);
        }
        let (skipped, count) = self.limit;
        let left = (high - low).saturating_sub(skipped);
        let taken = skipped..skipped + count.unwrap_or(left).min(left);
        let place = |at: usize| if self.is_reversed { high - 1 - at } else { low + at };
        budget.visit(taken.len())?;
        Ok(taken.filter_map(|at| self.member(members, place(at))).collect())
    }

    fn member(&self, members: &Elements, at: usize) -> Option<Member> {
        if self.by == By::Name {
            let (name, _) = members.at(at)?;
            let score = members.score(&name)?;
            return Some((name, score));
        }
        members.ranked(at).map(|(score, name)| (name.clone(), score))
    }
}

fn find(args: &[Bytes], by: Option<By>, is_reversed: Option<bool>) -> Result<Action, Reply> {
    let (range, with_scores) = Range::parse(&args[2..], by, is_reversed, true)?;
    Ok(read_only(move |draft| {
        Ok(members_reply(range.find(&draft.budget, &*members(draft, 0)?)?, with_scores))
    }))
}

/// `ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`.
pub(crate) fn zrange(args: &[Bytes]) -> Result<Action, Reply> {
    find(args, None, None)
}

/// `ZREVRANGE key start stop [WITHSCORES]`.
pub(crate) fn zrevrange(args: &[Bytes]) -> Result<Action, Reply> {
    find(args, Some(By::Rank), Some(true))
}

/// `ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]`.
pub(crate) fn zrangebyscore(args: &[Bytes]) -> Result<Action, Reply> {
    find(args, Some(By::Score), Some(false))
}

/// `ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]`.
pub(crate) fn zrevrangebyscore(args: &[Bytes]) -> Result<Action, Reply> {
    find(args, Some(By::Score), Some(true))
}

/// `ZRANGEBYLEX key min max [LIMIT offset count]`.
pub(crate) fn zrangebylex(args: &[Bytes]) -> Result<Action, Reply> {
    find(args, Some(By::Name), Some(false))
}

/// `ZREVRANGEBYLEX key max min [LIMIT offset count]`.
pub(crate) fn zrevrangebylex(args: &[Bytes]) -> Result<Action, Reply> {
    find(args, Some(By::Name), Some(true))
}

/// `ZRANGESTORE destination source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]`.
pub(crate) fn zrangestore(args: &[Bytes]) -> Result<Action, Reply> {
    let (range, _) = Range::parse(&args[3..], None, None, false)?;
    Ok(change(move |draft| {
        let found = range.find(&draft.budget, &*members(draft, 1)?)?;
        store(draft, 0, found)
    }))
}

/// Overwrites the command's key at this position with these members, and returns their count.
pub(super) fn store(draft: &mut crate::Draft<'_>, at: usize, found: Vec<Member>) -> Result<Reply, Reply> {
    let count = found.len() as i64;
    draft.delete(at);
    if count > 0 {
        let edits = found.into_iter().map(set_to).collect();
        draft.edit_members(at, Kind::Sorted, edits).map_err(error_reply)?;
    }
    Ok(Reply::Integer(count))
}

fn count(args: &[Bytes], by: By) -> Result<Action, Reply> {
    let range = Range::new(by, &args[2], &args[3])?;
    Ok(read_only(move |draft| {
        let (low, high) = range.ends(&*members(draft, 0)?);
        Ok(Reply::Integer((high - low) as i64))
    }))
}

/// `ZCOUNT key min max`.
pub(crate) fn zcount(args: &[Bytes]) -> Result<Action, Reply> {
    count(args, By::Score)
}

/// `ZLEXCOUNT key min max`.
pub(crate) fn zlexcount(args: &[Bytes]) -> Result<Action, Reply> {
    count(args, By::Name)
}

fn remove(args: &[Bytes], by: By) -> Result<Action, Reply> {
    let range = Range::new(by, &args[2], &args[3])?;
    Ok(change(move |draft| {
        let found = range.find(&draft.budget, &*members(draft, 0)?)?;
        take(draft, 0, &found)?;
        Ok(Reply::Integer(found.len() as i64))
    }))
}

/// `ZREMRANGEBYRANK key start stop`.
pub(crate) fn zremrangebyrank(args: &[Bytes]) -> Result<Action, Reply> {
    remove(args, By::Rank)
}

/// `ZREMRANGEBYSCORE key min max`.
pub(crate) fn zremrangebyscore(args: &[Bytes]) -> Result<Action, Reply> {
    remove(args, By::Score)
}

/// `ZREMRANGEBYLEX key min max`.
pub(crate) fn zremrangebylex(args: &[Bytes]) -> Result<Action, Reply> {
    remove(args, By::Name)
}
