//! Unions, intersections and differences of sorted sets. A plain set counts as a sorted set whose scores are 1.

use super::ranges::store;
use super::{Member, members_reply, read_only};
use crate::action::Action;
use crate::numbers::{double, integer};
use crate::types::collections::joins::{charge_intersection, charge_union, count_common, difference};
use crate::types::collections::{change, error_reply, parse_limit};
use crate::{Budget, Draft, word};
use bytes::Bytes;
use gramme_core::collection::{EditError, Elements, Kind};
use gramme_wire::resp::Reply;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Join {
    Union,
    Intersection,
    Difference,
}

/// How a member's scores are combined.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn combine(self, one: f64, other: f64) -> f64 {
        match self {
            Aggregate::Sum => normalize(one + other),
            Aggregate::Min => one.min(other),
            Aggregate::Max => one.max(other),
        }
    }
}

/// Turns NaN and -0 into 0. Redis treats the sum of opposite infinities, and 0 times infinity, as 0; and -0 must sort like 0.
fn normalize(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score + 0.0 }
}

struct JoinArgs {
    join: Join,
    weights: Vec<f64>,
    aggregate: Aggregate,
}

/// The members of one key, and their weight.
struct Source(Arc<Elements>, f64);

impl Source {
    fn score(&self, name: &[u8]) -> Option<f64> {
        let score = if self.0.kind() == Kind::Set {
            self.0.contains(name).then_some(1.0)
        } else {
            self.0.score(name)
        };
        score.map(|score| score * self.1)
    }

    fn members(&self) -> impl Iterator<Item = Member> {
        self.0.names().filter_map(|name| Some((name.clone(), normalize(self.score(name)?))))
    }
}

impl JoinArgs {
    /// Parses the options of a command with `keys` keys. The second result is `WITHSCORES`.
    fn parse(options: &[Bytes], keys: usize, join: Join, stores: bool) -> Result<(JoinArgs, bool), Reply> {
        let syntax = || Reply::err("syntax error");
        let mut join_args = JoinArgs { join, weights: vec![1.0; keys], aggregate: Aggregate::Sum };
        let (mut with_scores, mut rest) = (false, options);
        while let [option, others @ ..] = rest {
            rest = match (&*word(option), others) {
                ("weights", _) if join != Join::Difference && others.len() >= keys => {
                    let weight =
                        |text: &Bytes| double(text).map_err(|_| Reply::err("weight value is not a float"));
                    join_args.weights = others[..keys].iter().map(weight).collect::<Result<_, _>>()?;
                    &others[keys..]
                }
                ("aggregate", [how, others @ ..]) if join != Join::Difference => {
                    join_args.aggregate = match &*word(how) {
                        "sum" => Aggregate::Sum,
                        "min" => Aggregate::Min,
                        "max" => Aggregate::Max,
                        _ => return Err(syntax()),
                    };
                    others
                }
                ("withscores", _) if !stores => {
                    with_scores = true;
                    others
                }
                _ => return Err(syntax()),
            };
        }
        Ok((join_args, with_scores))
    }

    /// Returns the members in the order of their scores.
    fn run(&self, budget: &Budget, sets: &[Arc<Elements>]) -> Result<Vec<Member>, Reply> {
        let weighted = |(set, weight): (&Arc<Elements>, &f64)| Source(set.clone(), *weight);
        let mut sources: Vec<Source> = sets.iter().zip(&self.weights).map(weighted).collect();
        if self.join != Join::Difference {
            // Floating-point sums depend on the order, and Redis starts with the smallest set.
            sources.sort_by_key(|source| source.0.len());
        }
        let Some((first, others)) = sources.split_first() else { return Ok(Vec::new()) };
        let mut found: Vec<Member> = match self.join {
            Join::Union => {
                charge_union(budget, sets)?;
                let mut all: BTreeMap<Bytes, f64> = first.members().collect();
                for (name, score) in others.iter().flat_map(Source::members) {
                    let joined =
                        all.get(&name).map_or(score, |before| self.aggregate.combine(*before, score));
                    all.insert(name, joined);
                    budget.check_result(all.len())?;
                }
                all.into_iter().collect()
            }
            Join::Intersection => {
                charge_intersection(budget, sets)?;
                let joined = |(name, score): Member| {
                    let all = others.iter().try_fold(score, |score, other| {
                        other.score(&name).map(|more| self.aggregate.combine(score, more))
                    });
                    all.map(|score| (name, score))
                };
                first.members().filter_map(joined).collect()
            }
            Join::Difference => {
                let scored = |name: Bytes| first.score(&name).map(|score| (name, normalize(score)));
                difference(budget, sets)?.into_iter().filter_map(scored).collect()
            }
        };
        found.sort_by(|(name, score), (other, other_score)| {
            score.total_cmp(other_score).then_with(|| name.cmp(other))
        });
        Ok(found)
    }
}

