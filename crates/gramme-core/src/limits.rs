//! All limits in one place, with checks that keep them consistent. Everything in Gramme that grows has a limit here. At
//! a limit, nodes refuse or drop work with a clear error.
//!
//! Most comments name only the quantity that is limited: "Bytes of a value" means the maximum size of a value in bytes.

mod redis;
mod regions;
mod ring;
mod rounds;
mod upkeep;

pub use redis::*;
pub use regions::*;
pub use ring::*;
pub use rounds::*;
pub use upkeep::*;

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
pub const MERGE_SIBLINGS_MS: u64 = 2000;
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
/// A flush deletes a partition's keys one by one if it has at most this many.
pub const FLUSH_ONE_BY_ONE_KEYS_MAX: usize = 64;
/// Records that a home removes in one step of a flush.
pub const FLUSH_PAGE_KEYS_MAX: usize = 1024;
/// Puts in one batch of new keys.
pub const CREATE_PUTS_MAX: usize = 512;
/// Bytes of keys and values after which such a batch ends.
pub const CREATE_BYTES_MAX: usize = 256 << 10;
/// Bytes after which a page of a listing ends. The page includes the row that reaches the limit.
pub const LIST_PAGE_BYTES_MAX: usize = 1 << 20;
/// How many times a home tries to read its data for one request. It reads again if its reclaim frontier advanced during
/// the read, and refuses the request after the last attempt. Frontiers advance only every few seconds, and a repeated
/// read finds the data in the cache.
pub const READ_ATTEMPTS_MAX: usize = 4;

/// The request timeout, in milliseconds, unless the client sets another.
pub const REQUEST_MS: u64 = 1000;
/// For how long a node tries to take a snapshot. That outlasts the wait after a node has failed.
pub const SNAPSHOT_MS: u64 = 8_000;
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
/// Client operations that wait for their turn in one shard. Beyond this limit, the shard refuses new ones.
pub const INTAKE_WAITING_MAX: usize = 65_536;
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

/// Bytes of a certificate or key file that is configured under `[tls]`.
pub const TLS_FILE_BYTES_MAX: u64 = 1 << 20;
/// How long after startup a node in a new cluster waits for members that it has never heard from, before it proceeds without them.
pub const BEGIN_WITHOUT_MS: u64 = 5000;
