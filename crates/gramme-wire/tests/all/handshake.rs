//! The peer handshake. It succeeds if both nodes know the same cluster's secret and neither is decommissioned. Any other node gets a
//! refusal with the reason.
use crate::common::{golden, golden_names};
use bytes::{Bytes, BytesMut};
use gramme_core::context::Secret;
use gramme_core::secrets::Secrets;
use gramme_core::{ClusterId, LayoutHash, NodeId, StoreId};
use gramme_wire::hello::{
    Dialer, HELLO_BYTES_MAX, Handshake, HandshakeError, Hello, PROTOCOL, accept, check_hello,
};
use gramme_wire::{Frame, FrameReader, Kind, Refusal, WireError};
use proptest::prelude::*;
use std::collections::BTreeSet;

const SECRET: Secret = *b"sixteen secrets!";

/// A node that was removed.
const REMOVED: NodeId = NodeId(9);

fn decommissioned() -> BTreeSet<NodeId> {
    BTreeSet::from([REMOVED])
}

fn hello(node: u64) -> Hello {
    Hello {
        protocol_min: PROTOCOL,
        protocol_max: PROTOCOL,
        cluster: ClusterId(0xc1),
        node: NodeId(node),
        layout: LayoutHash(0x1a),
        store: StoreId(0x50 + node),
        shard: 1,
        shards: 2,
        boot: 0xb0 + node,
        http: format!("127.0.0.1:{}", 8000 + node),
        resp: String::new(),
        nonce: [node as u8; 16],
    }
}

fn one_frame(mut bytes: BytesMut) -> Frame {
    let frame = FrameReader::with_max(HELLO_BYTES_MAX).next(&mut bytes).unwrap().unwrap();
    assert!(bytes.is_empty());
    frame
}

fn capture(write: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut out = BytesMut::new();
    write(&mut out);
    out
}

fn dial(mine: Hello) -> (Dialer, Frame) {
    let mut out = BytesMut::new();
    let dialer = Dialer::start(mine, &mut out);
    (dialer, one_frame(out))
}

/// Both sides after Hello and Welcome.
fn meet(dialing: Hello, accepting: &Hello) -> Result<(Handshake, Handshake), HandshakeError> {
    let (dialer, first) = dial(dialing);
    let mut out = BytesMut::new();
    let accepted = accept(accepting, &first, &decommissioned(), &SECRET, &mut out)?;
    let dialed = dialer.take_welcome(&one_frame(out), &decommissioned(), &SECRET)?;
    Ok((dialed, accepted))
}

#[test]
fn two_nodes_meet_and_tell_what_they_remember() {
    let (mut dialed, mut accepted) = meet(hello(1), &hello(2)).unwrap();
    assert_eq!(dialed.peer, hello(2));
    assert_eq!(accepted.peer, hello(1));
    assert_eq!(dialed.protocol, PROTOCOL);

    let proof = one_frame(capture(|out| dialed.remember(Some(StoreId(0x77)), out)));
    assert_eq!(accepted.take_remembered(&proof), Ok(Some(StoreId(0x77))));
    let ready = one_frame(capture(|out| accepted.remember(None, out)));
    assert_eq!(dialed.take_remembered(&ready), Ok(None));
}

#[test]
fn the_handshake_keeps_its_bytes() {
    let (dialer, first) = dial(hello(1));
    let hello_bytes = capture(|out| {
        Dialer::start(hello(1), out);
    });
    let mut welcome = BytesMut::new();
    let accepted = accept(&hello(2), &first, &decommissioned(), &SECRET, &mut welcome).unwrap();
    let dialed = dialer.take_welcome(&one_frame(welcome.clone()), &decommissioned(), &SECRET).unwrap();
    let current = [
        ("hello".to_owned(), hello_bytes.to_vec()),
        ("welcome".to_owned(), welcome.to_vec()),
        ("proof".to_owned(), capture(|out| dialed.remember(Some(StoreId(0x52)), out)).to_vec()),
        ("ready".to_owned(), capture(|out| accepted.remember(None, out)).to_vec()),
    ];
    let committed = golden("handshake.txt", &current);
    let frame = |at: usize| one_frame(BytesMut::from(&committed[at].1[..]));
    let mut accepted =
        accept(&hello(2), &frame(0), &decommissioned(), &SECRET, &mut BytesMut::new()).unwrap();
    let mut dialed = dial(hello(1)).0.take_welcome(&frame(1), &decommissioned(), &SECRET).unwrap();
    assert_eq!(accepted.take_remembered(&frame(2)), Ok(Some(StoreId(0x52))));
    assert_eq!(dialed.take_remembered(&frame(3)), Ok(None));
}

