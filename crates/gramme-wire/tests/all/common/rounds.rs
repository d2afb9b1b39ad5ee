//! One message of every kind that rounds use.

mod failover;
mod ledgers;

pub(crate) use failover::one_of_each_for_failover;
pub(crate) use ledgers::{ledger_row, one_of_each_for_ledgers};

use super::each::seen_of;
use bytes::Bytes;
use gramme_core::Frontier;
use gramme_core::bucket::Level;
use gramme_core::codec::Mark;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_core::gossip::{Entry, Name};
use gramme_core::locks::{Address, Owner};
use gramme_core::notifications::Event;
use gramme_core::record::checksum;
use gramme_core::terms::Term;
use gramme_core::{
    Clock, Content, Context, Dot, Incarnation, Interval, Key, NodeId, PartitionId, RequestId, Sibling, Stamp,
};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{
    Change, Claim, Command, Commit, Deleted, DoorCopy, End, FirstAttempt, Grant, Granted, Latest, Lock, Ran,
    Read, Receipt, Recover, Refused, Run, Taken, TakeoverPolicy, Transact, Waits, Wanted, Watched,
};
use gramme_wire::{Body, Failure, Message, Op, PeerReply, PeerRequest, Put, Reason};
use gramme_wire::{Replicated, Topic, Versions};
use std::sync::Arc;

const STAMP: Stamp = Stamp(0x0123_4567_89ab_cdef);
const OWNER: Owner =
    Owner { age: Stamp(1 << 40), executor: Address { node: NodeId(2), shard: 1 }, round: 300, attempt: 3 };
const DOT: Dot = Dot { incarnation: Incarnation(0xa1), n: 300 };
const RECEIPT: Receipt = Receipt {
    partition: PartitionId(3),
    incarnation: DOT.incarnation,
    first: 7,
    last: 300,
    copies: 2,
    durable: 1,
};

/// Every variant, with every optional part present and absent: the golden file `rounds.txt`.
pub(crate) fn one_of_each_for_rounds() -> Vec<(String, Message)> {
    let (have, latest) =
        (Some(Mark { dot: DOT, checksum: 7 }), vec![Latest::Nothing, Latest::Write(DOT), Latest::Unknown]);
    let with_events = Put { events: Some([Event::Del, Event::Keymiss].into()), ..put(Op::add(1)) };
    let replicated = |name, after| Replicated {
        partition: PartitionId(9),
        key: key(name),
        record: "record".into(),
        sender_frontier: Frontier::from_bases([(DOT.incarnation, 5)]),
        buffered: false,
        after,
    };
    let records = vec![replicated("a", have), replicated("b", None)];
    let topics = vec![Topic::Bucket("b".into()), Topic::User("ada".into()), Topic::Notifications];
    let entries = vec![(Name::Notifications, Entry { stamp: STAMP, tie: 2, bytes: "12345678".into() })];
    let versions = Box::new(Versions { entries, ..Versions::default() });
    let others: [(_, Body); 17] = [
        ("merge_batch", PeerRequest::MergeBatch { layout_version: 3, records }.into()),
        ("stored", PeerReply::Stored { dot: DOT }.into()),
        ("confirm", PeerRequest::Confirm { incarnation: DOT.incarnation, first: 7, last: 300 }.into()),
        ("confirmed", PeerReply::Confirmed { is_durable: true }.into()),
        ("share", PeerRequest::Share { wanted: topics, versions: versions.clone() }.into()),
        ("shared", PeerReply::Shared(versions).into()),
        ("set_with_events", PeerRequest::Set { put: Box::new(with_events) }.into()),
        ("check", PeerRequest::Check { keys: vec![key("a"), key("b")] }.into()),
        ("checked", PeerReply::Checked { latest }.into()),
        ("last_used", PeerRequest::LastUsed { keys: vec![key("a"), key("b")] }.into()),
        ("last_used_reply", PeerReply::LastUsed { times_ms: vec![0, 1_760_000_000_000] }.into()),
        ("evict", PeerRequest::Evict { keys: vec![key("a")], cutoff_ms: 1_760_000_000_000 }.into()),
        ("evicted", PeerReply::Evicted.into()),
        ("read_primary", PeerRequest::ReadPrimary { key: key("a"), have, base: Some(9) }.into()),
        ("read_primary_bare", PeerRequest::ReadPrimary { key: key("a"), have: None, base: None }.into()),
        ("set", PeerRequest::Set { put: Box::new(put(Op::Set("apples".into()))) }.into()),
        (
            "refused_locked",
            PeerReply::Refused { failure: Failure::not_applied(Reason::Locked).into() }.into(),
        ),
    ];
    let transacts = about_runs().into_iter().chain(about_locks()).chain(about_commits());
    let transacts = transacts.map(|(name, transact)| (name, message(transact)));
    let others = others.map(|(name, body)| (name, with_head(body)));
    transacts.chain(others).map(|(name, message)| (name.to_owned(), message)).collect()
}

