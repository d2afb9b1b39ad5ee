//! The identity of a data directory: which node owns it, and the state needed to detect that it has lost data. The rules are in
//! [`gramme_node::data_state`].
//!
//! Invariant: a store id that a peer presents is made durable before this node replies. A directory counts as complete only once that state
//! is durable. Value versions depend on neither the store id nor this state, because every start creates new incarnations.
//!
//! `docs/format/identity.md` describes the rows and their bytes.

use crate::config::store::Store;
use gramme_core::codec::{BadBytes, Writer, seal, unseal};
use gramme_core::{NodeId, StoreId};
use gramme_node::data_state::{DataState, Directory, Hearsay, KnownStores};
use gramme_node::rows::{KIND_IDENTITY, KIND_PEER, node_row};
use gramme_storage::{Batch, Engine, EngineError, LOSS_ROW, Scan};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// This node's identity, persisted in its store.
pub(crate) struct Identity {
    engine: Store,
    node: NodeId,
    directory: Directory,
    /// The members that this node had noted outside its data directory. A new directory waits for them too.
    remembered: BTreeSet<NodeId>,
    /// Whether the cluster is known to be new, so that this node may start without the members that have never run.
    is_cluster_new: bool,
}

/// Why a node refuses to start on a data directory. The directory is left unchanged.
#[derive(Debug, PartialEq, Eq)]
pub enum IdentityError {
    /// The directory belongs to another member.
    OtherMember {
        /// The id of the member that owns the directory.
        found: NodeId,
        expected: NodeId,
    },
    /// A newer release wrote the identity.
    Newer(u8),
    Disk(EngineError),
}

impl fmt::Display for IdentityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdentityError::OtherMember { found, expected } => write!(
                f,
                "it belongs to member {found}, but node.id says {expected}: give each member its own directory, or correct node.id"
            ),
            IdentityError::Newer(version) => write!(
                f,
                "its identity has format version {version}, which this release does not support: start the newer release"
            ),
            IdentityError::Disk(e) => write!(f, "its identity cannot be read or written: {e}"),
        }
    }
}

impl std::error::Error for IdentityError {}

impl From<EngineError> for IdentityError {
    fn from(e: EngineError) -> IdentityError {
        IdentityError::Disk(e)
    }
}

impl Identity {
    /// Reads the identity of an open store. A new store gets one, which is durable when this resolves. A store with a corrupt identity gets
    /// a new one and keeps its data, but is treated as having lost data.
    pub(crate) async fn open(
        engine: Store,
        node: NodeId,
        members: impl IntoIterator<Item = NodeId>,
        remembered: BTreeSet<NodeId>,
    ) -> Result<Identity, IdentityError> {
        let others = others(node, members, &remembered);
        let peers = read_peers(&engine).await?;
        let stored = match engine.get(&node_row(KIND_IDENTITY, &[])).await {
            Ok(Some(bytes)) => Some(decode_identity(&bytes)),
            Ok(None) => None,
            Err(EngineError::Corrupt(_)) => Some(Err(BadBytes::Checksum)),
            Err(e) => return Err(e.into()),
        };
        let fresh = StoreId(crate::os::random::word());
        let mut elsewhere = Vec::new();
        let (store, state, is_new) = match stored {
            Some(Ok((found, ..))) if found != node => {
                return Err(IdentityError::OtherMember { found, expected: node });
            }
            Some(Err(BadBytes::Version(version))) => return Err(IdentityError::Newer(version)),
            Some(Ok((_, store, state, known))) => {
                elsewhere = known;
                (store, state, false)
            }
            Some(Err(_)) => {
                tracing::error!(%node, "the identity of this node's store is corrupt, so the store gets a new one: its data is used, but its \"not found\" replies do not count toward read quorums until it is refilled");
                (fresh, DataState::Refilling, true)
            }
            None => (fresh, DataState::Unverified, true),
        };
        let directory = Directory::new(store, state, elsewhere, peers, others);
        let is_proven = directory.state() != state;
        let identity = Identity { engine, node, directory, remembered, is_cluster_new: false };
        if is_new || is_proven {
            identity.save().await?;
        }
        Ok(identity)
    }

    /// Returns whether a store has an identity, even a corrupt one or another member's. Read-only.
    pub(crate) async fn exists(engine: &Store) -> Result<bool, IdentityError> {
        match engine.get(&node_row(KIND_IDENTITY, &[])).await {
            Ok(Some(_)) | Err(EngineError::Corrupt(_)) => Ok(true),
            // The identity may be among the rows that the engine has lost.
            Ok(None) => Ok(engine.get(&LOSS_ROW).await?.is_some()),
            Err(e) => Err(e.into()),
        }
    }

