//! All limits in one place, with checks that keep them consistent. Everything in Gramme that grows has a limit here. At
//! a limit, nodes refuse or drop work with a clear error.
//!
//! Most comments name only the quantity that is limited: "Bytes of a value" means the maximum size of a value in bytes.

mod regions;
mod rounds;

pub use regions::*;
pub use rounds::*;

/// Bytes of a key, without the name of its bucket.
pub const KEY_BYTES_MAX: usize = 1024;
/// Bytes of a bucket's name.
pub const BUCKET_NAME_BYTES_MAX: usize = 64;
/// Bytes of a value in a bucket that sets no limit of its own.
pub const VALUE_BYTES_DEFAULT_MAX: usize = 1 << 20;
/// Bytes of a value in any bucket.
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// Bytes of a collection, counted as the names and values of its elements plus 20 bytes of overhead per element.
pub const COLLECTION_BYTES_MAX: u64 = 64 << 20;
/// Elements of a collection. A home stores or removes them all in one batch when it receives or deletes the whole collection.
pub const COLLECTION_ELEMENTS_MAX: usize = 1 << 20;
/// The memory that an element of a collection takes besides its name and value, in bytes.
pub const ELEMENT_MEMORY_BYTES: usize = 265;
/// A stream with consumer groups refuses new entries once it reaches this many bytes or elements. The rest of the collection limit is
/// reserved for the groups' pending entries.
pub const GROUPED_STREAM_BYTES_MAX: u64 = COLLECTION_BYTES_MAX / 8 * 7;
pub const GROUPED_STREAM_ELEMENTS_MAX: usize = COLLECTION_ELEMENTS_MAX / 8 * 7;
/// Bytes of the name of a consumer group, or of a consumer.
pub const GROUP_NAME_BYTES_MAX: usize = 1024;
/// If a consumer's reads return nothing, they update its last-seen time at most once in this many milliseconds.
pub const CONSUMER_SEEN_MS: u64 = 1000;
/// Bytes of new elements that are sent inline when a write is replicated. Beyond this limit, the other homes fetch them page by page.
pub const COLLECTION_SENT_BYTES_MAX: usize = 4 << 20;
/// The largest collection, in bytes, that is stored in a single row. Larger ones use one row per element, to limit write amplification.
pub const COLLECTION_ROW_BYTES_MAX: u64 = 8 << 10;
/// The largest collection, in bytes, for which every unreachable home gets a hint on a fallback. A hint holds all elements, so a larger
/// collection is hinted only if the available homes are too few to meet the write quorum or to store two copies.
pub const COLLECTION_HINT_BYTES_MAX: usize = 1 << 20;
/// Returns the time, in milliseconds, that a slow cluster may take to store or remove this many elements and bytes.
pub fn elements_ms(count: usize, bytes: u64) -> u64 {
    (count as u64 * 30 + bytes / 16) / 1000
}
/// Bytes of an element's name that may be part of its row's key. A longer name is stored in the row's value.
pub const ELEMENT_ROW_NAME_BYTES_MAX: usize = 512;
/// How long a node retains a snapshot of a large collection after it was superseded or requested by another node, in milliseconds. This
/// lets nodes that are slightly behind or ahead transfer only a delta.
pub const COLLECTION_STATE_MS: u64 = 2 * REQUEST_MS;
/// Retained snapshots per shard. Each takes only a few kilobytes, since it shares most of its data with the current state.
pub const COLLECTION_STATES_MAX: usize = 8192;
/// Changed elements that a home sends with its reply to a read. If more have changed, the reader fetches them.
pub const READ_CHANGES_MAX: usize = 256;
/// Ranges of a large collection in one fetch request.
pub const FETCH_RANGES_MAX: usize = 256;
/// A fetch reply ends once it reaches this many parts (elements and range checksums) or bytes. Other work runs between replies.
pub const FETCH_PAGE_PARTS_MAX: usize = 1024;
pub const FETCH_PAGE_BYTES_MAX: usize = 256 << 10;
/// The timeout for a fetch reply, in milliseconds. The other node may have to read the collection from disk first.
pub const FETCH_PAGE_MS: u64 = 5000;
/// Memory for large collections in each shard, unless its cache is larger. Beyond this limit, a shard evicts the least recently used ones,
/// and rereads them from disk when needed. A single collection may take more.
pub const COLLECTION_STATES_BYTES_MIN: u64 = 64 << 20;
/// Collections in active use get a higher memory limit: the one above, multiplied by this factor.
pub const COLLECTIONS_IN_USE_TIMES: u64 = 4;
/// A collection counts as in use for at least this many milliseconds after a request.
pub const COLLECTION_IDLE_MS: u64 = 60_000;
/// The interval at which a home checks for large collections with siblings, and merges them.
pub const UNITE_MS: u64 = 2000;
/// Maximum-size collections that one record may hold as siblings: one for each side of a network partition.
pub const COLLECTION_SIBLINGS_MAX: usize = 3;
/// Bytes of a content type.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;
/// Bytes of the metadata of one sibling: names and values together.
pub const META_BYTES_MAX: usize = 8 << 10;
/// Metadata entries of one sibling.
pub const META_ENTRIES_MAX: usize = 64;

