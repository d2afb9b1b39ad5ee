//! Compatibility with releases (`docs/upgrade.md#releases`): the data of each stays usable.

mod data;
mod level4;
mod raw_http;
mod regions;
