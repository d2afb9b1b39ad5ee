//! The only program of Gramme. It runs a node or a local cluster, and has the commands for any cluster.
//!
//! Each command has its own file, first its arguments and then what it does. All commands share [`failure`] (one clear
//! sentence and an exit code), [`nodes`] (how to find the cluster) and [`output`]. The code of a node is in
//! `gramme-server`, and the client in `gramme-client`.
#![forbid(unsafe_code)]

mod arguments;
mod backup;
mod bench;
mod bucket;
mod changing;
mod chaos;
mod clock;
mod cluster;
mod completions;
mod config;
mod convert;
mod del;
mod dev;
mod doctor;
mod export;
mod failure;
mod get;
mod import;
mod keys;
mod ls;
mod nodes;
mod output;
mod paths;
mod progress;
mod put;
mod repair;
mod resp_client;
mod ring;
mod rows;
mod server;
mod status;
mod tls;
mod top;
mod transfers;
mod user;
mod verbs;
mod version;

use arguments::Arguments;
use clap::{CommandFactory, FromArgMatches};
use gramme_alloc as _; // sets the allocator
use std::process::ExitCode;

fn main() -> ExitCode {
    let command = paths::check_all(Arguments::command());
    let words = verbs::in_order(&command, std::env::args_os().collect());
    let arguments = Arguments::from_arg_matches(&command.get_matches_from(words));
    match arguments.unwrap_or_else(|error| error.exit()).run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