/// The largest HTTP response header block that proxies accept by default (nginx: one memory page). Metadata that pushes the headers beyond
/// this size is accepted, with a warning.
pub const PROXY_HEAD_BYTES: usize = 4 << 10;
/// Attempts at a write with several conditions. Each attempt reads the key first, and is retried if another write has changed the key in
/// the meantime.
pub const CONDITION_ATTEMPTS_MAX: usize = 4;

/// A put to a key with more siblings than this is counted and triggers a warning.
pub const SIBLINGS_SOFT_MAX: usize = 16;
/// Siblings of a key after a put. Coordinators refuse a put that exceeds this limit, unless it reduces the number of siblings.
pub const SIBLINGS_MAX: usize = 100;
/// The total size of a key's siblings after a put, as a multiple of the bucket's value limit. Coordinators refuse a put that exceeds this
/// limit, unless it reduces the total size.
pub const SIBLING_BYTES_VALUES_MAX: usize = 4;
/// To deduplicate late retries, a record remembers the request ids of overwritten siblings, at about 36 bytes each. It keeps two groups:
/// the 16 with the latest timestamps, and the 16 with the highest overwrite sequence numbers. A retry of a write that is in neither group
/// creates a spurious sibling.
pub const SPENT_MAX: usize = 16;
/// The most request ids that a record remembers: the two groups of 16 may have none in common.
pub const SPENT_KEPT_MAX: usize = 2 * SPENT_MAX;
/// How long a record remembers these request ids, in milliseconds. Clients retry within five minutes, and two
/// clocks that are wrong by ten minutes each may differ by twenty.
pub const SPENT_MS_MAX: u64 = 30 * 60 * 1000;
/// Intervals of one record's clock that a decoder accepts.
pub const CLOCK_INTERVALS_MAX: usize = 1 << 16;
/// Ranges in one row of a seen clock. The row is rewritten with every record that extends it, so it must stay small. If a replica has
/// missed so many writes that it exceeds this limit, it drops the oldest ranges above the base (the gapless prefix). Its seen clock then
/// underreports what it has seen.
pub const SEEN_RANGES_MAX: usize = 512;
/// Incarnations in one frontier: one for each that wrote in the partition. A node warns when a frontier is more than
/// half full. A full frontier takes no new incarnations.
pub const FRONTIER_ENTRIES_MAX: usize = 4096;
/// Intervals in a context. This keeps its header to a few KiB, which every proxy accepts.
pub const CONTEXT_INTERVALS_MAX: usize = 128;

