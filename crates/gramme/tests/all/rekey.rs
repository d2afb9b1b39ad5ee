//! After a theft, no stolen credential stays in the operator's directories, or comes back with a new node or region.

use crate::init::{files, json, ok, run, text};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Returns a directory with `shop`, which has gained a node, and its region `shop-eu`. No node is started.
fn two_regions() -> tempfile::TempDir {
    let temp = tempfile::tempdir().unwrap();
    ok(temp.path(), "cluster init 10.77.0.1 10.77.0.2 --n 2 --partitions 16 --host db.example --out shop");
    ok(temp.path(), "cluster init --add 10.77.0.3 --out shop");
    ok(temp.path(), "cluster init 10.88.0.1 --n 1 --region eu --of us=shop --out shop-eu");
    temp
}

fn all_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files(&dir.join("shop")).into_iter().chain(files(&dir.join("shop-eu"))).collect()
}

fn list(dir: &Path) -> Json {
    json(dir, "cluster cert list shop shop-eu --json")
}

fn column(rows: &Json, field: &str) -> Vec<Json> {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

const OPERATOR_THEFT: &str = "cluster rekey shop shop-eu --stolen shop/operator --out theft --force";
const NODE_THEFT: &str = "cluster rekey shop shop-eu --stolen shop/n3 --out theft --force";

#[test]
fn nothing_of_a_stolen_operator_directory_is_left_wherever_the_command_is_interrupted() {
    // A directory in the place of a temporary file stops the command there.
    for obstacle in ["shop/operator/ca.pem.new", "shop-eu/operator/token.new", "shop/n3/node.pem.new"] {
        let temp = two_regions();
        let dir = temp.path();
        let (before, hosts) = (all_files(dir), column(&list(dir)["certificates"], "hosts"));
        let (old_ca, old_token) = (text(dir.join("shop/n1/ca.pem")), text(dir.join("shop/n1/token")));
        fs::create_dir(dir.join(obstacle)).unwrap();
        assert!(run(dir, OPERATOR_THEFT).1.contains("run this command again"));
        assert_ne!(list(dir)["problems"], json!([]));
        fs::remove_dir(dir.join(obstacle)).unwrap();
        ok(dir, OPERATOR_THEFT);

        let after = all_files(dir);
        assert!(after.keys().eq(before.keys()));
        for (path, bytes) in &after {
            let is_secret = path.ends_with("token") || path.extension().is_some_and(|end| end == "key");
            let is_credential = is_secret || path.extension().is_some_and(|end| end == "pem");
            assert_eq!(before.values().any(|old| old == bytes), !is_credential, "{}", path.display());
            assert!(!is_secret || fs::metadata(path).unwrap().permissions().mode() & 0o077 == 0);
        }
        assert_eq!(list(dir)["problems"], json!([]));
        assert_eq!(column(&list(dir)["certificates"], "hosts"), hosts);
        assert_eq!(ok(dir, "config check shop-eu/n1/gramme.toml").matches("warning").count(), 0);
        assert_eq!(text(dir.join("theft/both.pem")), old_ca + &text(dir.join("shop-eu/n1/ca.pem")));
        assert_eq!(text(dir.join("theft/token")), old_token);

        assert!(ok(dir, OPERATOR_THEFT).contains("changed 0 files"));
        assert!(all_files(dir) == after);
    }
}

#[test]
fn a_stolen_key_stays_revoked_in_nodes_and_regions_that_are_added_later() {
    let temp = two_regions();
    let dir = temp.path();
    let [cert, key, token, other_key] = ["n3/node.pem", "n3/node.key", "n3/token", "n1/node.key"]
        .map(|file| text(dir.join("shop").join(file)));
    ok(dir, NODE_THEFT);
    let after = all_files(dir);
    assert!(!after.values().any(|bytes| bytes == key.as_bytes() || bytes == token.as_bytes()));
    assert_eq!(text(dir.join("shop/n1/node.key")), other_key);
    ok(dir, NODE_THEFT);
    assert!(all_files(dir) == after, "a second run must not revoke the new key");

    ok(dir, "cluster init --add 10.77.0.4 --out shop");
    ok(dir, "cluster init 10.99.0.1 --n 1 --region asia --of us=shop --out shop-asia");
    ok(dir, "cluster cert issue --ca shop/operator --host 10.77.0.5 --out n5");
    for directory in
        ["shop/n1", "shop/n3", "shop/n4", "shop-eu/n1", "shop-asia/operator", "shop-asia/n1", "n5"]
    {
        assert_eq!(text(dir.join(directory).join("revoked.pem")), cert, "{directory}");
    }
    assert_eq!(list(dir)["problems"], json!([]));
    assert_eq!(list(dir)["revoked"][0]["hosts"][0], "10.77.0.3");
}

#[test]
fn a_refused_rekey_changes_nothing() {
    let temp = two_regions();
    let dir = temp.path();
    ok(dir, "cluster init 10.66.0.1 --n 1 --out other");
    ok(dir, NODE_THEFT);
    fs::write(dir.join("shop-eu/n1/revoked.pem"), "\n-----BEGIN CERTIFICATE-----\nMIIB").unwrap();
    let before = files(dir);
    for (arguments, expected) in [
        ("shop shop-eu --stolen shop/n1 --out theft", "repeat those arguments"),
        ("shop --stolen shop/n1 --out other", "other already exists"),
        ("shop --stolen other/n1 --out second", "is not a node's or the operator's directory in shop"),
        ("shop other --stolen shop/operator --out second", "unrelated secrets"),
        ("shop/n1 --stolen shop/n1 --out second", "has a ca.key"),
        (
            "shop shop-eu --stolen shop/n1 --out second",
            "n1/revoked.pem has a BEGIN without a matching END in line 2",
        ),
    ] {
        let (code, output) = run(dir, &format!("cluster rekey {arguments} --force"));
        assert!(code != Some(0) && output.contains(expected), "{arguments}: {output}");
        assert!(files(dir) == before, "{arguments}");
    }
    assert!(run(dir, "config check shop-eu/n1/gramme.toml").1.contains("without a matching END in line 2"));
}

#[test]
fn files_that_disagree_are_listed_and_corrected() {
    let temp = two_regions();
    let dir = temp.path();
    let before = all_files(dir);
    ok(dir, OPERATOR_THEFT);
    for file in ["shop/n1/ca.pem", "shop/n1/token", "shop-eu/n1/node.pem", "shop-eu/operator/ca.key"] {
        fs::write(dir.join(file), &before[&dir.join(file)]).unwrap();
    }
    let stale = ["shop/n1/ca.pem", "shop/n1/token", "shop-eu/n1/node.pem", "shop-eu/operator/ca.key"];
    assert_eq!(column(&list(dir)["problems"], "file"), stale);
    assert!(ok(dir, "cluster cert list shop").contains("shop/n1/token differs from shop/operator/token"));

    fs::copy(dir.join("shop/n2/node.pem"), dir.join("shop/operator/revoked.pem")).unwrap();
    let output = ok(dir, "cluster cert list shop");
    assert!(
        output.contains("n2/node.pem has a revoked key") && output.contains("n3/revoked.pem is missing"),
        "{output}"
    );

    ok(dir, "cluster cert sync --ca shop/operator shop shop-eu");
    assert_eq!(list(dir)["problems"], json!([]));
    assert_eq!(text(dir.join("shop-eu/operator/ca.key")), text(dir.join("shop/operator/ca.key")));
}

#[test]
fn credentials_that_windows_has_saved_are_read() {
    let temp = two_regions();
    let dir = temp.path();
    let token = text(dir.join("shop/n1/token"));
    for file in
        ["operator/ca.key", "operator/ca.pem", "operator/token", "n1/node.key", "n1/node.pem", "n1/token"]
    {
        let path = dir.join("shop").join(file);
        let windows = format!("\u{feff}{}", text(path.clone()).replace('\n', "\r\n"));
        fs::write(path, windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    }
    assert_eq!(list(dir)["problems"], json!([]));
    assert!(ok(dir, "config check shop/n1/gramme.toml").contains("is fine"));
    ok(dir, "cluster init --add 10.77.0.4 --out shop");
    assert_eq!(text(dir.join("shop/n4/token")), token);
    assert_eq!(text(dir.join("shop/n4/ca.pem")), text(dir.join("shop/n2/ca.pem")));
}
