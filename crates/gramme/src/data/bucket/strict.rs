//! Follows the conversion of a bucket, and `gramme bucket recover`.

use clap::Args;
use gramme_api::strict::{Recovered, StrictBuckets, StrictState};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_json, print_text};
use gramme_cli::progress::Steps;
use gramme_client::Client;
use std::time::{Duration, Instant};

/// Waits until a bucket that was made strict serves clients.
pub(super) async fn follow_conversion(client: &Client, name: &str, is_quiet: bool) -> Result<(), Failure> {
    let (mut steps, mut missing_since) = (Steps::begin(100, is_quiet), None);
    loop {
        let StrictBuckets { buckets } = parse(&client.strict_buckets().await?)?;
        match buckets.iter().find(|bucket| bucket.bucket == name) {
            Some(bucket) if matches!(bucket.state, StrictState::Cleaning | StrictState::Open) => break,
            Some(bucket) if bucket.state != StrictState::Closed => {
                let percent = bucket.percent.unwrap_or(0);
                let message = match bucket.state {
                    StrictState::Copying => format!("copying the keys of {name}: {}%", percent / 10 * 10),
                    _ => "waiting for all members, which `gramme status` lists; the conversion goes on if you stop this command".to_owned(),
                };
                steps.at(percent, &message);
            }
            // The node that has answered may not know the layout yet.
            _ if missing_since.get_or_insert_with(Instant::now).elapsed() < GOSSIP_WAIT => {}
            _ => {
                return Err(Failure::failed(format!(
                    "the conversion of {name} was aborted, by an administrator or because the bucket has keys and the cluster has several regions"
                )));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    steps.end();
    Ok(())
}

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
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const GOSSIP_WAIT: Duration = Duration::from_secs(5);
