//! A cluster's certificate authority (CA): a key, and the certificate that nodes and clients trust. It signs the node certificates, and
//! stays with the operator.

use super::files::{Secrecy, write_new};
use super::info::CertInfo;
use super::{merge_hosts, normalize_host};
use gramme_cli::failure::Failure;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SerialNumber,
};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A CA with its private key.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate, in PEM.
    pem: String,
    /// When its certificate expires, in Unix seconds.
    not_after: u64,
}

impl Authority {
    /// Creates a CA, and writes `ca.pem` and `ca.key` to the directory. Fails if either exists.
    pub(crate) fn create(directory: &Path, name: &str) -> Result<Authority, Failure> {
        let mut params = authority_params(name);
        params.serial_number = Some(random_serial()?);
        let now = now()?;
        set_validity(&mut params, now, now + AUTHORITY_DAYS * DAY);
        let ca = KeyPair::generate().and_then(|key| CertifiedIssuer::self_signed(params, key));
        let ca = ca.map_err(generation_failed)?;
        write_new(&directory.join(CA_KEY), ca.key().serialize_pem().as_bytes(), Secrecy::OwnerOnly)?;
        write_new(&directory.join(CA_CERT), ca.pem().as_bytes(), Secrecy::Public)?;
        Authority::load(directory)
    }

    /// Copies `ca.pem` and `ca.key` from one directory to another. Fails if either exists there.
    pub(crate) fn copy(from: &Path, to: &Path) -> Result<Authority, Failure> {
        for (name, secrecy) in [(CA_KEY, Secrecy::OwnerOnly), (CA_CERT, Secrecy::Public)] {
            write_new(&to.join(name), read_text(&from.join(name))?.as_bytes(), secrecy)?;
        }
        Authority::load(to)
    }

    /// Reads `ca.pem` and `ca.key` from a directory.
    pub(crate) fn load(directory: &Path) -> Result<Authority, Failure> {
        let (cert, key) = (directory.join(CA_CERT), directory.join(CA_KEY));
        let (pem, key_pem) = (read_text(&cert)?, read_text(&key)?);
        let info = CertInfo::read(&cert)?;
        let key_pair = KeyPair::from_pem(&key_pem)
            .map_err(|e| Failure::failed(format!("{} contains no private key: {e}", key.display())))?;
        if !info.matches_key(&key_pair) {
            return Err(Failure::failed(format!(
                "{} is not the key of {}: take both from the same directory",
                key.display(),
                cert.display()
            )));
        }
        let name = info.common_name.ok_or_else(|| {
            Failure::failed(format!(
                "{} was not created by `gramme cluster init`: have its certificates issued by the program that created it",
                cert.display()
            ))
        })?;
        let issuer = Issuer::new(authority_params(&name), key_pair);
        Ok(Authority { issuer, pem, not_after: info.not_after })
    }

    /// Creates a key and a certificate for these hosts, and writes `node.key`, `node.pem` and `ca.pem` to the directory. Fails if the key
    /// or the certificate already exists.
    pub(crate) fn issue(&self, directory: &Path, hosts: &[String], days: u32) -> Result<(), Failure> {
        let paths = [NODE_KEY, NODE_CERT].map(|name| directory.join(name));
        refuse_existing(&paths)?;
        let key = KeyPair::generate().map_err(generation_failed)?;
        let cert = self.sign(&key, with_localhost(hosts), days)?;
        let [key_path, cert_path] = paths;
        write_new(&key_path, key.serialize_pem().as_bytes(), Secrecy::OwnerOnly)?;
        write_new(&cert_path, cert.as_bytes(), Secrecy::Public)?;
        let trusted = directory.join(CA_CERT);
        match std::fs::read_to_string(&trusted) {
            Ok(existing) if existing == self.pem => Ok(()),
            _ => write_new(&trusted, self.pem.as_bytes(), Secrecy::Public),
        }
    }

    /// Returns a PEM certificate for this public key. It expires no later than the CA.
    pub(crate) fn sign(
        &self,
        key: &impl PublicKeyData,
        hosts: Vec<String>,
        days: u32,
    ) -> Result<String, Failure> {
        let now = now()?;
        if now >= self.not_after {
            return Err(Failure::failed(format!(
                "the CA expired at {}: create a new one, and put both in every node's ca.pem before you install certificates from the new one",
                gramme_text::time::iso(self.not_after * 1000)
            )));
        }
        let hosts = hosts.iter().fold(Vec::new(), |all, host| merge_hosts(&all, &[normalize_host(host)]));
        let message = format!("{} cannot be used in a certificate", hosts.join(", "));
        let mut params = CertificateParams::new(hosts).map_err(|_| Failure::usage(message))?;
        let not_after = self.not_after.min(now + u64::from(days) * DAY);
        params.serial_number = Some(random_serial()?);
        params.distinguished_name = distinguished_name("Gramme node");
        set_validity(&mut params, now, not_after);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // A node is a server to some of its peers and a client to others.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer).map_err(generation_failed)?.pem())
    }
}

/// Returns a random serial number. Every certificate from a CA needs its own, even for the same key: browsers reject a certificate that
/// reuses a serial number.
fn random_serial() -> Result<SerialNumber, Failure> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|e| {
        Failure::failed(format!(
            "no certificate could be created: the system's random number generator failed ({e})"
        ))
    })?;
    // Keep it positive and of fixed length.
    random[0] = random[0] & 0x7f | 0x40;
    Ok(SerialNumber::from_slice(&random))
}

/// Returns the CA's parameters, both for its own certificate and for signing others.
fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// Adds the names by which programs on the node's own machine reach it.
fn with_localhost(hosts: &[String]) -> Vec<String> {
    merge_hosts(hosts, &["localhost", "127.0.0.1"].map(str::to_owned))
}

/// Sets the validity period, in Unix seconds. It starts a day ago, to allow for machines whose clocks are behind.
fn set_validity(params: &mut CertificateParams, now: u64, not_after: u64) {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(now.saturating_sub(DAY));
    params.not_after = epoch + Duration::from_secs(not_after);
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

pub(super) fn now() -> Result<u64, Failure> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map(|since| since.as_secs()).map_err(|_| {
        Failure::failed(
            "this machine's clock is set before 1970: correct it, because certificates need a start date",
        )
    })
}

fn refuse_existing(paths: &[PathBuf]) -> Result<(), Failure> {
    match paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        None => Ok(()),
        Some(path) => Err(Failure::failed(format!(
            "{} already exists: nothing was written; `gramme cluster cert renew` replaces a certificate, or choose another --out",
            path.display()
        ))),
    }
}

fn read_text(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(|e| Failure::io("cannot read", path, &e))
}

fn generation_failed(error: rcgen::Error) -> Failure {
    Failure::failed(format!("no certificate could be created: {error}"))
}

pub(crate) const CA_CERT: &str = "ca.pem";
pub(crate) const CA_KEY: &str = "ca.key";
pub(crate) const NODE_CERT: &str = "node.pem";
pub(crate) const NODE_KEY: &str = "node.key";
/// The default validity of a node certificate. Some systems reject more than 825 days. Nodes warn two weeks before their certificate
/// expires.
pub(crate) const NODE_DAYS: u32 = 730;
const AUTHORITY_DAYS: u64 = 3650;
pub(super) const DAY: u64 = 24 * 60 * 60;
