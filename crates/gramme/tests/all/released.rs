//! Compatibility with releases (`docs/upgrade.md#releases`): the data of each stays usable, and so do programs that were written against the
//! first.

mod client;
mod command;
mod data;
mod http;
mod level4;
mod raw_http;
mod redis;
mod regions;
