//! Prepares a node that is started without a settings file (`docs/one-node.md`): it writes one, with a seed, a token and certificates.
//!
//! All secrets follow from the cluster's join key. So a node that has it can join without fetching anything from an unverified peer.

use crate::cluster::cert::files::{create_dir, replace};
use crate::cluster::cert::{
    Authority, CA_CERT, CA_KEY, CertInfo, NODE_CERT, NODE_KEY, Secrecy, generate_key,
};
use crate::cluster::seed::{DAYS, SEED_FILE, TOKEN};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::SETTINGS_FILE;
use gramme_cli::output::remark;
use gramme_cli::paths::is_occupied;
use gramme_core::limits::PARTITIONS_DEFAULT;
use gramme_server::seed_file::{Founder, SeedFile};
use gramme_server::settings::Settings;
use rcgen::KeyPair;
use ring::digest::{SHA256, digest};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};

/// What the command line says of such a node.
pub(super) struct OwnFiles<'a> {
    pub(super) directory: &'a Path,
    pub(super) name: Option<&'a str>,
    pub(super) seeds: &'a [String],
}

/// Loads the settings from a file, below the environment and the flags.
pub(super) type Load<'a> = &'a dyn Fn(&Path) -> Result<Settings, Failure>;

impl OwnFiles<'_> {
    /// Writes the files unless they are there, and returns the settings.
    pub(super) fn prepare(&self, load: Load<'_>) -> Result<Settings, Failure> {
        let path = self.path(SETTINGS_FILE);
        if !path.exists() {
            self.create(load)?;
        } else if !self.path(JOIN_KEY).exists() {
            return Err(Failure::usage(format!("start this node with --config {}", path.display())));
        }
        let settings = load(&path)?;
        if let Some(name) = self.name.filter(|name| *name != settings.node_name) {
            return Err(Failure::usage(format!(
                "{} is the directory of {}, not of {name}: choose another --data-dir",
                self.directory.display(),
                settings.node_name
            )));
        }
        let address = advertised(&settings);
        self.certify(split(&address).0)?;
        remark(&format!(
            "gramme: {} keeps all its files in {}, and is known to other nodes as {address}",
            settings.node_name,
            self.directory.display()
        ));
        Ok(Settings { advertise: Some(address), ..settings })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The settings file comes last, so that the next start begins anew after an interruption.
    fn create(&self, load: Load<'_>) -> Result<(), Failure> {
        let draft = self.path(DRAFT);
        if is_occupied(self.directory) && !draft.exists() {
            return Err(Failure::usage(format!(
                "{} has other files: name the node's settings with --config, or choose another --data-dir",
                self.directory.display()
            )));
        }
        let given = std::env::var(KEY_VARIABLE).ok().map(|text| JoinKey::parse(&text)).transpose()?;
        let name = match (&given, self.name, self.seeds) {
            (None, name, []) => name.unwrap_or(FOUNDER),
            (Some(_), Some(name), [_, ..]) => name,
            _ => {
                return Err(Failure::usage(format!(
                    "to join a cluster, a node needs --join, --name, and a member's {JOIN_KEY} in {KEY_VARIABLE}"
                )));
            }
        };
        create_dir(self.directory)?;
        let write = |name, text: &str| replace(&self.path(name), text.as_bytes(), Secrecy::OwnerOnly);
        let has_own_token = ["TOKEN", "TOKEN_FILE"]
            .iter()
            .any(|key| std::env::var_os(format!("GRAMME_SECURITY__{key}")).is_some());
        // The settings say where the founder listens, and the token follows from that.
        write(DRAFT, &settings_text(name, &["localhost:7402".to_owned()], false))?;
        let settings = load(&draft)?;
        let key = given.map_or_else(|| JoinKey::generate(&settings), Ok)?;
        let seed = key.seed();
        let cluster = seed.derive().map_err(Failure::usage)?.cluster;

        write(JOIN_KEY, &key.text())?;
        write(SEED_FILE, &toml::to_string(&seed).map_err(|e| Failure::failed(e.to_string()))?)?;
        if !has_own_token {
            write(TOKEN, &key.derive("token"))?;
        }
        self.remove(&[CA_KEY, CA_CERT, NODE_KEY, NODE_CERT]);
        Authority::with_key(&format!("Gramme cluster {cluster}"), key.authority)?.save(self.directory)?;
        let own = [listening(&settings.peer)];
        write(
            SETTINGS_FILE,
            &settings_text(name, if self.seeds.is_empty() { &own } else { self.seeds }, !has_own_token),
        )?;
        self.remove(&[DRAFT]);
        Ok(())
    }

    /// Issues a new certificate if the present one lacks this host. It keeps the others.
    fn certify(&self, host: &str) -> Result<(), Failure> {
        let path = self.path(NODE_CERT);
        let mut hosts = if path.exists() { CertInfo::read(&path)?.hosts } else { Vec::new() };
        if hosts.iter().any(|known| known.eq_ignore_ascii_case(host)) {
            return Ok(());
        }
        hosts.push(host.to_owned());
        let authority = Authority::load(self.directory)?;
        self.remove(&[NODE_CERT, NODE_KEY]);
        authority.issue(self.directory, &hosts, DAYS)
    }

    /// If this fails, so does writing the files again.
    fn remove(&self, names: &[&str]) {
        names.iter().for_each(|name| drop(std::fs::remove_file(self.path(name))));
    }
}

