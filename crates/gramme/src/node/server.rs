//! `gramme server`: runs one node. Flags override the environment, which overrides the settings file.

use super::own_files::{self, OwnFiles};
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_dev::process::DELAY_SYNCS;
use gramme_server::run::{Heap, RunError};
use gramme_server::settings::{Settings, SettingsError};
use std::io::{BufRead, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme server                     one node, with its files in gramme-data\n  gramme server --config shop/n1/gramme.toml\n  gramme server --config n1.toml --set storage.engine=memory\n  gramme server --config n4.toml --join 10.0.0.1:7402\n\nEvery setting can also be given with --set, or as an environment variable such as GRAMME_LISTEN__HTTP. docs/settings.md explains them."
)]
pub(crate) struct Server {
    /// The settings file. Without one, the node makes its own, with a token and certificates: see docs/one-node.md
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The name of a node that makes its own settings [default: n1]
    #[arg(long, conflicts_with = "config")]
    name: Option<String>,
    /// Where to listen for HTTP clients
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// Where to listen for Redis clients
    #[arg(long, value_name = "HOST:PORT")]
    resp: Option<String>,
    /// Where to listen for other nodes
    #[arg(long, value_name = "HOST:PORT")]
    peer: Option<String>,
    /// The directory for everything that the node stores
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The peer address of a cluster member, through which this node asks to join; may be repeated. If the settings file has no node.id,
    /// one is added
    #[arg(long, value_name = "HOST:PORT")]
    join: Vec<String>,
    /// Override any setting
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Stop when stdin closes, as it does when the parent process exits
    #[arg(long, hide = true)]
    with_parent: bool,
    /// How many nodes share the memory of this machine
    #[arg(long, hide = true, default_value_t = 1)]
    nodes_on_machine: u32,
}

/// Gives the server access to the global allocator.
struct Allocator;

impl Heap for Allocator {
    fn allocated_bytes(&self) -> u64 {
        gramme_alloc::allocated_bytes()
    }

    fn release_free_pages(&self) {
        gramme_alloc::release_free_pages();
    }
}

impl Server {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let mut flags: Vec<(&str, String)> = Vec::new();
        let named = [("listen.http", &self.http), ("listen.resp", &self.resp), ("listen.peer", &self.peer)];
        for (key, value) in named {
            flags.extend(value.clone().map(|value| (key, value)));
        }
        for set in &self.set {
            let (key, value) = set.split_once('=').ok_or_else(|| {
                Failure::usage(format!("--set {set}: write SECTION.KEY=VALUE, such as log.level=debug"))
            })?;
            flags.push((key, value.to_string()));
        }
        let settings = self.settings(flags)?;
        let settings = Settings { nodes_on_machine: self.nodes_on_machine, ..settings };
        gramme_alloc::save_address_space();
        if self.with_parent {
            stop_with_parent()?;
        }
        gramme_server::logs::start(&settings).map_err(Failure::usage)?;
        let settings = match &settings.seed_file {
            Some(seed_file) => super::seeded::prepare(&settings, seed_file)?,
            None => Some(settings),
        };
        let Some(settings) = settings else { return Ok(()) };
        gramme_server::exit_on_shard_panic();
        let ended = gramme_server::run::run(settings.clone(), Some(Arc::new(Allocator)), |_| {});
        if let Err(RunError::Removed) = ended {
            return super::seeded::retire(&settings);
        }
        ended.map_err(|e| match e {
            RunError::StoreFailed(..) => {
                Failure::with_exit_code(gramme_server::run::STORE_FAILED_EXIT as u8, e.to_string())
            }
            e => Failure::failed(e.to_string()),
        })
    }

    /// Loads the settings. A joining node that has no id yet gets one.
    fn settings(&self, mut flags: Vec<(&str, String)>) -> Result<Settings, Failure> {
        let refuse = |error: SettingsError| Failure::usage(error.0.join("\ngramme: "));
        flags.extend((!self.join.is_empty()).then(|| ("cluster.seeds", self.join.join(","))));
        if self.config.is_none() && std::env::var_os("GRAMME_CLUSTER__SEED_FILE").is_none() {
            let directory = Path::new(self.data_dir.as_deref().unwrap_or(own_files::DIRECTORY));
            let files = OwnFiles { directory, name: self.name.as_deref(), seeds: &self.join };
            return files.prepare(&|path| Settings::load(Some(path), environment(), &flags).map_err(refuse));
        }
        flags.splice(..0, self.data_dir.clone().map(|directory| ("storage.data_dir", directory)));
        flags.extend(self.name.clone().map(|name| ("node.name", name)));
        let Some(config) = self.config.as_deref().filter(|_| !self.join.is_empty()) else {
            return Settings::load(self.config.as_deref(), environment(), &flags).map_err(refuse);
        };
        let (settings, new_id) = Settings::load_to_join(config, environment(), &flags).map_err(refuse)?;
        if let Some(id) = new_id {
            remark(&format!(
                "gramme: this node's id is now {id}: node.id was written into {}, and must stay there",
                config.display()
            ));
        }
        Ok(settings)
    }
}

/// Returns the environment variables that are valid UTF-8, as all settings are. Kubernetes sets an empty zone if a pod has none.
pub(crate) fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, value)| name != "GRAMME_NODE__ZONE" || !value.is_empty())
}

const LINE_BYTES_MAX: u64 = 64;

/// Sends this process SIGTERM when stdin closes, so that it shuts down normally. Until then, obeys [`DELAY_SYNCS`].
fn stop_with_parent() -> Result<(), Failure> {
    use rustix::process::{Signal, getpid, kill_process};
    let watch = || {
        let (mut stdin, mut line) = (std::io::stdin().lock(), Vec::new());
        while stdin.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|read| read > 0) {
            if let Some(Ok(ms)) =
                String::from_utf8_lossy(&line).trim_end().strip_prefix(DELAY_SYNCS).map(str::parse)
            {
                gramme_server::delay_syncs(ms);
            }
            line.clear();
        }
        if let Err(e) = kill_process(getpid(), Signal::TERM) {
            remark(&format!(
                "gramme: the parent process has exited, and this process cannot stop itself: {e}"
            ));
        }
    };
    std::thread::Builder::new()
        .name("parent".to_string())
        .spawn(watch)
        .map(drop)
        .map_err(|e| Failure::failed(format!("no thread could be started: {e}")))
}
