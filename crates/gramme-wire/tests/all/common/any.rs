//! Proptest strategies for random messages.

use super::each::{accept, accepted, closed_of, paxos_reply, prepare, seen_of};
use bytes::Bytes;
use gramme_core::bucket::{BucketFact, BucketSettings, Level, Mode};
use gramme_core::closed::Closed;
use gramme_core::codec::Mark;
use gramme_core::collection::fetch::Wanted;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_core::gossip::{self, Line, Name, PARTS};
use gramme_core::limits::STAGED_KEY_BYTES_MAX;
use gramme_core::notifications::Event;
use gramme_core::paxos::{Decree, Vote};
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
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

/// Any message.
pub(crate) fn message() -> impl Strategy<Value = Message> {
    (any::<u64>(), any::<u16>(), any::<u32>(), any::<u64>(), body()).prop_map(
        |(correlation, partition, remaining_us, sent_ns, body)| Message {
            correlation,
            partition: PartitionId(partition),
            remaining_us,
            sent_ns,
            body,
        },
    )
}

fn wanted() -> impl Strategy<Value = Wanted> {
    any::<(u32, u32, bool)>().prop_map(|(first, count, is_missing)| Wanted { first, count, is_missing })
}

fn pull_source() -> impl Strategy<Value = PullSource> {
    prop_oneof![Just(PullSource::Home), Just(PullSource::Hints), Just(PullSource::FormerHome)]
}

