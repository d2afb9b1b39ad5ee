//! PFADD, PFCOUNT and PFMERGE. [`gramme_core::hyperloglog`] defines the format, and merges concurrent additions.

mod estimate;

use crate::Draft;
use crate::action::{Action, WRONG_TYPE};
use bytes::Bytes;
use gramme_core::hyperloglog::{Corrupt, HyperLogLog, REGISTERS, Union};
use gramme_core::limits::VISIT_BYTES;
use gramme_wire::resp::Reply;

/// `PFADD key [element...]`: returns whether the key is new or a register has changed.
///
/// The command writes the key even if no register changes, because the registers may come from a failed write that reached only one disk.
pub(crate) fn pfadd(args: &[Bytes]) -> Result<Action, Reply> {
    let elements = args[2..].to_vec();
    Ok(Action::change(move |draft| add(draft, &elements).unwrap_or_else(|error| error)))
}

/// `PFCOUNT key [key...]`. Unlike in Redis, the count is not cached in the value, so the command stays read-only.
pub(crate) fn pfcount(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::read_only(|draft| count(draft).map_or_else(|error| error, Reply::Integer)))
}

/// `PFMERGE destination [source...]`.
pub(crate) fn pfmerge(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::change(|draft| merge(draft).unwrap_or_else(|error| error)))
}

fn add(draft: &mut Draft<'_>, elements: &[Bytes]) -> Result<Reply, Reply> {
    let found = read(draft, 0)?;
    let (mut has_changed, mut value) = (found.is_none(), found.unwrap_or_default());
    draft.budget.visit(elements.iter().map(|element| 1 + element.len() / VISIT_BYTES).sum())?;
    // Searching the sparse encoding is slow, so a long command skips elements that cannot raise a register further.
    let mut raised = vec![0; if elements.len() > FEW_ELEMENTS { REGISTERS } else { 0 }];
    for (index, rank) in elements.iter().map(|element| estimate::register_of(element)) {
        match raised.get_mut(index) {
            Some(earlier) if *earlier >= rank => continue,
            Some(earlier) => *earlier = rank,
            None => {}
        }
        has_changed |= value.raise(index, rank).map_err(corrupt)?;
    }
    if has_changed {
        value.invalidate_count();
    }
    draft.rewrite(0, |draft| (draft.add_registers(0, value.into_bytes()), has_changed));
    Ok(Reply::Integer(has_changed.into()))
}

fn count(draft: &Draft<'_>) -> Result<i64, Reply> {
    if draft.len() == 1
        && let Some(count) = read(draft, 0)?.map_or(Some(0), |value| value.cached_count())
    {
        return Ok(count);
    }
    Ok(estimate::cardinality(union(draft)?.ranks()))
}

fn merge(draft: &mut Draft<'_>) -> Result<Reply, Reply> {
    let union = union(draft)?;
    let mut value = read(draft, 0)?.unwrap_or_default();
    value.include(&union).map_err(corrupt)?;
    draft.add_registers(0, value.into_bytes());
    Ok(Reply::Ok)
}

/// Returns the union of all keys of the command.
fn union(draft: &Draft<'_>) -> Result<Union, Reply> {
    let mut union = Union::default();
    for at in 0..draft.len() {
        if let Some(value) = read(draft, at)? {
            draft.budget.visit(VISITS_PER_KEY + draft.current(at).bytes().len() / VISIT_BYTES)?;
            union.add(&value).map_err(corrupt)?;
        }
    }
    Ok(union)
}

fn read(draft: &Draft<'_>, at: usize) -> Result<Option<HyperLogLog>, Reply> {
    let current = draft.current(at);
    if current.kind().is_some() {
        return Err(Reply::Error(WRONG_TYPE.into()));
    }
    let invalid = || Reply::Error("WRONGTYPE Key is not a valid HyperLogLog string value.".into());
    current.value().map(|value| HyperLogLog::parse(value).ok_or_else(invalid)).transpose()
}

fn corrupt(_: Corrupt) -> Reply {
    Reply::Error("INVALIDOBJ Corrupted HLL object detected".into())
}

const FEW_ELEMENTS: usize = 16;
/// Scanning one key's registers counts as this many element visits against the command's work budget.
const VISITS_PER_KEY: usize = 128;

#[cfg(test)]
mod tests;
