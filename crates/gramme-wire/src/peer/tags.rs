//! The tags that identify messages and their parts on the wire. They never change.

pub(super) const READ: u8 = 1;
pub(super) const READ_REPLY: u8 = 2;
pub(super) const MERGE: u8 = 3;
pub(super) const MERGE_REPLY: u8 = 4;
pub(super) const FORWARD: u8 = 5;
pub(super) const FORWARD_REPLY: u8 = 6;
pub(super) const LIST: u8 = 7;
pub(super) const LIST_REPLY: u8 = 8;
pub(super) const PING: u8 = 9;
pub(super) const PONG: u8 = 10;
pub(super) const BUCKETS_DIGEST: u8 = 11;
pub(super) const BUCKETS: u8 = 12;
pub(super) const REFUSED: u8 = 13;
pub(super) const DIGESTS: u8 = 14;
pub(super) const DIGESTS_REPLY: u8 = 15;
pub(super) const PULL: u8 = 16;
pub(super) const PULL_MORE: u8 = 17;
pub(super) const PULL_REPLY: u8 = 18;
pub(super) const OFFER: u8 = 22;
pub(super) const OFFER_REPLY: u8 = 23;
pub(super) const SURVEY: u8 = 34;
pub(super) const SURVEY_REPLY: u8 = 35;
pub(super) const FREEZE: u8 = 36;
pub(super) const FREEZE_REPLY: u8 = 37;
pub(super) const ENDS: u8 = 38;
pub(super) const PAXOS: u8 = 50;
pub(super) const PAXOS_REPLY: u8 = 51;
pub(super) const SAME: u8 = 52;
pub(super) const UNKNOWN: u8 = 53;
pub(super) const CHANGED: u8 = 54;
pub(super) const WATCH: u8 = 55;
pub(super) const WATCHED: u8 = 56;
pub(super) const FETCH: u8 = 57;
pub(super) const FETCH_REPLY: u8 = 58;
pub(super) const TRANSACT: u8 = 59;
pub(super) const CHECK: u8 = 60;
pub(super) const CHECKED: u8 = 61;
pub(super) const READ_PRIMARY: u8 = 62;
pub(super) const SET: u8 = 63;
pub(super) const CONFIRM: u8 = 70;
pub(super) const CONFIRMED: u8 = 71;
pub(super) const NOTIFY: u8 = 72;
pub(super) const MERGE_BATCH: u8 = 73;
pub(super) const STORED: u8 = 74;
pub(super) const LAST_USED: u8 = 75;
pub(super) const LAST_USED_REPLY: u8 = 76;
pub(super) const EVICT: u8 = 77;
pub(super) const EVICTED: u8 = 78;
pub(super) const RELAY: u8 = 79;
pub(super) const FENCED: u8 = 80;
pub(super) const SEEN: u8 = 81;
pub(super) const SEEN_REPLY: u8 = 82;
pub(super) const FLUSH: u8 = 83;
pub(super) const FLUSHED: u8 = 84;
pub(super) const CREATE: u8 = 85;
pub(super) const CREATED: u8 = 86;
pub(super) const MERGE_COMMITTED: u8 = 87;
pub(super) const STRICT: u8 = 88;
pub(super) const STRICT_REPLY: u8 = 89;
pub(super) const REGION: u8 = 90;
pub(super) const REGION_REPLY: u8 = 91;
pub(super) const FEED: u8 = 92;
pub(super) const FEED_REPLY: u8 = 93;
pub(super) const ACCEPTOR: u8 = 94;
pub(super) const ACCEPTOR_REPLY: u8 = 95;
pub(super) const SNAPSHOT: u8 = 96;
pub(super) const SNAPSHOT_REPLY: u8 = 97;
pub(super) const COPY: u8 = 40;
pub(super) const COPY_REPLY: u8 = 41;

pub(super) const TREE_ROOTS: u8 = 26;
pub(super) const TREE_NODES: u8 = 27;
pub(super) const TREE_NODES_REPLY: u8 = 28;
pub(super) const TREE_KEYS: u8 = 29;
pub(super) const TREE_KEYS_REPLY: u8 = 30;
pub(super) const AUDIT_DONE: u8 = 31;

pub(super) const FORWARD_DONE: u8 = 0;
pub(super) const FORWARD_FAILED: u8 = 1;

/// The byte that begins the optional last part of a `PullReply` or a `CopyReply`.
pub(super) const CACHES_FOLLOW: u8 = 128;
/// The byte that begins the optional last part of a `Pull`.
pub(super) const ROOT_FOLLOWS: u8 = 130;
/// The optional bytes at the end of a `PullReply`.
pub(super) const SENDER_IDLE: u8 = 129;
pub(super) const SAME_ROOT: u8 = 130;
/// The byte that begins the optional last part of a `ListReply`.
pub(super) const COUNT_FOLLOWS: u8 = 128;
