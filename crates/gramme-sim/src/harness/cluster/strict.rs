//! Founds the strict bucket of a run, and compares its replicas.

use super::{Cluster, first_layout};
use crate::check::exemption::Exemption;
use crate::workload::options::RunOptions;
use crate::workload::redis::StrictOptions;
use crate::world::{World, armed, host_of, name, node_id, open_bucket};
use bytes::Bytes;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::codec::decode_record;
use gramme_core::ring::partition_of;
use gramme_core::strict::{FIRST_STRICT_PARTITION, GroupId, RemoteGroup, StrictBucket, StrictBuckets};
use gramme_core::{Layout, RegionId};
use gramme_node::rows::{KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_SESSION, KIND_STRICT_BUCKET};
use gramme_wire::strict::{BucketRow, ReplicaId, RowValue, Stage};
use std::hash::RandomState;
use std::sync::Arc;

/// The database that is strict, in the runs that have one.
const STRICT_DATABASE: u8 = 1;
pub const STRICT_BUCKET: &str = BUCKETS_OF_DATABASES[STRICT_DATABASE as usize];

pub(super) fn limits(options: &RunOptions) -> Option<StrictOptions> {
    options.redis.as_ref()?.strict
}

/// Returns the hosts that found the strict bucket. The first is likely to lead.
pub fn strict_founders(options: &RunOptions) -> Vec<usize> {
    homes_in(&first_layout(options, limits(options).map_or(0, |limits| limits.region)))
}

fn homes_in(layout: &Layout) -> Vec<usize> {
    let partition = partition_of(&StrictBucket::placement_key(STRICT_BUCKET), layout.partitions());
    layout.homes(partition).iter().copied().filter_map(host_of).collect()
}

/// If the run begins with a strict bucket, adds that to the first layout, and puts an open replica on each founder's disk.
pub(super) fn found(world: &World, options: &RunOptions, region: usize) -> Layout {
    let layout = first_layout(options, region);
    let Some(limits) = limits(options) else { return layout };
    // The Raft library creates one map with a random hasher, which stays empty. A thread's first such map asks the system for a seed.
    armed::exempt(RandomState::new);
    if limits.begins_ordinary {
        return layout;
    }
    // Each region has another number for the bucket.
    let (group, mut founders) = (GroupId::new(1 + region as u16, open_bucket::INCARNATION), Vec::new());
    if region != limits.region {
        let remote =
            RemoteGroup { region: RegionId(node_id(limits.region).0), number: 1 + limits.region as u16 };
        let bucket =
            StrictBucket { remote: Some(remote), ..StrictBucket::new(STRICT_BUCKET, group, founders) };
        return match options.regions.is_some_and(|regions| regions.are_linked) {
            true => layout.with_strict_buckets(StrictBuckets::default().with(bucket)),
            false => layout,
        };
    }
    for host in homes_in(&layout) {
        let id = ReplicaId { node: node_id(host), disk: 0 };
        world.with_disk(host, |disk| disk.replace(open_bucket::founder_rows(group.partition.0, id)));
        founders.push(id);
    }
    layout.with_strict_buckets(StrictBuckets::default().with(StrictBucket::new(
        STRICT_BUCKET,
        group,
        founders,
    )))
}

impl Cluster {
    /// Whether the Redis clients use the bucket that is, or becomes, strict.
    pub fn uses_strict_bucket(&self) -> bool {
        limits(self.options()).is_some()
    }

    /// Returns the database of the Redis clients.
    pub fn database(&self) -> u8 {
        if self.uses_strict_bucket() { STRICT_DATABASE } else { 0 }
    }

    /// Waits until the homes in all regions have the same rows of the strict bucket, and no other member has any.
    /// Describes what is still wrong, if that takes too long.
    pub fn strict_difference(&self, layouts: &[Arc<Layout>]) -> Option<String> {
        let world = self.uses_strict_bucket().then_some(self.world())?;
        for _ in 0..POLLS {
            self.difference_now(layouts)?;
            world.run_until(world.now() + POLL_NS);
        }
        self.difference_now(layouts)
    }

    fn difference_now(&self, layouts: &[Arc<Layout>]) -> Option<String> {
        let is_strict = layouts.iter().any(|layout| !layout.strict_buckets().is_empty());
        let homes = Vec::from_iter(layouts.iter().filter(|_| is_strict).flat_map(|layout| homes_in(layout)));
        let rows_at = |host: usize| -> Vec<(Bytes, Bytes)> {
            let is_compared = |row: &Bytes| match u16::from_be_bytes([row[0], row[1]]) {
                u16::MAX => false,
                FIRST_STRICT_PARTITION.. => {
                    !homes.contains(&host)
                        || [KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_SESSION, KIND_STRICT_BUCKET]
                            .contains(&row[2])
                }
                _ => false,
            };
            self.world().with_disk(host, |disk| {
                let rows = disk.rows().iter().filter(|(row, _)| is_compared(row));
                rows.map(|(row, value)| (row.slice(2..), value.clone())).collect()
            })
        };
        let first = homes.first().map(|&home| rows_at(home)).unwrap_or_default();
        let state = first
            .iter()
            .find(|(row, _)| row[0] == KIND_STRICT_BUCKET)
            .and_then(|(_, value)| BucketRow::decode(value).ok());
        let keys = first.iter().filter(|(row, value)| row[0] == KIND_DATA && has_value(value)).count() as u64;
        if is_strict && state.as_ref().is_none_or(|state| (&state.stage, state.keys) != (&Stage::Open, keys))
        {
            return Some(format!("the bucket should be open with {keys} keys, but its state is {state:?}"));
        }
        layouts.iter().flat_map(|layout| layout.members()).filter_map(|member| host_of(member.id)).find_map(
            |host| {
                let (mut rows, expected) =
                    (rows_at(host), if homes.contains(&host) { &first[..] } else { &[] });
                if !homes.contains(&host) {
                    rows.retain(|(row, _)| !self.excuse_unremovable(host, row));
                }
                (rows != expected).then(|| {
                    format!(
                        "{} has {} rows, which differ from the {} that it should have",
                        name(host),
                        rows.len(),
                        expected.len()
                    )
                })
            },
        )
    }

    /// `row` is without its partition.
    fn excuse_unremovable(&self, host: usize, row: &[u8]) -> bool {
        let is_same = |rotten: &Bytes| {
            u16::from_be_bytes([rotten[0], rotten[1]]) >= FIRST_STRICT_PARTITION && rotten[2..] == *row
        };
        let applies = self
            .world()
            .with_disk(host, |disk| !disk.names_damaged_rows() && disk.rotten().iter().any(is_same));
        if applies {
            self.world().log.borrow_mut().count(Exemption::UnremovableRow.event());
        }
        applies
    }
}

fn has_value(record: &Bytes) -> bool {
    decode_record(record).is_ok_and(|record| record.values(0).next().is_some())
}

const POLLS: usize = 40;
const POLL_NS: u64 = 130_000_000;
