//! Pub/sub frames: their bytes never change, and damaged ones are rejected or decode to another valid frame.

use crate::common::golden;
use bytes::{Buf, Bytes, BytesMut};
use gramme_core::{Dot, Incarnation, Key};
use gramme_damage::Samples;
use gramme_wire::pubsub::{ChangeCursor, KeyChange, PubSub, Subject};
use gramme_wire::{FrameReader, Outgoing, WireError};

fn one_of_each() -> Vec<(&'static str, PubSub)> {
    let (number, name) = (7, Bytes::from_static(b"news"));
    let cursor = ChangeCursor { epoch: 0xe0e1, position: 300 };
    let change =
        KeyChange { key: Key::new("default", b"cart").unwrap(), dot: Dot::new(Incarnation(0xa1), 5) };
    vec![
        (
            "publish",
            PubSub::Publish {
                number,
                subject: Subject::Channel,
                channel: name.clone(),
                message: Bytes::from_static(b"hello\0"),
            },
        ),
        ("received", PubSub::Received { number, clients: 300 }),
        (
            "count",
            PubSub::Count { number, subject: Subject::ShardChannel, names: vec![name.clone(), Bytes::new()] },
        ),
        ("list", PubSub::List { number, subject: Subject::Pattern, pattern: Bytes::from_static(b"n*") }),
        ("subscribed", PubSub::Subscribed { number, names: vec![(name.clone(), 2), (Bytes::new(), 0)] }),
        ("load_script", PubSub::LoadScript { number, flushed_ms: 300, source: "return 1".into() }),
        ("flush_scripts", PubSub::FlushScripts { number, flushed_ms: 300 }),
        (
            "find_scripts",
            PubSub::FindScripts { number, flushed_ms: 300, names: vec!["e0e1".into(), Bytes::new()] },
        ),
        ("scripts", PubSub::Scripts { number, sources: vec!["return 1".into()] }),
        ("compare_scripts", PubSub::CompareScripts { number, flushed_ms: 300, digest: 0xe0e1 }),
        ("watch_interests", PubSub::WatchInterests { number }),
        ("interests", PubSub::Interests { number, filter: Bytes::from_static(&[0, 0x81]) }),
        ("interests_applied", PubSub::InterestsApplied { number }),
        ("poll_changes", PubSub::PollChanges { number, after: cursor }),
        ("changes", PubSub::Changes { number, next: cursor, changes: vec![change] }),
        ("question", PubSub::Question { number, json: r#""Settings""#.into() }),
        ("answer", PubSub::Answer { number, json: "[]".into() }),
    ]
}

fn framed(frame: &PubSub) -> Vec<u8> {
    let mut out = Outgoing::new();
    frame.queue(&mut out).unwrap();
    out.copy_to_bytes(out.remaining()).to_vec()
}

#[test]
fn frames_for_redis_clients_open_for_ever() {
    let all = one_of_each();
    let current: Vec<_> = all.iter().map(|(name, frame)| ((*name).to_owned(), framed(frame))).collect();
    for ((name, bytes), (_, frame)) in golden("pubsub.txt", &current).into_iter().zip(&all) {
        let read = FrameReader::new().next(&mut BytesMut::from(&bytes[..])).unwrap().unwrap();
        assert_eq!(read.kind, gramme_wire::Kind::PubSub);
        assert_eq!(PubSub::decode(&read.body).as_ref(), Ok(frame), "{name}");
    }
}

#[test]
fn a_question_of_a_newer_release_costs_itself_alone() {
    let unknown = PubSub::decode(&Bytes::from_static(&[99, 0, 0, 0, 0, 0, 0, 0, 0])).unwrap_err();
    assert!(unknown.is_skippable(), "{unknown}");
    assert_eq!(PubSub::decode(&Bytes::from_static(&[1])), Err(WireError::Malformed));
}

#[test]
fn damaged_frames_for_redis_clients() {
    let valid: Vec<Vec<u8>> = one_of_each().iter().map(|(_, frame)| framed(frame)[16..].to_vec()).collect();
    Samples::new(&valid).damage(|input| {
        let Ok(frame) = PubSub::decode(&Bytes::copy_from_slice(input)) else { return false };
        let again = Bytes::from(framed(&frame)).slice(16..);
        assert_eq!(PubSub::decode(&again), Ok(frame), "what was read reads again");
        true
    });
}
