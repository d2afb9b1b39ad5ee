//! The table of all settings: each key's name, its TOML type, and the function that parses its value.

use super::{ClientFiles, ClientTls, EngineKind, LogFormat, RedisRole, Settings, TlsFiles, Token, read};
use gramme_core::NodeId;
use gramme_core::limits::{
    AUDIT_MS, HINTS_MB, HINTS_MB_MAX, MEMBER_TEXT_BYTES_MAX, REGION_AUDIT_MS, SCRIPT_MS, SCRUB_MS,
    SLOW_COMMAND_MS, SLOW_MS_MAX,
};
use gramme_node::Timeouts;
use gramme_text::units::Unit;
use std::path::{Path, PathBuf};

pub struct Key {
    /// `section.key`, as in the file.
    pub name: &'static str,
    /// Its type in the file.
    pub kind: Kind,
    /// Parses the value into the draft. The error completes a sentence that begins with the key's name.
    pub(super) parse: fn(&mut Draft, &str) -> Result<(), String>,
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

/// The type of a value in a file. In the environment and in flags every value is text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// A list of strings, or one comma-separated string.
    List,
    Number,
    /// A number, or a string with a unit.
    Quantity,
    /// `true` or `false`.
    Flag,
}

impl Kind {
    /// Returns the type's name with its article, for error messages.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Text => "a string",
            Kind::List => "a list of strings",
            Kind::Number => "a whole number",
            Kind::Quantity => "a whole number, or a string with a unit",
            Kind::Flag => "true or false",
        }
    }
}

