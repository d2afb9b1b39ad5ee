//! Puts back the elements of blocking pops that ran without locks, or at a node of an older release. See [`crate::peers::deliveries`].

use super::call::ShardHandle;
use super::client::KeyClient;
use crate::peers::Delivery;
use gramme_commands::Change;
use gramme_core::collection::{Edit, EditOp, Edits, elements_of};
use gramme_core::limits::REQUEST_MS;
use gramme_core::record::Content;
use gramme_core::{Key, Outcome};
use gramme_node::request::Got;
use gramme_wire::transact::Taken;
use gramme_wire::{Done, Failure, Op, Put, Reason};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

impl KeyClient<'_> {
    /// When a blocking command pops elements, sends a copy of them to another node. Returns `None` if `change` does more than remove
    /// elements, for example if it moves one within a list.
    pub(super) fn begin_delivery(&self, key: &Key, change: &Change, found: Option<&Got>) -> Option<Delivery> {
        let (_, Some((edits, _))) = (self.deliveries.as_ref()?, &change.edits) else { return None };
        let before = found?.record.siblings().iter().find_map(elements_of)?;
        let taken = |edit: &Edit| match edit.to {
            EditOp::Remove => Some((edit.name.clone(), before.get(&edit.name)?)),
            EditOp::Value(_) | EditOp::Sum(_) => None,
        };
        let elements = edits.list.iter().map(taken).collect::<Option<Vec<_>>>()?;
        self.shard.relay.deliver(Taken { key: key.clone(), kind: edits.kind, elements })
    }

    /// Updates a delivery with the outcome of its pop. If the pop may have been applied but the client gets an error, the delivery stays
    /// unconfirmed, so the other node puts the elements back.
    pub(super) fn follow_delivery(&self, delivery: Option<Delivery>, done: &Result<Done, Box<Failure>>) {
        let (Some(delivery), Some(deliveries)) = (delivery, &self.deliveries) else { return };
        match done {
            Ok(_) => deliveries.borrow_mut().push(delivery),
            Err(failure) if failure.outcome == Outcome::NotApplied => delivery.end(),
            Err(_) => {}
        }
    }
}

/// Puts back the elements that other nodes popped but did not deliver in time. Runs until the channel closes.
pub(crate) async fn put_back_loop(shard: ShardHandle, mut overdue: UnboundedReceiver<Taken>) {
    while let Some(taken) = overdue.recv().await {
        let (shard, key) = (shard.clone(), taken.key.clone());
        tokio::task::spawn_local(async move {
            for _ in 0..ATTEMPTS_MAX {
                match put_back(&shard, &taken).await {
                    Ok(0) => return,
                    Ok(count) => {
                        return tracing::warn!(
                            "put {count} elements back into {key:?}: a node popped them but never confirmed delivery to its client"
                        );
                    }
                    Err(failure) if matches!(failure.reason, Reason::Invalid(_) | Reason::WrongType) => {
                        return tracing::warn!("elements of {key:?} cannot be put back: {failure}");
                    }
                    Err(_) => sleep(RETRY_PAUSE).await,
                }
            }
            tracing::error!("elements of {key:?} are lost: no node could put them back");
        });
    }
}

/// Puts the missing elements back in their old positions. Returns how many there were.
async fn put_back(shard: &ShardHandle, taken: &Taken) -> Result<usize, Box<Failure>> {
    let client = KeyClient::new(shard, None, None, false);
    let got = client.read(&taken.key).await?;
    let stored = got.record.siblings().iter().find_map(elements_of);
    let is_gone = |name: &[u8]| stored.is_none_or(|stored| !stored.contains(name));
    let gone = taken.elements.iter().filter(|(name, _)| is_gone(name));
    let list: Vec<Edit> =
        gone.map(|(name, value)| Edit { name: name.clone(), to: EditOp::Value(value.clone()) }).collect();
    let count = list.len();
    if count > 0 {
        let op = Op::edit(Edits { kind: taken.kind, clears: false, list });
        let put = client.put(&taken.key, Content::Value(Default::default()));
        client.write_as(Put { op, ..put }, REQUEST_MS).await?;
    }
    Ok(count)
}

/// How many times a node tries to put elements back.
const ATTEMPTS_MAX: usize = 60;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
