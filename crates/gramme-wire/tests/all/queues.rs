//! Tests the encoding of the messages about capacity, and about the elements of blocking pops.

use crate::common::{assert_golden, body_of};
use gramme_core::collection::Kind;
use gramme_core::{Frontier, Key, NodeId, PartitionId, RegionId};
use gramme_wire::transact::{
    CacheRoom, Capacity, ClaimReply, DeliveryMessage, End, Ran, Run, Shortage, Taken, Transact,
};
use gramme_wire::{Body, Message, PeerReply, PeerRequest, RegionCall, RegionReply, RegionRequest, peer};

fn message(body: impl Into<Body>) -> Message {
    Message { correlation: 7, partition: PartitionId(3), remaining_us: 1000, sent_ns: 9, body: body.into() }
}

fn between_members() -> Vec<(&'static str, Message)> {
    let (key, boot, door) = (Key::new("default", b"jobs").unwrap(), u64::MAX, NodeId(2));
    let copies =
        vec![(300, Taken { key: key.clone(), kind: Kind::List, elements: vec![("1".into(), "job".into())] })];
    let capacity = |shortage| {
        let caches = match shortage {
            Shortage::MemoryFull => CacheRoom::Behind,
            Shortage::MemoryCritical => CacheRoom::Full,
            _ => CacheRoom::Enough,
        };
        Transact::Capacity(Capacity { collection_bytes_max: 1 << 20, shortage, caches })
    };
    let claimed = Transact::Claimed { round: 5, tickets: vec![(6, true)] };
    let transacts = [
        ("no_shortage", capacity(Shortage::None)),
        ("memory_full", capacity(Shortage::MemoryFull)),
        ("memory_critical", capacity(Shortage::MemoryCritical)),
        ("disk_full", capacity(Shortage::DiskFull)),
        ("memory_exhausted", capacity(Shortage::MemoryExhausted)),
        ("keep", DeliveryMessage::Keep { boot, copies: copies.clone(), claimed: None }.into()),
        (
            "keep_claimed",
            DeliveryMessage::Keep { boot, copies, claimed: Some(ClaimReply(Box::new(claimed))) }.into(),
        ),
        ("acknowledged", DeliveryMessage::Acknowledged { boot, number: 300 }.into()),
        ("discard", DeliveryMessage::Discard { boot, number: 300 }.into()),
        ("inquire", DeliveryMessage::Inquire { boot }.into()),
        ("needed", DeliveryMessage::Needed { boot, below: 301, numbers: vec![4, 300] }.into()),
        ("restarted", DeliveryMessage::Restarted { boot }.into()),
    ];
    let (record, sender_frontier, changes) = ("record".into(), Frontier::none(), "changes".into());
    let merge = PeerRequest::MergeCommitted {
        key,
        record,
        hint_for: Some(door),
        sender_frontier,
        layout_version: 3,
        changes,
    };
    let requests = transacts
        .map(|(name, transact)| (name, PeerRequest::Transact { shard: 1, message: Box::new(transact) }));
    requests
        .into_iter()
        .chain([("merge_committed", merge)])
        .map(|(name, request)| (name, message(request)))
        .collect()
}

fn between_regions() -> [(&'static str, Message); 3] {
    let call = |request| {
        message(PeerRequest::Region(Box::new(RegionCall {
            from: RegionId(1),
            to: RegionId(2),
            reply_to: "a:1".into(),
            request,
        })))
    };
    let run = Box::new(Run::pipeline(Vec::new()));
    let ran = RegionReply::Ran { taken: None, ran: Ran::new(Vec::new(), End::Complete) };
    [
        ("region_run", call(RegionRequest::Run { id: 400, expires_ms: 5, run })),
        ("region_ran", message(PeerReply::Region(Box::new(ran)))),
        ("region_received", call(RegionRequest::Received { id: 400 })),
    ]
}

#[test]
fn every_message_about_queues_keeps_its_bytes() {
    assert_golden("queues.txt", &Vec::from_iter(between_members().into_iter().chain(between_regions())));
}

#[test]
fn nested_deliveries_are_refused() {
    let claimed = Some(ClaimReply(Box::new(DeliveryMessage::Inquire { boot: 1 }.into())));
    let keep = DeliveryMessage::Keep { boot: 1, copies: Vec::new(), claimed };
    let nested = message(PeerRequest::Transact { shard: 0, message: Box::new(keep.into()) });
    assert!(peer::decode(body_of(&nested)).is_err());
}
