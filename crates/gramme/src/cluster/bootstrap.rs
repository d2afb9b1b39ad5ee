//! `gramme cluster bootstrap`: starts a new cluster without the members that have never run.

use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_json, print_text};
use serde_json::json;

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster bootstrap --yes-others-have-no-data\n\nEmpty nodes wait for all members, since those may have the cluster's data. If they do, start them instead: after this command, their keys read as missing until they return."
)]
pub(super) struct Bootstrap {
    /// Confirm that the members that are down have no data
    #[arg(long, required = true)]
    yes_others_have_no_data: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Bootstrap {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            let (mut started, mut silent) = (Vec::new(), Vec::new());
            for (node, response) in client.bootstrap().await {
                match response {
                    Ok(_) => started.push(node),
                    Err(error) if error.status().is_none() => silent.push(node),
                    Err(error) => return Err(Failure::failed(format!("{node}: {error}"))),
                }
            }
            if started.is_empty() {
                return Err(Failure::failed("no node has responded: see `gramme status`"));
            }
            match self.json {
                true => print_json(&json!({ "started": started, "silent": silent })),
                false => print_text(&format!("these nodes wait for no other member: {}", started.join(", "))),
            }
        })
    }
}
