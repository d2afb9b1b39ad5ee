//! Parses the options that both doors share: consistency levels, request ids, and a value's metadata. Errors are messages for the client.

use gramme_core::bucket::Level;
use gramme_core::limits::{CONTENT_TYPE_BYTES_MAX, META_BYTES_MAX, META_ENTRIES_MAX};
use gramme_core::{Layout, RequestId};
use md5::{Digest, Md5};

/// Parses a consistency level, and checks it against N. `name` is the client's name for the option.
pub fn level(name: &str, text: &str, layout: &Layout) -> Result<Level, String> {
    let level = Level::parse(text).ok_or_else(|| bad_level(name, text))?;
    level.resolve(layout.n()).map_err(|e| format!("{name}: {e}"))?;
    Ok(level)
}

/// Parses a `pr` or `pw` option: how many of the replying nodes must be homes.
pub fn homes(name: &str, text: &str, layout: &Layout) -> Result<u8, String> {
    let homes = level(name, text, layout)?.resolve(layout.n());
    homes.map(|homes| homes as u8).map_err(|e| e.to_string())
}

/// Returns the error for an invalid level.
pub fn bad_level(name: &str, text: &str) -> String {
    format!("{name} is {text:?}: use one, quorum, all or a number of 1 or more")
}

/// Parses a request id. 32 hexadecimal digits are used as they are, and any other text is hashed.
pub fn request(name: &str, text: &str) -> Result<RequestId, String> {
    if text.is_empty() || text.len() > REQUEST_NAME_BYTES_MAX {
        return Err(format!("{name} must have 1 to {REQUEST_NAME_BYTES_MAX} characters"));
    }
    Ok(text.parse().unwrap_or_else(|_| {
        let digest: [u8; 16] = Md5::digest(text.as_bytes()).into();
        RequestId(u128::from_be_bytes(digest))
    }))
}

/// Checks that a content type is short enough to be stored.
pub fn check_content_type(name: &str, media: &[u8]) -> Result<(), String> {
    if media.len() > CONTENT_TYPE_BYTES_MAX {
        return Err(format!("the {name} is longer than {CONTENT_TYPE_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// Checks that metadata is small enough to be stored.
pub fn check_meta(entries: usize, bytes: usize) -> Result<(), String> {
    if entries > META_ENTRIES_MAX || bytes > META_BYTES_MAX {
        return Err(format!(
            "the metadata has {entries} entries of {bytes} bytes: at most {META_ENTRIES_MAX} of {META_BYTES_MAX} bytes in total are allowed"
        ));
    }
    Ok(())
}

/// Parses an unquoted ETag.
pub fn tag(name: &str, text: &str) -> Result<u64, String> {
    let digits = Some(text).filter(|text| text.len() == 16);
    digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).ok_or_else(|| {
        format!("{name} is {text:?}: use one ETag returned by a read, such as 00c0ffee00c0ffee")
    })
}

/// Returns the error for an unknown word. It suggests the nearest known word, or lists all.
pub fn unknown(what: &str, word: &str, known: &[&str]) -> String {
    let hint = match crate::nearest(word, known.iter().copied()) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("valid names are {}", known.join(", ")),
    };
    format!("unknown {what} {word:?}: {hint}")
}

const REQUEST_NAME_BYTES_MAX: usize = 255;
