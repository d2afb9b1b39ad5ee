//! A node's settings. They come from a TOML file, the environment (`GRAMME_SECTION__KEY`) and flags. Flags override the environment, which
//! overrides the file. They are read once at startup and passed explicitly; there are no globals.
//!
//! An unknown key is an error that names the key, its location and the closest known key. A door that other machines can reach must have a
//! token (HTTP, RESP) or TLS (peers), unless `insecure = true` is set. `docs/settings.md` describes every key, which a test enforces.

mod assign_id;
mod keys;
pub(crate) mod log_filter;
mod read;

pub use keys::{KEYS, Key, Kind};

use crate::config::tls::Tls;
use gramme_core::NodeId;
use std::fmt;
use std::path::{Path, PathBuf};

/// What kind of Redis server a node claims to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedisRole {
    /// A standalone server that also answers CLUSTER, so that both kinds of client work.
    Both,
    Standalone,
    Cluster,
}

impl RedisRole {
    pub const NAMES: [&str; 3] = ["both", "standalone", "cluster"];

    /// Returns the mode that INFO and HELLO report.
    pub(crate) fn mode(self) -> &'static str {
        if self == RedisRole::Cluster { "cluster" } else { "standalone" }
    }

    /// Returns the server and version that HELLO reports. redis-py refuses to cache unless they are those of Redis 7.4 or later. The
    /// default role keeps the reply of earlier releases.
    pub(crate) fn product(self) -> (&'static str, &'static str) {
        if self == RedisRole::Both { ("gramme", gramme_commands::REDIS_VERSION) } else { ("redis", "7.4.0") }
    }
}

/// The settings of one node; see `docs/settings.md` for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The id of this member of the cluster.
    pub node_id: NodeId,
    /// This node's name in logs. If empty, the name comes from the cluster file.
    pub node_name: String,
    /// This node's zone (failure domain). If `None`, it comes from the cluster file.
    pub node_zone: Option<String>,
    pub cluster_file: PathBuf,
    /// If set, the node derives its cluster file from this one, and finds its id by its name. Until then, `node_id` is 0.
    pub seed_file: Option<PathBuf>,
    /// Where the node notes the strict buckets.
    pub strict_file: PathBuf,
    /// Peer addresses (`host:port`) that this node dials while some peer is not connected.
    pub seeds: Vec<String>,
    /// The directory in which this node stores everything.
    pub data_dir: PathBuf,
    pub engine: EngineKind,
    /// The memory limit, in MiB. If `None`, it is derived from the system's limits.
    pub memory_mb: Option<u32>,
    /// How many nodes share the memory of this machine and its cgroup. Set only by `gramme dev`; it has no settings key.
    pub nodes_on_machine: u32,
    /// Memory for caches of decoded records and table blocks, in MiB. If `None`, it is derived from the memory limit.
    pub cache_mb: Option<u32>,
    /// The minimum free disk space, in MiB. Below it, the node refuses writes but still serves reads.
    pub reserve_mb: u32,
    /// The most disk reads that run at once.
    pub read_threads: u32,
    /// The most disk space that hints for other nodes may take, in MiB.
    pub hints_mb: u32,
    /// The time between two audits of a partition with another home, in seconds.
    pub audit_seconds: u32,
    /// How long a full scrub of the stored data takes, in hours.
    pub scrub_hours: u32,
    /// How long it takes to audit all partitions against each other region, in hours.
    pub region_audit_hours: u32,
    /// The HTTP proxy (`host:port`) through which this node connects to other regions.
    pub region_proxy: Option<String>,
    /// How fast this node may fetch missed writes from other regions, in MiB per second; 0 for no limit.
    pub region_mb_per_s: u32,
    /// Whether this node compresses what it sends to other regions.
    pub region_compress: bool,
    /// The address at which the HTTP door listens: `host:port`.
    pub http: String,
    /// The address at which the Redis door listens: `host:port`.
    pub resp: String,
    /// The address at which the peer door listens: `host:port`.
    pub peer: String,
    /// The address at which peers reach this node: `host:port`. If `None`, it comes from the cluster file, or else is the peer door's
    /// address.
    pub advertise: Option<String>,
    /// The number of threads that own partitions; never 0 (the loader replaces 0 by the number of cores).
    pub shards: usize,
    /// How long the node keeps serving, while reporting "not ready", after it is asked to stop, in seconds.
    pub drain_seconds: u32,
    /// The CPU time after which a script is aborted, in milliseconds.
    pub script_ms: u32,
    pub redis_role: RedisRole,
    /// The timeouts, stretched by `server.timeout_factor`.
    pub timeouts: gramme_node::Timeouts,
    /// The token that clients must present. `None` disables authentication.
    pub token: Option<Token>,
    /// The certificates for connections to peers; `None` means plain TCP.
    pub tls: Option<TlsFiles>,
    /// Whether clients may or must use TLS, if `tls` is set.
    pub client_tls: ClientTls,
    /// Whether a door without a token or TLS may listen on an address that other machines can reach.
    pub insecure: bool,
    /// Further host names that the HTTP door serves without a token. `*` stands for all.
    pub hosts: Vec<String>,
    /// The log level: `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,gramme_node=debug`.
    pub log_level: String,
    /// From how many milliseconds a request counts as slow.
    pub slow_ms: u32,
    pub log_format: LogFormat,
    /// An extra file for the audit log of admin commands that change the cluster, with one JSON object per line.
    pub audit_file: Option<PathBuf>,
}

