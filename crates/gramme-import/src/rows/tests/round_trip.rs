//! Round trips: every format reads back the rows that it wrote, and earlier exports remain readable.

use super::*;
use gramme_text::exact::{Data, ExactValue};
use indexmap::IndexMap;
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

/// Reads a text and writes its rows again.
fn round_trip(format: Format, key: &str, text: &str) -> String {
    let mut reader = open(format, key, text.as_bytes(), Options::default()).unwrap();
    let rows = std::iter::from_fn(|| reader.next().unwrap());
    let values: Vec<String> =
        rows.map(|row| String::from_utf8(row.unwrap().values.remove(0).bytes).unwrap()).collect();
    let (written, refused) = write(format, &[], &values.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(refused, [""; 0]);
    written
}

#[test]
fn what_was_read_is_written_back_byte_for_byte() {
    for (format, key, text) in [
        (Format::Tsv, "name", "name\tsummary\nsly\t\"SLY - Sly Lex Yacc\"\nempty\t\nodd\t a \\t b \"\n"),
        (Format::Tsv, "b", "a\tb\nä\t☃\n"),
        (
            Format::Csv,
            "name",
            "name,summary\nsly,\"a \"\"quoted\"\" word\"\ntwo,\"lines\nhere, too\"\nempty,\n",
        ),
        (Format::Csv, "id", "\"id\",\" spaced \",\"\"\n\"1\",x,y\n".replace("\"1\"", "1").as_str()),
        (Format::Jsonl, "id", "{\"id\":1.0,\"nested\":{\"a\":[1,2]}}\n{ \"id\" : \"x\" }\n"),
    ] {
        assert_eq!(round_trip(format, key, text), text, "{format:?}");
    }
}

/// Generates text with all the characters that are special in some format.
fn text() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        3 => "[a-z0-9]{1,4}".boxed(),
        2 => prop::sample::select(vec![
            "\"", ",", ";", "\t", "|", " ", "\n", "\r", "\r\n", "\\", "'", "\u{feff}", "\u{a0}", "ä", "☃", "\0", "#", "sep=", "null", "-0", "=", "@a(",
        ]).prop_map(str::to_string).boxed(),
        1 => any::<char>().prop_map(String::from).boxed(),
    ];
    prop::collection::vec(piece, 0..6).prop_map(|pieces| pieces.concat())
}

/// Generates rows with the same columns and distinct keys.
fn rows() -> impl Strategy<Value = (String, Vec<IndexMap<String, String>>)> {
    let names =
        prop::collection::btree_set(text(), 1..5).prop_map(|names| names.into_iter().collect::<Vec<_>>());
    names.prop_shuffle().prop_flat_map(|names| {
        let (columns, width) = (names.clone(), names.len());
        let row = prop::collection::vec(text(), width..=width);
        let rows = prop::collection::vec(row, 0..5);
        (0..width, rows).prop_map(move |(key_index, rows)| {
            let named = |(at, mut fields): (usize, Vec<String>)| {
                fields[key_index].push_str(&format!("k{at}"));
                columns.iter().cloned().zip(fields).collect()
            };
            (names[key_index].clone(), rows.into_iter().enumerate().map(named).collect())
        })
    })
}

#[test]
fn any_rows_that_a_format_can_hold_come_back_equal() {
    let mut runner = TestRunner::new_with_rng(
        ProptestConfig { cases: 3_000, failure_persistence: None, ..ProptestConfig::default() },
        TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32]),
    );
    let formats = prop::sample::select(vec![Format::Csv, Format::Tsv, Format::Jsonl]);
    let result = runner.run(&(formats, rows()), |(format, (key, rows))| {
        // TSV has no quoting, so an unnamed last column looks like a trailing separator.
        let has_last_name =
            |row: &IndexMap<String, String>| row.last().is_some_and(|(name, _)| !name.is_empty());
        prop_assume!(format != Format::Tsv || rows.iter().all(has_last_name));
        let values: Vec<String> = rows.iter().map(|row| serde_json::to_string(row).unwrap()).collect();
        let mut writer = Writer::new(Vec::new(), format, Vec::new());
        let accepted: Vec<&String> =
            values.iter().filter(|value| writer.row(b"", value.as_bytes()).unwrap().is_ok()).collect();
        prop_assert!(format == Format::Tsv || accepted.len() == values.len());
        let (file, _) = writer.finish().unwrap();
        if accepted.is_empty() {
            return Ok(());
        }
        let mut reader = open(format, &key, &file, Options::default()).map_err(TestCaseError::fail)?;
        let mut read_back = Vec::new();
        while let Some(row) = reader.next().map_err(TestCaseError::fail)? {
            let row = row.map_err(|bad| TestCaseError::fail(format!("{bad:?}")))?;
            read_back.push(String::from_utf8(row.values[0].bytes.clone()).unwrap());
        }
        prop_assert_eq!(
            read_back.iter().collect::<Vec<_>>(),
            accepted,
            "{:?}",
            String::from_utf8_lossy(&file)
        );
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn an_entry_comes_in_as_what_it_was() {
    let line = r#"{"key_base64":"AP8=","siblings":2,"time":"2026-11-22T17:48:05.123Z","context":"AQ","values":[{"id":"a.1","content_type":"text/plain","text":"pen","meta":{"by":"ann"},"time":"2026-11-22T17:48:05.123Z","expires":"2026-11-22T17:48:05.123Z","node":"a1","deleted":false},{"id":"a.2","content_type":"","base64":"/w==","meta":{},"deleted":false}]}"#;
    let multiline = line.replace("{", "{\n  ").replace("}", "\n}");
    for (format, text) in [
        (Format::Entries, line.to_string()),
        (Format::Jsonl, line.to_string()),
        (Format::Jsonl, format!("[{line}]")),
        (Format::Jsonl, multiline.clone()),
        (Format::Entries, multiline),
    ] {
        let mut reader = Reader::new(text.as_bytes(), format, &Options::default(), None).unwrap();
        assert!(reader.has_keys());
        let row = reader.next().unwrap().unwrap().unwrap();
        assert_eq!((row.key, row.values.len()), (b"\0\xff".to_vec(), 2));
        let decoded = |value: &RowValue| ExactValue::parse(&value.bytes).unwrap().decode().unwrap();
        let (pen, plain) = (decoded(&row.values[0]), decoded(&row.values[1]));
        assert!(
            matches!((pen.data, plain.data), (Data::String(pen), Data::String(plain)) if pen == "pen" && plain[..] == [0xff])
        );
        assert_eq!(pen.content_type, "text/plain");
        assert_eq!(pen.meta, [("by".into(), "ann".into())]);
        assert!(plain.content_type.is_empty() && plain.meta.is_empty());
        let expiry = |value: &RowValue| value.exact.unwrap().expires_ms;
        assert_eq!([expiry(&row.values[0]), expiry(&row.values[1])], [Some(1_795_369_685_123), None]);
    }
}

#[test]
fn an_empty_bucket_comes_back_too() {
    for format in [Format::Entries, Format::Jsonl] {
        assert_eq!(Reader::new(&b""[..], format, &Options::default(), None).unwrap().next(), Ok(None));
    }
    assert_eq!(read(Format::Jsonl, ""), []);
}
