//! Tests of reading and writing rows.

mod damaged;
mod real_world;
mod round_trip;

use super::*;

/// For each row, its key and value, or its line and why it cannot be stored.
pub(super) type RowResults = Vec<Result<(String, String), (u64, String)>>;

pub(super) fn open<'t>(
    format: Format,
    key: &str,
    text: &'t [u8],
    options: Options,
) -> Result<Reader<&'t [u8]>, String> {
    Reader::new(text, format, &options, Some(key))
}

/// Returns the rows and the remarks, or why the file is rejected.
pub(super) fn read_all(
    format: Format,
    text: impl AsRef<[u8]>,
    options: Options,
) -> Result<(RowResults, Vec<String>), String> {
    let mut reader = open(format, "id", text.as_ref(), options)?;
    let mut rows = Vec::new();
    while let Some(row) = reader.next()? {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        rows.push(match row {
            Ok(mut row) => Ok((text(row.key), text(row.values.remove(0).bytes))),
            Err(bad) => Err((bad.line, bad.reason)),
        });
    }
    Ok((rows, reader.remarks()))
}

pub(super) fn read(format: Format, text: impl AsRef<[u8]>) -> RowResults {
    read_all(format, text, Options::default()).unwrap().0
}

pub(super) fn write(format: Format, columns: &[&str], values: &[&str]) -> (String, Vec<String>) {
    let mut writer = Writer::new(Vec::new(), format, columns.iter().map(ToString::to_string).collect());
    let refused =
        values.iter().filter_map(|value| writer.row(b"", value.as_bytes()).unwrap().err()).collect();
    (String::from_utf8(writer.finish().unwrap().0).unwrap(), refused)
}

