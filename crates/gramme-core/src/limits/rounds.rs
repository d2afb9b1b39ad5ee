//! The limits and timeouts of rounds, in which Redis commands run (`docs/rounds.md`).

/// A node continues without a peer that has not replied to pings for this many milliseconds.
pub const SILENCE_MS: u64 = 300;
/// A command that has not begun to commit after this many milliseconds fails. Scripts and large commands get more.
pub const ROUND_MS: u64 = 10_000;
/// After a round has waited this long for a slow round's lock, the commands that do not need that lock continue separately.
pub const BLOCKED_MS: u64 = 10;
/// A round counts as slow if it runs on its own thread, or has held locks for this many milliseconds.
pub const SLOW_ROUND_MS: u64 = 500;
/// A door whose rounds keep conflicting with others sends its commands to a queue that all doors share, for this many milliseconds.
pub const CONTENDED_MS: u64 = 2000;
/// Before work that may keep it busy for this many milliseconds or more, a node warns its peers, so that they do not consider it down.
pub const BUSY_FROM_MS: u64 = 100;
/// Runs in one round.
pub const ROUND_RUNS_MAX: usize = 256;
/// A round accepts no more runs once its commands total this many bytes.
pub const ROUND_INPUT_BYTES: usize = 1 << 20;
/// Once a round's replies and writes total this many bytes, its remaining commands move to another round.
pub const ROUND_OUTPUT_BYTES: usize = 4 << 20;
/// Keys in one lock request, and changes in one commit message. A round with more sends several messages.
pub const LOCK_KEYS_MAX: usize = 2048;
/// Bytes of values in one message with which a primary grants locks. Further values follow in another message.
pub const GRANTED_BYTES: usize = 1 << 20;
/// Bytes of changes that a commit sends before it waits for the primaries to reply (backpressure).
pub const COMMIT_BYTES_MAX: usize = 4 << 20;
/// Bytes of changes and replies in a proposal. The doors of a larger round get plain claims.
pub const PROPOSAL_BYTES_MAX: usize = 256 << 10;
/// A transaction is large if its entries have more bytes than this, or if it locks [`BULK_FROM`] keys.
pub const SMALL_TRANSACTION_BYTES_MAX: usize = 2 * COMMIT_BYTES_MAX;
/// Bytes in the entries of small transactions that one shard has as a primary. It refuses further ones, whose doors resend them.
pub const SMALL_ENTRIES_BYTES_MAX: usize = 4 * SMALL_TRANSACTION_BYTES_MAX;
/// The same for large transactions. One that has begun may exceed it.
pub const LARGE_ENTRIES_BYTES_MAX: usize = 128 << 20;
/// The same for the entries of one partition, which must fit in a frame. A transaction that would exceed it alone is refused.
pub const LEDGER_BYTES_MAX: usize = 80 << 20;
/// The same for the number of entries in one partition.
pub const LEDGER_ENTRIES_MAX: usize = 512;
/// The largest run, in bytes, that a door resends in case a message was lost.
pub const RUN_RESENT_BYTES_MAX: usize = 128 << 10;
/// The largest script, in bytes, that is always sent as text. A longer one is referred to by its hash.
pub const SCRIPT_SENT_BYTES_MAX: usize = 256;
/// Threads of one shard for slow scripts and commands.
pub const SCRIPT_THREADS_MAX: usize = 4;
/// CPU time after which a script moves from its shard's thread to a script thread, in milliseconds.
pub const SHARD_SCRIPT_MS: u64 = 5;
/// A script also moves there once it needs more memory than this. Only script threads count against the node's budget.
pub const SHARD_SCRIPT_BYTES_MAX: usize = 2 << 20;
/// A command moves from its shard's thread to a script thread once it has visited this many elements.
pub const SHARD_VISITS_MAX: usize = 1 << 14;
/// A shard handles fewer keys or elements than this in one step. It leaves more to another thread, or splits them.
pub const BULK_FROM: usize = 4096;
/// The keys that a round of that size locks, or commits, in one step.
pub const BULK_STEP_KEYS: usize = 256;
/// Keyspace notifications of one round. Further ones are dropped; a subscriber could not buffer them anyway.
pub const ROUND_EVENTS_MAX: usize = 1 << 20;
/// Keys for which a node keeps an expiry timer in memory. Keys that expire later than these are tracked only on disk.
pub const EXPIRY_TIMERS_MAX: usize = 1 << 19;
/// Expired keys that a shard replaces with tombstones at the same time.
pub const EXPIRING_TOGETHER_MAX: usize = 256;
/// Bytes of the gossip entry with the setting for notifications.
pub const NOTIFICATIONS_BYTES_MAX: usize = 256;
/// Ranges of writes that a connection remembers for WAIT. For further writes it remembers only how many nodes acknowledged them.
pub const RECEIPTS_MAX: usize = 1 << 14;
/// The size of the records at which a primary sends a batch to the other homes, and starts the next one.
pub const MERGE_BATCH_BYTES_MAX: usize = 1 << 20;
