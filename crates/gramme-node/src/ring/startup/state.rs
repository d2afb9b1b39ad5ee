//! What a shard has learned of the layouts since its start; see `ring/startup.rs`.

use crate::signal::Signal;
use gramme_core::NodeId;
use gramme_core::gossip::Line;
use gramme_core::paxos::Decree;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Startup {
    /// At shard 0, a peer's listing of its gossip, while some of these entries have yet to arrive.
    pub(crate) listing: RefCell<Option<Vec<Line>>>,
    /// The newest layout that this node knew, once it had caught up with a peer.
    pub(crate) newest: Cell<Option<Decree>>,
    /// Notified when `newest` is set, and when the shard switches to new layouts.
    pub(crate) news: Signal,
    /// Whether requests no longer wait.
    pub(crate) is_over: Cell<bool>,
    /// At shard 0, while strict buckets are forgotten: the entries that each peer has listed and this node lacks.
    pub(crate) listings: RefCell<BTreeMap<NodeId, Vec<Line>>>,
    /// Whether no member knows the strict buckets that this node remembers, because all have lost their data.
    pub(crate) are_strict_buckets_lost: Cell<bool>,
}
