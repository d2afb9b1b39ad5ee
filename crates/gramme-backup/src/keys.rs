//! The age keys that encrypt and decrypt backups, and the flags that name them.
//!
//! Invariant: no message quotes a key that the user gave, because a private one may have been put in the wrong place.

#![allow(
    deprecated,
    reason = "the library prefers post-quantum keys, which the age tool of Debian cannot make or use"
)]

use super::location::Location;
use age::x25519;
use clap::Args;
use gramme_cli::failure::Failure;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Args, Clone, Debug)]
pub(super) struct IdentityFlag {
    /// A file with the private keys of encrypted backups, as age-keygen writes it [env: GRAMME_BACKUP_IDENTITY]
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct EncryptionFlags {
    #[command(flatten)]
    identity: IdentityFlag,
    /// Encrypt to this age public key, besides the first key of --identity; may be repeated [env: GRAMME_BACKUP_RECIPIENTS]
    #[arg(long, value_name = "KEY", value_delimiter = ',')]
    recipient: Vec<String>,
    /// Do not encrypt, even in S3 or after an encrypted backup
    #[arg(long, conflicts_with_all = ["identity", "recipient"])]
    pub(super) unencrypted: bool,
}

/// The private keys in an identity file. There is at least one.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) path: PathBuf,
    keys: Arc<[x25519::Identity]>,
}

/// The keys of a new backup, which is unencrypted if there are no recipients.
#[derive(Clone, Default)]
pub(super) struct Keys {
    /// Reads the previous backup.
    pub(super) identity: Option<Identity>,
    recipients: BTreeMap<String, x25519::Recipient>,
}

impl IdentityFlag {
    pub(super) fn load(&self) -> Result<Option<Identity>, Failure> {
        let variable = || std::env::var_os("GRAMME_BACKUP_IDENTITY").filter(|path| !path.is_empty());
        let path = self.identity.clone().or_else(|| variable().map(PathBuf::from));
        path.map(|path| Identity::load(&path)).transpose()
    }
}

impl EncryptionFlags {
    /// Returns the keys for new backups in `location`. File modes protect those in a directory, but nothing does in S3.
    pub(super) fn load(&self, location: &Location) -> Result<Keys, Failure> {
        if self.unencrypted {
            return Ok(Keys::default());
        }
        let variable = std::env::var_os("GRAMME_BACKUP_RECIPIENTS").unwrap_or_default();
        let variable = variable.to_string_lossy();
        let recipients: Vec<&str> = match self.recipient.is_empty() {
            true => variable.split(',').filter(|key| !key.is_empty()).collect(),
            false => self.recipient.iter().map(String::as_str).collect(),
        };
        let keys = Keys::new(self.identity.load()?, &recipients)?;
        if matches!(location, Location::S3 { .. }) && !keys.encrypts() {
            return Err(Failure::usage(
                "a backup in S3 needs a key: make one with age-keygen and add --identity or --recipient, or else add --unencrypted",
            ));
        }
        Ok(keys)
    }
}

impl Identity {
    fn load(path: &Path) -> Result<Identity, Failure> {
        if path.to_string_lossy().contains("AGE-SECRET-KEY-") {
            return Err(Failure::usage(
                "the identity is a private key: give the name of a file that contains it",
            ));
        }
        let mut bytes = Vec::new();
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|e| {
                Failure::usage(format!("the identity file {} cannot be read: {e}", path.display()))
            })?;
        Identity::parse(path, &bytes)
    }

    fn parse(path: &Path, bytes: &[u8]) -> Result<Identity, Failure> {
        let invalid = |problem: &str| {
            Failure::usage(format!(
                "the identity file {} {problem}: give a file as age-keygen writes it, without a passphrase",
                path.display()
            ))
        };
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(invalid(&format!("has more than {FILE_BYTES_MAX} bytes")));
        }
        let text = gramme_api::text_file::decode(bytes);
        let lines = text.lines().map(str::trim).zip(1..);
        let keys =
            lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')).map(|(line, number)| {
                line.parse().map_err(|_| invalid(&format!("has no private X25519 key in line {number}")))
            });
        let keys: Arc<[x25519::Identity]> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() {
            return Err(invalid("has no key"));
        }
        Ok(Identity { path: path.to_path_buf(), keys })
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &dyn age::Identity> {
        self.keys.iter().map(|key| key as _)
    }

    /// Whether the file has the private key of one of these recipients.
    pub(super) fn matches(&self, recipients: &BTreeSet<String>) -> bool {
        self.keys.iter().any(|key| recipients.contains(&key.to_public().to_string()))
    }
}

