//! TLS for CLI connections that bypass the Rust client library: connections to a Redis server, and those opened by `gramme bench`.

use crate::failure::Failure;
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, RootCertStore};
use std::path::Path;
use std::sync::Arc;

/// Returns a client configuration that trusts the CA in the PEM file `authority`, or the system's CAs if no file is given.
pub fn client_config(authority: Option<&Path>) -> Result<ClientConfig, Failure> {
    let roots = gramme_client::trusted_roots(authority)?.ok_or_else(|| {
        Failure::failed("this system has no CA certificates: name a PEM file with SSL_CERT_FILE")
    })?;
    trusting(roots)
}

/// Returns a client configuration that trusts only these CAs.
pub fn trusting(roots: RootCertStore) -> Result<ClientConfig, Failure> {
    let builder =
        ClientConfig::builder_with_provider(crypto_provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|e| Failure::failed(format!("TLS cannot be used: {e}")))?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

#[expect(deprecated, reason = "Cargo.toml says why we use ring")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
