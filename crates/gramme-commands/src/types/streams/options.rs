//! Parses the ids and options of stream commands.

use crate::numbers::integer;
use crate::word;
use bytes::Bytes;
use gramme_core::collection::entries::Id;
use gramme_wire::resp::Reply;
use std::time::Duration;

/// Parses `ms-number`, or `ms` with `number` as the default sequence number.
pub(super) fn id(text: &[u8], number: u64) -> Result<Id, Reply> {
    let parse = || {
        let text = std::str::from_utf8(text).ok()?;
        let parse_u64 = |text: &str| text.trim_ascii_start().parse().ok();
        let (ms, number) = match text.split_once('-') {
            Some((ms, number)) => (ms, parse_u64(number)?),
            None => (text, number),
        };
        Some(Id { ms: parse_u64(ms)?, number })
    };
    parse().ok_or_else(|| Reply::err("Invalid stream ID specified as stream command argument"))
}

/// Parses the start of a range: an id, `(id` for an exclusive bound, `-` or `+`.
pub(super) fn first(text: &Bytes) -> Result<Id, Reply> {
    match text.strip_prefix(b"(") {
        Some(text) => id(text, 0)?.next().ok_or_else(|| Reply::err("invalid start ID for the interval")),
        None => end(text, 0),
    }
}

/// Parses the end of a range: an id, `(id` for an exclusive bound, `-` or `+`.
pub(super) fn last(text: &Bytes) -> Result<Id, Reply> {
    match text.strip_prefix(b"(") {
        Some(text) => {
            id(text, u64::MAX)?.previous().ok_or_else(|| Reply::err("invalid end ID for the interval"))
        }
        None => end(text, u64::MAX),
    }
}

/// Parses an id, `-` or `+`.
pub(super) fn end(text: &[u8], number: u64) -> Result<Id, Reply> {
    match text {
        b"-" => Ok(Id::default()),
        b"+" => Ok(Id::MAX),
        _ => id(text, number),
    }
}

/// The options of XADD and XTRIM.
pub(super) struct Options {
    /// NOMKSTREAM: do not create a missing stream.
    pub(super) only_existing: bool,
    pub(super) trim: Option<Trim>,
}

/// Which entries a trim keeps, and how many it may remove.
pub(super) struct Trim {
    pub(super) keep: Keep,
    pub(super) count_max: usize,
}

pub(super) enum Keep {
    Last(usize),
    From(Id),
}

impl Options {
    /// Parses options, and returns the arguments after them if the command adds an entry.
    pub(super) fn parse_leading(args: &[Bytes], adds: bool) -> Result<(Options, &[Bytes]), Reply> {
        let natural = |text: &Bytes, name: &str| {
            let error = || Reply::err(format_args!("The {name} argument must be >= 0."));
            usize::try_from(integer(text)?).map_err(|_| error())
        };
        let (mut only_existing, mut keep, mut is_approximate, mut count_max, mut rest) =
            (false, None, false, None, args);
        while let [option, others @ ..] = rest {
            rest = match (&*word(option), others) {
                ("maxlen" | "minid", [_, ..]) if keep.is_some() => {
                    return Err(Reply::err(
                        "syntax error, MAXLEN and MINID options at the same time are not compatible",
                    ));
                }
                (name @ ("maxlen" | "minid"), [sign, others @ ..]) => {
                    let (text, others) = match (&sign[..], others) {
                        (b"~" | b"=", [text, others @ ..]) => (text, others),
                        _ => (sign, others),
                    };
                    is_approximate = &sign[..] == b"~";
                    keep = Some(if name == "maxlen" {
                        Keep::Last(natural(text, "MAXLEN")?)
                    } else {
                        Keep::From(id(text, 0)?)
                    });
                    others
                }
                ("limit", [count, others @ ..]) => {
                    count_max = Some(natural(count, "LIMIT")?);
                    others
                }
                ("nomkstream", _) if adds => {
                    only_existing = true;
                    others
                }
                _ if adds => break,
                _ => return Err(Reply::err("syntax error")),
            };
        }
        if count_max.is_some_and(|count_max| count_max > 0) && keep.is_none() {
            return Err(Reply::err(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy",
            ));
        }
        if count_max.is_some() && keep.is_some() && !is_approximate {
            return Err(Reply::err("syntax error, LIMIT cannot be used without the special ~ option"));
        }
        let count_max = count_max
            .or(is_approximate.then_some(APPROXIMATE_TRIM_MAX))
            .filter(|&count_max| count_max > 0)
            .unwrap_or(usize::MAX);
        Ok((Options { only_existing, trim: keep.map(|keep| Trim { keep, count_max }) }, rest))
    }
}

/// The arguments of XREAD or XREADGROUP.
pub(super) struct ReadArgs<'a> {
    pub(super) keys: &'a [Bytes],
    pub(super) ids: &'a [Bytes],
    /// The maximum number of entries per stream.
    pub(super) count_max: usize,
    /// How long to block if there are no entries; `None` does not block, and `Some(None)` blocks forever.
    pub(super) timeout: Option<Option<Duration>>,
    /// The names of the group and the consumer.
    pub(super) group: Option<&'a [Bytes; 2]>,
    pub(super) no_ack: bool,
}

/// Parses the arguments of XREAD, or with `has_group` those of XREADGROUP.
pub(super) fn streams(args: &[Bytes], has_group: bool) -> Result<ReadArgs<'_>, Reply> {
    let (mut count_max, mut timeout, mut group, mut no_ack, mut rest) = (0, None, None, false, args);
    while let [option, others @ ..] = rest {
        rest = match (&*word(option), others) {
            ("count", [count, others @ ..]) => {
                count_max = integer(count)?.max(0) as usize;
                others
            }
            ("block", [ms, others @ ..]) => {
                let ms = crate::numbers::timeout_ms(ms)?;
                timeout = Some((ms > 0).then_some(Duration::from_millis(ms)));
                others
            }
            ("streams", [_, ..]) if !others.len().is_multiple_of(2) => {
                let (command, special) = if has_group { ("xreadgroup", '>') } else { ("xread", '$') };
                return Err(Reply::err(format_args!(
                    "Unbalanced '{command}' list of streams: for each stream key an ID or '{special}' must be specified."
                )));
            }
            ("streams", [_, ..]) => {
                let (keys, ids) = others.split_at(others.len() / 2);
                let count_max = if count_max == 0 { usize::MAX } else { count_max };
                return Ok(ReadArgs { keys, ids, count_max, timeout, group, no_ack });
            }
            (name @ "group", [_, _, ..]) | (name @ "noack", _) if !has_group => {
                return Err(Reply::err(format_args!(
                    "The {} option is only supported by XREADGROUP. You called XREAD instead.",
                    name.to_uppercase()
                )));
            }
            ("group", [_, _, after @ ..]) => {
                group = others.first_chunk();
                after
            }
            ("noack", _) => {
                no_ack = true;
                others
            }
            _ => return Err(Reply::err("syntax error")),
        };
    }
    Err(Reply::err("syntax error"))
}

/// The most entries that an approximate (`~`) trim removes if it has no LIMIT.
const APPROXIMATE_TRIM_MAX: usize = 10_000;
