//! Reports the sizes of buckets. For the cluster's figures, the node asks the first home of each partition. It asks the next home if that
//! one is down or does not know the sizes.
//!
//! Invariant: each partition is counted exactly once, or else no numbers are reported.

use super::{Form, Overview, fetch};
use crate::doors::http::admin::cluster;
use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, failed, input};
use crate::keys::buckets;
use crate::keys::sizes::{self, Replicas, SizeSum};
use crate::service::Service;
use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use futures_util::stream::{self, StreamExt};
use gramme_api::sizes::{BucketKind, BucketSize, NodeSizes, Sizes};
use gramme_core::bucket::{BucketSettings, Consistency, Evict, Mode};
use gramme_core::gossip::user::Right;
use gramme_core::limits::REQUEST_MS;
use gramme_core::limits::SIZED_BUCKETS_MAX;
use gramme_core::{Layout, NodeId, PartitionId};
use gramme_node::request::{AdminRequest, Health, Response};
use gramme_text::figures::grouped;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// `GET /v1/sizes`. Without the permission `metrics`, a user sees only the buckets in which the user may read all keys.
pub(in crate::doors::http) async fn for_cluster(
    State(service): State<Arc<Service>>,
    State(overview): State<Arc<Overview>>,
    parts: Parts,
) -> Result<Json<Sizes>, Problem> {
    input::query(&parts.uri, &[])?;
    let mut sizes = overview.sizes.current(&service).await?;
    let user = admit::authenticate(&service, &parts.headers);
    let may_see = |bucket: &str| {
        user.as_ref().is_some_and(|user| user.may(Right::Metrics) || user.may_with(Right::Read, bucket, b""))
    };
    sizes.buckets.retain(|size| may_see(&size.bucket));
    sizes.strict.retain(|bucket| may_see(bucket));
    sizes.kinds.retain(|bucket, _| may_see(bucket));
    Ok(Json(sizes))
}

