//! Imports from a Redis Cluster during resharding and failover.

use super::servers::{RedisServer, skips_without_redis_server};
use super::{connect, documented_permissions, import, import_errors};
use crate::local::Local;
use serde_json::json;

#[test]
fn keys_follow_their_slots_through_resharding_and_failover() {
    if skips_without_redis_server() {
        return;
    }
    let gramme = Local::start(1);
    let options = ["--cluster-enabled", "yes", "--cluster-node-timeout", "2000"];
    let [mut one, mut two, mut replica] = [(); 3].map(|()| RedisServer::start(&options));
    // The slot of {a} is 15495, and that of b is 3300.
    one.client.run("CLUSTER SET-CONFIG-EPOCH 1; CLUSTER ADDSLOTSRANGE 4000 16383");
    two.client.run("CLUSTER SET-CONFIG-EPOCH 2; CLUSTER ADDSLOTSRANGE 0 3999");
    two.meet(&mut one);
    replica.meet(&mut one);
    replica.meet(&mut two);
    let (one_id, two_id) = (one.id(), two.id());
    replica.client.run(&format!("CLUSTER REPLICATE {two_id}"));
    for node in [&mut one, &mut two, &mut replica] {
        node.wait_for("CLUSTER INFO", "cluster_state:ok");
        node.client.run(&format!("ACL SETUSER import on >pw {}", documented_permissions()));
    }
    let url = |node: &RedisServer| node.url().replace("//", "//import:pw@") + "/0";
    let values = || connect(&gramme, 0).call("MGET {a}changed {a}deleted b");
    one.client.run("MSET {a}changed old {a}deleted old");
    two.client.run("SET b old");
    assert_eq!(import(&gramme, &[&one.url()], 0)["brought"], 3, "one address brings all masters");

    two.client.run(&format!("CLUSTER SETSLOT 15495 IMPORTING {one_id}"));
    one.client.run(&format!("CLUSTER SETSLOT 15495 MIGRATING {two_id}"));
    one.client.run(&format!("MIGRATE 127.0.0.1 {} \"\" 0 60000 KEYS {{a}}changed {{a}}deleted", two.port));
    two.client.run("ASKING; SET {a}changed moving");
    assert!(import_errors(&gramme, &[&url(&one)]).contains("import again when the slots are settled"));
    assert_eq!(values(), json!(["moving", "old", "old"]), "ASK is followed");

    for master in [&mut two, &mut one] {
        master.client.run(&format!("CLUSTER SETSLOT 15495 NODE {two_id}"));
    }
    two.client.run("SET {a}changed moved; DEL {a}deleted");
    import(&gramme, &[&url(&two)], 0);
    assert_eq!(values(), json!(["moved", null, "old"]));

    one.client.run("ACL SETUSER import -info -cluster");
    assert!(import_errors(&gramme, &[&url(&one)]).contains("refuses CLUSTER NODES (NOPERM"));
    one.client.run("ACL SETUSER import +cluster|nodes");

    replica.wait_for("CLUSTER NODES", "0-3999 15495");
    replica.wait_for("INFO replication", "master_link_status:up");
    assert_eq!(two.client.call("WAIT 1 60000"), 1);
    drop(two);
    assert!(
        import_errors(&gramme, &[&url(&one), "--allow-empty"]).contains("the keys of a master are missing")
    );
    assert_eq!(values(), json!(["moved", null, "old"]), "nothing of a master that is down is deleted");

    replica.client.run("CLUSTER FAILOVER TAKEOVER");
    one.wait_for("CLUSTER NODES", " connected 0-3999 15495");
    for master in [&mut one, &mut replica] {
        master.wait_for("CLUSTER INFO", "cluster_state:ok");
    }
    replica.client.run("SET {a}changed new; DEL b");
    import(&gramme, &[&url(&replica)], 0);
    assert_eq!(values(), json!(["new", null, null]));
}