fn settings_text(name: &str, seeds: &[String], has_token_file: bool) -> String {
    let (name, seeds) = (toml::Value::from(name), toml::Value::from(seeds.to_vec()));
    let security =
        if has_token_file { format!("[security]\ntoken_file = \"{TOKEN}\"\n\n") } else { String::new() };
    format!(
        "# docs/settings.md explains every key.\n\n[node]\nname = {name}\n\n[cluster]\nseed_file = \"{SEED_FILE}\"\nseeds = {seeds}\n\n\
         [listen]\nhttp = \"0.0.0.0:7400\"\nresp = \"0.0.0.0:7401\"\npeer = \"0.0.0.0:7402\"\n\n\
         {security}[tls]\ncert = \"{NODE_CERT}\"\nkey = \"{NODE_KEY}\"\nca = \"{CA_CERT}\"\n"
    )
}

/// The founder, and the private key of the cluster's CA.
struct JoinKey {
    founder: Founder,
    authority: KeyPair,
}

impl JoinKey {
    fn generate(settings: &Settings) -> Result<JoinKey, Failure> {
        let address = advertised(settings);
        let http =
            format!("{}:{}", address.rsplit_once(':').map_or("", |(host, _)| host), split(&settings.http).1);
        Ok(JoinKey {
            founder: Founder { name: settings.node_name.clone(), address, http },
            authority: generate_key()?,
        })
    }

    fn text(&self) -> String {
        let Founder { name, address, http } = &self.founder;
        let text =
            format!("{FORMAT},{name},{address},{http},{}", BASE64.encode(self.authority.serialized_der()));
        format!("{text},{}\n", &hash(&text)[..CHECKSUM_CHARACTERS])
    }

    fn parse(text: &str) -> Result<JoinKey, Failure> {
        let parsed = || {
            let (text, checksum) = text.trim().rsplit_once(',')?;
            let [FORMAT, name, address, http, key] = Vec::from_iter(text.split(','))[..] else { return None };
            let founder =
                Founder { name: name.to_owned(), address: address.to_owned(), http: http.to_owned() };
            let authority = KeyPair::try_from(BASE64.decode(key).ok()?).ok()?;
            (checksum == &hash(text)[..CHECKSUM_CHARACTERS]).then_some(JoinKey { founder, authority })
        };
        parsed().ok_or_else(|| {
            Failure::usage(format!(
                "{KEY_VARIABLE} is no join key: set it to the whole text of a member's {JOIN_KEY}"
            ))
        })
    }

    fn derive(&self, purpose: &str) -> String {
        hash(&format!("{purpose},{}", BASE64.encode(self.authority.serialized_der())))
    }

    fn seed(&self) -> SeedFile {
        let (seed, founders) = (self.derive("seed"), vec![self.founder.clone()]);
        SeedFile { format: SeedFile::FORMAT, seed, n: 1, partitions: PARTITIONS_DEFAULT, founders }
    }
}

fn hash(text: &str) -> String {
    data_encoding::HEXLOWER.encode(digest(&SHA256, text.as_bytes()).as_ref())
}

/// Returns the host without brackets, and the port.
fn split(address: &str) -> (&str, &str) {
    address.rsplit_once(':').map_or((address, ""), |(host, port)| (host.trim_matches(['[', ']']), port))
}

fn is_everywhere(address: &str) -> bool {
    matches!(split(address).0, "0.0.0.0" | "::")
}

/// Returns the address at which this machine reaches a port.
fn listening(address: &str) -> String {
    if is_everywhere(address) { format!("127.0.0.1:{}", split(address).1) } else { address.to_owned() }
}

/// A node that listens on all addresses advertises the one from which it reaches its seeds, or else that of its default route.
fn advertised(settings: &Settings) -> String {
    // Connecting a UDP socket only looks up the route.
    let source = |target: &str| {
        let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
        socket
            .connect(target)
            .and_then(|()| socket.local_addr())
            .ok()
            .map(|own| own.ip())
            .filter(|ip| !ip.is_loopback())
    };
    let mut targets = settings.seeds.iter().map(String::as_str).chain([UNASSIGNED]);
    let routed = || {
        is_everywhere(&settings.peer)
            .then(|| targets.find_map(source))?
            .map(|ip| format!("{ip}:{}", split(&settings.peer).1))
    };
    settings.advertise.clone().or_else(routed).unwrap_or_else(|| listening(&settings.peer))
}

pub(super) const DIRECTORY: &str = "gramme-data";
const FOUNDER: &str = "n1";
const DRAFT: &str = "gramme.toml.draft";
const JOIN_KEY: &str = "join.key";
const KEY_VARIABLE: &str = "GRAMME_JOIN_KEY";
const FORMAT: &str = "gramme1";
const CHECKSUM_CHARACTERS: usize = 8;
/// An address that is reserved for documentation, so only a default route leads there.
const UNASSIGNED: &str = "192.0.2.1:9";

#[cfg(test)]
mod tests {
    use super::*;

    /// This key is for tests only, and protects no cluster.
    const GOLDEN: &str = include_str!("../../tests/golden/join-key-1.txt");

    #[test]
    fn a_join_key_keeps_its_form_its_cluster_and_its_token() {
        let key = JoinKey::parse(GOLDEN).unwrap();
        assert_eq!(key.text(), GOLDEN);
        assert_eq!(key.seed().derive().unwrap().cluster.to_string(), "6c64cff6a7df23fe3c14485638dc9c0d");
        assert!(key.derive("token").starts_with("808cefd6f9c01c24"));
    }
}
