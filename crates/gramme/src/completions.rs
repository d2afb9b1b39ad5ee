//! `gramme completions`: prints a shell completion script. It also writes the man pages for packages, since both are generated from the
//! command definitions.

use crate::arguments::Arguments;
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use gramme_cli::failure::Failure;
use gramme_cli::output::print_value;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme completions bash > ~/.local/share/bash-completion/completions/gramme\n  gramme completions --manual ~/.local/share/man/man1"
)]
pub(crate) struct Completions {
    /// The shell
    #[arg(required_unless_present = "manual", ignore_case = true)]
    shell: Option<Shell>,
    /// Write a man page for each command to this directory
    #[arg(long, value_name = "DIR", conflicts_with = "shell", value_parser = gramme_cli::paths::whole())]
    manual: Option<PathBuf>,
}

impl Completions {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if let Some(directory) = &self.manual {
            return std::fs::create_dir_all(directory)
                .and_then(|()| clap_mangen::generate_to(Arguments::command(), directory))
                .map_err(|e| Failure::io("cannot write the manual pages into", directory, &e));
        }
        let mut script = Vec::new();
        if let Some(shell) = self.shell {
            clap_complete::generate(shell, &mut Arguments::command(), "gramme", &mut script);
        }
        print_value(&script)
    }
}
