//! Splits a JSON object into columns. Each value keeps its text, so a number keeps every digit.

use indexmap::IndexMap;
use serde_json::value::RawValue;

/// How the reason begins why a line makes its whole file malformed.
pub(crate) const NOT_JSON: &str = "it is not JSON";

/// The columns, in the object's order. For a duplicate name the last value wins, as is usual in JSON.
pub(super) type Object<'t> = IndexMap<String, &'t RawValue>;

/// Returns the columns of a row that is on one line.
pub(super) fn object(text: &str) -> Result<Object<'_>, String> {
    serde_json::from_str(text).map_err(|error| {
        if error.is_data() {
            return "it is not a JSON object".to_string();
        }
        let message = error.to_string();
        let cause = message.rsplit_once(" at line ").map_or(&*message, |(cause, _)| cause);
        format!("{NOT_JSON}: {cause} at character {}", error.column())
    })
}

/// Returns a row's key: a string, or a number exactly as written.
pub(super) fn key(row: &Object<'_>, column: &str) -> Result<String, String> {
    let Some(value) = field(row, column).map(unwrapped) else {
        let hint = member_with_rows(row, column, NESTING_MAX)
            .map(|name| format!("; if the rows are in its array {name:?}, add --rows {name}"));
        return Err(format!("it has no {column:?} to take a key from{}", hint.unwrap_or_default()));
    };
    match value.get().as_bytes()[0] {
        b'"' => non_empty(text(value)?),
        b'-' | b'0'..=b'9' => Ok(value.get().to_string()),
        _ => Err(format!("its {column:?} is neither text nor a number")),
    }
}

/// Returns the name of a member that is an array of objects, such as the `features` of GeoJSON. It prefers one whose
/// first object has the key column, and searches `depth` levels of objects.
fn member_with_rows(wrapper: &Object<'_>, column: &str, depth: usize) -> Option<String> {
    let has_key = |value: &RawValue| {
        let items: Vec<&RawValue> = serde_json::from_str(value.get()).ok()?;
        Some(field(&object(items.first()?.get()).ok()?, column).is_some())
    };
    let arrays = wrapper.iter().rev().filter_map(|(name, value)| Some((name, has_key(value)?)));
    let nested = |(name, value): (&String, &&RawValue)| {
        let inner = member_with_rows(&object(value.get()).ok()?, column, depth.checked_sub(1)?)?;
        Some(format!("{name}.{inner}"))
    };
    let best = arrays.max_by_key(|(_, has_key)| *has_key).map(|(name, _)| name.clone());
    best.or_else(|| wrapper.iter().find_map(nested))
}

/// Returns the field with this name, or follows a dotted path such as `user.id` through nested objects.
fn field<'t>(row: &Object<'t>, name: &str) -> Option<&'t RawValue> {
    let within = |dot: usize| {
        let inner: Object<'t> = serde_json::from_str(row.get(&name[..dot])?.get()).ok()?;
        field(&inner, &name[dot + 1..])
    };
    row.get(name).copied().or_else(|| name.match_indices('.').find_map(|(dot, _)| within(dot)))
}

/// Unwraps a value from an object that only gives its type, such as MongoDB's `{"$oid":"5f2c..."}`.
fn unwrapped(value: &RawValue) -> &RawValue {
    let mut wrapper: Object<'_> = serde_json::from_str(value.get()).unwrap_or_default();
    match wrapper.pop() {
        Some((name, inner)) if wrapper.is_empty() && name.starts_with('$') => inner,
        _ => value,
    }
}

pub(super) fn text(value: &RawValue) -> Result<String, String> {
    serde_json::from_str(value.get()).map_err(|error| format!("{NOT_JSON}: {error}"))
}

/// Rejects an empty key.
pub(super) fn non_empty(key: String) -> Result<String, String> {
    if key.is_empty() { Err("its key is empty".to_string()) } else { Ok(key) }
}

/// Returns the same JSON on one line.
pub(super) fn on_one_line(text: &str) -> String {
    if !text.contains(['\n', '\r']) {
        return text.to_string();
    }
    let (mut in_string, mut escaped) = (false, false);
    let keep = |c: &char| {
        let blank = !in_string && c.is_ascii_whitespace();
        in_string ^= *c == '"' && !escaped;
        escaped = in_string && *c == '\\' && !escaped;
        !blank
    };
    text.chars().filter(keep).collect()
}

/// How many levels of objects are searched for an array of rows to suggest in an error message.
const NESTING_MAX: usize = 3;
