//! The positions of a command's keys among its arguments.

use crate::numbers::integer;
use crate::word;
use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeySpec {
    NoKeys,
    /// The positions of the first and the last key (negative: from the end), and the step between keys.
    At(i64, i64, i64),
    /// The keys follow their count, which is at this position.
    Counted(usize),
    /// A destination key, the number of source keys, and the source keys.
    Stored,
    /// The keys follow the word STREAMS, and are followed by one id each.
    Streams,
    /// The first argument, and the one after the STORE option.
    Sorted,
    /// Keys and values alternate, after the count of these pairs.
    CountedPairs,
    /// The first argument, and the one after the STORE or STOREDIST option. The options begin at this position.
    Radius(usize),
}

impl KeySpec {
    /// Returns the first and the last position and the step, as COMMAND gives them.
    pub(super) fn first_last_step(self) -> (i64, i64, i64) {
        match self {
            KeySpec::At(first, last, step) => (first, last, step),
            KeySpec::Stored | KeySpec::Sorted | KeySpec::Radius(_) => (1, 1, 1),
            KeySpec::NoKeys | KeySpec::Counted(_) | KeySpec::CountedPairs | KeySpec::Streams => (0, 0, 0),
        }
    }

    /// Returns the keys in order. If their count is invalid there are none, and the command will reject it.
    pub(super) fn among(self, args: &[Bytes]) -> impl Iterator<Item = &Bytes> {
        let counted = |at: usize| {
            let count = args
                .get(at)
                .and_then(|count| integer(count).ok())
                .and_then(|count| usize::try_from(count).ok());
            count.and_then(|count| args.get(at + 1..)?.get(..count)).unwrap_or_default()
        };
        let (one, others, step) = match self {
            KeySpec::NoKeys => (None, &[][..], 1),
            KeySpec::At(first, last, step) => {
                let last = if last < 0 { args.len() as i64 + last } else { last };
                (None, args.get(first as usize..=last as usize).unwrap_or_default(), step)
            }
            KeySpec::Counted(at) => (None, counted(at), 1),
            KeySpec::Streams => (None, streams(args), 1),
            KeySpec::Stored => (args.get(1).filter(|_| !counted(2).is_empty()), counted(2), 1),
            KeySpec::Sorted => (args.get(1), stored(args, 2), 1),
            KeySpec::Radius(first_option) => (args.get(1), stored(args, first_option), 1),
            KeySpec::CountedPairs => (None, args.get(2..2 + 2 * counted(1).len()).unwrap_or_default(), 2),
        };
        one.into_iter().chain(others.iter().step_by(step as usize))
    }
}

/// Returns the keys of XREAD and XREADGROUP. It walks through the options, because a group or consumer may itself be named `streams`.
fn streams(args: &[Bytes]) -> &[Bytes] {
    let mut at = 1;
    while let Some(option) = args.get(at) {
        at += match &*word(option) {
            "streams" => return &args[at + 1..][..(args.len() - at - 1) / 2],
            "group" => 3,
            "count" | "block" => 2,
            _ => 1,
        };
    }
    &[]
}

/// Returns the key in which SORT or GEORADIUS stores its result.
fn stored(args: &[Bytes], first_option: usize) -> &[Bytes] {
    let (mut at, mut found) = (first_option, &[][..]);
    while let Some(option) = args.get(at) {
        at += match &*word(option) {
            "store" | "storedist" => {
                found = args.get(at + 1..at + 2).unwrap_or_default();
                2
            }
            "by" | "get" => 2,
            "limit" => 3,
            _ => 1,
        };
    }
    found
}
