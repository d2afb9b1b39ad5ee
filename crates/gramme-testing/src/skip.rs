//! Lets a test report that it cannot run on this machine.

use std::io::Write;

/// Reports the current test as skipped. The test runner has no such result and captures `println!`, so the line goes directly to stderr,
/// where CI counts it.
pub fn skip(reason: &str) {
    let line = format!("\nskipped test {}: {reason}\n", std::thread::current().name().unwrap_or_default());
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
