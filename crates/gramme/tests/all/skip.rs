//! How a test says that this machine cannot run it.

use std::io::Write;

/// Names the running test as skipped. The test runner has no such result and hides what `println!` writes, so the line goes
/// straight to stderr, where the gate counts it.
pub(crate) fn skip(reason: &str) {
    let line = format!("\nskipped test {}: {reason}\n", std::thread::current().name().unwrap_or_default());
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
