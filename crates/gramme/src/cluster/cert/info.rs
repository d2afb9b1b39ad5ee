//! Parses the certificate fields that the commands need: hosts, expiry, subject and public key. [RFC
//! 5280](https://www.rfc-editor.org/rfc/rfc5280#section-4.1) defines the structure.

use super::files::read;
use data_encoding::HEXLOWER;
use gramme_api::pem::{self, BadPem, Block};
use gramme_cli::failure::Failure;
use rcgen::{PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use yasna::tags::{TAG_GENERALIZEDTIME, TAG_UTF8STRING};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader, BERReaderSeq, Tag};

/// A certificate, with some of its fields.
#[derive(Clone)]
pub(crate) struct CertInfo {
    pub(super) der: Vec<u8>,
    /// The host names and addresses for which it is valid.
    pub(crate) hosts: Vec<String>,
    /// Its serial number, in hexadecimal.
    pub(super) serial: String,
    /// When it expires, in Unix seconds.
    pub(super) not_after: u64,
    /// The common name, if the subject consists of nothing else.
    pub(super) common_name: Option<String>,
    /// Its public key, in DER.
    key_info: Vec<u8>,
}

pub(super) struct PublicKey(Vec<u8>);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl CertInfo {
    /// Returns the first certificate in a file.
    pub(crate) fn read(path: &Path) -> Result<CertInfo, Failure> {
        Ok(CertInfo::read_all(path)?.swap_remove(0))
    }

    /// Returns all certificates in a file, of which there is at least one.
    pub(crate) fn read_all(path: &Path) -> Result<Vec<CertInfo>, Failure> {
        CertInfo::from_blocks(path, pem::certificates(&read(path)?))
    }

    /// Returns the certificates in a list of revoked ones, which need not exist.
    pub(super) fn read_revoked(path: &Path) -> Result<Vec<CertInfo>, Failure> {
        if matches!(path.try_exists(), Ok(false)) {
            return Ok(Vec::new());
        }
        CertInfo::from_blocks(path, pem::revoked_certificates(&read(path)?))
    }

    fn from_blocks(path: &Path, blocks: Result<Vec<Block>, BadPem>) -> Result<Vec<CertInfo>, Failure> {
        let parse =
            |block: &Block| CertInfo::from_der(&block.der).map_err(|_| block.invalid("it is not X.509"));
        let certs = blocks.and_then(|blocks| blocks.iter().map(parse).collect());
        certs.map_err(|e| Failure::failed(format!("{} {e}", path.display())))
    }

    /// Parses a DER certificate.
    pub(super) fn from_der(der: &[u8]) -> ASN1Result<CertInfo> {
        Ok(CertInfo { der: der.to_vec(), ..yasna::parse_der(der, read_certificate)? })
    }

    /// Returns these certificates as the text of a PEM file.
    pub(crate) fn to_text<'c>(certs: impl IntoIterator<Item = &'c CertInfo>) -> String {
        certs.into_iter().map(|cert| pem::to_text("CERTIFICATE", &cert.der)).collect()
    }

    pub(crate) fn has_key_of_any<'c>(&self, others: impl IntoIterator<Item = &'c CertInfo>) -> bool {
        others.into_iter().any(|other| other.key_info == self.key_info)
    }

    /// Returns whether a certificate, which is followed by its intermediates, has the signature of one of these CAs.
    pub(super) fn is_issued_by(chain: &[CertInfo], authorities: &[CertInfo]) -> bool {
        let der = |cert: &CertInfo| CertificateDer::from(cert.der.clone());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().map(der));
        let provider = gramme_cli::tls::crypto_provider();
        let Ok(verifier) = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build()
        else {
            return false;
        };
        // The verifier checks the dates first, so give it a time at which the certificate is valid.
        let valid_at = UnixTime::since_unix_epoch(Duration::from_secs(chain[0].not_after));
        let intermediates: Vec<_> = chain[1..].iter().map(der).collect();
        !matches!(
            verifier.verify_client_cert(&der(&chain[0]), &intermediates, valid_at),
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
        )
    }

    /// Returns whether the certificate is for this key.
    pub(super) fn matches_key(&self, key: &impl PublicKeyData) -> bool {
        self.key_info == key.subject_public_key_info()
    }

    /// Returns the public key, or `None` if it is of a type that Gramme does not generate.
    pub(super) fn public_key(&self) -> Option<PublicKey> {
        let bits = yasna::parse_der(&self.key_info, |info| {
            info.read_sequence(|info| {
                info.next().read_der()?;
                info.next().read_bitvec_bytes()
            })
        });
        bits.ok().map(|(bits, _)| PublicKey(bits)).filter(|key| self.matches_key(key))
    }
}

fn read_certificate(cert: BERReader<'_, '_>) -> ASN1Result<CertInfo> {
    cert.read_sequence(|cert| {
        let info = cert.next().read_sequence(read_contents)?;
        // Skip the signature: nodes and clients verify it.
        cert.next().read_der()?;
        cert.next().read_der()?;
        Ok(info)
    })
}

