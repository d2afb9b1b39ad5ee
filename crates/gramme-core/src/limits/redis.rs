//! The limits of the Redis protocol, its commands and its scripts.

use super::{
    COLLECTION_ELEMENTS_MAX, PEER_QUEUE_BYTES_MAX, PEER_QUEUE_MESSAGES_MAX, REQUEST_MS, VALUE_BYTES_MAX,
};

/// Arguments of one Redis command: as many as Redis takes.
pub const RESP_ARGS_MAX: usize = 1 << 20;
/// Bytes of one argument of a Redis command. This is slightly above the value limit, so that a slightly oversized value gets a specific
/// error about its size.
pub const RESP_BULK_BYTES_MAX: usize = VALUE_BYTES_MAX + (64 << 10);
/// Bytes of one inline Redis command, and of any line that announces a count or a length.
pub const RESP_INLINE_BYTES_MAX: usize = 64 << 10;
/// Bytes of one whole Redis command.
pub const RESP_COMMAND_BYTES_MAX: usize = 64 << 20;
const _: () = assert!(
    RESP_COMMAND_BYTES_MAX > RESP_BULK_BYTES_MAX + (1 << 20),
    "a command with the largest value must fit, or SET would be refused by length"
);
/// Bytes of a client's commands that are buffered until it reads earlier replies. Beyond this limit, the node stops reading from it.
pub const PIPELINE_BYTES_MAX: usize = RESP_COMMAND_BYTES_MAX;
/// Bytes of unread replies at which a Redis client's further commands are paused.
pub const UNREAD_PAUSE_BYTES: usize = 4 << 20;
/// Bytes of unread replies for one Redis client. A node disconnects a client with more.
pub const UNREAD_CLIENT_BYTES_MAX: usize = 2 * RESP_COMMAND_BYTES_MAX;
const _: () = assert!(
    UNREAD_CLIENT_BYTES_MAX > RESP_COMMAND_BYTES_MAX + UNREAD_PAUSE_BYTES,
    "the largest reply must fit alongside the unread ones"
);
/// Bytes of unread replies for all Redis clients together. Beyond this limit, a node disconnects the client with the most.
pub const UNREAD_BYTES_MAX: usize = 256 << 20;
/// Bytes of input that a node drains before it closes a Redis connection, so that the client can still read the error. Clients may be
/// sending values of up to 512 MiB, which Redis accepts.
pub const DROPPED_BYTES_MAX: usize = 1 << 30;
/// Bytes of the pattern of KEYS, SCAN and other commands. A key has up to 1024 bytes, and each may need a character class.
pub const PATTERN_BYTES_MAX: usize = 64 << 10;
/// The time slice of a command that visits many keys, after which it yields to other clients, in microseconds.
pub const SCAN_SLICE_US: u64 = 1000;
/// Commands that one client may queue between MULTI and EXEC.
pub const TRANSACTION_COMMANDS_MAX: usize = 256 << 10;
/// Bytes of all arguments of the commands that a client queues between MULTI and EXEC.
pub const TRANSACTION_BYTES_MAX: usize = RESP_COMMAND_BYTES_MAX;
/// Keys that one client may watch.
pub const WATCHED_KEYS_MAX: usize = 1024;
/// Bytes of the reply to one Redis command or transaction. The largest hash fits.
pub const REPLY_BYTES_MAX: usize = 96 << 20;
/// The overhead that is counted for each element of a reply.
pub const REPLY_ELEMENT_BYTES: usize = 24;
const _: () = assert!(
    REPLY_BYTES_MAX + UNREAD_PAUSE_BYTES < UNREAD_CLIENT_BYTES_MAX,
    "a client must be able to read the largest reply"
);
/// Elements of a result that is not part of one collection: a union, a SORT with GET, or random members that may repeat.
pub const RESULT_ELEMENTS_MAX: usize = 2 * COLLECTION_ELEMENTS_MAX;
/// Elements that one Redis command may visit. Its shard serves no other client meanwhile.
pub const COMMAND_VISITS_MAX: usize = 8 * COLLECTION_ELEMENTS_MAX;
/// A command that compares or copies elements is also charged for their size: one extra visit for this many bytes.
pub const VISIT_BYTES: usize = 256;
/// Bytes and elements that one Redis command or transaction may write.
pub const DRAFT_BYTES_MAX: usize = 2 * RESP_COMMAND_BYTES_MAX;
pub const DRAFT_ELEMENTS_MAX: usize = 4 * COLLECTION_ELEMENTS_MAX;
/// CPU time for one execution of a script, in milliseconds, unless `server.script_ms` allows less.
pub const SCRIPT_MS: u64 = 5000;
/// Bytes of a script's Lua heap. The same limit applies separately to the script's reply, to its writes, and to the arguments and the reply
/// of each command that it calls.
pub const SCRIPT_MEMORY_BYTES_MAX: usize = 16 << 20;
/// Distinct calls of commands like SCAN and PUBSUB in one script. Each such call causes the script to be rerun.
pub const SCRIPT_QUERIES_MAX: usize = 256;
/// DBSIZE and INFO list keys up to this number, and use the homes' running counts beyond it.
pub const DBSIZE_COUNTED_MAX: u64 = 10_000;
/// Bytes of messages queued for one subscriber. A node disconnects a subscriber with more, as Redis does.
pub const SUBSCRIBER_BYTES_MAX: usize = 32 << 20;
/// Bytes of messages queued for all subscribers of a node together. A message queued for several counts once. Beyond this limit, the node
/// disconnects the subscriber with the most.
pub const SUBSCRIBERS_BYTES_MAX: usize = 256 << 20;
/// Bytes of the name of a channel, or of a pattern of channels, to which a client subscribes.
pub const CHANNEL_BYTES_MAX: usize = 1024;
/// Distinct master names that Sentinel clients may look up at one node. The node publishes each event under every such name.
pub const SENTINEL_NAMES_MAX: usize = 256;
/// Bytes of a Sentinel master name.
pub const SENTINEL_NAME_BYTES_MAX: usize = 256;
/// Bytes that the subscriptions of all clients of a node take. The node refuses further ones.
pub const SUBSCRIPTIONS_BYTES_MAX: usize = 128 << 20;
/// A node drops pub/sub messages to a peer once this many bytes are queued for it. The rest of the queue is reserved for writes.
pub const PUBSUB_QUEUE_BYTES_MAX: usize = PEER_QUEUE_BYTES_MAX / 4;
/// The same limit as above, counted in frames instead of bytes.
pub const PUBSUB_QUEUE_FRAMES_MAX: usize = PEER_QUEUE_MESSAGES_MAX / 2;
/// How long PUBLISH waits for other nodes to report their numbers of receivers, in milliseconds.
pub const PUBSUB_REPLY_MS: u64 = 100;
/// How long a node must be known to be gone before another puts back the elements that it popped for blocked clients, in milliseconds.
pub const DELIVERY_MS: u64 = 3 * REQUEST_MS;
/// Bytes of popped but undelivered elements of which a shard keeps a backup copy for other nodes. Beyond this limit, it keeps no further
/// copies.
pub const DELIVERIES_BYTES_MAX: usize = 64 << 20;
/// The lease of a watch that a node holds on a key for blocked clients, in milliseconds. The node then renews it.
pub const WATCH_MS: u64 = 5000;
/// How long a read over HTTP may wait for a change of its key, in seconds.
pub const READ_WAIT_S_MAX: u64 = 60;
/// Databases that SELECT chooses from, as many as Redis has by default.
pub const DATABASES: usize = 16;
/// How many of the latest slow commands SLOWLOG remembers.
pub const SLOW_COMMANDS_MAX: usize = 128;
/// A Redis command that takes at least this long counts as slow, in milliseconds.
pub const SLOW_COMMAND_MS: u64 = 100;
/// The largest `log.slow_ms`.
pub const SLOW_MS_MAX: u32 = 3_600_000;
