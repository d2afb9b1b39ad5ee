//! User tokens, of the form `NAME.SECRET`. The secret has 192 random bits, too many to brute-force, so a fast hash is enough to store it. A
//! human-chosen password would need a slow hash, and is therefore refused.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use gramme_core::gossip::user::TokenHash;
use ring::digest::{SHA256, digest};

/// Generates a token for a user.
pub(crate) fn generate(name: &str) -> String {
    let mut secret = [0; 24];
    getrandom::fill(&mut secret)
        .expect("the operating system must supply random numbers, or tokens would be unsafe");
    format!("{name}.{}", URL_SAFE_NO_PAD.encode(secret))
}

pub(crate) fn name_in(token: &[u8]) -> Option<&[u8]> {
    token.iter().rposition(|&byte| byte == b'.').map(|at| &token[..at])
}

/// Returns the hash under which a token is stored: SHA-256, as for Redis passwords.
pub(crate) fn hash(token: &[u8]) -> TokenHash {
    let mut hash = TokenHash::default();
    hash.copy_from_slice(digest(&SHA256, token).as_ref());
    hash
}

/// Returns the hexadecimal hash of a token that an operator has made for a user, or `None` if it does not look like a generated one.
pub fn hash_of_own_token(name: &str, token: &str) -> Option<String> {
    let secret = token.strip_prefix(name)?.strip_prefix('.')?;
    let is_sound = secret.len() >= PASSWORD_BYTES_MIN
        && secret.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'.');
    is_sound.then(|| hex(&hash(token.as_bytes())))
}

/// Writes a hash as 64 hexadecimal digits.
pub(crate) fn hex(hash: &[u8]) -> String {
    HEXLOWER.encode(hash)
}

/// Returns a token's short id: the start of its hash.
pub(crate) fn id(hash: &TokenHash) -> String {
    hex(&hash[..4])
}

/// The inverse of [`hex`].
pub(crate) fn unhex(text: &[u8]) -> Option<TokenHash> {
    HEXLOWER_PERMISSIVE.decode(text).ok()?.try_into().ok()
}

/// The minimum length of a password that a client supplies. A password at least this long is assumed to be randomly generated.
pub(crate) const PASSWORD_BYTES_MIN: usize = 24;
