use super::*;
use crate::damaged::{reseal, samples};
use data_encoding::HEXLOWER;
use gramme_damage::Samples;
use gramme_storage::memory::MemoryEngine;

const ME: NodeId = NodeId(0xa1);
const B: NodeId = NodeId(0xb2);
const C: NodeId = NodeId(0xc3);
const D: NodeId = NodeId(0xd4);

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn disk() -> Store {
    Store::Memory(MemoryEngine::new())
}

async fn open(disk: &Store, node: NodeId) -> Identity {
    Identity::open(disk.clone(), node, [ME, B, C], BTreeSet::new()).await.unwrap()
}

#[test]
fn a_new_store_is_proven_once_every_other_member_has_met_it_and_stays_so() {
    run(async {
        let disk = disk();
        let mut me = open(&disk, ME).await;
        assert_eq!(me.state(), DataState::Unverified);
        assert_eq!(me.record_peer_report(B, None).await, Ok(None), "one of two is not enough");
        assert_eq!(me.record_peer_report(B, Some(me.store())).await, Ok(None), "nor is one of them twice");
        assert_eq!(me.record_peer_report(C, None).await, Ok(Some(DataState::Complete)));

        let again = open(&disk, ME).await;
        assert_eq!((again.state(), again.store()), (DataState::Complete, me.store()));
    });
}

#[test]
fn a_crash_before_the_proof_is_complete_starts_it_again() {
    run(async {
        let disk = disk();
        let store = open(&disk, ME).await.store();
        let mut again = open(&disk, ME).await;
        assert_eq!((again.store(), again.state()), (store, DataState::Unverified));
        again.record_peer_report(B, Some(store)).await.unwrap();
        assert_eq!(again.record_peer_report(C, Some(store)).await, Ok(Some(DataState::Complete)));
    });
}

#[test]
fn an_emptied_disk_is_recognised_whatever_others_forget() {
    run(async {
        let old = open(&disk(), ME).await.store();
        let emptied = disk();
        let mut me = open(&emptied, ME).await;
        assert_ne!(me.store(), old);
        me.record_peer_report(C, None).await.unwrap();
        assert_eq!(me.record_peer_report(B, Some(old)).await, Ok(Some(DataState::Refilling)));
        let mut again = open(&emptied, ME).await;
        for peer in [B, C] {
            again.record_peer_report(peer, None).await.unwrap();
        }
        assert_eq!(again.state(), DataState::Refilling, "whatever is said later, until it is refilled");
    });
}

#[test]
fn a_lost_store_is_complete_again_once_every_shard_is_refilled_and_hearing_of_the_old_one_changes_nothing() {
    run(async {
        let disk = disk();
        let mut me = open(&disk, ME).await;
        me.record_peer_report(B, Some(StoreId(7))).await.unwrap();
        assert_eq!(me.shard_is_refilled(0, 2).await, Ok(None));
        assert_eq!(me.shard_is_refilled(0, 2).await, Ok(None), "twice the same is still one");
        let mut me = open(&disk, ME).await;
        assert_eq!(me.state(), DataState::Refilling, "a crash before the last of them");
        assert_eq!(me.shard_is_refilled(1, 2).await, Ok(None));
        assert_eq!(me.shard_is_refilled(0, 2).await, Ok(Some(DataState::Complete)));
        let mut me = open(&disk, ME).await;
        assert_eq!(
            (me.state(), me.record_peer_report(B, Some(StoreId(7))).await),
            (DataState::Complete, Ok(None))
        );
        assert_eq!(
            me.record_peer_report(B, Some(StoreId(8))).await,
            Ok(Some(DataState::Refilling)),
            "one that it never heard of"
        );
        assert_eq!(me.shard_is_refilled(1, 2).await, Ok(None), "and all begins anew");
    });
}

#[test]
fn a_node_does_not_wait_for_one_that_was_removed() {
    run(async {
        let disk = disk();
        let mut me = open(&disk, ME).await;
        me.record_peer_report(B, None).await.unwrap();
        assert_eq!(me.update_members([ME, B, C, D], Hearsay::default()).await, Ok(None));
        assert_eq!(me.update_members([ME, B, D], Hearsay::default()).await, Ok(None), "D has not met it");
        assert_eq!(me.update_members([ME, B], Hearsay::default()).await, Ok(Some(DataState::Complete)));
        assert_eq!(open(&disk, ME).await.state(), DataState::Complete);
        assert_eq!(
            me.update_members([ME, B, D], Hearsay::default()).await,
            Ok(None),
            "a member that comes later has known no other store"
        );
        assert_eq!(me.state(), DataState::Complete);
    });
}

#[test]
fn a_node_that_asks_to_join_is_proven_by_the_members() {
    run(async {
        let mut joiner = open(&disk(), D).await;
        assert_eq!(joiner.record_peer_report(B, None).await, Ok(None));
        assert_eq!(joiner.update_members([B, C, D], Hearsay::default()).await, Ok(None));
        assert_eq!(joiner.record_peer_report(C, None).await, Ok(Some(DataState::Complete)));
    });
}

