//! Tests the encoding of the messages between regions.

use crate::common::assert_golden;
use gramme_core::bucket::{BucketFact, BucketSettings};
use gramme_core::closed::Closed;
use gramme_core::collection::Kind;
use gramme_core::collection::fetch::Wanted;
use gramme_core::gossip::{Entry, Name};
use gramme_core::region::rules::Report;
use gramme_core::seen::SeenRow;
use gramme_core::{Clock, Dot, Frontier, Incarnation, Key, NodeId, PartitionId, RegionId, Seen, Stamp};
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, End, Ran, Run, Taken};
use gramme_wire::{
    Body, Failure, Generation, Greeting, Message, PartitionReport, PeerReply, PeerRequest, Pulled, Reason,
    RegionCall, RegionReply, RegionRequest, SurveyReport,
};

const DOT: Dot = Dot { incarnation: Incarnation(0xa1), n: 300 };
const PARTITION: PartitionId = PartitionId(9);

#[test]
fn every_message_between_regions_keeps_its_bytes_and_is_refused_if_truncated() {
    let message = |body| Message { correlation: 7, partition: PARTITION, remaining_us: 5, sent_ns: 6, body };
    assert_golden(
        "regions.txt",
        &Vec::from_iter(requests().into_iter().chain(replies()).map(|(name, body)| (name, message(body)))),
    );
}

fn requests() -> Vec<(&'static str, Body)> {
    let fact = BucketFact::new(BucketSettings::default_for("carts"), Stamp(5), NodeId(2));
    let buckets = vec![("carts".to_owned(), fact)];
    let entries = vec![(Name::User("ann".into()), Entry { stamp: Stamp(6), tie: 2, bytes: "user".into() })];
    let (regions, mut min) = (vec![RegionId(1), RegionId(2)], Clock::default());
    min.add_dot(DOT);
    let run = Box::new(Run { ..Run::pipeline(vec![Command::new(1, vec!["LPOP".into(), "jobs".into()])]) });
    let wanted = vec![Wanted { first: 1, count: 3, is_missing: true }];
    let set = SeenRow::from_ranges([(0, 3), (5, 8)]);
    let writes = gramme_core::Clock::from_intervals([DOT.into()]);
    let mut clock = writes.clone();
    clock.add(DOT.incarnation, 0, DOT.n + 1);
    let overwritten = gramme_wire::Overwritten { key: key(), clock, writes };
    let requests = [
        ("greet", RegionRequest::Greet { known: 77, description: Some("description".into()) }),
        ("settings", RegionRequest::Settings(gramme_wire::Versions { buckets, entries })),
        ("compare", RegionRequest::Compare { digests: vec![(PARTITION, 0), (PartitionId(11), 500)] }),
        (
            "push",
            RegionRequest::Push {
                records: vec![Pulled { key: key(), record: "record".into() }],
                sender_frontier: up_to(5),
                overwritten: vec![overwritten.clone()],
                deltas: Default::default(),
            },
        ),
        ("pull", RegionRequest::Pull { seen: seen() }),
        ("pull_more", RegionRequest::PullMore { session: 400, after: key() }),
        ("fetch", RegionRequest::Fetch { key: key(), state: 400, wanted }),
        ("verify", RegionRequest::Verify { frontier: up_to(400), siblings: vec![(key(), DOT)], root: None }),
        ("read", RegionRequest::Read { key: key(), min, needs_all_homes: true }),
        ("ends", RegionRequest::Ends),
        ("survey", RegionRequest::Survey { about: vec![DOT.incarnation], regions: regions.clone() }),
        ("freeze", RegionRequest::Freeze { incarnation: DOT.incarnation, set, regions }),
        ("run", RegionRequest::Run { id: 400, expires_ms: 1_760_000_000_000, run }),
        (
            "publish",
            RegionRequest::Publish { messages: vec![(Subject::ShardChannel, "news".into(), "text".into())] },
        ),
        ("is_filled", RegionRequest::IsFilled),
        ("overwritten", RegionRequest::Overwritten(vec![overwritten])),
    ];
    let call = |request| RegionCall {
        from: RegionId(1),
        to: RegionId(2),
        reply_to: "us-1:7402".to_owned(),
        request,
    };
    requests.map(|(name, request)| (name, PeerRequest::Region(Box::new(call(request))).into())).into()
}

fn replies() -> Vec<(&'static str, Body)> {
    let greeting = Greeting {
        known: 77,
        description: None,
        is_linked: true,
        settings: 400,
        time_ms: 9000,
        members_up: 3,
    };
    let homes = Report { all: up_to(5), any: up_to(8) };
    let reports = vec![PartitionReport {
        partition: PARTITION,
        digest: 500,
        homes,
        seen: seen(),
        frontier: up_to(4),
        behind: vec![RegionId(3)],
        closed: 6,
    }];
    let home = Some(Generation { number: 2, complete: true });
    let surveyed = SurveyReport {
        node: NodeId(3),
        home,
        live: Some(DOT.incarnation),
        seen: seen(),
        ends: Closed::new(),
    };
    let taken = Some(Taken { key: key(), kind: Kind::List, elements: vec![("1".into(), "job".into())] });
    let ran = Ran { unconfirmed: vec![(key(), DOT)], ..Ran::new(vec![Reply::Integer(1)], End::Complete) };
    let shared = Ran { is_shared: true, has_taken: true, ..ran.clone() };
    let replies = [
        ("greeted", RegionReply::Greeted(greeting)),
        (
            "compared",
            RegionReply::Compared {
                shards: 2,
                linked: vec![RegionId(1)],
                unanswered: vec![PartitionId(11)],
                reports,
            },
        ),
        ("pushed", RegionReply::Pushed { shards: 2, is_stored: true }),
        ("verified", RegionReply::Verified { lacking: vec![0, 200], tree: None }),
        ("ends_reply", RegionReply::Ends { ends: Closed::new() }),
        ("surveyed", RegionReply::Surveyed { reports: vec![surveyed] }),
        ("ran", RegionReply::Ran { taken, ran }),
    ];
    let refused =
        PeerReply::Refused { failure: Failure::maybe_applied(Reason::Region("why".to_owned())).into() };
    let replies = replies.map(|(name, reply)| (name, PeerReply::Region(Box::new(reply)).into()));
    let shared = RegionReply::Ran { taken: None, ran: shared };
    let later = [("refused", refused.into()), ("ran_shared", PeerReply::Region(Box::new(shared)).into())];
    replies.into_iter().chain(later).collect()
}

fn key() -> Key {
    Key::new("carts", b"ann").unwrap()
}

fn up_to(base: u64) -> Frontier {
    Frontier::from_bases([(DOT.incarnation, base)])
}

fn seen() -> Seen {
    let mut seen = Seen::default();
    seen.add(DOT);
    seen
}