pub const KEYS: &[Key] = &[
    key("node.id", Kind::Text, |d, v| put(&mut d.node_id, v.parse::<NodeId>())),
    key("node.name", Kind::Text, |d, v| put_text(&mut d.node_name, v)),
    key("node.zone", Kind::Text, |d, v| put_zone(&mut d.node_zone, v)),
    key("cluster.file", Kind::Text, |d, v| put_path(d, v, |d| &mut d.cluster_file)),
    key("cluster.seed_file", Kind::Text, |d, v| put_path(d, v, |d| &mut d.seed_file)),
    key("cluster.strict_file", Kind::Text, |d, v| put_path(d, v, |d| &mut d.strict_file)),
    key("cluster.seeds", Kind::List, |d, v| put_addresses(&mut d.seeds, v)),
    key("storage.data_dir", Kind::Text, |d, v| put_path(d, v, |d| &mut d.data_dir)),
    key("storage.engine", Kind::Text, |d, v| {
        let engines =
            [("fjall", EngineKind::Fjall), ("log", EngineKind::Log), ("memory", EngineKind::Memory)];
        one_of(&mut d.engine, v, &engines)
    }),
    key("storage.memory_mb", Kind::Quantity, |d, v| {
        quantity(&mut d.memory_mb, v, Unit::Mebibytes, EngineKind::Log.memory_mb_min(), MEMORY_MB_MAX)
    }),
    key("storage.cache_mb", Kind::Quantity, |d, v| {
        quantity(&mut d.cache_mb, v, Unit::Mebibytes, 1, CACHE_MB_MAX)
    }),
    key("storage.reserve_mb", Kind::Quantity, |d, v| {
        quantity(&mut d.reserve_mb, v, Unit::Mebibytes, 1, RESERVE_MB_MAX)
    }),
    key("storage.read_threads", Kind::Number, |d, v| number(&mut d.read_threads, v, 1, 1024)),
    key("storage.hints_mb", Kind::Quantity, |d, v| {
        quantity(&mut d.hints_mb, v, Unit::Mebibytes, 1, HINTS_MB_MAX)
    }),
    key("repair.audit_seconds", Kind::Quantity, |d, v| {
        quantity(&mut d.audit_seconds, v, Unit::Seconds, 10, AUDIT_SECONDS_MAX)
    }),
    key("repair.scrub_hours", Kind::Quantity, |d, v| {
        quantity(&mut d.scrub_hours, v, Unit::Hours, 1, SCRUB_HOURS_MAX)
    }),
    key("repair.region_audit_hours", Kind::Quantity, |d, v| {
        quantity(&mut d.region_audit_hours, v, Unit::Hours, 1, SCRUB_HOURS_MAX)
    }),
    key("regions.proxy", Kind::Text, |d, v| put_proxy(&mut d.region_proxy, v)),
    key("regions.mb_per_s", Kind::Quantity, |d, v| {
        quantity(&mut d.region_mb_per_s, v, Unit::Mebibytes, 0, REGION_MB_PER_S_MAX)
    }),
    key("regions.compress", Kind::Flag, |d, v| {
        one_of(&mut d.region_compress, v, &[("true", true), ("false", false)])
    }),
    key("listen.http", Kind::Text, |d, v| put_address(&mut d.http, v)),
    key("listen.resp", Kind::Text, |d, v| put_address(&mut d.resp, v)),
    key("listen.peer", Kind::Text, |d, v| put_address(&mut d.peer, v)),
    key("listen.advertise", Kind::Text, |d, v| put_reachable(&mut d.advertise, v)),
    key("server.shards", Kind::Number, |d, v| number(&mut d.shards, v, 0, SHARDS_MAX)),
    key("server.drain_seconds", Kind::Quantity, |d, v| {
        quantity(&mut d.drain_seconds, v, Unit::Seconds, 0, DRAIN_SECONDS_MAX)
    }),
    key("server.script_ms", Kind::Quantity, |d, v| {
        quantity(&mut d.script_ms, v, Unit::Milliseconds, 10, SCRIPT_MS as u32)
    }),
    key("server.redis_role", Kind::Text, |d, v| {
        let roles = [
            ("both", RedisRole::Both),
            ("standalone", RedisRole::Standalone),
            ("cluster", RedisRole::Cluster),
        ];
        one_of(&mut d.redis_role, v, &roles)
    }),
    key("server.timeout_factor", Kind::Number, |d, v| {
        number(&mut d.timeout_factor, v, 1, Timeouts::FACTOR_MAX)
    }),
    key("security.token", Kind::Text, |d, v| {
        let token = check_token(v)?;
        put(&mut d.token, Ok::<_, String>(token))
    }),
    key("security.token_file", Kind::Text, |d, v| {
        check_path(v)?;
        let path = d.base.join(v);
        let text = std::fs::read(&path)
            .map(|bytes| gramme_api::text_file::decode(&bytes))
            .map_err(|e| format!("names {}, which cannot be read: {e}", path.display()))?;
        d.token_from_file = Some(check_token(text.trim())?);
        Ok(())
    }),
    key("security.insecure", Kind::Flag, |d, v| {
        one_of(&mut d.insecure, v, &[("true", true), ("false", false)])
    }),
    key("security.hosts", Kind::List, |d, v| put_hosts(&mut d.hosts, v)),
    key("tls.cert", Kind::Text, |d, v| put_path(d, v, |d| &mut d.tls_cert)),
    key("tls.key", Kind::Text, |d, v| put_path(d, v, |d| &mut d.tls_key)),
    key("tls.ca", Kind::Text, |d, v| put_path(d, v, |d| &mut d.tls_ca)),
    key("tls.clients_cert", Kind::Text, |d, v| put_path(d, v, |d| &mut d.clients_cert)),
    key("tls.clients_key", Kind::Text, |d, v| put_path(d, v, |d| &mut d.clients_key)),
    key("tls.clients", Kind::Text, |d, v| {
        one_of(
            &mut d.client_tls,
            v,
            &[("off", ClientTls::Off), ("optional", ClientTls::Optional), ("required", ClientTls::Required)],
        )
    }),
    key("log.level", Kind::Text, |d, v| {
        super::log_filter::check(v)?;
        put_text(&mut d.log_level, v)
    }),
    key("log.slow_ms", Kind::Quantity, |d, v| {
        quantity(&mut d.slow_ms, v, Unit::Milliseconds, 0, SLOW_MS_MAX)
    }),
    key("log.format", Kind::Text, |d, v| {
        one_of(&mut d.log_format, v, &[("text", LogFormat::Text), ("json", LogFormat::Json)])
    }),
    key("log.audit_file", Kind::Text, |d, v| put_path(d, v, |d| &mut d.audit_file)),
];

