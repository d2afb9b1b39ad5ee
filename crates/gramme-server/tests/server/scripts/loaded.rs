//! Tests of the script cache, which all nodes share.

use super::call_args;
use crate::cluster::{Cluster, THREE};
use gramme_testing::{Redis, until};

#[test]
fn every_node_knows_a_loaded_script_until_it_is_flushed() {
    let mut cluster = Cluster::start(&THREE);
    let at =
        |cluster: &Cluster, node, words: &[&str]| call_args(&mut Redis::connect(cluster.resp(node)), words);
    assert!(at(&cluster, 0, &["SCRIPT", "LOAD", "return return"]).starts_with("-ERR Error compiling script"));
    let name = at(&cluster, 0, &["SCRIPT", "LOAD", "return ARGV[1]"]);
    for node in 0..3 {
        cluster.stop(node);
        cluster.restart(node);
        cluster.wait_connected(&[0, 1, 2]);
        assert_eq!(at(&cluster, node, &["EVALSHA", &name, "0", "a"]), "a", "after its restart");
    }

    // A node fetches from its peers a script that was only run with EVAL, even inside a transaction.
    let evaluated = at(&cluster, 0, &["EVAL", "return redis.sha1hex('return 7')", "0"]);
    assert_eq!(at(&cluster, 0, &["EVAL", "return 7", "0"]), ":7");
    let mut redis = Redis::connect(cluster.resp(1));
    let transaction = ["MULTI", &format!("EVALSHA {evaluated} 0"), "EXEC"].map(|command| redis.call(command));
    assert_eq!(transaction, ["+OK", "+QUEUED", "[:7]"]);
    assert_eq!(at(&cluster, 2, &["SCRIPT", "EXISTS", &evaluated, &name, &"0".repeat(40)]), "[:1 :1 :0]");

    assert_eq!(at(&cluster, 1, &["SCRIPT", "FLUSH", "SYNC"]), "+OK");
    for node in 0..3 {
        until(|| at(&cluster, node, &["SCRIPT", "EXISTS", &name]) == "[:0]").expect("the node forgets it");
        assert!(at(&cluster, node, &["EVALSHA", &name, "0"]).starts_with("-NOSCRIPT"));
    }
}
