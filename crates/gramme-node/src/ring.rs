//! How a node moves from one layout to the next while it serves. [`gramme_core::change`] has the rules,
//! `docs/protocol.md#ring-changes` says why they are right, and `docs/membership.md` is for administrators.
//!
//! ```text
//! stage     stages the changes that administrators want, and computes the plan that follows from them
//! commit    the members settle one layout after the other, by Paxos
//! steps     shard 0 reads what every node has reported, and takes the next step when it may
//! install   a shard switches to the layouts that shard 0 hands it: it opens new homes and sets old ones aside
//! leave     a former home offers its data to the homes, and deletes it once all of them have it
//! transfers shows what a shard pulls and hands over
//! upgrade   orders that the cluster uses newer formats, once every node can read them
//! users     changes the users of the cluster
//! ```
//! A new home is filled by the same sessions as a home that has lost something ([`crate::heal::exchange`]): it pulls
//! everything from every other home in any live layout.
//!
//! Invariant: a node stores its progress before it reports it, and reports a step only when all its shards have taken
//! it. A node that is new or was away is the exception: it reports at once the layout that others read by
//! ([`gramme_core::change::catch_up`]).

pub(crate) mod bucket_gossip;
pub(crate) mod cluster_gossip;
pub(crate) mod commit;
pub(crate) mod install;
pub(crate) mod leave;
pub(crate) mod notifications;
pub(crate) mod stage;
pub(crate) mod status;
pub(crate) mod steps;
pub(crate) mod transfers;
pub(crate) mod upgrade;
pub(crate) mod users;