/// The settings that have been read so far.
pub(super) struct Draft {
    /// The directory of the settings file, which is the base of default paths.
    settings_dir: PathBuf,
    /// The base of relative paths in the current entry: the settings file's directory, or the working directory.
    pub(super) base: PathBuf,
    node_id: Option<NodeId>,
    node_name: Option<String>,
    node_zone: Option<String>,
    cluster_file: Option<PathBuf>,
    seed_file: Option<PathBuf>,
    strict_file: Option<PathBuf>,
    seeds: Option<Vec<String>>,
    data_dir: Option<PathBuf>,
    engine: Option<EngineKind>,
    memory_mb: Option<u32>,
    cache_mb: Option<u32>,
    reserve_mb: Option<u32>,
    read_threads: Option<u32>,
    hints_mb: Option<u32>,
    script_ms: Option<u32>,
    redis_role: Option<RedisRole>,
    timeout_factor: Option<u32>,
    audit_seconds: Option<u32>,
    scrub_hours: Option<u32>,
    region_audit_hours: Option<u32>,
    region_proxy: Option<String>,
    region_mb_per_s: Option<u32>,
    region_compress: Option<bool>,
    http: Option<String>,
    resp: Option<String>,
    peer: Option<String>,
    advertise: Option<String>,
    shards: Option<u32>,
    drain_seconds: Option<u32>,
    token: Option<Token>,
    token_from_file: Option<Token>,
    insecure: Option<bool>,
    hosts: Option<Vec<String>>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    tls_ca: Option<PathBuf>,
    clients_cert: Option<PathBuf>,
    clients_key: Option<PathBuf>,
    client_tls: Option<ClientTls>,
    log_level: Option<String>,
    slow_ms: Option<u32>,
    log_format: Option<LogFormat>,
    audit_file: Option<PathBuf>,
}

impl Draft {
    /// Creates an empty draft. Default paths are relative to `settings_dir`.
    pub(super) fn new(settings_dir: PathBuf) -> Draft {
        Draft {
            base: settings_dir.clone(),
            settings_dir,
            node_id: None,
            node_name: None,
            node_zone: None,
            cluster_file: None,
            seed_file: None,
            strict_file: None,
            seeds: None,
            data_dir: None,
            engine: None,
            memory_mb: None,
            cache_mb: None,
            reserve_mb: None,
            read_threads: None,
            hints_mb: None,
            script_ms: None,
            redis_role: None,
            timeout_factor: None,
            audit_seconds: None,
            scrub_hours: None,
            region_audit_hours: None,
            region_proxy: None,
            region_mb_per_s: None,
            region_compress: None,
            http: None,
            resp: None,
            peer: None,
            advertise: None,
            shards: None,
            drain_seconds: None,
            token: None,
            token_from_file: None,
            insecure: None,
            hosts: None,
            tls_cert: None,
            tls_key: None,
            tls_ca: None,
            clients_cert: None,
            clients_key: None,
            client_tls: None,
            log_level: None,
            slow_ms: None,
            log_format: None,
            audit_file: None,
        }
    }

    /// Returns whether `node.id` is missing.
    pub(super) fn lacks_id(&self) -> bool {
        self.node_id.is_none() && self.seed_file.is_none()
    }

    /// Sets `node.id`.
    pub(super) fn set_id(&mut self, id: NodeId) {
        self.node_id = Some(id);
    }

