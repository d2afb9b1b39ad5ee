//! Command-line arguments for a bucket and a key, and how keys are printed. A key may contain any bytes; `--percent` lets the user type
//! those that a shell cannot pass.

use crate::failure::Failure;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use gramme_api::ring::KeyName;
use gramme_text::escapes::needs_escape;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

/// One key of one bucket.
#[derive(Args, Clone, Debug)]
pub struct KeyArguments {
    /// The bucket; it does not have to exist yet
    pub bucket: String,
    /// The key
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    #[command(flatten)]
    notation: Notation,
}

/// How the user types keys, and how the command prints them.
#[derive(Args, Clone, Copy, Debug)]
pub struct Notation {
    /// Percent-encode keys in arguments and output, so that they can contain any byte: %00, %FF, %25
    #[arg(long)]
    percent: bool,
}

impl KeyArguments {
    /// Returns the bytes of the key.
    pub fn key(&self) -> Vec<u8> {
        self.notation.decode(&self.key)
    }

    /// Returns `bucket/key`, as messages show it.
    pub fn name(&self) -> String {
        format!("{}/{}", self.bucket, readable(&self.key()))
    }

    /// Fails if no node would accept the bucket or the key.
    pub fn check(&self) -> Result<(), Failure> {
        gramme_core::Key::new(&self.bucket, &self.key())
            .map_err(|error| Failure::usage(error.to_string()))?;
        Ok(())
    }
}

impl Notation {
    /// Returns the bytes of a key that the user typed.
    pub fn decode(self, argument: &OsString) -> Vec<u8> {
        match self.percent {
            true => percent_decode(argument.as_bytes()).collect(),
            false => argument.as_bytes().to_vec(),
        }
    }

    /// Formats a key so that another command can read it back. For a terminal, a key with control characters is percent-encoded.
    pub fn encode(self, key: &[u8], to_terminal: bool) -> Vec<u8> {
        match (self.percent, to_terminal) {
            (true, _) => percent_encode(key, ESCAPED).to_string().into_bytes(),
            (false, true) => readable(key).into_bytes(),
            (false, false) => key.to_vec(),
        }
    }
}

/// Returns a key in human-readable form.
pub fn readable(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.contains(needs_escape) => text.to_string(),
        _ => percent_encode(key, ESCAPED).to_string(),
    }
}

/// Returns a human-readable `bucket/key` from a JSON object in a node's response.
pub fn key_name(name: &KeyName) -> String {
    let text = name.key.clone().map(String::into_bytes);
    let key = text.or_else(|| STANDARD.decode(name.key_base64.as_ref()?).ok());
    format!("{}/{}", name.bucket, readable(&key.unwrap_or_default()))
}

/// Formats a bucket and a key as shell arguments, ready to paste after a command's flags.
pub fn shell_arguments(bucket: &str, key: &[u8]) -> String {
    let shown = readable(key);
    let percent = if shown.as_bytes() == key { "" } else { "--percent " };
    let end = if bucket.starts_with('-') || key.starts_with(b"-") { "-- " } else { "" };
    format!("{percent}{end}{bucket} {}", quoted(&shown))
}

/// Quotes a word for the shell.
fn quoted(word: &str) -> String {
    let is_safe = |c: char| c.is_alphanumeric() || "_-./:@%+=,".contains(c);
    if word.chars().all(is_safe) { word.to_string() } else { format!("'{}'", word.replace('\'', "'\\''")) }
}

/// The ASCII characters that are percent-encoded; all bytes beyond ASCII are encoded anyway.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture;
    use serde_json::json;

    #[test]
    fn any_key_can_be_typed_and_printed() {
        let percent = Notation { percent: true };
        for key in [&b"plain"[..], b"100%", b"\0\xff\n", "ä".as_bytes()] {
            let typed = String::from_utf8(percent.encode(key, false)).unwrap();
            assert_eq!(percent.decode(&OsString::from(typed)), key);
        }
        assert_eq!(Notation { percent: false }.decode(&OsString::from("100%25")), b"100%25");
    }

    #[test]
    fn names_in_messages_stay_on_one_line() {
        assert_eq!(readable("ärmel".as_bytes()), "ärmel");
        assert_eq!(readable(b"a\nb\xff"), "a%0Ab%FF");
        assert_eq!(key_name(&fixture(&json!({ "bucket": "b", "key": "a\u{1b}[31m" }))), "b/a%1B[31m");
        assert_eq!(key_name(&fixture(&json!({ "bucket": "b", "key_base64": "AP8=" }))), "b/%00%FF");
    }

    #[test]
    fn a_key_cannot_give_orders_to_a_terminal_and_goes_through_a_pipe_as_it_is() {
        let plain = Notation { percent: false };
        let evil = b"evil\n\x1b[31m";
        assert_eq!(plain.encode(evil, true), b"evil%0A%1B[31m");
        assert_eq!(plain.encode(evil, false), evil);
        assert_eq!(plain.encode("100% ä".as_bytes(), true), "100% ä".as_bytes());
    }

    #[test]
    fn a_key_in_a_hint_can_be_pasted_into_a_shell() {
        assert_eq!(shell_arguments("carts", b"user/7"), "carts user/7");
        assert_eq!(shell_arguments("carts", b"Ann's $5"), r"carts 'Ann'\''s $5'");
        assert_eq!(shell_arguments("carts", b"a\nb"), "--percent carts a%0Ab");
        assert_eq!(shell_arguments("carts", b"-n"), "-- carts -n");
    }
}
