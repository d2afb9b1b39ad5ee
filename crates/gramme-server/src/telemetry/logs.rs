//! Sets up logging: one line per event, on standard error, as text or JSON.
//!
//! The fjall engine reports its failures through the `log` crate. Those messages are forwarded under the target `fjall`;
//! `log.level = "info,fjall=debug"` shows more of them.

use crate::config::settings::log_filter::filter;
use crate::config::settings::{LogFormat, Settings};
use crate::telemetry::audit;
use gramme_storage::fjall::COMPACTION_DEFERRED;
use gramme_text::escapes;
use gramme_text::escapes::Escaping;
use std::fs::File;
use std::io::IsTerminal;
use std::path::Path;
use std::sync::{Mutex, OnceLock};
use tracing::Level;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

/// Starts logging to standard error, and the audit log to its file as well. Later calls have no effect. Fails with a message if the audit
/// file cannot be written.
pub fn start(settings: &Settings) -> Result<(), String> {
    let (filter, handle) = reload::Layer::new(targets(&settings.log_level));
    let _ = FILTER.set(handle);
    let _ = log::set_logger(&EngineLog);
    let audit = settings.audit_file.as_deref().map(audit_file).transpose()?.map(|file| {
        let lines = tracing_subscriber::fmt::layer()
            .json()
            .flatten_event(true)
            .with_writer(Mutex::new(Escaping::new(file)));
        lines.with_filter(Targets::new().with_target(audit::TARGET, LevelFilter::INFO))
    });
    let registry = tracing_subscriber::registry().with(filter).with(audit);
    let lines = tracing_subscriber::fmt::layer();
    // This fails only if the process already has a subscriber, which is fine.
    let _ = match settings.log_format {
        LogFormat::Text => {
            let lines = lines.with_writer(std::io::stderr).fmt_fields(OneLine);
            registry.with(lines.with_target(false).with_ansi(std::io::stderr().is_terminal())).try_init()
        }
        LogFormat::Json => {
            let lines = lines.with_writer(|| Escaping::new(std::io::stderr()));
            registry.with(lines.json().flatten_event(true)).try_init()
        }
    };
    tune_engine_log(&targets(&settings.log_level));
    Ok(())
}

/// Changes `log.level`, if this process has started logging.
pub(crate) fn set_level(level: &str) {
    if FILTER.get().is_some_and(|filter| filter.reload(targets(level)).is_ok()) {
        tune_engine_log(&targets(level));
    }
}

static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

fn targets(level: &str) -> Targets {
    let filter = filter(level).unwrap_or_else(|_| Targets::new().with_default(LevelFilter::INFO));
    // Admin commands are logged at every log level.
    let filter = filter.with_target(audit::TARGET, LevelFilter::INFO);
    // The Raft library logs a dozen lines for each election, and each failed request as an error.
    if level.contains(RAFT) { filter } else { filter.with_target(RAFT, LevelFilter::OFF) }
}

/// Lets the `log` crate drop filtered messages before it formats them.
fn tune_engine_log(filter: &Targets) {
    let shown = ENGINE_LEVELS.iter().rev().find(|(_, level)| filter.would_enable(ENGINE, level));
    log::set_max_level(shown.map_or(log::LevelFilter::Off, |(level, _)| level.to_level_filter()));
}

/// Writes an event's message and fields on one line, whatever user-supplied text they contain.
struct OneLine;

impl<'w> FormatFields<'w> for OneLine {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escapes::line(&text))
    }
}

fn audit_file(path: &Path) -> Result<File, String> {
    gramme_files::open_log(path).map_err(|e| {
        format!("log.audit_file names {}, which cannot be written: {e}; choose another file", path.display())
    })
}

/// Forwards the storage engine's messages to this log.
struct EngineLog;

impl log::Log for EngineLog {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        ENGINE_CRATES.iter().any(|name| metadata.target().starts_with(name))
    }

    fn log(&self, record: &log::Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let message = record.args().to_string();
        match engine_level(record.level(), &message) {
            Level::ERROR => tracing::error!(target: ENGINE, "the storage engine says: {message}"),
            Level::WARN => tracing::warn!(target: ENGINE, "the storage engine says: {message}"),
            Level::INFO => tracing::info!(target: ENGINE, "the storage engine says: {message}"),
            Level::DEBUG => tracing::debug!(target: ENGINE, "the storage engine says: {message}"),
            Level::TRACE => tracing::trace!(target: ENGINE, "the storage engine says: {message}"),
        }
    }

    fn flush(&self) {}
}

/// Maps a message of the storage engine to a log level. The engine's routine messages are demoted to debug. So is its report of a failed
/// compaction if this node only deferred that compaction.
fn engine_level(theirs: log::Level, message: &str) -> Level {
    if message.contains(COMPACTION_DEFERRED) {
        return Level::DEBUG;
    }
    ENGINE_LEVELS.iter().find(|(level, _)| *level == theirs).map_or(Level::TRACE, |(_, ours)| *ours)
}

const ENGINE: &str = "fjall";
const RAFT: &str = "openraft";
const ENGINE_CRATES: [&str; 2] = ["fjall", "lsm_tree"];
const ENGINE_LEVELS: [(log::Level, Level); 5] = [
    (log::Level::Error, Level::ERROR),
    (log::Level::Warn, Level::WARN),
    (log::Level::Info, Level::DEBUG),
    (log::Level::Debug, Level::TRACE),
    (log::Level::Trace, Level::TRACE),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_is_known_by_its_common_names_and_nothing_else_silences_the_log() {
        for (text, shows, hides) in [
            ("info", Level::INFO, Level::DEBUG),
            ("Warning", Level::WARN, Level::INFO),
            (" info ", Level::INFO, Level::DEBUG),
            ("", Level::INFO, Level::DEBUG),
            ("verbose", Level::DEBUG, Level::TRACE),
            ("critical", Level::ERROR, Level::WARN),
        ] {
            let filter = filter(text).unwrap_or_else(|bad| panic!("{text}: {bad}"));
            assert!(filter.would_enable("gramme_server", &shows), "{text}");
            assert!(!filter.would_enable("gramme_server", &hides), "{text}");
        }
        assert!(filter("loud").is_err() && filter("gramme_node=loud").is_err());
    }

    #[test]
    fn the_engine_is_heard_when_it_fails_and_not_when_a_merge_is_put_off() {
        assert_eq!(engine_level(log::Level::Error, "Flush error: no space left"), Level::ERROR);
        assert_eq!(engine_level(log::Level::Info, "Recovering database"), Level::DEBUG);
        assert_eq!(
            engine_level(log::Level::Error, &format!("Compaction failed: {COMPACTION_DEFERRED}")),
            Level::DEBUG
        );
    }

    #[test]
    fn a_module_can_have_a_level_of_its_own() {
        let filter = filter("info,gramme_node=debug").unwrap_or_else(|bad| panic!("{bad}"));
        assert!(filter.would_enable("gramme_node::detector", &Level::DEBUG));
        assert!(!filter.would_enable("gramme_server", &Level::DEBUG));
    }
}
