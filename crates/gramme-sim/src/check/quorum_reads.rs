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
use crate::check::exemption::Exemption;
use crate::check::history::{GetResponse, PutOp};
use crate::check::{Writes, replaced_by};
use gramme_core::{Key, NodeId, Sibling};
use std::collections::BTreeMap;

pub const RULE: &str = "strict reads";

/// An acknowledged write, with all that does not depend on the read. Long runs compare millions of pairs.
struct Acknowledged<'a> {
    op: &'a PutOp,
    returned: u64,
    /// How many homes have acknowledged it.
    homes: usize,
    /// How many of them may have forgotten it, or may not show it yet; see `Evidence::forgotten_by`.
    forgotten: usize,
    has_fallbacks: bool,
    may_leave_no_trace: bool,
}

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let writes = Writes::new(evidence);
    let mut by_key: BTreeMap<&Key, Vec<Acknowledged<'_>>> = BTreeMap::new();
    for write in writes.by_key.values().flatten().filter_map(|op| Acknowledged::new(evidence, &writes, op)) {
        by_key.entry(&write.op.key).or_default().push(write);
    }
    let mut violations = Vec::new();
    for get in &evidence.history.gets {
        let Some(found) = &get.found else { continue };
        // The quorums of different regions never overlap.
        let reader = found.coordinator.map(|(node, ..)| node);
        if reader.map_or(evidence.claims.has_regions, |node| evidence.remote_nodes.contains(&node)) {
            continue;
        }
        for write in by_key.get(&get.key).into_iter().flatten() {
            if write.returned <= get.invoked
                && write.overlaps(evidence, found, 0)
                && !write.is_shown(evidence, &writes, found)
                && !write.excuse(evidence, reader, found)
            {
                let text = format!(
                    "{} was acknowledged by {} homes; a read by client {} from {} to {} ms, answered by {}, shows {}",
                    write.op.name(),
                    write.homes,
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

impl<'a> Acknowledged<'a> {
    /// Returns `None` if the rule does not apply to the write.
    fn new(evidence: &Evidence, writes: &Writes<'_>, op: &'a PutOp) -> Option<Acknowledged<'a>> {
        let (_, done, returned) = (op.reported_dot()?, op.done.as_ref()?, op.returned?);
        evidence.is_local(op).then(|| Acknowledged {
            op,
            returned,
            homes: done.acks.homes.into(),
            forgotten: evidence.forgotten_by.get(&op.request).copied().unwrap_or_default(),
            has_fallbacks: done.acks.fallbacks > 0,
            may_leave_no_trace: writes.may_leave_no_trace(op),
        })
    }

    /// Whether the homes of a read must include one that has acknowledged the write, and is not among `forgotten` others.
    fn overlaps(&self, evidence: &Evidence, found: &GetResponse, forgotten: usize) -> bool {
        match evidence.ring.changes_n {
            true => forgotten == 0 && !self.has_fallbacks && found.acks.fallbacks == 0,
            false => {
                self.homes.saturating_sub(forgotten) + usize::from(found.acks.homes) > evidence.layout.n()
            }
        }
    }

    /// Whether a read that `reader` has coordinated may miss the write.
    fn excuse(&self, evidence: &Evidence, reader: Option<NodeId>, found: &GetResponse) -> bool {
        let mut coordinators = self.op.attempts.iter().map(|attempt| attempt.node).chain(reader);
        // If only one home had the write, that home may have lost its disk and refilled its data from the others.
        // Or it was declared lost, and its successor got its data from the others.
        let had_lone_copy = (evidence.claims.disk_lost || evidence.claims.node_lost) && self.homes < 2;
        evidence.excuse_loss_of(self.op.request)
            || evidence.excuse(Exemption::BufferedForgotten, !self.overlaps(evidence, found, self.forgotten))
            || evidence.excuse(Exemption::LostOnlyCopy, had_lone_copy)
            || evidence.excuse(Exemption::LostCoordinator, coordinators.any(|node| is_lost(evidence, node)))
    }

    /// Whether a read shows the write, or another write that may have replaced it, but nothing that the write had replaced.
    fn is_shown(&self, evidence: &Evidence, writes: &Writes<'_>, found: &GetResponse) -> bool {
        // A region that was restored from old disks keeps its old tombstones until it reclaims them itself.
        let is_back = |sibling| {
            self.replaces(sibling) && !(evidence.claims.disk_lost && evidence.excuse_return_of(sibling))
        };
        (self.may_leave_no_trace || writes.is_known_to(&found.record, self.op))
            && !found.record.siblings().iter().any(is_back)
    }

    fn replaces(&self, sibling: &Sibling) -> bool {
        sibling.request != self.op.request && replaced_by(self.op, sibling.dot)
    }
}

/// Whether a coordinator was declared lost, or is not a member. Until such a node hears of the ring change, it keeps using its old ring
/// with whichever nodes it can reach.
fn is_lost(evidence: &Evidence, node: NodeId) -> bool {
    evidence.claims.node_lost
        && (evidence.ring.lost.contains(&node) || evidence.layout.member(node).is_none())
}
