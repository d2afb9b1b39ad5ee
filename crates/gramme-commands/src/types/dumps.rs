//! DUMP and RESTORE, in Redis's format.

use super::collections::change;
use crate::action::Action;
use crate::numbers::{ExpiryOption, integer};
use crate::round::collection_too_large;
use crate::{Draft, Expiry, word};
use bytes::Bytes;
use gramme_core::Content;
use gramme_core::limits::COLLECTION_BYTES_MAX;
use gramme_rdb::{Limits, Refusal};
use gramme_wire::resp::Reply;
use gramme_wire::{Failure, Reason};

/// `DUMP key`.
pub(crate) fn dump(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::read_only(|draft| {
        let Some(value) = draft.current(0).sibling() else { return Reply::Null };
        if let Content::Elements(elements) = &value.content
            && draft.budget.visit(crate::Budget::cost(elements)).is_err()
        {
            return Reply::Null;
        }
        Reply::Value(gramme_rdb::dump(&value.content))
    }))
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]`. The last two have no effect.
pub(crate) fn restore(args: &[Bytes]) -> Result<Action, Reply> {
    let (mut replaces, mut unit, mut hint, mut options) = (false, ExpiryOption::Px, None, &args[4..]);
    while let Some(option) = options.split_off_first() {
        let option = word(option);
        match (&*option, options.first()) {
            ("replace", _) => replaces = true,
            ("absttl", _) => unit = ExpiryOption::PxAt,
            (name @ ("idletime" | "freq"), Some(number))
                if hint.is_none_or(|is_idle| is_idle == (name == "idletime")) =>
            {
                match (name, integer(number)?) {
                    ("idletime", ..0) => return Err(Reply::err("Invalid IDLETIME value, must be >= 0")),
                    ("freq", ..0 | 256..) => {
                        return Err(Reply::err("Invalid FREQ value, must be >= 0 and <= 255"));
                    }
                    _ => (hint, options) = (Some(name == "idletime"), &options[1..]),
                }
            }
            _ => return Err(Reply::err("syntax error")),
        }
    }
    let expiry = integer(&args[2]).and_then(|ttl| match ttl {
        ..0 => Err(Reply::err("Invalid TTL value, must be >= 0")),
        0 => Ok(Expiry::ByBucket),
        _ => unit.expiry("restore", &args[2]),
    });
    let payload = args[3].clone();
    Ok(change(move |draft| {
        if draft.exists(0) && !replaces {
            return Err(Reply::Error("BUSYKEY Target key name already exists.".into()));
        }
        let (expiry, now_ms) = (expiry.clone()?, draft.now_ms());
        match parse(draft, &payload)? {
            Content::Tombstone => _ = draft.delete(0),
            _ if expiry.at(now_ms).is_some_and(|at_ms| at_ms <= now_ms) => _ = draft.delete(0),
            content => draft.restore(0, content, expiry),
        }
        Ok(Reply::Ok)
    }))
}

fn parse(draft: &Draft<'_>, payload: &Bytes) -> Result<Content, Reply> {
    let bytes_max = draft.budget.reply_bytes_max().min(COLLECTION_BYTES_MAX as usize);
    draft.budget.visit(payload.len() / PAYLOAD_BYTES_PER_VISIT)?;
    let memory_max = draft.collection_memory_max(0);
    let parsed = gramme_rdb::restore(payload, Limits { bytes_max, memory_max }, draft.now_ms());
    // A refusal may have cost as much as the largest value, and a transaction may repeat it.
    _ = draft.budget.visit(if parsed.is_ok() {
        0
    } else {
        bytes_max.min(payload.len().saturating_mul(gramme_rdb::LZF_RATIO_MAX)) / 64
    });
    parsed.map_err(|refusal| match refusal {
        Refusal::Checksum | Refusal::Malformed => Reply::err(refusal),
        Refusal::UnknownType(_) | Refusal::TooLarge(_) => Reply::Unsupported(refusal.to_string()),
        Refusal::OutOfMemory => Reply::Failed(Box::new(Failure::not_applied(Reason::OutOfMemory(
            collection_too_large(memory_max),
        )))),
    })
}

/// An element can take as few as two bytes, and costs more to parse than to visit.
const PAYLOAD_BYTES_PER_VISIT: usize = 4;
