//! Checks that overlapping quorums see each other. Suppose that a read begins after an acknowledged write, and that the homes that replied
//! to the two must overlap. Then the read must return the write, or one that replaced it. The checker takes the numbers of homes from the
//! responses, so a wrong count breaks the rule too.
//!
//! In a run in which N changes, the responses do not show which N they were counted for. Such a run must use only quorums that overlap for
//! every N, and the rule applies to all requests that no fallback took part in.
//!
//! The rule also holds if a data directory was wiped: a read merges the reply of such a home, but does not count it until the home is
//! refilled. Writes that only this home had acknowledged are excluded. A node that was declared lost may still run and use its old ring, so
//! the checker ignores the requests that it coordinates.

use crate::check::evidence::{Evidence, Violation, describe};
use crate::check::history::{GetOp, GetResponse, PutOp};
use crate::check::{Writes, replaced_by};

pub const RULE: &str = "strict reads";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let n = evidence.layout.n();
    let writes = Writes::new(evidence);
    let mut violations = Vec::new();
    for get in &evidence.history.gets {
        let Some(found) = &get.found else { continue };
        // The quorums of different regions never overlap.
        if found
            .coordinator
            .map_or(evidence.claims.has_regions, |(node, ..)| evidence.remote_nodes.contains(&node))
        {
            continue;
        }
        for op in writes.for_key(&get.key).iter().filter(|op| evidence.is_local(op)) {
            let (Some(_), Some(done), Some(returned)) = (op.reported_dot(), &op.done, op.returned) else {
                continue;
            };
            if has_lost_coordinator(evidence, op, get) || evidence.lost_in_memory.contains(&op.request) {
                continue;
            }
            // If only one home had the write, that home may have lost its disk and refilled its data from the others.
            // Or it was declared lost, and its successor got its data from the others.
            if (evidence.claims.disk_lost || evidence.claims.node_lost) && done.acks.homes < 2 {
                continue;
            }
            // Homes that may have forgotten the write, or may not show it yet, do not count; see
            // `Evidence::forgotten_by`.
            let forgotten = evidence.forgotten_by.get(&op.request).copied().unwrap_or_default();
            let homes = usize::from(done.acks.homes).saturating_sub(forgotten);
            let overlap = match evidence.ring.changes_n {
                true => forgotten == 0 && done.acks.fallbacks == 0 && found.acks.fallbacks == 0,
                false => homes + usize::from(found.acks.homes) > n,
            };
            if overlap && returned <= get.invoked && !shows(&writes, found, op) {
                let text = format!(
                    "{} was acknowledged by {} homes; a read by client {} from {} to {} ms, answered by {}, shows {}",
                    op.name(),
                    done.acks.homes,
                    get.client,
                    get.invoked / 1_000_000,
                    get.returned / 1_000_000,
                    found.acks.homes,
                    describe(&found.record)
                );
                violations.push(Violation::for_key(RULE, &get.key, text));
            }
        }
    }
    violations
}

/// Whether the read or the write was coordinated by a node that was declared lost or is not a member. Until such a node hears of the ring
/// change, it keeps using its old ring with whichever nodes it can reach.
fn has_lost_coordinator(evidence: &Evidence, op: &PutOp, get: &GetOp) -> bool {
    let reader = get.found.as_ref().and_then(|found| found.coordinator).map(|(node, ..)| node);
    let writers = op.attempts.iter().map(|attempt| attempt.node);
    let is_outside = |node| evidence.ring.lost.contains(&node) || evidence.layout.member(node).is_none();
    evidence.claims.node_lost && writers.chain(reader).any(is_outside)
}

/// Whether a read shows the write, or another write that may have replaced it, but nothing that the write had replaced.
fn shows(writes: &Writes<'_>, found: &GetResponse, op: &PutOp) -> bool {
    let back = |s: &gramme_core::record::Sibling| s.request != op.request && replaced_by(op, s.dot);
    writes.may_know(&found.record, op) && !found.record.siblings().iter().any(back)
}
