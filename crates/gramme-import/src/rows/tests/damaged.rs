//! Fuzzes the formats with corrupted files: each must return rows or an error message.

use super::*;
use gramme_damage::Samples;

/// Reads all rows, and returns whether there is one.
fn has_rows(input: &[u8], format: Format, options: &Options) -> bool {
    let Ok(mut reader) = Reader::new(input, format, options, Some("id")) else { return false };
    let mut rows = 0;
    while let Ok(Some(row)) = reader.next() {
        match row {
            Ok(_) => rows += 1,
            Err(bad) => assert!(!bad.reason.is_empty() && bad.line > 0),
        }
    }
    _ = reader.remarks();
    rows > 0
}

fn texts(valid: &[&str]) -> Vec<Vec<u8>> {
    valid.iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[test]
fn damaged_tables() {
    let words: [&[u8]; 12] = [
        b"\"",
        b"\"\"",
        b",",
        b";",
        b"\t",
        b"|",
        b"\r\n",
        b"\n",
        b"\\",
        b"\xef\xbb\xbf",
        b"\xff\xfe",
        b"sep=",
    ];
    let comma = [
        "id,name,text\r\n1,ada,\"a \"\"b\"\"\r\nc\"\r\n2,bob,x\r\n",
        "sep=;\nid;b\n1;2\n",
        "\u{feff}id|b\n1|c\n",
    ];
    let mut valid = texts(&comma);
    valid.push(
        [0xff, 0xfe].into_iter().chain("id,b\n1,ä\n".encode_utf16().flat_map(u16::to_le_bytes)).collect(),
    );
    let samples = Samples { words: &words, ..Samples::new(&valid) };
    samples.damage(|input| has_rows(input, Format::Csv, &Options::default()));
    let backslashes = Options { backslashes: true, separator: Some(b','), ..Options::default() };
    Samples { valid: &valid[..1], ..samples }.damage(|input| has_rows(input, Format::Csv, &backslashes));
    let valid = texts(&["id\tname\n1\tada\n2\tbob\n", "name\tid\r\n\"a\t1\r\n"]);
    Samples { valid: &valid, ..samples }.damage(|input| has_rows(input, Format::Tsv, &Options::default()));
}

#[test]
fn damaged_objects_and_entries() {
    let words: [&[u8]; 14] = [
        b"{",
        b"}",
        b"[",
        b"]",
        b"\"",
        b"\\",
        b",",
        b"\n",
        b"\\u0000",
        b"\\ud800",
        b"[[[[[[[[[[[[[[[[",
        b"1e999",
        b"18446744073709551615",
        b"\"id\":",
    ];
    let objects = texts(&[
        "{\"id\":\"1\",\"b\":[1,2.50,{\"c\":null}]}\n{\"id\":\"2\"}\n",
        "[\n{\"id\": \"1\",\n \"t\": \"a\\n\\\"b\"},\n{\"id\":\"2\"}]\n",
    ]);
    let samples = Samples { words: &words, ..Samples::new(&objects) };
    samples.damage(|input| has_rows(input, Format::Jsonl, &Options::default()));
    let entries = texts(&[
        "{\"key\":\"a\",\"siblings\":1,\"context\":\"AZ\",\"values\":[{\"text\":\"x\",\"content_type\":\"a/b\",\"meta\":{\"a\":\"b\"},\"expires\":\"2026-11-22T17:48:05.123Z\"}]}\n",
        "{\"key_base64\":\"/w==\",\"siblings\":1,\"context\":\"\",\"values\":[{\"base64\":\"AAH/\"}]}\n",
    ]);
    Samples { valid: &entries, ..samples }
        .damage(|input| has_rows(input, Format::Entries, &Options::default()));
}
