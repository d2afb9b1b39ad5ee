//! The reply to a command, before it is encoded.

use super::{Replies, Version, double_text};
use crate::{Failure, Reason};
use bytes::Bytes;
use gramme_core::Outcome;
use gramme_core::limits::REPLY_ELEMENT_BYTES;

#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Ok,
    Null,
    /// A null in place of an array.
    NoArray,
    Integer(i64),
    Boolean(bool),
    /// A floating-point number, which may be infinite.
    Double(f64),
    Simple(&'static str),
    /// A status reply from a script, such as OK.
    Status(String),
    Value(Bytes),
    Text(String),
    /// Human-readable text, which a client may display unchanged.
    Verbatim(String),
    /// A verbatim string from a script: three letters for the format, a colon, and any bytes.
    VerbatimWithFormat(Bytes),
    /// The digits of an integer of any size.
    BigNumber(String),
    Array(Vec<Reply>),
    Set(Vec<Reply>),
    Map(Vec<(Reply, Reply)>),
    /// Members with their scores, or fields with their values. In RESP2 they form one flat array.
    Pairs(Vec<(Reply, Reply)>),
    /// Keys, each with its result. In RESP2 each pair is a nested array.
    ByKey(Vec<(Reply, Reply)>),
    /// A RESP3 push message, such as the confirmation of a subscription.
    Push(Vec<Reply>),
    /// Several consecutive replies to one command.
    Several(Vec<Reply>),
    /// A reply with an explicit label for the metrics.
    Counted(RequestResult, Box<Reply>),
    /// An error, whose text begins with its code.
    Error(String),
    /// An `ERR` reply that Redis would not give, because of a limit or a missing feature of Gramme. It aborts a script.
    Unsupported(String),
    /// The cluster could not carry out the command.
    Failed(Box<Failure>),
}

/// How a request ended, as a label for a door's metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequestResult {
    Ok,
    NotFound,
    /// The key has several values, which only the client can reconcile.
    Siblings,
    /// The request itself was invalid. Nothing was changed.
    Refused,
    /// The cluster could not carry out the request. Nothing was changed.
    NotApplied,
    /// The cluster could not complete the write, which may or may not have been applied.
    MaybeApplied,
}

impl RequestResult {
    pub fn as_str(self) -> &'static str {
        ["ok", "not_found", "siblings", "refused", "not_applied", "maybe_applied"][self as usize]
    }
}

impl Reply {
    /// Returns an error with the code `ERR`.
    pub fn err(text: impl std::fmt::Display) -> Reply {
        Reply::Error(format!("ERR {text}"))
    }

    /// Returns an array of short texts.
    pub fn texts<T: Into<String>>(texts: impl IntoIterator<Item = T>) -> Reply {
        Reply::Array(texts.into_iter().map(|text| Reply::Text(text.into())).collect())
    }

    /// Returns an array of values.
    pub fn values(values: impl IntoIterator<Item = Bytes>) -> Reply {
        Reply::Array(values.into_iter().map(Reply::Value).collect())
    }

    /// Returns the size that counts against the reply limits.
    pub fn size(&self) -> usize {
        let content = match self {
            Reply::Value(value) | Reply::VerbatimWithFormat(value) => value.len(),
            Reply::Status(text)
            | Reply::Text(text)
            | Reply::Verbatim(text)
            | Reply::BigNumber(text)
            | Reply::Error(text)
            | Reply::Unsupported(text) => text.len(),
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) | Reply::Several(items) => {
                items.iter().map(Reply::size).sum()
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::ByKey(pairs) => {
                pairs.iter().map(|(name, value)| name.size() + value.size()).sum()
            }
            Reply::Counted(_, reply) => reply.size(),
            _ => 0,
        };
        REPLY_ELEMENT_BYTES + content
    }

