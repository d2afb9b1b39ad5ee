//! Encrypted backups.

use super::{files, json};
use crate::local::{Local, gramme, output_text};
use std::path::Path;
use std::process::Command;

/// A key for tests only, which the golden backup is encrypted to.
const IDENTITY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/backup-3.key");
const RECIPIENT: &str = "age1zfa6tuhz3psc5uvf98z4lw94f0pepueq7qseeh6cy4nxrtenfsjsmjqcdr";
const OTHER_PRIVATE_KEY: &str = "AGE-SECRET-KEY-19CYT2HCXQLHDDC7Y9J86JZ6G754VCNVAXXEGAWLCEQ0NH8YZHDKQF7CG58";

/// Runs a command that must be refused as wrong usage, and returns its output.
fn refusal(cluster: &Local, arguments: &[&str]) -> String {
    let output = cluster.run(0, arguments, b"");
    assert_eq!(output.status.code(), Some(2), "{}", output_text(&output));
    output_text(&output)
}

fn assert_unreadable(backup: &Path, secrets: &[&str]) {
    for entry in std::fs::read_dir(backup).unwrap() {
        let path = entry.unwrap().path();
        let text = String::from_utf8_lossy(&std::fs::read(&path).unwrap()).into_owned();
        let is_public =
            path.ends_with("manifest.json") || path.extension().is_some_and(|suffix| suffix == "history");
        assert!(text.starts_with("age-encryption.org/v1\n") || is_public, "{path:?}");
        assert!(!secrets.iter().any(|secret| text.contains(secret)), "{path:?}");
    }
}

#[test]
fn an_encrypted_backup_is_read_only_with_its_key_and_is_listed_and_pruned_without() {
    let cluster = Local::start_with_engine(1, "memory", &[]);
    let dir = cluster.dir.path().join("backups");
    let backups = dir.to_str().unwrap();
    let create = |flags: &[&str]| {
        json(&cluster.ok(0, &[&["backup", "create", backups, "--json"], flags].concat(), b""))
    };
    cluster.ok(0, &["bucket", "set", "patients", "siblings_max=7"], b"");
    cluster.ok(0, &["put", "patients", "annabel", "measles"], b"");
    create(&[]);
    let is_full = |created: serde_json::Value| created["written"] == created["bytes"];
    assert!(is_full(create(&["--recipient", RECIPIENT])), "it shares no unencrypted file");
    assert!(is_full(create(&["--recipient", RECIPIENT])), "it cannot read the previous backup");
    let newest = create(&["--identity", IDENTITY]);
    assert_eq!(newest["written"], 0, "{newest}");
    assert_unreadable(&dir.join(newest["backup"].as_str().unwrap()), &["patients", "annabel", "measles"]);
    assert!(refusal(&cluster, &["backup", "create", backups]).contains("--unencrypted"));

    let listed = json(&cluster.ok(0, &["backup", "list", backups, "--json"], b""));
    assert_eq!(listed[0]["recipients"], serde_json::json!([]), "{listed}");
    assert_eq!((&listed[3]["state"], &listed[3]["records"]), (&"complete".into(), &1.into()), "{listed}");
    assert_eq!(listed[3]["recipients"][0], RECIPIENT, "{listed}");
    cluster.ok(0, &["backup", "prune", backups, "--keep", "1"], b"");
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1);

    let other = cluster.dir.path().join("other.key");
    std::fs::write(&other, OTHER_PRIVATE_KEY).unwrap();
    for command in [&["backup", "verify", backups][..], &["restore", backups]] {
        for flags in [&[][..], &["--identity", other.to_str().unwrap()]] {
            let message = refusal(&cluster, &[command, flags].concat());
            assert!(message.contains(RECIPIENT) && !message.contains("damaged"), "{message}");
        }
    }
    let verified =
        gramme(&["backup", "verify", backups]).env("GRAMME_BACKUP_IDENTITY", IDENTITY).output().unwrap();
    assert!(verified.status.success(), "{}", output_text(&verified));
    cluster.ok(0, &["del", "patients", "annabel"], b"");
    cluster.ok(0, &["restore", backups, "--anew", "--identity", IDENTITY], b"");
    assert_eq!(cluster.ok(0, &["get", "patients", "annabel"], b""), "measles");

    let plain = create(&["--unencrypted"]);
    assert_eq!(files(&dir, plain["backup"].as_str().unwrap()).len(), 1);
}

/// The golden backup has a file of changes, which overwrites a key.
#[test]
fn a_backup_of_format_3_is_restored() {
    let cluster = Local::start_with_engine(1, "memory", &[]);
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().to_str().unwrap();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/backup-3.tar.gz");
    assert!(Command::new("tar").args(["-xzf", golden, "-C", backups]).status().unwrap().success());
    let restored =
        json(&cluster.ok(0, &["restore", backups, "--anew", "--identity", IDENTITY, "--json"], b""));
    assert_eq!(restored["records"], 3, "{restored}");
    assert_eq!(cluster.ok(0, &["get", "carts", "changed"], b""), "new");
}

#[test]
fn a_backup_in_s3_needs_a_key_or_unencrypted() {
    let cluster = Local::start(1);
    for command in ["create", "follow"] {
        let mut backup = gramme(&["backup", command, "s3://shop/a", "--node", &cluster.url(0)]);
        let refused = backup.env("AWS_ENDPOINT_URL", cluster.url(0)).output().unwrap();
        assert!(
            refused.status.code() == Some(2) && output_text(&refused).contains("needs a key"),
            "{}",
            output_text(&refused)
        );
    }
}
