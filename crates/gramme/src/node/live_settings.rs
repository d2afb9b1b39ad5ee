//! `gramme config get` and `set`: the settings of running nodes that change without a restart.

use crate::data::bucket::parse_settings;
use clap::Args;
use gramme_api::activity::ClusterSettings;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{lines, print_json, print_line, table};
use gramme_text::escapes;
use serde_json::Value as Json;

#[derive(Args)]
#[command(after_help = "Example:\n  gramme config get")]
pub(super) struct Get {
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme config set log.slow_ms=20\n  gramme config set log.level=info,gramme_node=debug\n\nA node that restarts goes back to its settings file."
)]
pub(super) struct Set {
    /// log.level=LEVEL or log.slow_ms=TIME
    #[arg(required = true, value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Get {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move { show(&client.settings().await?, self.json) })
    }
}

impl Set {
    pub(super) fn run(self) -> Result<(), Failure> {
        let settings = parse_settings(&self.settings)?;
        self.nodes
            .clone()
            .with_client(|client| async move { show(&client.change_settings(&settings).await?, self.json) })
    }
}

fn show(response: &Json, json: bool) -> Result<(), Failure> {
    if json {
        return print_json(response);
    }
    let (ClusterSettings { nodes, missing }, mut table) =
        (parse(response)?, table(["NODE", "log.level", "log.slow_ms"]));
    for node in nodes {
        let slow_ms = if node.slow_ms < 0.0 { "off".to_owned() } else { node.slow_ms.to_string() };
        table.add_row([node.node, escapes::line(&node.log_level), slow_ms]);
    }
    for node in missing {
        table.add_row([&*node, "no answer", ""]);
    }
    print_line(&lines(&table))
}
