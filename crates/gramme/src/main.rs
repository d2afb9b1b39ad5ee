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
use clap::{CommandFactory, Parser};
use gramme_alloc as _; // sets the allocator
use std::process::ExitCode;

fn main() -> ExitCode {
    let words = verbs::in_order(&Arguments::command(), std::env::args_os().collect());
    match Arguments::parse_from(words).run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
