//! TLS for CLI connections that bypass the Rust client library: connections to a Redis server, and those opened by `gramme bench`.

use crate::failure::Failure;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::path::Path;
use std::sync::Arc;

/// Returns a client configuration that trusts the CA in the PEM file `authority`, or the system's CAs if no file is given.
pub fn client_config(authority: Option<&Path>) -> Result<ClientConfig, Failure> {
    let certs = match authority {
        None => rustls_native_certs::load_native_certs().certs,
        Some(file) => CertificateDer::pem_file_iter(file)
            .and_then(Iterator::collect)
            .map_err(|e| Failure::usage(format!("{} cannot be read: {e}", file.display())))?,
    };
    let mut roots = RootCertStore::empty();
    if roots.add_parsable_certificates(certs).0 == 0 {
        return Err(match authority {
            None => Failure::failed("this system has no CA certificates: name a PEM file with SSL_CERT_FILE"),
            Some(file) => Failure::usage(format!(
                "{} contains no certificate: give a PEM file such as ca.pem",
                file.display()
            )),
        });
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|e| Failure::failed(format!("TLS cannot be used: {e}")))?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