/// `GET /v1/cluster/sizes`, for all of this node's replicas or for `?partitions=0,7,12`.
pub(in crate::doors::http) async fn for_node(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<NodeSizes>, Problem> {
    let partitions = match input::query(&parts.uri, &["partitions"])?.pop() {
        None => sizes::all_partitions(&service),
        Some((_, list)) => parse_partitions(&list, service.partitions()).ok_or_else(|| {
            let last = service.partitions() - 1;
            Problem::bad_request(format!(
                "partitions is not valid: use numbers from 0 to {last}, separated by commas"
            ))
        })?,
    };
    Ok(Json(own(&service, &partitions).await))
}

fn parse_partitions(list: &[u8], count: usize) -> Option<BTreeSet<u16>> {
    let numbers = std::str::from_utf8(list).ok()?.split(',');
    numbers.map(|number| number.parse().ok().filter(|number| usize::from(*number) < count)).collect()
}

/// Lets concurrent requests share the work of asking the members.
#[derive(Default)]
pub(super) struct Latest(Mutex<Gathering>);

#[derive(Default)]
struct Gathering {
    began: Option<Instant>,
    /// `None` if it failed, or if its client disconnected.
    result: Option<Sizes>,
}

impl Latest {
    /// Returns sizes that were gathered after this call began. The members are asked at most once per [`INTERVAL_MIN`].
    async fn current(&self, service: &Service) -> Result<Sizes, Problem> {
        let arrived = Instant::now();
        let mut latest = self.0.lock().await;
        match (latest.began, &latest.result) {
            (Some(began), Some(sizes)) if began > arrived => return Ok(sizes.clone()),
            (Some(began), _) => tokio::time::sleep_until(began + INTERVAL_MIN).await,
            (None, _) => {}
        }
        *latest = Gathering { began: Some(Instant::now()), result: None };
        Ok(latest.result.insert(gather(service).await?).clone())
    }
}

async fn gather(service: &Service) -> Result<Sizes, Problem> {
    let layout = service.layout();
    let statuses = service.statuses().await;
    let peers = statuses.iter().flat_map(|shard| &shard.peers);
    let down = peers.filter(|peer| peer.health == Health::Down).map(|peer| peer.node).collect();
    let sum = sum_once(&layout, down, |home, partitions| ask(service, &layout, home, partitions)).await;
    let strict = layout.strict_buckets().all().iter().map(|bucket| bucket.name.clone()).collect();
    if let Some(reason) = incomplete(&sum, layout.partitions()) {
        return Ok(Sizes { buckets: Vec::new(), incomplete: Some(reason), strict, kinds: BTreeMap::new() });
    }
    let mut buckets = sum.into_buckets();
    let mut empty = buckets::with_settings(service).await?;
    buckets.iter().for_each(|size| _ = empty.remove(&size.bucket));
    buckets.extend(empty.into_iter().map(|bucket| BucketSize { bucket, keys: 0, bytes: 0 }));
    buckets.sort_unstable_by(|one, other| one.bucket.cmp(&other.bucket));
    let settings = match service.call(REQUEST_MS, AdminRequest::Buckets.into()).await {
        Response::Buckets(all) => BTreeMap::from_iter(all),
        other => return Err(failed(other)),
    };
    let kind = |bucket: &str| {
        let settings = settings.get(bucket).cloned().unwrap_or_else(|| BucketSettings::default_for(bucket));
        (bucket.to_owned(), kind_of(&settings, service.is_strict(bucket)))
    };
    let kinds = buckets.iter().map(|size| kind(&size.bucket)).collect();
    Ok(Sizes { buckets, incomplete: None, strict, kinds })
}

/// The kinds are those of `docs/choosing-a-bucket.md`.
fn kind_of(settings: &BucketSettings, is_strict: bool) -> BucketKind {
    let kind = match settings.mode {
        _ if is_strict => "strict",
        _ if settings.evict != Evict::None => "cache",
        Mode::Lww if settings.consistency == Consistency::Eventual => "eventual",
        mode => mode.as_str(),
    };
    let [keys_max, bytes_max] = [settings.keys_max, settings.bytes_max].map(|max| (max > 0).then_some(max));
    BucketKind { kind: kind.to_owned(), keys_max, bytes_max }
}

/// Asks for each partition one home after the other, until one has counted it. Skips the `silent` nodes, and any that fail to answer.
async fn sum_once<F: Future<Output = Option<NodeSizes>>>(
    layout: &Layout,
    mut silent: BTreeSet<NodeId>,
    ask: impl Fn(NodeId, BTreeSet<u16>) -> F,
) -> SizeSum {
    let mut sum = SizeSum::default();
    let mut untried: Vec<_> =
        (0..layout.partitions()).map(|p| layout.homes(PartitionId(p as u16)).iter()).collect();
    while !sum.has_overflowed() {
        let mut wanted: BTreeMap<NodeId, BTreeSet<u16>> = BTreeMap::new();
        for (partition, homes) in (0..).zip(&mut untried) {
            if !sum.partitions().contains(&partition)
                && let Some(home) = homes.find(|home| !silent.contains(home))
            {
                wanted.entry(*home).or_default().insert(partition);
            }
        }
        if wanted.is_empty() {
            break;
        }
        let reports = stream::iter(wanted).map(|(home, partitions)| {
            let report = ask(home, partitions.clone());
            async move { (home, partitions, report.await) }
        });
        let mut reports = std::pin::pin!(reports.buffer_unordered(CONCURRENT_NODES));
        while let Some((home, asked, report)) = reports.next().await {
            match report {
                Some(report) if report.too_many_buckets => sum.overflow(),
                Some(report) if report.partitions.iter().all(|partition| asked.contains(partition)) => {
                    sum.add(&report.partitions, report.buckets);
                }
                _ => _ = silent.insert(home),
            }
        }
    }
    sum
}

/// Returns why a sum does not cover the whole cluster, if it does not.
fn incomplete(sum: &SizeSum, partitions: usize) -> Option<String> {
    if sum.has_overflowed() {
        return Some(format!(
            "sizes are not counted for more than {} buckets",
            grouped(SIZED_BUCKETS_MAX as u64)
        ));
    }
    let missing = partitions - sum.partitions().len();
    (missing > 0).then(|| {
        format!(
            "the sizes of {missing} of {partitions} partitions are not known yet: their homes are counting after a start, catching up, or down"
        )
    })
}

async fn ask(
    service: &Service,
    layout: &Layout,
    home: NodeId,
    partitions: BTreeSet<u16>,
) -> Option<NodeSizes> {
    if home == service.node() {
        return Some(own(service, &partitions).await);
    }
    let (id, (address, _)) = (home.to_string(), cluster::doors_of(service, layout.member(home)?));
    let list: Vec<String> = partitions.iter().map(u16::to_string).collect();
    let path = format!("/v1/cluster/sizes?partitions={}", list.join(","));
    let report: NodeSizes = fetch::get(service, &id, &address, &path, Form::Full).await.ok()?;
    (report.id == id).then_some(report)
}

async fn own(service: &Service, partitions: &BTreeSet<u16>) -> NodeSizes {
    let sum = sizes::local(service, partitions, Replicas::All).await;
    NodeSizes {
        id: service.node().to_string(),
        partitions: sum.partitions().iter().copied().collect(),
        too_many_buckets: sum.has_overflowed(),
        buckets: sum.into_buckets(),
    }
}

const INTERVAL_MIN: Duration = Duration::from_millis(250);
/// How many members are asked at a time, which bounds the sockets and the memory for their responses.
const CONCURRENT_NODES: usize = 32;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use crate::config::cluster_file::ClusterFile;

    fn layout() -> Layout {
        ClusterFile::decode(include_bytes!("../../../../../tests/golden/cluster-1.gramme")).unwrap().layout
    }

    /// The report of a node whose partitions have one key each.
    fn report(partitions: impl IntoIterator<Item = u16>) -> NodeSizes {
        let partitions: Vec<u16> = partitions.into_iter().collect();
        let size = BucketSize { bucket: "b".to_owned(), keys: partitions.len() as u64, bytes: 0 };
        NodeSizes { partitions, buckets: vec![size], ..NodeSizes::default() }
    }

    #[tokio::test]
    async fn each_partition_counts_once_while_one_home_is_silent_and_one_knows_only_some() {
        let layout = layout();
        let (silent, counting) = (layout.members()[0].id, layout.members()[1].id);
        let ask = |home, partitions: BTreeSet<u16>| {
            let known = partitions.into_iter().filter(|partition| home != counting || partition % 2 == 0);
            std::future::ready((home != silent).then(|| report(known)))
        };
        let sum = sum_once(&layout, BTreeSet::new(), ask).await;
        assert_eq!(incomplete(&sum, layout.partitions()), None);
        assert_eq!(sum.into_buckets()[0].keys, layout.partitions() as u64);
    }

    #[tokio::test]
    async fn a_partition_that_no_home_has_counted_makes_the_sizes_incomplete() {
        let layout = layout();
        let ask = |_, partitions: BTreeSet<u16>| {
            std::future::ready(Some(report(partitions.into_iter().filter(|partition| *partition != 1))))
        };
        let reason = incomplete(&sum_once(&layout, BTreeSet::new(), ask).await, layout.partitions()).unwrap();
        assert!(reason.starts_with("the sizes of 1 of "), "{reason}");
    }
}
