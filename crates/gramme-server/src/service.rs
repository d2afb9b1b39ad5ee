//! Process-wide state, shared by the doors, the key operations and background tasks.

pub(crate) mod activity;
pub(crate) mod majority;
pub(crate) mod node_auth;
pub(crate) mod readiness;
pub(crate) mod regions;
pub(crate) mod sampling;
pub(crate) mod user_changes;

use crate::config::settings::{RedisRole, Settings, Token};
use crate::config::store::Store;
use crate::net::memory_limit::MemoryLimit;
use crate::net::{Addresses, ConnectionLimit, Door, Phase, WatchedPhase};
use crate::peers::ClusterState;
use crate::runtime::mailbox::Shards;
use crate::telemetry::audit::Backups;
use crate::telemetry::host_report::HostReport;
use crate::telemetry::load::Load;
use crate::telemetry::memory::MemoryGauge;
use crate::telemetry::metrics::Metrics;
use crate::users::refusals::Refusals;
use gramme_core::bucket::BucketSettings;
use gramme_core::gossip::NodeFact;
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Key, Layout, NodeId, Outcome, RegionId};
use gramme_node::request::{AdminRequest, Call, Request, Response, Status};
use gramme_wire::{Failure, Reason};
use std::sync::Arc;
use std::time::Instant;

/// Extracts the failure from a response that is not the expected success. A response of the wrong kind does not show whether the shard
/// carried out the request, so the outcome is then unknown.
pub(crate) fn failure_of(response: Response) -> Box<Failure> {
    match response {
        Response::Failed(failure) => failure,
        other => {
            tracing::error!(?other, "a shard's response does not match the request");
            Box::new(Failure::maybe_applied(Reason::Unavailable))
        }
    }
}

/// Adjusts the failure of one write in a multi-write request. If another of the writes may have been applied, the outcome becomes
/// `MaybeApplied`, so that the client does not assume that nothing changed.
pub(crate) fn multi_write_failure(mut failure: Box<Failure>, has_written: bool) -> Box<Failure> {
    if has_written && failure.outcome == Outcome::NotApplied {
        failure.outcome = Outcome::MaybeApplied;
    }
    failure
}

/// How many change feeds clients may read at one node.
pub(crate) const FEEDS_MAX: usize = 64;

/// The address and zone that a node advertises to its peers.
pub(crate) struct Location {
    /// The address at which peers reach the node: `host:port`.
    pub(crate) address: String,
    /// The node's failure domain.
    pub(crate) zone: String,
    /// Whether the zone comes from the settings.
    pub(crate) is_zone_set: bool,
}

/// The zone of a node that was given none.
pub(crate) const DEFAULT_ZONE: &str = "default";

/// The state that all client connections share, at both doors.
pub(crate) struct Service {
    pub(crate) cluster: Arc<ClusterState>,
    pub(crate) shards: Shards,
    pub(crate) token: Option<Token>,
    /// The names that the settings give this node, some with a port.
    pub(crate) hosts: Vec<String>,
    pub(crate) store: Store,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) phase: WatchedPhase,
    pub(crate) addresses: Addresses,
    pub(crate) name: String,
    pub(crate) location: Location,
    pub(crate) host: HostReport,
    pub(crate) memory: Arc<MemoryGauge>,
    pub(crate) load: Load,
    pub(crate) redis_role: RedisRole,
    pub(crate) started: Instant,
    /// Limits the number of clients at both doors.
    pub(crate) connection_limit: Arc<ConnectionLimit>,
    /// Limits the memory of requests that are being received or served.
    pub(crate) request_memory: Arc<MemoryLimit>,
    /// Serializes changes to users.
    pub(crate) user_changes: tokio::sync::Mutex<()>,
    pub(crate) refusals: Refusals,
    pub(crate) backups: Backups,
    /// Limits the number of change feeds that clients read.
    pub(crate) feeds: Arc<tokio::sync::Semaphore>,
}

