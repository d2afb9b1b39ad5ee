//! Puts back the elements of blocking pops that ran at a node of release 0.2.0. See [`crate::peers::deliveries`].

use super::call::ShardHandle;
use super::client::KeyClient;
use gramme_core::collection::{Edit, EditOp, Edits, elements_of};
use gramme_core::limits::REQUEST_MS;
use gramme_core::record::Content;
use gramme_wire::transact::Taken;
use gramme_wire::{Failure, Op, Put, Reason};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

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