impl Keys {
    /// Only the identity's first key is a recipient, so that the others can be retired keys.
    pub(super) fn new(identity: Option<Identity>, public_keys: &[&str]) -> Result<Keys, Failure> {
        let own = identity.iter().map(|identity| Ok(identity.keys[0].to_public()));
        let others = public_keys.iter().zip(1..).map(|(key, number)| {
            key.trim().parse().map_err(|_| {
                Failure::usage(format!(
                    "recipient {number} is not a public X25519 key: give one that begins with age1, as `age-keygen -y FILE` prints it"
                ))
            })
        });
        let named = own.chain(others).map(|key| key.map(|key: x25519::Recipient| (key.to_string(), key)));
        let recipients: BTreeMap<_, _> = named.collect::<Result<_, _>>()?;
        if recipients.len() > RECIPIENTS_MAX {
            return Err(Failure::usage(format!(
                "there are {} recipients: give at most {RECIPIENTS_MAX}",
                recipients.len()
            )));
        }
        Ok(Keys { identity, recipients })
    }

    pub(super) fn encrypts(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub(super) fn recipients(&self) -> BTreeSet<String> {
        self.recipients.keys().cloned().collect()
    }

    /// Returns an encryptor with a new file key.
    pub(super) fn encryptor(&self) -> age::Encryptor {
        age::Encryptor::with_recipients(self.recipients.values().map(|key| key as _))
            .expect("there are recipients, and X25519 keys can be combined")
    }
}

const FILE_BYTES_MAX: u64 = 64 << 10;
const RECIPIENTS_MAX: usize = 16;

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use age::secrecy::ExposeSecret;

    pub(crate) fn new_identity() -> Identity {
        Identity { path: "backup.key".into(), keys: [x25519::Identity::generate()].into() }
    }

    #[test]
    fn a_backup_is_encrypted_to_the_first_key_of_the_identity_and_to_every_recipient() {
        let [current, retired, offline] = [(); 3].map(|()| x25519::Identity::generate());
        let text = format!(
            "\u{feff}# created: today\r\n{}\r\n\n\u{feff}{}",
            current.to_string().expose_secret(),
            retired.to_string().expose_secret()
        );
        let identity = Identity::parse(Path::new("backup.key"), text.as_bytes()).unwrap();
        let [current, retired, offline] = [current, retired, offline].map(|key| key.to_public().to_string());
        assert!(identity.matches(&[retired].into()) && !identity.matches(&[offline.clone()].into()));
        let keys = Keys::new(Some(identity), &[&offline, &current]).unwrap();
        assert_eq!(keys.recipients(), [current, offline].into());
    }

    #[test]
    fn a_key_in_the_wrong_place_is_refused_without_being_shown() {
        let key = x25519::Identity::generate();
        let (secret, public) = (key.to_string(), key.to_public().to_string());
        let (secret, path) = (secret.expose_secret(), Path::new("backup.key"));
        for (refusal, expected) in [
            (Keys::new(None, &[&public, secret]).err(), "recipient 2 is not a public"),
            (Identity::load(Path::new(secret)).err(), "give the name of a file"),
            (Identity::parse(path, format!("#\n{}", &secret[..70]).as_bytes()).err(), "in line 2"),
            (Identity::parse(path, public.as_bytes()).err(), "in line 1"),
            (Identity::parse(path, b"# nothing").err(), "has no key"),
        ] {
            let refusal = refusal.unwrap();
            assert!(
                refusal.message().contains(expected) && !refusal.message().contains("SECRET"),
                "{refusal:?}"
            );
        }
    }
}
