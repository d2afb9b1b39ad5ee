//! Guarantees for bitmaps and HyperLogLogs. With as few elements as in these tests, HyperLogLog counts are exact.

use super::{clients, wait_replicated};
use crate::guarantees::network::Network;
use crate::guarantees::{RACES, call, healthy_and_with_a_node_down, race, sorted};

#[test]
fn only_one_client_finds_a_bit_or_an_element_new_and_none_is_lost() {
    healthy_and_with_a_node_down(|clients| {
        for round in 0..RACES {
            assert_eq!(sorted(race(clients, [&format!("SETBIT bits {round} 1"); 3])), [":0", ":1", ":1"]);
            assert_eq!(sorted(race(clients, [&format!("PFADD seen v{round}"); 3])), [":0", ":0", ":1"]);
            let own = [1, 2, 3].map(|client| client * RACES + round);
            assert_eq!(
                race(clients, own.map(|own| format!("SETBIT bits {own} 1; PFADD seen v{own}"))),
                [":1"; 3]
            );
        }
        assert_eq!(
            race(clients, ["BITCOUNT bits", "PFCOUNT seen"]),
            [0; 2].map(|_| format!(":{}", 4 * RACES))
        );
    });
}

#[test]
fn both_sides_of_a_partition_add_to_a_hyperloglog_and_every_reader_gets_the_union() {
    let network = Network::eventual();
    let mut sides = clients(&network);
    let keys = ["new", "old", "renamed", "expiring", "extended", "former_set", "former_number"];
    call(&mut sides[0], "PFADD old v0; SADD former_set x; INCR former_number; DEL former_set former_number");
    wait_replicated(&network, &keys);
    network.partition(&[0, 1]);
    for key in keys {
        assert_eq!(race(&mut sides, ["v1", "v2"].map(|element| format!("PFADD {key} {element}"))), [":1"; 2]);
    }
    assert_eq!(call(&mut sides[1], "PFCOUNT new"), ":1");
    network.heal();
    wait_replicated(&network, &keys);

    call(&mut sides[0], "PFADD expected v1 v2");
    let union = network.cluster.get(0, "/v1/kv/default/expected").body;
    for node in 0..4 {
        assert_eq!(network.cluster.get(node, "/v1/kv/default/new").body, union);
    }
    assert_eq!(race(&mut sides, ["GET new"; 2]), race(&mut sides, ["GET expected"; 2]));
    assert_eq!(race(&mut sides, ["PFCOUNT old"; 2]), [":3"; 2]);
    assert_eq!(race(&mut sides, ["PFCOUNT former_set", "PFCOUNT former_number"]), [":2"; 2]);
    assert_eq!(call(&mut sides[0], "RENAME renamed moved; PFCOUNT moved"), ":2");
    assert_eq!(call(&mut sides[0], "EXPIRE expiring 1000; PFCOUNT expiring"), ":2");
    assert_eq!(call(&mut sides[0], "PFADD extended v3"), ":1");
    assert_eq!(race(&mut sides, ["PFCOUNT expiring", "PFCOUNT extended"]), [":2", ":3"]);
}

#[test]
fn of_a_replacement_and_the_other_sides_change_the_later_one_holds() {
    let network = Network::eventual();
    let [mut left, mut right] = clients(&network);
    let keys = ["deleted", "replaced", "revived", "expiring", "bits"];
    call(&mut left, "PFADD deleted v0; PFADD replaced v0; PFADD revived v0; PFADD expiring v0");
    wait_replicated(&network, &keys);
    network.partition(&[0, 1]);
    call(
        &mut left,
        "PFADD deleted v1; PFADD replaced v1; DEL revived; EXPIRE expiring 1000; SETBIT bits 0 1",
    );
    call(&mut right, "DEL deleted; PFADD other v2; RENAME other replaced; PFADD replaced v3");
    call(&mut right, "PFADD revived v1; PFADD expiring v1; SETBIT bits 1 1");
    network.heal();
    wait_replicated(&network, &keys);

    assert_eq!(call(&mut left, "EXISTS deleted"), ":0");
    for key in ["replaced", "revived", "expiring"] {
        assert_eq!(call(&mut left, &format!("PFCOUNT {key}")), ":2", "{key}");
    }
    assert_eq!(call(&mut right, "EXPIRE expiring 5000 NX"), ":0");
    assert_eq!(call(&mut left, "BITFIELD_RO bits GET u2 0"), "[:1]");
}
