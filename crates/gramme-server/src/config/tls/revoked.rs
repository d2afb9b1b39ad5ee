//! The keys that no peer may use: those of the certificates in `revoked.pem`. A renewal keeps the key, so a key covers all certificates of
//! a node.

use gramme_api::pem::{self, BadPem};
use gramme_api::status::Revoked;
use ring::digest::{Context, SHA256};
use rustls::pki_types::CertificateDer;
use rustls::server::ParsedCertificate;
use std::collections::BTreeSet;

/// Public keys, in DER.
pub(super) struct RevokedKeys(BTreeSet<Vec<u8>>);

impl RevokedKeys {
    pub(super) fn parse(file: &[u8]) -> Result<RevokedKeys, BadPem> {
        let mut keys = BTreeSet::new();
        for block in pem::revoked_certificates(file)? {
            let cert = CertificateDer::from(&block.der[..]);
            let cert = ParsedCertificate::try_from(&cert).map_err(|e| block.invalid(e))?;
            keys.insert(cert.subject_public_key_info().to_vec());
        }
        Ok(RevokedKeys(keys))
    }

    pub(super) fn covers(&self, cert: &ParsedCertificate<'_>) -> bool {
        self.0.contains(&*cert.subject_public_key_info())
    }

    pub(super) fn status(&self) -> Revoked {
        let mut hash = Context::new(&SHA256);
        self.0.iter().for_each(|key| hash.update(key));
        Revoked {
            keys: self.0.len() as u64,
            id: data_encoding::HEXLOWER.encode(&hash.finish().as_ref()[..4]),
        }
    }
}
