//! The readiness check: whether clients should use this node.
//!
//! A node without a quorum is not ready, unless the other members have not been started yet. The exception is needed because a supervisor
//! such as Kubernetes may start nodes in sequence, and wait for each to be ready before it starts the next. It harms no client, because no
//! other node could serve the client either.
//!
//! A member whose name does not resolve has probably not been started either. But it is also possible that the others are running and only
//! this node's resolver is failing. If this node then reported ready, a rolling restart would go on to stop the next node. So a node that
//! has been part of a cluster waits longer, which gives running peers time to connect to it.
//!
//! A node that has restarted is not ready until its replicas count toward read quorums. Otherwise a rolling restart would stop the next
//! node too early.
//!
//! A new cluster waits for all its members, so the same exception applies.

use crate::peers::Absence;
use crate::service::Service;
use gramme_core::NodeId;
use gramme_core::limits::BEGIN_WITHOUT_MS;
use gramme_node::request::{Health, Status};
use gramme_node::{DataState, Pressure};
use std::collections::BTreeSet;
use std::time::Duration;

/// Which members this node can reach, and whether it is ready for clients.
pub(crate) struct Readiness {
    /// The number of members in the read layout.
    pub(crate) members: usize,
    /// How many members this node can reach, itself included.
    pub(crate) reachable: usize,
    /// The members that this node cannot reach.
    pub(crate) unreachable: Vec<NodeId>,
    /// Whether enough members are available for a quorum.
    pub(crate) has_quorum: bool,
    /// Each check's name, whether it passed, and an explanation.
    pub(crate) checks: [(&'static str, bool, String); 4],
}

impl Readiness {
    pub(crate) fn is_ready(&self) -> bool {
        self.checks.iter().all(|(_, passed, _)| *passed)
    }

    /// Returns why this node cannot serve clients now, or `None` if it can.
    pub(crate) fn unavailable_reason(&self) -> Option<&str> {
        let fails = |name: &str, passed: bool| !passed || name == "quorum" && !self.has_quorum;
        self.checks.iter().find(|(name, passed, _)| fails(name, *passed)).map(|(_, _, detail)| &**detail)
    }
}

/// Returns each check's name, whether it passed, and an explanation.
///
/// A member that is being removed fails one more. It still serves, but load balancers need time to move its clients.
pub(crate) async fn checks(service: &Service) -> Vec<(&'static str, bool, String)> {
    let mut checks = Vec::from(evaluate(service).await.checks);
    if service.is_member() && service.cluster.ring().newest.member(service.node()).is_none() {
        checks.push(("member", false, "it is leaving the cluster".into()));
    }
    checks
}

/// Checks the shards and the members.
pub(crate) async fn evaluate(service: &Service) -> Readiness {
    let shards = service.statuses().await;
    let (layout, presence) = (service.layout(), &service.cluster.presence);
    let down: BTreeSet<NodeId> = shards
        .iter()
        .flat_map(|shard| &shard.peers)
        .filter(|peer| !peer.connected || peer.health == Health::Down)
        .map(|peer| peer.node)
        .collect();
    let unreachable: Vec<NodeId> =
        layout.members().iter().map(|member| member.id).filter(|id| down.contains(id)).collect();
    let members = layout.members().len();
    let reachable = members - unreachable.len();
    let needed = layout.n() / 2 + 1;
    let (has_quorum, mut detail) = quorum(&shards, reachable, needed);
    let is_new = shards.iter().any(|shard| shard.directory == DataState::Unverified);
    let uptime = service.started.elapsed();
    let is_first = !has_quorum
        && !unreachable.is_empty()
        && layout.member(service.node()).is_some()
        && !presence.has_had_quorum()
        && unreachable.iter().all(|&member| {
            presence.absence(member).is_some_and(|absence| uptime >= absence_timeout(absence, is_new))
        });
    if is_first {
        detail.push_str("; the others have not been started yet");
    }
    let broken = shards.iter().find_map(|shard| shard.broken.clone());
    let verified_shards = shards.iter().filter(|shard| !shard.is_verifying).count();
    let has_verified = presence.has_verified(verified_shards == service.shards.count());
    let refusal = match service.is_member() {
        true => service.is_draining().then_some("it is shutting down"),
        false => Some("it is not a member of the cluster"),
    };
    let checks = [
        (
            "shards",
            shards.len() == service.shards.count(),
            format!("{} of {} answer", shards.len(), service.shards.count()),
        ),
        (
            "store",
            broken.is_none() && has_verified,
            broken.unwrap_or_else(|| {
                store_detail(&shards, has_verified, service.memory.read().pressure).into()
            }),
        ),
        ("quorum", has_quorum || is_first, detail),
        ("serving", refusal.is_none(), refusal.unwrap_or("it is a member, and not shutting down").into()),
    ];
    Readiness { members, reachable, unreachable, has_quorum, checks }
}

/// Returns how long a node waits before it assumes that a member has not been started. `is_new` means that the node has never been part of
/// a cluster.
fn absence_timeout(absence: Absence, is_new: bool) -> Duration {
    match absence {
        Absence::Unresolved if !is_new => DNS_TIMEOUT,
        _ => START_TIMEOUT,
    }
}

/// Returns whether clients can reach a quorum through this node, with an explanation. A new node is not ready if too few of its peers have
/// complete data, because its reads would fail. A node that has lost data is still ready, because it accepts writes like any other.
fn quorum(shards: &[Status], reachable: usize, needed: usize) -> (bool, String) {
    let incomplete: BTreeSet<NodeId> = shards
        .iter()
        .flat_map(|shard| &shard.peers)
        .filter(|peer| peer.connected && peer.health != Health::Down && peer.incomplete)
        .map(|peer| peer.node)
        .collect();
    let is_new = shards.iter().any(|shard| shard.directory == DataState::Unverified);
    let count = reachable.saturating_sub(incomplete.len() + usize::from(is_new));
    let detail = format!("{reachable} members reachable, {needed} needed");
    match count >= needed {
        true => (true, detail),
        false if reachable < needed => (false, detail),
        false => (
            !is_new,
            format!(
                "{detail}; {count} of them count toward read quorums, as the others are new or have lost data"
            ),
        ),
    }
}

/// Returns the explanation of the `store` check, for a store that has not failed.
fn store_detail(shards: &[Status], has_verified: bool, memory: Pressure) -> &'static str {
    if !has_verified {
        "it is asking its peers whether it has lost data"
    } else if shards.iter().any(|shard| shard.full) {
        "the disk is full: only reads and deletes are accepted"
    } else if memory >= Pressure::Full {
        "memory is full: only reads and deletes are accepted"
    } else {
        "it accepts writes"
    }
}

/// How long a node waits for members that start at the same time as it does. Programs that start a whole cluster and
/// wait for `/readyz` rely on it.
const START_TIMEOUT: Duration = Duration::from_millis(BEGIN_WITHOUT_MS);
/// How long peers may need to find a node that restarted at a new address. Resolvers cache the old address for up to 30 seconds.
const DNS_TIMEOUT: Duration = Duration::from_secs(40);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_had_a_cluster_does_not_blame_a_resolver_at_once() {
        assert_eq!(absence_timeout(Absence::Unstarted, true), START_TIMEOUT);
        assert_eq!(absence_timeout(Absence::Unstarted, false), START_TIMEOUT);
        assert_eq!(absence_timeout(Absence::Unresolved, true), START_TIMEOUT);
        assert!(absence_timeout(Absence::Unresolved, false) > 2 * START_TIMEOUT);
    }
}
