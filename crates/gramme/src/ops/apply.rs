//! `gramme apply`: makes buckets and users match a file (`docs/apply.md`).
//!
//! Invariant: the cluster has checked every bucket and user of the file before the first is changed.

mod file;
mod plan;

pub(crate) use file::Setup;

use clap::Args;
use gramme_cli::conversion::follow_conversion;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, print_json, print_line, remark};
use gramme_client::Client;
use plan::{Action, Plan};
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme apply shop.toml --check   show what differs; exits with 3 if any does\n  gramme apply shop.toml           change it\n\nIt deletes no keys, and keeps the settings that the file leaves out. docs/apply.md describes the file."
)]
pub(crate) struct Apply {
    /// The TOML file with the buckets and users
    file: PathBuf,
    /// Only show what differs
    #[arg(long)]
    check: bool,
    /// Also remove the users that the file lacks
    #[arg(long)]
    prune: bool,
    /// Print the changes as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Apply {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let setup = Setup::read(&self.file)?;
        self.nodes.clone().with_client(|client| async move {
            let plan = Plan::make(&client, &setup, self.nodes.token()?.as_deref(), self.prune).await?;
            if !self.json {
                plan.steps.iter().try_for_each(|step| print_line(&step.description))?;
                if !plan.other_users.is_empty() {
                    remark(&format!(
                        "The file lacks the users {}: --prune removes them.",
                        plan.other_users.join(", ")
                    ));
                }
            }
            if !self.check {
                carry_out(&plan, &setup, client, &self.nodes, self.json).await?;
            }
            let count = counted(plan.steps.len() as u64, "change", "changes");
            if self.json {
                let changes = Vec::from_iter(plan.steps.iter().map(|step| &step.description));
                print_json(
                    &json!({ "changes": changes, "applied": !self.check, "other_users": plan.other_users }),
                )?;
            } else if plan.steps.is_empty() {
                print_line("nothing to change")?;
            } else if !self.check {
                print_line(&format!("made {count}"))?;
            }
            match self.check && !plan.steps.is_empty() {
                true => Err(Failure::conflict(format!("the file needs {count}: run this without --check"))),
                false => Ok(()),
            }
        })
    }
}

/// Makes the cluster match, for a client that is no user. Returns the changes in words.
pub(crate) async fn apply(setup: &Setup, client: Client, nodes: &Nodes) -> Result<Vec<String>, Failure> {
    let plan = Plan::make(&client, setup, None, false).await?;
    carry_out(&plan, setup, client, nodes, true).await?;
    Ok(plan.steps.into_iter().map(|step| step.description).collect())
}

async fn carry_out(
    plan: &Plan<'_>,
    setup: &Setup,
    mut client: Client,
    nodes: &Nodes,
    is_quiet: bool,
) -> Result<(), Failure> {
    // An earlier run may have left a conversion running, so all strict buckets are awaited.
    let strict = setup.buckets.iter().filter(|bucket| bucket.settings["consistency"] == "strict");
    let (buckets, users) =
        plan.steps.split_at(plan.steps.partition_point(|step| matches!(step.action, Action::Bucket(_))));
    for step in buckets {
        step.carry_out(&client).await?;
    }
    for bucket in strict {
        follow_conversion(&client, &bucket.name, is_quiet).await?;
    }
    for step in users {
        step.carry_out(&client).await?;
        if let Action::FirstUser(user) = step.action {
            client = nodes.builder()?.token(&user.tokens[0]).connect(&client.nodes()).await?;
        }
    }
    Ok(())
}
