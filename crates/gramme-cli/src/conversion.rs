//! Follows the conversion of a bucket to a strict one.

use crate::api::parse;
use crate::failure::Failure;
use crate::progress::Steps;
use gramme_api::strict::{StrictBuckets, StrictState};
use gramme_client::Client;
use std::time::{Duration, Instant};

/// Waits until a bucket that was made strict serves clients.
pub async fn follow_conversion(client: &Client, name: &str, is_quiet: bool) -> Result<(), Failure> {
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

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const GOSSIP_WAIT: Duration = Duration::from_secs(5);
