//! Says for every request how a node must treat it. The matches have no wildcard, so a new request does not compile until it has a row.

use crate::request::{AdminRequest, Request, SnapshotCall};
use gramme_commands::script::Query;
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_wire::strict::{RaftRequest, StrictRequest};
use gramme_wire::transact::{LedgerMessage, Lock, Receipt, Run, Transact};
use gramme_wire::{PeerRequest, Pulled, Put, Replicated};

/// A client waits for the request, and this shard does not coordinate it.
pub(super) const FOR_CLIENT: u16 = 1;
/// It asks this node to act as a primary. Reports do not: a peer that hears nobody goes on sending those.
pub(super) const FOR_PRIMARY: u16 = 1 << 1;
/// A duplicate is ignored.
pub(super) const ONCE: u16 = 1 << 2;
/// It is refused if the ring has moved on without its sender.
pub(super) const READS: u16 = 1 << 3;
/// It is refused after its deadline. A merge is accepted however late it arrives.
pub(super) const EXPIRES: u16 = 1 << 4;
/// It is refused at once while too many requests wait. Others are refused only if they would have to wait too.
pub(super) const SHED: u16 = 1 << 5;

/// A node that is not a member, or is stopping, refuses the call.
pub(super) const DATA: u16 = 1 << 6;
/// It waits for its turn in the intake. Others mostly wait anyway, like a long poll, or are an administrator's.
pub(super) const QUEUED: u16 = 1 << 7;
/// It yields to other calls in the intake.
pub(super) const BULK: u16 = 1 << 8;
/// It has a client's own timeout, and is refused while that is cheap and its outcome certain. The clients of other calls expect a busy
/// server to be slow, not to fail.
pub(super) const TIMED: u16 = 1 << 9;
/// It waits while a cache evicts.
pub(super) const GROWS: u16 = 1 << 10;
/// It may last for minutes, so neither a conversion nor a node that is stopping waits for it.
pub(super) const LONG_POLL: u16 = 1 << 11;

#[derive(Clone, Copy)]
pub(super) struct Properties<'r> {
    flags: u16,
    pub(super) scope: Scope<'r>,
    /// The version of the layouts under which a client's write was sent; 0 for anything else.
    pub(super) layout_version: u64,
}

