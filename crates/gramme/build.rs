//! Records the commit for `gramme version --json`. A build outside a Git checkout takes it from `GRAMME_COMMIT`, or has none.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-env-changed=GRAMME_COMMIT");
    // Unpacked sources may lie inside another repository.
    if std::env::var_os("GRAMME_COMMIT").is_some() || !Path::new("../../.git").exists() {
        return;
    }
    if let Some(commit) = rev_parse(&["HEAD"]) {
        println!("cargo::rustc-env=GRAMME_COMMIT={commit}");
    }
    if let Some(log) = rev_parse(&["--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
