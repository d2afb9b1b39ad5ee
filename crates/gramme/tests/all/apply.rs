//! `gramme apply`: buckets and users follow a file, and a bad file changes nothing.

use crate::local::{Local, output_text};

const ADA: &str = "ada.not-a-real-token-but-long-enough";
const SHOP: &str = "shop.not-a-real-token-but-long-enough";
const FILE: &str = r#"[buckets.sessions]
mode = "lww"
ttl = "1h"

[buckets.redis-db-1]
consistency = "strict"

[users.shop]
rights = ["read:sessions/", "no-flush"]
tokens = [{ file = "shop.token" }]

[users.ada]
rights = ["admin"]
tokens = [{ file = "ada.token" }]
"#;

fn start(nodes: u16) -> Local {
    let cluster = Local::start(nodes);
    std::fs::write(cluster.dir.path().join("ada.token"), format!("\u{feff}{ADA}\r\n")).unwrap();
    std::fs::write(cluster.dir.path().join("shop.token"), SHOP).unwrap();
    cluster
}

/// Returns the exit code and the output.
fn apply(cluster: &Local, node: u16, text: &str, flags: &[&str]) -> (i32, String) {
    let file = cluster.dir.path().join("shop.toml");
    std::fs::write(&file, text).unwrap();
    let output = cluster.run(node, &[&["apply", file.to_str().unwrap()], flags].concat(), b"");
    (output.status.code().unwrap(), output_text(&output))
}

#[test]
fn a_file_sets_up_an_open_cluster_and_undoes_drift() {
    let (cluster, as_ada) = (start(3), ["--token", ADA]);
    let (code, plan) = apply(&cluster, 0, FILE, &["--check"]);
    assert!(
        code == 3 && plan.contains("bucket sessions: mode from siblings to lww, ttl from 0 to 3600"),
        "{plan}"
    );
    let (code, applied) = apply(&cluster, 1, &format!("\u{feff}{}", FILE.replace('\n', "\r\n")), &[]);
    assert!(code == 0 && applied.contains("made 4 changes"), "{applied}");
    let (code, again) = apply(&cluster, 2, FILE, &["--check", "--token", ADA]);
    assert!(code == 0 && again.contains("nothing to change"), "{again}");
    let mut shop = cluster.redis(2);
    assert_eq!(shop.call(&format!("AUTH {SHOP}")), "+OK");

    cluster.ok(0, &["put", "sessions", "k", "v", "--token", ADA], b"");
    for drift in [
        "bucket set sessions ttl=0 keys_max=9",
        "user grant shop write",
        "user token add shop",
        "user add eve read",
    ] {
        cluster.ok(0, &Vec::from_iter(drift.split(' ').chain(as_ada)), b"");
    }
    let (code, undone) = apply(&cluster, 1, FILE, &as_ada);
    assert!(code == 0 && undone.contains("user shop: loses write, loses the token "), "{undone}");
    assert!(
        undone.contains("bucket sessions: ttl from 0 to 3600\n") && undone.contains("lacks the users eve"),
        "{undone}"
    );
    assert_eq!(cluster.ok(0, &["get", "sessions", "k", "--token", SHOP], b""), "v");

    let new_token = format!("{ADA}-2");
    std::fs::write(cluster.dir.path().join("ada.token"), &new_token).unwrap();
    let (code, rotated) = apply(&cluster, 0, FILE, &["--prune", "--token", ADA]);
    assert!(code == 0 && rotated.contains("user eve: removed"), "{rotated}");
    assert_eq!(apply(&cluster, 0, FILE, &as_ada).0, 1);
    assert_eq!(apply(&cluster, 0, FILE, &["--check", "--prune", "--token", &new_token]).0, 0);
    let (code, refused) = apply(&cluster, 0, &FILE.replace("admin", "read"), &["--token", &new_token]);
    assert!(code == 2 && refused.contains("line 12: this would restrict"), "{refused}");
}

#[test]
fn a_bad_file_names_its_line_and_changes_nothing() {
    let cluster = start(1);
    let plan = apply(&cluster, 0, FILE, &["--check"]);
    for (good, bad, message) in [
        ("ttl = \"1h\"", "ttl = \"soon\"", "line 3: "),
        ("ttl = \"1h\"", "tll = 1", "line 3: "),
        ("ttl = \"1h\"", "ttl = 1h", "line 3: "),
        ("buckets.sessions", "bucket.sessions", "line 1: "),
        ("buckets.sessions", "buckets.\"no bucket\"", "line 1: "),
        ("redis-db-1", "redis-db1", "line 5: "),
        ("\"strict\"", "\"strict\"\nbuffered = true", "line 7: "),
        ("\"no-flush\"", "\n\"reed\"", "line 10: "),
        ("\"shop.token\"", "\"ada.token\"", "line 10: a token must be"),
        ("\"shop.token\"", "\"missing\"", "line 10: cannot read"),
        ("file = \"shop.token\"", "env = \"NO_SUCH_VARIABLE\"", "line 10: the variable"),
        ("\"admin\"", "\"read\"", "needs an administrator"),
    ] {
        let (code, text) = apply(&cluster, 0, &FILE.replace(good, bad), &[]);
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        assert!(code == 2 && text.contains(message) && !text.contains(ADA), "{bad}: {text}");
    }
    assert_eq!(apply(&cluster, 0, FILE, &["--check"]), plan);
}
