//! Loads a node's certificate, private key and trusted CA from three files, and checks the certificate's validity. The separate certificate
//! for clients is loaded and checked the same way, except that any CA may have signed it.
//!
//! The node checks its certificate with the same verifier that peers use. That verifier checks the time first, then the purpose, and the
//! signature last. So the node can read the expiry date from the error that it gets when it verifies the certificate for a time after the
//! year 9999.

use super::revoked::RevokedKeys;
use crate::config::settings::{ClientFiles, TlsFiles};
use gramme_api::{OWN_AUTHORITY, pem};
use gramme_core::limits::TLS_FILE_BYTES_MAX;
use gramme_text::figures::span;
use gramme_text::time;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Who a certificate is presented to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// Other nodes, and clients.
    Nodes,
    Clients,
}

#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) audience: Audience,
    pub(super) cert: PathBuf,
    key: PathBuf,
    ca: PathBuf,
}

impl Files {
    /// Returns the files of the certificate that other nodes see.
    pub(super) fn for_node(files: &TlsFiles) -> Files {
        let TlsFiles { cert, key, ca, .. } = files.clone();
        Files { audience: Audience::Nodes, cert, key, ca }
    }

    /// Returns the files of the separate certificate for clients, if any.
    pub(super) fn for_clients(files: &TlsFiles) -> Option<Files> {
        let ClientFiles { cert, key } = files.clients.clone()?;
        Some(Files { audience: Audience::Clients, cert, key, ca: files.ca.clone() })
    }

    /// Returns the settings that name the certificate and its key.
    fn settings(&self) -> (&'static str, &'static str) {
        match self.audience {
            Audience::Nodes => ("tls.cert", "tls.key"),
            Audience::Clients => ("tls.clients_cert", "tls.clients_key"),
        }
    }

    /// The optional file with the certificates whose keys no peer may use.
    fn revoked(&self) -> PathBuf {
        self.ca.with_file_name(REVOKED)
    }

    /// Describes the certificate for error messages.
    fn cert(&self) -> String {
        format!("{} {}", self.settings().0, self.cert.display())
    }

    fn key(&self) -> String {
        format!("{} {}", self.settings().1, self.key.display())
    }
}

#[derive(PartialEq, Eq)]
pub(super) struct Contents {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
    revoked: Vec<u8>,
}

/// The credentials of this node, ready for use.
pub(super) struct Credentials {
    pub(super) connector: TlsConnector,
    pub(super) acceptor: TlsAcceptor,
    /// Accepts clients, which need no certificate.
    pub(super) clients: TlsAcceptor,
    pub(super) contents: Contents,
    /// The certificate is valid from `from` to `until`, both Unix times in seconds.
    from: u64,
    pub(super) until: u64,
    /// Whether `until` is the expiry of the CA, which comes before that of the certificate.
    ends_with_ca: bool,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) revoked: RevokedKeys,
    peers: Arc<dyn ClientCertVerifier>,
    files: Files,
}

/// A current or imminent problem with a certificate, and its remedy.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Concern {
    pub(super) severity: u8,
    pub(super) message: String,
    pub(super) remedy: &'static str,
}

impl Concern {
    /// Reports that the changed files are unusable, and that the certificate in use expires at `until`.
    pub(super) fn unusable(reason: &str, until: u64) -> Concern {
        let until = time::iso(until.saturating_mul(1000));
        Concern {
            severity: 2,
            message: format!(
                "the TLS files have changed and cannot be used: {reason}. The node keeps its previous CAs, revoked keys and certificate, which expires at {until}"
            ),
            remedy: "correct the files; they are reloaded without a restart",
        }
    }

    /// Returns whether peers already reject the certificate.
    pub(super) fn is_rejected(&self) -> bool {
        self.severity == REFUSED
    }
}

impl fmt::Display for Concern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.message, self.remedy)
    }
}

impl Contents {
    /// Reads all files. The error is a sentence about the file that cannot be read.
    pub(super) fn read(files: &Files) -> Result<Contents, String> {
        let (cert, key) = files.settings();
        Ok(Contents {
            cert: read(cert, &files.cert)?,
            key: read(key, &files.key)?,
            ca: read("tls.ca", &files.ca)?,
            revoked: match files.revoked().try_exists() {
                Ok(false) => Vec::new(),
                _ => read("the file", &files.revoked())?,
            },
        })
    }
}

