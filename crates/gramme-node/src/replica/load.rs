//! Opens a home's replica at startup, by loading its state from disk.
//!
//! Invariant: if any of that state is missing or corrupt, the replica counts as having lost data, and is refilled.
//!
//! On an I/O error the replica does not open: a failing disk is not treated as an empty one.

use super::{Replica, Role, Shared};
use crate::data_state::HomeCopy;
use crate::env::Env;
use crate::probe::Probe;
use crate::replica::Members;
use crate::replica::hint_holders::HintHolders;
use crate::store::rows::{
    self, KIND_CACHE_FRONTIERS, KIND_DUE, KIND_FRONTIER, KIND_HINT_HOLDERS, KIND_MEMBERS, KIND_REPLICA,
    KIND_SEEN,
};
use crate::store::{Pages, loss};
use bytes::Bytes;
use gramme_core::codec::BadBytes;
use gramme_core::{Incarnation, PartitionId, Seen, Stamp};
use gramme_storage::EngineError;

impl Replica {
    /// Loads a home's state, and adds the row of a new incarnation to the current batch.
    pub(crate) async fn open(shared: &Shared, partition: PartitionId) -> Result<Replica, EngineError> {
        let env = &shared.env;
        let (seen, last_stamp, corrupt) = load_seen(env, partition).await?;
        let row = load_row(env, partition).await?;
        let members = load_members(env, partition).await?;
        let frontier = load_optional(env, partition, KIND_FRONTIER, rows::decode_frontier).await?;
        let caches =
            load_optional(env, partition, KIND_CACHE_FRONTIERS, rows::decode_cache_frontiers).await?;
        let holders = load_optional(env, partition, KIND_HINT_HOLDERS, rows::decode_hint_holders).await?;
        let horizons =
            load_optional(env, partition, rows::KIND_HORIZONS, gramme_core::feed::Horizons::decode).await?;
        // Without its frontiers, the replica would accept late copies of values that it has already reclaimed.
        let lost_frontier = frontier.is_none() || caches.is_none();
        let loss = loss::unhandled(env, partition.0).await?;
        // The hybrid clock continues from the last stored stamp, unless that stamp is too far ahead.
        if !shared.hlc.borrow_mut().observe(last_stamp, env.time_ms()) {
            env.probe(Probe::StampAhead);
        }
        let has_lost = !corrupt.is_empty()
            || lost_frontier
            || loss.is_some()
            || shared.ended[&partition].is_corrupt()
            || matches!(row, Loaded::Corrupt)
            || matches!(row, Loaded::Missing) && !seen.is_empty();
        let replica = Replica::blank(shared, partition, Role::Home);
        // A home without rows has nothing to queue for reclaiming.
        replica.due.set_complete(matches!(row, Loaded::Missing) && seen.is_empty());
        if let Loaded::Row(incarnation, copy) = row {
            *replica.copy.borrow_mut() = copy;
            replica.due.set_complete(load_bookmark(env, partition).await? == Some(incarnation));
        }
        *replica.seen.borrow_mut() = seen;
        *replica.members.borrow_mut() = members;
        *replica.hint_holders.borrow_mut() = HintHolders::loaded(holders.unwrap_or_default(), env.now());
        replica.reclaim.set(frontier.unwrap_or_default());
        replica.caches.borrow_mut().frontiers = caches.unwrap_or_default();
        replica.feeds.borrow_mut().horizons = horizons.unwrap_or_default();
        replica.note_unknown_flush();
        if has_lost {
            replica.store.change_raw(corrupt.into_iter().map(|row| (row, None)))?;
            replica.begin_refill(0)?;
            // Mark the loss as handled only after starting the refill. The two may land in different batches, and a crash may keep only the
            // first.
            replica.store.append_raw(loss)?;
        } else {
            replica.renew()?;
        }
        Ok(replica)
    }
}