/// Builds a report that neither this node nor its `agreeing` peers have ever heard from the `unheard` members.
fn hearsay(unheard: &[NodeId], agreeing: &[NodeId]) -> Hearsay {
    let unheard = unheard.iter().map(|node| (*node, node.to_string())).collect();
    Hearsay { unheard, agreeing: agreeing.iter().copied().collect() }
}

#[test]
fn a_new_cluster_begins_without_a_machine_that_never_started() {
    run(async {
        let disk = disk();
        let mut me = open(&disk, ME).await;
        me.declare_new();
        assert_eq!(
            me.update_members([ME, B, C], hearsay(&[B, C], &[])).await,
            Ok(None),
            "one of three is no cluster"
        );
        me.record_peer_report(B, None).await.unwrap();
        assert_eq!(
            me.update_members([ME, B, C], hearsay(&[C], &[])).await,
            Ok(None),
            "B may have heard from C"
        );
        let state = me.update_members([ME, B, C], hearsay(&[C], &[B])).await;
        assert_eq!(state, Ok(Some(DataState::Complete)));
        assert_eq!(open(&disk, ME).await.state(), DataState::Complete);
        assert_eq!(me.record_peer_report(C, None).await, Ok(None), "it came late");
        assert_eq!(
            me.record_peer_report(C, Some(StoreId(7))).await,
            Ok(Some(DataState::Refilling)),
            "it had been there all along"
        );
    });
}

#[test]
fn a_node_that_may_have_lost_its_disk_waits_for_members_that_have_run() {
    run(async {
        let mut me = open(&disk(), ME).await;
        me.declare_new();
        me.record_peer_report(B, None).await.unwrap();
        assert_eq!(me.update_members([ME, B, C], hearsay(&[], &[B])).await, Ok(None), "B has heard from C");
        let mut me = open(&disk(), ME).await;
        me.declare_new();
        me.meet(C, StoreId(3)).await.unwrap();
        me.record_peer_report(B, None).await.unwrap();
        assert_eq!(me.update_members([ME, B, C], hearsay(&[C], &[B])).await, Ok(None), "it has met C itself");
        me.record_peer_report(C, Some(StoreId(7))).await.unwrap();
        assert_eq!(me.state(), DataState::Refilling);
    });
}

#[test]
fn empty_nodes_wait_for_all_members_unless_an_administrator_says_that_the_rest_have_no_data() {
    run(async {
        let mut me = Identity::open(disk(), ME, [ME, B, C], [ME, B, C, D].into()).await.unwrap();
        assert_eq!(
            me.bootstrap([ME, B, C], hearsay(&[B, C], &[])).await,
            Ok(None),
            "one of three is no cluster"
        );
        me.record_peer_report(B, None).await.unwrap();
        assert_eq!(me.update_members([ME, B, C], hearsay(&[C], &[B])).await, Ok(None), "C may have the data");
        assert_eq!(me.record_peer_report(C, None).await, Ok(None), "and so may D, which has joined later");
        assert_eq!(me.bootstrap([ME, B, C], Hearsay::default()).await, Ok(Some(DataState::Complete)));
    });
}

#[test]
fn half_of_the_members_do_not_begin_a_cluster() {
    run(async {
        let mut me = open(&disk(), ME).await;
        me.declare_new();
        me.record_peer_report(B, None).await.unwrap();
        assert_eq!(me.update_members([ME, B, C, D], hearsay(&[C, D], &[B])).await, Ok(None));
        me.record_peer_report(C, None).await.unwrap();
        let state = me.update_members([ME, B, C, D], hearsay(&[D], &[B, C])).await;
        assert_eq!(state, Ok(Some(DataState::Complete)));
    });
}

#[test]
fn a_lost_store_is_not_complete_because_members_went() {
    run(async {
        let mut me = open(&disk(), ME).await;
        me.record_peer_report(B, Some(StoreId(7))).await.unwrap();
        assert_eq!(
            (me.update_members([ME], Hearsay::default()).await, me.state()),
            (Ok(None), DataState::Refilling)
        );
    });
}

#[test]
fn whether_a_store_has_an_owner_is_seen_without_giving_it_one() {
    run(async {
        let disk = disk();
        for _ in 0..2 {
            assert_eq!(Identity::exists(&disk).await, Ok(false));
        }
        open(&disk, ME).await;
        assert_eq!(Identity::exists(&disk).await, Ok(true));
    });
}

#[test]
fn a_member_alone_has_nobody_to_ask() {
    run(async {
        let me = Identity::open(disk(), ME, [ME], BTreeSet::new()).await.unwrap();
        assert_eq!(me.state(), DataState::Complete);
    });
}