impl Service {
    #[expect(clippy::too_many_arguments, reason = "the parts of a process, named once")]
    pub(crate) fn new(
        cluster: Arc<ClusterState>,
        shards: Shards,
        settings: &Settings,
        store: Store,
        metrics: Arc<Metrics>,
        phase: WatchedPhase,
        addresses: Addresses,
        name: String,
        location: Location,
        host: HostReport,
        files_max: usize,
        memory: Arc<MemoryGauge>,
    ) -> Arc<Service> {
        let load = Load::new(cluster.first.partitions(), shards.count());
        cluster.channels.limit_memory(memory.budget.buffer_bytes(usize::MAX));
        Arc::new(Service {
            cluster,
            shards,
            token: settings.token.clone(),
            hosts: settings
                .hosts
                .iter()
                .chain([&settings.http, &settings.peer])
                .chain(&settings.advertise)
                .cloned()
                .collect(),
            store,
            metrics,
            phase,
            addresses,
            name,
            location,
            host,
            load,
            redis_role: settings.redis_role,
            started: Instant::now(),
            connection_limit: ConnectionLimit::new(files_max),
            request_memory: MemoryLimit::new(
                memory.budget.arriving_bytes(),
                memory.budget.processing_bytes(),
            ),
            memory,
            user_changes: tokio::sync::Mutex::default(),
            refusals: Refusals::default(),
            backups: Backups::default(),
            feeds: Arc::new(tokio::sync::Semaphore::new(FEEDS_MAX)),
        })
    }

    /// Returns the zone in which the ring has this node, or else that of its settings. `None` if it was given none.
    pub(crate) fn availability_zone(&self) -> Option<String> {
        let layout = self.layout();
        let zone = layout.member(self.node()).map_or(&self.location.zone, |member| &member.zone);
        (zone != DEFAULT_ZONE).then(|| zone.clone())
    }

    /// Returns the layout that is used for reads.
    pub(crate) fn layout(&self) -> Arc<Layout> {
        self.cluster.ring().reads.clone()
    }

    /// Returns the id by which other regions know this one.
    pub(crate) fn region_id(&self) -> RegionId {
        self.cluster.first.region_id()
    }

    /// Returns the number of partitions, which is the same in all layouts of the cluster.
    pub(crate) fn partitions(&self) -> usize {
        self.cluster.first.partitions()
    }

    /// Returns what this node gossips about itself.
    pub(crate) fn fact(&self) -> NodeFact {
        let hello = &self.cluster.hello;
        NodeFact {
            name: self.name.clone(),
            address: self.location.address.clone(),
            http: hello.http.clone(),
            zone: self.location.zone.clone(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    pub(crate) fn node(&self) -> NodeId {
        self.cluster.hello.node
    }

    /// Sends a request to the shard that owns its partition, and waits for the response.
    pub(crate) async fn call(&self, timeout_ms: u64, request: Request) -> Response {
        self.shards.call(Call::new(timeout_ms, request)).await
    }

    pub(crate) async fn bucket_settings(&self, bucket: &str) -> Result<BucketSettings, Box<Failure>> {
        let request = Request::Bucket(bucket.to_owned());
        match self.call(REQUEST_MS, request).await {
            Response::Bucket(settings) => Ok(settings),
            other => Err(failure_of(other)),
        }
    }

    pub(crate) fn is_strict(&self, bucket: &str) -> bool {
        self.cluster.ring().strict.get(bucket).is_some()
    }

    /// Returns whether the bucket of this key requires a context with every put and delete.
    pub(crate) async fn requires_context(&self, key: &Key) -> Result<bool, Box<Failure>> {
        Ok(self.bucket_settings(key.bucket()).await?.require_context)
    }

    /// Returns whether this node is shutting down.
    pub(crate) fn is_draining(&self) -> bool {
        self.phase.get().is_stopping() || self.cluster.presence.is_leaving()
    }

    pub(crate) fn is_member(&self) -> bool {
        self.phase.get() != Phase::NoMember
    }

    /// Returns each shard's status, including its view of the peers. Omits shards that do not respond.
    pub(crate) async fn statuses(&self) -> Vec<Status> {
        let query = |shard| {
            let call = Call::new(gramme_core::limits::REQUEST_MS, AdminRequest::Status.into());
            self.shards.call_on(shard, call)
        };
        let responses = futures_util::future::join_all((0..self.shards.count()).map(query)).await;
        let status = |response| if let Response::Status(status) = response { Some(*status) } else { None };
        responses.into_iter().filter_map(status).collect()
    }

    pub(crate) fn clients(&self, door: Door) -> usize {
        self.connection_limit.clients(door)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mismatched_response_has_an_unknown_outcome() {
        assert_eq!(failure_of(Response::Published).outcome, Outcome::MaybeApplied);
        let refused = Response::Failed(Box::new(Failure::not_applied(Reason::Overloaded)));
        assert_eq!(failure_of(refused).outcome, Outcome::NotApplied);
    }
}
