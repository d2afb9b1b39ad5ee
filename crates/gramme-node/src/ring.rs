//! Ring changes: how a node moves from one layout to the next while it keeps serving. [`gramme_core::change`] has the rules,
//! `docs/protocol/membership.md#ring-changes` explains why they are correct, and `docs/membership.md` is for administrators.
//!
//! ```text
//! stage           stages requested changes, and computes the resulting plan
//! commit          the members agree on each layout in turn, by Paxos
//! votes           this member's acceptor, and which members can vote
//! lost_votes      gives a member that has lost its disk its vote back
//! steps           shard 0 reads every node's progress, and takes the next step when it may
//! install         a shard switches to the layouts from shard 0: it opens new replicas and retires old ones
//! startup         delays the first requests until the node knows the newest layout
//! leave           a former home offers its data to the homes, and deletes it once all of them have it
//! copies          when N shrinks, a dropped home offers its data before reads switch; checks buckets against a new N
//! greetings       keeps in touch with other regions, and shares settings and users with them
//! region_changes  stages the linking, parking and removal of regions
//! strict_buckets  makes a bucket strict or ordinary, and recovers a strict one
//! strict_regions  keeps the strict buckets of linked regions alike
//! transfers       reports what a shard pulls and hands over
//! status          reports the state of the ring
//! cluster_gossip  spreads layouts, users, and what each node publishes about itself
//! bucket_gossip   spreads bucket settings
//! share           has a majority of the members store an administrator's change
//! users           changes the users of the cluster
//! notifications   changes the keyspace notification setting
//! ```
//! A new home is filled like one that has lost data ([`crate::heal::exchange`]): it pulls everything from every other home in any live
//! layout.
//!
//! Invariant: a node stores its progress before it reports it, and reports a step only when all its shards have taken it. The exception is
//! a node that is new or has lost its disk: it immediately reports the layout that the others use for reads ([`gramme_core::change::catch_up`]).

pub(crate) mod bucket_gossip;
mod change;
pub(crate) mod cluster_gossip;
pub(crate) mod commit;
mod copies;
pub(crate) mod greetings;
pub(crate) mod install;
pub(crate) mod leave;
pub(crate) mod lost_votes;
pub(crate) mod notifications;
mod region_changes;
pub(crate) mod share;
pub(crate) mod stage;
pub(crate) mod startup;
pub(crate) mod status;
pub(crate) mod steps;
pub(crate) mod strict_buckets;
pub(crate) mod strict_regions;
pub(crate) mod transfers;
pub(crate) mod users;
pub(crate) mod votes;

use crate::heal::Healer;
use crate::live::LiveLayouts;
use crate::shard::layer;
use crate::store::BatchId;
use change::RingChange;
use gramme_core::paxos::Acceptor;
use install::switch::LayoutSwitch;
use startup::Startup;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

layer! {
    /// A shard that follows the ring, and takes part in its changes.
    pub struct Membership(MembershipState {
        below: Healer,
        ring_change: RingChange,
        /// The layouts that shard 0 last sent to the shards.
        installed: RefCell<LiveLayouts>,
        /// The last batch with bucket settings. `None` while the store has refused some.
        buckets_batch: Cell<Option<BatchId>>,
        pub(crate) startup: Startup,
        pub(crate) layout_switch: LayoutSwitch,
    });
}

impl Membership {
    pub(crate) fn new(below: Healer, acceptor: Option<Acceptor>) -> Membership {
        let ring_change = RingChange::new(acceptor);
        let installed = RefCell::new(LiveLayouts::clone(&below.live.borrow()));
        let (startup, layout_switch) = Default::default();
        let buckets_batch = Cell::new(Some(0));
        Membership(Rc::new(MembershipState {
            below,
            ring_change,
            installed,
            buckets_batch,
            startup,
            layout_switch,
        }))
    }
}
