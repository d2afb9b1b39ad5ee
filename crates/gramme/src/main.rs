//! The `gramme` binary. It runs a node or a local cluster, and has the commands for using and operating any cluster.
//!
//! Each command has its own file, with its arguments first and then its implementation. All commands share [`gramme_cli`]. The largest
//! have their own crates: [`gramme_dev`], [`gramme_import`], [`gramme_backup`] and [`gramme_chaos`].
#![forbid(unsafe_code)]

mod arguments;
mod cluster;
mod completions;
mod data;
mod node;
mod ops;
mod version;

use arguments::{Arguments, paths, verbs};
use clap::{CommandFactory, FromArgMatches};
use gramme_alloc as _; // sets the allocator
use gramme_cli::output::{remark, stderr_columns};
use gramme_cli::wrap;
use std::process::ExitCode;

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
