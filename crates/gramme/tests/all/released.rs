//! Compatibility with releases (`docs/upgrade.md#releases`): the data of each stays usable.

mod data;
mod killed;
mod migration;
mod raw_http;
mod regions;
mod strict;
