//! Files as people, spreadsheets and other systems really save them. Each is either read as intended, or rejected with a reason.

use super::*;

const ANN: &str = r#"{"id":"1","name":"Ann, x"}"#;

fn one(format: Format, text: impl AsRef<[u8]>) -> String {
    let (rows, remarks) = read_all(format, text.as_ref(), Options::default()).unwrap();
    let text = String::from_utf8_lossy(text.as_ref());
    assert!(rows.len() == 1 && remarks.is_empty(), "{text:?}: {rows:?}, {remarks:?}");
    rows[0].clone().unwrap().1
}

fn in_utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

#[test]
fn the_same_table_is_read_however_it_was_saved() {
    for text in [
        "id,name\n1,\"Ann, x\"\n",
        "id,name\r\n1,\"Ann, x\"\r\n",
        "id,name\r1,\"Ann, x\"\r",
        "id,name\r\n1,\"Ann, x\"",
        "\u{feff}\u{feff}id,name\n1,\"Ann, x\"\n",
        "id;name\n1;Ann, x\n",
        "id\tname\n1\tAnn, x\n",
        "id|name\n1|Ann, x\n",
        "sep=;\nid;name\n1;Ann, x\n",
        "\"sep=|\"\r\nid|name\r\n1|Ann, x\r\n",
        "\"id\",\"name\"\n\"1\",\"Ann, x\"\n",
        "id, name\n1, \"Ann, x\"\n",
        "id , name \n1, \"Ann, x\" \n",
        "id, \"name\"\n1, \"Ann, x\"\n",
        "id,name\n1, \"Ann, x\"\n",
        "id,name,\n1,\"Ann, x\",\n",
        "id,name,,,\n1,\"Ann, x\",,,\n,,,,\n",
        "\n   \nid,name\n\n1,\"Ann, x\"\n  \n,\n\n",
    ] {
        assert_eq!(one(Format::Csv, text), ANN, "{text:?}");
    }
    let saved_as_tsv = [
        "id\tname\n1\tAnn, x\n",
        "id\tname\r1\tAnn, x\r",
        "id\tname\n1\tAnn, x\r\n",
        "id,name\n1,\"Ann, x\"\n",
    ];
    for text in saved_as_tsv.into_iter().chain(["\"id\"\t\"name\"\n\"1\"\t\"Ann, x\"\n"]) {
        assert_eq!(one(Format::Tsv, text), ANN, "{text:?}");
    }
    for text in [format!("\u{feff}{ANN}\r\n"), format!("\n \r\n{ANN}\r\r")] {
        assert_eq!(one(Format::Jsonl, &text), ANN, "{text:?}");
    }
}