/// A node must recognise such a peer before it migrates its data directory.
#[test]
fn the_hello_of_the_first_protocol_is_read_and_refused_for_its_protocol() {
    let bytes =
        data_encoding::HEXLOWER.decode(include_str!("../golden/hello-1.txt").trim().as_bytes()).unwrap();
    let first = one_frame(BytesMut::from(&bytes[..]));
    assert_eq!(Hello::parse_unverified(&first), Ok(Hello { protocol_min: 1, protocol_max: 1, ..hello(1) }));
    let refusal = accept(&hello(2), &first, &decommissioned(), &SECRET, &mut BytesMut::new()).unwrap_err();
    assert_eq!(refusal, HandshakeError::Refused(Refusal::Protocol { min: PROTOCOL, max: PROTOCOL }));
}

#[test]
fn refusals_of_the_first_release_are_understood_for_ever() {
    let named = |(number, refusal): (usize, &Refusal)| {
        (format!("refusal_{number}"), capture(|out| refusal.encode(out)).to_vec())
    };
    let current: Vec<_> = refusals().iter().enumerate().map(named).collect();
    for ((name, bytes), refusal) in golden_names("refusals.txt", &current).into_iter().zip(refusals()) {
        let frame = one_frame(BytesMut::from(&bytes[..]));
        let error = dial(hello(1)).0.take_welcome(&frame, &decommissioned(), &SECRET).unwrap_err();
        assert_eq!(error, HandshakeError::RefusedByPeer(refusal), "{name}");
    }
}

fn refusals() -> Vec<Refusal> {
    vec![
        Refusal::Unknown("a reason of the future: wait for it".to_owned()),
        Refusal::OtherCluster { mine: ClusterId(1), theirs: ClusterId(2) },
        Refusal::Yourself,
        Refusal::DuplicateIdentity(NodeId(4)),
        Refusal::Protocol { min: 7, max: 8 },
        Refusal::BadProof,
        Refusal::OtherNode { expected: NodeId(10), found: NodeId(11) },
        Refusal::Removed(NodeId(12)),
    ]
}

#[test]
fn a_stranger_is_told_why_it_is_refused() {
    let mine = hello(1);
    let cases: Vec<(&str, Hello, Refusal, &str)> = vec![
        (
            "of another cluster",
            Hello { cluster: ClusterId(0xc2), ..hello(2) },
            Refusal::OtherCluster { mine: ClusterId(0xc1), theirs: ClusterId(0xc2) },
            "the refusing node belongs to cluster 000000000000000000000000000000c1, the other to cluster 000000000000000000000000000000c2: check peer addresses and cluster files",
        ),
        (
            "removed for good",
            hello(REMOVED.0),
            Refusal::Removed(REMOVED),
            "node 0000000000000009 was removed from this cluster and cannot come back: give it an empty data directory and a new node.id, and have it ask to join",
        ),
        (
            "the same process",
            hello(1),
            Refusal::Yourself,
            "the node has called itself: check that each member has its own peer address",
        ),
        (
            "another process under the same id",
            Hello { boot: 1, ..hello(1) },
            Refusal::DuplicateIdentity(NodeId(1)),
            "two processes run as node 0000000000000001: stop one of them, and never copy a node's settings to another",
        ),
        (
            "of a later age",
            Hello { protocol_min: 3, protocol_max: 4, ..hello(2) },
            Refusal::Protocol { min: 2, max: 2 },
            "the refusing node speaks peer protocols 2 to 2, the other none of them: upgrade the older node, see docs/upgrade.md",
        ),
    ];
    for (who, theirs, refusal, message) in cases {
        assert_eq!(check_hello(&mine, &theirs, &decommissioned()), Err(refusal.clone()), "{who}");
        assert!(refusal.to_string().ends_with(message), "{who}: {refusal}");
        let Err(HandshakeError::Refused(sent)) = meet(theirs, &mine) else { panic!("{who} got through") };
        assert_eq!(sent, refusal);
    }
}