/// Bytes of one frame between peers. A frame must hold the largest record that a coordinator accepts plus one maximum-size value, because a
/// concurrent put can add that value before either coordinator sees the other's write.
pub const FRAME_BYTES_MAX: usize = 96 << 20;
const _: () = assert!(
    FRAME_BYTES_MAX
        > (SIBLING_BYTES_VALUES_MAX + 1) * VALUE_BYTES_MAX
            + SIBLINGS_MAX * (META_BYTES_MAX + 1024)
            + (1 << 20),
    "a record that coordinators accept must fit a peer frame, or replicas could never converge"
);
const _: () = assert!(
    FRAME_BYTES_MAX > COLLECTION_BYTES_MAX as usize + VALUE_BYTES_MAX,
    "and so must a write of a whole collection"
);
/// Bytes that wait to be sent to one peer. Beyond this limit, a node drops messages to that peer and counts them.
pub const PEER_QUEUE_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX;
/// Messages that wait to be sent to one peer.
pub const PEER_QUEUE_MESSAGES_MAX: usize = 16 << 10;

/// Lines of a request's trace (`Gramme-Explain`) that a peer includes in its reply.
pub const EXPLAIN_LINES_MAX: usize = 1024;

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
/// Concurrent commands that build a reply with more than [`UNREAD_PAUSE_BYTES`] of values; further ones wait. Each reserves memory for the
/// largest possible reply out of the budget for unread replies.
pub const GATHERING_MAX: usize = 2;
const _: () = assert!(
    GATHERING_MAX * RESP_COMMAND_BYTES_MAX <= UNREAD_BYTES_MAX / 2,
    "memory must remain for unread replies"
);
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
/// The script time limit while some nodes do not support rounds. In such a cluster, a script blocks its shard.
pub const LEGACY_SCRIPT_MS: u64 = 20;
/// Bytes of a script's Lua heap. The same limit applies separately to the script's reply, to its writes, and to the arguments and the reply
/// of each command that it calls.
pub const SCRIPT_MEMORY_BYTES_MAX: usize = 16 << 20;
/// Distinct calls of commands like SCAN and PUBSUB in one script. Each such call causes the script to be rerun.
pub const SCRIPT_QUERIES_MAX: usize = 256;
/// DBSIZE and INFO count keys exactly up to this number, and estimate beyond it.
pub const DBSIZE_COUNTED_MAX: u64 = 10_000;
/// Elements that one command of a script may visit in a cluster without rounds. This is more than a command can visit within
/// [`LEGACY_SCRIPT_MS`].
pub const LEGACY_SCRIPT_VISITS_MAX: usize = 1 << 18;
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
/// How long a node must be unreachable before another puts back the elements that it popped for blocked clients, in milliseconds.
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

/// Partitions of a ring: a power of two. With more, the cursors of SCAN would not fit the numbers of JavaScript.
pub const PARTITIONS_MAX: usize = 8192;
/// Partitions of a new ring if the administrator names no number.
pub const PARTITIONS_DEFAULT: usize = 256;
/// Members of a cluster (the paper, 6.6: a couple of hundred, full membership everywhere).
pub const MEMBERS_MAX: usize = 1024;
/// Bytes of an encoded layout. Each slot takes at most two bytes, and each member a few hundred.
pub const LAYOUT_BYTES_MAX: usize = 512 << 10;
/// Layouts that a node remembers: the latest ones, as the history of the ring.
pub const CHAIN_MAX: usize = 256;
/// Staged ring changes, including withdrawn and completed ones: three per member, plus headroom.
pub const STAGED_MAX: usize = 4 * MEMBERS_MAX;
/// Bytes of a staged change's name.
pub const STAGED_KEY_BYTES_MAX: usize = 64;
/// Bytes of a staged change.
pub const STAGED_BYTES_MAX: usize = 1024;
/// Bytes of a node's facts: the information that it gossips about itself.
pub const FACT_BYTES_MAX: usize = 1536;
/// Bytes of the entries in one message of gossip. A single entry may be larger.
pub const GOSSIP_BYTES_MAX: usize = 256 << 10;
/// Gossip entries that a node can hold. They cover layouts, staged changes, format levels, users, the keyspace notification setting,
/// other regions, and two entries (facts and progress) for each current, former or prospective member.
pub const GOSSIP_ENTRIES_MAX: usize =
    CHAIN_MAX + STAGED_MAX + 4 * MEMBERS_MAX + LEVELS_MAX as usize + 2 * USERS_MAX + 1 + DESCRIPTIONS_MAX;
