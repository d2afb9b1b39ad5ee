//! Parses the setting `log.level`.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// Reads the setting `log.level`: a level, and levels of single modules, such as `info,gramme_node=debug`.
pub(crate) fn filter(text: &str) -> Result<Targets, String> {
    let text = if text.trim().is_empty() { "info" } else { text };
    let mut filter = Targets::new().with_default(LevelFilter::ERROR);
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        filter = match part.split_once('=') {
            Some((module, word)) => filter.with_target(module.trim(), level(word.trim())?),
            // If a module has no level, the log shows all of its lines.
            None if part.starts_with("gramme") => filter.with_target(part, LevelFilter::TRACE),
            None => filter.with_default(level(part)?),
        };
    }
    Ok(filter)
}

/// Reads a level, also by the names that other programs use.
fn level(word: &str) -> Result<LevelFilter, String> {
    Ok(match &*word.to_ascii_lowercase() {
        "off" | "none" => LevelFilter::OFF,
        "error" | "critical" | "fatal" => LevelFilter::ERROR,
        "warn" | "warning" => LevelFilter::WARN,
        "info" | "notice" => LevelFilter::INFO,
        "debug" | "verbose" => LevelFilter::DEBUG,
        "trace" => LevelFilter::TRACE,
        _ => return Err(format!("{word:?} is no level")),
    })
}