/// Returns the first `Commit` of a round with these changes.
pub(crate) fn commit(ops: impl IntoIterator<Item = Op>) -> Message {
    message(Transact::Commit(commit_of(ops.into_iter().map(put))))
}

/// Returns the `Ran` of a run with these replies.
pub(crate) fn ran(replies: Vec<Reply>) -> Message {
    message(ended(replies, End::Complete))
}

fn about_runs() -> Vec<(&'static str, Transact)> {
    let get = Command::new(0, vec!["GET".into(), "a".into()]);
    let script = Command {
        script: Some("return 1".into()),
        declared_only: true,
        may_publish: false,
        query_replies: vec![("a*".into(), Reply::values(["a".into()]))],
        ..Command::new(15, vec!["EVALSHA".into(), "e0e1".into(), "0".into()])
    };
    let watched = vec![
        Watched { key: key("a"), has_value: true, tag: Some(u64::MAX) },
        Watched { key: key("b"), has_value: false, tag: None },
    ];
    let multi = Run {
        r: Some(Level::One),
        w: Some(Level::All),
        seed: 77,
        buffer_bytes_max: 1000,
        replied_bytes: 200,
        explain: true,
        ..Run::multi(vec![get.clone(), script], watched)
    };
    let blocking = Run { buffer_bytes_max: 1000, is_blocking: true, ..Run::pipeline(vec![get]) };
    let taken = Taken { key: key("a"), kind: Kind::List, elements: vec![("1".into(), "job".into())] };
    let claims =
        vec![Claim { id: 5, ticket: 6, taken: Some(taken) }, Claim { id: 7, ticket: 8, taken: None }];
    let slow = Ran {
        waits: Some(Waits { queue_us: 1, lock_us: 300, run_us: 3, disk_us: 4, peer_us: 5 }),
        deleted: vec![Deleted { key: key("a"), command: "DEL".into() }],
        ..Ran::new(vec![Reply::Integer(1)], End::Complete)
    };
    let explained = Ran {
        unconfirmed: Vec::new(),
        steps: vec!["0 ms locked".into()],
        receipts: vec![RECEIPT],
        ..Ran::new(vec![Reply::Ok], End::Complete)
    };
    vec![
        (
            "run_multi",
            Transact::Run {
                id: 5,
                queue: Some(key("jobs:")),
                run: Arc::new(multi),
                door_copy: DoorCopy::UNKNOWN,
                first_attempt: FirstAttempt::NONE,
            },
        ),
        (
            "run_blocking",
            Transact::Run {
                id: 5,
                queue: None,
                run: Arc::new(blocking),
                door_copy: DoorCopy::UNKNOWN,
                first_attempt: FirstAttempt::NONE,
            },
        ),
        ("claim", Transact::Claim { round: 300, claims }),
        ("claimed", Transact::Claimed { round: 300, tickets: vec![(6, true), (8, false)] }),
        ("ran_each_reply", ended(one_of_each_reply(), End::Complete)),
        ("ran_explained", Transact::Ran { id: 5, ticket: 6, result: Ok(explained) }),
        ("ran_aborted", ended(Vec::new(), End::Aborted)),
        ("ran_paused", ended(vec![Reply::Ok], End::Paused)),
        ("ran_needs_scripts", ended(Vec::new(), End::NeedsScripts)),
        ("ran_needs_query", ended(Vec::new(), End::NeedsQuery(2, "a*".into()))),
        ("ran_slowly", Transact::Ran { id: 5, ticket: 6, result: Ok(slow) }),
        ("ran_failed", Transact::Ran { id: 5, ticket: 6, result: Err(failure()) }),
    ]
}