#[test]
fn columns_keep_their_order_and_every_field_is_text() {
    let rows = read(Format::Tsv, "version\tid\n1.0\tpen\n");
    assert_eq!(rows, [Ok(("pen".into(), r#"{"version":"1.0","id":"pen"}"#.into()))]);
}

#[test]
fn a_bad_row_is_told_with_its_line_and_the_others_are_read() {
    for (format, text, line, expected) in [
        (Format::Tsv, "id\tb\nx\nok\t1\n".as_bytes(), 2, "it has 1 field, the header 2"),
        (Format::Tsv, b"id\tb\n\xff\t\nok\t1\n", 2, "it is not UTF-8"),
        (Format::Tsv, b"id\tb\n\t1\nok\t1\n", 2, "its key is empty"),
        (Format::Csv, b"id,b\n\"a\nb\",1,2\nok,1\n", 2, "it has 3 fields, the header 2"),
        (Format::Csv, b"id,b\nx,\xff\nok,1\n", 2, "it is not UTF-8: name the file's encoding"),
        (Format::Jsonl, b"[1]\n{\"id\":\"ok\"}\n", 1, "it is not a JSON object"),
        (Format::Jsonl, b"{\"di\":1}\n{\"id\":\"ok\"}\n", 1, "it has no \"id\" to take a key from"),
        (Format::Jsonl, b"{\"id\":[]}\n{\"id\":\"ok\"}\n", 1, "its \"id\" is neither text nor a number"),
        (
            Format::Jsonl,
            b"\n{\"id\":1,}\n{\"id\":\"ok\"}\n",
            2,
            "it is not JSON: trailing comma at character 9",
        ),
        (Format::Jsonl, b"{\"id\":1\n{\"id\":\"ok\"}\n", 1, "it is not JSON: EOF while parsing an object"),
    ] {
        let rows = read(format, text);
        let (actual_line, reason) = rows[0].clone().unwrap_err();
        assert!(actual_line == line && reason.starts_with(expected), "{actual_line}: {reason}");
        assert_eq!(rows[1].as_ref().unwrap().0, "ok");
        assert_eq!(rows.len(), 2);
    }
}

#[test]
fn a_header_that_cannot_give_keys_is_refused() {
    for (format, text, expected) in [
        (Format::Tsv, "name\tb\n", "there is no column \"id\" to take keys from: the file has name, b"),
        (
            Format::Csv,
            "id name\n",
            "there is no column \"id\" to take keys from: the file has id name; if that is several columns, set the delimiter with --separator",
        ),
        (Format::Csv, "name;b\n", "there is no column \"id\" to take keys from: the file has name, b"),
        (Format::Csv, "id,a,a\n", "line 1: the header names the column \"a\" twice: rename one of them"),
    ] {
        assert_eq!(read_all(format, text, Options::default()), Err(expected.to_string()), "{text:?}");
    }
    let without = |format, text: &str| Reader::new(text.as_bytes(), format, &Options::default(), None).err();
    let expected = "choose the key column with --key";
    assert_eq!(without(Format::Csv, "a,b\n1,2\n"), Some(format!("{expected}: the file has a, b")));
    assert_eq!(without(Format::Jsonl, "{}"), Some(expected.to_string()));
}

#[test]
fn a_file_without_rows_is_read_in_every_format() {
    for format in [Format::Tsv, Format::Csv, Format::Jsonl] {
        for text in ["", "\n\n"] {
            assert_eq!(
                read_all(format, text, Options::default()),
                Ok((vec![], vec![])),
                "{format:?} {text:?}"
            );
        }
    }
}

#[test]
fn the_columns_of_a_file_without_a_header_are_named_by_its_user() {
    let named = |columns: &[&str]| {
        let columns = columns.iter().map(ToString::to_string).collect();
        Options { columns, ..Options::default() }
    };
    let pen = || Ok(("7".to_string(), r#"{"name":"pen, red","id":"7"}"#.to_string()));
    let short = || Err((2, "it has 1 field, --columns names 2".to_string()));
    for (format, text) in [(Format::Csv, "\"pen, red\",7\nink\n"), (Format::Tsv, "pen, red\t7\nink\n")] {
        let (rows, remarks) = read_all(format, text, named(&["name", "id"])).unwrap();
        assert_eq!((rows, remarks), (vec![pen(), short()], vec![]));
    }
    let refused = |format, columns: &[&str]| read_all(format, "", named(columns)).unwrap_err();
    assert_eq!(refused(Format::Csv, &["a", "b"]), "--key is \"id\", but --columns names a, b");
    assert_eq!(refused(Format::Jsonl, &["id"]), "JSON names its own columns: leave --columns out");
}

#[test]
fn a_key_may_stand_within_an_object_or_in_the_wrapper_of_its_type() {
    for (key, row, expected) in [
        ("_id", r#"{"_id":{"$oid":"5f2c"},"a":1}"#, Ok("5f2c")),
        ("n", r#"{"n":{"$numberLong":"7"}}"#, Ok("7")),
        ("user.id", r#"{"user":{"name":"Ann","id":7}}"#, Ok("7")),
        ("user.id", r#"{"user":{"id":1},"user.id":"whole"}"#, Ok("whole")),
        ("a.b.c", r#"{"a.b":{"c":"x"}}"#, Ok("x")),
        ("user.id", r#"{"user":"Ann"}"#, Err("it has no \"user.id\" to take a key from")),
        ("id", r#"{"id":{"a":"1"}}"#, Err("its \"id\" is neither text nor a number")),
        ("id", r#"{"id":{"$a":"1","$b":"2"}}"#, Err("its \"id\" is neither text nor a number")),
    ] {
        let row =
            open(Format::Jsonl, key, row.as_bytes(), Options::default()).unwrap().next().unwrap().unwrap();
        let actual = row.map(|row| String::from_utf8(row.key).unwrap()).map_err(|bad| bad.reason);
        assert_eq!(actual.as_deref().map_err(|reason| &**reason), expected, "{key}");
    }
}

#[test]
fn a_number_keeps_every_digit_as_key_and_as_field() {
    let numbers =
        ["18446744073709551617", "-0", "1e0", "1.10", "99999999999999999999.99", "0.1234567890123456789"];
    for number in numbers {
        let line = format!("{{\"id\":{number}}}");
        assert_eq!(read(Format::Jsonl, &line), [Ok((number.to_string(), line.clone()))]);
        assert_eq!(write(Format::Csv, &[], &[&line]).0, format!("id\n{number}\n"));
        assert_eq!(write(Format::Jsonl, &["id"], &[&line]).0, format!("{line}\n"));
    }
}

#[test]
fn a_value_that_a_format_cannot_hold_is_refused_by_name_and_the_others_are_written() {
    for (format, value, expected) in [
        (Format::Tsv, r#"{"a":"x\ty"}"#, "has a tab or a line break"),
        (Format::Tsv, r#"{"a":"\ufeffx"}"#, "begins with a byte-order mark"),
        (Format::Tsv, r#"{"a":"1","b":"2"}"#, "a column \"b\" that the header lacks"),
        (Format::Csv, r#"{"a":[1]}"#, "is a list or an object"),
        (Format::Csv, "plain text", "not a JSON object"),
        (Format::Csv, "[1]", "not a JSON object"),
    ] {
        let (written, refused) = write(format, &[], &[r#"{"a":"1"}"#, value, r#"{"a":2}"#]);
        assert_eq!(written, "a\n1\n2\n");
        assert!(refused.len() == 1 && refused[0].contains(expected), "{refused:?}");
    }
}

#[test]
fn a_json_value_of_several_lines_becomes_one() {
    let value = "{\n \"b\": 12345678901234567890123,\r\n \"a\": \"x \\\" \\\\\"\n}\n";
    let (written, refused) = write(Format::Jsonl, &[], &[value]);
    assert_eq!(written, "{\"b\":12345678901234567890123,\"a\":\"x \\\" \\\\\"}\n");
    assert_eq!(refused.len(), 0);
}

#[test]
fn columns_that_were_asked_for_are_all_that_comes_and_in_their_order() {
    let rows = [r#"{"a":1,"b":true,"c":[]}"#, r#"{"b":null}"#];
    assert_eq!(write(Format::Csv, &["b", "a"], &rows), ("b,a\ntrue,1\n,\n".into(), vec![]));
    assert_eq!(write(Format::Jsonl, &["b", "a"], &rows).0, "{\"b\":true,\"a\":1}\n{\"b\":null}\n");
    assert_eq!(write(Format::Tsv, &["a", "b"], &[]).0, "a\tb\n");
    let mut writer = Writer::new(Vec::new(), Format::Csv, vec!["a".into(), "aa".into()]);
    writer.row(b"", rows[0].as_bytes()).unwrap().unwrap();
    assert_eq!(writer.finish().unwrap().1, ["aa"], "a column that no row has is told");
}

#[test]
fn names_of_files_promise_formats() {
    for (name, format) in [
        ("a.tsv", Some(Format::Tsv)),
        ("b.CSV", Some(Format::Csv)),
        ("c.ndjson", Some(Format::Jsonl)),
        ("d", None),
    ] {
        assert_eq!(Format::from_extension(Path::new(name)), format);
    }
    assert_eq!(Format::infer(Path::new("rows.csv.gz")), Some(Format::Csv));
}
