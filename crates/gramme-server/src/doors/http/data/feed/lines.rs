//! Renders the lines of a feed.

use crate::doors::http::data::exact::ExactSibling;
use crate::doors::http::data::output;
use gramme_core::bucket::Mode;
use gramme_core::{PartitionId, Record};
use serde::Serialize;
use serde_json::{Value, json};

pub(super) fn reset(partition: PartitionId) -> String {
    format!("{{\"type\":\"reset\",\"partition\":{}}}\n", partition.0)
}

pub(super) fn cursor(partition: PartitionId, token: &str, caught_up: bool) -> String {
    format!(
        "{{\"type\":\"cursor\",\"partition\":{},\"cursor\":\"{token}\",\"caught_up\":{caught_up}}}\n",
        partition.0
    )
}

pub(super) fn change(
    partition: PartitionId,
    key: &[u8],
    mut record: Record,
    mode: Mode,
    now_ms: u64,
) -> String {
    let mut members = json!({ "type": "put", "partition": partition.0 });
    output::put_key(&mut members, key);
    // The elements of concurrent siblings would have to be merged to tell what is left of them.
    if let Some((_, summary)) = record.summaries().last()
        && (record.siblings().len() > 1 || record.has_visible_value(mode, now_ms))
    {
        members["large"] = true.into();
        members["collection"] = json!({ "type": summary.kind().name(), "length": summary.len() });
        return format!("{members}\n");
    }
    if record.summaries().next().is_none() {
        record.resolve(now_ms);
    }
    let values = output::visible_values(&record, mode, now_ms);
    if values.is_empty() {
        members["type"] = "delete".into();
        return format!("{members}\n");
    }
    let values = values.iter().map(|sibling| ExactSibling::new(sibling, now_ms)).collect();
    serde_json::to_string(&Put { members, values }).expect("all names in a line are strings") + "\n"
}

#[derive(Serialize)]
struct Put<'r> {
    #[serde(flatten)]
    members: Value,
    values: Vec<ExactSibling<'r>>,
}