impl Credentials {
    /// Builds credentials from the files' contents. The error is a sentence that names the invalid file.
    pub(super) fn new(files: &Files, contents: Contents) -> Result<Credentials, String> {
        let chain = certificates(files.settings().0, &files.cert, &contents.cert)?;
        let key = pem::private_key(&contents.key)
            .and_then(|block| PrivateKeyDer::try_from(block.der.clone()).map_err(|e| block.invalid(e)))
            .map_err(|e| format!("{} {e}", files.key()))?;
        let mut roots = RootCertStore::empty();
        let authorities = certificates("tls.ca", &files.ca, &contents.ca)?;
        for root in &authorities {
            roots
                .add(root.clone())
                .map_err(|e| format!("tls.ca {} is not a CA certificate: {e}", files.ca.display()))?;
        }
        let roots = Arc::new(roots);
        let provider = crypto_provider();
        let invalid_ca = |e| format!("tls.ca {} cannot be used: {e}", files.ca.display());
        let peers = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(invalid_ca)?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(invalid_ca)?;
        let mismatch = |e: Error| format!("{} and {} do not match: {e}", files.cert(), files.key());
        let server =
            || ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
        let clients = server()
            .map_err(mismatch)?
            .with_no_client_auth()
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(mismatch)?;
        let server = server()
            .map_err(mismatch)?
            .with_client_cert_verifier(peers.clone())
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(mismatch)?;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(mismatch)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain.clone(), key)
            .map_err(mismatch)?;
        client.alpn_protocols = vec![OWN_AUTHORITY.to_vec()];
        let (from, until) = (
            chain.iter().map(|one| valid_from(&*peers, one)),
            chain.iter().map(|one| valid_until(&*peers, one)),
        );
        let (from, until) = (from.max().unwrap_or_default(), until.min().unwrap_or_default());
        check_purpose(files, &chain[0], &*peers, &*servers)?;
        // rustls ignores the dates of a root, but most clients check them.
        let signers = authorities.iter().filter(|root| has_signed(root, &chain, from));
        let ca_until = signers.map(|root| valid_until(&*peers, root)).max().unwrap_or(until);
        Ok(Credentials {
            connector: Arc::new(client).into(),
            acceptor: Arc::new(server).into(),
            clients: Arc::new(clients).into(),
            revoked: RevokedKeys::parse(&contents.revoked)
                .map_err(|e| format!("the file {} {e}", files.revoked().display()))?,
            contents,
            from,
            until: until.min(ca_until),
            ends_with_ca: ca_until < until,
            chain,
            peers,
            files: files.clone(),
        })
    }

    /// Checks a peer's certificates, which were valid at the time `began`, against the current CAs and the revoked keys.
    pub(super) fn check_peer(&self, chain: &[CertificateDer<'_>], began: u64) -> Result<(), Error> {
        let (cert, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        if self.revoked.covers(&ParsedCertificate::try_from(cert)?) {
            return Err(CertificateError::Revoked.into());
        }
        self.peers.verify_client_cert(cert, intermediates, at(began)).map(drop)
    }

    /// Describes the certificate that expires at `until`.
    fn expiring(&self) -> String {
        if self.ends_with_ca {
            format!("the CA in tls.ca {}", self.files.ca.display())
        } else {
            self.files.cert()
        }
    }

    /// Returns why peers that trust the same CA would reject the certificate at `now`, or `None` if they would accept it. For the clients'
    /// certificate only the dates are checked, because each client has its own CAs.
    pub(super) fn fault(&self, now: u64) -> Option<String> {
        let cert = self.files.cert();
        if now > self.until {
            return Some(format!("{} expired at {}", self.expiring(), time::iso(self.until * 1000)));
        }
        if now < self.from {
            return Some(format!("{cert} is not valid until {}", time::iso(self.from * 1000)));
        }
        if self.files.audience == Audience::Clients {
            return None;
        }
        let fault = self.check_peer(&self.chain, now).err()?;
        Some(match fault {
            Error::InvalidCertificate(CertificateError::Revoked) => {
                format!("the key of {cert} is revoked in {}", self.files.revoked().display())
            }
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                format!("{cert} was not signed by the CA in tls.ca {}", self.files.ca.display())
            }
            other => format!("{cert} is not accepted by the CA in tls.ca: {other}"),
        })
    }

    /// Returns whether `cert` (DER) is this certificate.
    #[cfg(test)]
    pub(super) fn is(&self, cert: &[u8]) -> bool {
        *self.chain[0] == *cert
    }

    pub(super) fn is_valid_for(&self, host: &str) -> bool {
        let (Ok(cert), Ok(host)) = (ParsedCertificate::try_from(&self.chain[0]), ServerName::try_from(host))
        else {
            return false;
        };
        verify_server_name(&cert, &host).is_ok()
    }

    /// Returns the length of the certificate's validity period, in seconds.
    pub(super) fn lifetime(&self) -> u64 {
        self.until.saturating_sub(self.from)
    }

    /// Returns the problem with the certificate at `now`, if any.
    pub(super) fn concern(&self, now: u64) -> Option<Concern> {
        if let Some(message) = self.fault(now) {
            let remedy = match self.files.audience {
                Audience::Nodes => {
                    "peers refuse new connections from this node; install a valid certificate (it is reloaded without a restart), and check this machine's clock"
                }
                Audience::Clients => {
                    "clients that ask for one of its names cannot connect; install a valid certificate (it is reloaded without a restart), and check this machine's clock"
                }
            };
            return Some(Concern { severity: REFUSED, message, remedy });
        }
        let (lifetime, left) = (self.lifetime(), self.until.saturating_sub(now));
        let severity = if left < VERY_SOON.min(lifetime / 20) {
            2
        } else if left < SOON.min(lifetime / 5) {
            1
        } else {
            return None;
        };
        let (cert, until) = (self.expiring(), time::iso(self.until * 1000));
        let message = format!("{cert} expires in {}, at {until}", span(left));
        Some(Concern { severity, message, remedy: "renew it; the new file is loaded without a restart" })
    }
}

