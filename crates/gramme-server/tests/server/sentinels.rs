//! Tests of clients that use the nodes as Redis Sentinels.

use crate::cluster::{Cluster, ONE, THREE};
use crate::users::add;
use gramme_testing::{Redis, until};
use std::net::SocketAddr;

/// A connection to one Sentinel, like that of Jedis's pool: it queries the master once, and then follows the `+switch-master` events for
/// its name.
struct Listener {
    connection: Redis,
    name: &'static str,
    master: SocketAddr,
}

impl Listener {
    fn start(sentinel: SocketAddr, name: &'static str) -> Listener {
        let mut connection = Redis::connect(sentinel);
        let reply = connection.call(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME {name}"));
        let master = reply.trim_matches(['[', ']']).replace(' ', ":").parse().unwrap();
        assert_eq!(connection.call("SUBSCRIBE +switch-master"), "[subscribe +switch-master :1]");
        Listener { connection, name, master }
    }

    /// Follows events until one names this master.
    fn follow_to(&mut self, expected: SocketAddr) {
        while self.master != expected {
            let event = self.connection.read_reply();
            let words: Vec<&str> = event.trim_matches(['[', ']']).split(' ').collect();
            let ["message", "+switch-master", name, _, _, host, port] = words[..] else { panic!("{event}") };
            if name == self.name {
                self.master = format!("{host}:{port}").parse().unwrap();
            }
        }
    }
}

fn wait_until_all_name(cluster: &Cluster, nodes: &[usize], master: usize) {
    let address = format!("[{} {}]", cluster.resp(master).ip(), cluster.resp(master).port());
    for &node in nodes {
        let mut redis = Redis::connect(cluster.resp(node));
        until(|| redis.call("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster") == address).unwrap();
    }
}

#[test]
fn a_client_that_waits_for_switch_master_leaves_a_dead_node() {
    let mut cluster = Cluster::start(&THREE);
    wait_until_all_name(&cluster, &[0, 1, 2], 0);
    let mut listeners =
        [Listener::start(cluster.resp(1), "mymaster"), Listener::start(cluster.resp(2), "orders")];
    assert_eq!(Redis::connect(listeners[0].master).call("SET k v"), "+OK");
    // A crafted master name must not be able to forge an event.
    let forged: &[u8] = b"orders 127.0.0.1 1 127.0.0.1 2";
    Redis::connect(cluster.resp(2)).call_raw(&[b"SENTINEL", b"GET-MASTER-ADDR-BY-NAME", forged]);

    cluster.stop(0);
    listeners.iter_mut().for_each(|listener| listener.follow_to(cluster.resp(1)));
    assert_eq!(Redis::connect(listeners[1].master).call("GET k"), "v");
    wait_until_all_name(&cluster, &[1, 2], 1);

    cluster.restart(0);
    listeners.iter_mut().for_each(|listener| listener.follow_to(cluster.resp(0)));
    wait_until_all_name(&cluster, &[0, 1, 2], 0);
}

#[test]
fn a_node_that_nobody_has_asked_for_the_master_publishes_the_switch_too() {
    let mut cluster = Cluster::start(&THREE);
    let mut connection = Redis::connect(cluster.resp(2));
    connection.call("SUBSCRIBE +switch-master");
    let mut listener = Listener { connection, name: "mymaster", master: cluster.resp(0) };
    cluster.stop(0);
    listener.follow_to(cluster.resp(1));
}

#[test]
fn only_channels_on_which_no_client_can_publish_are_open_to_all_users() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let monitor = add(&cluster, &admin, "monitor", &["metrics"]);
    let call_as = |user: &str, token: &str, command: &str| {
        let mut redis = Redis::connect(cluster.resp(0));
        assert_eq!(redis.call(&format!("AUTH {user} {token}")), "+OK");
        redis.call(command)
    };
    for command in [
        "SUBSCRIBE +switch-master",
        "SUBSCRIBE -sdown",
        "PSUBSCRIBE switch-master [-+]sdown +slave +sentinel [-+]odown +slave-reconf-done",
    ] {
        assert!(call_as("monitor", &monitor, command).ends_with(":1]"), "{command}");
    }
    for command in [
        "SUBSCRIBE reboot",
        "SUBSCRIBE sentinel",
        "PSUBSCRIBE slave",
        "SUBSCRIBE [-+]sdown",
        "SSUBSCRIBE +sdown",
        "PSUBSCRIBE +*",
    ] {
        assert!(call_as("monitor", &monitor, command).starts_with("-NOPERM"), "{command}");
    }
    for channel in ["+switch-master", "switch-master", "-sdown", "+reboot"] {
        assert!(call_as("ada", &admin, &format!("PUBLISH {channel} x")).starts_with("-ERR"), "{channel}");
    }
    assert_eq!(call_as("ada", &admin, "PUBLISH reboot now"), ":0");
}