/// The data that a request touches in a way that depends on whether its bucket is strict.
#[derive(Clone, Copy)]
pub(super) enum Scope<'r> {
    Nothing,
    Key(&'r Key),
    Bucket(&'r str),
    Keys(&'r [Key]),
    Puts(&'r [Put]),
    Records(&'r [Pulled]),
    Batch(&'r [Replicated]),
    Lock(&'r Lock),
    Run(&'r Run),
    Receipt(&'r Receipt),
    AllBuckets,
}

impl<'r> Properties<'r> {
    pub(super) fn has(self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    pub(super) fn of_call(request: &'r Request) -> Properties<'r> {
        let (flags, scope) = match request {
            Request::Get(get) => (DATA | QUEUED | TIMED, Scope::Key(&get.key)),
            Request::Put(put) => (DATA | QUEUED | TIMED | GROWS, Scope::Key(&put.key)),
            Request::GetString(get) => (DATA | QUEUED, Scope::Key(&get.key)),
            Request::SetString(put) => (DATA | QUEUED | GROWS, Scope::Key(&put.key)),
            // A run is admitted and routed when it is submitted.
            Request::Run(_) => (0, Scope::Nothing),
            Request::Confirm(receipt, _) => (DATA, Scope::Receipt(receipt)),
            Request::List(page) => (DATA | QUEUED | BULK, Scope::Bucket(&page.bucket)),
            Request::Feed(call) => (DATA | LONG_POLL, Scope::Bucket(&call.page.bucket)),
            Request::Copy(_) => (DATA | QUEUED | BULK, Scope::AllBuckets),
            Request::Snapshot(call) => match **call {
                SnapshotCall::Take(_) | SnapshotCall::Close(_) | SnapshotCall::History => {
                    (DATA | LONG_POLL, Scope::Nothing)
                }
                _ => (DATA | QUEUED | BULK, Scope::Nothing),
            },
            Request::Flush(_, bucket) => (DATA | QUEUED | BULK, Scope::Bucket(bucket)),
            Request::Create(puts) => (DATA | QUEUED | BULK, Scope::Puts(puts)),
            Request::Watch(key, _) => (DATA | LONG_POLL, Scope::Key(key)),
            Request::Restore(restore) => (DATA | QUEUED | BULK | GROWS, Scope::Key(&restore.key)),
            Request::RestoreNew(records) => (DATA | QUEUED | BULK | GROWS, Scope::Records(records)),
            Request::RestoreStrict(_) => (DATA | QUEUED | BULK, Scope::Nothing),
            Request::Replicate(..) | Request::MarkRestored(..) => (DATA, Scope::Nothing),
            Request::Locate(key) => (DATA, Scope::Key(key)),
            Request::Sizes(_) => (0, Scope::AllBuckets),
            Request::RandomKey(_, bucket) => (0, Scope::Bucket(bucket)),
            Request::Admin(
                AdminRequest::SetBucket(..)
                | AdminRequest::ChangeBucket(..)
                | AdminRequest::SetBucketDefault(..)
                | AdminRequest::SetNotifications(_),
            ) => (DATA, Scope::Nothing),
            Request::Bucket(_) | Request::Admin(_) => (0, Scope::Nothing),
        };
        Properties { flags, scope, layout_version: 0 }
    }

    pub(super) fn of_peer(request: &'r PeerRequest) -> Properties<'r> {
        // Repairs have no version, and go on under a strict bucket's name.
        let merged = |key, version| if version == 0 { Scope::Nothing } else { Scope::Key(key) };
        let (flags, scope, layout_version) = match request {
            PeerRequest::Read { key, .. } => (FOR_CLIENT | READS | EXPIRES, Scope::Key(key), 0),
            PeerRequest::ReadPrimary { key, .. } => (FOR_CLIENT | FOR_PRIMARY | READS, Scope::Key(key), 0),
            PeerRequest::Check { keys } => (FOR_CLIENT | READS, Scope::Keys(keys), 0),
            PeerRequest::Merge { key, layout_version, .. } => {
                (FOR_CLIENT | SHED, merged(key, *layout_version), *layout_version)
            }
            PeerRequest::MergeCommitted { key, layout_version, .. } => {
                (FOR_CLIENT, merged(key, *layout_version), *layout_version)
            }
            PeerRequest::MergeBatch { records, layout_version } => {
                (FOR_CLIENT | SHED, Scope::Batch(records), *layout_version)
            }
            PeerRequest::Forward { put } => (ONCE | EXPIRES, Scope::Key(&put.key), 0),
            PeerRequest::Set { put } => (FOR_PRIMARY | ONCE | EXPIRES | SHED, Scope::Key(&put.key), 0),
            PeerRequest::Create { puts } => (ONCE | EXPIRES, Scope::Puts(puts), 0),
            PeerRequest::List { bucket, .. } => (READS | EXPIRES, Scope::Bucket(bucket), 0),
            PeerRequest::Copy { .. } => (READS | EXPIRES, Scope::Nothing, 0),
            PeerRequest::Snapshot(_) => (ONCE | EXPIRES, Scope::Nothing, 0),
            PeerRequest::Evict { .. } | PeerRequest::Flush { .. } => (EXPIRES, Scope::Nothing, 0),
            PeerRequest::Transact { message, .. } => match &**message {
                Transact::Run { run, .. } => (FOR_PRIMARY | ONCE, Scope::Run(run), 0),
                Transact::Lock(lock) => (FOR_PRIMARY, Scope::Lock(lock), 0),
                Transact::Recover(_) => (FOR_PRIMARY, Scope::Nothing, 0),
                Transact::Commit(_) => (ONCE, Scope::Nothing, 0),
                Transact::Ledger(message) => match message {
                    LedgerMessage::Prepare { .. } => (ONCE, Scope::Nothing, 0),
                    LedgerMessage::Ask(_) => (FOR_PRIMARY, Scope::Nothing, 0),
                    LedgerMessage::Append { .. } | LedgerMessage::Confirm(_) => {
                        (FOR_CLIENT, Scope::Nothing, 0)
                    }
                    LedgerMessage::Answer { .. }
                    | LedgerMessage::Collect { .. }
                    | LedgerMessage::Confirmed { .. }
                    | LedgerMessage::Promised { .. }
                    | LedgerMessage::Synced { .. }
                    | LedgerMessage::Lacking { .. } => (0, Scope::Nothing, 0),
                },
                Transact::Claim { .. }
                | Transact::Claimed { .. }
                | Transact::Ran { .. }
                | Transact::Granted(_)
                | Transact::Blocked { .. }
                | Transact::Moved { .. }
                | Transact::Wound { .. }
                | Transact::Inquire { .. }
                | Transact::Release { .. }
                | Transact::Committed { .. }
                | Transact::Capacity(_)
                | Transact::Usage(_)
                | Transact::Delivery(_)
                | Transact::Recovered { .. }
                | Transact::Busy { .. }
                | Transact::Deposed { .. }
                | Transact::Resigned { .. }
                | Transact::SlowDisk { .. }
                | Transact::Abandon { .. }
                | Transact::Orphaned { .. }
                | Transact::Propose { .. }
                | Transact::Recall { .. }
                | Transact::Recalled { .. }
                | Transact::Poll { .. }
                | Transact::Voted { .. } => (0, Scope::Nothing, 0),
            },
            PeerRequest::Strict(call) => match &call.request {
                StrictRequest::Submit { .. } => (FOR_CLIENT | SHED, Scope::Nothing, 0),
                StrictRequest::Raft { request: RaftRequest::Append { entries, .. }, .. }
                    if !entries.is_empty() =>
                {
                    (FOR_CLIENT, Scope::Nothing, 0)
                }
                _ => (0, Scope::Nothing, 0),
            },
            PeerRequest::Fetch { .. }
            | PeerRequest::Watch { .. }
            | PeerRequest::Confirm { .. }
            | PeerRequest::Share { .. }
            | PeerRequest::LastUsed { .. }
            | PeerRequest::Seen
            | PeerRequest::Held
            | PeerRequest::NewestEvicted { .. }
            | PeerRequest::Ping
            | PeerRequest::BucketsDigest { .. }
            | PeerRequest::Buckets { .. }
            | PeerRequest::Reconcile(_)
            | PeerRequest::TreeRoots { .. }
            | PeerRequest::TreeNodes { .. }
            | PeerRequest::TreeKeys { .. }
            | PeerRequest::AuditDone
            | PeerRequest::Digests { .. }
            | PeerRequest::Pull { .. }
            | PeerRequest::PullMore { .. }
            | PeerRequest::Offer { .. }
            | PeerRequest::Survey { .. }
            | PeerRequest::Freeze { .. }
            | PeerRequest::Ends { .. }
            | PeerRequest::Paxos(_)
            | PeerRequest::Acceptor
            | PeerRequest::Feed(_)
            | PeerRequest::Region(_)
            | PeerRequest::Relay(_) => (0, Scope::Nothing, 0),
        };
        Properties { flags, scope, layout_version }
    }
}

impl<'r> Scope<'r> {
    /// Returns the first bucket that the request names, and that is wanted.
    pub(super) fn find_bucket(self, is_wanted: impl Fn(&str) -> bool) -> Option<&'r str> {
        let is_wanted = |bucket: &&str| is_wanted(bucket);
        match self {
            Scope::Nothing | Scope::Receipt(_) | Scope::AllBuckets => None,
            Scope::Key(key) => Some(key.bucket()).filter(is_wanted),
            Scope::Bucket(bucket) => Some(bucket).filter(is_wanted),
            Scope::Keys(keys) => keys.iter().map(Key::bucket).find(is_wanted),
            Scope::Puts(puts) => puts.iter().map(|put| put.key.bucket()).find(is_wanted),
            Scope::Records(records) => records.iter().map(|record| record.key.bucket()).find(is_wanted),
            Scope::Batch(records) => records.iter().map(|record| record.key.bucket()).find(is_wanted),
            Scope::Lock(lock) => lock.keys.iter().map(|wanted| wanted.key.bucket()).find(is_wanted),
            Scope::Run(run) => buckets_of(run).find(|bucket| is_wanted(bucket)),
        }
    }
}

fn buckets_of(run: &Run) -> impl Iterator<Item = &'static str> {
    // A script queries its door before it selects another database.
    let queries = run.commands.iter().flat_map(|command| &command.query_replies);
    let selected = queries.filter_map(|(query, _)| {
        BUCKETS_OF_DATABASES.get(usize::from(Query::decode(query.clone())?.database))
    });
    let watched = run
        .watched
        .iter()
        .filter_map(|watched| BUCKETS_OF_DATABASES.iter().find(|bucket| **bucket == watched.key.bucket()));
    run.commands.iter().map(|command| command.bucket()).chain(selected.chain(watched).copied())
}