fn body() -> impl Strategy<Value = Body> {
    prop_oneof![
        (key(), option::of(mark()), option::of(any::<u64>()))
            .prop_map(|(key, have, base)| Body::Request(PeerRequest::Read { key, have, base })),
        (key(), any::<u64>(), vec(wanted(), 0..5))
            .prop_map(|(key, state, wanted)| Body::Request(PeerRequest::Fetch { key, state, wanted })),
        value().prop_map(|page| Body::Reply(PeerReply::Fetch { page })),
        Just(Body::Reply(PeerReply::Same)),
        Just(Body::Reply(PeerReply::Unknown)),
        (key(), any::<u64>()).prop_map(|(key, tag)| Body::Request(PeerRequest::Watch { key, tag })),
        any::<u64>().prop_map(|tag| Body::Reply(PeerReply::Watched { tag })),
        (value(), value(), frontier()).prop_map(|(record, changes, frontier)| Body::Reply(
            PeerReply::Changed { record, changes, frontier }
        )),
        (any::<bool>(), option::of(value()), frontier()).prop_map(
            |(complete, record, frontier)| Body::Reply(PeerReply::Read { complete, record, frontier })
        ),
        (key(), value(), option::of(node()), frontier(), any::<bool>(), any::<u64>(), option::of(mark()))
            .prop_map(|(key, record, hint_for, sender_frontier, buffered, layout_version, after)| {
                Body::Request(PeerRequest::Merge {
                    key,
                    hint_for,
                    sender_frontier,
                    buffered,
                    layout_version,
                    after,
                    changes: record.slice(..record.len() / 2),
                    record,
                })
            }),
        Just(Body::Reply(PeerReply::Merge)),
        Just(Body::Request(PeerRequest::Paxos(Box::new(prepare())))),
        Just(Body::Request(PeerRequest::Paxos(Box::new(accept())))),
        Just(paxos_reply(Vote::Promise(Some(accepted())))),
        put().prop_map(|put| Body::Request(PeerRequest::Forward { put: Box::new(put) })),
        done().prop_map(|done| Body::Reply(PeerReply::Forward { result: Ok(Box::new(done)) })),
        failure().prop_map(|failure| Body::Reply(PeerReply::Forward { result: Err(Box::new(failure)) })),
        ("[a-z]{1,9}", short(), option::of(short()), any::<u32>(), any::<bool>()).prop_map(
            |(bucket, prefix, after, keys_max, values)| Body::Request(PeerRequest::List {
                bucket,
                prefix,
                after,
                keys_max,
                values
            })
        ),
        (any::<bool>(), vec((short(), value()), 0..20), any::<bool>(), frontier()).prop_map(
            |(complete, entries, more, frontier)| {
                let entries = entries.into_iter().map(|(key, record)| Entry { key, record }).collect();
                Body::Reply(PeerReply::List { complete, entries, more, frontier, stored_keys: None })
            }
        ),
        (option::of(short()), any::<u32>())
            .prop_map(|(after, keys_max)| Body::Request(PeerRequest::Copy { after, keys_max })),
        (any::<bool>(), vec((short(), value()), 0..20), any::<bool>(), frontier(), any::<u64>()).prop_map(
            |(complete, entries, more, frontier, seen)| {
                let entries = entries.into_iter().map(|(key, record)| Entry { key, record }).collect();
                Body::Reply(PeerReply::Copy {
                    complete,
                    entries,
                    more,
                    frontier,
                    seen,
                    caches: Default::default(),
                })
            }
        ),
        (any::<bool>(), vec((any::<u16>(), any::<u128>()), 0..9)).prop_map(|(reply, roots)| {
            let root = |(p, root)| TreeRoot { partition: PartitionId(p), root };
            Body::Request(PeerRequest::TreeRoots { reply, roots: roots.into_iter().map(root).collect() })
        }),
        (any::<u8>(), vec(any::<u32>(), 0..9))
            .prop_map(|(level, nodes)| Body::Request(PeerRequest::TreeNodes { level, nodes })),
        (any::<u8>(), vec(any::<u128>(), 0..40))
            .prop_map(|(depth, hashes)| Body::Reply(PeerReply::TreeNodes { depth, hashes })),
        (any::<u8>(), vec(any::<u32>(), 0..9), option::of(key()))
            .prop_map(|(depth, leaves, after)| Body::Request(PeerRequest::TreeKeys { depth, leaves, after })),
        (vec((key(), any::<u128>()), 0..9), option::of(key()), any::<u32>())
            .prop_map(|(keys, next, unreadable)| Body::Reply(PeerReply::TreeKeys { keys, next, unreadable })),
        Just(Body::Request(PeerRequest::AuditDone)),
        Just(Body::Request(PeerRequest::Ping)),
        (1..u64::MAX, 1..u64::MAX).prop_map(|(wall_ms, agreed)| {
            Body::Reply(PeerReply::Ping { time: TimeReport { wall_ms, agreed_ms: Some(agreed) } })
        }),
        any::<u64>().prop_map(|digest| Body::Request(PeerRequest::BucketsDigest { digest })),
        (vec(("[a-z]{1,9}", fact()), 0..5), any::<bool>())
            .prop_map(|(facts, reply)| Body::Request(PeerRequest::Buckets { facts, reply })),
        failure().prop_map(|failure| Body::Reply(PeerReply::Refused { failure: Box::new(failure) })),
        exchange(),
        reconcile().prop_map(|step| Body::Request(PeerRequest::Reconcile(step))),
    ]
}

fn reconcile() -> impl Strategy<Value = Reconcile> {
    let line = (any::<u64>(), any::<u64>(), any::<u32>()).prop_map(|(name, stamp, check)| Line {
        name,
        stamp: Stamp(stamp),
        check,
    });
    let name = prop_oneof![
        (any::<u64>(), any::<u64>(), any::<u128>()).prop_map(|(lineage, version, hash)| {
            Name::Layout(Decree { lineage, version }, LayoutHash(hash))
        }),
        vec(any::<u8>(), 0..STAGED_KEY_BYTES_MAX).prop_map(|key| Name::Staged(key.into())),
        node().prop_map(Name::Node),
    ];
    let entry =
        (name, any::<u64>(), any::<u64>(), vec(any::<u8>(), 0..99)).prop_map(|(name, stamp, tie, bytes)| {
            (name, gossip::Entry { stamp: Stamp(stamp), tie, bytes: bytes.into() })
        });
    prop_oneof![
        any::<u64>().prop_map(|digest| Reconcile::Digest { digest }),
        any::<[u64; PARTS]>().prop_map(|sums| Reconcile::Sums { sums: Box::new(sums) }),
        (any::<u16>(), vec(line, 0..9)).prop_map(|(parts, lines)| Reconcile::Listing { parts, lines }),
        (vec(entry, 0..5), vec(any::<u64>(), 0..9))
            .prop_map(|(send, want)| Reconcile::Entries(gossip::Difference { send, want })),
    ]
}