    /// Fills in the defaults. Returns `None` if a setting without a default is missing.
    pub(super) fn finish(self, problems: &mut Vec<String>) -> Option<Settings> {
        let clients = match (self.clients_cert, self.clients_key) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some(ClientFiles { cert, key }),
            _ => {
                problems.push(
                    "a separate certificate for clients needs both tls.clients_cert and tls.clients_key"
                        .into(),
                );
                None
            }
        };
        let tls = match (self.tls_cert, self.tls_key, self.tls_ca) {
            (None, None, None) if clients.is_some() => {
                problems.push(
                    "tls.clients_cert is only for clients: nodes also need tls.cert, tls.key and tls.ca from the cluster's own CA"
                        .into(),
                );
                None
            }
            (None, None, None) => None,
            (Some(cert), Some(key), Some(ca)) => Some(TlsFiles { cert, key, ca, clients }),
            _ => {
                problems.push(
                    "[tls] is incomplete: TLS between peers needs all of tls.cert, tls.key and tls.ca".into(),
                );
                None
            }
        };
        if self.token.is_some() && self.token_from_file.is_some() {
            problems.push("both security.token and security.token_file are set: keep one of them".into());
        }
        let fjall_mb_min = EngineKind::Fjall.memory_mb_min();
        if self.engine == Some(EngineKind::Fjall) && self.memory_mb.is_some_and(|mb| mb < fjall_mb_min) {
            problems.push(format!(
                "storage.memory_mb is too low for the memtables of the fjall engine: use {fjall_mb_min} or more"
            ));
        }
        if self.seed_file.is_some()
            && (self.node_id.is_some() || self.node_name.is_none() || self.seeds.is_none())
        {
            problems.push("with cluster.seed_file, a node finds its id by itself: set node.name and cluster.seeds, and no node.id".into());
        }
        let Some(node_id) = self.node_id.or(self.seed_file.as_ref().map(|_| NodeId(0))) else {
            let is_reported =
                |problem: &String| problem.contains("node.id") || problem.contains(read::NO_TOML);
            if !problems.iter().any(is_reported) {
                problems.push(
                    "node.id is missing: it says which member of the cluster this node is, as in the settings file that `gramme cluster init` wrote for it"
                        .into(),
                );
            }
            return None;
        };
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        let shards = match self.shards.unwrap_or(0) {
            0 => cores().min(SHARDS_MAX as usize),
            shards => shards as usize,
        };
        let data_dir = self.data_dir.unwrap_or_else(|| self.settings_dir.join("data"));
        // A node writes the file that it derives, and its settings may be read-only.
        let cluster_file = self.cluster_file.unwrap_or_else(|| match self.seed_file {
            Some(_) => data_dir.with_file_name("cluster.gramme"),
            None => self.settings_dir.join("cluster.gramme"),
        });
        Some(Settings {
            node_id,
            node_name: self.node_name.unwrap_or_default(),
            node_zone: self.node_zone,
            strict_file: self.strict_file.unwrap_or_else(|| cluster_file.with_extension("strict")),
            cluster_file,
            seeds: self.seeds.unwrap_or_default(),
            seed_file: self.seed_file,
            data_dir,
            engine: self.engine.unwrap_or(EngineKind::Log),
            memory_mb: self.memory_mb,
            nodes_on_machine: 1,
            cache_mb: self.cache_mb,
            reserve_mb: self.reserve_mb.unwrap_or(RESERVE_MB),
            read_threads: self.read_threads.unwrap_or(gramme_storage::READ_THREADS as u32),
            hints_mb: self.hints_mb.unwrap_or(HINTS_MB),
            script_ms: self.script_ms.unwrap_or(SCRIPT_MS as u32),
            redis_role: self.redis_role.unwrap_or(RedisRole::Both),
            timeouts: self.timeout_factor.map(Timeouts::times).unwrap_or_default(),
            audit_seconds: self.audit_seconds.unwrap_or((AUDIT_MS / 1000) as u32),
            scrub_hours: self.scrub_hours.unwrap_or((SCRUB_MS / MS_PER_HOUR) as u32),
            region_audit_hours: self.region_audit_hours.unwrap_or((REGION_AUDIT_MS / MS_PER_HOUR) as u32),
            region_proxy: self.region_proxy,
            region_mb_per_s: self.region_mb_per_s.unwrap_or(0),
            region_compress: self.region_compress.unwrap_or(true),
            http: self.http.unwrap_or_else(|| "127.0.0.1:7400".into()),
            resp: self.resp.unwrap_or_else(|| "127.0.0.1:7401".into()),
            peer: self.peer.unwrap_or_else(|| "127.0.0.1:7402".into()),
            advertise: self.advertise,
            shards,
            drain_seconds: self.drain_seconds.unwrap_or(0),
            token: self.token.or(self.token_from_file),
            tls,
            client_tls: self.client_tls.unwrap_or(ClientTls::Required),
            insecure: self.insecure.unwrap_or(false),
            hosts: self.hosts.unwrap_or_default(),
            log_level: self.log_level.unwrap_or_else(|| "info".into()),
            slow_ms: self.slow_ms.unwrap_or(SLOW_COMMAND_MS as u32),
            log_format: self.log_format.unwrap_or(LogFormat::Text),
            audit_file: self.audit_file,
        })
    }
}