/// The highest format level that gossip can carry.
pub const LEVELS_MAX: u32 = 255;
/// Users of a cluster, including removed ones. Nodes remember the names of removed users, so that a node that was offline does not bring
/// them back.
pub const USERS_MAX: usize = 2048;
/// Bytes of a user's name.
pub const USER_NAME_BYTES_MAX: usize = 64;
/// Tokens of a user.
pub const USER_TOKENS_MAX: usize = 8;
/// Grants of a user.
pub const USER_GRANTS_MAX: usize = 64;
/// Bytes of a user's tokens and grants.
pub const USER_BYTES_MAX: usize = 8 << 10;
/// Bytes of gossip entries that have arrived and wait until earlier ones are durable. A node drops entries beyond this
/// limit, and gets them again in a later exchange.
pub const GOSSIP_WAITING_BYTES_MAX: usize = 4 * LAYOUT_BYTES_MAX;
/// How far the timestamp of a node's facts may be ahead of a peer's system clock before the peer refuses them. The timestamp only orders
/// facts from the same node, so a clock that is off by a time zone is harmless. But a timestamp that is years ahead would outrank that
/// node's later updates.
pub const FACT_AHEAD_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The timeout for an attempt to commit a layout, in milliseconds. Until then the node retries silent members.
pub const COMMIT_MS: u64 = 8000;
/// The interval at which a commit of a layout retries silent members, in milliseconds.
pub const COMMIT_RETRY_MS: u64 = 1000;
/// How long a node may take to store a staged change of the ring durably, in milliseconds.
pub const STAGE_MS: u64 = 5000;
/// Nodes drop the gossip entries about a removed node once its removal is more than this many layout versions old.
pub const REMOVED_KNOWN_VERSIONS: u64 = 32;
/// How many peers a node notifies immediately of new gossip.
pub const GOSSIP_PUSHES: usize = 3;
/// Replicas of a partition.
pub const N_MAX: usize = 7;
/// Removed nodes that a layout remembers, so that none of them joins again with its old data: enough to remove one node
/// a day for 22 years. The layout takes 8 bytes for each.
pub const REMOVED_MAX: usize = 8 << 10;
const _: () = assert!(
    LAYOUT_BYTES_MAX > 2 * N_MAX * PARTITIONS_MAX + 8 * REMOVED_MAX + 256 * MEMBERS_MAX,
    "the largest ring must fit a layout, with a good 256 bytes for each member"
);
/// Bytes of a staged member's name, of its zone, or of one of its addresses.
pub const MEMBER_TEXT_BYTES_MAX: usize = 240;
const _: () = assert!(
    STAGED_BYTES_MAX > 4 * (MEMBER_TEXT_BYTES_MAX + 2) + 32,
    "a join must fit what gossip carries of a staged change"
);
const _: () = assert!(
    FACT_BYTES_MAX > 5 * (MEMBER_TEXT_BYTES_MAX + 2) + 32,
    "what a member says of itself must fit what gossip carries of a node"
);
/// Buckets with settings of their own.
pub const BUCKETS_MAX: usize = 1024;
/// Buckets whose sizes are counted. With more buckets that have keys, no sizes are reported.
pub const SIZED_BUCKETS_MAX: usize = 4096;

