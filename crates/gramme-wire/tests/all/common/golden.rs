//! Golden files: committed bytes that change only with the protocol version.

use bytes::Bytes;
use data_encoding::HEXLOWER;
use std::fmt::Write as _;

/// Compares named bytes with the golden file, which has one `name hex` per line. The bytes must not change, because other releases with
/// the same protocol version send them. To add new names, run with GRAMME_GOLDEN=add.
pub(crate) fn golden(file: &str, current: &[(String, Vec<u8>)]) -> Vec<(String, Bytes)> {
    let committed = golden_names(file, current);
    for ((name, bytes), (_, old)) in current.iter().zip(&committed) {
        assert_eq!(HEXLOWER.encode(old), HEXLOWER.encode(bytes), "{file}: the bytes of {name} have changed");
    }
    committed
}

/// Returns the committed bytes and checks only the names. For bytes that include messages whose wording may change.
pub(crate) fn golden_names(file: &str, current: &[(String, Vec<u8>)]) -> Vec<(String, Bytes)> {
    let path = format!("{}/tests/golden/{file}", env!("CARGO_MANIFEST_DIR"));
    let mut text = std::fs::read_to_string(&path).unwrap_or_default();
    if std::env::var_os("GRAMME_GOLDEN").is_some_and(|mode| mode == "add") {
        for (name, bytes) in current {
            if !text.lines().any(|line| line.split(' ').next() == Some(name)) {
                writeln!(text, "{name} {}", HEXLOWER.encode(bytes)).unwrap();
            }
        }
        std::fs::write(&path, &text).unwrap();
    }
    let committed: Vec<(String, Bytes)> = text
        .lines()
        .map(|line| {
            let (name, hex) = line.split_once(' ').expect("a name and its bytes");
            (name.to_owned(), HEXLOWER.decode(hex.as_bytes()).unwrap().into())
        })
        .collect();
    let names = |pairs: Vec<&String>| pairs.into_iter().cloned().collect::<Vec<_>>();
    assert_eq!(
        names(committed.iter().map(|(name, _)| name).collect()),
        names(current.iter().map(|(name, _)| name).collect()),
        "{file} has other names than are made: for a new one, run with GRAMME_GOLDEN=add"
    );
    committed
}
