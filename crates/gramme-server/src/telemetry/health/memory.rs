//! Finds problems in a node's memory report. Earlier releases send no such report.

use super::problems::{Problem, problem};
use crate::text::numbers::bytes;
use serde_json::Value as Json;

/// Whether a node refuses writes for lack of memory.
pub(super) fn is_full(status: &Json) -> bool {
    matches!(status["memory"]["pressure"].as_str(), Some("full" | "critical" | "exhausted"))
}

/// Finds memory that is low or full.
pub(super) fn find(status: &Json) -> Option<Problem> {
    let memory = &status["memory"];
    let (used, limit) = (memory["used_bytes"].as_u64()?, memory["limit_bytes"].as_u64()?);
    let full = memory["full_bytes"].as_u64()?;
    let usage = format!("{} of {}", bytes(used), bytes(limit));
    let remedy = match memory["limit_source"].as_str()? {
        "storage.memory_mb" => "delete keys, raise storage.memory_mb, or add nodes".to_owned(),
        source => format!("delete keys, give it more memory ({source} sets its limit), or add nodes"),
    };
    Some(match memory["pressure"].as_str()? {
        "high" => problem(
            format!("its memory is low ({usage}); at {} it refuses writes that need more", bytes(full)),
            remedy,
        ),
        "critical" if used < full => problem(
            format!(
                "its memory is fragmented ({usage} in use, but {} resident), so it takes only reads and deletes",
                bytes(memory["resident_bytes"].as_u64()?)
            ),
            format!("restart it, or {remedy}"),
        ),
        "full" => {
            problem(format!("its memory is full ({usage}), so it coordinates only reads and deletes"), remedy)
        }
        "critical" => problem(
            format!(
                "its memory is full ({usage}), so it takes only reads and deletes, and misses other writes"
            ),
            remedy,
        ),
        "exhausted" => problem(
            format!(
                "its memory is exhausted ({usage}), so it refuses deletes too until tombstones are removed"
            ),
            "start the nodes that are down, since tombstones wait for them, or give it more memory",
        ),
        _ => return None,
    })
}