fn one_of_each_reply() -> Vec<Reply> {
    let pairs = || vec![(Reply::Value("a".into()), Reply::Double(1.5))];
    vec![
        Reply::Ok,
        Reply::Null,
        Reply::NoArray,
        Reply::Integer(-3),
        Reply::Boolean(true),
        Reply::Double(f64::NEG_INFINITY),
        Reply::Status("QUEUED".into()),
        Reply::Value(Bytes::from_static(b"\0\xff")),
        Reply::Text("text".into()),
        Reply::Verbatim("two\nlines".into()),
        Reply::Array(vec![Reply::Integer(i64::MIN), Reply::Array(vec![Reply::Integer(i64::MAX)])]),
        Reply::Set(vec![Reply::Integer(1)]),
        Reply::Push(vec![Reply::Null]),
        Reply::Several(vec![Reply::Ok, Reply::Ok]),
        Reply::Map(pairs()),
        Reply::Pairs(pairs()),
        Reply::ByKey(pairs()),
        Reply::Error("ERR syntax error".into()),
        Reply::Unsupported("no such option".into()),
        Reply::Failed(failure()),
        Reply::VerbatimWithFormat("mkd:*text*".into()),
        Reply::BigNumber("12345678901234567890123".into()),
    ]
}

fn about_locks() -> Vec<(&'static str, Transact)> {
    let wanted = [("a", Read::Nothing, None), ("b", Read::Presence, None), ("c", Read::Value, Some(9))];
    let keys = wanted
        .map(|(name, read, base)| Wanted {
            partition: PartitionId(9),
            key: key(name),
            read,
            base,
            latest: Latest::Nothing,
        })
        .into();
    let shared = Lock {
        owner: OWNER,
        exclusive: false,
        is_slow: true,
        insist: TakeoverPolicy::No,
        r: None,
        w: None,
        bytes_max: 1000,
        keys,
        returned_doors: Vec::new(),
    };
    let (r, w) = (Some(Level::Quorum), Some(Level::All));
    let exclusive = Lock { exclusive: true, insist: TakeoverPolicy::IfFit, r, w, ..shared.clone() };
    let content = Content::Value("apples".into());
    let value = Sibling {
        dot: DOT,
        checksum: checksum(&content),
        content,
        stamp: STAMP,
        request: RequestId(7),
        author: NodeId(2),
        ttl_ms: 5000,
        content_type: Bytes::new(),
        meta: Vec::new(),
    };
    let empty = Grant {
        read: Read::Presence,
        value: None,
        changes: Bytes::new(),
        tag: None,
        clock: Clock::new(),
        refusal: None,
        id: None,
        lacks_majority: false,
    };
    let full = Grant {
        read: Read::Value,
        value: Some(value),
        changes: "encoded changes".into(),
        tag: Some(0x7a6),
        clock: clock(),
        refusal: None,
        id: None,
        lacks_majority: false,
    };
    let refusing = |refused, reason| Grant {
        refusal: Some(Box::new((refused, reason))),
        lacks_majority: true,
        ..empty.clone()
    };
    let grants = vec![
        (key("a"), Ok(full)),
        (key("b"), Ok(refusing(Refused::All, Reason::Frozen))),
        (key("c"), Ok(refusing(Refused::Growth, Reason::OutOfMemory("full".into())))),
        (key("d"), Ok(refusing(Refused::Additions, Reason::Unavailable))),
        (key("e"), Err(failure())),
    ];
    let granted = Granted {
        owner: OWNER,
        clock: STAMP,
        now_ms: 2000,
        batch: 41,
        is_too_large: false,
        number: Some(70),
        grants,
    };
    let too_large = Granted { batch: 0, is_too_large: true, number: None, grants: Vec::new(), ..granted };
    vec![
        ("lock_shared", Transact::Lock(shared)),
        ("lock_exclusive", Transact::Lock(exclusive)),
        ("granted", Transact::Granted(granted)),
        ("granted_too_large", Transact::Granted(too_large)),
        ("blocked", Transact::Blocked { owner: OWNER, keys: vec![key("a")] }),
        ("moved", Transact::Moved { owner: OWNER, keys: vec![key("a")], to: Some(NodeId(3)) }),
        ("moved_to_next", Transact::Moved { owner: OWNER, keys: vec![key("a")], to: None }),
        ("wound", Transact::Wound { owner: OWNER }),
        ("inquire", Transact::Inquire { owner: OWNER }),
        ("release", Transact::Release { owner: OWNER }),
    ]
}