/// Bytes of one row of a file that is imported; larger than any value.
pub const ROW_BYTES_MAX: usize = 64 << 20;
/// Bytes of a key with all its siblings as one line of JSON, where one byte of text takes up to six characters.
pub const ENTRY_BYTES_MAX: usize = 6 * (SIBLING_BYTES_VALUES_MAX + 1) * VALUE_BYTES_MAX + (16 << 20);
/// Lines at the beginning of a file among which an import looks for the header.
pub const HEADER_LINES_MAX: usize = 20;
/// Bytes of the rows that an import is writing at a time; a single row may be larger.
pub const IMPORT_BYTES_MAX: usize = 64 << 20;
/// Keys in one page of a listing.
pub const LIST_PAGE_KEYS_MAX: usize = 512;
/// Keys deleted by one call to remove a bucket, which takes a few seconds. The caller repeats the call until the bucket is empty.
pub const REMOVED_KEYS_MAX: usize = 4096;
/// Bytes after which a page of a listing ends. The page includes the row that reaches the limit.
pub const LIST_PAGE_BYTES_MAX: usize = 1 << 20;
/// How many times a home tries to read its data for one request. It reads again if its reclaim frontier advanced during
/// the read, and refuses the request after the last attempt. Frontiers advance only every few seconds, and a repeated
/// read finds the data in the cache.
pub const READ_ATTEMPTS_MAX: usize = 4;

/// The request timeout, in milliseconds, unless the client sets another.
pub const REQUEST_MS: u64 = 1000;
/// The longest timeout that a client may set, in milliseconds.
pub const REQUEST_MS_MAX: u64 = 30_000;
/// How long a client waits for one node before it tries another.
pub const CLIENT_ATTEMPT_MS: u64 = 300;
/// A coordinator turns to a fallback once a home has not replied within that home's p99 latency, but never earlier than this.
pub const FALLBACK_AFTER_MS_MIN: u64 = 20;
/// The upper bound on the delay before a coordinator turns to a fallback.
pub const FALLBACK_AFTER_MS_MAX: u64 = 150;
/// A coordinator hedges a read (asks one more home) after the first home's p95, but never earlier than this.
pub const HEDGE_AFTER_MS_MIN: u64 = 2;
/// The upper bound on the delay before a hedged read.
pub const HEDGE_AFTER_MS_MAX: u64 = 100;
/// Hedged reads per hundred reads.
pub const HEDGE_PERCENT_MAX: u64 = 5;
/// The time between two pings to a peer that has sent nothing else.
pub const PING_MS: u64 = 250;
/// With no more peers than this, a cluster is small: every shard monitors every peer, and has its own connections to it.
pub const SMALL_CLUSTER_PEERS_MAX: usize = 9;
/// If a node's event loop stalls for longer than this, the node refuses the writes that waited in its sockets in the meantime.
pub const FREEZE_MS: u64 = 500;
/// How long a node refuses writes after its event loop has stalled. During this time it drains the writes that waited in its sockets.
pub const THAW_MS: u64 = 100;
/// How many times the event loop's timer must fire after a stall before the node accepts writes again. A busy machine may need longer than
/// [`THAW_MS`] to drain its sockets.
pub const THAW_ROUNDS: u32 = 4;
/// The time between two exchanges of bucket settings and gossip with one random peer.
pub const GOSSIP_MS: u64 = 1000;
/// The interval at which a node requests each peer's system time.
pub const CLOCK_POLL_MS: u64 = 1000;
/// How long a peer's reported time stays valid.
pub const CLOCK_REPORT_VALID_MS: u64 = 10 * CLOCK_POLL_MS;
/// Two clocks agree on the time if they differ by no more than this. A node reports a clock that differs by more.
pub const CLOCKS_AGREE_MS: u64 = 5000;
/// How long a write may wait for a time report from a peer. A write waits only if the node has just connected to its peers, or has heard
/// from none of them for [`FREEZE_MS`].
pub const CLOCK_WAIT_MS: u64 = 150;
/// A node does not advance its hybrid logical clock to a remote timestamp that is further ahead than this.
pub const CLOCK_AHEAD_MS_MAX: u64 = 500;