    /// Returns the id of the data directory.
    pub(crate) fn store(&self) -> StoreId {
        self.directory.store()
    }

    pub(crate) fn state(&self) -> DataState {
        self.directory.state()
    }

    /// Returns the name of the data directory's state, as shown in the log and in `/v1/cluster/status`.
    pub(crate) fn trust(&self) -> &'static str {
        match self.state() {
            DataState::Unverified => "proving",
            DataState::Complete => "continuous",
            DataState::Refilling | DataState::Filling => "lost",
        }
    }

    /// Records the store id that an authenticated peer presents. Returns the store id previously known for that peer, if any, which the
    /// caller sends back to it. The presented id is durable when this resolves.
    pub(crate) async fn meet(
        &mut self,
        peer: NodeId,
        presented: StoreId,
    ) -> Result<Option<StoreId>, EngineError> {
        let before = self.directory.stores_of(peer);
        let (known, previous) = self.directory.meet(peer, presented);
        if before != Some(known) {
            if before.is_some() {
                tracing::error!(%peer, store = %presented, "a member came back with a different store: its disk was lost, emptied or swapped; its \"not found\" replies do not count toward read quorums until it is refilled");
            }
            let mut batch = Batch::new();
            batch.set(node_row(KIND_PEER, &peer.0.to_be_bytes()), encode_peer(known));
            self.engine.commit(batch).await?;
            self.directory.remember(peer, known);
        }
        Ok(previous)
    }

    /// Records the store id that an authenticated peer remembers for this node. Returns the data directory's new state if it changed. The
    /// change is durable when this resolves.
    pub(crate) async fn record_peer_report(
        &mut self,
        peer: NodeId,
        remembered: Option<StoreId>,
    ) -> Result<Option<DataState>, EngineError> {
        let changed = self.change(|directory| directory.on_peer_report(peer, remembered)).await?;
        if changed == Some(DataState::Refilling) {
            tracing::error!(node = %self.node, %peer, "a peer remembers a different store for this node: this node's disk was lost, emptied or swapped; it accepts writes, but its \"not found\" replies do not count toward read quorums until it is refilled");
        }
        Ok(changed)
    }

    /// Tells this node that its cluster is new, which takes effect at the next [`Identity::update_members`].
    pub(crate) fn declare_new(&mut self) {
        self.is_cluster_new = true;
    }

    /// Like [`Identity::update_members`], on an administrator's word that the members that nobody has heard from have no data. Changes
    /// nothing unless the directory becomes complete.
    pub(crate) async fn bootstrap(
        &mut self,
        members: impl IntoIterator<Item = NodeId>,
        hearsay: Hearsay,
    ) -> Result<Option<DataState>, EngineError> {
        let others = others(self.node, members, &BTreeSet::new());
        self.change(|directory| {
            let mut tried = directory.clone();
            let has_begun = tried.set_members(others, hearsay);
            if has_begun {
                *directory = tried;
            }
            has_begun
        })
        .await
    }

    /// Records the ring's current members, and what is known about members that may never have started. Returns the same as
    /// [`Identity::record_peer_report`]. If the write fails, the next ring update or handshake retries it.
    pub(crate) async fn update_members(
        &mut self,
        members: impl IntoIterator<Item = NodeId>,
        hearsay: Hearsay,
    ) -> Result<Option<DataState>, EngineError> {
        let others = others(self.node, members, &self.remembered);
        let hearsay = if self.is_cluster_new { hearsay } else { Hearsay::default() };
        self.change(|directory| directory.set_members(others, hearsay)).await
    }

    /// Records that a shard has refilled all its partitions after data loss. Returns the same as [`Identity::record_peer_report`].
    pub(crate) async fn shard_is_refilled(
        &mut self,
        shard: usize,
        shards: usize,
    ) -> Result<Option<DataState>, EngineError> {
        self.change(|directory| directory.mark_shard_refilled(shard, shards)).await
    }

    /// Applies `change` to the directory, and persists the result if `change` returns true.
    async fn change(
        &mut self,
        change: impl FnOnce(&mut Directory) -> bool,
    ) -> Result<Option<DataState>, EngineError> {
        let before = self.state();
        if !change(&mut self.directory) {
            return Ok(None);
        }
        if let Err(cause) = self.save().await {
            self.directory.roll_back(before);
            return Err(cause);
        }
        let missing = self.directory.missing().join(", ");
        match (before, self.state()) {
            (DataState::Refilling, DataState::Complete) => {
                tracing::info!(node = %self.node, "every partition was refilled from all its other homes: this node's \"not found\" replies count toward read quorums again")
            }
            (_, DataState::Complete) if missing.is_empty() => {
                tracing::info!(node = %self.node, "every other member has seen this store: this node's \"not found\" replies now count toward read quorums")
            }
            (_, DataState::Complete) => {
                tracing::warn!(node = %self.node, missing, "a new cluster is starting without {missing}, which no member has ever heard from. Start the missing nodes, or replace them with `gramme cluster replace`")
            }
            _ => {}
        }
        Ok((self.state() != before).then_some(self.state()))
    }

    async fn save(&self) -> Result<(), EngineError> {
        let mut batch = Batch::new();
        batch.set(
            node_row(KIND_IDENTITY, &[]),
            encode_identity(self.node, self.store(), self.state(), self.directory.former_stores()),
        );
        self.engine.commit(batch).await
    }
}