/// Whether clients use TLS at the HTTP door and the Redis door.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientTls {
    /// The doors accept only plaintext connections.
    Off,
    /// The doors accept both plaintext and TLS on the same port.
    Optional,
    /// The doors refuse plaintext connections from other machines.
    Required,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineKind {
    /// On disk, in tables: the keys need not fit into memory.
    Fjall,
    /// On disk, in a log, with all keys in memory.
    Log,
    /// In memory: all data is lost when the process exits.
    Memory,
}

impl EngineKind {
    /// The lowest memory limit, in MiB, under which a node works with this engine.
    pub(crate) fn memory_mb_min(self) -> u32 {
        match self {
            EngineKind::Fjall => 96,
            EngineKind::Log | EngineKind::Memory => 16,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

/// A shared secret; its `Debug` form does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Returns whether `presented` is this token. The comparison is constant-time for inputs of equal length.
    pub fn admits(&self, presented: &[u8]) -> bool {
        use subtle::ConstantTimeEq;
        self.0.as_bytes().ct_eq(presented).into()
    }
}

impl Token {
    /// Returns the secret itself, which this node presents to other nodes of the cluster.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Token {
    fn from(text: &str) -> Token {
        Token(text.to_owned())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(hidden)")
    }
}

/// The PEM files for mutual TLS between peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// This node's certificate chain.
    pub cert: PathBuf,
    /// The private key of this node.
    pub key: PathBuf,
    /// The CA that signed every node's certificate.
    pub ca: PathBuf,
    /// A separate certificate to present to clients. If `None`, they get the node's certificate.
    pub clients: Option<ClientFiles>,
}

/// The PEM files of a certificate that is presented only to clients, such as one from a public CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    /// The certificate chain.
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// The errors in the settings, one sentence each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsError(pub Vec<String>);

impl fmt::Display for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl std::error::Error for SettingsError {}

impl Settings {
    /// Reads the settings from `file` (if any), then from the `GRAMME_SECTION__KEY` variables in `env`, then from `flags`, given as
    /// (`section.key`, value). The last source that sets a key wins. Relative paths in the file are resolved against the file's directory,
    /// and others against the working directory. The error lists every problem, not just the first.
    pub fn load(
        file: Option<&Path>,
        env: impl IntoIterator<Item = (String, String)>,
        flags: &[(&str, String)],
    ) -> Result<Settings, SettingsError> {
        let mut problems = Vec::new();
        let draft = draft(file, env, flags, &mut problems)?;
        finish(draft, problems)
    }

    /// Reads the settings of a joining node, which may have no id yet. If `node.id` is missing and everything else is valid, durably writes
    /// a random id to the file and also returns it.
    pub fn load_to_join(
        file: &Path,
        env: impl IntoIterator<Item = (String, String)>,
        flags: &[(&str, String)],
    ) -> Result<(Settings, Option<NodeId>), SettingsError> {
        let mut problems = Vec::new();
        let mut draft = draft(Some(file), env, flags, &mut problems)?;
        if !problems.is_empty() || !draft.lacks_id() {
            return finish(draft, problems).map(|settings| (settings, None));
        }
        let id = NodeId(crate::os::random::word());
        draft.set_id(id);
        let settings = finish(draft, problems)?;
        assign_id::write_id(file, id).map_err(|error| SettingsError(vec![error]))?;
        Ok((settings, Some(id)))
    }

