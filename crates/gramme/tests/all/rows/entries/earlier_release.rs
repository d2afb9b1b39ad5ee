//! Release 5ab0ddf3 exported collections as JSON text without a type, and its nodes list them the same way.

use super::connect;
use super::{GOLDEN, IMPORT, import};
use crate::local::{Local, gramme, output_text};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// An export by 5ab0ddf3 of five strings, the hash `cart` and the sorted set `board`.
const FILE: &str = include_str!("../../../golden/entries-5ab0ddf3.jsonl");

#[test]
fn its_files_import_and_do_not_turn_live_collections_into_strings() {
    let cluster = Local::start(1);
    let mut redis = connect(&cluster, 0, 0);
    assert_eq!(redis.call("HSET cart ink 1"), ":1");
    let output = import(&cluster, "default", FILE);
    let printed = output_text(&output);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(
        printed.contains("6 rows stored") && printed.contains("(cart): the key holds a hash"),
        "{printed}"
    );
    assert!(printed.contains("JSON without a type is imported as a string"), "{printed}");
    assert_eq!(redis.call("HGETALL cart"), "[ink 1]");
    assert_eq!(redis.call("INCR hits"), ":6");
    assert_eq!(redis.call("PEXPIRETIME session"), ":4102444800123");
    assert_eq!(redis.call_words(&[b"GET".to_vec(), b"key\xff".to_vec()]), r"\xfe\x01");

    assert_eq!(redis.call("DEL cart"), ":1");
    assert!(import(&cluster, "default", FILE).status.success());
    assert_eq!(cluster.ok(0, &["get", "default", "cart"], b""), r#"{"pen":"2"}"#);
}

#[test]
fn export_and_import_refuse_its_nodes_rather_than_change_a_value() {
    let node = start_earlier_node();
    let run = |arguments: &[&str], stdin: &str| {
        let mut input = tempfile::tempfile().unwrap();
        input.write_all(stdin.as_bytes()).unwrap();
        std::io::Seek::rewind(&mut input).unwrap();
        gramme(arguments).args(["--node", &node]).stdin(input).output().unwrap()
    };
    for format in ["entries", "jsonl"] {
        let exported = run(&["export", "default", "--format", format], "");
        assert_eq!((exported.status.code(), exported.stdout.len()), (Some(1), 0));
        assert!(output_text(&exported).contains("a release before 0.2.0"));
    }
    let imported = run(&[&IMPORT[..], &["default"]].concat(), GOLDEN);
    let printed = output_text(&imported);
    assert!(
        !imported.status.success() && printed.contains("(cart): its node runs a release before 0.2.0"),
        "{printed}"
    );
}

/// Starts a mock of a 5ab0ddf3 node that has the keys of [`FILE`], and returns its URL.
fn start_earlier_node() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        listener.incoming().for_each(|socket| drop(std::thread::spawn(move || respond(socket?))));
    });
    url
}

fn respond(socket: TcpStream) -> std::io::Result<()> {
    let mut socket = BufReader::new(socket);
    let mut head = String::new();
    while socket.read_line(&mut head)? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    socket.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    let (status, header, body) = match head.split(' ').take(2).collect::<Vec<_>>()[..] {
        _ if head.contains("gramme-exact") => {
            (400, "", r#"{"detail":"unknown header \"gramme-exact\": did you mean gramme-explain?"}"#)
        }
        ["GET", "/v1/cluster/status"] => (200, "", "{}"),
        ["GET", "/v1/buckets/default"] => (200, "", r#"{"mode":"lww"}"#),
        ["GET", "/v1/kv/default?values=1"] => (200, "", FILE),
        _ => (404, "", "{}"),
    };
    let length = body.len();
    write!(
        socket.get_mut(),
        "HTTP/1.1 {status} X\r\nconnection: close\r\n{header}content-length: {length}\r\n\r\n{body}"
    )
}
