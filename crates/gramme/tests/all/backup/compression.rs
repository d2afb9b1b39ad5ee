//! Compressed backups.

use super::{files, json};
use crate::local::{Local, output_text};
use std::path::Path;
use std::process::Command;

/// Turns a full backup into one of format 1, with the `gzip` tool.
pub(super) fn decompress(backup: &Path) {
    let path = backup.join("manifest.json");
    let mut manifest = json(&std::fs::read_to_string(&path).unwrap());
    assert_eq!(manifest["format"], 4);
    manifest["format"] = 1.into();
    manifest.as_object_mut().unwrap().remove("checksum").unwrap();
    for part in manifest["parts"].as_array_mut().unwrap() {
        let Some(file) = part["file"].as_str().map(String::from) else { continue };
        let status = Command::new("gzip").arg("-d").arg(backup.parent().unwrap().join(&file)).status();
        assert!(status.unwrap().success(), "{file}");
        part["file"] = file.strip_suffix(".gz").unwrap().into();
        part.as_object_mut().unwrap().remove("compressed_bytes").unwrap();
    }
    std::fs::write(&path, manifest.to_string()).unwrap();
}

#[test]
fn gzip_reads_a_compressed_backup_and_a_new_one_builds_on_an_uncompressed_one() {
    let cluster = Local::start_with_engine(1, "memory", &[]);
    let dir = cluster.dir.path().join("backups");
    let backups = dir.to_str().unwrap();
    let create = || json(&cluster.ok(0, &["backup", "create", backups, "--json"], b""));
    let text: String = (0..20_000).map(|id| format!("{{\"id\":{id},\"state\":\"paid\"}}")).collect();
    cluster.ok(0, &["put", "carts", "orders"], text.as_bytes());
    let first = create();
    let name = first["backup"].as_str().unwrap();
    let size = std::fs::metadata(&files(&dir, name)[0]).unwrap().len();
    assert!(first["written_compressed"] == size && 2 * size < first["written"].as_u64().unwrap(), "{first}");

    decompress(&dir.join(name));
    cluster.ok(0, &["backup", "verify", backups], b"");
    cluster.ok(0, &["put", "carts", "u42", "pen"], b"");
    let second = create();
    assert!(second["written"].as_u64().unwrap() < 1000, "{second}");
    cluster.ok(0, &["bucket", "rm", "carts", "--yes"], b"");
    cluster.ok(0, &["restore", backups, "--anew"], b"");
    assert!(cluster.ok(0, &["get", "carts", "orders"], b"") == text);
    assert_eq!(cluster.ok(0, &["get", "carts", "u42"], b""), "pen");

    // Damage to an uncompressed file is named by its row.
    let file = files(&dir, name).remove(0);
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[1000] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let refused = output_text(&cluster.run(0, &["backup", "verify", backups, "--backup", name], b""));
    assert!(refused.contains(file.to_str().unwrap()) && refused.contains("byte 37"), "{refused}");
}

/// The golden backup has the rows of that of format 2. Its three files have compressed blocks, no compression, and a stored block.
#[test]
fn a_backup_of_format_4_is_restored() {
    let cluster = Local::start_with_engine(1, "memory", &[]);
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().to_str().unwrap();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/backup-4.tar.gz");
    assert!(Command::new("tar").args(["-xzf", golden, "-C", backups]).status().unwrap().success());
    let listed = json(&cluster.ok(0, &["backup", "list", backups, "--json"], b""));
    assert_eq!(listed[0]["state"], "complete", "{listed}");
    let restored = json(&cluster.ok(0, &["restore", backups, "--anew", "--json"], b""));
    assert_eq!(restored["records"], 3, "{restored}");
    assert_eq!(cluster.ok(0, &["get", "carts", "changed"], b""), "new");
}
