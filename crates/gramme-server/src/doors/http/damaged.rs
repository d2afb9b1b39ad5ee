//! Fuzzes request heads: each part must either parse, or be rejected with a valid problem.

use super::data::attributes;
use super::data::conditions::Conditions;
use super::data::output::Form;
use super::input;
use super::problem::Problem;
use crate::config::cluster_file::ClusterFile;
use crate::damaged::samples;
use crate::keys::Cursor;
use crate::users::grants;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use gramme_core::{Context, Key, Layout};

/// Splits the input into a request head, as hyper would: the target on the first line, then one header per line.
fn head(input: &[u8]) -> Option<(Uri, HeaderMap)> {
    let mut lines = input.split(|byte| *byte == b'\n');
    let uri = Uri::try_from(lines.next()?).ok()?;
    let header = |line: &[u8]| {
        let at = line.iter().position(|byte| *byte == b':')?;
        let value = HeaderValue::from_bytes(line[at + 1..].trim_ascii()).ok()?;
        Some((HeaderName::from_bytes(&line[..at]).ok()?, value))
    };
    let mut headers = HeaderMap::new();
    lines.filter_map(header).for_each(|(name, value)| _ = headers.append(name, value));
    Some((uri, headers))
}

/// Parses every part of a head, and returns the problems found.
fn problems(uri: &Uri, headers: &HeaderMap, layout: &Layout) -> Vec<Problem> {
    let key = Key::new("b", b"k").unwrap();
    let read_text = |name: &str, read: &dyn Fn(&str) -> Result<(), Problem>| {
        input::text_of(headers, name).and_then(|text| text.map_or(Ok(()), read))
    };
    let read_query = || {
        for (_, value) in input::query(uri, &["after", "limit", "prefix", "values", "key"])? {
            if let Some(cursor) = Cursor::parse(&value, layout.partitions()) {
                assert_eq!(Cursor::parse(cursor.text().as_bytes(), layout.partitions()), Some(cursor));
            }
        }
        Ok(())
    };
    let read_meta = || {
        let meta = attributes::read(headers)?;
        _ = attributes::warning(&meta);
        attributes::write(&mut HeaderMap::new(), &meta);
        Ok(())
    };
    _ = (Conditions::for_read(headers).single(), Form::from_accept(headers), input::names_key(uri));
    let parts = [
        input::key_of(uri, "/v1/kv/").map(drop),
        read_query(),
        input::check_headers(headers),
        read_text("gramme-consistency", &|text| input::parse_consistency(text, layout).map(drop)),
        read_text("gramme-context", &|text| {
            Context::from_token(text, &key, &[7; 16]).map(drop).map_err(Problem::from)
        }),
        input::flag(headers, "gramme-retry").map(drop),
        input::ttl_ms(headers).map(drop),
        input::request_id(headers).map(drop),
        input::content_type(headers).map(drop),
        input::buffered(headers).map(drop),
        Conditions::for_write(headers).map(drop),
        read_meta(),
    ];
    parts.into_iter().filter_map(Result::err).collect()
}

#[test]
fn damaged_heads() {
    let layout =
        ClusterFile::decode(include_bytes!("../../../tests/golden/cluster-1.gramme")).unwrap().layout;
    let valid = [
        "/v1/kv/carts/alice%20x\ngramme-consistency: r=quorum; w=2; pr=1; pw=1; timeout=300ms\ngramme-ttl: 60\nif-match: \"00c0ffee00c0ffee\", W/\"0000000000000001-gzip\"\nidempotency-key: 00c0ffee00c0ffee00c0ffee00c0ffee\ncontent-type: text/plain",
        "/v1/kv/carts?key=..%2fa+b\nif-none-match: *\ngramme-consistency: timeout=2s\naccept: */*, multipart/mixed;q=0.5",
        "/v1/kv/carts/a\ngramme-buffered: true\ngramme-retry: 1\ngramme-meta-colour: blue\ncontent-encoding: gzip",
    ]
    .map(|head| head.as_bytes().to_vec());
    let words: [&[u8]; 18] = [
        b"%",
        b"%2",
        b"%ff",
        b"+",
        b"&",
        b"=",
        b"?after=0-61ff",
        b";",
        b",",
        b"\"",
        b"W/",
        b"*",
        b"18446744073709551615",
        b"-1",
        b"all",
        b"\ngramme-context: AZAOwOd-wveSERER",
        b"\nif-match: ",
        b"\xc3\xa9",
    ];
    samples(&valid, &words).damage(|input| {
        let Some((uri, headers)) = head(input) else { return false };
        let problems = problems(&uri, &headers, &layout);
        assert!(
            problems
                .iter()
                .all(|problem| problem.json()["detail"].as_str().is_some_and(|text| !text.is_empty()))
        );
        problems.is_empty()
    });
}

#[test]
fn damaged_rights() {
    let valid = ["read:carts/u4%FF", "write:b/a/b:c%25", "admin"].map(|right| right.as_bytes().to_vec());
    samples(&valid, &[b"%", b":", b"/", b"%20", b"\xc3\xa9"]).damage(|input| {
        let Ok(Ok(grant)) = std::str::from_utf8(input).map(grants::parse) else { return false };
        assert_eq!(grants::parse(&grants::text(&grant)), Ok(grant));
        true
    });
}
