//! Runs commands on an empty draft, for the tests of data types.

use crate::draft::tests::{TestSource, draft};
use crate::{Draft, KeyCommand, table};
use bytes::Bytes;
use gramme_wire::resp::Reply;

pub(super) fn with_draft<T>(test: impl FnOnce(&mut Draft<'_>) -> T) -> T {
    let mut source = TestSource::new();
    test(&mut draft(&mut source, 1000))
}

pub(super) fn call<W: AsRef<[u8]>>(draft: &mut Draft<'_>, words: impl IntoIterator<Item = W>) -> Reply {
    let args: Vec<Bytes> = words.into_iter().map(|word| Bytes::copy_from_slice(word.as_ref())).collect();
    match KeyCommand::parse(table::find(&args[0]).unwrap(), "default", &args).unwrap() {
        Ok(command) => draft.run(&command, 0),
        Err(error) => error,
    }
}

/// Runs commands whose words are separated by spaces, and compares their replies.
#[track_caller]
pub(super) fn expect(draft: &mut Draft<'_>, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        assert_eq!(text(&call(draft, line.split(' '))), *expected, "{line}");
    }
}

fn text(reply: &Reply) -> String {
    let list = |items: Vec<String>| format!("[{}]", items.join(" "));
    match reply {
        Reply::Ok => "OK".into(),
        Reply::Null => "(nil)".into(),
        Reply::Integer(number) => number.to_string(),
        Reply::Value(bytes) => bytes.escape_ascii().to_string(),
        Reply::Text(text) | Reply::Error(text) | Reply::Unsupported(text) => text.clone(),
        Reply::Array(items) => list(items.iter().map(text).collect()),
        Reply::Map(pairs) => list(pairs.iter().flat_map(|(name, value)| [text(name), text(value)]).collect()),
        other => format!("{other:?}"),
    }
}
