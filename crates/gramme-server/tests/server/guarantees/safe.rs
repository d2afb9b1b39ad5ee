//! In a safe bucket, only the side with a majority of a key's homes reads and decides.

use super::network::Network;
use super::partitions::{clients, wait_replicated};
use super::{call, eventually, race};
use crate::cluster::{Cluster, ClusterConfig, THREE};
use gramme_testing::until;

/// Returns keys of a bucket that have two homes among the nodes 0 and 1, and so only one among the others.
fn keys_of_first_side<const N: usize>(cluster: &Cluster, bucket: &str) -> [String; N] {
    let is_wanted = |key: &String| {
        let ring = cluster.get(0, &format!("/v1/ring/{bucket}/{key}")).json();
        let homes = ring["homes"].as_array().unwrap();
        homes.iter().filter(|home| ["n0", "n1"].contains(&home["name"].as_str().unwrap())).count() == 2
    };
    let mut keys = (0..).map(|number| format!("k{number}")).filter(is_wanted);
    std::array::from_fn(|_| keys.next().unwrap())
}

#[track_caller]
fn assert_refused(reply: &str) {
    assert!(
        reply.starts_with("-TRYAGAIN") && reply.contains("majority") && reply.contains("not_applied"),
        "{reply}"
    );
}

/// Regression test: both sides used to win each of these races.
#[test]
fn only_the_side_with_a_majority_of_the_homes_decides() {
    let network = Network::start();
    let mut sides = clients(&network);
    let [lock, jobs, count, name, other] = keys_of_first_side(&network.cluster, "default");
    call(&mut sides[0], &format!("RPUSH {jobs} a b; SET {name} old"));
    wait_replicated(&network, &[&jobs, &name]);
    network.partition(&[0, 1]);

    for (command, reply) in [
        (format!("SET {lock} ann NX"), "+OK"),
        (format!("LPOP {jobs}"), "a"),
        (format!("BLPOP {jobs} 1"), &format!("[{jobs} b]")),
        (format!("INCR {count}"), ":1"),
        (format!("GET {name}"), "old"),
        (format!("EVAL \"return redis.call('SET', '{other}', 1)\" 0"), "+OK"),
        (format!("MSET {name} new {other} 2"), "+OK"),
        (format!("MULTI; SET {other} 3; EXEC"), "[+OK]"),
    ] {
        let [first, second] = race(&mut sides, [&command; 2]);
        assert_eq!(first, reply, "{command}");
        assert_refused(&second);
    }
    assert_eq!(call(&mut sides[1], &format!("GET {name}; SET {name} sloppy")), "+OK");
    assert_eq!(call(&mut sides[0], &format!("GET {name}")), "new");
    assert_eq!(call(&mut sides[1], &format!("GRAMME.CONSISTENCY one; GET {name}")), "sloppy");

    network.heal();
    eventually(&mut sides[0], &format!("MGET {lock} {count} {name} {other}"), "[ann 1 sloppy 3]");
}

#[test]
fn without_a_majority_http_accepts_writes_and_refuses_what_depends_on_a_value() {
    let network = Network::start();
    let cluster = &network.cluster;
    let [lock, count, hash] =
        keys_of_first_side(cluster, "default").map(|key| format!("/v1/kv/default/{key}"));
    let [cart, seat] = keys_of_first_side(cluster, "carts").map(|key| format!("/v1/kv/carts/{key}"));
    let add = |node| cluster.request(node, "POST", &format!("{count}?add=5"), &[], b"");
    assert_eq!(add(2).is(200).text(), "5");
    network.partition(&[0, 1]);

    // A request that times out while the nodes are still waiting for the other side has no effect.
    let settled = |send: &dyn Fn() -> gramme_testing::HttpResponse| {
        gramme_testing::poll(|| {
            Some(send()).filter(|it| {
                it.status != 503 || it.json()["outcome"] != "not_applied" || it.text().contains("majority")
            })
        })
        .unwrap()
    };
    for path in [&lock, &seat] {
        let create =
            |node| settled(&|| cluster.request(node, "PUT", path, &[("If-None-Match", "*")], b"mine"));
        assert_eq!(create(2).is(503).json()["outcome"], "not_applied");
        create(0).is(204);
    }
    assert!(cluster.get(2, &lock).is(503).text().contains("majority"));
    assert_eq!(settled(&|| add(2)).is(202).text(), "");
    assert_eq!(settled(&|| add(0)).is(200).text(), "10");
    cluster.request(2, "PATCH", &hash, &[], br#"{"pen": "1"}"#).is(202);
    cluster.request(0, "PATCH", &hash, &[], br#"{"ink": "2"}"#).is(204);
    cluster.put(2, &cart, b"pen").is(204);
    assert_eq!(cluster.get(3, &cart).is(200).text(), "pen", "a bucket with siblings reads on any side");

    network.heal();
    until(|| cluster.get(3, &count).text() == "15").unwrap();
    until(|| cluster.get(1, &hash).text() == r#"{"ink":"2","pen":"1"}"#).unwrap();
}

/// Regression test: the two homes were a read quorum before they had caught up.
#[test]
fn an_http_read_misses_no_write_after_two_homes_have_returned_together() {
    let mut cluster = Cluster::start(&ClusterConfig { nodes: 4, ..THREE });
    let keys = ["carts", "default"]
        .map(|bucket| keys_of_first_side::<20>(&cluster, bucket).map(|key| format!("/v1/kv/{bucket}/{key}")));
    cluster.stop(0);
    cluster.stop(1);
    let value = "pen ".repeat(25_000);
    keys.as_flattened().iter().for_each(|path| _ = cluster.put(2, path, value.as_bytes()).is(204));
    cluster.restart(0);
    cluster.restart(1);
    cluster.wait_connected(&[0, 1, 2, 3]);
    for path in keys.as_flattened() {
        assert_eq!(
            gramme_testing::poll(|| Some(cluster.get(0, path).status).filter(|&status| status != 503))
                .unwrap(),
            200
        );
    }
}