#[test]
fn a_node_that_no_layout_names_gets_in_and_so_does_one_with_another_layout() {
    for stranger in [hello(77), Hello { layout: LayoutHash(1), ..hello(2) }] {
        let (dialed, accepted) = meet(stranger.clone(), &hello(1)).unwrap();
        assert_eq!((accepted.peer, dialed.peer), (stranger, hello(1)));
    }
}

#[test]
fn a_removed_node_is_refused_by_its_peers_whether_it_calls_them_or_they_call_it() {
    let removed = HandshakeError::Refused(Refusal::Removed(REMOVED));
    assert_eq!(meet(hello(REMOVED.0), &hello(2)).unwrap_err(), removed);
    let (dialer, first) = dial(hello(1));
    let mut welcome = BytesMut::new();
    accept(&hello(REMOVED.0), &first, &BTreeSet::new(), &SECRET, &mut welcome).unwrap();
    assert_eq!(dialer.take_welcome(&one_frame(welcome), &decommissioned(), &SECRET).unwrap_err(), removed);
}

#[test]
fn neighbouring_releases_agree_on_the_newest_protocol_of_both() {
    let older = Hello { protocol_min: 1, protocol_max: 2, ..hello(1) };
    let newer = Hello { protocol_min: 2, protocol_max: 3, ..hello(2) };
    assert_eq!(check_hello(&older, &newer, &decommissioned()), Ok(2));
    assert_eq!(check_hello(&newer, &older, &decommissioned()), Ok(2));
}

#[test]
fn an_acceptor_without_the_secret_is_refused() {
    let (dialer, first) = dial(hello(1));
    let mut out = BytesMut::new();
    accept(&hello(2), &first, &decommissioned(), b"another secret!!", &mut out).unwrap();
    let error = dialer.take_welcome(&one_frame(out), &decommissioned(), &SECRET).unwrap_err();
    assert_eq!(error, HandshakeError::Refused(Refusal::BadProof));
}

#[test]
fn a_dialer_without_the_secret_is_refused() {
    let (_, first) = dial(hello(1));
    let mut accepted = accept(&hello(2), &first, &decommissioned(), &SECRET, &mut BytesMut::new()).unwrap();
    // The best that an impostor can do is a proof with a made-up secret.
    let made_up = b"another secret!!";
    let (dialer, first) = dial(hello(1));
    let mut welcome = BytesMut::new();
    accept(&hello(2), &first, &decommissioned(), made_up, &mut welcome).unwrap();
    let impostor = dialer.take_welcome(&one_frame(welcome), &decommissioned(), made_up).unwrap();
    let proof = one_frame(capture(|out| impostor.remember(None, out)));
    assert_eq!(accepted.take_remembered(&proof), Err(HandshakeError::Refused(Refusal::BadProof)));
}

/// Runs a whole handshake, and returns the secret on which both sides have agreed.
fn agreed_secret(dialing: Secrets, accepting: Secrets) -> Result<Secret, HandshakeError> {
    let ((dialer, first), mut welcome) = (dial(hello(1)), BytesMut::new());
    let mut accepted = accept(&hello(2), &first, &decommissioned(), accepting, &mut welcome)?;
    let mut dialed = dialer.take_welcome(&one_frame(welcome), &decommissioned(), dialing)?;
    accepted.take_remembered(&one_frame(capture(|out| dialed.remember(None, out))))?;
    dialed.take_remembered(&one_frame(capture(|out| accepted.remember(None, out))))?;
    assert_eq!(dialed.secret(), accepted.secret());
    Ok(dialed.secret())
}

const NEXT: Secret = *b"the next secret!";

#[test]
fn during_a_rotation_two_nodes_use_the_newest_secret_that_both_admit() {
    let before = Secrets::from(&SECRET);
    let during = before.begin_rotation(NEXT);
    let after = during.finish_rotation();
    for (one, other, expected) in [
        (before, during, Ok(SECRET)),
        (during, during, Ok(NEXT)),
        (during, after, Ok(NEXT)),
        (before, after, Err(Refusal::BadProof.into())),
    ] {
        assert_eq!(agreed_secret(one, other), expected);
        assert_eq!(agreed_secret(other, one), expected);
    }
}

