//! Reads settings from the file, the environment and flags into one list of entries, each with its key, value and location.

use super::keys::{KEYS, Key, Kind};
use std::collections::BTreeSet;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// One setting, as given by a source.
pub(super) struct Entry {
    pub key: &'static Key,
    /// The value as text, whatever its type.
    pub text: String,
    /// Where the value was set, for error messages.
    pub location: String,
    /// Whether the value comes from the settings file.
    pub in_file: bool,
}

/// The error text for a file that cannot be parsed.
pub(super) const NO_TOML: &str = "this is not valid TOML";

pub(super) fn text(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|e| e.to_string())?;
    let text = String::from_utf8(bytes).map_err(|bad| {
        let valid = &bad.as_bytes()[..bad.utf8_error().valid_up_to()];
        let line = 1 + valid.iter().filter(|&&byte| byte == b'\n').count();
        format!("line {line} is not UTF-8 text: save the file as UTF-8")
    })?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    // Some editors end lines with CR alone, which is not valid TOML.
    Ok(if text.contains('\n') { text.to_owned() } else { text.replace('\r', "\n") })
}

/// Returns the entries of a TOML file.
pub(super) fn file(text: &str, path: &Path, problems: &mut Vec<String>) -> Vec<Entry> {
    let location = |at: usize| format!("{} line {}", path.display(), line_of(text, at));
    let document = match DeTable::parse(text) {
        Ok(document) => document,
        Err(e) => {
            let at = location(e.span().map_or(0, |span| span.start));
            problems.push(format!("{at}: {NO_TOML}: {}", e.message()));
            return Vec::new();
        }
    };
    let mut entries = Vec::new();
    for (section, inner) in document.get_ref() {
        let name = section.get_ref().as_ref();
        let at = location(section.span().start);
        let DeValue::Table(table) = inner.get_ref() else {
            problems.push(format!("{at}: {}", unknown(name)));
            continue;
        };
        if !sections().contains(name) {
            problems.push(format!("{at}: unknown section [{name}]{}", suggestion(name, sections())));
            continue;
        }
        for (key, value) in table {
            let full = format!("{name}.{}", key.get_ref());
            entries.extend(file_entry(&full, value, location(key.span().start), problems));
        }
    }
    entries
}

fn file_entry(
    name: &str,
    value: &Spanned<DeValue<'_>>,
    location: String,
    problems: &mut Vec<String>,
) -> Option<Entry> {
    let Some(key) = find_key(name) else {
        problems.push(format!("{location}: {}", unknown(name)));
        return None;
    };
    let text = match (key.kind, value.get_ref()) {
        (Kind::Text | Kind::List | Kind::Quantity, DeValue::String(text)) => text.to_string(),
        (Kind::List, DeValue::Array(items)) if items.iter().all(|item| item.get_ref().is_str()) => {
            let words: Vec<&str> = items.iter().filter_map(|item| item.get_ref().as_str()).collect();
            words.join(",")
        }
        (Kind::Number | Kind::Quantity, DeValue::Integer(number)) => number.to_string(),
        (Kind::Flag, DeValue::Boolean(flag)) => flag.to_string(),
        (kind, other) => {
            problems.push(format!("{location}: {name} must be {}, not {}", kind.as_str(), type_name(other)));
            return None;
        }
    };
    Some(Entry { key, text, location, in_file: true })
}

/// Returns the entries from `GRAMME_SECTION__KEY` environment variables. Other `GRAMME_` variables belong to client commands and are
/// ignored, except that a key written with a single underscore is reported as a problem.
pub(super) fn env(
    variables: impl IntoIterator<Item = (String, String)>,
    problems: &mut Vec<String>,
) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (variable, text) in variables {
        let Some(rest) = variable.strip_prefix("GRAMME_") else { continue };
        let Some((section, key)) = rest.split_once("__") else {
            let meant = KEYS.iter().find(|key| key.name.replace('.', "_").eq_ignore_ascii_case(rest));
            problems.extend(meant.map(|key| {
                let name = key.name.replace('.', "__").to_ascii_uppercase();
                format!("environment variable {variable} has no effect: did you mean GRAMME_{name}, with two underscores?")
            }));
            continue;
        };
        let name = format!("{}.{}", section.to_ascii_lowercase(), key.to_ascii_lowercase());
        match find_key(&name) {
            Some(key) => {
                let location = format!("environment variable {variable}");
                entries.push(Entry { key, text, location, in_file: false });
            }
            None => problems.push(format!("environment variable {variable}: {}", unknown(&name))),
        }
    }
    entries
}

/// Returns the entries of the command line.
pub(super) fn flags(flags: &[(&str, String)], problems: &mut Vec<String>) -> Vec<Entry> {
    let mut entries = Vec::new();
    for (name, text) in flags {
        match find_key(name) {
            Some(key) => {
                let location = "command line".to_owned();
                entries.push(Entry { key, text: text.clone(), location, in_file: false });
            }
            None => problems.push(format!("command line: {}", unknown(name))),
        }
    }
    entries
}

fn find_key(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

fn sections() -> BTreeSet<&'static str> {
    KEYS.iter().filter_map(|key| key.name.split_once('.')).map(|(section, _)| section).collect()
}

fn unknown(name: &str) -> String {
    // The most frequent mistake is a key in the wrong section, so the last part of the name is also compared alone.
    let last = name.rsplit('.').next().unwrap_or(name);
    let moved = KEYS.iter().find(|key| key.name.rsplit('.').next() == Some(last));
    match moved {
        Some(key) => format!("unknown key {name}: did you mean {}?", key.name),
        None => format!("unknown key {name}{}", suggestion(name, KEYS.iter().map(|key| key.name))),
    }
}

fn suggestion<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    match gramme_text::nearest(name, known) {
        Some(near) => format!(": did you mean {near}?"),
        None => ": docs/settings.md lists all keys".into(),
    }
}

fn type_name(value: &DeValue<'_>) -> &'static str {
    match value {
        DeValue::String(_) => "a string",
        DeValue::Integer(_) => "a number",
        DeValue::Float(_) => "a fraction",
        DeValue::Boolean(_) => "true or false",
        DeValue::Datetime(_) => "a date",
        DeValue::Array(_) => "a list",
        DeValue::Table(_) => "a table",
    }
}

fn line_of(text: &str, at: usize) -> usize {
    1 + text.as_bytes().iter().take(at).filter(|&&b| b == b'\n').count()
}
