//! `gramme bucket recover`.

use clap::Args;
use gramme_api::strict::Recovered;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_json, print_text};

#[derive(Args)]
pub(super) struct Recover {
    /// The strict bucket
    bucket: String,
    /// Confirm that the other replicas are gone for good
    #[arg(long)]
    yes_majority_is_lost: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Recover {
    pub(super) fn run(self) -> Result<(), Failure> {
        if !self.yes_majority_is_lost {
            return Err(Failure::usage(format!(
                "a recovery goes on from the best replica that is left. {RISK} If the other nodes can still be started, start them instead. Otherwise add --yes-majority-is-lost"
            )));
        }
        self.nodes.clone().with_client(|client| async move {
            let response = client.recover_bucket(&self.bucket).await?;
            if self.json {
                return print_json(&response);
            }
            let Recovered { bucket, from } = parse(&response)?;
            print_text(&format!("bucket {bucket}: recovered from {from}, which has the only copy until `gramme status` shows other voters. {RISK}"))
        })
    }
}

const RISK: &str = "Acknowledged writes that it lacks are lost, so counters and fencing tokens may go back. If it was still catching up, transactions may be torn.";