fn read_contents(contents: &mut BERReaderSeq<'_, '_>) -> ASN1Result<CertInfo> {
    contents.read_optional(|version| version.read_tagged(Tag::context(0), |version| version.read_u8()))?;
    let (serial, _) = contents.next().read_bigint_bytes()?;
    let serial = HEXLOWER.encode(&serial);
    for _algorithm_issuer in 0..2 {
        contents.next().read_der()?;
    }
    let not_after = contents.next().read_sequence(|validity| {
        validity.next().read_der()?;
        read_time(validity.next())
    })?;
    let common_name = read_name(&contents.next().read_der()?);
    let key_info = contents.next().read_der()?;
    let mut hosts = Vec::new();
    for id in [1, 2] {
        contents.read_optional(|unique_id| {
            unique_id.read_tagged_implicit(Tag::context(id), |bits| bits.read_bitvec_bytes())
        })?;
    }
    contents.read_optional(|extensions| {
        extensions.read_tagged(Tag::context(3), |extensions| {
            extensions
                .read_sequence_of(|extension| extension.read_sequence(|e| read_extension(e, &mut hosts)))
        })
    })?;
    Ok(CertInfo { der: Vec::new(), hosts, serial, not_after, common_name, key_info })
}

/// Reads a GeneralizedTime or a UTCTime.
fn read_time(time: BERReader<'_, '_>) -> ASN1Result<u64> {
    let seconds = if time.lookahead_tag()? == TAG_GENERALIZEDTIME {
        time.read_generalized_time()?.datetime().unix_timestamp()
    } else {
        time.read_utctime()?.datetime().unix_timestamp()
    };
    Ok(u64::try_from(seconds).unwrap_or_default())
}

/// Returns the common name if the name consists of nothing else.
fn read_name(name: &[u8]) -> Option<String> {
    let parts = yasna::parse_der(name, |name| {
        name.collect_sequence_of(|parts| {
            parts.collect_set_of(|part| {
                part.read_sequence(|part| {
                    let kind = part.next().read_oid()?;
                    let is_utf8 = part.next().lookahead_tag()? == TAG_UTF8STRING;
                    let text = part.next();
                    if is_utf8 {
                        text.read_utf8string().map(|text| (kind, Some(text)))
                    } else {
                        text.read_der().map(|_| (kind, None))
                    }
                })
            })
        })
    });
    match parts.ok()?.concat().as_slice() {
        [(kind, text)] if kind.components()[..] == COMMON_NAME => text.clone(),
        _ => None,
    }
}

/// Appends to `hosts` if this is the Subject Alternative Name extension.
fn read_extension(extension: &mut BERReaderSeq<'_, '_>, hosts: &mut Vec<String>) -> ASN1Result<()> {
    let kind = extension.next().read_oid()?;
    extension.read_default(false, |critical| critical.read_bool())?;
    let value = extension.next().read_bytes()?;
    if kind.components()[..] != SUBJECT_ALTERNATIVE_NAMES {
        return Ok(());
    }
    yasna::parse_der(&value, |names| {
        names.read_sequence_of(|name| {
            let tag = name.lookahead_tag()?;
            if tag == Tag::context(2) {
                hosts.push(name.read_tagged_implicit(tag, |name| name.read_ia5_string())?);
            } else if tag == Tag::context(7) {
                hosts.push(address(&name.read_tagged_implicit(tag, |bytes| bytes.read_bytes())?)?);
            } else {
                name.read_der()?;
            }
            Ok(())
        })
    })
}

fn address(bytes: &[u8]) -> ASN1Result<String> {
    let ip = match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).map(|bytes| IpAddr::from(Ipv4Addr::from(bytes))),
        _ => <[u8; 16]>::try_from(bytes).map(|bytes| IpAddr::from(Ipv6Addr::from(bytes))),
    };
    ip.map(|ip| ip.to_string()).map_err(|_| ASN1Error::new(ASN1ErrorKind::Invalid))
}

const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];
const SUBJECT_ALTERNATIVE_NAMES: [u64; 4] = [2, 5, 29, 17];

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use gramme_damage::Samples;

    #[test]
    fn damaged_certificates_are_refused_or_can_be_shown() {
        let valid = [STANDARD.decode(CERTIFICATE).unwrap()];
        let info = CertInfo::from_der(&valid[0]).unwrap();
        assert_eq!(
            (&info.hosts[..], info.common_name.as_deref()),
            (&["n1.example".into(), "10.0.0.1".into()][..], Some("n1"))
        );
        Samples::new(&valid)
            .damage(|input| CertInfo::from_der(input).is_ok_and(|info| info.public_key().is_some()));
    }

    /// The certificate of `n1`. It is fixed, so that the test corrupts the same bytes every time.
    const CERTIFICATE: &str = "\
        MIIBjzCCATSgAwIBAgIUCjR5XIzbNA5GcjBIhqwM4yBGmeUwCgYIKoZIzj0EAwIwDTELMAkGA1UEAwwCbjEwIBcNMjYxMjIy\
        MDMxMTQ2WhgPMjEyNjExMjgwMzExNDZaMA0xCzAJBgNVBAMMAm4xMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEcNyl3jTM\
        gGLv8eKrY8UIrT4mEawvkZXTLdITWG30N3XBytd/LeepGLImY+wZcPg55ZUJF1DuY3zjsq5KMdLUAqNwMG4wHQYDVR0OBBYE\
        FHtRy863zWpqK3Su+2Y/1uT0p7dQMB8GA1UdIwQYMBaAFHtRy863zWpqK3Su+2Y/1uT0p7dQMA8GA1UdEwEB/wQFMAMBAf8w\
        GwYDVR0RBBQwEoIKbjEuZXhhbXBsZYcECgAAATAKBggqhkjOPQQDAgNJADBGAiEA/In0uwAHfr2Xyl+ldT5eWx2tpRD5hAOs\
        +BhTpYKz178CIQCMpDQPQI494w+eexUd0WYlJILcwX3v9u/l3P/eV2TYJA==\
        ";
}