#[test]
fn utf_16_is_known_by_its_look_and_code_pages_by_their_name() {
    let text = "id\tname\r\n1\tAnn, x\r\n";
    for bytes in [
        in_utf16(text, u16::to_le_bytes),
        in_utf16(text, u16::to_be_bytes),
        in_utf16(&format!("\u{feff}{text}"), u16::to_le_bytes),
        in_utf16(&format!("\u{feff}{text}"), u16::to_be_bytes),
    ] {
        assert_eq!(one(Format::Csv, bytes), ANN);
    }
    let saved = b"id,name\n1,K\xf6ln\n";
    let refused = read(Format::Csv, saved)[0].clone().unwrap_err();
    assert_eq!(
        refused,
        (2, "it is not UTF-8: name the file's encoding, such as --encoding windows-1252".into())
    );
    let options = Options { encoding: Some(encoding("Latin1").unwrap()), ..Options::default() };
    let (rows, _) = read_all(Format::Csv, saved, options).unwrap();
    assert_eq!(rows[0].as_ref().unwrap().1, r#"{"id":"1","name":"Köln"}"#);
    assert!(encoding("windows-1525").is_err());

    let mut invalid = in_utf16("\u{feff}id\n1\n", u16::to_le_bytes);
    invalid.extend([0x00, 0xd8, b'x', 0]);
    let broken = read_all(Format::Csv, invalid, Options::default()).unwrap_err();
    assert!(broken.contains("line 3 is not UTF-16LE"), "{broken}");
}

#[test]
fn a_long_text_in_an_old_code_page_is_decoded_in_parts() {
    let name = "ö".repeat(300_000);
    let bytes = [b"id,name\n1,".to_vec(), vec![0xf6; 300_000]].concat();
    let options = Options { encoding: Some(encoding("windows-1252").unwrap()), ..Options::default() };
    let input = std::io::BufReader::with_capacity(7_001, &*bytes);
    let mut reader = Reader::new(input, Format::Csv, &options, Some("id")).unwrap();
    let row = reader.next().unwrap().unwrap().unwrap();
    assert!(row.values[0].bytes == format!("{{\"id\":\"1\",\"name\":\"{name}\"}}").into_bytes());
}

#[test]
fn what_is_no_text_is_said_to_be_so() {
    for (bytes, expected) in [
        (&b"PK\x03\x04..."[..], "the file is a workbook or a ZIP archive: save its table as CSV"),
        (b"\x1f\x8b\x08...", "the file is compressed: unpack it first"),
        (b"\xff\xfe\0\0i\0\0\0", "the file is UTF-32 text: save it as UTF-8"),
    ] {
        let refused = read_all(Format::Jsonl, bytes, Options::default()).unwrap_err();
        assert!(refused.starts_with(expected), "{refused}");
    }
}

#[test]
fn the_key_column_may_be_named_in_another_case_and_names_stay_as_they_are() {
    assert_eq!(one(Format::Csv, "Id ,NAME\n1,x\n"), r#"{"Id":"1","NAME":"x"}"#);
    let both = read(Format::Csv, "ID,id\n1,2\n");
    assert_eq!(both[0].as_ref().unwrap().0, "2", "the exact name wins");
    assert!(read_all(Format::Csv, "ID,Id\n1,2\n", Options::default()).is_err());
}

#[test]
fn titles_above_the_header_are_left_out_and_told() {
    let titled = "Report of May,,\n# made 2020-04-17\n\nid,name,b\n1,x,y\n";
    let (rows, remarks) = read_all(Format::Csv, titled, Options::default()).unwrap();
    assert_eq!(rows, [Ok(("1".into(), r#"{"id":"1","name":"x","b":"y"}"#.into()))]);
    assert_eq!(remarks, ["line 4: the header is here; the lines above it are not rows"]);
    let headless = read_all(Format::Csv, "1,Ann\n2,Bob\nid,name\n", Options::default()).unwrap_err();
    assert_eq!(
        headless, "there is no column \"id\" to take keys from: the file has 1, Ann",
        "rows are no titles"
    );
}

#[test]
fn files_that_were_joined_are_one() {
    let with_marks = "\u{feff}id,name\n1,x\n\u{feff}id,name\n2,y\n\u{feff}3,z\n";
    let keys: Vec<String> = read(Format::Csv, with_marks).into_iter().map(|row| row.unwrap().0).collect();
    assert_eq!(keys, ["1", "2", "3"]);
    // Without a byte-order mark this may be a row, so it stays, and a remark names it.
    let (rows, remarks) =
        read_all(Format::Tsv, "id\tname\n1\tx\nid\tname\n2\ty\n", Options::default()).unwrap();
    assert_eq!(rows.len(), 3);
    assert!(remarks[0].starts_with("line 3: it repeats the header"), "{remarks:?}");
}

#[test]
fn quotes_that_can_be_read_in_two_ways_end_the_reading_at_their_line() {
    for (text, expected) in [
        ("id,b\n1,\"5 inch\n2,x\n3,y\n", "line 2: the quote that begins field 2 is never closed"),
        (
            "id,b\n1,\"5 inch\n2,x\n3,\"y\"\n",
            "line 2: the quote that begins field 2 is closed only on line 4, in the middle of a field: a closing quote is missing",
        ),
        (
            "id,b\n0,x\n1,\"5\" pipe\n",
            "line 3: field 2 continues after its closing quote: write a quote within quotes twice",
        ),
        (
            "id,b\n1,\"say \\\"hi\\\" now\"\n",
            "line 2: field 2 has a backslash before a quote: write the quote twice, or add --backslashes if the whole file uses backslash escapes",
        ),
    ] {
        assert_eq!(read_all(Format::Csv, text, Options::default()), Err(expected.to_string()));
    }
    assert_eq!(
        one(Format::Csv, "id,b\n1,5\" disk\n"),
        r#"{"id":"1","b":"5\" disk"}"#,
        "a lone quote is a quote"
    );
}

#[test]
fn a_closing_quote_that_is_missing_on_two_lines_is_remarked() {
    let text = "id,b\n1,\"5 inch\n2,7 inch\"\n";
    let (rows, remarks) = read_all(Format::Csv, text, Options::default()).unwrap();
    assert_eq!(rows.len(), 1);
    assert!(remarks[0].starts_with("line 2: a quoted field spans lines that look like rows"), "{remarks:?}");
}

#[test]
fn backslashes_are_read_where_the_user_says_so() {
    let options = Options { backslashes: true, ..Options::default() };
    let text = "id,b\n1,\"say \\\"hi\\\" \\\\ \\n\\\nnow\"\n2,a\\,b\n";
    let (rows, _) = read_all(Format::Csv, text, options).unwrap();
    let values: Vec<String> = rows.into_iter().map(|row| row.unwrap().1).collect();
    assert_eq!(values, [r#"{"id":"1","b":"say \"hi\" \\ \\n\nnow"}"#, r#"{"id":"2","b":"a,b"}"#]);
}

#[test]
fn a_separator_that_is_named_is_the_only_one() {
    let options = Options { separator: Some(b':'), ..Options::default() };
    let (rows, _) = read_all(Format::Csv, "id:b\n1:x,y\n", options.clone()).unwrap();
    assert_eq!(rows[0].as_ref().unwrap().1, r#"{"id":"1","b":"x,y"}"#);
    assert!(read_all(Format::Csv, "id,b\n1,2\n", options).is_err());
}

#[test]
fn quotes_in_tsv_stay_and_are_remarked_if_a_spreadsheet_may_have_put_them_there() {
    for (field, is_remarked) in [
        ("\"pens, ink\"", true),
        ("\"a \"\"big\"\" box\"", true),
        ("\"first line", true),
        ("\"SLY - Sly Lex Yacc\"", false),
        ("h1 align=\"center\">", false),
        ("5\" disk", false),
    ] {
        let (rows, remarks) =
            read_all(Format::Tsv, format!("id\tb\n1\t{field}\n"), Options::default()).unwrap();
        assert_eq!(rows[0].as_ref().unwrap().1, serde_json::json!({ "id": "1", "b": field }).to_string());
        assert_eq!(remarks.len(), usize::from(is_remarked), "{field}: {remarks:?}");
    }
    assert_eq!(one(Format::Csv, "id\tname\n1\t\"Ann, x\"\n"), ANN, "as the remark says");
}

#[test]
fn spaces_that_are_kept_are_remarked() {
    let (rows, remarks) = read_all(Format::Tsv, "id \t name\n1\tx\n", Options::default()).unwrap();
    assert_eq!(rows, [Ok(("1".into(), r#"{"id ":"1"," name":"x"}"#.into()))]);
    assert_eq!(remarks, ["line 1: spaces around the names of columns are part of them in TSV"]);
    let (rows, remarks) = read_all(Format::Csv, "id,name\n1 ,x\n\"2 \",y\n", Options::default()).unwrap();
    assert_eq!(rows[0].as_ref().unwrap().0, "1 ");
    assert_eq!(remarks, ["line 2: spaces around the key are part of it: lookups must include them"]);
}

#[test]
fn what_other_programs_mean_as_something_else_is_kept_and_remarked() {
    let text = "id|name\n---|----\n1|\\N\n2|\\N\n";
    let (rows, remarks) = read_all(Format::Csv, text, Options::default()).unwrap();
    assert_eq!(rows[1], Ok(("1".into(), r#"{"id":"1","name":"\\N"}"#.into())));
    assert_eq!(
        remarks,
        [
            "line 2: a line of dashes was treated as a row",
            "line 3 (and 1 more): \\N is kept as text: some databases write it for NULL"
        ]
    );
}

#[test]
fn fields_without_a_column_are_not_lost() {
    assert_eq!(one(Format::Csv, "id,b,\n1,x,y\n"), r#"{"id":"1","b":"x","":"y"}"#);
    assert_eq!(one(Format::Csv, ",id\n0,x\n"), r#"{"":"0","id":"x"}"#, "the index that pandas writes");
    let refused = read(Format::Csv, "id,b,,\n1,x,y,z\n")[0].clone().unwrap_err().1;
    assert_eq!(refused, "it has fields in unnamed columns: name those columns in the header");
}

#[test]
fn json_objects_may_stand_in_an_array_or_over_several_lines() {
    let big = r#"{"id":12345678901234567890123,"b":[1,{"c":"]} \\\""}]}"#;
    for text in [
        format!("[{big},{big}]"),
        format!("\u{feff}[\n  {big},\n  {big}\n]\n"),
        format!("{}\n{}", big.replace(",\"b\"", ",\r\n \"b\""), big),
    ] {
        let row = Ok(("12345678901234567890123".to_string(), big.to_string()));
        assert_eq!(read(Format::Jsonl, &text), [row.clone(), row], "{text}");
    }
    let refused = |text: &str| read_all(Format::Jsonl, text, Options::default()).unwrap_err();
    assert_eq!(
        refused("[\n{\"id\":1},\n"),
        "line 1: the array that begins here never ends: is the file truncated?"
    );
    assert_eq!(refused("[{\"id\":1},\n{\"id\":\"2}]"), "line 2: the value that begins here never ends");
    let bad = read(Format::Jsonl, "[\n{\"id\":1},\n{'id':2}, 3]");
    assert_eq!(bad[0].as_ref().unwrap().0, "1");
    assert_eq!(bad[1].as_ref().unwrap_err().0, 3);
    assert_eq!(bad[2], Err((3, "it is not a JSON object".to_string())));
}

#[test]
fn rows_inside_an_object_are_pointed_out_and_read_by_name() {
    let geo = r#"{"type":"FeatureCollection","bbox":[0,1],"features":[{"id":"a"},{"id":7}],"count":2}"#;
    let api =
        "{\n \"took\" : 3,\n \"hits\" : {\"more\":null, \"hits\": [\n{\"id\":\"a\"},\n{\"id\":7}\n]}\n}\n";
    let with_rows = |member: &str, text: &str| {
        read_all(Format::Jsonl, text, Options { rows: Some(member.to_string()), ..Options::default() })
    };
    for (text, member) in [(geo, "features"), (api, "hits.hits")] {
        let (_, refusal) = read(Format::Jsonl, text).remove(0).unwrap_err();
        assert!(refusal.ends_with(&format!("add --rows {member}")), "{refusal}");
        let (rows, _) = with_rows(member, text).unwrap();
        assert_eq!(rows, [Ok(("a".into(), r#"{"id":"a"}"#.into())), Ok(("7".into(), r#"{"id":7}"#.into()))]);
        for end in 0..text.trim_end().len() {
            assert!(with_rows(member, &text[..end]).is_err(), "cut off after {}", &text[..end]);
        }
    }
    assert_eq!(with_rows("rows", r#"{"rows":[]}"#), Ok((vec![], vec![])));
    for (member, text, reason) in [
        ("feature", geo, r#"it has ["type", "bbox", "features", "count"]"#),
        ("type", geo, "is not an array"),
        ("features", "[]", "needs a JSON object"),
        ("features", &geo.repeat(2), "must end after its first object"),
    ] {
        let refusal = with_rows(member, text).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
}