    /// Checks for settings that conflict or cannot work on this machine, such as unprotected doors and missing files. Returns warnings.
    /// Needs no running cluster, and changes nothing.
    pub fn check(&self) -> Result<Vec<String>, SettingsError> {
        let mut problems = self.shared_ports();
        let mut warnings = Vec::new();
        let mut door = |key: &str, address: &str, guarded: bool, guard: &str| {
            if guarded || is_loopback(address) {
                return;
            }
            let open = format!("{key} = {address:?} can be reached from other machines without {guard}");
            if self.insecure {
                warnings.push(format!("{open}, which security.insecure allows"));
            } else {
                problems.push(format!(
                    "{open}: set {guard}, listen on 127.0.0.1, or allow it with security.insecure = true"
                ));
            }
        };
        door("listen.http", &self.http, self.token.is_some(), "security.token");
        door("listen.resp", &self.resp, self.token.is_some(), "security.token");
        door("listen.peer", &self.peer, self.tls.is_some(), "[tls]");
        if let Some(tls) = &self.tls {
            let own = [("tls.cert", &tls.cert), ("tls.key", &tls.key), ("tls.ca", &tls.ca)];
            let clients = tls.clients.iter();
            let clients = clients
                .flat_map(|files| [("tls.clients_cert", &files.cert), ("tls.clients_key", &files.key)]);
            for (key, path) in own.into_iter().chain(clients) {
                if let Err(e) = std::fs::File::open(path) {
                    problems.push(format!("{key} names {}, which cannot be read: {e}", path.display()));
                }
            }
        }
        if problems.is_empty() { Ok(warnings) } else { Err(SettingsError(problems)) }
    }

    /// Returns a problem for each pair of doors that would listen at the same address and port.
    fn shared_ports(&self) -> Vec<String> {
        let doors = [("listen.http", &self.http), ("listen.resp", &self.resp), ("listen.peer", &self.peer)];
        let pairs = [(0, 1), (0, 2), (1, 2)].map(|(one, other)| (doors[one], doors[other]));
        let shared = pairs.into_iter().filter(|((_, one), (_, other))| addresses_conflict(one, other));
        let problems = shared.map(|((one, address), (other, _))| {
            let port = address.rsplit_once(':').map_or("", |(_, port)| port);
            format!("{one} and {other} both use port {port}: give each a port of its own")
        });
        problems.collect()
    }

    /// Checks the `[tls]` files. Returns a warning if peers already reject the certificate or soon will, and an error if a node cannot
    /// start with these files.
    pub fn check_tls(&self) -> Result<Option<String>, SettingsError> {
        let tls = self.tls.as_ref().map(Tls::load).transpose().map_err(|error| SettingsError(vec![error]))?;
        Ok(tls.and_then(|tls| tls.warning()))
    }
}

/// Collects the settings from all sources, and adds any errors to `problems`.
fn draft(
    file: Option<&Path>,
    env: impl IntoIterator<Item = (String, String)>,
    flags: &[(&str, String)],
    problems: &mut Vec<String>,
) -> Result<keys::Draft, SettingsError> {
    let mut entries = Vec::new();
    if let Some(path) = file {
        match read::text(path) {
            Ok(text) => entries.extend(read::file(&text, path, problems)),
            Err(e) => {
                return Err(SettingsError(vec![format!(
                    "the settings file {} cannot be read: {e}",
                    path.display()
                )]));
            }
        }
    }
    entries.extend(read::env(env, problems));
    entries.extend(read::flags(flags, problems));
    let settings_dir = file.and_then(Path::parent).unwrap_or(Path::new("")).to_owned();
    let mut draft = keys::Draft::new(settings_dir.clone());
    for entry in entries {
        draft.base = if entry.in_file { settings_dir.clone() } else { PathBuf::new() };
        if let Err(problem) = (entry.key.parse)(&mut draft, &entry.text) {
            problems.push(format!("{}: {} {problem}", entry.location, entry.key.name));
        }
    }
    Ok(draft)
}

fn finish(draft: keys::Draft, mut problems: Vec<String>) -> Result<Settings, SettingsError> {
    match draft.finish(&mut problems) {
        Some(settings) if problems.is_empty() => Ok(settings),
        _ => Err(SettingsError(problems)),
    }
}

/// Returns whether two listen addresses (`host:port`) conflict. Port 0 never conflicts, since the OS picks a different port each time.
fn addresses_conflict(one: &str, other: &str) -> bool {
    let parse = |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        let host = if is_localhost(host) { "127.0.0.1" } else { host };
        Some((host.to_owned(), port.parse::<u16>().ok().filter(|port| *port != 0)?))
    };
    let (Some((one, port)), Some((other, other_port))) = (parse(one), parse(other)) else { return false };
    // `[::]` also binds the IPv4 port.
    let covers = |one: &str, other: &str| one == "[::]" || one == "0.0.0.0" && !other.starts_with('[');
    port == other_port && (one == other || covers(&one, &other) || covers(&other, &one))
}

/// Returns whether only this machine can reach `host:port`.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    is_localhost(host) || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns whether `host` is `localhost`, ignoring case and a trailing dot.
fn is_localhost(host: &str) -> bool {
    host.strip_suffix('.').unwrap_or(host).eq_ignore_ascii_case("localhost")
}

#[cfg(test)]
mod tests;