/// Hints that one node keeps for others, in MiB, unless its settings say otherwise. Beyond this limit the node refuses
/// new hints, and the coordinator asks the next fallback.
pub const HINTS_MB: u32 = 1024;
/// The most that settings may allow for hints, in MiB.
pub const HINTS_MB_MAX: u32 = 1 << 20;
/// Bytes of one partition's hint store.
pub const HINT_STORE_BYTES_MAX: u64 = 256 << 20;
/// Ranges in one hint store's seen clock. This clock is kept only in memory and never drops ranges, so at this limit the store refuses new
/// hints.
pub const HINT_RANGES_MAX: usize = 1 << 16;
/// The time between two rounds in which fallbacks offer hints to the homes.
pub const HANDOFF_MS: u64 = 1000;
/// How long a home may take to pull the hints that it was offered, before the fallback offers them again. A pull that has already begun is
/// not interrupted.
pub const OFFER_MS: u64 = 5000;
/// Hint offers in flight per shard.
pub const OFFERS_MAX: usize = 8;
/// Pull sessions from hint stores that one shard runs at a time.
pub const HINT_PULLS_MAX: usize = 32;
/// A node raises an alarm when its hints reach this percentage of their space limit.
pub const HINTS_ALARM_PERCENT: u64 = 80;
/// Bytes that a hint takes beyond its key and its value, roughly.
pub const HINT_OVERHEAD_BYTES: usize = 256;

/// Client connections of one protocol (HTTP or Redis): as many as Redis allows by default, or fewer if the process
/// may not open enough files.
pub const CLIENTS_MAX: usize = 10_000;
/// At the connection limit, a node waits for a new client's first request before it replies with an error. At most this many connections
/// wait at a time; further ones are refused immediately.
pub const REFUSED_MAX: usize = 64;
/// A node does not start if its process may open fewer files than this.
pub const FILES_MIN: usize = 256;
/// A node reserves a quarter of the files that it may open for its store and its peers, but no fewer than this.
pub const FILES_KEPT_MIN: usize = 128;
/// The upper bound on that reserve, since a store never keeps more files open.
pub const FILES_KEPT_MAX: usize = 1024;
const _: () =
    assert!(FILES_MIN > FILES_KEPT_MIN + REFUSED_MAX, "clients must find a place on the smallest machine");
/// Bytes of memory for all client requests that are arriving or being processed. If none is free, requests wait.
pub const ARRIVING_BYTES_MAX: usize = IN_FLIGHT_BYTES_MAX;
const _: () =
    assert!(ARRIVING_BYTES_MAX / 2 > RESP_COMMAND_BYTES_MAX + (1 << 20), "the largest command must fit");
/// Bytes of the rows in one restore or import request: enough for the largest collection with its siblings, plus some small rows. A request
/// that exceeds the memory budget for large requests waits until it can take the whole budget.
pub const RESTORE_BYTES_MAX: usize =
    COLLECTION_SIBLINGS_MAX * COLLECTION_BYTES_MAX as usize + VALUE_BYTES_MAX;
const _: () = assert!(RESTORE_BYTES_MAX >= FRAME_BYTES_MAX, "any other record must fit, too");
/// Returns how many milliseconds a node may take to read or write a record of this size for a restore: five seconds, and one more for
/// each MiB.
pub fn restore_ms(bytes: usize) -> u64 {
    (5 * REQUEST_MS + 1000 * (bytes as u64 >> 20)).min(REQUEST_MS_MAX)
}
/// Bytes of large requests that a node processes at a time; further ones wait for a permit.
pub const LARGE_REQUESTS_BYTES_MAX: usize = 32 << 20;
/// A request up to this size never waits for memory or for a permit.
pub const ARRIVING_SMALL_BYTES: usize = 32 << 10;
/// How long a client may be silent in the middle of a request, in milliseconds.
pub const SILENT_MS: u64 = 30_000;
/// The shorter timeout for a client that stalls in mid-request while other requests are waiting for the memory that it holds.
pub const SILENT_CONTENDED_MS: u64 = 2000;
/// Seconds of silence after which the operating system checks whether a client is still there, as with Redis.
pub const CLIENT_KEEPALIVE_S: u64 = 300;

