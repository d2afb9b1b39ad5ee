//! `gramme config`, and its `check`, which reports all errors in a settings file, without starting a node.

use super::live_settings::{Get, Set};
use clap::{Args, Subcommand};
use gramme_cli::failure::Failure;
use gramme_cli::output::{print_json, print_text};
use gramme_server::cluster_file::ClusterFile;
use gramme_server::settings::Settings;
use serde_json::json;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme config check shop/n1/gramme.toml\n  gramme config set log.level=debug"
)]
pub(crate) struct Config {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Check a settings file for errors, without starting a node
    Check(Check),
    /// Show the log level and the threshold for slow requests of all running nodes
    Get(Get),
    /// Change them without a restart
    Set(Set),
}

#[derive(Args)]
#[command(after_help = "Example:\n  gramme config check shop/n1/gramme.toml")]
struct Check {
    /// The settings file
    #[arg(required_unless_present = "config")]
    file: Option<PathBuf>,
    /// The settings file, given as a flag as in `gramme server`
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    config: Option<PathBuf>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

impl Config {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Check(check) => check.run(),
            Action::Get(get) => get.run(),
            Action::Set(set) => set.run(),
        }
    }
}

impl Check {
    fn run(self) -> Result<(), Failure> {
        let file = self.file.or(self.config).unwrap_or_default();
        let result = problems(&file);
        let (errors, warnings) = match result {
            Ok(warnings) => (Vec::new(), warnings),
            Err(errors) => (errors, Vec::new()),
        };
        if self.json {
            print_json(&json!({ "ok": errors.is_empty(), "mistakes": errors, "warnings": warnings }))?;
        } else {
            warnings.iter().try_for_each(|warning| print_text(&format!("warning: {warning}")))?;
        }
        match errors.is_empty() {
            true if self.json => Ok(()),
            true => print_text(&format!("{} is fine", file.display())),
            false => Err(Failure::failed(errors.join("\ngramme: "))),
        }
    }
}

/// Checks a settings file. Returns the errors that would stop a node from starting, or the warnings if there are no errors.
fn problems(file: &std::path::Path) -> Result<Vec<String>, Vec<String>> {
    let settings =
        Settings::load(Some(file), crate::node::server::environment(), &[]).map_err(|error| error.0)?;
    let mut errors = Vec::new();
    let checked = settings.check().and_then(|mut warnings| {
        warnings.extend(settings.check_tls()?);
        Ok(warnings)
    });
    let warnings = checked.unwrap_or_else(|error| {
        errors.extend(error.0);
        Vec::new()
    });
    // A node with a store has run before, so it may have joined since the cluster file was written.
    let may_start = |cluster: &ClusterFile| {
        let is_member = cluster.layout.member(settings.node_id).is_some();
        is_member || !settings.seeds.is_empty() || gramme_server::has_store(&settings.data_dir)
    };
    let cluster = match &settings.seed_file {
        Some(seed_file) => super::seeded::read_cluster(seed_file).map(|(cluster, _)| cluster),
        None => ClusterFile::read(&settings.cluster_file).map_err(|error| error.to_string()),
    };
    match cluster {
        Err(error) => errors.push(error),
        Ok(cluster) if !may_start(&cluster) => errors.push(format!(
            "node.id {} is not among the members in {}: copy the settings that `gramme cluster init` wrote, or name members in cluster.seeds to ask to join",
            settings.node_id,
            settings.cluster_file.display()
        )),
        Ok(_) => {}
    }
    if errors.is_empty() { Ok(warnings) } else { Err(errors) }
}
