//! Tests that need a server's internals. The others are in `tests/server/`.
#![cfg(target_os = "linux")]

use super::*;
use crate::config::cluster_file::ClusterFile;
use gramme_core::{Layout, Member};
use gramme_testing::{Redis, until};
use socket2::SockRef;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::Path;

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
    socket.read_to_string(&mut replies).unwrap();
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
