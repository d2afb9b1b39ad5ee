//! The type bytes of all requests and replies, and the order of their fields. Byte table: `docs/format/wire.md#message`.

use super::field::{Field, Max, NotNested, enums, structs};
use super::source::Source;
use crate::frame::WireError;
use crate::message::{
    Compared, Difference, Digest, Entry, Generation, PeerReply, PeerRequest, PullPage, PullSource, Pulled,
    Purge, Reconcile, Remembered, Replicated, TimeReport, Topic, TreeRoot, Versions,
};
use crate::outgoing::FrameWriter;
use gramme_core::PartitionId;
use gramme_core::cache::Outline;
use gramme_core::collection::fetch::Wanted;
use gramme_core::gossip::{Difference as Entries, Line};
use gramme_core::limits::{
    AUDIT_LEAVES_MAX, BUCKETS_MAX, FETCH_RANGES_MAX, GOSSIP_ENTRIES_MAX, LIST_PAGE_KEYS_MAX, PARTITIONS_MAX,
    PULL_LARGE_PAGE_RECORDS_MAX, SURVEY_MAX, TREE_KEYS_MAX, TREE_NODES_MAX,
};
use gramme_core::merkle::FAN_OUT;

enums! {
    PeerRequest {
        1 => Read { key, have, base },
        3 => Merge { key, record, hint_for, sender_frontier, buffered, layout_version, after, changes },
        5 => Forward { put },
        7 => List { bucket, prefix, after, keys_max, values },
        9 => Ping,
        11 => BucketsDigest { digest },
        12 => Buckets { reply, facts as Max<BUCKETS_MAX> },
        14 => Digests { digests as Max<PARTITIONS_MAX> },
        16 => Pull { generation, source, full, seen, root },
        17 => PullMore { session, after },
        22 => Offer { seen, former_home },
        26 => TreeRoots { reply, roots as Max<PARTITIONS_MAX> },
        27 => TreeNodes { level, nodes as Max<TREE_NODES_MAX> },
        29 => TreeKeys { depth, leaves as Max<AUDIT_LEAVES_MAX>, after },
        31 => AuditDone,
        34 => Survey { about as Max<SURVEY_MAX>, layout_version },
        36 => Freeze { incarnation, set, layout_version },
        38 => Ends { ends },
        40 => Copy { after, keys_max },
        46 => Reconcile(step),
        50 => Paxos(request),
        55 => Watch { key, tag },
        57 => Fetch { key, state, wanted as Max<FETCH_RANGES_MAX> },
        59 => Transact { shard, message },
        60 => Check { keys },
        62 => ReadPrimary { key, have, base },
        63 => Set { put },
        70 => Confirm { incarnation, first, last },
        72 => Share { wanted, versions },
        73 => MergeBatch { layout_version, records },
        75 => LastUsed { keys },
        77 => Evict { keys, cutoff_ms },
        79 => Relay(relay),
        81 => Seen,
        83 => Flush { bucket, below, after },
        85 => Create { puts },
        87 => MergeCommitted { key, record, hint_for, sender_frontier, layout_version, changes },
        88 => Strict(call),
        90 => Region(call),
        92 => Feed(request),
        94 => Acceptor,
        96 => Snapshot(request),
        99 => Held,
        101 => NewestEvicted { bucket },
    }
    PeerReply {
        2 => Read { complete, record, frontier },
        4 => Merge,
        6 => Forward { result },
        8 => List { complete, more, frontier, entries as Max<LIST_PAGE_KEYS_MAX>, stored_keys },
        10 => Ping { time },
        13 => Refused { failure },
        15 => Digests { compared as Max<PARTITIONS_MAX> },
        18 => Pull(page),
        23 => Offer { covered },
        28 => TreeNodes { depth, hashes as Max<{ TREE_NODES_MAX * FAN_OUT }> },
        30 => TreeKeys { keys as Max<TREE_KEYS_MAX>, next, unreadable },
        35 => Survey { home, live, seen, ends },
        37 => Freeze { frozen, seen },
        41 => Copy { seen, complete, more, frontier, entries as Max<LIST_PAGE_KEYS_MAX>, caches },
        51 => Paxos(reply),
        52 => Same,
        53 => Unknown,
        54 => Changed { record, changes, frontier },
        56 => Watched { tag },
        58 => Fetch { page },
        61 => Checked { latest },
        71 => Confirmed { is_durable },
        74 => Stored { dot },
        76 => LastUsed { times_ms },
        78 => Evicted,
        80 => Fenced { shard, terms, reply as NotNested<FENCED> },
        82 => Seen { writes },
        84 => Flushed { keys, next },
        86 => Created { outcomes },
        89 => Strict(reply),
        91 => Region(reply),
        93 => Feed(reply),
        95 => Acceptor(acceptor),
        97 => Snapshot(reply),
        98 => Shared(versions),
        100 => Held { writes },
        102 => NewestEvicted { written_ms },
    }
    Reconcile {
        1 => Digest { digest },
        2 => Sums { sums },
        3 => Listing { parts, lines as Max<GOSSIP_ENTRIES_MAX> },
        4 => Entries(entries),
    }
    Topic { 0 => Bucket(name), 1 => User(name), 2 => Notifications, }
    PullSource { 0 => Home, 1 => Hints, 2 => FormerHome, }
}