/// Reads the seen clock, the last stamp stored with it, and the keys of its corrupt rows. Any corrupt row causes a refill.
async fn load_seen(env: &Env, partition: PartitionId) -> Result<(Seen, Stamp, Vec<Bytes>), EngineError> {
    let mut seen = Seen::new();
    let mut last_stamp = Stamp::default();
    let mut corrupt = Vec::new();
    let mut pages = Pages::new(rows::row(partition.0, KIND_SEEN, &[]), 512, 1 << 20);
    loop {
        let page = match pages.next(|scan| env.engine().scan(scan)).await {
            Ok(Some(page)) if !page.damaged => page,
            Ok(None) => break,
            Ok(Some(_)) | Err(EngineError::Corrupt(_)) => {
                // Even the keys of the corrupt rows are unreadable. The default incarnation's row is a placeholder for them, so that the
                // list is not empty.
                corrupt.push(rows::seen_row(partition, KIND_SEEN, Incarnation::default()));
                break;
            }
            Err(cause) => return Err(cause),
        };
        for (row, bytes) in &page.rows {
            let incarnation = <[u8; 8]>::try_from(&rows::rest(row)[..]).ok();
            match incarnation.zip(rows::decode_seen(bytes).ok()) {
                Some((incarnation, (runs, stamp))) => {
                    seen.set_row(Incarnation(u64::from_be_bytes(incarnation)), runs);
                    last_stamp = last_stamp.max(stamp);
                }
                None => corrupt.push(row.clone()),
            }
        }
    }
    corrupt.iter().for_each(|_| env.probe(Probe::Corrupt));
    Ok((seen, last_stamp, corrupt))
}

/// The result of reading a replica's metadata row, which holds its incarnation and data state.
enum Loaded {
    Missing,
    Row(Incarnation, HomeCopy),
    Corrupt,
}

async fn load_row(env: &Env, partition: PartitionId) -> Result<Loaded, EngineError> {
    let decoded = match env.engine().get(&rows::row(partition.0, KIND_REPLICA, &[])).await {
        Ok(None) => return Ok(Loaded::Missing),
        Ok(Some(bytes)) => rows::decode_replica(&bytes).ok(),
        Err(EngineError::Corrupt(_)) => None,
        Err(cause) => return Err(cause),
    };
    if decoded.is_none() {
        env.probe(Probe::Corrupt);
    }
    Ok(decoded.map_or(Loaded::Corrupt, |(incarnation, copy)| Loaded::Row(incarnation, copy)))
}

/// Reads the last incarnation under which the reclaim queue was complete, if that is known.
async fn load_bookmark(env: &Env, partition: PartitionId) -> Result<Option<Incarnation>, EngineError> {
    match env.engine().get(&rows::row(partition.0, KIND_DUE, &[])).await {
        Ok(value) => Ok(value.and_then(|bytes| rows::decode_bookmark(&bytes).ok())),
        Err(EngineError::Corrupt(_)) => Ok(None),
        Err(cause) => Err(cause),
    }
}

async fn load_members(env: &Env, partition: PartitionId) -> Result<Members, EngineError> {
    match env.engine().get(&rows::row(partition.0, KIND_MEMBERS, &[])).await {
        Ok(row) => Ok(Members::read(row.as_ref())),
        Err(EngineError::Corrupt(_)) => Ok(Members::default()),
        Err(cause) => Err(cause),
    }
}

/// Reads a row that a replica need not have. Returns `None` if the row is corrupt.
async fn load_optional<T: Default>(
    env: &Env,
    partition: PartitionId,
    kind: u8,
    decode: fn(&[u8]) -> Result<T, BadBytes>,
) -> Result<Option<T>, EngineError> {
    match env.engine().get(&rows::row(partition.0, kind, &[])).await {
        Ok(None) => Ok(Some(T::default())),
        Ok(Some(bytes)) => Ok(decode(&bytes).ok()),
        Err(EngineError::Corrupt(_)) => Ok(None),
        Err(cause) => Err(cause),
    }
}
