//! Tests of mutual TLS between peers.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::path::Path;

pub(crate) fn authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes a node's key, its certificate signed by `signer`, and `trusted` as its CA.
pub(crate) fn write_files(
    directory: &Path,
    signer: &CertifiedIssuer<'static, KeyPair>,
    trusted: &CertifiedIssuer<'static, KeyPair>,
) {
    write_files_until(directory, signer, trusted, None);
}

/// Like [`write_files`], with a certificate that expires at the start of `year`.
fn write_files_until(
    directory: &Path,
    signer: &CertifiedIssuer<'static, KeyPair>,
    trusted: &CertifiedIssuer<'static, KeyPair>,
    year: Option<i32>,
) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    if let Some(year) = year {
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
    }
    let cert = params.signed_by(&key, signer).unwrap();
    std::fs::write(directory.join("node.pem"), cert.pem()).unwrap();
    std::fs::write(directory.join("node.key"), key.serialize_pem()).unwrap();
    std::fs::write(directory.join("ca.pem"), trusted.pem()).unwrap();
}

pub(crate) fn tls_config() -> ClusterConfig {
    let flags = vec![
        ("tls.cert", "DIR/node.pem".to_owned()),
        ("tls.key", "DIR/node.key".to_owned()),
        ("tls.ca", "DIR/ca.pem".to_owned()),
    ];
    ClusterConfig { flags, ..THREE }
}

#[test]
fn peers_with_certificates_of_one_authority_talk() {
    let ours = authority();
    let cluster = Cluster::prepare(&tls_config(), |directory| write_files(directory, &ours, &ours)).run();
    cluster.wait_connected(&[0, 1, 2]);
    cluster.request(0, "PUT", "/v1/kv/b/k", &[("gramme-consistency", "w=all")], b"secret").is(204);
    assert_eq!(cluster.get(2, "/v1/kv/b/k").is(200).text(), "secret");
}

/// Returns the number of connected peers for each shard of a node.
fn connected(cluster: &Cluster, node: usize) -> Vec<String> {
    let text = cluster.get(node, "/metrics").is(200).text();
    let for_shard = |shard: usize| {
        let line = format!("gramme_peers_connected{{shard=\"{shard}\"}} ");
        text.lines().find_map(|text| text.strip_prefix(&line)).unwrap().to_owned()
    };
    (0..3).map(for_shard).collect()
}

#[test]
fn a_peer_that_calls_reaches_the_shard_that_it_names() {
    let ours = authority();
    let config = ClusterConfig { shards: &[3], ..tls_config() };
    let mut cluster = Cluster::prepare(&config, |directory| write_files(directory, &ours, &ours)).run();
    cluster.wait_connected(&[0, 1, 2]);
    let (mut settings, sockets) = cluster.non_member(7, &[0]);
    settings.shards = 1;
    cluster.add((settings, sockets));
    for node in 0..3 {
        gramme_testing::until(|| connected(&cluster, node) == ["3", "2", "2"]).unwrap();
    }
}

#[test]
fn peers_whose_certificates_another_authority_signed_do_not() {
    let (ours, theirs) = (authority(), authority());
    let cluster = Cluster::prepare(&tls_config(), |directory| write_files(directory, &theirs, &ours)).run();
    for _ in 0..50 {
        let status = cluster.get(0, "/v1/cluster/status").json();
        assert!(
            status["members"]
                .as_array()
                .unwrap()
                .iter()
                .all(|m| m["self"] == true || m["connected"] == false)
        );
    }
}

/// Returns the expiry time of a node's certificate, from its status.
fn expiry_ms(cluster: &Cluster, node: usize) -> u64 {
    let status = cluster.get(node, "/v1/cluster/status").json();
    status["machine"]["certificate"]["ends_ms"].as_u64().unwrap()
}

#[test]
fn renewed_certificates_are_read_while_nodes_run_in_both_directions() {
    let (old, new) = (authority(), authority());
    let mut cluster = Cluster::prepare(&tls_config(), |directory| write_files(directory, &old, &old)).run();
    cluster.wait_connected(&[0, 1, 2]);
    let before = expiry_ms(&cluster, 0);
    write_files_until(cluster.directory.path(), &new, &new, Some(2040));
    for node in 0..3 {
        gramme_testing::until(|| expiry_ms(&cluster, node) != before).unwrap();
    }
    // The restarted node connects using only the new CA, in both directions.
    cluster.stop(1);
    cluster.restart(1);
    cluster.wait_connected(&[0, 1, 2]);
    cluster.request(1, "PUT", "/v1/kv/b/k", &[("gramme-consistency", "w=all")], b"x").is(204);
}

#[test]
fn files_that_cannot_be_used_any_more_are_among_the_problems_of_the_node() {
    let ours = authority();
    let config = ClusterConfig { flags: tls_config().flags, ..ONE };
    let cluster = Cluster::prepare(&config, |directory| write_files(directory, &ours, &ours)).run();
    let problems =
        || cluster.get(0, "/v1/cluster/overview").is(200).json()["nodes"][0]["problems"].to_string();
    std::fs::write(cluster.directory.path().join("node.pem"), "nothing").unwrap();
    gramme_testing::until(|| problems().contains("node.pem contains no certificates")).unwrap();
    let status = cluster.get(0, "/v1/cluster/status").json();
    assert!(status["machine"]["certificate"]["problem"].is_object(), "{status:#}");
    write_files(cluster.directory.path(), &ours, &ours);
    gramme_testing::until(|| !problems().contains("node.pem")).unwrap();
}

#[test]
fn files_that_are_no_certificates_are_refused_by_name() {
    let ours = authority();
    let mut prepared = Cluster::prepare(&tls_config(), |directory| {
        write_files(directory, &ours, &ours);
        std::fs::write(directory.join("ca.pem"), "nothing").unwrap();
    });
    let (settings, sockets) = prepared.sockets.remove(0);
    let refused = gramme_server::run::Server::start(settings, sockets).err().unwrap().to_string();
    assert!(refused.starts_with("tls.ca ") && refused.ends_with("contains no certificates"), "{refused}");
}

#[test]
fn a_node_whose_certificate_is_revoked_is_cut_off_until_it_gets_a_new_key() {
    let ours = authority();
    let mut prepared = Cluster::prepare(&tls_config(), |directory| write_files(directory, &ours, &ours));
    let (shared, stolen) = (prepared.directory.path().to_owned(), prepared.directory.path().join("stolen"));
    std::fs::create_dir(&stolen).unwrap();
    write_files(&stolen, &ours, &ours);
    let files = prepared.sockets[2].0.tls.as_mut().unwrap();
    [files.cert, files.key, files.ca] = ["node.pem", "node.key", "ca.pem"].map(|name| stolen.join(name));
    let cluster = prepared.run();
    cluster.wait_connected(&[0, 1, 2]);

    std::fs::copy(stolen.join("node.pem"), shared.join("revoked.pem")).unwrap();
    for (node, peer) in [(0, 2), (1, 2), (2, 0), (2, 1)] {
        cluster.wait(node, |status| status["members"][peer]["connected"] == false);
    }
    cluster.put(0, "/v1/kv/b/k", b"secret").is(204);
    cluster.request(2, "GET", "/v1/kv/b/k", &[("gramme-consistency", "r=1")], b"").is(404);

    write_files(&stolen, &ours, &ours);
    cluster.wait_connected(&[0, 1, 2]);
    gramme_testing::until(|| cluster.get(2, "/v1/kv/b/k").text() == "secret").unwrap();
}