fn exchange() -> impl Strategy<Value = Body> {
    let digest = (any::<(u16, bool, u64)>(), generation()).prop_map(
        |((partition, awaits_handoff, seen), generation)| Digest {
            partition: PartitionId(partition),
            generation,
            awaits_handoff,
            seen,
        },
    );
    let remembered =
        (any::<u64>(), frontier()).prop_map(|(generation, bases)| Remembered { generation, bases });
    let difference = (seen(), any::<u64>(), option::of(remembered))
        .prop_map(|(seen, closed, remembered)| Difference { seen, closed, remembered });
    let compared = (any::<(u16, bool)>(), generation(), option::of(difference)).prop_map(
        |((partition, awaits_handoff), generation, difference)| Compared {
            awaits_handoff,
            partition: PartitionId(partition),
            generation,
            difference,
        },
    );
    let page = (any::<u64>(), vec((key(), value()), 0..9), option::of(key()), option::of(seen()));
    prop_oneof![
        vec(digest, 0..20).prop_map(|digests| Body::Request(PeerRequest::Digests { digests })),
        vec(compared, 0..9).prop_map(|compared| Body::Reply(PeerReply::Digests { compared })),
        (generation(), seen(), pull_source(), any::<bool>()).prop_map(|(generation, seen, source, full)| {
            Body::Request(PeerRequest::Pull { generation, seen, source, full, root: None })
        }),
        (any::<u64>(), key())
            .prop_map(|(session, after)| Body::Request(PeerRequest::PullMore { session, after })),
        (page, frontier(), generation(), any::<u32>()).prop_map(
            |((session, pulled, next, sender_seen), frontier, generation, unreadable)| {
                let pulled = pulled.into_iter().map(|(key, record)| Pulled { key, record }).collect();
                let sender_seen = sender_seen.map(Box::new);
                Body::Reply(PeerReply::Pull(PullPage {
                    session,
                    pulled,
                    next,
                    sender_seen,
                    frontier,
                    generation,
                    unreadable,
                    purge: None,
                    is_sender_idle: false,
                    has_same_root: false,
                }))
            }
        ),
        vec(any::<u64>(), 0..9).prop_map(|about| Body::Request(PeerRequest::Survey {
            about: about.into_iter().map(Incarnation).collect(),
            layout_version: 0
        })),
        (option::of(generation()), option::of(any::<u64>()), seen(), closed()).prop_map(
            |(home, live, seen, ends)| Body::Reply(PeerReply::Survey {
                home,
                live: live.map(Incarnation),
                seen,
                ends
            })
        ),
        (any::<u64>(), row()).prop_map(|(incarnation, set)| Body::Request(PeerRequest::Freeze {
            incarnation: Incarnation(incarnation),
            set,
            layout_version: 0
        })),
        (any::<bool>(), row()).prop_map(|(frozen, seen)| Body::Reply(PeerReply::Freeze { frozen, seen })),
        closed().prop_map(|ends| Body::Request(PeerRequest::Ends { ends })),
    ]
}

fn row() -> impl Strategy<Value = SeenRow> {
    vec((0..1000u64, 1..20u64), 0..5)
        .prop_map(|runs| SeenRow::from_ranges(runs.into_iter().map(|(lo, len)| (lo, lo + len))))
}

fn generation() -> impl Strategy<Value = Generation> {
    (any::<u64>(), any::<bool>()).prop_map(|(number, complete)| Generation { number, complete })
}