/// Checks that the certificate allows both client and server authentication, because a node uses it in both roles with its peers. The
/// separate certificate for clients needs only server authentication.
fn check_purpose(
    files: &Files,
    cert: &CertificateDer<'static>,
    peers: &dyn ClientCertVerifier,
    servers: &dyn ServerCertVerifier,
) -> Result<(), String> {
    let valid = at(valid_from(peers, cert));
    let as_client = peers.verify_client_cert(cert, &[], valid).err();
    // Only the purpose matters here. The node that opens a connection checks the name.
    let name = ServerName::try_from("localhost").map_err(|e| e.to_string())?;
    let as_server = servers.verify_server_cert(cert, &[], &name, &[], valid).err();
    let is_refused = |refused: Option<Error>| {
        use CertificateError::{InvalidPurpose, InvalidPurposeContext};
        matches!(refused, Some(Error::InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. })))
    };
    let cert = files.cert();
    match (files.audience, is_refused(as_client), is_refused(as_server)) {
        (Audience::Nodes, true, _) => Err(format!(
            "{cert} cannot be used between nodes: its extended key usage lacks clientAuth, and a node is also a client of its peers. Have it issued with both serverAuth and clientAuth, or without extended key usage. A certificate from a public CA belongs in tls.clients_cert"
        )),
        (Audience::Nodes, _, true) => Err(format!(
            "{cert} cannot be used between nodes: its extended key usage lacks serverAuth, and a node is also a server of its peers. Have it issued with both serverAuth and clientAuth, or without extended key usage"
        )),
        (Audience::Clients, _, true) => Err(format!(
            "{cert} cannot be presented to clients: its extended key usage lacks serverAuth. Have it issued for a server"
        )),
        _ => Ok(()),
    }
}

#[expect(deprecated, reason = "Cargo.toml says why we use ring")]
pub(super) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn has_signed(root: &CertificateDer<'static>, chain: &[CertificateDer<'static>], valid_at: u64) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([root.clone()]);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto_provider()).build();
    verifier.is_ok_and(|verifier| verifier.verify_client_cert(&chain[0], &chain[1..], at(valid_at)).is_ok())
}

fn valid_from(peers: &dyn ClientCertVerifier, cert: &CertificateDer<'_>) -> u64 {
    match peers.verify_client_cert(cert, &[], at(0)) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. })) => {
            not_before.as_secs()
        }
        _ => 0,
    }
}

fn valid_until(peers: &dyn ClientCertVerifier, cert: &CertificateDer<'_>) -> u64 {
    match peers.verify_client_cert(cert, &[], at(END_OF_TIME)) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            not_after.as_secs()
        }
        _ => END_OF_TIME,
    }
}

fn at(seconds: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

fn read(key: &str, path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(TLS_FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Err(e) => Err(format!("{key} {} cannot be read: {e}", path.display())),
        Ok(read) if read as u64 > TLS_FILE_BYTES_MAX => {
            Err(format!("{key} {} is too large for a PEM file of this kind", path.display()))
        }
        Ok(_) => Ok(bytes),
    }
}

fn certificates(key: &str, path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let checked = |block: &pem::Block| {
        let cert = CertificateDer::from(block.der.clone());
        // This is the most lenient check, since a root may be of X.509 version 1.
        RootCertStore::empty().add(cert.clone()).map(|()| cert).map_err(|e| block.invalid(e))
    };
    let certs = pem::certificates(bytes).and_then(|blocks| blocks.iter().map(checked).collect());
    certs.map_err(|e| format!("{key} {} {e}", path.display()))
}

const REVOKED: &str = "revoked.pem";
/// The first second after the year 9999. No certificate is valid then.
const END_OF_TIME: u64 = 253_402_300_799 + 1;
const DAY: u64 = 24 * 60 * 60;
/// The first expiry warning is logged this many seconds ahead, or later for a short-lived certificate.
const SOON: u64 = 14 * DAY;
/// The second expiry warning is logged this many seconds ahead.
const VERY_SOON: u64 = 2 * DAY;
/// The severity of a certificate that peers reject.
const REFUSED: u8 = 3;
