//! The requests that concern the cluster, and not its keys.

use super::{ChangeRequest, ListPage, Request};
use gramme_core::LayoutHash;
use gramme_core::bucket::BucketSettings;
use gramme_core::gossip::user::User;
use gramme_core::notifications::Flags;
use gramme_wire::Topic;

/// Those marked "shard 0 only" must be sent to that shard.
#[derive(Clone, Debug)]
pub enum AdminRequest {
    /// Learn what a majority of the members knows about a topic. A change of it must begin with this, and succeeds once a majority has
    /// stored it; shard 0 only.
    CatchUp(Topic),
    /// Set which keyspace notifications the cluster sends; shard 0 only.
    SetNotifications(Flags),
    /// List the Raft groups of the strict buckets that were emptied and converted back; shard 0 only.
    ClosedGroups,
    /// Read the settings of every configured bucket; shard 0 only.
    Buckets,
    /// List the buckets whose settings an administrator has made; shard 0 only.
    ConfiguredBuckets,
    /// Set all settings of a bucket; shard 0 only.
    SetBucket(String, BucketSettings),
    /// Like `SetBucket`, for the [settings](gramme_core::bucket::SETTINGS) with these names alone.
    ChangeBucket(String, BucketSettings, Vec<&'static str>),
    /// Like `SetBucket`, but needs no majority. Any settings that an administrator makes win over these, even earlier ones that have not
    /// arrived yet.
    SetBucketDefault(String, BucketSettings),
    /// Begin to convert a bucket to a strict one; shard 0 only.
    MakeStrict(String),
    /// Abort that conversion, or convert an empty bucket back; shard 0 only.
    MakeOrdinary(String),
    /// Found a strict bucket anew from its best replica, because its majority is lost; shard 0 only.
    Recover(String),
    /// Ask a strict bucket's leader for the bucket's stage and size.
    Inspect(String),
    /// List one page of the ordinary values under a strict bucket's name; any shard.
    ListHidden(ListPage),
    /// Delete all those values; any shard.
    RemoveHidden(String),
    /// Abort the script that a strict bucket's leader runs.
    KillScript(String),
    /// Report the replicas of every strict bucket.
    StrictBuckets,
    /// Report the status of this node and its peers.
    Status,
    /// Report what each node has published about itself, as far as this node knows; shard 0 only.
    Nodes,
    /// Show the ring as this node knows it: layouts, staged changes, nodes that ask to join, and each node's
    /// progress; shard 0 only.
    Ring,
    /// Ask the members whether they can vote on a ring change; shard 0 only.
    Votes,
    /// Stage a change of the ring; shard 0 only.
    Stage(ChangeRequest),
    /// Discard all staged changes; shard 0 only.
    Unstage,
    /// Show what a commit of the staged changes would do; shard 0 only.
    Plan,
    /// Commit the plan that has this hash; shard 0 only.
    Commit(LayoutHash),
    /// Commit the plan with this hash, although a majority of the members is permanently lost. This starts a new lineage, which fences the
    /// old one; shard 0 only.
    ForceCommit(LayoutHash),
    /// Cancel all running and pending ring changes, by committing a return to the layout that reads use; shard 0 only.
    Abort,
    /// Create, change or remove a user. `None` stands for no user. Declined if the user is no longer as `before` says; shard 0 only.
    SetUser { name: String, before: Option<Box<User>>, after: Option<Box<User>> },
    /// Show which partitions this shard is receiving and handing over in a ring change.
    Transfers,
    /// Pause (`true`) or resume all transfers to and from this shard.
    PauseTransfers(bool),
    /// Show how far this shard's home partitions differ from the copies at their other homes.
    Repair,
    /// Compare all home partitions of this shard now. The caller asks each shard.
    RepairNow,
    /// Reread the rows of a bucket, or of all buckets. The caller asks each shard.
    Verify(Option<String>),
}

impl From<AdminRequest> for Request {
    fn from(request: AdminRequest) -> Request {
        Request::Admin(request)
    }
}
