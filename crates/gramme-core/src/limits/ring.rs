//! The limits of layouts, gossip, users and ring changes.

use super::DESCRIPTIONS_MAX;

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
/// Gossip entries that a node can hold. They cover layouts, staged changes, users, the keyspace notification setting,
/// other regions, and two entries (facts and progress) for each current, former or prospective member.
pub const GOSSIP_ENTRIES_MAX: usize =
    CHAIN_MAX + STAGED_MAX + 4 * MEMBERS_MAX + 2 * USERS_MAX + 1 + DESCRIPTIONS_MAX;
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
/// The removed tokens and permissions that a user's entry remembers, so that they beat concurrent additions.
pub const USER_REMOVALS_MAX: usize = 32;
/// The nodes whose last edits a user's entry tells apart. A concurrent addition is lost if more nodes have edited the user since.
pub const USER_AUTHORS_MAX: usize = 64;
/// Bytes of a user's gossip entry, which also has stamps, authors and removals.
pub const USER_ENTRY_BYTES_MAX: usize = 2 * USER_BYTES_MAX;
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
/// Strict buckets in a cluster.
pub const STRICT_BUCKETS_MAX: usize = 64;
