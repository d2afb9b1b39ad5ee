//! A cluster's certificate authority (CA): a key, and the certificate that nodes and clients trust. It signs the node certificates, and
//! stays with the operator.

use super::directory::{Directory, REVOKED};
use super::files::{Secrecy, read, replace, write_new};
use super::info::CertInfo;
use super::{merge_hosts, normalize_host};
use gramme_api::pem;
use gramme_cli::failure::Failure;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SerialNumber,
};
use rustls::pki_types::PrivateKeyDer;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A CA with its private key.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate, and those of any other CAs in its `ca.pem`.
    trusted: Vec<CertInfo>,
    /// The certificates in its `revoked.pem`.
    revoked: Vec<CertInfo>,
    /// When its certificate expires, in Unix seconds.
    not_after: u64,
}

impl Authority {
    /// Creates a CA, without writing any file.
    pub(crate) fn generate(name: &str) -> Result<Authority, Failure> {
        Authority::with_key(name, generate_key()?)
    }

    /// Like [`Authority::generate`]. CAs with the same name and key accept each other's certificates.
    pub(crate) fn with_key(name: &str, key: KeyPair) -> Result<Authority, Failure> {
        let mut params = authority_params(name);
        params.serial_number = Some(random_serial()?);
        let now = now()?;
        let not_after = now + AUTHORITY_DAYS * DAY;
        set_validity(&mut params, now, not_after);
        let cert = params.self_signed(&key).map_err(generation_failed)?;
        let cert = CertInfo::from_der(cert.der()).expect("a certificate that was just generated is valid");
        Ok(Authority {
            issuer: Issuer::new(params, key),
            trusted: vec![cert],
            revoked: Vec::new(),
            not_after,
        })
    }

    /// Creates the successor of a CA. It gets another name, because some clients try only the first trusted CA with the issuer's name.
    pub(crate) fn replacing(old: &CertInfo) -> Result<Authority, Failure> {
        let name =
            old.common_name.as_deref().and_then(|name| name.split(" #").next()).unwrap_or("Gramme cluster");
        let suffix = data_encoding::HEXLOWER.encode(&random_serial()?.to_bytes()[1..5]);
        Authority::generate(&format!("{name} #{suffix}"))
    }

    /// Reads `ca.pem`, `ca.key` and any `revoked.pem` from a directory.
    pub(crate) fn load(directory: &Path) -> Result<Authority, Failure> {
        let (cert, key) = (directory.join(CA_CERT), directory.join(CA_KEY));
        let trusted = CertInfo::read_all(&cert)?;
        let foreign = |file: &Path| {
            Failure::failed(format!(
                "{} was not created by `gramme cluster init`: have its certificates issued by the program that created it",
                file.display()
            ))
        };
        let key_pair = read_key(&key)?.ok_or_else(|| foreign(&key))?;
        let own = trusted.iter().find(|info| info.matches_key(&key_pair)).ok_or_else(|| {
            Failure::failed(format!(
                "{} is not the key of {}: take both from the same directory",
                key.display(),
                cert.display()
            ))
        })?;
        let name = own.common_name.as_ref().ok_or_else(|| foreign(&cert))?;
        let (issuer, not_after) = (Issuer::new(authority_params(name), key_pair), own.not_after);
        Ok(Authority {
            issuer,
            trusted,
            revoked: CertInfo::read_revoked(&directory.join(REVOKED))?,
            not_after,
        })
    }

    /// Writes the files that [`Authority::load`] reads. Fails if `ca.key` exists.
    pub(crate) fn save(&self, directory: &Path) -> Result<(), Failure> {
        write_new(&directory.join(CA_KEY), self.key_text().as_bytes(), Secrecy::OwnerOnly)?;
        self.write_trust(&Directory { path: directory.to_owned() })
    }

    pub(crate) fn trusted(&self) -> &[CertInfo] {
        &self.trusted
    }

    pub(super) fn key_text(&self) -> String {
        pem::to_text("PRIVATE KEY", self.issuer.key().serialized_der())
    }

    /// Creates a key and a certificate for these hosts, and writes `node.key`, `node.pem`, `ca.pem` and any `revoked.pem` to the directory.
    /// Fails if the key or the certificate already exists.
    pub(crate) fn issue(&self, directory: &Path, hosts: &[String], days: u32) -> Result<(), Failure> {
        let paths = [NODE_KEY, NODE_CERT].map(|name| directory.join(name));
        refuse_existing(&paths)?;
        let (key, cert) = self.new_key(with_localhost(hosts), days)?;
        self.write_trust(&Directory { path: directory.to_owned() })?;
        write_new(&paths[0], key.as_bytes(), Secrecy::OwnerOnly)?;
        write_new(&paths[1], cert.as_bytes(), Secrecy::Public)
    }

    /// Writes `ca.pem` unless it is there, and adds the revoked certificates to `revoked.pem`. Fails if `ca.pem` has other CAs.
    fn write_trust(&self, directory: &Directory) -> Result<(), Failure> {
        let revoked = directory.revoked_with(&self.revoked)?;
        if !directory.trusts_only(&self.trusted) {
            let text = CertInfo::to_text(&self.trusted);
            write_new(&directory.path.join(CA_CERT), text.as_bytes(), Secrecy::Public)?;
        }
        revoked
            .map_or(Ok(()), |text| replace(&directory.path.join(REVOKED), text.as_bytes(), Secrecy::Public))
    }

    /// Returns a new private key and its certificate, in PEM.
    pub(super) fn new_key(&self, hosts: Vec<String>, days: u32) -> Result<(String, String), Failure> {
        let key = generate_key()?;
        Ok((key.serialize_pem(), self.sign(&key, hosts, days)?))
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

pub(crate) fn generate_key() -> Result<KeyPair, Failure> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(generation_failed)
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

/// Reads a private key. Returns `None` if it is of a kind that cannot sign here.
pub(super) fn read_key(path: &Path) -> Result<Option<KeyPair>, Failure> {
    let key = pem::private_key(&read(path)?)
        .and_then(|block| PrivateKeyDer::try_from(block.der.clone()).map_err(|e| block.invalid(e)));
    Ok(KeyPair::try_from(&key.map_err(|e| Failure::failed(format!("{} {e}", path.display())))?).ok())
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