fn others(
    node: NodeId,
    members: impl IntoIterator<Item = NodeId>,
    remembered: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    members.into_iter().chain(remembered.iter().copied()).filter(|&member| member != node).collect()
}

/// Reads the store ids that peers have presented. A peer whose row is unreadable is given a random store id that matches no store, so it is
/// treated as having possibly lost data, and is refilled.
async fn read_peers(engine: &Store) -> Result<BTreeMap<NodeId, KnownStores>, EngineError> {
    let mut peers = BTreeMap::new();
    let mut after = None;
    loop {
        let prefix = node_row(KIND_PEER, &[]);
        let page = engine.scan(Scan { prefix, after, rows_max: 256, bytes_max: 1 << 20 }).await?;
        for (row, bytes) in &page.rows {
            let Ok(id) = <[u8; 8]>::try_from(&row[3..]) else { continue };
            let peer = NodeId(u64::from_be_bytes(id));
            let known = decode_peer(bytes).unwrap_or_else(|why| {
                tracing::error!(%peer, %why, "this node's record of a member's store is corrupt: that member may have lost data, so it will be refilled");
                KnownStores { first: StoreId(crate::os::random::word()), other: None }
            });
            peers.insert(peer, known);
        }
        after = page.rows.last().map(|(row, _)| row.clone());
        if !page.more {
            return Ok(peers);
        }
    }
}

fn encode_identity(node: NodeId, store: StoreId, state: DataState, elsewhere: &[StoreId]) -> Vec<u8> {
    let mut w = Writer::new();
    w.u8(IDENTITY_VERSION);
    w.u64(node.0);
    w.u64(store.0);
    w.u8(match state {
        DataState::Unverified => 0,
        DataState::Complete => 1,
        DataState::Refilling | DataState::Filling => 2,
    });
    w.u8(elsewhere.len() as u8);
    elsewhere.iter().for_each(|store| w.u64(store.0));
    into_sealed(w)
}

fn decode_identity(bytes: &[u8]) -> Result<(NodeId, StoreId, DataState, Vec<StoreId>), BadBytes> {
    let mut r = unseal(bytes, IDENTITY_VERSION)?;
    let (node, store) = (NodeId(r.u64()?), StoreId(r.u64()?));
    let state = match r.u8()? {
        0 => DataState::Unverified,
        1 => DataState::Complete,
        2 => DataState::Refilling,
        _ => return Err(BadBytes::Malformed),
    };
    let count = r.u8()?;
    let elsewhere = (0..count).map(|_| r.u64().map(StoreId)).collect::<Result<_, _>>()?;
    r.end()?;
    Ok((node, store, state, elsewhere))
}

fn encode_peer(known: KnownStores) -> Vec<u8> {
    let mut w = Writer::new();
    w.u8(VERSION);
    w.u64(known.first.0);
    w.u8(known.other.is_some().into());
    w.u64(known.other.map_or(0, |store| store.0));
    into_sealed(w)
}

fn decode_peer(bytes: &[u8]) -> Result<KnownStores, BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    let first = StoreId(r.u64()?);
    let other = match (r.u8()?, r.u64()?) {
        (0, _) => None,
        (1, store) => Some(StoreId(store)),
        _ => return Err(BadBytes::Malformed),
    };
    r.end()?;
    Ok(KnownStores { first, other })
}

fn into_sealed(mut w: Writer) -> Vec<u8> {
    seal(&mut w, 0);
    w.into_vec()
}

const VERSION: u8 = 1;
/// Version 1 did not list the other store ids that peers remember of this node.
const IDENTITY_VERSION: u8 = 2;

#[cfg(test)]
mod tests;