#[test]
fn a_peer_is_remembered_across_restarts_and_told_of_any_other_store() {
    run(async {
        let disk = disk();
        let mut me = open(&disk, ME).await;
        assert_eq!(me.meet(B, StoreId(1)).await, Ok(None), "never met");
        assert_eq!(me.meet(B, StoreId(1)).await, Ok(Some(StoreId(1))));
        let mut me = open(&disk, ME).await;
        assert_eq!(me.meet(B, StoreId(1)).await, Ok(Some(StoreId(1))));
        assert_eq!(me.meet(B, StoreId(2)).await, Ok(Some(StoreId(1))), "its disk was replaced");
        assert_eq!(me.meet(B, StoreId(2)).await, Ok(Some(StoreId(1))), "and it hears so each time");
    });
}

#[test]
fn the_old_disk_that_returns_lacks_what_the_new_one_acknowledged_and_is_told() {
    run(async {
        let disk = disk();
        let mut me = open(&disk, ME).await;
        me.meet(B, StoreId(1)).await.unwrap();
        me.meet(B, StoreId(2)).await.unwrap();
        assert_eq!(me.meet(B, StoreId(1)).await, Ok(Some(StoreId(2))));

        let mut b = open(&self::disk(), B).await;
        let store = b.store();
        b.record_peer_report(ME, Some(store)).await.unwrap();
        b.record_peer_report(C, None).await.unwrap();
        assert_eq!(b.state(), DataState::Complete);
        assert_eq!(
            b.record_peer_report(ME, Some(StoreId(2))).await,
            Ok(Some(DataState::Refilling)),
            "even a proven store"
        );
    });
}

#[test]
fn another_members_directory_is_refused_and_untouched() {
    run(async {
        let disk = disk();
        let theirs = open(&disk, B).await.store();
        let refused = Identity::open(disk.clone(), ME, [ME, B, C], BTreeSet::new()).await.err().unwrap();
        assert_eq!(refused, IdentityError::OtherMember { found: B, expected: ME });
        assert_eq!(open(&disk, B).await.store(), theirs);
    });
}

#[test]
fn a_garbled_identity_makes_a_new_store_that_is_refilled() {
    run(async {
        let disk = disk();
        let before = open(&disk, ME).await.store();
        let mut batch = Batch::new();
        batch.set(node_row(KIND_IDENTITY, &[]), &b"garbled"[..]);
        disk.commit(batch).await.unwrap();
        let after = open(&disk, ME).await;
        assert_ne!(after.store(), before);
        assert_eq!(after.state(), DataState::Refilling);
        assert_eq!(open(&disk, ME).await.store(), after.store(), "it is whole again");
    });
}

#[test]
fn a_garbled_stores_of_a_peer_never_vouches_for_it() {
    run(async {
        let disk = disk();
        open(&disk, ME).await.meet(B, StoreId(1)).await.unwrap();
        let mut batch = Batch::new();
        batch.set(node_row(KIND_PEER, &B.0.to_be_bytes()), &b"garbled"[..]);
        disk.commit(batch).await.unwrap();
        let previous = open(&disk, ME).await.meet(B, StoreId(1)).await.unwrap();
        assert!(previous.is_some_and(|store| store != StoreId(1)));
    });
}

#[test]
fn the_golden_rows_are_read_and_written() {
    let elsewhere = vec![StoreId(7), StoreId(9)];
    let identity = encode_identity(NodeId(0xa1), StoreId(0x0102_0304), DataState::Complete, &elsewhere);
    let peer = encode_peer(KnownStores { first: StoreId(1), other: Some(StoreId(2)) });
    assert_eq!(HEXLOWER.encode(&identity), include_str!("../../../tests/golden/identity-2.hex").trim());
    assert_eq!(HEXLOWER.encode(&peer), include_str!("../../../tests/golden/peer-1.hex").trim());
    assert_eq!(
        decode_identity(&identity),
        Ok((NodeId(0xa1), StoreId(0x0102_0304), DataState::Complete, elsewhere))
    );
    assert_eq!(decode_peer(&peer), Ok(KnownStores { first: StoreId(1), other: Some(StoreId(2)) }));
    for bit in 0..identity.len() * 8 {
        let mut bad = identity.clone();
        bad[bit / 8] ^= 1 << (bit % 8);
        assert!(decode_identity(&bad).is_err(), "bit {bit}");
    }
}

#[test]
fn damaged_rows_are_refused_or_mean_something_that_can_be_stored() {
    fn sealed(valid: &[Vec<u8>]) -> Samples<'_> {
        Samples { reseal, ..samples(valid, &[]) }
    }
    sealed(&[encode_identity(ME, StoreId(7), DataState::Complete, &[StoreId(8), StoreId(9)])]).damage(
        |input| {
            let Ok(read) = decode_identity(input) else { return false };
            assert_eq!(decode_identity(&encode_identity(read.0, read.1, read.2, &read.3)), Ok(read));
            true
        },
    );
    sealed(&[encode_peer(KnownStores { first: StoreId(7), other: Some(StoreId(8)) })]).damage(|input| {
        let Ok(read) = decode_peer(input) else { return false };
        assert_eq!(decode_peer(&encode_peer(read)), Ok(read));
        true
    });
}