const fn key(name: &'static str, kind: Kind, parse: fn(&mut Draft, &str) -> Result<(), String>) -> Key {
    Key { name, kind, parse }
}

fn put<T, E: std::fmt::Display>(slot: &mut Option<T>, value: Result<T, E>) -> Result<(), String> {
    *slot = Some(value.map_err(|e| format!("is not valid: {e}"))?);
    Ok(())
}

fn put_text(slot: &mut Option<String>, text: &str) -> Result<(), String> {
    *slot = Some(text.to_owned());
    Ok(())
}

fn put_path(
    draft: &mut Draft,
    text: &str,
    slot: fn(&mut Draft) -> &mut Option<PathBuf>,
) -> Result<(), String> {
    check_path(text)?;
    let path = draft.base.join(Path::new(text));
    *slot(draft) = Some(path);
    Ok(())
}

/// Rejects `~` and variables, which only a shell expands. Taken literally, they would name a new directory.
fn check_path(text: &str) -> Result<(), String> {
    if text.is_empty() {
        return Err("is empty: write a path".into());
    }
    if text.starts_with('~') || text.split('/').any(|part| part.starts_with('$')) {
        return Err(format!("is {text:?}, but settings do not expand ~ or variables: use the full path"));
    }
    if text.contains("://") {
        return Err("is a URL: write the path of a local file or directory".into());
    }
    Ok(())
}

fn put_address(slot: &mut Option<String>, text: &str) -> Result<(), String> {
    if let Some((_, rest)) = text.split_once("://") {
        return Err(format!("is {text:?}: write only host:port, such as {:?}", rest.trim_end_matches('/')));
    }
    port_of(text).ok_or_else(|| format!("is {text:?}: write host:port, such as \"127.0.0.1:7400\""))?;
    put_text(slot, text)
}

fn put_proxy(slot: &mut Option<String>, text: &str) -> Result<(), String> {
    // The text is not quoted here, because it may contain a password.
    if text.contains('@') {
        return Err(
            "has a user name, but proxies that need one are not supported: write only host:port".into()
        );
    }
    if text.contains('/') || !matches!(port_of(text), Some(1..)) {
        return Err(format!("is {text:?}: write only host:port, such as \"proxy.example:3128\""));
    }
    put_text(slot, text)
}

fn put_reachable(slot: &mut Option<String>, text: &str) -> Result<(), String> {
    check_reachable(text)?;
    put_text(slot, text)
}

fn put_addresses(slot: &mut Option<Vec<String>>, text: &str) -> Result<(), String> {
    let addresses = text.split(',').map(str::trim).filter(|address| !address.is_empty());
    let addresses: Vec<String> = addresses.map(str::to_owned).collect();
    addresses.iter().try_for_each(|address| check_reachable(address))?;
    *slot = Some(addresses);
    Ok(())
}