/// The type byte of [`PeerRequest::Relay`].
pub(super) const RELAY: u8 = 79;
/// The type byte of [`PeerReply::Fenced`].
const FENCED: u8 = 80;

structs! {
    Replicated { partition, key, record, sender_frontier, buffered, after }
    Entry { key, record }
    Pulled { key, record }
    Wanted { first, count, is_missing }
    TimeReport { wall_ms, agreed_ms }
    TreeRoot { partition, root }
    Generation { number, complete }
    Difference { seen, closed, remembered }
    Remembered { generation, bases }
    PullPage {
        session, generation, unreadable, next, frontier, sender_seen, pulled as Max<PULL_LARGE_PAGE_RECORDS_MAX>, purge,
        is_sender_idle, has_same_root
    }
    Purge { frontiers, kept }
    Outline { dots, created_ms }
    Versions { buckets as Max<BUCKETS_MAX>, entries as Max<GOSSIP_ENTRIES_MAX> }
    Line { name, stamp, check }
    Entries { want as Max<GOSSIP_ENTRIES_MAX>, send as Max<GOSSIP_ENTRIES_MAX> }
}

// Homes that are in sync keep exchanging digests for all their partitions, so these two are packed by hand.

impl Field for Digest {
    fn write(&self, w: &mut FrameWriter<'_>) {
        write_home(w, self.partition, self.generation, self.awaits_handoff);
        w.u64(self.seen);
    }

    fn read(r: &mut Source<'_>) -> Result<Digest, WireError> {
        let (partition, generation, awaits_handoff) = read_home(r)?;
        Ok(Digest { partition, generation, awaits_handoff, seen: r.r.u64()? })
    }
}

impl Field for Compared {
    fn write(&self, w: &mut FrameWriter<'_>) {
        write_home(w, self.partition, self.generation, self.awaits_handoff);
        self.difference.write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Compared, WireError> {
        let (partition, generation, awaits_handoff) = read_home(r)?;
        Ok(Compared { partition, generation, awaits_handoff, difference: Field::read(r)? })
    }
}

fn write_home(w: &mut FrameWriter<'_>, partition: PartitionId, generation: Generation, awaits_handoff: bool) {
    partition.write(w);
    w.u64(generation.number);
    w.u8(u8::from(!generation.complete) | u8::from(awaits_handoff) << 1);
}

fn read_home(r: &mut Source<'_>) -> Result<(PartitionId, Generation, bool), WireError> {
    match (Field::read(r)?, r.r.u64()?, r.r.u8()?) {
        (partition, number, flags @ 0..4) => {
            Ok((partition, Generation { number, complete: flags & 1 == 0 }, flags & 2 != 0))
        }
        _ => Err(WireError::Malformed),
    }
}
