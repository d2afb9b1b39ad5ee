//! One message of every kind that failover needs.

use super::*;
use gramme_wire::transact::{ChangeId, Proposal, Vote, Voter};
use gramme_wire::{Relay, Relayed};

/// The golden file `failover.txt`.
pub(crate) fn one_of_each_for_failover() -> Vec<(String, Message)> {
    let id = Some(ChangeId { dot: DOT, base: 7, previous: 1, may_compact: true });
    let mut commit = commit_of([put(Op::add(1))]);
    Arc::make_mut(&mut commit.changes[0]).id = id;
    let grant = Grant {
        read: Read::Value,
        value: None,
        changes: Bytes::new(),
        tag: None,
        clock: clock(),
        refusal: None,
        id,
        lacks_majority: false,
    };
    let granted = Granted {
        owner: OWNER,
        clock: STAMP,
        now_ms: 2000,
        batch: 0,
        is_too_large: false,
        number: None,
        grants: vec![(key("a"), Ok(grant))],
    };
    let voters = [(1, true), (3, false)]
        .map(|(node, is_door)| Voter { address: Address { node: NodeId(node), shard: 1 }, is_door })
        .into();
    let proposal = Arc::new(Proposal {
        commit: commit.clone(),
        transaction: None,
        voters,
        unsynced_reads: vec![(key("b"), clock())],
        publishers: vec![6],
    });
    let runs =
        vec![(Claim { id: 5, ticket: 6, taken: None }, Ran::new(vec![Reply::Integer(1)], End::Complete))];
    let terms = || vec![(PartitionId(258), Term { number: 4, node: NodeId(3), layout: 2 })];
    let relay = |content| {
        with_head(
            PeerRequest::Relay(Box::new(Relay { from: NodeId(1), shard: 2, to: NodeId(3), content })).into(),
        )
    };
    let Transact::Lock(lock) = about_locks().remove(0).1 else { unreachable!() };
    let run = Arc::new(Run::pipeline(vec![Command::new(0, vec!["INCR".into(), "a".into()])]));
    let door_copy = DoorCopy(Latest::Write(DOT));
    let all = [
        ("relay_message", relay(Relayed::Message(with_head(PeerRequest::Ping.into())))),
        ("relay_probe", relay(Relayed::Probe { is_suspicious: true })),
        ("relay_echo", relay(Relayed::Echo { boot: 77 })),
        ("relay_unreachable", relay(Relayed::Unreachable)),
        (
            "fenced",
            with_head(
                PeerReply::Fenced { shard: 1, terms: terms(), reply: Box::new(PeerReply::Merge) }.into(),
            ),
        ),
        ("deposed", message(Transact::Deposed { terms: terms() })),
        ("resigned", message(Transact::Resigned { terms: terms() })),
        ("slow_disk", message(Transact::SlowDisk { sync_ms: 600 })),
        ("abandon", message(Transact::Abandon { owner: OWNER })),
        ("propose", message(Transact::Propose { proposal, runs })),
        ("poll", message(Transact::Poll { poll: 9, owner: OWNER, wanted: Vote::Commit, is_door: true })),
        ("voted", message(Transact::Voted { poll: 9, vote: Vote::Abort, memory_ms: 5000 })),
        ("granted_with_id", message(Transact::Granted(granted))),
        ("commit_with_id", message(Transact::Commit(commit))),
        ("lock_with_doors", message(Transact::Lock(Lock { returned_doors: vec![(NodeId(4), 70)], ..lock }))),
        (
            "run_with_door_copy",
            message(Transact::Run {
                id: 5,
                queue: Some(key("a")),
                run,
                door_copy,
                first_attempt: FirstAttempt::NONE,
            }),
        ),
        ("orphaned", message(Transact::Orphaned { owners: vec![OWNER] })),
        ("recall", message(Transact::Recall { poll: 9, request: RequestId::for_blind_set(7) })),
        ("recalled", message(Transact::Recalled { poll: 9, is_overwritten: true, memory_ms: 5000 })),
    ];
    all.map(|(name, message)| (name.to_owned(), message)).into()
}
