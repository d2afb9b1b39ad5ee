//! The limits and intervals of commits and background work.

/// The fixed cost, in bytes, that merging one record charges to the background budget: small records saturate a CPU long before a disk or
/// network. At the initial budget of [`BACKGROUND_BYTES_START`], a shard merges 13,000 small records a second, which takes half a core.
pub const RECORD_COST_BYTES: u64 = 1 << 10;
/// The fixed cost of reading or removing one row, in bytes.
pub const ROW_COST_BYTES: u64 = 1 << 10;
/// A shard's minimum budget for background work, in bytes per second, however busy it is.
pub const BACKGROUND_BYTES_MIN: u64 = 2 << 20;
/// A shard's initial budget for background work, in bytes per second.
pub const BACKGROUND_BYTES_START: u64 = 16 << 20;
/// A shard's maximum budget for background work, in bytes per second, even if it is otherwise idle.
pub const BACKGROUND_BYTES_MAX: u64 = 256 << 20;
/// Background tasks of one shard that wait for their share of the budget. Each asks for one slice of bytes at a time.
pub const SLICES_WAITING_MAX: usize = 4096;
/// How long a shard gathers buffered writes, in milliseconds, before it commits them. A power failure of all homes
/// within this time loses them.
pub const BUFFERED_MS: u64 = 5;
/// While at least [`GATHER_FROM`] requests wait for the disk, a shard begins a commit at most this often, in milliseconds. One sync then
/// serves more requests, which saves CPU time.
pub const GATHER_MS: u64 = 1;
/// See [`GATHER_MS`]. With fewer requests, waiting for more would only make each slower.
pub const GATHER_FROM: usize = 10;
/// If the disk is full, a shard resubmits its batch after this time.
pub const FULL_RETRY_MS: u64 = 200;
/// Damaged rows that one shard queues for repair. Further ones are repaired when they are next requested.
pub const DAMAGED_ROWS_MAX: usize = 4096;
/// How soon a search for the unknown keys of damaged rows is repeated if a home did not reply, with up to 25 % jitter.
pub const UNKNOWN_KEYS_MS: u64 = 20_000;
/// If a partition still has damaged rows with unknown keys after this time, the node compares its keys with those of the other homes again.
pub const UNKNOWN_KEYS_RETRY_MS: u64 = 30 * 60 * 1000;
/// The time between two attempts to repair one damaged row.
pub const ROW_REPAIR_RETRY_MS: u64 = 500;
/// The interval at which a home finds out what all homes have seen, and reclaims tombstones, with up to 25 % jitter.
pub const RECLAIM_MS: u64 = 2000;
/// In a partition without tombstones, a home runs only one in this many reclaim passes.
pub const RECLAIM_QUIET_ROUNDS: u32 = 32;
/// [`RECLAIM_MS`] at a node that evicts, and so needs the memory of its tombstones.
pub const RECLAIM_URGENT_MS: u64 = 200;
/// A home first checks a tombstone in a cache this long after the delete.
pub const RECLAIM_URGENT_DELAY_MS: u64 = 1000;
/// A cache frontier takes effect this long after its cutoff. That is the time which a write has to reach the other homes and regions.
pub const CACHE_FRONTIER_MS: u64 = 500;
/// A reachable home or region counts as absent from caches once it lags by one to two times this long.
pub const CACHE_OVERDUE_MS: u64 = 4000;
/// How many keys of a partition a home asks the primary to evict at once.
pub const EVICTED_TOGETHER_MAX: usize = 64;
/// How long a write waits for eviction to catch up.
pub const EVICTION_WAIT_MS: u64 = 500;
/// After this time a home rechecks all records that it could not reclaim, even if the frontier has not advanced.
pub const RECLAIM_AGAIN_MS: u64 = 60 * 1000;
/// When a home changes a record, it prunes old dots from the record's clock if the clock has more intervals than this.
pub const CLOCK_INTERVALS_KEPT: usize = 4;
/// Bytes that a home reads at a time while reclaiming.
pub const RECLAIM_SLICE_BYTES: u64 = 256 << 10;
/// The interval at which a home checks dead incarnations for holes (gaps in their sequence numbers), with up to 25 % jitter. It acts on a
/// hole only if the hole is unchanged at the next check.
pub const CLOSING_MS: u64 = 4000;

