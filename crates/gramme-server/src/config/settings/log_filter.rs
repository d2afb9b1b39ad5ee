//! Parses the setting `log.level`.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// Parses `log.level`: a default level and per-module levels, such as `info,gramme_node=debug`.
pub(crate) fn filter(text: &str) -> Result<Targets, String> {
    let text = if text.trim().is_empty() { "info" } else { text };
    let mut filter = Targets::new().with_default(LevelFilter::ERROR);
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        filter = match part.split_once('=') {
            Some((module, word)) => filter.with_target(module.trim(), level(word.trim())?),
            // A module without a level logs everything.
            None if part.starts_with("gramme") => filter.with_target(part, LevelFilter::TRACE),
            None => filter.with_default(level(part)?),
        };
    }
    Ok(filter)
}

/// The error follows the name of the setting.
pub(crate) fn check(text: &str) -> Result<(), String> {
    let advice = "use error, warn, info, debug, trace, or a filter such as \"info,gramme_node=debug\"";
    filter(text).map(drop).map_err(|_| format!("is {text:?}: {advice}"))
}

/// Parses a level, accepting other programs' names for it too.
fn level(word: &str) -> Result<LevelFilter, String> {
    Ok(match &*word.to_ascii_lowercase() {
        "off" | "none" => LevelFilter::OFF,
        "error" | "critical" | "fatal" => LevelFilter::ERROR,
        "warn" | "warning" => LevelFilter::WARN,
        "info" | "notice" => LevelFilter::INFO,
        "debug" | "verbose" => LevelFilter::DEBUG,
        "trace" => LevelFilter::TRACE,
        _ => return Err(format!("{word:?} is not a log level")),
    })
}