fn put_hosts(slot: &mut Option<Vec<String>>, text: &str) -> Result<(), String> {
    let hosts = slot
        .insert(text.split(',').map(str::trim).filter(|host| !host.is_empty()).map(str::to_owned).collect());
    let is_name =
        |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    match hosts.iter().find(|host| *host != "*" && !is_name(host)) {
        Some(host) => {
            Err(format!("has {host:?}: write names without a port, such as \"db.example\", or \"*\" for all"))
        }
        None => Ok(()),
    }
}

/// Checks an address that this node advertises or connects to.
fn check_reachable(address: &str) -> Result<(), String> {
    let is_specific = !address.starts_with("0.0.0.0:") && !address.starts_with("[::]:");
    match port_of(address) {
        Some(1..) if is_specific && address.len() <= MEMBER_TEXT_BYTES_MAX => Ok(()),
        _ => Err(format!(
            "is {address:?}: write host:port as other machines reach it, such as \"10.0.0.4:7402\""
        )),
    }
}

/// Returns the port of `host:port`.
fn port_of(address: &str) -> Option<u16> {
    let (host, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|_| !host.is_empty())
}

fn put_zone(slot: &mut Option<String>, text: &str) -> Result<(), String> {
    if text.is_empty() || text.len() > MEMBER_TEXT_BYTES_MAX || text.chars().any(char::is_control) {
        return Err(format!(
            "is {text:?}: write 1 to {MEMBER_TEXT_BYTES_MAX} bytes of text, such as \"rack-a\""
        ));
    }
    put_text(slot, text)
}

fn number(slot: &mut Option<u32>, text: &str, min: u32, max: u32) -> Result<(), String> {
    match text.parse::<u32>() {
        Ok(value) if (min..=max).contains(&value) => {
            *slot = Some(value);
            Ok(())
        }
        _ => Err(format!("is {text}: use an integer from {min} to {max}")),
    }
}

fn quantity(slot: &mut Option<u32>, text: &str, unit: Unit, min: u32, max: u32) -> Result<(), String> {
    let value = unit.parse(text).ok_or_else(|| format!("is {text}: use {}", unit.advice()))?;
    number(slot, &value.to_string(), min, max)
}

fn one_of<T: Copy>(slot: &mut Option<T>, text: &str, words: &[(&str, T)]) -> Result<(), String> {
    match words.iter().find(|(word, _)| *word == text) {
        Some((_, value)) => {
            *slot = Some(*value);
            Ok(())
        }
        None => {
            let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
            Err(format!("is {text:?}: use {}", words.join(" or ")))
        }
    }
}

/// Validates a token. It is sent in HTTP headers and Redis commands, so it must be printable and have no spaces.
fn check_token(text: &str) -> Result<Token, String> {
    if text.len() < TOKEN_BYTES_MIN {
        return Err(format!("is too short to be a secret: use at least {TOKEN_BYTES_MIN} characters"));
    }
    if !text.bytes().all(|b| b.is_ascii_graphic()) {
        return Err(
            "has spaces or characters that are not printable ASCII, which HTTP headers cannot carry".into()
        );
    }
    Ok(Token::from(text))
}

const MEMORY_MB_MAX: u32 = 1 << 24;
/// The default disk reserve: the space that the engine needs to merge new tables into the first level, plus a margin.
const RESERVE_MB: u32 = 256;
const RESERVE_MB_MAX: u32 = 1 << 20;
const CACHE_MB_MAX: u32 = 1 << 20;
/// At most an hour: service supervisors kill a process that takes longer to exit.
const DRAIN_SECONDS_MAX: u32 = 60 * 60;
/// At most a day between audits, and a year per scrub. Less frequent checks would find damage too late.
const AUDIT_SECONDS_MAX: u32 = 24 * 60 * 60;
const SCRUB_HOURS_MAX: u32 = 366 * 24;
/// More than any link carries.
const REGION_MB_PER_S_MAX: u32 = 100_000;
const MS_PER_HOUR: u64 = 60 * 60 * 1000;
/// Messages carry the number of the sender's shard in one byte.
const SHARDS_MAX: u32 = 128;
const TOKEN_BYTES_MIN: usize = 8;
