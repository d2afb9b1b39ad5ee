//! One message of every kind.

use bytes::Bytes;
use gramme_core::bucket::{BucketFact, BucketSettings, Level, Mode};
use gramme_core::closed::{Closed, End};
use gramme_core::codec::Mark;
use gramme_core::collection::fetch::Wanted;
use gramme_core::collection::{Edit, EditOp, Edits, Expected, Kind};
use gramme_core::gossip::user::{Grant, Right, Scope, User};
use gramme_core::gossip::{self, Line, Name, NodeFact, PARTS};
use gramme_core::paxos::{Accepted, Ballot, Decree, Proposal, Reply, Request, Settled, Vote};
use gramme_core::record::Spent;
use gramme_core::seen::SeenRow;
use gramme_core::{
    Clock, Context, Dot, Frontier, Incarnation, Interval, Key, LayoutHash, NodeId, Outcome, PartitionId,
    RequestId, Seen, Stamp,
};
use gramme_wire::{
    Acks, Body, Compared, Difference, Digest, Done, Entry, Expect, Failure, Generation, Message, Op,
    PeerReply, PeerRequest, PullPage, PullSource, Pulled, Put, Reason, Reconcile, Remembered, TimeReport,
    TreeRoot,
};

/// Returns the messages in the golden files: one of every variant, with each optional field both present and absent.
pub(crate) fn one_of_each() -> Vec<(String, Message)> {
    let key = Key::new("carts", b"alice\0\xff").unwrap();
    let other_key = Key::new("carts", b"bob").unwrap();
    let record = Bytes::from_static(b"an encoded record");
    let context = Context {
        clock: Clock::from_intervals([
            Interval { incarnation: Incarnation(0xa1), lo: 0, hi: 7 },
            Interval { incarnation: Incarnation(0xb2), lo: 299, hi: 300 },
        ]),
        preferred: Some(NodeId(3)),
        requests: vec![Spent {
            request: RequestId(77),
            checksum: 88,
            stamp: Stamp(99),
            sequence: 0,
            was_read: true,
        }],
    };
    let put = Put {
        key: key.clone(),
        op: Op::Set(Bytes::from_static(b"apples")),
        content_type: Bytes::from_static(b"text/plain"),
        meta: vec![(Bytes::from_static(b"colour"), Bytes::from_static(b"red"))],
        ttl_ms: Some(60_000),
        expires_ms: None,
        context: Some(context.clone()),
        w: Some(Level::Quorum),
        pw: 1,
        request: RequestId(0x0123_4567_89ab_cdef_0011_2233_4455_6677),
        retry: true,
        buffered: Some(true),
        expect: Some(Expect::Tag(0x7a6)),
        explain: true,
        events: None,
        ignores_quota: false,
    };
    let bare_put = Put {
        op: Op::Delete { collection: None },
        content_type: Bytes::new(),
        meta: Vec::new(),
        ttl_ms: None,
        context: None,
        w: None,
        pw: 0,
        retry: false,
        buffered: None,
        expect: None,
        explain: false,
        ..put.clone()
    };
    let extension = Put { op: Op::Expire { stamp: Stamp(0x0123_4567_89ab_cdef) }, ..bare_put.clone() };
    let done = Done {
        dot: Dot::new(Incarnation(0xa1), 8),
        context: Context { preferred: None, ..context },
        acks: Acks { homes: 2, fallbacks: 1 },
        buffered: true,
        siblings: 4,
        coordinator: NodeId(2),
        explain: vec!["0 ms asked 1, 2, 3".to_owned(), "2 ms 2 answered".to_owned()],
        number: None,
        lacks_majority: false,
        regions: 0,
    };
    let edited = Put { op: Op::Delete { collection: Some(Kind::Hash) }, ..bare_put.clone() };
    let timed = Put { ttl_ms: Some(5000), expires_ms: Some(2_000_000_000_000), ..bare_put.clone() };
    let addition = Put { op: Op::add(-3), ..bare_put.clone() };
    let added = Done { number: Some(39), ..done.clone() };
    let failure = |reason| {
        Box::new(Failure {
            reason,
            outcome: Outcome::MaybeApplied,
            acks: Acks { homes: 1, fallbacks: 0 },
            needed: 2,
            explain: vec!["1000 ms gave up".to_owned()],
        })
    };
    let fact = |mode| {
        BucketFact::new(
            BucketSettings { mode, ttl_ms: 5000, ..BucketSettings::default_for("x") },
            Stamp(1 << 40),
            NodeId(9),
        )
    };
    let frontier = Frontier::from_bases([(Incarnation(0xa1), 7), (Incarnation(0xb2), 300)]);
    let seen = seen_of([(0xa1, (0, 7)), (0xa1, (9, 300)), (0xb2, (3, 4))]);
    let generation = Generation { number: 0x1234_5678, complete: true };
    let unproven = Generation { number: 0x1234_5679, complete: false };
    let pulled = Pulled { key: key.clone(), record: record.clone() };
    let mark = Mark { dot: Dot::new(Incarnation(0xa1), 300), checksum: 0x1234_5678 };
    let bodies = [
        ("read", Body::Request(PeerRequest::read(key.clone()))),
        (
            "read_reply",
            Body::Reply(PeerReply::Read {
                complete: true,
                record: Some(record.clone()),
                frontier: frontier.clone(),
            }),
        ),
        (
            "read_reply_nothing",
            Body::Reply(PeerReply::Read { complete: false, record: None, frontier: Frontier::none() }),
        ),
        ("merge", Body::Request(PeerRequest::merge(key.clone(), record.clone(), None, frontier.clone()))),
        (
            "merge_hint",
            Body::Request(PeerRequest::Merge {
                key: key.clone(),
                record: record.clone(),
                hint_for: Some(NodeId(5)),
                sender_frontier: Frontier::none(),
                buffered: true,
                layout_version: 0,
                after: None,
                changes: Bytes::new(),
            }),
        ),
        ("merge_reply", Body::Reply(PeerReply::Merge)),
        ("forward", Body::Request(PeerRequest::Forward { put: Box::new(put) })),
        ("forward_bare", Body::Request(PeerRequest::Forward { put: Box::new(bare_put) })),
        ("forward_reply", Body::Reply(PeerReply::Forward { result: Ok(Box::new(done)) })),
        (
            "forward_reply_failed",
            Body::Reply(PeerReply::Forward { result: Err(failure(Reason::Unavailable)) }),
        ),
        (
            "list",
            Body::Request(PeerRequest::List {
                bucket: "carts".to_owned(),
                prefix: Bytes::from_static(b"al"),
                after: Some(Bytes::from_static(b"alice")),
                keys_max: 100,
                values: true,
            }),
        ),
        (
            "list_reply",
            Body::Reply(PeerReply::List {
                complete: true,
                entries: vec![
                    Entry { key: Bytes::from_static(b"bob"), record: record.clone() },
                    Entry { key: Bytes::from_static(b"carol"), record },
                ],
                more: true,
                frontier: frontier.clone(),
                stored_keys: None,
            }),
        ),
        (
            "copy",
            Body::Request(PeerRequest::Copy {
                after: Some(Bytes::from_static(b"\x05cartsalice")),
                keys_max: 512,
            }),
        ),
        (
            "copy_reply",
            Body::Reply(PeerReply::Copy {
                complete: true,
                entries: vec![Entry {
                    key: Bytes::from_static(b"\x05cartsbob"),
                    record: Bytes::from_static(b"an encoded record"),
                }],
                more: false,
                frontier: frontier.clone(),
                seen: 0x5ee,
                caches: Default::default(),
            }),
        ),
        ("ping", Body::Request(PeerRequest::Ping)),
        ("buckets_digest", Body::Request(PeerRequest::BucketsDigest { digest: 0xfeed })),
        (
            "buckets",
            Body::Request(PeerRequest::Buckets {
                facts: vec![
                    ("carts".to_owned(), fact(Mode::Siblings)),
                    ("flags".to_owned(), fact(Mode::Lww)),
                ],
                reply: true,
            }),
        ),
        ("refused_stale", Body::Reply(PeerReply::Refused { failure: failure(Reason::Stale) })),
        ("refused_overloaded", Body::Reply(PeerReply::Refused { failure: failure(Reason::Overloaded) })),
        ("refused_frozen", Body::Reply(PeerReply::Refused { failure: failure(Reason::Frozen) })),
        ("refused_too_late", Body::Reply(PeerReply::Refused { failure: failure(Reason::TooLate) })),
        (
            "refused_too_many_siblings",
            Body::Reply(PeerReply::Refused { failure: failure(Reason::TooManySiblings(100)) }),
        ),
        (
            "refused_context_required",
            Body::Reply(PeerReply::Refused { failure: failure(Reason::ContextRequired) }),
        ),
        (
            "refused_value_too_large",
            Body::Reply(PeerReply::Refused {
                failure: failure(Reason::ValueTooLarge { bytes: 1 << 24, max: 1 << 20 }),
            }),
        ),
        (
            "refused_disk",
            Body::Reply(PeerReply::Refused { failure: failure(Reason::Disk("no space left".to_owned())) }),
        ),
        (
            "refused_invalid",
            Body::Reply(PeerReply::Refused { failure: failure(Reason::Invalid("w=4, but N=3".to_owned())) }),
        ),
        ("refused_unsuitable", Body::Reply(PeerReply::Refused { failure: failure(Reason::WrongNode) })),
        ("refused_unexpected", Body::Reply(PeerReply::Refused { failure: failure(Reason::ConditionFailed) })),
        (
            "digests",
            Body::Request(PeerRequest::Digests {
                digests: vec![
                    Digest {
                        partition: PartitionId(7),
                        awaits_handoff: false,
                        generation,
                        seen: 0xfeed_beef,
                    },
                    Digest {
                        partition: PartitionId(300),
                        awaits_handoff: false,
                        generation: unproven,
                        seen: 1,
                    },
                ],
            }),
        ),
        (
            "digests_reply",
            Body::Reply(PeerReply::Digests {
                compared: vec![
                    Compared {
                        partition: PartitionId(7),
                        awaits_handoff: false,
                        generation,
                        difference: None,
                    },
                    Compared {
                        partition: PartitionId(8),
                        awaits_handoff: false,
                        generation: unproven,
                        difference: Some(Difference { seen: seen.clone(), closed: 0, remembered: None }),
                    },
                    Compared {
                        partition: PartitionId(300),
                        awaits_handoff: false,
                        generation,
                        difference: Some(Difference {
                            seen: Seen::new(),
                            closed: 0xc105,
                            remembered: Some(Remembered { generation: 0x99, bases: frontier.clone() }),
                        }),
                    },
                ],
            }),
        ),
        (
            "pull",
            Body::Request(PeerRequest::Pull {
                generation,
                seen: seen.clone(),
                source: PullSource::Home,
                full: false,
                root: None,
            }),
        ),
        (
            "pull_full_hints",
            Body::Request(PeerRequest::Pull {
                generation: unproven,
                seen: Seen::new(),
                source: PullSource::Hints,
                full: true,
                root: None,
            }),
        ),
        ("pull_more", Body::Request(PeerRequest::PullMore { session: 0x5e55, after: key.clone() })),
        (
            "pull_reply_first",
            Body::Reply(PeerReply::Pull(PullPage {
                session: 0x5e55,
                pulled: vec![pulled.clone(), pulled],
                next: Some(key),
                sender_seen: Some(Box::new(seen.clone())),
                frontier: frontier.clone(),
                generation,
                unreadable: 0,
                purge: None,
                is_sender_idle: false,
                has_same_root: false,
            })),
        ),
        (
            "pull_reply_last",
            Body::Reply(PeerReply::Pull(PullPage {
                session: 0x5e55,
                pulled: Vec::new(),
                next: None,
                sender_seen: None,
                frontier: Frontier::none(),
                generation: unproven,
                unreadable: 2,
                purge: None,
                is_sender_idle: false,
                has_same_root: false,
            })),
        ),
        ("refused_hints_full", Body::Reply(PeerReply::Refused { failure: failure(Reason::HintsFull) })),
        (
            "tree_roots",
            Body::Request(PeerRequest::TreeRoots {
                reply: true,
                roots: vec![
                    TreeRoot { partition: PartitionId(3), root: 0 },
                    TreeRoot { partition: PartitionId(255), root: 0xdead << 100 },
                ],
            }),
        ),
        ("tree_nodes", Body::Request(PeerRequest::TreeNodes { level: 1, nodes: vec![0, 15] })),
        ("tree_nodes_reply", Body::Reply(PeerReply::TreeNodes { depth: 2, hashes: (0..16).collect() })),
        (
            "tree_keys",
            Body::Request(PeerRequest::TreeKeys {
                depth: 2,
                leaves: vec![7, 255],
                after: Some(other_key.clone()),
            }),
        ),
        (
            "tree_keys_reply",
            Body::Reply(PeerReply::TreeKeys { keys: vec![(other_key, 5)], next: None, unreadable: 1 }),
        ),
        ("audit_done", Body::Request(PeerRequest::AuditDone)),
        ("offer", Body::Request(PeerRequest::Offer { seen: seen.clone(), former_home: false })),
        ("offer_reply", Body::Reply(PeerReply::Offer { covered: true })),
        ("refused_void", Body::Reply(PeerReply::Refused { failure: failure(Reason::Void) })),
        (
            "survey",
            Body::Request(PeerRequest::Survey {
                about: vec![Incarnation(0xa1), Incarnation(0xb2)],
                layout_version: 0,
            }),
        ),
        (
            "survey_reply",
            Body::Reply(PeerReply::Survey {
                home: Some(generation),
                live: Some(Incarnation(0xcc)),
                seen: seen.clone(),
                ends: closed_of([(0xa1, false, (0, 7)), (0xd4, true, (1, 2))]),
            }),
        ),
        (
            "survey_reply_nothing",
            Body::Reply(PeerReply::Survey { home: None, live: None, seen: Seen::new(), ends: Closed::new() }),
        ),
        (
            "freeze",
            Body::Request(PeerRequest::Freeze {
                incarnation: Incarnation(0xa1),
                set: SeenRow::from_ranges([(0, 7), (9, 300)]),
                layout_version: 0,
            }),
        ),
        (
            "freeze_reply",
            Body::Reply(PeerReply::Freeze { frozen: true, seen: SeenRow::from_ranges([(0, 7)]) }),
        ),
        ("ends", Body::Request(PeerRequest::Ends { ends: closed_of([(0xd4, true, (1, 2))]) })),
        ("refused_damaged", Body::Reply(PeerReply::Refused { failure: failure(Reason::Damaged) })),
        (
            "refused_out_of_memory",
            Body::Reply(PeerReply::Refused { failure: failure(Reason::OutOfMemory("full".into())) }),
        ),
        ("reconcile_digest", Body::Request(PeerRequest::Reconcile(Reconcile::Digest { digest: 0xfeed }))),
        (
            "reconcile_sums",
            Body::Request(PeerRequest::Reconcile(Reconcile::Sums { sums: Box::new([7; PARTS]) })),
        ),
        (
            "reconcile_listing",
            Body::Request(PeerRequest::Reconcile(Reconcile::Listing {
                parts: 0x8001,
                lines: vec![Line { name: 0xa1, stamp: Stamp(5 << 16), check: 0xc4ec }],
            })),
        ),
        (
            "reconcile_entries",
            Body::Request(PeerRequest::Reconcile(Reconcile::Entries(gossip::Difference {
                send: vec![
                    node_fact(3),
                    known(Name::Staged(Bytes::from_static(b"join 3"))),
                    known(Name::Layout(Decree { lineage: 0, version: 2 }, LayoutHash(0x1a))),
                ],
                want: vec![0xa1, 0xb2],
            }))),
        ),
        ("offer_left", Body::Request(PeerRequest::Offer { seen: seen.clone(), former_home: true })),
        (
            "pull_left",
            Body::Request(PeerRequest::Pull {
                generation,
                seen: seen.clone(),
                source: PullSource::FormerHome,
                full: false,
                root: None,
            }),
        ),
        ("refused_stale_layout", Body::Reply(PeerReply::Refused { failure: failure(Reason::StaleLayout) })),
        ("paxos_prepare", Body::Request(PeerRequest::Paxos(Box::new(prepare())))),
        ("paxos_accept", Body::Request(PeerRequest::Paxos(Box::new(accept())))),
        ("paxos_promise", paxos_reply(Vote::Promise(None))),
        ("paxos_promise_accepted", paxos_reply(Vote::Promise(Some(accepted())))),
        ("paxos_accepted", paxos_reply(Vote::Accepted)),
        ("paxos_outbid", paxos_reply(Vote::Outbid(ballot()))),
        ("paxos_settled", paxos_reply(Vote::Settled(settled()))),
        ("paxos_behind", paxos_reply(Vote::Behind(settled()))),
        ("paxos_other_parent", paxos_reply(Vote::OtherParent(settled()))),
        (
            "merge_fenced",
            Body::Request(PeerRequest::Merge {
                key: Key::new("b", b"k").unwrap(),
                record: Bytes::from_static(b"record"),
                hint_for: None,
                sender_frontier: Frontier::none(),
                buffered: false,
                layout_version: 1 << 48 | 5,
                after: None,
                changes: Bytes::new(),
            }),
        ),
        (
            "reconcile_progress",
            Body::Request(PeerRequest::Reconcile(Reconcile::Entries(gossip::Difference {
                send: vec![known(Name::Progress(NodeId(3)))],
                want: Vec::new(),
            }))),
        ),
        (
            "pong_with_the_time",
            Body::Reply(PeerReply::Ping { time: TimeReport { wall_ms: 1 << 40, agreed_ms: Some(3 << 39) } }),
        ),
        ("forward_extends", Body::Request(PeerRequest::Forward { put: Box::new(extension) })),
        (
            "reconcile_users",
            Body::Request(PeerRequest::Reconcile(Reconcile::Entries(gossip::Difference {
                send: vec![
                    User::entry("ada", Some(&user()), Stamp(9), NodeId(3)),
                    User::entry("bob", None, Stamp(9), NodeId(3)),
                ],
                want: Vec::new(),
            }))),
        ),
        (
            "read_have",
            Body::Request(PeerRequest::Read {
                key: Key::new("b", b"k").unwrap(),
                have: Some(mark),
                base: None,
            }),
        ),
        ("same", Body::Reply(PeerReply::Same)),
        (
            "merge_after",
            Body::Request(PeerRequest::Merge {
                key: Key::new("b", b"k").unwrap(),
                record: Bytes::from_static(b"record"),
                hint_for: None,
                sender_frontier: Frontier::none(),
                buffered: false,
                layout_version: 1 << 48 | 5,
                after: Some(mark),
                changes: Default::default(),
            }),
        ),
        ("forward_adds", Body::Request(PeerRequest::Forward { put: Box::new(addition.clone()) })),
        ("forward_added", Body::Reply(PeerReply::Forward { result: Ok(Box::new(added)) })),
        (
            "forward_adds_named",
            Body::Request(PeerRequest::Forward {
                put: Box::new(Put {
                    op: Op::Add { by: -3, named: true, sets_ttl: false, expected_sum: None },
                    ..addition
                }),
            }),
        ),
        ("forward_edits", Body::Request(PeerRequest::Forward { put: Box::new(edited.clone()) })),
        ("unknown", Body::Reply(PeerReply::Unknown)),
        (
            "changed",
            Body::Reply(PeerReply::Changed {
                record: Bytes::from_static(b"record"),
                changes: Bytes::from_static(b"changes"),
                frontier: Frontier::none(),
            }),
        ),
        (
            "read_base",
            Body::Request(PeerRequest::Read { key: Key::new("b", b"k").unwrap(), have: None, base: Some(7) }),
        ),
        (
            "merge_changes",
            Body::Request(PeerRequest::Merge {
                key: Key::new("b", b"k").unwrap(),
                record: Bytes::from_static(b"record"),
                hint_for: None,
                sender_frontier: Frontier::none(),
                buffered: false,
                layout_version: 0,
                after: Some(mark),
                changes: Bytes::from_static(b"changes"),
            }),
        ),
        ("watch", Body::Request(PeerRequest::Watch { key: Key::new("b", b"k").unwrap(), tag: 7 })),
        ("watched", Body::Reply(PeerReply::Watched { tag: 7 })),
        ("forward_expires", Body::Request(PeerRequest::Forward { put: Box::new(timed) })),
        (
            "fetch",
            Body::Request(PeerRequest::Fetch {
                key: Key::new("b", b"k").unwrap(),
                state: 7,
                wanted: vec![Wanted { first: 300, count: 16, is_missing: true }],
            }),
        ),
        ("fetch_reply", Body::Reply(PeerReply::Fetch { page: Bytes::from_static(b"page") })),
        (
            "forward_expects_elements",
            Body::Request(PeerRequest::Forward {
                put: Box::new(Put {
                    expect: Some(Expect::Elements(Expected { checksum: 7, index: Some(-1) })),
                    ..edited
                }),
            }),
        ),
    ];
    bodies.into_iter().map(named_message).collect()
}

