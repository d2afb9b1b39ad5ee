//! A test node for both doors, with users who each lack one permission.

use crate::config::cluster_file::ClusterFile;
use crate::config::settings::Settings;
use crate::net::Addresses;
use crate::run::{Server, Sockets};
use gramme_core::gossip::user::Right::{self, Admin, Backup, Metrics, NoScripts, Read, Write};
use gramme_core::{Layout, Member};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

/// The node's `security.token`.
pub(super) const ADMIN: &str = "correct-horse";

pub(super) struct Node {
    _directory: tempfile::TempDir,
    pub(super) addresses: Addresses,
    /// The tokens of the users, by name.
    pub(super) tokens: BTreeMap<&'static str, String>,
    _server: Server,
}

/// Returns the user who has all other permissions, and this one only on a bucket that the tests do not use.
pub(super) fn without(right: Right) -> &'static str {
    match right {
        Read => "no-reader",
        Write => "no-writer",
        Metrics => "no-watcher",
        Admin | Backup | NoScripts | Right::No(_) => "no-administrator",
    }
}

const USERS: [(&str, &[&str]); 6] = [
    ("no-reader", &["write", "metrics", "read:other"]),
    ("no-writer", &["read", "metrics", "write:other"]),
    ("no-watcher", &["read", "write"]),
    ("no-administrator", &["read", "write", "metrics"]),
    ("archivist", &["backup"]),
    ("shopkeeper", &["read:carts", "write:carts"]),
];

pub(super) fn node() -> Node {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let flags = [
        ("node.id", "00000000000000a1".to_owned()),
        ("cluster.file", path("cluster.gramme")),
        ("storage.data_dir", path("data")),
        ("storage.engine", "memory".to_owned()),
        ("listen.http", "127.0.0.1:0".to_owned()),
        ("listen.resp", "127.0.0.1:0".to_owned()),
        ("listen.peer", "127.0.0.1:0".to_owned()),
        ("server.shards", "1".to_owned()),
        ("security.token", ADMIN.to_owned()),
    ];
    let settings = Settings::load(None, [], &flags).unwrap();
    let sockets = Sockets::bind(&settings).unwrap();
    let addresses = sockets.addresses();
    let member = Member {
        id: settings.node_id,
        name: "n1".to_owned(),
        address: addresses.peer.to_string(),
        http: addresses.http.to_string(),
        zone: "z".to_owned(),
        weight: 1,
    };
    let file = ClusterFile::create(Layout::first(vec![member], 1, 4).unwrap()).unwrap();
    file.write(&directory.path().join("cluster.gramme")).unwrap();
    let server = Server::start(settings, sockets).unwrap();
    let add = |(name, permissions): (&'static str, &[&str])| {
        let body = serde_json::json!({ "add": true, "grant": permissions, "token": true }).to_string();
        let path = format!("/v1/users/{name}");
        let (status, response) = http(addresses.http, "POST", &path, Some(ADMIN), &body);
        assert_eq!(status, 200, "{response}");
        let (_, body) = response.split_once("\r\n\r\n").unwrap();
        let json: Value = serde_json::from_str(body).unwrap();
        (name, json["token"].as_str().unwrap().to_owned())
    };
    let tokens = USERS.into_iter().map(add).collect();
    Node { _directory: directory, addresses, tokens, _server: server }
}

/// Sends a request, and returns the status and the raw response.
pub(super) fn http(
    at: SocketAddr,
    method: &str,
    path: &str,
    token: Option<&str>,
    body: &str,
) -> (u16, String) {
    let token = token.map(|token| format!("authorization: Bearer {token}\r\n")).unwrap_or_default();
    let length = body.len();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n{token}content-length: {length}\r\n\r\n"
    );
    let mut socket = TcpStream::connect(at).unwrap();
    socket.write_all((head + body).as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    let status = response.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    (status, response)
}

/// Sends these commands together on one connection, and returns the first line of the last reply. Each earlier command must have a one-line
/// reply.
pub(super) fn redis(at: SocketAddr, commands: &[&str]) -> String {
    let mut socket = TcpStream::connect(at).unwrap();
    let sent: String = commands.iter().map(|command| format!("{command}\r\n")).collect();
    socket.write_all(format!("{sent}QUIT\r\n").as_bytes()).unwrap();
    let mut replies = String::new();
    socket.read_to_string(&mut replies).unwrap();
    let mut lines = replies.lines().skip(commands.len() - 1);
    lines.next().unwrap_or_default().to_owned()
}
