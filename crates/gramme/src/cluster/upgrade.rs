//! `gramme cluster upgrade`: shows which release each node runs, and enables the newest release's formats.

use clap::Args;
use gramme_api::settings::{self, NodeRelease};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{lines, print_json, print_text, table};
use std::io::{BufRead, IsTerminal};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster upgrade          show each node's release, and ask\n  gramme cluster upgrade --yes    do not ask\n\nUntil you confirm, any node can roll back to the previous release. docs/upgrade.md lists all steps."
)]
pub(super) struct Upgrade {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Print as JSON; without --yes, only show the current state
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Upgrade {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.nodes.with_client(|client| async move {
            let response = client.upgrade_status().await?;
            let status: settings::Upgrade = parse(&response)?;
            if !self.json {
                print_text(&render(&status))?;
            }
            let is_done = status.level >= status.newest;
            if is_done || !self.yes && (self.json || !confirm()?) {
                return if self.json { print_json(&response) } else { Ok(()) };
            }
            let status = client.upgrade().await?;
            if self.json { print_json(&status) } else { print_text("done: the cluster uses the new formats") }
        })
    }
}

fn render(status: &settings::Upgrade) -> String {
    let mut rows = table(["NODE", "RELEASE", "FORMATS", "STATE"]);
    let mut nodes: Vec<&NodeRelease> = status.nodes.iter().collect();
    nodes.sort_by_cached_key(|node| natural::key(&node.name));
    for node in nodes {
        let level = node.level.map_or("unknown".to_string(), |level| level.to_string());
        let state = if node.up { "up" } else { "down" };

        rows.add_row([&node.name, node.release.as_deref().unwrap_or("unknown"), &level, state]);
    }
    let (level, newest) = (status.level, status.newest);
    let summary = match level >= newest {
        true => format!("The cluster uses format level {level}, the newest that this release knows."),
        false => format!("The cluster uses format level {level}, and this release knows {newest}."),
    };
    format!("{}\n\n{summary}", lines(&rows))
}

/// Asks the user for confirmation. Returns false if stdin is not a terminal.
fn confirm() -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        print_text("Nothing was changed: add --yes to use the new formats.")?;
        return Ok(false);
    }
    eprint!("After this no node can go back to an older release. Go on? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::{Value as Json, json};

    #[test]
    fn the_screen_names_each_node_with_its_release() {
        let node = |name: &str, up: bool, level: Json| json!({ "name": name, "up": up, "release": "0.1.0", "level": level });
        let nodes = [node("n2", false, Json::Null), node("n1", true, json!(1))];
        let screen = render(&fixture(&json!({ "level": 0, "newest": 1, "nodes": nodes })));
        let rows = "n1    0.1.0    1        up\nn2    0.1.0    unknown  down\n";
        assert!(screen.contains(rows), "{screen}");
        assert!(screen.ends_with("uses format level 0, and this release knows 1."), "{screen}");
    }
}
