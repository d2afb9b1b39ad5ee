//! The text form of a permission: `read`, `read:BUCKET` or `read:BUCKET/PREFIX`. In a prefix, percent signs, spaces and bytes that are not
//! printable ASCII are percent-encoded.

use gramme_core::gossip::user::{Dangerous, Grant, Right, Scope};
use gramme_core::id::check_bucket;
use gramme_core::limits::KEY_BYTES_MAX;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

/// Returns the permissions that a word of a grant or a revoke stands for.
pub(crate) fn expand(text: &str) -> Vec<&str> {
    match text {
        "no-flush" => vec![Dangerous::FlushAll.restriction(), Dangerous::FlushDb.restriction()],
        _ => vec![text],
    }
}

/// Parses a permission that is to be granted.
pub(crate) fn parse(text: &str) -> Result<Grant, String> {
    let grant = parse_existing(text)?;
    if let Scope::Keys(_, prefix) = &grant.scope {
        check_prefix(prefix)?;
    }
    Ok(grant)
}

pub(crate) fn check_prefix(prefix: &[u8]) -> Result<(), String> {
    if prefix.len() > KEY_BYTES_MAX {
        return Err(format!(
            "the prefix {}... has {} bytes, but a key or channel has at most {KEY_BYTES_MAX}: use a shorter one",
            percent_encode(&prefix[..SHOWN_BYTES], ESCAPED),
            prefix.len()
        ));
    }
    Ok(())
}

/// Parses a permission that a user has already. Up to release 0.3.0, ACL SETUSER accepted a prefix of any length.
pub(crate) fn parse_existing(text: &str) -> Result<Grant, String> {
    let (word, keys) = text.split_once(':').map_or((text, None), |(word, keys)| (word, Some(keys)));
    let right = Right::parse(word).ok_or_else(|| {
        format!("{word:?} is not a permission: use read, write, metrics, backup or admin, such as read:BUCKET or write:BUCKET/PREFIX, or a restriction: no-scripts, no-flush, {}", Dangerous::ALL.map(Dangerous::restriction).join(", "))
    })?;
    let scope = match keys {
        None => Scope::Everything,
        Some(_) if !matches!(right, Right::Read | Right::Write) => {
            return Err(format!("{word} is a cluster-wide permission: write it without a bucket"));
        }
        Some(keys) => {
            let (bucket, prefix) = keys.split_once('/').unwrap_or((keys, ""));
            check_bucket(bucket).map_err(|error| format!("{text}: {error}"))?;
            let prefix: Vec<u8> = percent_decode_str(prefix).collect();
            match prefix.is_empty() {
                true => Scope::Bucket(bucket.to_owned()),
                false => Scope::Keys(bucket.to_owned(), prefix.into()),
            }
        }
    };
    Ok(Grant { right, scope })
}

/// Formats a permission. The inverse of [`parse`].
pub(crate) fn text(grant: &Grant) -> String {
    let word = grant.right.as_str();
    match &grant.scope {
        Scope::Everything => word.to_owned(),
        Scope::Bucket(bucket) => format!("{word}:{bucket}"),
        Scope::Keys(bucket, prefix) => format!("{word}:{bucket}/{}", percent_encode(prefix, ESCAPED)),
    }
}

const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b' ');
/// How much of a prefix that is too long its error quotes.
const SHOWN_BYTES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_right_reads_back_as_it_was_written() {
        for right in [
            "read",
            "write",
            "admin",
            "metrics",
            "backup",
            "no-scripts",
            "no-sort_ro",
            "read:carts",
            "write:carts/u4",
            "read:b/a/b:c",
            "read:b/%FF%25%20",
        ] {
            assert_eq!(parse(right).map(|grant| text(&grant)).as_deref(), Ok(right));
        }
        for (wrong, expected) in [
            ("reed", "is not a permission"),
            ("admin:carts", "without a bucket"),
            ("read:", "bucket"),
            ("read:no bucket", "bucket"),
        ] {
            let refusal = parse(wrong).expect_err(wrong);
            assert!(refusal.contains(expected), "{wrong}: {refusal}");
        }
    }
}
