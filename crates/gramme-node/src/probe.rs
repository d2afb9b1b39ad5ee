//! The events that a node reports of its own work. The server counts them for its metrics. The simulator counts them
//! as coverage: a run is valid only if certain events have occurred.

use gramme_core::paxos::Decree;
use std::time::Duration;

/// One event that is worth counting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// This node has coordinated a get, put or list.
    Coordinated {
        operation: Operation,
        /// The time from the start of the request to its answer.
        took: Duration,
        /// Whether the request succeeded.
        ok: bool,
    },
    /// A get has found so many values that no write had replaced; not reported if it found none.
    Found {
        versions: usize,
    },
    /// This node has handed a put to another coordinator.
    Forwarded,
    /// The first coordinator did not answer a forwarded put, so this node has asked a second one.
    ForwardedAgain,
    /// A coordinator has asked a fallback to keep a hint.
    HintAsked,
    HintStored,
    /// This node has refused a hint, because its hints take as many bytes as they may.
    HintsFull,
    /// This node's hints take this percentage of the bytes that they may take. Reported when it reaches the threshold
    /// of the alarm, and when it reaches 100.
    HintsAlarm(u64),
    /// This node has offered a hint store to its homes.
    HintsOffered,
    /// This node has destroyed a hint store, because every home has seen everything in it.
    HintStoreDestroyed {
        hints: u64,
    },
    /// This fallback coordinates a put, because no home is within reach.
    FallbackCoordinated,
    /// A coordinator has sent the joined record to a replica that a read found stale.
    ReadRepair,
    /// A coordinator has left out a read repair: the key is being repaired already, or too many keys are.
    RepairSpared,
    /// A read asked one replica more than it needed, because one was slow.
    Hedged,
    /// A replica answered after the client had its answer.
    LateAnswer,
    /// A merge has left more siblings than either of the two records had.
    SiblingsJoined,
    /// A write has left a key with more siblings than the soft limit.
    SiblingsMany,
    /// A coordinator has recognised a retry, which keeps the dot of the first attempt.
    RetryAdopted,
    /// A peer showed dots of this replica's present incarnation that the replica does not remember. So the replica
    /// has lost something, and takes a new incarnation.
    Tripwire,
    /// Stored or received bytes cannot be read, or failed their checksum.
    Corrupt,
    /// A received or stored stamp was too far ahead, so this node's hybrid clock did not follow it.
    StampAhead,
    /// This node has noticed that it stood still for a while, so it refuses writes for a moment.
    Thawed,
    /// This node has refused a request before it began any work, because too many wait already.
    Shed,
    /// The disk refused a batch: this store takes no further writes.
    StoreBroken,
    /// A get with a `min` context had to ask further replicas.
    SessionWaited,
    /// A peer has gone silent: it has not answered a question in time, and this node has heard nothing from it since
    /// it asked.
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
    /// This node has durably stored an entry of gossip that was new to it.
    NodeFactTaken,
    /// This node has refused an entry of gossip: it cannot be read, is stamped far ahead, or lacks its proof.
    NodeFactRefused,
    /// A peer had a later entry about this node than the node's own, so the node has published its own again with a
    /// later stamp.
    NodeFactOutdone,
    /// This node has received a new layout with a valid proof.
    LayoutTaken,
    /// This node knows two different layouts with this number, which is an alarm. Reported when the second arrives,
    /// and at every start.
    LayoutContradicted(Decree),
    /// This member has answered a node that proposes a layout.
    Voted,
    /// Shard 0 has told every shard to use other layouts.
    RingInstalled,
    /// This shard has become a home of one partition more.
    HomeCame,
    /// This shard is no longer a home of a partition. It hands over the data that it still has.
    HomeLeft,
    /// A former home has deleted its data of a partition, because every home has all of it.
    LeftWiped,
    /// A replica has refused a client's write that used older layouts than its own. The coordinator sends the write
    /// to the replica again.
    WriteFenced,
    /// A pull session that this shard asked for has ended.
    PullEnded {
        /// Whether everything arrived.
        whole: bool,
    },
    /// This shard has served a pull session from its list of the keys of recent dots.
    PullServedByKeys,
    /// This shard has served a pull session by reading the whole partition.
    PullServedByScan,
    /// A home replica has lost something and begins a new generation.
    Mistrusted,
    /// A home replica has pulled everything from every other home, so its "not found" counts again.
    Refilled,
    /// Home replicas have lost something, and no other home has a copy, so their "not found" counts again.
    NobodyToRefillFrom,
    /// A replica that is being refilled has dropped what its source had already reclaimed.
    Purged,
    /// This shard has read a home partition from beginning to end.
    PartitionScanned,
    /// A scan has built another hash tree than the one that this shard had kept up to date, so one of the two is wrong.
    TreeMismatch,
    /// A value that failed its checksum here was replaced by a sound copy of the same write.
    Healed,
    /// A home has replaced an expired value by a tombstone.
    Buried,
    /// An audit has found two homes' copies of a partition the same, or has made them so.
    AuditVerified,
    /// An audit has found two homes' copies of a partition different, in a second comparison too.
    AuditDiffered,
    /// An audit has made one key the same at both homes.
    AuditRepaired,
    /// An audit could not read, verify or send one key, and continued with the next.
    AuditSkipped,
    /// Two homes with equal frontiers disagree about a value that lies below them: one of them has lost the
    /// value, or got it back, without notice. The homes keep the value.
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
    /// The disk has no room: this store refuses all writes but deletes until it has.
    DiskFull,
    DiskHasRoom,
    /// The stored bytes of a row cannot be read. This node refuses the row until it has overwritten the row with what
    /// the other homes hold.
    Damaged,
    /// The stored bytes of a row cannot be read, and there is no other home: what the row held is lost. Reported for
    /// the first such row since the start. The next write of its key replaces the row.
    OnlyCopyDamaged,
    /// A damaged row was overwritten: with what all its other homes hold or, if there are none, by a client.
    Mended,
    /// This node has fetched elements of a large collection from another one, because it did not know the state on which a record
    /// was built. `whole` is false if they did not all come.
    FetchEnded {
        whole: bool,
    },
    /// A scan could not read stored bytes of a home partition. The scan lacks rows, and the node cannot tell which.
    PageDamaged,
    /// A home has deleted a record that held nothing but tombstones, because every home had seen all of it.
    Reclaimed,
    /// A home has cut a record's clock down to its siblings, because every home had seen all of the clock.
    Stripped,
    /// A home has ignored a late copy, whose values were overwritten or reclaimed before.
    StaleIgnored,
    /// This home has closed an ended incarnation that had left a hole.
    IncarnationClosed,
    /// This home could not close an ended incarnation, because some node has not agreed yet.
    ClosingWaits,
    /// This node has refused a record with a void write: one that lies outside the final set of its ended incarnation.
    VoidRefused,
    /// This node has given up a stored record with a void write.
    VoidDropped,
    /// A partition's frontier names more than half of the incarnations that it may name.
    FrontierCrowded,
    /// This node's own clock is this many milliseconds ahead of cluster time; negative if it is behind. Shard 0
    /// reports every change of 100 ms or more.
    Clock(i64),
    /// This node's own clock, this many milliseconds ahead, is too far off to agree with those of most members.
    ClockOff(i64),
    /// This node's own clock agrees with those of most members again.
    ClockRight,
    /// A read has found a home that lacks a value of another home, although all homes had seen it. So one of them
    /// has lost something without notice.
    Conflict,
    /// A round has run its commands again, because a key did not hold what it had guessed.
    RoundRanAgain,
    /// Some commands have left their round for one of their own.
    RoundSplit,
    /// A slow command or script has moved to a thread of its own.
    RoundOnThread,
    /// A round has released its locks for an older one, and begins again.
    RoundWounded,
    /// An executor has sent a change to another primary, because the first one failed.
    ChangeSentAgain,
    /// A primary has got a change whose lock was gone, and checks it against all homes.
    ChangeFenced,
    /// This node has sent a change of a lost executor's transaction to its primary.
    KeptChangeSent,
    /// This shard has become the primary of some partitions.
    TookOver,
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
    /// Homes build and audit their hash trees, and look for the keys of damaged rows.
    Rebuild,
    /// No work asks for slices of this kind. A partition that moves to a new home is paced as `Exchange`.
    Transfer,
    /// Homes remove tombstones and cut clocks that every home has seen, and replace expired values.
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
