//! `gramme version`: prints the version.

use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::output::{print_json, print_line};
use serde_json::json;

#[derive(Args)]
#[command(after_help = "Example:\n  gramme version --json")]
pub(crate) struct Version {
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

impl Version {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.json {
            true => print_json(&json!({ "version": VERSION, "commit": option_env!("GRAMME_COMMIT") })),
            false => print_line(&format!("gramme {VERSION}")),
        }
    }
}

const VERSION: &str = env!("CARGO_PKG_VERSION");