/// Returns a forwarded put for each form of each operation.
pub(crate) fn one_of_each_op() -> Vec<(String, Message)> {
    let stamp = Stamp(0x0123_4567_89ab_cdef);
    let list = vec![
        Edit { name: "name".into(), to: EditOp::Value("ann".into()) },
        Edit { name: "city".into(), to: EditOp::Remove },
    ];
    let edits = Edits { kind: Kind::Hash, clears: false, list };
    let sum = Edit { name: "visits".into(), to: EditOp::Sum(-3) };
    let ttl = Edit { name: "code".into(), to: EditOp::Expire(2_000_000_000_000) };
    let put = |op| Put::with_op(Key::new("carts", b"alice").unwrap(), op, RequestId(7));
    let until = |op| Put { ttl_ms: Some(5000), expires_ms: Some(2_000_000_000_000), ..put(op) };
    let expect = Some(Expect::Elements(Expected { checksum: 7, index: Some(-1) }));
    let puts = [
        ("set", put(Op::Set("apples".into()))),
        ("set_until", until(Op::Set("apples".into()))),
        ("delete", put(Op::Delete { collection: None })),
        ("delete_collection", put(Op::Delete { collection: Some(Kind::Hash) })),
        ("set_ttl", put(Op::SetTtl { stamp, value: "apples".into() })),
        ("set_ttl_until", until(Op::SetTtl { stamp, value: "apples".into() })),
        ("expire", put(Op::Expire { stamp })),
        ("add", put(Op::add(-3))),
        ("add_named", put(Op::Add { by: -3, named: true, sets_ttl: false, expected_sum: None })),
        ("add_until", until(Op::Add { by: -3, named: false, sets_ttl: true, expected_sum: Some(39) })),
        ("edit", put(Op::edit(edits.clone()))),
        ("edit_if_unchanged", Put { expect, ..put(Op::edit(edits.clone())) }),
        (
            "edit_until",
            until(Op::Edit { edits: Edits { clears: true, list: vec![sum], ..edits }, sets_ttl: true }),
        ),
        ("edit_field_ttl", put(Op::edit(Edits { list: vec![ttl], ..edits }))),
        ("add_registers", until(Op::AddRegisters("HYLL".into()))),
        ("set_beyond_quota", Put { ignores_quota: true, ..put(Op::Set("apples".into())) }),
    ];
    let forward = |(name, put)| (name, Body::Request(PeerRequest::Forward { put: Box::new(put) }));
    puts.into_iter().map(forward).map(named_message).collect()
}