    /// Encodes this reply and appends it to `replies`.
    pub fn write(&self, replies: &mut Replies<'_>) {
        match self {
            Reply::Ok => replies.ok(),
            Reply::Null => replies.null(),
            Reply::NoArray => replies.null_array(),
            Reply::Integer(value) => replies.integer(*value),
            Reply::Boolean(value) => replies.boolean(*value),
            Reply::Double(value) => replies.double(&double_text(*value)),
            Reply::Counted(_, reply) => reply.write(replies),
            Reply::Simple(text) => replies.simple(text),
            Reply::Status(text) => replies.simple(text),
            Reply::Value(value) => replies.value(value),
            Reply::Text(text) => replies.bulk(text.as_bytes()),
            Reply::Verbatim(text) => replies.verbatim(text),
            Reply::VerbatimWithFormat(all) => {
                let (format, text) = all.split_at_checked(4).unwrap_or((b"txt:", all));
                replies.verbatim_as(format, text);
            }
            Reply::BigNumber(digits) => replies.big_number(digits),
            Reply::Array(items) => {
                replies.array(items.len());
                items.iter().for_each(|item| item.write(replies));
            }
            Reply::Set(items) => {
                replies.set(items.len());
                items.iter().for_each(|item| item.write(replies));
            }
            Reply::Map(pairs) => {
                replies.map(pairs.len());
                write_pairs(pairs, false, replies);
            }
            Reply::Pairs(pairs) => {
                let nested = replies.version() == Version::Resp3;
                replies.array(if nested { pairs.len() } else { 2 * pairs.len() });
                write_pairs(pairs, nested, replies);
            }
            Reply::ByKey(pairs) => {
                let nested = replies.version() == Version::Resp2;
                if nested {
                    replies.array(pairs.len())
                } else {
                    replies.map(pairs.len())
                }
                write_pairs(pairs, nested, replies);
            }
            Reply::Push(items) => {
                replies.push(items.len());
                items.iter().for_each(|item| item.write(replies));
            }
            Reply::Several(parts) => parts.iter().for_each(|part| part.write(replies)),
            Reply::Error(text) => replies.error(text),
            Reply::Unsupported(message) => replies.error(&format!("ERR {message}")),
            Reply::Failed(failure) => replies.error(&failed_text(failure)),
        }
    }

    pub fn label(&self) -> RequestResult {
        match self {
            Reply::Counted(label, _) => *label,
            Reply::Null | Reply::NoArray => RequestResult::NotFound,
            Reply::Error(_) | Reply::Unsupported(_) => RequestResult::Refused,
            Reply::Failed(failure) => match failure.outcome {
                Outcome::NotApplied if !failure.reason.retryable() => RequestResult::Refused,
                Outcome::NotApplied => RequestResult::NotApplied,
                Outcome::MaybeApplied | Outcome::Applied => RequestResult::MaybeApplied,
            },
            _ => RequestResult::Ok,
        }
    }

    /// Returns the first word of an error, such as `WRONGTYPE`; `None` for any other reply.
    pub fn error_code(&self) -> Option<&str> {
        match self {
            Reply::Error(text) => text.split(' ').next(),
            Reply::Unsupported(_) => Some("ERR"),
            Reply::Failed(failure) => Some(failure_code(failure)),
            _ => None,
        }
    }
}

fn write_pairs(pairs: &[(Reply, Reply)], nested: bool, replies: &mut Replies<'_>) {
    for (name, value) in pairs {
        if nested {
            replies.array(2);
        }
        name.write(replies);
        value.write(replies);
    }
}

/// Formats a failure as a Redis error. Clients retry automatically on `TRYAGAIN`, so that code is used only if nothing was changed and a
/// later attempt may succeed.
fn failed_text(failure: &Failure) -> String {
    format!("{} {failure} (outcome={})", failure_code(failure), failure.outcome)
}

fn failure_code(failure: &Failure) -> &'static str {
    let can_retry = failure.outcome == Outcome::NotApplied && failure.reason.retryable();
    match failure.reason {
        Reason::OutOfMemory(_) | Reason::Quota(_) => "OOM",
        _ if can_retry => "TRYAGAIN",
        _ => "ERR",
    }
}
