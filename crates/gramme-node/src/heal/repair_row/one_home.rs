//! Repairs a row from a single home, while other members are down or have the same row damaged.
//!
//! That home may be behind. An acknowledged write or delete may then be only in the rows that cannot be read, and a repair would silently
//! undo it. So the home's record is used only if it provably includes everything that the damaged row held:
//!
//! - the home has seen every write that this replica has seen, apart from those that the clock of its record covers, or
//! - only elements are damaged, and the home's record includes the one here, or
//! - only elements are damaged, and those of the home complete the others to the checksum that the record here has.

use super::read_from;
use crate::heal::Healer;
use crate::replica::Replica;
use gramme_core::codec::decode_record;
use gramme_core::{Frontier, Key, NodeId, PartitionId, Record, Seen};
use gramme_wire::{PeerReply, PeerRequest};
use std::time::Duration;

/// Returns a record that can replace the damaged one without any loss, and its frontier.
pub(super) async fn read(node: &Healer, replica: &Replica, key: &Key) -> Option<(Record, Frontier)> {
    let (env, store, partition, row) = (&node.env, &node.store, replica.partition(), replica.row(key));
    // Only the seen clock of a complete home covers all its rows.
    node.home(partition).filter(|home| node.is_complete(home))?;
    let seen = replica.seen().clone();
    let own = store.record_on_disk(&row).await.ok().filter(|own| own.summaries().next().is_some());
    env.sleep_until(env.now() + IN_FLIGHT).await;
    for home in node.co_homes(partition).into_iter().filter(|&home| node.reaches(home)) {
        let is_current = has_seen(node, home, partition, &seen).await;
        let is_current = is_current || has_seen_uncovered(node, home, partition, key, seen.clone()).await;
        if !is_current && own.is_none() {
            continue;
        }
        let reply =
            read_from(node, partition, key, &[home], true).await.and_then(|mut replies| replies.pop());
        let Some((theirs, frontier)) = reply else { continue };
        match &own {
            Some(own) if !is_current && theirs.lacks(own) => {
                if let Some(salvaged) = store.salvage(&row, own, &theirs).await {
                    return Some((salvaged, Frontier::none()));
                }
            }
            _ => return Some((theirs, frontier)),
        }
    }
    None
}

/// Asks a home whether it has durably seen these writes. The offer of a former home asks just that, and this node refuses the pull with
/// which the home tries to get the rest.
async fn has_seen(node: &Healer, home: NodeId, partition: PartitionId, seen: &Seen) -> bool {
    let offer = PeerRequest::Offer { seen: seen.clone(), former_home: true };
    let reply = node.routes.ask(home, partition, offer, node.timeouts().request()).await;
    reply == Some(PeerReply::Offer { covered: true })
}

/// Like [`has_seen`], without the writes that the clock of the home's record covers: these belong to other keys, or the record includes or
/// replaces them. The home may be unable to close such gaps, because a pull cannot finish while its source has a damaged row.
async fn has_seen_uncovered(
    node: &Healer,
    home: NodeId,
    partition: PartitionId,
    key: &Key,
    mut seen: Seen,
) -> bool {
    let reply =
        node.routes.ask(home, partition, PeerRequest::read(key.clone()), node.timeouts().request()).await;
    let Some(PeerReply::Read { record: Some(encoded), .. }) = reply else { return false };
    let Ok(record) = decode_record(&encoded) else { return false };
    seen.remove(&record.clock);
    has_seen(node, home, partition, &seen).await
}

/// The time for the latest writes to reach the other homes. Without it, a busy partition would never be found current.
const IN_FLIGHT: Duration = Duration::from_millis(50);
