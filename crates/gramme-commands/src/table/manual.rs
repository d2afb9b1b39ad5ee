//! Checks that the tables in docs/redis.md match the code.

use super::refused::REFUSED;
use super::rows::ROWS;
use super::{Entry, all, find};
use std::fmt::Write as _;

const MANUAL: &str = include_str!("../../../../docs/redis.md");

/// Returns the table of commands. Consecutive commands with the same text share a row.
fn commands() -> String {
    let mut text = "| command | differences from Redis 7.2 |\n|---|---|\n".to_owned();
    let alike = |a: &Entry, b: &Entry| (a.differs, a.group == "gramme") == (b.differs, b.group == "gramme");
    for line in ROWS.chunk_by(alike) {
        let names: Vec<String> = line.iter().map(|entry| entry.name.to_ascii_uppercase()).collect();
        let differs = if line[0].differs.is_empty() { "" } else { &format!("{} ", line[0].differs) };
        writeln!(text, "| {} | {differs}|", names.join(", ")).unwrap();
    }
    text
}

fn refused() -> String {
    let mut text = "| not there | instead |\n|---|---|\n".to_owned();
    for (names, instead) in REFUSED {
        writeln!(text, "| {} | {instead} |", names.replace(' ', ", ").to_ascii_uppercase()).unwrap();
    }
    text
}

#[test]
fn the_manual_has_the_tables_of_the_code() {
    let missing: Vec<String> =
        [commands(), refused()].into_iter().filter(|table| !MANUAL.contains(table)).collect();
    assert!(missing.is_empty(), "docs/redis.md should have:\n\n{}", missing.join("\n"));
}

#[test]
fn every_name_is_there_once() {
    assert!(all().windows(2).all(|pair| pair[0].name < pair[1].name));
    for entry in all() {
        assert!(find(entry.name.to_ascii_uppercase().as_bytes()).is_some(), "{}", entry.name);
    }
    let mut refused: Vec<&str> = REFUSED.iter().flat_map(|(names, _)| names.split(' ')).collect();
    assert!(refused.iter().all(|name| find(name.as_bytes()).is_none()), "refused, and there");
    refused.sort_unstable();
    assert!(refused.windows(2).all(|pair| pair[0] < pair[1]), "refused twice");
}
