//! The in-memory state that several layers share. Nothing here uses a [`crate::shard::Shard`].

mod buckets;
mod capacities;
mod cluster;
mod eviction;
mod fetches;
mod former_home;
mod holds;
mod locks;
mod regions;

pub(crate) use buckets::{bucket_row, decode_bucket};
pub(crate) use capacities::Capacities;
pub(crate) use cluster::{ClusterGossip, row};
pub(crate) use eviction::Eviction;
pub(crate) use fetches::Fetches;
pub(crate) use former_home::FormerHome;
pub(crate) use holds::{Held, Holds, KeyHold};
pub(crate) use locks::{LocalLock, LockLease, Locks, Unconfirmed};
pub(crate) use regions::{Missed, PartitionLink, PendingCall, Postponed, RegionLinks, Remote, Source};