fn seen() -> impl Strategy<Value = Seen> {
    vec((0..5u64, (0..1000u64, 1..20u64)), 0..9).prop_map(|runs| {
        seen_of(runs.into_iter().map(|(incarnation, (lo, len))| (incarnation, (lo, lo + len))))
    })
}

fn closed() -> impl Strategy<Value = Closed> {
    vec((any::<u64>(), any::<bool>(), (0..1u64 << 40, 1..99u64)), 0..5).prop_map(|ends| {
        closed_of(ends.into_iter().map(|(incarnation, closed, (lo, n))| (incarnation, closed, (lo, lo + n))))
    })
}

fn op() -> impl Strategy<Value = Op> {
    let stamp = || (1..u64::MAX).prop_map(Stamp);
    let to = prop_oneof![
        Just(EditOp::Remove),
        short().prop_map(EditOp::Value),
        any::<i64>().prop_map(EditOp::Sum),
        any::<u64>().prop_map(EditOp::Expire)
    ];
    let list = vec((short(), to).prop_map(|(name, to)| Edit { name, to }), 0..3);
    prop_oneof![
        value().prop_map(Op::Set),
        option::of(Just(Kind::List)).prop_map(|collection| Op::Delete { collection }),
        (stamp(), value()).prop_map(|(stamp, value)| Op::SetTtl { stamp, value }),
        stamp().prop_map(|stamp| Op::Expire { stamp }),
        any::<(i64, bool, bool, Option<i64>)>().prop_map(|(by, named, sets_ttl, expected_sum)| Op::Add {
            by,
            named,
            sets_ttl,
            expected_sum
        }),
        (list, any::<bool>(), any::<bool>()).prop_map(|(list, clears, sets_ttl)| Op::Edit {
            edits: Edits { kind: Kind::Set, clears, list },
            sets_ttl
        }),
    ]
}

fn put() -> impl Strategy<Value = Put> {
    (
        (key(), op(), short(), vec((short(), short()), 0..4), option::of(any::<u64>())),
        (
            option::of(context()),
            option::of(level()),
            any::<u8>(),
            any::<u128>(),
            any::<bool>(),
            any::<bool>(),
        ),
    )
        .prop_map(
            |((key, op, content_type, meta, ttl_ms), (context, w, pw, request, retry, explain))| Put {
                key,
                op,
                content_type,
                meta,
                ttl_ms,
                expires_ms: ttl_ms.filter(|&at| at % 2 == 1),
                context,
                w,
                pw,
                request: RequestId(request),
                retry,
                buffered: explain.then_some(retry),
                expect: retry.then_some(if explain { Expect::Absent } else { Expect::Tag(u64::from(pw)) }),
                explain,
                ignores_quota: false,
                events: Event::from_number(pw).map(|event| vec![event; usize::from(retry)].into()),
            },
        )
}

fn done() -> impl Strategy<Value = Done> {
    (any::<u64>(), any::<u64>(), context(), acks(), any::<u32>(), node(), lines()).prop_map(
        |(incarnation, n, context, acks, siblings, coordinator, explain)| Done {
            dot: Dot::new(Incarnation(incarnation), n),
            context,
            acks,
            buffered: n % 2 == 0,
            siblings,
            coordinator,
            explain,
            number: (n % 3 == 0).then_some(n as i64),
            lacks_majority: n % 5 == 0,
            regions: 0,
        },
    )
}

