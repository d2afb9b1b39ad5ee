//! Parses the arguments of the commands on the TTLs of fields.

use crate::numbers::{ExpiryOption, integer};
use crate::{Draft, word};
use bytes::Bytes;
use gramme_wire::resp::Reply;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Expire,
    Get,
    Set,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NewTtl {
    Until(Time),
    Persist,
    Keep,
}

/// The options of a command, which may come in any order.
#[derive(Default)]
pub(super) struct Options {
    /// The name of the condition, such as `nx` or `fxx`.
    pub(super) condition: Option<String>,
    pub(super) ttl: Option<NewTtl>,
    /// For HSETEX, each field is followed by its value.
    pub(super) fields: Vec<Bytes>,
}

impl Options {
    pub(super) fn parse(command: &str, family: Family, mut args: &[Bytes]) -> Result<Options, Reply> {
        let mut options = Options::default();
        while let [first, rest @ ..] = args {
            let name = word(first);
            args = rest;
            match (&*name, family, ExpiryOption::from_name(&name)) {
                ("fields", ..) => args = options.take_fields(family, rest)?,
                ("nx" | "xx" | "gt" | "lt", Family::Expire, _) | ("fnx" | "fxx", Family::Set, _) => {
                    let earlier = options.condition.replace(name);
                    if earlier.is_some() && (family == Family::Set || earlier != options.condition) {
                        return Err(Reply::err(match family {
                            Family::Set => "Only one of FXX or FNX arguments can be specified",
                            _ => "Multiple condition flags specified",
                        }));
                    }
                }
                ("persist", Family::Get, _) => options.set_ttl(family, || Ok(NewTtl::Persist))?,
                ("keepttl", Family::Set, _) => options.set_ttl(family, || Ok(NewTtl::Keep))?,
                (_, Family::Get | Family::Set, Some(unit)) => {
                    let time = || rest.first().ok_or_else(|| Reply::err("missing expire time"));
                    options.set_ttl(family, || Time::parse(command, unit, time()?).map(NewTtl::Until))?;
                    args = &rest[1..];
                }
                _ => {
                    return Err(Reply::err(format_args!(
                        "unknown argument: {}",
                        String::from_utf8_lossy(first)
                    )));
                }
            }
        }
        if options.fields.is_empty() { Err(Reply::err("missing FIELDS argument")) } else { Ok(options) }
    }

    /// Takes the count and the fields, and returns the arguments after them.
    fn take_fields<'a>(&mut self, family: Family, args: &'a [Bytes]) -> Result<&'a [Bytes], Reply> {
        if !self.fields.is_empty() {
            return Err(Reply::err("FIELDS keyword specified multiple times"));
        }
        let count = args.first().and_then(positive).ok_or_else(|| match family {
            Family::Expire => Reply::err("Parameter `numFields` should be greater than 0"),
            _ => Reply::err("invalid number of fields"),
        })?;
        let words = count.saturating_mul(if family == Family::Set { 2 } else { 1 });
        let (fields, rest) =
            args[1..].split_at_checked(words).ok_or_else(|| Reply::err("wrong number of arguments"))?;
        self.fields = fields.to_vec();
        Ok(rest)
    }

    fn set_ttl(
        &mut self,
        family: Family,
        parse: impl FnOnce() -> Result<NewTtl, Reply>,
    ) -> Result<(), Reply> {
        if self.ttl.is_some() {
            let last = if family == Family::Set { "KEEPTTL" } else { "PERSIST" };
            return Err(Reply::err(format_args!(
                "Only one of EX, PX, EXAT, PXAT or {last} arguments can be specified"
            )));
        }
        self.ttl = Some(parse()?);
        Ok(())
    }

    /// Returns the new expiry time, if the options have one.
    pub(super) fn expires_ms(&self, draft: &Draft<'_>, command: &str) -> Result<Option<u64>, Reply> {
        match self.ttl {
            Some(NewTtl::Until(time)) => time.resolve(draft, command).map(Some),
            _ => Ok(None),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Time {
    ms: u64,
    is_relative: bool,
}

impl Time {
    pub(super) fn parse(command: &str, unit: ExpiryOption, text: &[u8]) -> Result<Time, Reply> {
        let number =
            u64::try_from(integer(text)?).map_err(|_| Reply::err("invalid expire time, must be >= 0"))?;
        let ms = number.saturating_mul(if matches!(unit, ExpiryOption::Ex | ExpiryOption::ExAt) {
            1000
        } else {
            1
        });
        Ok(Time {
            ms: in_range(ms, command)?,
            is_relative: matches!(unit, ExpiryOption::Ex | ExpiryOption::Px),
        })
    }

    /// Returns the time in Unix milliseconds.
    pub(super) fn resolve(self, draft: &Draft<'_>, command: &str) -> Result<u64, Reply> {
        in_range(self.ms + if self.is_relative { draft.now_ms() } else { 0 }, command)
    }
}

fn in_range(ms: u64, command: &str) -> Result<u64, Reply> {
    if ms < EXPIRY_MS_END {
        Ok(ms)
    } else {
        Err(Reply::err(format_args!("invalid expire time in '{command}' command")))
    }
}

/// Parses `FIELDS count field...`, for a command without options.
pub(super) fn listed_fields(args: &[Bytes]) -> Result<Vec<Bytes>, Reply> {
    match positive(&args[1]) {
        _ if word(&args[0]) != "fields" => {
            Err(Reply::err("Mandatory argument FIELDS is missing or not at the right position"))
        }
        None => Err(Reply::err("Number of fields must be a positive integer")),
        Some(count) if count == args.len() - 2 => Ok(args[2..].to_vec()),
        Some(_) => Err(Reply::err("The `numfields` parameter must match the number of arguments")),
    }
}

fn positive(text: &Bytes) -> Option<usize> {
    usize::try_from(integer(text).ok()?).ok().filter(|&count| count > 0)
}

/// Redis's limit.
const EXPIRY_MS_END: u64 = 1 << 46;