fn named_message((name, body): (&str, Body)) -> (String, Message) {
    let message = Message {
        correlation: 0x0100_0000_0000_002a,
        partition: PartitionId(0x1234),
        remaining_us: 950_000,
        sent_ns: 123_456_789_012,
        body,
    };
    (name.to_owned(), message)
}

fn user() -> User {
    let grant = |right, scope| Grant { right, scope };
    User {
        is_off: false,
        tokens: [[0xab; 32]].into(),
        grants: [
            grant(Right::Read, Scope::Bucket("carts".to_owned())),
            grant(Right::Write, Scope::Keys("carts".to_owned(), Bytes::from_static(b"u"))),
            grant(Right::Metrics, Scope::Everything),
        ]
        .into(),
    }
}

fn node_fact(node: u64) -> (Name, gossip::Entry) {
    let fact = NodeFact {
        name: "ada".to_owned(),
        address: "ada.example:7402".to_owned(),
        http: "ada.example:7400".to_owned(),
        zone: "north".to_owned(),
        release: "0.1.0".to_owned(),
    };
    fact.entry(NodeId(node), Stamp(9 << 16), 0x11fe)
}

fn known(name: Name) -> (Name, gossip::Entry) {
    (name, gossip::Entry { stamp: Stamp(0), tie: 4, bytes: Bytes::from_static(b"said") })
}