fn failure() -> impl Strategy<Value = Failure> {
    let reason = prop_oneof![
        Just(Reason::Unavailable),
        Just(Reason::Stale),
        Just(Reason::Overloaded),
        Just(Reason::Frozen),
        Just(Reason::TooLate),
        any::<u32>().prop_map(Reason::TooManySiblings),
        Just(Reason::ContextRequired),
        (any::<u64>(), any::<u64>()).prop_map(|(bytes, max)| Reason::ValueTooLarge { bytes, max }),
        ".{0,30}".prop_map(Reason::Disk),
        ".{0,30}".prop_map(Reason::OutOfMemory),
        ".{0,30}".prop_map(Reason::Quota),
        ".{0,30}".prop_map(Reason::Invalid),
        Just(Reason::WrongType),
        Just(Reason::WrongNode),
        Just(Reason::HintsFull),
        Just(Reason::NoMajority),
        Just(Reason::Minority),
        Just(Reason::Void),
        Just(Reason::StaleLayout),
        Just(Reason::Damaged),
        any::<u32>().prop_map(Reason::Unproven),
    ];
    let outcome = prop_oneof![Just(Outcome::NotApplied), Just(Outcome::MaybeApplied), Just(Outcome::Applied)];
    (reason, outcome, acks(), any::<u8>(), lines()).prop_map(|(reason, outcome, acks, needed, explain)| {
        Failure { reason, outcome, acks, needed, explain }
    })
}

fn fact() -> impl Strategy<Value = BucketFact> {
    let mode = prop_oneof![Just(Mode::Siblings), Just(Mode::Lww)];
    (level(), level(), mode, any::<u64>(), any::<bool>(), any::<u64>(), node()).prop_map(
        |(r, w, mode, ttl_ms, require_context, stamp, author)| {
            let (default, buffered) = (BucketSettings::default_for("x"), require_context);
            let settings = BucketSettings { r, w, mode, ttl_ms, require_context, buffered, ..default };
            BucketFact::new(settings, Stamp(stamp), author)
        },
    )
}

fn context() -> impl Strategy<Value = Context> {
    let interval = (any::<u64>(), 0..u64::MAX / 2, 1..1000u64).prop_map(|(incarnation, lo, len)| Interval {
        incarnation: Incarnation(incarnation),
        lo,
        hi: lo + len,
    });
    let spent = (any::<u128>(), any::<u64>(), any::<u64>()).prop_map(|(request, checksum, stamp)| Spent {
        request: RequestId(request),
        checksum,
        stamp: Stamp(stamp),
        sequence: 0,
        was_read: true,
    });
    (vec(interval, 0..6), option::of(node()), vec(spent, 0..4)).prop_map(
        |(intervals, preferred, requests)| Context {
            clock: Clock::from_intervals(intervals),
            preferred,
            requests,
        },
    )
}

fn key() -> impl Strategy<Value = Key> {
    ("[a-z][a-z0-9_.-]{0,20}", vec(any::<u8>(), 1..40))
        .prop_map(|(bucket, key)| Key::new(&bucket, &key).unwrap())
}

fn level() -> impl Strategy<Value = Level> {
    prop_oneof![Just(Level::One), Just(Level::Quorum), Just(Level::All), (1..=252u8).prop_map(Level::Count)]
}

fn acks() -> impl Strategy<Value = Acks> {
    (any::<u8>(), any::<u8>()).prop_map(|(homes, fallbacks)| Acks { homes, fallbacks })
}

fn lines() -> impl Strategy<Value = Vec<String>> {
    vec(".{0,20}", 0..4)
}

fn frontier() -> impl Strategy<Value = Frontier> {
    vec((any::<u64>(), any::<u64>()), 0..4)
        .prop_map(|bases| Frontier::from_bases(bases.into_iter().map(|(i, n)| (Incarnation(i), n))))
}

fn mark() -> impl Strategy<Value = Mark> {
    (any::<u64>(), 1..u64::MAX, any::<u32>())
        .prop_map(|(i, n, checksum)| Mark { dot: Dot::new(Incarnation(i), n), checksum })
}

fn node() -> impl Strategy<Value = NodeId> {
    any::<u64>().prop_map(NodeId)
}

fn short() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

/// Mostly small, and sometimes large enough to be shared rather than copied.
fn value() -> impl Strategy<Value = Bytes> {
    let large = (65_530..70_000usize, any::<u8>()).prop_map(|(len, byte)| Bytes::from(vec![byte; len]));
    prop_oneof![9 => vec(any::<u8>(), 0..300).prop_map(Bytes::from), 1 => large]
}
