//! Reads the stored state of the ring: gossip, layouts and this node's progress. Every shard does so when it starts,
//! before it opens anything.

use crate::env::Env;
use crate::live::LiveLayouts;
use crate::probe::Probe;
use crate::shard::Options;
use crate::shard::state::decode_bucket;
use crate::store::Pages;
use crate::store::rows::{self, KIND_ACCEPTOR, KIND_BUCKET, KIND_CLUSTER, decode_gossip};
use gramme_core::NodeId;
use gramme_core::bucket::Buckets;
use gramme_core::change::{BadLink, Chain, Link, Progress, change_state, skip};
use gramme_core::codec::BadBytes;
use gramme_core::gossip::{Entry, Gossip, Name};
use gramme_core::paxos::Acceptor;
use gramme_storage::EngineError;
use std::collections::{BTreeMap, BTreeSet};

/// The stored state of the ring.
pub(crate) struct StoredRing {
    pub(crate) known: Gossip,
    pub(crate) chain: Chain,
    pub(crate) mine: Progress,
}

impl StoredRing {
    /// Reads the state from the disk.
    pub(crate) async fn load(env: &Env, options: &Options) -> Result<StoredRing, EngineError> {
        let mut known = load_gossip(env).await?;
        let mut chain = Chain::new(options.layout.clone());
        let layouts = known.entries().filter(|(name, _)| matches!(name, Name::Layout(..)));
        // If two layouts have the same number, both are kept, so that this node raises an alarm. If the disk has lost
        // a layout, this node forgets the layouts that follow it too, and gets all of them from its peers again.
        let is_lost = |(name, entry): &(&Name, &Entry)| {
            let added = Link::read(name, entry).map(|link| chain.add(&link));
            !matches!(added, Ok(Ok(_) | Err(BadLink::Contradiction(_))))
        };
        let lost: Vec<Name> = layouts.filter(is_lost).map(|(name, _)| name.clone()).collect();
        lost.iter().for_each(|name| known.forget(name));
        let start = Progress::at(options.first_decree());
        let mine = progress_of(&known, options.id).unwrap_or(start);
        if let Some(decree) = chain.contradiction()
            && options.shard == 0
        {
            env.probe(Probe::LayoutContradicted(decree));
        }
        Ok(StoredRing { known, chain, mine })
    }

    /// Whether this node has adopted no layout but the first, as far as its disk shows.
    pub(crate) fn is_at_first_layout(&self, options: &Options) -> bool {
        self.mine.adopted == options.first_decree()
    }

    /// The layouts that the shard uses when it starts.
    pub(crate) fn live(&self, options: &Options) -> LiveLayouts {
        let reported = all_progress(&self.known, options.id);
        let stand = change_state(&self.chain, options.id, self.mine, &reported, &BTreeSet::new());
        // This node does not use a layout for writes before it has adopted it.
        let live = stand.live.into_iter().filter(|decree| *decree <= self.mine.adopted).collect();
        LiveLayouts::from_chain(&self.chain, &live, self.mine.reads, self.mine.adopted, [])
            .unwrap_or_else(|| LiveLayouts::single(options.first_decree(), options.layout.clone()))
            .fence_out(skip::fenced_out(&self.chain, options.id, self.mine.fenced, &reported))
    }
}

pub(crate) fn progress_of(known: &Gossip, node: NodeId) -> Option<Progress> {
    known.get(&Name::Progress(node)).and_then(|entry| Progress::read(entry).ok())
}

/// What every node but this one has reported of its progress.
pub(crate) fn all_progress(known: &Gossip, me: NodeId) -> BTreeMap<NodeId, Progress> {
    let parse = |(name, entry): (&Name, &Entry)| match name {
        Name::Progress(node) if *node != me => Some((*node, Progress::read(entry).ok()?)),
        _ => None,
    };
    known.entries().filter_map(parse).collect()
}

/// Reads the node-wide rows of one kind. It skips damaged ones. If they are gossip, peers have them too and will send them again.
pub(crate) async fn load_entries<T>(
    env: &Env,
    kind: u8,
    decode: fn(&[u8]) -> Result<T, BadBytes>,
) -> Result<Vec<T>, EngineError> {
    let (mut known, mut pages) = (Vec::new(), Pages::new(rows::node_row(kind, &[]), 256, 1 << 20));
    while let Some(page) = pages.next(|scan| env.engine().scan(scan)).await? {
        if page.damaged {
            env.probe(Probe::Corrupt);
        }
        for (_, bytes) in &page.rows {
            match decode(bytes) {
                Ok(entry) => known.push(entry),
                Err(_) => env.probe(Probe::Corrupt),
            }
        }
    }
    Ok(known)
}

async fn load_gossip(env: &Env) -> Result<Gossip, EngineError> {
    let mut known = Gossip::new();
    for (name, entry) in load_entries(env, KIND_CLUSTER, decode_gossip).await? {
        known.merge_one(&name, &entry);
    }
    Ok(known)
}

/// Reads the bucket settings that the store kept.
pub(crate) async fn load_buckets(env: &Env) -> Result<Buckets, EngineError> {
    let mut buckets = Buckets::new();
    for (name, fact) in load_entries(env, KIND_BUCKET, decode_bucket).await? {
        buckets.merge_one(&name, fact);
    }
    Ok(buckets)
}

/// Reads this member's Paxos acceptor state: its promise and accepted value. Returns `None` if the state was lost, in which case the member
/// must not vote on the open decree.
pub(crate) async fn load_acceptor(env: &Env, chain: &Chain) -> Result<Option<Acceptor>, EngineError> {
    let settled = chain.settled();
    let decoded = match env.engine().get(&rows::node_row(KIND_ACCEPTOR, &[])).await {
        Ok(None) => return Ok(Some(Acceptor::new(settled))),
        Ok(Some(bytes)) => Acceptor::decode(&bytes).ok(),
        Err(EngineError::Corrupt(_)) => None,
        Err(cause) => return Err(cause),
    };
    let Some(mut acceptor) = decoded else {
        env.probe(Probe::Corrupt);
        return Ok(None);
    };
    // An error would mean that the acceptor knows a different layout with the same number. The chain of layouts raises the alarm for that.
    let _ = acceptor.settle(settled);
    Ok(Some(acceptor))
}
