//! The `gramme` binary. It runs a node or a local cluster, and has the commands for using and operating any cluster.
//!
//! Each command has its own file, with its arguments first and then its implementation. All commands share [`support::failure`] (one clear
//! sentence and an exit code), [`support::nodes`] (how to find the cluster) and [`support::output`]. A node's code is in `gramme-server`,
//! and the client is in `gramme-client`.
#![forbid(unsafe_code)]

mod arguments;
mod backup;
mod chaos;
mod cluster;
mod completions;
mod data;
mod dev;
mod node;
mod ops;
mod support;
mod version;

use arguments::Arguments;
use clap::{CommandFactory, FromArgMatches};
use gramme_alloc as _; // sets the allocator
use std::process::ExitCode;
use support::output::{remark, stderr_columns};
use support::{paths, verbs, wrap};

fn main() -> ExitCode {
    let command = paths::check_all(Arguments::command());
    let args = verbs::reorder(&command, std::env::args_os().collect());
    let arguments =
        command.try_get_matches_from(args).and_then(|matches| Arguments::from_arg_matches(&matches));
    match arguments.unwrap_or_else(|error| exit(&error)).run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Prints the help or a usage error, and exits. Clap wraps only the help.
fn exit(error: &clap::Error) -> ! {
    let text = error.to_string();
    if error.use_stderr() && text.lines().any(|line| wrap::width(line) > stderr_columns()) {
        remark(text.trim_end());
        std::process::exit(error.exit_code());
    }
    error.exit()
}
