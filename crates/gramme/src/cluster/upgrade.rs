//! `gramme cluster upgrade`: waits until every member has migrated its data, and shows which release each runs.

use clap::Args;
use gramme_api::settings::{self, NodeRelease};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{lines, print_json, print_text, remark, table};
use gramme_client::{Client, Error};
use std::time::{Duration, Instant};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster upgrade                wait for up to ten minutes\n  gramme cluster upgrade --timeout 0    only look\n\nThe exit code is 0 only if every member has migrated. docs/upgrade.md lists all steps."
)]
pub(super) struct Upgrade {
    /// How long to wait at most
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
    /// Has no effect: the command asks nothing
    #[arg(long, hide = true)]
    yes: bool,
    /// Print the members as JSON, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Upgrade {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (began, mut shown) = (Instant::now(), String::new());
        loop {
            let is_last = began.elapsed() >= Duration::from_secs(self.timeout);
            let mut obstacle = None;
            self.nodes.try_with_client(|client| async {
                obstacle = self.poll(client, is_last).await?;
                Ok(())
            })?;
            let Some(obstacle) = obstacle else { return Ok(()) };
            if !self.json && obstacle != shown {
                remark(&format!("waiting: {obstacle}"));
                shown = obstacle;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns what there is to wait for, or prints the result.
    async fn poll(&self, client: Result<Client, Error>, is_last: bool) -> Result<Option<String>, Failure> {
        let response = match async { client?.upgrade_status().await }.await {
            // A node does not answer while it starts and migrates.
            Err(error) if error.is_retryable() && !is_last => return Ok(Some(error.to_string())),
            response => response?,
        };
        let status: settings::Upgrade = parse(&response)?;
        match status.pending() {
            Some(pending) if !is_last => return Ok(Some(pending)),
            Some(pending) if self.json => return Err(failure(&pending)),
            Some(pending) => return print_text(&render(&status)).and(Err(failure(&pending))),
            None if self.json => print_json(&response)?,
            None => print_text(&format!("{}\n\ndone: every member has migrated", render(&status)))?,
        }
        Ok(None)
    }
}

fn failure(pending: &str) -> Failure {
    Failure::failed(format!(
        "{pending}: start them with the new release, or read their logs; see docs/upgrade.md"
    ))
}

fn render(status: &settings::Upgrade) -> String {
    let mut rows = table(["NODE", "RELEASE", "MIGRATED", "STATE"]);
    let mut nodes: Vec<&NodeRelease> = status.nodes.iter().collect();
    nodes.sort_by_cached_key(|node| natural::key(&node.name));
    for node in nodes {
        let (migrated, state) =
            (if node.migrated { "yes" } else { "no" }, if node.up { "up" } else { "down" });
        rows.add_row([&node.name, node.release.as_deref().unwrap_or("unknown"), migrated, state]);
    }
    lines(&rows)
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn the_screen_names_each_node_with_its_release() {
        let node = |name: &str, up: bool, release: &str| json!({ "name": name, "up": up, "release": release, "migrated": up });
        let status = fixture(&json!({ "nodes": [node("n2", false, "0.4.0"), node("n1", true, "0.5.0")] }));
        assert!(
            render(&status).ends_with("n1    0.5.0    yes       up\nn2    0.4.0    no        down"),
            "{}",
            render(&status)
        );
        assert_eq!(status.pending().unwrap(), "1 of 2 members have not migrated: n2");
    }
}
