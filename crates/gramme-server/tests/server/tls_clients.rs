//! Tests of TLS for clients, on the same ports as plaintext connections.

use crate::cluster::{Cluster, ONE, Shape, until};
use crate::skip::skip;
use crate::tls::{authority, shape, write_files};
use crate::wire::{Answer, Redis, http_over};
use rcgen::{CertifiedIssuer, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

type Authority = CertifiedIssuer<'static, KeyPair>;
type Secured = StreamOwned<ClientConnection, TcpStream>;

/// Connects with TLS, and finishes the handshake. The client trusts only this authority, and has no certificate.
fn secure(at: SocketAddr, trusted: &Authority) -> std::io::Result<Secured> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(trusted.pem().as_bytes()).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut client = ClientConnection::new(Arc::new(config), at.ip().into()).unwrap();
    let mut socket = TcpStream::connect(at)?;
    socket.set_read_timeout(Some(Duration::from_secs(30)))?;
    while client.is_handshaking() {
        client.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(client, socket))
}

fn https(at: SocketAddr, trusted: &Authority, method: &str, path: &str, body: &[u8]) -> Answer {
    http_over(secure(at, trusted).unwrap(), method, path, &[], body).unwrap()
}

fn start(shape: Shape, clients: &str, authority: &Authority) -> Cluster {
    let mut shape = shape;
    shape.flags.push(("tls.clients", clients.to_owned()));
    Cluster::prepare(&shape, |directory| write_files(directory, authority, authority)).run()
}

fn one() -> Shape {
    Shape { flags: shape().flags, ..ONE }
}

#[test]
fn secured_and_plain_clients_come_to_the_same_ports_and_see_the_same_keys() {
    let ours = authority();
    let cluster = start(one(), "optional", &ours);
    let large = vec![b'x'; 1 << 20];
    https(cluster.http(0), &ours, "PUT", "/v1/kv/default/pen", &large).is(204);
    assert_eq!(cluster.get(0, "/v1/kv/default/pen").is(200).body, large);

    let mut secured = Redis::over(secure(cluster.resp(0), &ours).unwrap());
    assert_eq!(secured.ask_raw(&[b"GET", b"pen"]).len(), large.len());
    assert_eq!(secured.ask("SET ink blue"), "+OK");
    assert_eq!(Redis::connect(cluster.resp(0)).ask("GET ink"), "blue");
    assert_eq!(https(cluster.http(0), &ours, "GET", "/v1/kv/default/ink", b"").is(200).text(), "blue");
    assert_eq!(secured.ask("QUIT"), "+OK");
    assert_eq!(secured.hear(), "(closed)");
}

#[test]
fn a_client_that_does_not_know_the_authority_goes_away_and_others_are_served() {
    let ours = authority();
    let cluster = start(one(), "optional", &ours);
    let refused = secure(cluster.http(0), &authority()).err().unwrap().to_string();
    assert!(refused.starts_with("invalid peer certificate"), "{refused}");
    https(cluster.http(0), &ours, "GET", "/livez", b"").is(200);
}

#[test]
fn nodes_that_require_tls_ask_each_other_with_it_and_take_plain_clients_from_their_own_machine() {
    let ours = authority();
    let cluster = start(shape(), "required", &ours);
    cluster.wait_met(&[0, 1, 2]);
    let overview = cluster.get(0, "/v1/cluster/overview").is(200).json();
    let members = overview["nodes"].as_array().unwrap();
    assert_eq!(members.len(), 3);
    for member in members {
        assert!(member["says"].is_object(), "{member:#}");
    }
    assert_eq!(Redis::connect(cluster.resp(1)).ask("PING"), "+PONG");
}

/// Returns a non-loopback address of this machine, if it has one. A node treats clients from that address as remote.
fn own_address() -> Option<IpAddr> {
    let table = std::fs::read_to_string("/proc/net/fib_trie").ok()?;
    let lines: Vec<&str> = table.lines().map(str::trim).collect();
    let local = lines.windows(2).filter(|pair| pair[1] == "/32 host LOCAL");
    let mut addresses = local.filter_map(|pair| pair[0].strip_prefix("|-- ")?.parse::<IpAddr>().ok());
    addresses.find(|address| !address.is_loopback())
}

#[test]
fn health_checks_from_another_machine_need_no_tls_and_everything_else_does() {
    let Some(own) = own_address() else {
        return skip("this machine has no address but its loopback one");
    };
    let ours = authority();
    let mut shape = one();
    shape.flags.extend([
        ("listen.http", format!("{own}:0")),
        ("listen.resp", format!("{own}:0")),
        ("security.token", "correct-horse".to_owned()),
    ]);
    let cluster = start(shape, "required", &ours);
    cluster.get(0, "/livez").is(200);
    until(|| cluster.get(0, "/readyz?verbose").status == 200).unwrap();
    let large = vec![b'x'; 4 << 20];
    for (method, path, body) in [
        ("GET", "/v1/kv/b/k", &b""[..]),
        ("PUT", "/v1/kv/b/k", &large),
        ("GET", "/metrics", b""),
        ("GET", "/livez/", b""),
    ] {
        let answer = cluster.ask(0, method, path, &[("authorization", "Bearer correct-horse")], body);
        assert_eq!(answer.find("upgrade"), Some("TLS/1.2"), "{method} {path}");
        assert!(answer.problem(426).contains("write https://"), "{method} {path}");
    }
    assert!(Redis::connect(cluster.resp(0)).ask("PING").contains("use rediss://"));
}

#[test]
fn a_new_certificate_is_for_new_clients_and_those_that_are_connected_stay() {
    let (old, new) = (authority(), authority());
    let cluster = start(one(), "optional", &old);
    let mut early = Redis::over(secure(cluster.resp(0), &old).unwrap());
    write_files(cluster.directory.path(), &new, &new);
    until(|| secure(cluster.resp(0), &new).is_ok()).unwrap();
    assert_eq!(early.ask("SET ink blue"), "+OK");
    assert!(secure(cluster.resp(0), &old).is_err());
    assert_eq!(Redis::over(secure(cluster.resp(0), &new).unwrap()).ask("GET ink"), "blue");
}

#[test]
fn clients_that_stop_in_a_handshake_hold_up_nobody() {
    let ours = authority();
    let mut cluster = start(one(), "optional", &ours);
    let stopped: Vec<TcpStream> = [cluster.http(0), cluster.resp(0)]
        .into_iter()
        .cycle()
        .take(100)
        .map(|at| {
            let mut socket = TcpStream::connect(at).unwrap();
            socket.write_all(&[0x16]).unwrap();
            socket
        })
        .collect();
    https(cluster.http(0), &ours, "PUT", "/v1/kv/b/k", b"pen").is(204);
    assert_eq!(Redis::over(secure(cluster.resp(0), &ours).unwrap()).ask("PING"), "+PONG");
    cluster.stop(0);
    for mut socket in stopped {
        assert!(matches!(socket.read(&mut [0]), Ok(0) | Err(_)), "the node has ended");
    }
}

#[test]
fn doors_without_tls_close_at_once_when_a_client_begins_it() {
    let ours = authority();
    for cluster in [start(one(), "off", &ours), Cluster::start(&ONE)] {
        for at in [cluster.http(0), cluster.resp(0)] {
            let refused = secure(at, &ours).err().unwrap();
            assert_ne!(refused.kind(), std::io::ErrorKind::WouldBlock, "the door kept the client waiting");
        }
    }
}
