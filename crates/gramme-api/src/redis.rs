//! `GET /v1/redis/slow`: the slowest of the commands in a node's SLOWLOG.

use serde::{Deserialize, Serialize};

/// A node's slowest Redis commands.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SlowCommands {
    /// The slowest first.
    pub commands: Vec<SlowCommand>,
}

/// A Redis command that took long.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SlowCommand {
    /// When it ended, as RFC 3339 in UTC.
    pub time: String,
    pub took_us: u64,
    /// Its name and arguments, shortened as in SLOWLOG. Bytes that are not UTF-8 are replaced.
    pub words: Vec<String>,
    /// The client's address.
    pub client: String,
}
