//! The settings of a node. They come from one TOML file, from the environment (`GRAMME_SECTION__KEY`) and from flags;
//! flags win over the environment, and the environment over the file. The process reads them once at its start and
//! passes them on explicitly; there are no globals.
//!
//! The settings are never guessed: an unknown key is an error that names the key, its place and the nearest known one.
//! A door that strangers could reach is refused unless it has a token (HTTP, RESP) or TLS (peers), or the operator
//! wrote `insecure = true`. `docs/settings.md` describes every key, and a test checks that it does.

mod birth;
mod keys;
pub(crate) mod log_filter;
mod read;

pub use keys::{KEYS, Key, Kind};

use crate::config::tls::Tls;
use gramme_core::NodeId;
use std::fmt;
use std::path::{Path, PathBuf};

/// The settings of one node; see `docs/settings.md` for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The id of this member of the cluster.
    pub node_id: NodeId,
    /// The name of this node in logs; if it is empty, the cluster file names the node.
    pub node_name: String,
    /// The zone of this node: the nodes that fail together. If it is `None`, the cluster file has the zone.
    pub node_zone: Option<String>,
    pub cluster_file: PathBuf,
    /// Peer doors (`host:port`) that this node calls while it reaches no peer.
    pub seeds: Vec<String>,
    /// The directory in which this node stores everything.
    pub data_dir: PathBuf,
    pub engine: EngineKind,
    /// The memory limit, in MiB. If it is `None`, the limit follows from what the system allows.
    pub memory_mb: Option<u32>,
    /// How many nodes share the memory of this machine and its cgroup. No key sets it: `gramme dev` does.
    pub nodes_on_machine: u32,
    /// Memory for caches of decoded records and table blocks, in MiB. If it is `None`, it follows from the memory limit.
    pub cache_mb: Option<u32>,
    /// Free space that the disk must keep, in MiB. Below it the node refuses writes, and still serves reads.
    pub reserve_mb: u32,
    /// The most disk space that hints for other nodes may take, in MiB.
    pub hints_mb: u32,
    /// A warning if somebody gave a setting of an earlier release that has no effect any more.
    pub without_effect: Option<&'static str>,
    /// The time between two audits of a partition with another home, in seconds.
    pub audit_seconds: u32,
    /// The time in which the node rereads everything that it stores, in hours.
    pub scrub_hours: u32,
    /// The address at which the HTTP door listens: `host:port`.
    pub http: String,
    /// The address at which the Redis door listens: `host:port`.
    pub resp: String,
    /// The address at which the peer door listens: `host:port`.
    pub peer: String,
    /// The address at which peers reach this node, `host:port`. If it is `None`, the cluster file has the address, or
    /// else it is where the peer door listens.
    pub advertise: Option<String>,
    /// The number of threads that own partitions; never 0 (the loader replaces 0 by the number of cores).
    pub shards: usize,
    /// How long the node still serves after it was asked to stop, while it says that it is not ready, in seconds.
    pub drain_seconds: u32,
    /// The processor time after which a script is aborted, in milliseconds.
    pub script_ms: u32,
    /// The token that clients must present; `None` lets everyone in.
    pub token: Option<Token>,
    /// The certificates for connections to peers; `None` means plain TCP.
    pub tls: Option<TlsFiles>,
    /// Whether clients may or must use TLS, if `tls` is set.
    pub client_tls: ClientTls,
    /// Whether a door without a token or TLS may listen where other machines reach it.
    pub insecure: bool,
    /// The level of the log: `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,gramme_node=debug`.
    pub log_level: String,
    pub log_format: LogFormat,
    /// The file to which orders that change the cluster are also written, one JSON object a line.
    pub audit_file: Option<PathBuf>,
}

/// Whether clients use TLS at the HTTP door and the Redis door.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientTls {
    /// The doors take plain connections only.
    Off,
    /// The doors take both kinds of connections at the same port.
    Optional,
    /// The doors refuse plain connections from other machines.
    Required,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineKind {
    /// On disk, in tables: the keys need not fit into memory.
    Fjall,
    /// On disk, in a log, with all keys in memory.
    Log,
    /// In memory: all data is lost when the process ends.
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
    /// A line for people.
    Text,
    /// One JSON object a line.
    Json,
}

/// A shared secret; its `Debug` form does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Returns whether a client presented this token. The comparison takes the same time for every text of the same
    /// length.
    pub fn admits(&self, presented: &[u8]) -> bool {
        use subtle::ConstantTimeEq;
        self.0.as_bytes().ct_eq(presented).into()
    }
}

