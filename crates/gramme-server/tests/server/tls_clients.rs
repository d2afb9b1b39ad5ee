//! Tests of TLS for clients, on the same ports as plaintext connections.

use crate::cluster::{Cluster, ClusterConfig, ONE};
use crate::tls::{authority, tls_config, write_files};
use gramme_testing::{HttpResponse, Redis, http, http_over, poll, skip, until};
use rcgen::{CertifiedIssuer, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

type Authority = CertifiedIssuer<'static, KeyPair>;
type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// Connects with TLS, and finishes the handshake. The client trusts only this authority, and has no certificate.
fn connect_tls(at: SocketAddr, trusted: &Authority) -> std::io::Result<TlsStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(trusted.pem().as_bytes()).unwrap()).unwrap();
    #[expect(deprecated, reason = "Cargo.toml says why we use ring")]
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let mut client = ClientConnection::new(Arc::new(config), at.ip().into()).unwrap();
    let mut socket = TcpStream::connect(at)?;
    socket.set_read_timeout(Some(Duration::from_secs(30)))?;
    while client.is_handshaking() {
        client.complete_io(&mut socket)?;
    }
    Ok(StreamOwned::new(client, socket))
}

fn https(at: SocketAddr, trusted: &Authority, method: &str, path: &str, body: &[u8]) -> HttpResponse {
    http_over(connect_tls(at, trusted).unwrap(), method, path, &[], body).unwrap()
}

fn start(config: ClusterConfig, clients: &str, authority: &Authority) -> Cluster {
    let mut config = config;
    config.flags.push(("tls.clients", clients.to_owned()));
    Cluster::prepare(&config, |directory| write_files(directory, authority, authority)).run()
}

fn one() -> ClusterConfig {
    ClusterConfig { flags: tls_config().flags, ..ONE }
}

#[test]
fn secured_and_plain_clients_come_to_the_same_ports_and_see_the_same_keys() {
    let ours = authority();
    let cluster = start(one(), "optional", &ours);
    let large = vec![b'x'; 1 << 20];
    https(cluster.http(0), &ours, "PUT", "/v1/kv/default/pen", &large).is(204);
    assert_eq!(cluster.get(0, "/v1/kv/default/pen").is(200).body, large);

    let mut secured = Redis::over(connect_tls(cluster.resp(0), &ours).unwrap());
    assert_eq!(secured.call_raw(&[b"GET", b"pen"]).len(), large.len());
    assert_eq!(secured.call("SET ink blue"), "+OK");
    assert_eq!(Redis::connect(cluster.resp(0)).call("GET ink"), "blue");
    assert_eq!(https(cluster.http(0), &ours, "GET", "/v1/kv/default/ink", b"").is(200).text(), "blue");
    assert_eq!(secured.call("QUIT"), "+OK");
    assert_eq!(secured.read_reply(), "(closed)");
}

#[test]
fn a_client_that_does_not_know_the_authority_goes_away_and_others_are_served() {
    let ours = authority();
    let cluster = start(one(), "optional", &ours);
    let refused = connect_tls(cluster.http(0), &authority()).err().unwrap().to_string();
    assert!(refused.starts_with("invalid peer certificate"), "{refused}");
    https(cluster.http(0), &ours, "GET", "/livez", b"").is(200);
}

#[test]
fn nodes_that_require_tls_ask_each_other_with_it_and_take_plain_clients_from_their_own_machine() {
    let ours = authority();
    let cluster = start(tls_config(), "required", &ours);
    cluster.wait_connected(&[0, 1, 2]);
    let overview = cluster.get(0, "/v1/cluster/overview").is(200).json();
    let members = overview["nodes"].as_array().unwrap();
    assert_eq!(members.len(), 3);
    for member in members {
        assert!(member["says"].is_object(), "{member:#}");
    }
    assert_eq!(Redis::connect(cluster.resp(1)).call("PING"), "+PONG");
}

const BEARER: [(&str, &str); 1] = [("authorization", "Bearer correct-horse")];

fn start_with_token(clients: &str) -> Cluster {
    let mut config = tls_config();
    config.flags.push(("security.token", "correct-horse".to_owned()));
    let mut cluster = start(config, clients, &authority());
    cluster.token = Some("correct-horse".to_owned());
    cluster.wait_connected(&[0, 1, 2]);
    cluster
}

#[test]
fn nodes_without_tls_for_clients_query_each_other_in_plaintext() {
    let cluster = start_with_token("off");
    let overview = cluster.request(0, "GET", "/v1/cluster/overview", &BEARER, b"").is(200).json();
    let members = overview["nodes"].as_array().unwrap();
    assert_eq!(members.len(), 3);
    for member in members {
        assert!(member["says"].is_object(), "{member:#}");
    }
}

