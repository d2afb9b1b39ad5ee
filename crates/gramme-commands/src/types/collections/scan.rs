//! HSCAN, SSCAN and ZSCAN. [`Elements::scan`] implements the cursors.

use super::{error_reply, read_only};
use crate::action::Action;
use crate::glob::Pattern;
use crate::numbers::integer;
use crate::{Budget, word};
use bytes::Bytes;
use gramme_core::collection::{Elements, Kind};
use gramme_wire::resp::Reply;

/// Parses `key cursor [MATCH pattern] [COUNT count] [NOVALUES]`.
pub(crate) fn scan(args: &[Bytes], kind: Kind) -> Result<Action, Reply> {
    let cursor = parse_cursor(&args[2]).ok_or_else(|| Reply::err("invalid cursor"))?;
    let options = Options::read(&args[3..], kind);
    Ok(read_only(move |draft| {
        let members = draft.members(0, kind).map_err(error_reply)?;
        // As in Redis, an invalid option is an error only if the key exists.
        if members.is_empty() {
            return Ok(page(0, Vec::new()));
        }
        options.as_ref().map_err(Reply::clone)?.run(&draft.budget, &members, cursor)
    }))
}

/// Parses a cursor as Redis does: a negative number wraps around.
fn parse_cursor(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?;
    match text.strip_prefix('-') {
        Some(digits) => digits.parse().ok().map(u64::wrapping_neg),
        None => text.parse().ok(),
    }
}

fn page(next: u64, found: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::Text(next.to_string()), Reply::Array(found)])
}

/// Returns all members of a small sorted set in score order, as Redis does, because clients rely on that order. Returns `None` for any
/// other collection.
fn by_score(members: &Elements) -> Option<Vec<&Bytes>> {
    let is_small = !members.is_large()
        || members.len() <= LISTPACK_MEMBERS_MAX
            && members.names().all(|name| name.len() <= LISTPACK_NAME_BYTES_MAX);
    let names = || (0..members.len()).filter_map(|rank| Some(members.ranked(rank)?.1)).collect();
    (members.kind() == Kind::Sorted && is_small).then(names)
}

struct Options {
    pattern: Pattern,
    /// How many elements a call examines.
    count: usize,
    with_values: bool,
}

impl Options {
    fn read(args: &[Bytes], kind: Kind) -> Result<Options, Reply> {
        let syntax = || Reply::err("syntax error");
        let mut options =
            Options { pattern: Pattern::parse(b"*")?, count: 10, with_values: kind != Kind::Set };
        let mut args = args.iter();
        while let Some(option) = args.next() {
            match (&*word(option), kind) {
                ("match", _) => options.pattern = Pattern::parse(args.next().ok_or_else(syntax)?)?,
                ("count", _) => {
                    let count = usize::try_from(integer(args.next().ok_or_else(syntax)?)?).ok();
                    options.count = count.filter(|&count| count > 0).ok_or_else(syntax)?;
                }
                ("novalues", Kind::Hash) => options.with_values = false,
                _ => return Err(syntax()),
            }
        }
        Ok(options)
    }

    fn run(&self, budget: &Budget, members: &Elements, cursor: u64) -> Result<Reply, Reply> {
        budget.visit(self.count.min(members.len()))?;
        let (names, next) = by_score(members).map(|names| (names, 0)).unwrap_or_else(|| {
            let scanned = members.scan(cursor, self.count);
            (scanned.names, scanned.next)
        });
        let (mut found, mut steps) = (Vec::new(), budget.visits_left() * STEPS_PER_VISIT);
        for name in names {
            match self.pattern.matches_within(name, &mut steps) {
                Some(true) => {
                    found.push(Reply::Value(name.clone()));
                    found.extend(
                        self.with_values.then(|| members.get(name).map_or(Reply::Null, Reply::Value)),
                    );
                }
                Some(false) => {}
                None => {
                    let message =
                        "matching the pattern takes too long: use a simpler pattern or a smaller COUNT";
                    return Err(Reply::Unsupported(message.into()));
                }
            }
        }
        Ok(page(next, found))
    }
}

/// This many pattern-matching steps take about as long as visiting one element.
const STEPS_PER_VISIT: usize = 32;
/// The largest sorted set that Redis keeps as a listpack.
const LISTPACK_MEMBERS_MAX: usize = 128;
const LISTPACK_NAME_BYTES_MAX: usize = 64;
