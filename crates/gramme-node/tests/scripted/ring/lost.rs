//! A node that was declared lost may still be running while the ring changes. The homes no longer wait for it before they
//! remove tombstones, so it must not take over their seen clocks: it would claim deletes that it never got.

use super::*;
use gramme_wire::Digest;

/// Returns a home that has adopted a layout in which another home is lost, and the lost node.
fn home_and_lost_node() -> (Harness, NodeId) {
    let (first, mut staged) = (first(), Staged::new());
    let lost = first.homes(PARTITION)[2];
    staged.stage(&first, lost, Change::Lost, Stamp::from_ms(1), NodeId(1)).expect("staged");
    let next = plan(&first, &staged).expect("a plan").chain()[0].clone();
    let harness = Harness::at_home();
    gossip(&harness, vec![chosen(&next).entry()]);
    harness.pass_ms(300);
    assert_eq!(own_progress(&harness).adopted, SECOND);
    harness.take_sent();
    (harness, lost)
}

fn reply_to(harness: &Harness, from: NodeId, request: PeerRequest) -> Option<&'static str> {
    harness.receive(from, 91, 500_000, request);
    harness.take_sent().iter().find(|sent| sent.correlation == 91).map(|sent| kind_of(&sent.body))
}

const GENERATION: Generation = Generation { number: 5, complete: true };

#[test]
fn a_lost_node_cannot_pull() {
    let (harness, lost) = home_and_lost_node();
    for full in [false, true] {
        let pull = || PeerRequest::Pull {
            generation: GENERATION,
            seen: Seen::default(),
            source: PullSource::Home,
            full,
            root: None,
        };
        assert_eq!(reply_to(&harness, harness.list[1], pull()), Some("pull reply"));
        assert_eq!(reply_to(&harness, lost, pull()), Some("refused"));
    }
}

#[test]
fn a_lost_node_does_not_learn_what_the_homes_have_seen() {
    let (harness, lost) = home_and_lost_node();
    let digests =
        vec![Digest { partition: PARTITION, awaits_handoff: false, generation: GENERATION, seen: u64::MAX }];
    let compare = || PeerRequest::Digests { digests: digests.clone() };
    assert_eq!(reply_to(&harness, harness.list[1], compare()), Some("digests reply"));
    assert_eq!(reply_to(&harness, lost, compare()), None);
}
