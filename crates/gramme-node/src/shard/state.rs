//! The in-memory state of a shard's requests and background tasks. Nothing here uses a [`crate::shard::Shard`].

mod audits;
mod buckets;
mod capacities;
mod cluster;
mod contention;
mod deliveries;
mod eviction;
mod exchange;
mod expiring;
mod fast_path;
mod fences;
mod fetches;
mod former_home;
mod holes;
mod layout_switch;
mod locks;
mod outcomes;
mod regions;
mod repairs;
mod ring_change;
mod rounds;
mod startup;
mod transfers;
mod votes;

pub(crate) use audits::Audits;
pub(crate) use buckets::{bucket_row, decode_bucket};
pub(crate) use capacities::Capacities;
pub(crate) use cluster::{ClusterGossip, row};
pub(crate) use contention::Conflict;
pub(crate) use deliveries::{Deliveries, DoorId, OpenDelivery, RemoteCopy, WatchedDoor};
pub(crate) use eviction::Eviction;
pub(crate) use exchange::{Behind, Exchange, Purpose, Session};
pub(crate) use expiring::Expiring;
pub(crate) use fast_path::{AskedPeer, FastOp, FastPath, FastRequest, PEERS_MAX, Stage, Written};
pub(crate) use fetches::Fetches;
pub(crate) use former_home::FormerHome;
pub(crate) use holes::Holes;
pub(crate) use layout_switch::LayoutSwitch;
pub(crate) use locks::{LocalLock, Locks, Tenure, Unconfirmed};
pub(crate) use outcomes::Outcomes;
pub(crate) use regions::{Missed, PartitionLink, PendingCall, Postponed, RegionLinks, Remote, Source};
pub(crate) use repairs::Repairs;
pub(crate) use ring_change::RingChange;
pub(crate) use rounds::{
    Accepted, ClaimState, Coalescing, Guard, Job, Mail, Mailbox, QueueName, Rounds, RunClass, RunUpdate,
    Submitted, Turn,
};
pub(crate) use startup::Startup;
pub(crate) use transfers::Transfers;
