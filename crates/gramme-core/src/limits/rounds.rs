//! The limits and timeouts of rounds, in which Redis commands run (`docs/commands.md`).

/// A node continues without a peer that has not replied to pings for this many milliseconds.
pub const SILENCE_MS: u64 = 300;
/// A command that has not begun to commit after this many milliseconds fails. Scripts and large commands get more.
pub const ROUND_MS: u64 = 10_000;
/// How much longer a door waits for a commit, and a primary keeps its locks.
pub const COMMIT_WAIT_MS: u64 = 5000;
/// A round continues without a door that has not replied to a claim for this many milliseconds.
pub const CLAIM_MS: u64 = 100;
/// After a round has waited this long for a slow round's lock, the commands that do not need that lock continue separately.
pub const BLOCKED_MS: u64 = 10;
/// A round counts as slow if it runs on its own thread, or has held locks for this many milliseconds.
pub const SLOW_ROUND_MS: u64 = 500;
/// For this many milliseconds, a door whose rounds keep conflicting with others sends its commands to a queue that all doors share.
pub const CONTENDED_MS: u64 = 2000;
/// Work that may keep a node busy for this many milliseconds is announced, so that peers do not consider the node down.
pub const BUSY_FROM_MS: u64 = 100;
/// Runs in one round.
pub const ROUND_RUNS_MAX: usize = 256;
/// Bytes of commands after which a round takes no further run.
pub const ROUND_INPUT_BYTES: usize = 1 << 20;
/// Bytes of replies and writes after which the remaining commands move to another round.
pub const ROUND_OUTPUT_BYTES: usize = 4 << 20;
/// Keys in one request for locks, and changes in one commit. A round with more sends several.
pub const LOCK_KEYS_MAX: usize = 2048;
/// Bytes of values after which a primary continues its grant in another message.
pub const GRANTED_BYTES: usize = 1 << 20;
/// Bytes of changes after which a commit waits for its primaries before it sends more.
pub const COMMIT_BYTES_MAX: usize = 4 << 20;
/// Bytes of a round's transactions up to which other nodes keep a copy, to finish them if the executor is lost.
pub const KEPT_COMMIT_BYTES_MAX: usize = 256 << 10;
/// How long they keep it, in milliseconds.
pub const KEPT_COMMIT_MS: u64 = 1000;
/// Such copies at one shard.
pub const KEPT_COMMITS_MAX: usize = 1024;
/// Bytes of a run up to which its door sends it again in case a message was lost.
pub const RUN_RESENT_BYTES_MAX: usize = 64 << 10;
/// Bytes of a script up to which its text always travels with it. A longer one is named by its hash.
pub const SCRIPT_SENT_BYTES_MAX: usize = 256;
/// Threads of one shard for slow scripts and commands.
pub const SCRIPT_THREADS_MAX: usize = 4;
/// CPU time after which a script moves from its shard's thread to one of these, in milliseconds.
pub const SHARD_SCRIPT_MS: u64 = 5;
/// Visited elements after which a command moves there.
pub const SHARD_VISITS_MAX: usize = 1 << 17;
/// Keyspace notifications of one round. Further ones are dropped; a subscriber could not buffer them anyway.
pub const ROUND_EVENTS_MAX: usize = 1 << 20;
/// Keys whose expiry a node watches in memory. Those that expire later wait on disk.
pub const EXPIRY_TIMERS_MAX: usize = 1 << 19;
/// Expired keys that a shard replaces with tombstones at the same time.
pub const EXPIRING_TOGETHER_MAX: usize = 256;
/// Bytes of the gossip entry with the setting for notifications.
pub const NOTIFICATIONS_BYTES_MAX: usize = 256;
/// Ranges of writes that a connection remembers for WAIT. For further ones it keeps only the number of copies.
pub const RECEIPTS_MAX: usize = 1 << 14;