pub(super) fn decree() -> Decree {
    Decree { lineage: 1, version: 300 }
}

pub(super) fn ballot() -> Ballot {
    Ballot { round: 7, node: NodeId(0xa1), attempt: 0x0123_4567 }
}

pub(super) fn settled() -> Settled {
    Settled { decree: decree(), hash: LayoutHash(0xabc) }
}

pub(super) fn accepted() -> Accepted {
    let proposal = Proposal { hash: LayoutHash(0xdef), bytes: Bytes::from_static(b"a layout") };
    Accepted { ballot: ballot(), proposal }
}

pub(super) fn prepare() -> Request {
    Request::Prepare { decree: decree(), parent: LayoutHash(0xabc), ballot: ballot() }
}

pub(super) fn accept() -> Request {
    let Accepted { ballot, proposal } = accepted();
    Request::Accept { decree: decree(), parent: LayoutHash(0xabc), ballot, proposal }
}

pub(super) fn paxos_reply(says: Vote) -> Body {
    Body::Reply(PeerReply::Paxos(Box::new(Reply { decree: decree(), ballot: ballot(), vote: says })))
}

/// Builds the table of dead incarnations. Each tuple is an incarnation's id, whether it is closed (or only frozen), and the range of its
/// valid writes.
pub(super) fn closed_of(ends: impl IntoIterator<Item = (u64, bool, (u64, u64))>) -> Closed {
    let mut all = Closed::new();
    for (incarnation, closed, run) in ends {
        all.set(Incarnation(incarnation), End { closed, set: SeenRow::from_ranges([run]) });
    }
    all
}

pub(crate) fn seen_of(runs: impl IntoIterator<Item = (u64, (u64, u64))>) -> Seen {
    let mut seen = Seen::new();
    for (incarnation, (lo, hi)) in runs {
        let incarnation = Incarnation(incarnation);
        let mut row = seen.row(incarnation).cloned().unwrap_or_default();
        row.add(lo, hi);
        seen.set_row(incarnation, row);
    }
    seen
}
