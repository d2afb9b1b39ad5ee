//! The table of what each format level allows.

use alloc::format;
use alloc::string::String;

/// Each row has a feature, its level, the end of a sentence that begins with "older releases", and its entry in `docs/upgrade.md`.
macro_rules! features {
    ($($feature:ident: $level:literal, $obstacle:literal, $summary:literal;)*) => {
        /// Something that a cluster may use only from some level on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = concat!("Older releases ", $obstacle, ".")] $feature,)*
        }

        impl Feature {
            pub const ALL: &[Feature] = &[$(Feature::$feature,)*];

            /// The lowest level that allows it.
            pub const fn level(self) -> u32 {
                match self {
                    $(Feature::$feature => $level,)*
                }
            }

            /// What it enables, in Markdown.
            pub const fn summary(self) -> &'static str {
                match self {
                    $(Feature::$feature => $summary,)*
                }
            }

            const fn obstacle(self) -> &'static str {
                match self {
                    $(Feature::$feature => $obstacle,)*
                }
            }
        }
    };
}

features! {
    Users: 1, "have no users",
        "[users](users.md)";
    Counters: 2, "cannot read counters and collections",
        "[counters](redis.md#counters), [collections](redis.md#collections)";
    Groups: 3, "cannot read the groups and counters of a stream",
        "[consumer groups](redis.md#consumer-groups), XSETID, the counters of XINFO STREAM";
    HyperLogLogs: 3, "cannot merge HyperLogLogs",
        "PFADD, PFMERGE";
    Notifications: 3, "have no keyspace notifications",
        "[keyspace notifications](notifications.md)";
    Eviction: 3, "cannot evict keys",
        "[eviction](caches.md)";
    Copies: 3, "cannot change N",
        "[changing N](membership.md#changing-n)";
    Skipping: 3, "cannot change the ring without absent members",
        "ring changes that skip [members that are down](membership.md#members-that-are-down)";
    LargeRings: 3, "cannot read the layout of a large ring",
        "[more than 256 members](sizing.md#nodes)";
    Regions: 3, "know no regions",
        "[regions](regions.md)";
    AllCommands: 3, "lack some commands",
        "all other commands";
    Lifetimes: 4, "cannot merge this value",
        "merges that respect [TTL changes](protocol/data-types.md#ttls) and removals, [ETags](http.md#conditions) that change on expiry";
    UserEdits: 4, "cannot merge edits of users",
        "[removals of users and tokens](users.md#rotating-a-token) that beat concurrent edits, `backup` and `no-scripts`";
    Rotation: 4, "cannot rotate the secret",
        "[rotating the cluster secret](three-machines.md#rotate-the-cluster-secret)";
    CacheFrontiers: 4, "cannot remove a cache's tombstones without an absent home",
        "[caches that survive an absent node](caches.md#while-a-node-is-away)";
    BulkWrites: 4, "cannot write in bulk",
        "[flushes without tombstones](protocol/deletes.md#flushes), restores and imports in batches";
    Strict: 4, "have no strict buckets",
        "[strict buckets](strict.md)";
    Feed: 4, "have no change feed",
        "the [change feed](feed.md)";
    FieldTtls: 4, "cannot read the TTLs of fields",
        "the [TTLs of fields](redis.md#ttls-of-fields)";
    Tracking: 4, "do not report their changes",
        "[client-side caches](client-caches.md)";
    NoOps: 4, "count writes that change nothing",
        "WATCH that ignores writes which change nothing";
    Quotas: 5, "have no quotas and shares",
        "[quotas and shares](quotas.md)";
    Compression: 5, "cannot read compressed data",
        "[compression](storage.md#compression) on disk and in backups";
    Journals: 5, "keep no journals of changes",
        "[restarts, catching up, listings and compaction](storage.md#what-events-cost) that do not read all data";
    Snapshots: 5, "take no snapshots",
        "backups and exports [of one moment](backups.md#create), and [restore points](backups.md#restore-points)";
    Orphans: 5, "do not ask for the commits of a lost executor",
        "transactions that [stay whole](rounds.md#failures) if nodes notice a failure at different times";
}

impl Feature {
    pub const fn is_allowed_at(self, level: u32) -> bool {
        level >= self.level()
    }

    /// Tells a user why the cluster refuses it, and what to do.
    pub fn refusal(self) -> String {
        format!("older releases {}: {}", self.obstacle(), Feature::REMEDY)
    }

    pub const REMEDY: &str = "once all nodes are up and run this release, run `gramme cluster upgrade`";
}
