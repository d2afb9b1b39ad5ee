//! Conditions on a string's value or digest, and the commands DIGEST and DELEX.

use crate::action::Action;
use crate::errors::wrong_arity;
use crate::types::generic;
use crate::{Access, Draft, ReadMode, word};
use bytes::Bytes;
use gramme_wire::resp::Reply;

/// `IFEQ value`, `IFNE value`, `IFDEQ digest` or `IFDNE digest`.
#[derive(Clone)]
pub(super) struct Condition {
    operand: Bytes,
    is_digest: bool,
    wants_equal: bool,
}

impl Condition {
    /// Returns `None` unless the option, in lower case, names a condition.
    pub(super) fn new(option: &str, operand: &Bytes) -> Option<Condition> {
        let (is_digest, wants_equal) = match option {
            "ifeq" => (false, true),
            "ifne" => (false, false),
            "ifdeq" => (true, true),
            "ifdne" => (true, false),
            _ => return None,
        };
        Some(Condition { operand: operand.clone(), is_digest, wants_equal })
    }

    pub(super) fn is_same_kind(&self, other: &Condition) -> bool {
        (self.is_digest, self.wants_equal) == (other.is_digest, other.wants_equal)
    }

    /// A missing value differs from every operand. As in Redis, an invalid digest is an error only if there is a value.
    pub(super) fn holds(&self, value: Option<&Bytes>) -> Result<bool, Reply> {
        let is_equal = match value {
            None => false,
            Some(_) if self.is_digest && self.operand.len() != DIGEST_CHARACTERS => {
                return Err(Reply::err(format_args!(
                    "must be exactly {DIGEST_CHARACTERS} hexadecimal characters"
                )));
            }
            Some(value) if self.is_digest => {
                digest_text(value).as_bytes().eq_ignore_ascii_case(&self.operand)
            }
            Some(value) => *value == self.operand,
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest_text(value: &[u8]) -> String {
    format!("{:0DIGEST_CHARACTERS$x}", xxhash_rust::xxh3::xxh3_64(value))
}

/// `DIGEST key`.
pub(crate) fn digest(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::read_only(|draft| {
        draft.current(0).value().map_or(Reply::Null, |value| Reply::Text(digest_text(value)))
    }))
}

/// `DELEX key [condition]`: returns whether it has deleted the key.
pub(crate) fn delex(args: &[Bytes]) -> Result<Action, Reply> {
    let condition = match args {
        [_, _] => return generic::del(args),
        [_, _, option, operand] => Condition::new(&word(option), operand),
        _ => return Err(wrong_arity("delex")),
    };
    let run = move |draft: &mut Draft<'_>| {
        let holds = match (draft.current(0).value(), &condition) {
            _ if !draft.exists(0) => Ok(false),
            (None, _) => Err(Reply::err("Key should be of string type if conditions are specified")),
            (_, None) => Err(Reply::err("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")),
            (value, Some(condition)) => condition.holds(value),
        };
        holds.map_or_else(|error| error, |holds| Reply::Integer((holds && draft.delete(0)).into()))
    };
    Ok(Action::Run { read_mode: ReadMode::Values, access: Access::Delete, run: Box::new(run) })
}

const DIGEST_CHARACTERS: usize = 16;

#[cfg(test)]
mod tests {
    use crate::types::transcript::{expect, with_draft};

    #[test]
    fn only_its_holder_extends_or_releases_a_lock() {
        with_draft(|draft| {
            expect(
                draft,
                &[
                    ("SET lock ann IFEQ ann", "(nil)"),
                    ("SET lock ann IFNE bob", "OK"),
                    ("SET lock bob IFEQ bob PX 9000", "(nil)"),
                    ("SET lock ann IFEQ ann PX 9000 GET", "ann"),
                    ("PTTL lock", "9000"),
                    ("SET lock ann NX IFEQ ann", "ERR syntax error"),
                    ("SET lock bob IFEQ ann NX", "(nil)"),
                    ("SET lock ann IFEQ ann XX", "OK"),
                    ("SET other ann IFNE bob XX", "(nil)"),
                    ("DELEX lock IFEQ bob", "0"),
                    ("DELEX lock IFEQ ann", "1"),
                    ("DELEX lock IFNE ann", "0"),
                ],
            );
        });
    }

    /// The digest is that of redis-server 8.8.
    #[test]
    fn a_digest_stands_for_the_value() {
        with_draft(|draft| {
            expect(
                draft,
                &[
                    ("DIGEST page", "(nil)"),
                    ("SET page hello", "OK"),
                    ("DIGEST page", "9555e8555c62dcfd"),
                    ("SET page new IFDNE 9555e8555c62dcfd", "(nil)"),
                    ("DELEX page IFDEQ 95", "ERR must be exactly 16 hexadecimal characters"),
                    ("DELEX page IFDEQ 9555E8555C62DCFD", "1"),
                ],
            );
        });
    }
}