/// Parses `numkeys key [key...]`, and returns the options that follow.
fn options_after_keys<'a>(args: &'a [Bytes], command: &str) -> Result<&'a [Bytes], Reply> {
    let count = integer(&args[0])?;
    if count < 1 {
        return Err(Reply::err(format_args!("at least 1 input key is needed for '{command}' command")));
    }
    let rest = usize::try_from(count).ok().and_then(|count| args.get(1..)?.get(count..));
    rest.ok_or_else(|| Reply::err("syntax error"))
}

fn sources(draft: &Draft<'_>, from: usize) -> Result<Vec<Arc<Elements>>, Reply> {
    let source = |at| {
        let members = draft.members(at, Kind::Sorted).or_else(|reason| match reason {
            EditError::WrongKind => draft.members(at, Kind::Set),
            other => Err(other),
        });
        members.map_err(error_reply)
    };
    (from..draft.len()).map(source).collect()
}

fn join_and_reply(args: &[Bytes], command: &str, join: Join) -> Result<Action, Reply> {
    let options = options_after_keys(&args[1..], command)?;
    let join_args = JoinArgs::parse(options, args.len() - 2 - options.len(), join, false);
    Ok(read_only(move |draft| {
        // Redis checks the types of the keys before the options.
        let sources = sources(draft, 0)?;
        let (join_args, with_scores) = join_args.as_ref().map_err(Reply::clone)?;
        Ok(members_reply(join_args.run(&draft.budget, &sources)?, *with_scores))
    }))
}

/// `ZUNION numkeys key [key...] [WEIGHTS weight...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`.
pub(crate) fn zunion(args: &[Bytes]) -> Result<Action, Reply> {
    join_and_reply(args, "zunion", Join::Union)
}

/// `ZINTER numkeys key [key...] [WEIGHTS weight...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]`.
pub(crate) fn zinter(args: &[Bytes]) -> Result<Action, Reply> {
    join_and_reply(args, "zinter", Join::Intersection)
}

/// `ZDIFF numkeys key [key...] [WITHSCORES]`.
pub(crate) fn zdiff(args: &[Bytes]) -> Result<Action, Reply> {
    join_and_reply(args, "zdiff", Join::Difference)
}

fn join_and_store(args: &[Bytes], command: &str, join: Join) -> Result<Action, Reply> {
    let options = options_after_keys(&args[2..], command)?;
    let join_args = JoinArgs::parse(options, args.len() - 3 - options.len(), join, true);
    Ok(change(move |draft| {
        let sources = sources(draft, 1)?;
        let (join_args, _) = join_args.as_ref().map_err(Reply::clone)?;
        let found = join_args.run(&draft.budget, &sources)?;
        store(draft, 0, found)
    }))
}

/// `ZUNIONSTORE destination numkeys key [key...] [WEIGHTS weight...] [AGGREGATE SUM | MIN | MAX]`.
pub(crate) fn zunionstore(args: &[Bytes]) -> Result<Action, Reply> {
    join_and_store(args, "zunionstore", Join::Union)
}

/// `ZINTERSTORE destination numkeys key [key...] [WEIGHTS weight...] [AGGREGATE SUM | MIN | MAX]`.
pub(crate) fn zinterstore(args: &[Bytes]) -> Result<Action, Reply> {
    join_and_store(args, "zinterstore", Join::Intersection)
}

/// `ZDIFFSTORE destination numkeys key [key...]`.
pub(crate) fn zdiffstore(args: &[Bytes]) -> Result<Action, Reply> {
    join_and_store(args, "zdiffstore", Join::Difference)
}

/// `ZINTERCARD numkeys key [key...] [LIMIT limit]`: returns the size of the intersection.
pub(crate) fn zintercard(args: &[Bytes]) -> Result<Action, Reply> {
    let limit = parse_limit(options_after_keys(&args[1..], "zintercard")?);
    Ok(read_only(move |draft| {
        let sources = sources(draft, 0)?;
        count_common(&draft.budget, &sources, limit.clone()?)
    }))
}
