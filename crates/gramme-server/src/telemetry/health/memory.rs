//! Finds problems in a node's memory report.

use super::problems::problem;
use gramme_api::overview::Problem;
use gramme_api::status::{Pressure, Status};
use gramme_text::figures::bytes;

/// Whether a node refuses writes for lack of memory.
pub(super) fn is_full(status: &Status) -> bool {
    matches!(status.memory.pressure, Pressure::Full | Pressure::Critical | Pressure::Exhausted)
}

/// Reports a problem if the node's memory is low or full.
pub(super) fn find(status: &Status) -> Option<Problem> {
    let memory = &status.memory;
    let (used, limit, full) = (memory.used_bytes, memory.limit_bytes, memory.full_bytes);
    let usage = format!("{} of {}", bytes(used), bytes(limit));
    let remedy = match memory.limit_source.as_str() {
        "storage.memory_mb" => "delete keys, raise storage.memory_mb, or add nodes".to_owned(),
        source => format!("delete keys, give it more memory ({source} sets its limit), or add nodes"),
    };
    // This engine keeps every key in memory.
    let remedy = match status.store.engine.as_str() {
        "log" => format!("{remedy}; if it has many small keys, the engine fjall needs less (gramme convert)"),
        _ => remedy,
    };
    Some(match memory.pressure {
        Pressure::High => problem(
            format!("its memory is low ({usage}); at {} it refuses writes that need more", bytes(full)),
            remedy,
        ),
        Pressure::Critical if used < full => problem(
            format!(
                "its memory is fragmented ({usage} in use, but {} resident), so it takes only reads and deletes",
                bytes(memory.resident_bytes?)
            ),
            format!("restart it, or {remedy}"),
        ),
        Pressure::Full => {
            problem(format!("its memory is full ({usage}), so it coordinates only reads and deletes"), remedy)
        }
        Pressure::Critical => problem(
            format!(
                "its memory is full ({usage}), so it takes only reads and deletes, and misses other writes"
            ),
            remedy,
        ),
        Pressure::Exhausted => problem(
            format!(
                "its memory is exhausted ({usage}), so it refuses deletes too until tombstones are removed"
            ),
            "start the nodes that are down, since tombstones wait for them, or give it more memory",
        ),
        _ => return None,
    })
}