impl Token {
    /// Returns the secret itself, which this node presents to other nodes of the cluster.
    pub(crate) fn reveal(&self) -> &str {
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
    /// The authority that signed every node's certificate.
    pub ca: PathBuf,
    /// Another certificate, which clients see. If it is `None`, they see the one above.
    pub clients: Option<ClientFiles>,
}

/// The PEM files of a certificate for clients alone, such as one of a public authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    /// The certificate chain.
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// The faults of the settings, one sentence each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsError(pub Vec<String>);

impl fmt::Display for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl std::error::Error for SettingsError {}

impl Settings {
    /// Reads the settings: from `file` if there is one, then from the variables in `env` that are named
    /// `GRAMME_SECTION__KEY`, then from `flags` as (`section.key`, value). The last source that names a key wins.
    /// Relative paths in the file are relative to the file's directory, others to the working directory. The error
    /// lists everything that is wrong, not only the first fault.
    pub fn load(
        file: Option<&Path>,
        env: impl IntoIterator<Item = (String, String)>,
        flags: &[(&str, String)],
    ) -> Result<Settings, SettingsError> {
        let mut problems = Vec::new();
        let draft = draft(file, env, flags, &mut problems)?;
        finish(draft, problems)
    }

    /// Reads the settings of a node that asks to join and may have no id yet. If the file has no `node.id`, and
    /// everything else is in order, this function durably writes a random one into the file, and also returns it.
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
        draft.name(id);
        let settings = finish(draft, problems)?;
        birth::write_id(file, id).map_err(|wrong| SettingsError(vec![wrong]))?;
        Ok((settings, Some(id)))
    }

    /// Looks for settings that contradict each other or cannot work on this machine, such as open doors and missing
    /// files. Returns warnings. Needs no running cluster, and changes nothing.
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
            let clients =
                clients.flat_map(|it| [("tls.clients_cert", &it.cert), ("tls.clients_key", &it.key)]);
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
        let shared = pairs.into_iter().filter(|((_, one), (_, other))| is_same_place(one, other));
        let told = shared.map(|((one, address), (other, _))| {
            let port = address.rsplit_once(':').map_or("", |(_, port)| port);
            format!("{one} and {other} both name port {port}: give each a port of its own")
        });
        told.collect()
    }

    /// Checks the files of `[tls]`. Returns a warning if peers refuse the certificate already, or will soon. The error
    /// says why a node cannot start with the files.
    pub fn check_tls(&self) -> Result<Option<String>, SettingsError> {
        let tls = self.tls.as_ref().map(Tls::load).transpose().map_err(|wrong| SettingsError(vec![wrong]))?;
        Ok(tls.and_then(|tls| tls.warning()))
    }
}

/// Collects the settings from all sources, and adds what is wrong with them to `problems`.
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
    let home = file.and_then(Path::parent).unwrap_or(Path::new("")).to_owned();
    let mut draft = keys::Draft::new(home.clone());
    for entry in entries {
        draft.base = if entry.in_file { home.clone() } else { PathBuf::new() };
        if let Err(what) = (entry.key.take)(&mut draft, &entry.text) {
            problems.push(format!("{}: {} {what}", entry.place, entry.key.name));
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

/// Returns whether two doors at these addresses (`host:port`) would listen at the same port of the same address. Port 0
/// never does, since the system chooses another port for each.
fn is_same_place(one: &str, other: &str) -> bool {
    let place = |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        let host = if is_localhost(host) { "127.0.0.1" } else { host };
        Some((host.to_owned(), port.parse::<u16>().ok().filter(|port| *port != 0)?))
    };
    let (Some((one, port)), Some((other, other_port))) = (place(one), place(other)) else { return false };
    // `[::]` takes the port of IPv4 as well.
    let covers = |one: &str, other: &str| one == "[::]" || one == "0.0.0.0" && !other.starts_with('[');
    port == other_port && (one == other || covers(&one, &other) || covers(&other, &one))
}

/// Returns whether only this machine can reach `host:port`.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    is_localhost(host) || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns whether this is the name of the machine itself. Names may be in upper case, and end with a dot.
fn is_localhost(host: &str) -> bool {
    host.strip_suffix('.').unwrap_or(host).eq_ignore_ascii_case("localhost")
}

#[cfg(test)]
mod tests;
