//! The table of what each format level allows.

use alloc::format;
use alloc::string::String;

/// Each row has a feature, its level, and the end of a sentence that begins with "older releases".
macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident: $level:literal, $obstacle:literal;)*) => {
        /// Something that a cluster may use only from some level on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            pub const ALL: &[Feature] = &[$(Feature::$feature,)*];

            /// The lowest level that allows it.
            pub const fn level(self) -> u32 {
                match self {
                    $(Feature::$feature => $level,)*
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
    /// A cluster can have users.
    Users: 1, "have no users";
    /// Clients can increment counters.
    Counters: 2, "cannot read counters and collections";
    /// Streams can have consumer groups.
    Groups: 3, "cannot read the groups and counters of a stream";
    /// Clients can add to HyperLogLogs.
    HyperLogLogs: 3, "cannot merge HyperLogLogs";
    /// Clients can subscribe to keyspace notifications.
    Notifications: 3, "have no keyspace notifications";
    /// Buckets can evict keys.
    Eviction: 3, "cannot evict keys";
    /// N can change.
    Copies: 3, "cannot change N";
    /// A ring change can go on without absent members.
    Skipping: 3, "cannot change the ring without absent members";
    /// A ring can grow beyond 256 members ([`crate::layout::size`]).
    LargeRings: 3, "cannot read the layout of a large ring";
    /// A cluster can be linked with other regions.
    Regions: 3, "know no regions";
    /// All commands work. Later levels only change how concurrent writes merge.
    AllCommands: 3, "lack some commands";
    /// Records say when their TTL changed, and which increments of an element were removed.
    Lifetimes: 4, "cannot merge this value";
    /// The removal of a user or a token beats a concurrent edit, and users can have `backup` and `no-scripts`.
    UserEdits: 4, "cannot merge edits of users";
    /// All nodes can read the cluster file of a [rotation](crate::secrets).
    Rotation: 4, "cannot rotate the secret";
    /// Caches remove tombstones without an absent home, and ask other regions which keys they use.
    CacheFrontiers: 4, "cannot remove a cache's tombstones without an absent home";
    /// Homes flush whole partitions, create keys in batches, and send large pages to other regions.
    BulkWrites: 4, "cannot write in bulk";
    /// Buckets can be strict.
    Strict: 4, "have no strict buckets";
    /// A bucket can have a change feed.
    Feed: 4, "have no change feed";
    /// The fields of a hash can have TTLs.
    FieldTtls: 4, "cannot read the TTLs of fields";
    /// All nodes report their changes to those whose clients cache keys.
    Tracking: 4, "do not report their changes";
    /// WATCH ignores writes that change nothing, and doors count the subscribers for a script's PUBLISH.
    NoOps: 4, "count writes that change nothing";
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