#[test]
fn a_dialer_that_insists_on_the_previous_secret_is_refused() {
    let after = Secrets::from(&SECRET).begin_rotation(NEXT).finish_rotation();
    let mut accepted =
        accept(&hello(2), &dial(hello(1)).1, &decommissioned(), after, &mut BytesMut::new()).unwrap();
    let (outdated, _) = meet(hello(1), &hello(2)).unwrap();
    let proof = one_frame(capture(|out| outdated.remember(None, out)));
    assert_eq!(accepted.take_remembered(&proof), Err(Refusal::BadProof.into()));
}

#[test]
fn the_golden_welcome_of_a_rotation_is_accepted_with_either_secret() {
    let (during, first) = (Secrets::from(&SECRET).begin_rotation(NEXT), dial(hello(1)).1);
    let welcome = capture(|out| _ = accept(&hello(2), &first, &decommissioned(), during, out));
    let committed = golden("handshake_rotation.txt", &[("welcome".to_owned(), welcome.to_vec())]);
    for secret in [SECRET, NEXT] {
        let frame = one_frame(BytesMut::from(&committed[0].1[..]));
        assert_eq!(
            dial(hello(1)).0.take_welcome(&frame, &decommissioned(), &secret).unwrap().secret(),
            secret
        );
    }
}

#[test]
fn a_proof_of_one_connection_is_worth_nothing_on_another() {
    let (earlier, _) = meet(hello(1), &hello(2)).unwrap();
    let (_, mut later) = meet(hello(1), &Hello { nonce: [99; 16], ..hello(2) }).unwrap();
    let replayed = one_frame(capture(|out| earlier.remember(None, out)));
    assert_eq!(later.take_remembered(&replayed), Err(HandshakeError::Refused(Refusal::BadProof)));
}

#[test]
fn a_proof_cannot_be_sent_back_to_its_maker() {
    let (_, mut accepted) = meet(hello(1), &hello(2)).unwrap();
    let mut ready = one_frame(capture(|out| accepted.remember(None, out)));
    ready.kind = Kind::Proof;
    assert_eq!(accepted.take_remembered(&ready), Err(HandshakeError::Refused(Refusal::BadProof)));
}

#[test]
fn an_altered_memory_is_noticed() {
    let (dialed, mut accepted) = meet(hello(1), &hello(2)).unwrap();
    let mut proof = one_frame(capture(|out| dialed.remember(Some(StoreId(5)), out)));
    let mut body = proof.body.to_vec();
    body[0] = 0;
    proof.body = body.into();
    assert_eq!(accepted.take_remembered(&proof), Err(HandshakeError::Refused(Refusal::BadProof)));
}

#[test]
fn facts_that_a_newer_release_appends_are_skipped_and_still_proved() {
    let (_, mut first) = dial(hello(1));
    first.body = [&first.body[..], b"and more"].concat().into();
    let accepted = accept(&hello(2), &first, &decommissioned(), &SECRET, &mut BytesMut::new()).unwrap();
    assert_eq!(accepted.peer, hello(1));
}

#[test]
fn a_word_out_of_turn_ends_the_handshake() {
    let (_, first) = dial(hello(1));
    let (dialer, _) = dial(hello(2));
    let error = dialer.take_welcome(&first, &decommissioned(), &SECRET).unwrap_err();
    assert_eq!(error, HandshakeError::Wire(WireError::Unexpected(Kind::Hello)));
}

proptest! {
    #[test]
    fn arbitrary_words_never_get_through(bytes in proptest::collection::vec(any::<u8>(), 0..300), pick in 0..4usize) {
        let kind = [Kind::Hello, Kind::Welcome, Kind::Proof, Kind::Ready][pick];
        let frame = Frame { kind, body: Bytes::from(bytes) };
        let (dialer, _) = dial(hello(1));
        prop_assert!(dialer.take_welcome(&frame, &decommissioned(), &SECRET).is_err());
        let (mut dialed, mut accepted) = meet(hello(1), &hello(2)).unwrap();
        prop_assert!(dialed.take_remembered(&frame).is_err());
        prop_assert!(accepted.take_remembered(&frame).is_err());
        prop_assert!(accept(&hello(2), &frame, &decommissioned(), &SECRET, &mut BytesMut::new()).is_err());
    }

    #[test]
    fn arbitrary_refusals_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
        let (dialer, _) = dial(hello(1));
        let frame = Frame { kind: Kind::Refusal, body: Bytes::from(bytes) };
        prop_assert!(dialer.take_welcome(&frame, &decommissioned(), &SECRET).is_err());
    }
}
