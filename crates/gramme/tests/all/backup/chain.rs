//! Backups that store only changes.

use super::{files, json};
use crate::local::{Local, output_text};
use std::process::Command;

fn import(cluster: &Local, ids: std::ops::Range<u32>, version: u32) {
    let rows: String = ids.map(|id| format!("{{\"id\":{id},\"version\":\"{version:0>100}\"}}\n")).collect();
    cluster.ok(0, &["import", "-", "--format", "jsonl", "--key", "id", "--bucket", "carts"], rows.as_bytes());
}

fn export(cluster: &Local) -> Vec<String> {
    let mut rows: Vec<String> =
        cluster.ok(0, &["export", "carts", "--format", "jsonl"], b"").lines().map(String::from).collect();
    rows.sort();
    rows
}

#[test]
fn later_backups_are_small_and_restore_exactly_after_a_prune() {
    let cluster = Local::start_with_engine(1, "memory", &[]);
    let dir = cluster.dir.path().join("backups");
    let backups = dir.to_str().unwrap();
    let create = || json(&cluster.ok(0, &["backup", "create", backups, "--json"], b""));
    import(&cluster, 0..1000, 0);
    let full = create()["written"].as_u64().unwrap();
    for round in 1..4 {
        import(&cluster, round * 20..round * 20 + 39, round);
        cluster.ok(0, &["del", "carts", &(900 + round).to_string()], b"");
        let written = create()["written"].as_u64().unwrap();
        assert!(written * 100 <= full * 8, "{written} of {full} bytes in round {round}");
    }
    let pruned = json(&cluster.ok(0, &["backup", "prune", backups, "--keep", "1", "--json"], b""));
    assert_eq!(pruned["removed"].as_array().unwrap().len(), 3, "{pruned}");
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1);

    let other = Local::start_with_engine(1, "memory", &[]);
    other.ok(0, &["restore", backups, "--anew"], b"");
    assert_eq!(export(&cluster).len(), 997);
    assert_eq!(export(&other), export(&cluster));

    // A new backup does not build on damaged changes.
    let own = files(&dir, pruned["kept"][0].as_str().unwrap());
    let damaged = own.iter().find(|file| file.to_str().unwrap().ends_with(".changes.gz")).unwrap();
    std::fs::write(damaged, "damaged").unwrap();
    let refused = output_text(&cluster.run(0, &["backup", "verify", backups], b""));
    assert!(refused.contains(damaged.to_str().unwrap()), "{refused}");
    create();
    cluster.ok(0, &["backup", "verify", backups, "--newest"], b"");
}

/// The golden backup has two files of changes: one overwrites a key, and one removes a key.
#[test]
fn a_backup_of_format_2_is_restored_unless_its_manifest_omits_changes() {
    let cluster = Local::start_with_engine(1, "memory", &[]);
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().to_str().unwrap();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/backup-2.tar.gz");
    assert!(Command::new("tar").args(["-xzf", golden, "-C", backups]).status().unwrap().success());
    let restored = json(&cluster.ok(0, &["restore", backups, "--anew", "--json"], b""));
    assert_eq!(restored["records"], 3, "{restored}");
    assert_eq!(cluster.ok(0, &["get", "carts", "changed"], b""), "new");

    let path = dir.path().join(restored["backup"].as_str().unwrap()).join("manifest.json");
    let mut manifest = json(&std::fs::read_to_string(&path).unwrap());
    let part = manifest["parts"].as_array_mut().unwrap().iter_mut().find(|part| part["changes"].is_object());
    part.unwrap()["changes"]["files"].as_array_mut().unwrap().remove(0);
    std::fs::write(&path, manifest.to_string()).unwrap();
    let refused = output_text(&cluster.run(0, &["backup", "verify", backups], b""));
    assert!(refused.contains("with its changes applied"), "{refused}");
}