/// Stops the last node, and lets a plain web server take its address. Returns what that server receives during an overview.
fn received_in_place_of_a_member(cluster: &mut Cluster) -> Vec<Vec<u8>> {
    const DONE: &[u8] = b"done";
    let address = cluster.http(2);
    cluster.stop(2);
    let listener = poll(|| TcpListener::bind(address).ok()).unwrap();
    let mut received = Vec::new();
    std::thread::scope(|scope| {
        let at = cluster.http(0);
        let asking = scope.spawn(move || {
            let status =
                std::panic::catch_unwind(|| http(at, "GET", "/v1/cluster/overview", &BEARER, b"").status);
            // This ends the loop below.
            TcpStream::connect(address).unwrap().write_all(DONE).unwrap();
            status.unwrap()
        });
        for socket in listener.incoming() {
            let (mut socket, mut request) = (socket.unwrap(), vec![0; 1 << 16]);
            let length = socket.read(&mut request).unwrap();
            if request[..length] == *DONE {
                break;
            }
            received.push(request[..length].to_vec());
            socket.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n").unwrap();
        }
        assert_eq!(asking.join().unwrap(), 200);
    });
    assert!(!received.is_empty());
    received
}

#[test]
fn a_web_server_at_the_address_of_a_member_gets_nothing_in_plaintext() {
    let received = received_in_place_of_a_member(&mut start_with_token("optional"));
    assert!(received.iter().all(|request| request.first() == Some(&0x16)), "only TLS handshakes");
}

#[test]
fn without_tls_a_web_server_at_the_address_of_a_member_gets_no_token_and_no_proof_for_other_nodes() {
    let mut cluster = start_with_token("off");
    for request in received_in_place_of_a_member(&mut cluster) {
        let request = String::from_utf8(request).unwrap();
        assert!(!request.contains("correct-horse"), "{request}");
        let proof = request.lines().find_map(|line| line.strip_prefix("peer-proof: ")).unwrap();
        let replayed = cluster.request(1, "GET", "/v1/cluster/status", &[("peer-proof", proof)], b"");
        assert_eq!(replayed.problem(401), "another node answers there");
    }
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
    let mut config = one();
    config.flags.extend([
        ("listen.http", format!("{own}:0")),
        ("listen.resp", format!("{own}:0")),
        ("security.token", "correct-horse".to_owned()),
    ]);
    let cluster = start(config, "required", &ours);
    cluster.get(0, "/livez").is(200);
    until(|| cluster.get(0, "/readyz?verbose").status == 200).unwrap();
    let large = vec![b'x'; 4 << 20];
    for (method, path, body) in [
        ("GET", "/v1/kv/b/k", &b""[..]),
        ("PUT", "/v1/kv/b/k", &large),
        ("GET", "/metrics", b""),
        ("GET", "/livez/", b""),
    ] {
        let response = cluster.request(0, method, path, &[("authorization", "Bearer correct-horse")], body);
        assert_eq!(response.find("upgrade"), Some("TLS/1.2"), "{method} {path}");
        assert!(response.problem(426).contains("use https://"), "{method} {path}");
    }
    assert!(Redis::connect(cluster.resp(0)).call("PING").contains("use rediss://"));
}

#[test]
fn a_new_certificate_is_for_new_clients_and_those_that_are_connected_stay() {
    let (old, new) = (authority(), authority());
    let cluster = start(one(), "optional", &old);
    let mut early = Redis::over(connect_tls(cluster.resp(0), &old).unwrap());
    write_files(cluster.directory.path(), &new, &new);
    until(|| connect_tls(cluster.resp(0), &new).is_ok()).unwrap();
    assert_eq!(early.call("SET ink blue"), "+OK");
    assert!(connect_tls(cluster.resp(0), &old).is_err());
    assert_eq!(Redis::over(connect_tls(cluster.resp(0), &new).unwrap()).call("GET ink"), "blue");
}

#[test]
fn clients_that_stop_in_a_handshake_hold_up_nobody() {
    let ours = authority();
    let mut cluster = start(one(), "optional", &ours);
    let stalled: Vec<TcpStream> = [cluster.http(0), cluster.resp(0)]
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
    assert_eq!(Redis::over(connect_tls(cluster.resp(0), &ours).unwrap()).call("PING"), "+PONG");
    cluster.stop(0);
    for mut socket in stalled {
        assert!(matches!(socket.read(&mut [0]), Ok(0) | Err(_)), "the node has ended");
    }
}

#[test]
fn doors_without_tls_close_at_once_when_a_client_begins_it() {
    let ours = authority();
    for cluster in [start(one(), "off", &ours), Cluster::start(&ONE)] {
        for at in [cluster.http(0), cluster.resp(0)] {
            let refused = connect_tls(at, &ours).err().unwrap();
            assert_ne!(refused.kind(), std::io::ErrorKind::WouldBlock, "the door kept the client waiting");
        }
    }
}
