//! Tests that need a server's internals. The others are in `tests/server/`.
#![cfg(target_os = "linux")]

use super::*;
use crate::config::cluster_file::ClusterFile;
use crate::net::throttling::FIN_WAIT;
use gramme_core::{Layout, Member};
use gramme_testing::{Redis, http, until};
use socket2::SockRef;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Instant;

fn start_alone(directory: &Path) -> Server {
    let (id, any_port) = (NodeId(0xa1), "127.0.0.1:0".to_owned());
    let path = |name| directory.join(name).display().to_string();
    let flags = [
        ("node.id", id.to_string()),
        ("cluster.file", path("cluster.gramme")),
        ("storage.data_dir", path("data")),
        ("listen.http", any_port.clone()),
        ("listen.resp", any_port.clone()),
        ("listen.peer", any_port),
        ("server.timeout_factor", "10".to_owned()),
    ];
    let settings = Settings::load(None, [], &flags).unwrap();
    let sockets = Sockets::bind(&settings).unwrap();
    let (address, http) = (sockets.addresses().peer.to_string(), sockets.addresses().http.to_string());
    let member = Member { id, name: "n0".into(), address, http, zone: "z".into(), weight: 1 };
    let file = ClusterFile::create(Layout::first(vec![member], 1, 16).unwrap()).unwrap();
    file.write(&settings.cluster_file).unwrap();
    Server::start(settings, sockets).unwrap()
}

/// Sends commands and the end of the connection in one packet, like a kernel that retransmits them. Returns the replies.
fn send_and_close(door: SocketAddr, commands: &str) -> String {
    let mut socket = TcpStream::connect(door).unwrap();
    SockRef::from(&socket).set_tcp_cork(true).unwrap();
    socket.write_all(commands.as_bytes()).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    let mut replies = String::new();
    if let Err(e) = socket.read_to_string(&mut replies) {
        // A node that closes the connection without reading resets it.
        assert!(e.kind() == ErrorKind::ConnectionReset && replies.is_empty(), "{e}: {replies}");
    }
    replies
}

#[test]
fn a_write_that_is_retransmitted_after_an_overload_undoes_no_newer_one() {
    let directory = tempfile::tempdir().unwrap();
    let server = start_alone(directory.path());
    let door = server.addresses().resp;
    let mut redis = Redis::connect(door);
    until(|| redis.call("PING") == "+PONG").unwrap();
    assert_eq!(send_and_close(door, "SET k first\r\n"), "+OK\r\n", "a client may close its sending half");
    assert_eq!(redis.call("SET k new"), "+OK");

    let overload = || server.connection_limit.admit(Door::Resp, None).unwrap().note_started(true);
    for write in ["SET k old", "MULTI\r\nDEL k\r\nEXEC", "EVAL \"redis.call('DEL', 'k')\" 0", "FLUSHALL"] {
        overload();
        let replies = send_and_close(door, &format!("{write}\r\nGET k\r\n"));
        assert!(replies.contains("-TRYAGAIN ") && replies.ends_with("$3\r\nnew\r\n"), "{write}: {replies}");
    }
    assert_eq!(Redis::connect(door).call("SET k newest"), "+OK", "a client that stays is served");
}

#[test]
fn an_http_client_that_closes_its_sending_half_gets_its_responses_and_ends_its_long_poll() {
    let directory = tempfile::tempdir().unwrap();
    let server = start_alone(directory.path());
    let door = server.addresses().http;
    until(|| http(door, "GET", "/readyz", &[], b"").status == 200).unwrap();
    let head = "HTTP/1.1\r\nhost: localhost\r\n";
    let pipeline =
        format!("PUT /v1/kv/default/k {head}content-length: 3\r\n\r\npenGET /v1/kv/default/k {head}\r\n");
    let responses = send_and_close(door, &pipeline);
    assert!(responses.starts_with("HTTP/1.1 204 ") && responses.ends_with("\r\n\r\npen"), "{responses}");

    send_and_close(door, &format!("PUT /v1/kv/default/k {head}content-length: 9\r\n\r\ncut"));
    assert_eq!(http(door, "GET", "/v1/kv/default/k", &[], b"").body, b"pen");

    let began = Instant::now();
    let response = send_and_close(door, &format!("GET /v1/kv/default/none {head}prefer: wait=60\r\n\r\n"));
    assert!(response.starts_with("HTTP/1.1 404 ") && began.elapsed().as_secs() < 60, "{response}");
}

#[test]
fn the_console_puts_back_what_it_has_popped_for_a_client_that_may_be_gone() {
    let directory = tempfile::tempdir().unwrap();
    let server = start_alone(directory.path());
    let mut redis = Redis::connect(server.addresses().resp);
    until(|| redis.call("PING") == "+PONG").unwrap();
    assert_eq!(redis.call("RPUSH jobs a"), ":1");
    let pop = "POST /v1/redis HTTP/1.1\r\nhost: localhost\r\ncontent-length: 12\r\n\r\nBLPOP jobs 0";
    let response = send_and_close(server.addresses().http, pop);
    assert!(response.contains("maybe_applied"), "{response}");
    until(|| redis.call("LLEN jobs") == ":1").unwrap();
}

/// The FIN used to count only if it had arrived with the write, and only at the Redis door.
#[test]
fn after_an_overload_the_first_write_of_a_connection_waits_for_a_late_fin() {
    let directory = tempfile::tempdir().unwrap();
    let server = start_alone(directory.path());
    let (addresses, wait) = (server.addresses(), 10 * FIN_WAIT);
    let mut redis = Redis::connect(addresses.resp);
    until(|| redis.call("SET k first") == "+OK").unwrap();
    let overload = |door| {
        server.connection_limit.admit(door, None).unwrap().note_started(true);
        Instant::now()
    };

    let began = overload(Door::Resp);
    assert_eq!(Redis::connect(addresses.resp).call("SET k second"), "+OK");
    assert!(began.elapsed() >= wait);

    let began = overload(Door::Http);
    assert_eq!(http(addresses.http, "PUT", "/v1/kv/default/k", &[], b"third").status, 204);
    assert!(began.elapsed() >= wait);

    overload(Door::Http);
    let old = "PUT /v1/kv/default/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 3\r\n\r\nold";
    assert!(send_and_close(addresses.http, old).starts_with("HTTP/1.1 503 "));
    assert_eq!(http(addresses.http, "GET", "/v1/kv/default/k", &[], b"").body, b"third");
}