/// Client operations in flight in one shard. Beyond this limit, the shard refuses new ones before it does any work for
/// them.
pub const IN_FLIGHT_MAX: usize = 4096;
/// The most homes that a key may have for requests to take the fast path (`docs/protocol.md#the-fast-path`).
pub const FAST_PATH_HOMES_MAX: usize = 3;
/// Bytes of the values of all client operations in flight in one shard.
pub const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;
/// Requests and acknowledgements of peers that wait for one shard's disk. Beyond this limit, the shard refuses requests
/// before it does any work for them.
pub const SERVED_MAX: usize = 16 << 10;
/// Bytes of one batch of a shard, after which the shard begins the next one; a single record may be larger.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Bytes that wait for the disk in one shard. Beyond this limit, the shard refuses puts and merges before it does any
/// work for them.
pub const UNSYNCED_BYTES_MAX: usize = 128 << 20;
/// If the engine's queue is full, a shard resubmits its batch after this time.
pub const BATCH_RETRY_MS: u64 = 5;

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
/// Damaged rows that one shard queues for mending. Further ones are mended when they are next requested.
pub const DAMAGED_ROWS_MAX: usize = 4096;
/// The interval between checks for partitions that have damaged rows with unknown keys, with up to 25 % jitter.
pub const UNKNOWN_KEYS_MS: u64 = 20_000;
/// If a partition still has damaged rows with unknown keys after this time, the node compares its keys with those of the other homes again.
pub const UNKNOWN_KEYS_RETRY_MS: u64 = 30 * 60 * 1000;
/// The time between two attempts to mend one damaged row.
pub const MEND_RETRY_MS: u64 = 500;
/// The interval at which a home finds out what all homes have seen, and reclaims tombstones, with up to 25 % jitter.
pub const RECLAIM_MS: u64 = 2000;
/// In a partition without tombstones, a home runs only one in this many reclaim passes.
pub const RECLAIM_QUIET_ROUNDS: u32 = 32;
/// A home first checks a tombstone this long after the delete. It is unlikely that all homes have seen it sooner.
pub const RECLAIM_DELAY_MS: u64 = 4000;
/// [`RECLAIM_MS`] at a node that evicts, and so needs the memory of its tombstones.
pub const RECLAIM_URGENT_MS: u64 = 200;
/// [`RECLAIM_DELAY_MS`] in a cluster that has a cache.
pub const RECLAIM_URGENT_DELAY_MS: u64 = 1000;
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
/// The time in which a node rereads all its home partitions once, unless settings say otherwise: a week.
pub const SCRUB_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// The minimum delay between a value's expiry and its removal. If a home must replace the value with a tombstone instead, it usually does
/// so within six times this delay.
pub const EXPIRY_AFTER_MS: u64 = 60 * 1000;
/// If an expired value still cannot be reclaimed after this long, because a home is down, it is replaced with a tombstone, which is
/// smaller.
pub const EXPIRY_HELD_BACK_MS: u64 = 10 * 60 * 1000;
/// Bytes of a certificate or key file that is configured under `[tls]`.
pub const TLS_FILE_BYTES_MAX: u64 = 1 << 20;
/// How long after startup a node in a new cluster waits for members that it has never heard from, before it proceeds without them.
pub const BEGIN_WITHOUT_MS: u64 = 5000;
