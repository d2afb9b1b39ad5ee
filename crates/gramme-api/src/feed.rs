//! The request and the lines of `POST /v1/feed/{bucket}` (`docs/feed.md`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where a consumer continues. The empty request reads all keys once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FeedRequest {
    /// The last saved cursor of each partition.
    pub cursors: BTreeMap<u16, String>,
    /// Whether the response goes on with new changes once it has caught up.
    pub follow: bool,
    /// Whether the put of a large collection has all its elements.
    pub whole: bool,
    /// Where a partition without a cursor begins.
    pub from: FeedStart,
    /// The partitions to read, if several consumers divide them. The default is all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<u16>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum FeedStart {
    /// With all keys.
    #[default]
    Start,
    /// With the next change.
    Now,
}

/// One line of a feed. Which fields it has depends on its type.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(transform = describe_lines))]
#[serde(default)]
pub struct FeedLine {
    /// `reset`, `put`, `delete`, `cursor`, `status`, `problem` or `end`.
    #[serde(rename = "type")]
    pub kind: String,
    pub partition: u16,
    pub cursor: String,
    /// Whether the cursor's partition has no older changes left.
    pub caught_up: bool,
    /// Whether a put omits the elements of its collection, which the consumer must read.
    pub large: bool,
    /// How many partitions have not caught up, and the age of the oldest change that they may lack.
    pub behind: u64,
    pub lag_ms: u64,
}

/// Adds the fields that a client parses only on demand, and says which ones each type has.
#[cfg(test)]
fn describe_lines(schema: &mut schemars::Schema) {
    let string = |description: &str| serde_json::json!({ "type": "string", "description": description });
    let object = |description: &str| serde_json::json!({ "type": "object", "description": description });
    let values = object("A value in the exact form of docs/format/entries.md.");
    let others = [
        ("key", string("The key of a put or a delete, if it is UTF-8.")),
        ("key_base64", string("Any other key.")),
        (
            "values",
            serde_json::json!({ "type": "array", "items": values, "description": "The siblings of a put that is not large." }),
        ),
        ("collection", object("The `type` and `length` of a large collection.")),
        ("problem", serde_json::json!({ "$ref": "#/components/schemas/Problem" })),
    ];
    let properties = schema.get_mut("properties").and_then(|all| all.as_object_mut()).expect("a struct");
    properties.extend(others.map(|(name, schema)| (name.to_owned(), schema)));
    let types: [(&[&str], &[&str]); 5] = [
        (&["reset", "put", "delete"], &["partition"]),
        (&["cursor"], &["partition", "cursor", "caught_up"]),
        (&["status"], &["behind", "lag_ms"]),
        (&["problem"], &["problem"]),
        (&["end"], &[]),
    ];
    let variant = |(names, required)| serde_json::json!({ "properties": { "type": { "enum": names } }, "required": required });
    schema.insert("oneOf".to_owned(), types.into_iter().map(variant).collect());
    schema.insert("required".to_owned(), serde_json::json!(["type"]));
}
