//! `gramme del`: deletes a key. A delete is itself a write, which later writers see.

use crate::data::put::as_json;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::keys::KeyArguments;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_explanation, print_json};
use gramme_client::{ContextToken, Write};
use serde_json::json;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme del carts u42\n  gramme del carts u42 --context \"$(gramme get carts u42 --context)\"\n\nWithout --context it deletes the versions that a read sees at that moment. Deleting a missing key is not an error."
)]
pub(crate) struct Del {
    #[command(flatten)]
    key: KeyArguments,
    /// Delete exactly the versions that this context covers; later writes are kept
    #[arg(long, value_name = "CONTEXT")]
    context: Option<String>,
    /// Override the bucket's settings for this write, such as "w=all; timeout=2s"
    #[arg(long, value_name = "TEXT")]
    consistency: Option<String>,
    /// Print on stderr which nodes were contacted, and when each replied
    #[arg(long)]
    explain: bool,
    /// Print the new context, the acknowledgements and the responding node as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Del {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.key.check()?;
        self.nodes.clone().with_client(|client| async move {
            let write = Write {
                context: self.context.as_ref().map(ContextToken::new),
                consistency: self.consistency.clone(),
                explain: self.explain,
                ..Write::default()
            };
            let written = client.delete(&self.key.bucket, &self.key.key(), &write).await?;
            let Some(written) = written else {
                return if self.json { print_json(&json!({ "deleted": false })) } else { Ok(()) };
            };
            if self.explain {
                print_explanation(&written.via);
            }
            if self.json { print_json(&as_json(&written)) } else { Ok(()) }
        })
    }
}
