//! Configures which certificates a client trusts, and explains TLS failures in plain words.

use crate::address::Scheme;
use crate::error::Error;
use gramme_api::{OWN_AUTHORITY, pem};
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A CA's certificates, and where they came from.
#[derive(Clone)]
pub(crate) struct Authority {
    pub(crate) pem: Vec<u8>,
    pub(crate) source: String,
}

/// Returns a client's TLS configuration. Without a CA, the client trusts the system's CAs, which are loaded only if a node uses `https`.
pub(crate) fn config(authority: Option<&Authority>, scheme: Scheme) -> Result<ClientConfig, Error> {
    let roots = match authority {
        Some(authority) => authority.roots()?,
        None if scheme == Scheme::Https => system_roots()?.ok_or_else(|| {
            Error::argument(format!(
                "this system knows no authorities: give the one that signed the nodes' certificates ({CA_OPTIONS})"
            ))
        })?,
        None => RootCertStore::empty(),
    };
    #[expect(deprecated, reason = "the Cargo.toml of the workspace says why we use ring")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|e| Error::argument(format!("TLS cannot be used: {e}")))?;
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    if authority.is_some() {
        // `http/1.1` is offered too, for proxies that do not know Gramme's own ALPN name.
        config.alpn_protocols = vec![OWN_AUTHORITY.to_vec(), b"http/1.1".to_vec()];
    }
    Ok(config)
}

/// Returns the CAs in a PEM file, or the system's if no file is given. Returns `None` if the system has none.
pub fn trusted_roots(file: Option<&Path>) -> Result<Option<RootCertStore>, Error> {
    file.map_or_else(system_roots, |file| Authority::read(file)?.roots().map(Some))
}

fn system_roots() -> Result<Option<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    // The library has read this file too, but it skips whatever it does not recognise.
    let file = std::env::var_os("SSL_CERT_FILE").and_then(|file| Authority::read(file.as_ref()).ok());
    if let Some(Authority { pem, source }) = file.filter(|file| !file.pem.is_empty()) {
        let blocks =
            pem::certificates(&pem).map_err(|e| Error::argument(format!("SSL_CERT_FILE {source} {e}")))?;
        roots.add_parsable_certificates(blocks.into_iter().map(|block| CertificateDer::from(block.der)));
    }
    Ok(Some(roots).filter(|roots| !roots.is_empty()))
}

impl Authority {
    pub(crate) fn read(file: &Path) -> Result<Authority, Error> {
        let source = file.display().to_string();
        let pem = std::fs::read(file).map_err(|e| {
            Error::argument(format!("the authority's certificate {source} cannot be read: {e}"))
        })?;
        Ok(Authority { pem, source })
    }

    fn roots(&self) -> Result<RootCertStore, Error> {
        let refusal = |e| Error::argument(format!("{} is no authority's certificate: it {e}", self.source));
        let mut roots = RootCertStore::empty();
        for block in pem::certificates(&self.pem).map_err(refusal)? {
            roots.add(CertificateDer::from(&block.der[..])).map_err(|e| refusal(block.invalid(e)))?;
        }
        Ok(roots)
    }
}

/// If `error` is a TLS failure, explains it and says what to do.
pub(crate) fn explain_error(error: &io::Error) -> Option<String> {
    let mut error = error;
    let fault = loop {
        let inner = error.get_ref()?;
        if let Some(fault) = inner.downcast_ref::<rustls::Error>() {
            break fault;
        }
        match inner.downcast_ref::<io::Error>() {
            Some(inner) if inner.kind() == io::ErrorKind::UnexpectedEof => return Some(NO_TLS.to_string()),
            Some(inner) => error = inner,
            None => return None,
        }
    };
    Some(match fault {
        rustls::Error::InvalidMessage(_) => NO_TLS.to_string(),
        rustls::Error::InvalidCertificate(fault) => explain_certificate_error(fault),
        other => format!("TLS failed: {other}"),
    })
}

fn explain_certificate_error(fault: &CertificateError) -> String {
    use CertificateError::*;
    match fault {
        UnknownIssuer | BadSignature => format!(
            "its certificate was signed by an authority that is not known here: give that authority's certificate ({CA_OPTIONS})"
        ),
        NotValidForNameContext { expected, presented } => format!(
            "its certificate is not for {}, but for {}: use a name or address that it is for",
            expected.to_str(),
            presented.iter().map(|name| plain_name(name)).collect::<Vec<_>>().join(", ")
        ),
        NotValidForName => {
            "its certificate is for another name or address: use one that it is for".to_string()
        }
        Expired | ExpiredContext { .. } => {
            "its certificate has ended: put a new one on the node, which reads it without a restart"
                .to_string()
        }
        NotValidYet | NotValidYetContext { .. } => {
            "its certificate is not valid yet: compare the clock of this machine with the node's".to_string()
        }
        other => format!("its certificate cannot be used: {other}"),
    }
}

/// Returns `n1.example` for `DnsName("n1.example")`, and `10.0.0.1` for `IpAddress(10.0.0.1)`, as rustls writes them.
fn plain_name(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, rest)| rest.trim_end_matches(')').trim_matches('"'))
}

const NO_TLS: &str = "it does not take TLS at this port: write http:// in place of https://, or see [tls] and tls.clients in the node's settings";
/// How to supply a CA, for error messages.
const CA_OPTIONS: &str = "`--ca FILE` or GRAMME_CA for `gramme`, `ca_file` in a program";

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::ServerName;

    /// An error as the connector wraps it.
    fn wrapped(fault: impl Into<Box<dyn std::error::Error + Send + Sync>>, kind: io::ErrorKind) -> io::Error {
        io::Error::other(io::Error::new(kind, fault))
    }

    #[test]
    fn a_person_reads_what_is_wrong_with_a_certificate() {
        let expected = ServerName::try_from("n2.example").unwrap();
        let presented = vec!["DnsName(\"n1.example\")".to_string(), "IpAddress(10.0.0.1)".to_string()];
        for (fault, fragment) in [
            (CertificateError::UnknownIssuer, "an authority that is not known here"),
            (CertificateError::Expired, "has ended"),
            (CertificateError::NotValidYet, "not valid yet"),
            (
                CertificateError::NotValidForNameContext { expected, presented },
                "is not for n2.example, but for n1.example, 10.0.0.1",
            ),
        ] {
            let fault = rustls::Error::InvalidCertificate(fault);
            let message = super::explain_error(&wrapped(fault, io::ErrorKind::InvalidData)).unwrap();
            assert!(message.contains(fragment), "{message}");
        }
        let closed = wrapped("tls handshake eof", io::ErrorKind::UnexpectedEof);
        assert!(super::explain_error(&closed).unwrap().contains("write http://"));
        assert_eq!(super::explain_error(&io::Error::other("something else")), None);
    }

    #[test]
    fn an_authority_that_is_none_is_refused_with_its_name() {
        let authority = Authority { pem: b"nothing".to_vec(), source: "/etc/ca.pem".to_string() };
        let refused = config(Some(&authority), Scheme::Https).unwrap_err().to_string();
        assert!(refused.starts_with("/etc/ca.pem is no authority's certificate"), "{refused}");
    }
}