/// How long a partition's holes stay open after the last record that a restore has brought. Closing them would declare the rest of the
/// backup lost.
pub const RESTORE_PAUSE_MS: u64 = 120_000;
/// Dead incarnations in one survey, the request that asks other nodes which writes of those incarnations they have seen.
pub const SURVEY_MAX: usize = 256;
/// The timeout for a survey, in milliseconds.
pub const SURVEY_MS: u64 = 3000;
/// The interval between comparisons of seen clocks with every peer, with up to 25 % jitter.
pub const EXCHANGE_MS: u64 = 2500;
/// At startup, a home detects data loss by asking the other homes what it had previously reported as seen. After this timeout it stops
/// waiting for those that have not replied.
pub const CHECK_MS: u64 = 2000;
/// The interval at which a home persists what the other homes have reported.
pub const REMEMBER_MS: u64 = 10_000;
/// Records in one page of a pull session. The limit is low because a shard does little else while it builds or merges a page.
pub const PULL_PAGE_RECORDS_MAX: usize = 128;
/// The same for a sender without clients.
pub const PULL_LARGE_PAGE_RECORDS_MAX: usize = 1024;
/// Bytes after which a page of a pull session ends. The page includes the record that reaches the limit.
pub const PULL_PAGE_BYTES_MAX: usize = 256 << 10;
/// Bytes that the sender may scan to fill one page. The scan resumes with the next page.
pub const PULL_SCAN_BYTES_MAX: usize = 1 << 20;
/// How long a home waits for one page of a pull session that it has asked for.
pub const PULL_PAGE_MS: u64 = 5000;
/// How long the sender keeps an idle pull session open, waiting for the next page request.
pub const PULL_LEASE_MS: u64 = 3 * PULL_PAGE_MS;
/// Pull sessions that one shard serves at a time. It refuses further ones.
pub const PULLS_SERVED_MAX: usize = 32;
/// Pull sessions in which one shard fetches data at a time.
pub const PULLS_RUNNING_MAX: usize = 4;
/// Entries in a shard's index of recent writes, from dot to key. If a pulling peer lacks only writes in this index, the shard reads just
/// those keys instead of scanning the whole partition.
pub const RECENT_DOTS_MAX: usize = 32 << 10;
/// The most writes of one partition whose keys a home lists for an absent node.
pub const MISSED_WRITES_MAX: usize = 64 << 10;
/// If a pulling peer lacks more writes than this, the shard scans the whole partition, even if its index of recent writes has all their
/// keys.
pub const PULL_KEYS_MAX: usize = 4096;

/// Read repairs in flight per shard. It skips further ones, and the next read of the key finds the difference again.
pub const READ_REPAIRS_MAX: usize = 256;
/// Bytes of read repairs in flight per shard. A single one may be larger.
pub const READ_REPAIRS_BYTES_MAX: usize = 32 << 20;
/// After replying to a read that found nothing, a shard also queries the remaining homes, for at most this many reads per second.
pub const FOLLOW_UP_READS_PER_S: u64 = 1000;
/// The default interval between audits, which compare a partition's Merkle tree with that of another home.
pub const AUDIT_MS: u64 = 5 * 60 * 1000;
/// The time between the two comparisons of an audit. A write that was still on its way to one home at the first
/// comparison has usually arrived by the second.
pub const AUDIT_PAUSE_MS: u64 = 1500;
/// Differing leaves whose keys one audit of a partition compares. The next audit continues with the rest.
pub const AUDIT_LEAVES_MAX: usize = 1024;
/// Merkle tree nodes in one request.
pub const TREE_NODES_MAX: usize = 64;
/// Keys in one reply that lists the keys of leaves.
pub const TREE_KEYS_MAX: usize = 1024;
/// Rows that a node reads at once to build a Merkle tree or to list its leaves.
pub const TREE_PAGE_ROWS: usize = 128;
/// Bytes after which a page of rows read for a Merkle tree ends. The page includes the row that reaches the limit.
pub const TREE_PAGE_BYTES: usize = 1 << 20;
/// Bytes of one shard's Merkle trees. The tree of an empty partition takes none, and that of a partition with up to 16,384 keys takes 4
/// KiB: one MiB for 256 partitions.
pub const TREE_SHARD_BYTES_MAX: usize = 64 << 20;
/// The interval at which a shard checkpoints the Merkle trees of partitions that have not changed since the previous pass.
pub const TREE_CHECKPOINT_MS: u64 = 60 * 1000;
/// A shard checkpoints its busy trees once their journal is as large as they are, and has at least this size.
pub const TREE_JOURNAL_BYTES_MIN: u64 = 2 << 20;
/// The time in which a node rereads all its home partitions once, unless settings say otherwise: a week.
pub const SCRUB_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// The minimum delay between a value's expiry and its removal. If a home must replace the value with a tombstone instead, it usually does
/// so within six times this delay.
pub const EXPIRY_AFTER_MS: u64 = 60 * 1000;
/// The same at a node that is short of memory or disk space.
pub const EXPIRY_EARLY_MS: u64 = 2000;
/// If an expired value still cannot be reclaimed after this long, because a home is down, it is replaced with a tombstone, which is
/// smaller.
pub const EXPIRY_HELD_BACK_MS: u64 = 10 * 60 * 1000;