fn about_commits() -> Vec<(&'static str, Transact)> {
    let list = vec![Edit { name: "name".into(), to: EditOp::Value("ann".into()) }];
    // Each of these puts ends with other optional fields.
    let puts = [
        put(Op::Set("apples".into())),
        put(Op::Delete { collection: None }),
        put(Op::SetTtl { stamp: STAMP, value: "apples".into() }),
        put(Op::Add { by: -3, named: false, sets_ttl: true, expected_sum: Some(39) }),
        Put { ttl_ms: Some(5000), expires_ms: Some(2_000_000_000_000), ..put(Op::Set("pears".into())) },
        put(Op::edit(Edits { kind: Kind::Hash, clears: true, list })),
    ];
    let again = Commit { again: Some(TakeoverPolicy::Always), is_last: false, batch: 41, ..commit_of([]) };
    let (partition, term) = (PartitionId(258), Term { number: 4, node: NodeId(3), layout: 2 });
    let recover = Recover { terms: vec![(partition, term)], lost: vec![NodeId(1)], waits_for_lost: true };
    let terms = vec![(partition, term, Some(seen_of([(0xa1, (0, 7))]))), (PartitionId(0), term, None)];
    let results = vec![(key("a"), Ok(RECEIPT)), (key("b"), Err(failure()))];
    vec![
        ("commit", Transact::Commit(commit_of(puts))),
        ("commit_again", Transact::Commit(again)),
        ("committed", Transact::Committed { owner: OWNER, results }),
        ("recover", Transact::Recover(recover)),
        ("recovered", Transact::Recovered { clock: STAMP, terms }),
        ("busy", Transact::Busy { ms: 1500 }),
    ]
}

fn commit_of(puts: impl IntoIterator<Item = Put>) -> Commit {
    let primary = Address { node: NodeId(3), shard: 0 };
    let changes = puts.into_iter().zip([true, false].into_iter().cycle());
    Commit {
        owner: OWNER,
        stamp: STAMP,
        now_ms: 2000,
        changes: changes
            .map(|(put, needs_majority)| {
                Arc::new(Change { partition: PartitionId(9), put, primary, needs_majority, id: None })
            })
            .collect(),
        again: None,
        is_last: true,
        batch: 0,
    }
}

fn ended(replies: Vec<Reply>, end: End) -> Transact {
    Transact::Ran { id: 5, ticket: 6, result: Ok(Ran::new(replies, end)) }
}

fn put(op: Op) -> Put {
    let context = Some(Context { clock: clock(), ..Context::blind() });
    Put { context, ..Put::with_op(key("a"), op, RequestId(7)) }
}

fn clock() -> Clock {
    Clock::from_intervals([Interval { incarnation: DOT.incarnation, lo: 0, hi: DOT.n }])
}

fn key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).unwrap()
}

fn failure() -> Box<Failure> {
    Box::new(Failure::maybe_applied(Reason::Unavailable))
}

fn message(transact: Transact) -> Message {
    with_head(PeerRequest::Transact { shard: 1, message: Box::new(transact) }.into())
}

fn with_head(body: Body) -> Message {
    Message { correlation: 9, partition: PartitionId(258), remaining_us: 1_000_000, sent_ns: 12_345, body }
}
