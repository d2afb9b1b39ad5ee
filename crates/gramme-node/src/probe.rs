//! Probes: events that a node reports about its own work. The server turns them into metrics. The simulator uses them as coverage: a run is
//! valid only if certain events have occurred.

mod names;

use gramme_core::Dot;
use gramme_core::paxos::Decree;
use std::time::Duration;

/// One event that is worth counting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// This node has coordinated a get, put or list.
    Coordinated {
        operation: Operation,
        /// The time from the start of the request to its response.
        took: Duration,
        /// Whether the request succeeded.
        ok: bool,
    },
    /// The number of siblings that a get has found. Not reported if it found none.
    Found {
        versions: usize,
    },
    /// This node has forwarded a put to another coordinator.
    Forwarded,
    /// The first coordinator did not reply to a forwarded put, so this node has tried a second one.
    ForwardedAgain,
    /// A coordinator has asked a fallback to keep a hint.
    HintAsked,
    HintStored,
    /// This node has refused a hint, because its hints have reached their size limit.
    HintsFull,
    /// The size of this node's hints, as a percentage of the limit. Reported on reaching the alarm threshold, and at 100.
    HintsAlarm(u64),
    /// This node has offered a hint store to its homes.
    HintsOffered,
    /// This node has destroyed a hint store, because every home has seen everything in it.
    HintStoreDestroyed {
        hints: u64,
    },
    /// This fallback coordinates a put, because no home is reachable.
    FallbackCoordinated,
    /// A coordinator has sent the joined record to a replica that a read found stale.
    ReadRepair,
    /// A coordinator has skipped a read repair, because this key or too many others are already being repaired.
    RepairSpared,
    /// A read asked one replica more than it needed, because one was slow.
    Hedged,
    /// A replica replied after the client had its response.
    LateAnswer,
    /// A merge has left more siblings than either of the two records had.
    SiblingsJoined,
    /// A write has left a key with more siblings than the soft limit.
    SiblingsMany,
    /// A coordinator has recognised a retry, which keeps the dot of the first attempt.
    RetryAdopted,
    /// A peer has dots of this replica's current incarnation that the replica does not remember. So the replica has lost data, and takes a
    /// new incarnation.
    Tripwire,
    /// Stored or received bytes cannot be read, or failed their checksum.
    Corrupt,
    /// A received or stored stamp was too far ahead, so this node's hybrid clock did not follow it.
    StampAhead,
    /// This node has noticed that it was frozen, so it refuses writes for a moment.
    Thawed,
    /// This node has shed a request before starting it, because too many are already waiting.
    Shed,
    /// An overloaded shard has dropped a request whose client had left.
    Abandoned,
    /// The client of a request has left while an overloaded shard worked on it.
    ServedTooLate,
    /// The disk refused a batch: this store takes no further writes.
    StoreBroken,
    /// A get with a `min` context had to ask further replicas.
    SessionWaited,
    /// A peer has gone silent: it has not replied to a request in time, and has sent nothing else since.
    PeerSilent,
    /// A peer is much slower than the other peers in its zone, or fails where they do not. From now on this node asks
    /// it last.
    PeerDegraded,
    /// A degraded peer is as fast and reliable as the others again.
    PeerRestored,
    /// This node's own disk syncs take over ten times as long as usual.
    DiskStalled,
    /// This shard has sent a peer digests of what it has seen.
    DigestsSent,
    /// This node has durably stored a new gossip entry.
    NodeFactTaken,
    /// This node has refused a gossip entry that is unreadable, stamped far ahead, or lacks its proof.
    NodeFactRefused,
    /// A peer had an entry about this node with a later stamp than the node's own entry, so the node has republished its own with an even
    /// later stamp.
    NodeFactOutdone,
    /// This node has received a new layout with a valid proof.
    LayoutTaken,
    /// This node knows two different layouts with this number, which should never happen. Reported when the second arrives, and at every
    /// start.
    LayoutContradicted(Decree),
    /// This member has voted on a proposed layout.
    Voted,
    /// Shard 0 has sent new layouts to every shard.
    RingInstalled,
    /// This shard has become a home of another partition.
    HomeCame,
    /// This shard is no longer a home of a partition. It hands over the data that it still has.
    HomeLeft,
    /// A former home has deleted its data of a partition, because every home has all of it.
    LeftWiped,
    /// A replica has refused a client's write that used older layouts than its own. The coordinator sends the write
    /// to the replica again.
    WriteFenced,
    /// This node has refused a read, because a ring change has skipped its sender.
    ReadFenced,
    /// This node has found that no member can read from the old layout any more, although some are absent.
    LayoutRetired,
    /// A push to another region has ended.
    RegionPushed {
        /// The time from its first write to the confirmation; `None` if it was not confirmed.
        took: Option<Duration>,
    },
    /// A pull from another region has ended.
    RegionPulled {
        /// Whether everything arrived.
        whole: bool,
    },
    /// A home has removed a value that another region had deleted and forgotten.
    RegionDeleteApplied {
        /// The dot of the removal.
        dot: Dot,
    },
    /// An audit has removed a tombstone that another region no longer has.
    RegionTombstoneDropped {
        /// The dot of the removal.
        dot: Dot,
    },
    /// A home has counted writes as seen that another region had overwritten before their push.
    RegionOverwrittenSeen,
    /// A pull has not counted another region's forgotten writes as seen, because a third region could not be verified.
    RegionCheckPostponed,
    /// An audit has sent another region a record with a sibling that the region lacks.
    RegionRepairSent,
    /// A step of a recurring background task has failed.
    TaskFailed,
    /// An audit has found the same Merkle root in another region.
    RegionAuditEqual,
    /// A read has fetched a key from another region, because its client had seen more than this region had, or this region is still filling.
    RegionRead,
    /// This node has run Redis commands for a door in another region.
    RegionRan,
    /// A pull session that this shard asked for has ended.
    PullEnded {
        /// Whether everything arrived.
        whole: bool,
    },
    /// This shard has served a pull session from its index of recent writes, without scanning the partition.
    PullServedByKeys,
    /// Those keys came from the list of what an absent node has missed.
    MissedKeysRead,
    /// This shard has served a pull session by reading the whole partition.
    PullServedByScan,
    /// This shard has served a full pull session without its values, because the receiver had the same Merkle root.
    PullServedByRoot,
    /// A home replica has lost data and starts a new generation.
    Mistrusted,
    /// A home replica has pulled everything from every other home, so its "not found" counts again.
    Refilled,
    /// Replicas have lost data, but there is no other home to refill from, so their "not found" counts again.
    NobodyToRefillFrom,
    /// A replica that is being refilled has dropped what its source had already reclaimed.
    Purged,
    /// A tombstone of a cache was removed, although an absent home has not seen it.
    CacheForgot,
    /// A home that was absent has dropped a stale value of a cache.
    CachePurged,
    /// A value of a cache was evicted, because a tombstone that has been removed may have hidden it.
    CacheCutOff,
    /// A flush has removed a page of a bucket's records here, without tombstones.
    PageFlushed,
    /// This shard has read a home partition from beginning to end.
    PartitionScanned,
    /// A scan has built a Merkle tree that differs from the incrementally updated one, so one of them is wrong.
    TreeMismatch,
    /// A value that failed its checksum here was replaced with an intact copy of the same write.
    Healed,
    /// A home has replaced an expired value by a tombstone.
    ExpiredTombstoned,
    /// A primary has evicted a key.
    Evicted,
    /// A home has kept a key that it was about to evict, because another home had seen it used.
    EvictionAverted,
    /// Another region had used a candidate for eviction more recently than this one.
    UsedInOtherRegion,
    /// A client's write has had to wait for eviction to free memory or disk space.
    WaitedForEviction,
    /// A quota has refused a write of one of this node's clients.
    QuotaRefused,
    /// An audit has found two replicas of a partition equal, or has made them so.
    AuditVerified,
    /// An audit has found two replicas of a partition different, even after a recheck.
    AuditDiffered,
    /// An audit has made one key the same at both homes.
    AuditRepaired,
    /// An audit could not read, verify or send one key, and continued with the next.
    AuditSkipped,
    /// Two homes with equal frontiers disagree about a value below that frontier: one of them has silently lost or resurrected it. The
    /// homes keep the value.
    AuditConflict,
    /// An audit has found different values under one dot, or a value that fails its checksum.
    AuditCorrupt,
    /// A buffered write, which this node acknowledged from memory, is now durable.
    Buffered {
        /// For how long a crash could have lost it.
        window: Duration,
    },
    /// Background work has got a slice of the budget.
    Slice {
        work: Work,
        bytes: u64,
    },
    /// The budget of background work is now this many bytes per second.
    Budget(u64),
    /// The disk is full: this store refuses all writes except deletes until there is space again.
    DiskFull,
    /// A peer that is short of space was asked to store a committed change in its reserve.
    ReserveAsked,
    /// Popped elements did not reach their client, and were put back.
    PutBack,
    /// Popped elements could not be put back, because their key now holds another type.
    PutBackDropped,
    /// This node took over the popped elements of a door that has died.
    DeliveryTakenOver,
    DiskHasRoom,
    /// The stored bytes of a row cannot be read. Requests for the row fail until this node has repaired it from the other homes.
    Damaged,
    /// The stored bytes of a row cannot be read, and there is no other home: what the row held is lost. Reported for
    /// the first such row since the start. The next write of its key replaces the row.
    OnlyCopyDamaged,
    /// A damaged row was repaired from the other homes or, if there are none, overwritten by a client.
    RowRepaired,
    /// This node has fetched elements of a large collection from a peer, because it lacked the version on which a record was based. `whole`
    /// is false if some elements did not arrive.
    FetchEnded {
        whole: bool,
    },
    /// A scan could not read stored bytes of a home partition. The scan lacks rows, and the node cannot tell which.
    PageDamaged,
    /// A home has deleted a record that held nothing but tombstones, because every home had seen all of it.
    Reclaimed,
    /// An expired value was removed, or replaced with a tombstone.
    Expired,
    /// A home has pruned a record's clock to its siblings' dots, because every home had seen all of it.
    Stripped,
    /// A home has ignored a late copy, whose values were overwritten or reclaimed before.
    StaleIgnored,
    /// This home has closed an ended incarnation that had left a hole.
    IncarnationClosed,
    /// This home could not close an ended incarnation, because some node has not agreed yet.
    ClosingWaits,
    /// This node has refused a record with a void write: one that lies outside the final set of its ended incarnation.
    VoidRefused,
    /// This node has dropped a stored record with a void write.
    VoidDropped,
    /// A partition's frontier holds more than half of the maximum number of incarnations.
    FrontierCrowded,
    /// This node's own clock is this many milliseconds ahead of cluster time; negative if it is behind. Shard 0
    /// reports every change of 100 ms or more.
    Clock(i64),
    /// This node's own clock is too far off to agree with those of most members. Carries how many milliseconds it is ahead.
    ClockOff(i64),
    /// This node's own clock agrees with those of most members again.
    ClockRight,
    /// A read has found a value that one home has and another lacks, although all homes had seen it. So one of them has silently lost data.
    Conflict,
    /// A round has rerun its commands, because it had guessed a key's value wrongly.
    RoundRanAgain,
    /// A door has run a read of one key on its own record.
    ReadAtDoor,
    /// Runs on different keys share a round.
    RoundCoalesced,
    /// The runs of a coalesced round continue in rounds of their own.
    RoundDissolved,
    /// Some commands were split off into a round of their own.
    RoundSplit,
    /// A slow command or script has moved to a thread of its own.
    RoundOnThread,
    /// A round has released its locks for an older one, and begins again.
    RoundWounded,
    /// An executor has sent a change to another primary, because the first one failed.
    ChangeSentAgain,
    /// A primary has sent the other homes a batch of writes.
    BatchSent,
    /// A home has not acknowledged a batch in time, so its writes are resent one by one.
    BatchDissolved,
    /// A door's own copy of a forwarded SET is late, so the door asks the other homes for theirs.
    OwnCopyLate,
    /// A primary has received a change from a round that no longer holds the key's lock, and checks the change against all homes.
    ChangeFenced,
    /// A new primary has found an entry that may not have been applied.
    EntryAdopted,
    /// A home has lacked an entry to which a ledger referred.
    LargeEntryResent,
    /// A home has brought a transaction to its end in place of the executor.
    TransactionResolved,
    /// A transaction has lost a lock before its entry arrived there.
    TransactionAborted,
    /// This shard has become the primary of some partitions.
    TookOver,
    /// An executor has withdrawn a proposal that a door did not accept.
    ProposalWithdrawn,
    /// A door has lost the executor of a proposal, and commits the changes itself.
    ProposalFinished,
    /// This shard has learned that another primary took over while it was paused or cut off.
    Deposed,
    /// The direct link to a peer is broken, and this shard has begun to send through a third node.
    RelayChosen,
    /// A round of a strict bucket has not taken effect, because another entry or leader came first.
    StrictRoundFailed,
    /// The leader of a strict bucket has answered a resent run with its stored result.
    StrictRunResent,
    /// A replica of a strict bucket has passed a run on to the leader.
    StrictRunRelayed,
    /// A replica of a strict bucket has received a complete copy of the rows.
    StrictCopied,
    /// The leader of a strict bucket has changed the voters.
    StrictVotersChanged,
    /// This node deletes its replica of a strict bucket, because the group has removed it or it is damaged.
    StrictReplicaDeleted,
    /// A replica of a strict bucket has replaced a page of rows with those of another, because some were damaged.
    StrictRowsRepaired,
    /// This node's replica of a strict bucket has other entries or rows than the others.
    StrictDiverged,
    /// This node remembers strict buckets that no member knows, because all have lost their data.
    StrictBucketsLost,
    /// The leader of a strict bucket has handed over to another replica.
    StrictHandedOver,
    /// This node, as the leader, has finished copying a bucket that was made strict.
    StrictOpened,
    /// This node, as the leader, has aborted a conversion because the bucket has keys and the cluster has other regions.
    StrictNotEmpty,
    /// This node has taken a snapshot of the cluster.
    SnapshotTaken,
    /// Its attempt to take one has failed.
    SnapshotRetried,
    /// A shard has written old values of a snapshot to the disk.
    ViewSpilled,
    /// A shard has dropped its view of a snapshot, so that clients need not suffer for it.
    ViewLost,
}

/// The kind of request that a coordinator runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Get,
    /// A put or delete.
    Put,
    List,
}

/// The kinds of background work, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// Fallbacks hand their hints over to the homes, and former homes their data.
    Handoff,
    /// Homes compare what they have seen and pull what they lack, also to refill a copy.
    Exchange,
    /// Homes build and audit their Merkle trees, and search for the keys of damaged rows.
    Rebuild,
    /// Unused. A partition that moves to a new home is paced as `Exchange`.
    Transfer,
    /// Homes reclaim tombstones, prune clocks, and replace expired values.
    Reclaim,
    /// Homes reread all their rows.
    Scrub,
}

/// Every kind of work, in the order of its urgency.
pub const WORKS: [Work; 6] =
    [Work::Handoff, Work::Exchange, Work::Rebuild, Work::Transfer, Work::Reclaim, Work::Scrub];

impl Work {
    /// Its name in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Work::Handoff => "handoff",
            Work::Exchange => "exchange",
            Work::Rebuild => "rebuild",
            Work::Transfer => "transfer",
            Work::Reclaim => "reclaim",
            Work::Scrub => "scrub",
        }
    }
}
