//! Founds the strict bucket of a run, and compares its replicas.

use super::{Cluster, first_layout};
use crate::workload::options::RunOptions;
use crate::workload::redis::StrictOptions;
use crate::world::{World, armed, host_of, name, node_id};
use bytes::Bytes;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::ring::partition_of;
use gramme_core::{Incarnation, Layout};
use gramme_node::StrictBucket;
use gramme_node::rows::{KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_SESSION};
use gramme_wire::strict::ReplicaId;
use std::collections::BTreeMap;
use std::hash::RandomState;

/// The database that is strict, in the runs that have one.
pub const STRICT_DATABASE: u8 = 1;
const BUCKET: &str = BUCKETS_OF_DATABASES[STRICT_DATABASE as usize];

pub(super) fn limits(options: &RunOptions) -> Option<StrictOptions> {
    options.redis.as_ref()?.strict
}

/// Returns the hosts that found the strict bucket. The first is likely to lead.
pub fn strict_founders(options: &RunOptions) -> Vec<usize> {
    homes_in(&first_layout(options, 0))
}

fn homes_in(layout: &Layout) -> Vec<usize> {
    let partition = partition_of(&StrictBucket::placement_key(BUCKET), layout.partitions());
    layout.homes(partition).iter().copied().filter_map(host_of).collect()
}

/// Puts an empty replica on each founder's disk, if the run has a strict bucket.
pub(super) fn found(world: &World, options: &RunOptions) -> Option<StrictBucket> {
    limits(options)?;
    // The Raft library creates one map with a random hasher, which stays empty. A thread's first such map asks the system for a seed.
    armed::exempt(RandomState::new);
    let hosts = strict_founders(options);
    let founders = hosts.iter().map(|&host| ReplicaId { node: node_id(host), disk: 0 }).collect();
    let bucket = StrictBucket { name: BUCKET.to_owned(), number: 1, incarnation: Incarnation(1), founders };
    for (&host, &id) in hosts.iter().zip(&bucket.founders) {
        world.with_disk(host, |disk| disk.replace(BTreeMap::from([bucket.replica_row(id)])));
    }
    Some(bucket)
}

impl Cluster {
    pub fn strict_bucket(&self) -> Option<&StrictBucket> {
        self.0.strict_bucket.as_ref()
    }

    /// Waits until all homes have the same rows of the strict bucket, and no other member has any. Describes what is still wrong, if that
    /// takes too long.
    pub fn strict_difference(&self, layout: &Layout) -> Option<String> {
        let (world, bucket) = (self.world(), self.strict_bucket()?);
        for _ in 0..POLLS {
            self.difference_now(bucket, layout)?;
            world.run_until(world.now() + POLL_NS);
        }
        self.difference_now(bucket, layout)
    }

    fn difference_now(&self, bucket: &StrictBucket, layout: &Layout) -> Option<String> {
        let (homes, prefix) = (homes_in(layout), bucket.partition().0.to_be_bytes());
        let rows_at = |host: usize| -> Vec<(Bytes, Bytes)> {
            let is_compared = |row: &Bytes| {
                !homes.contains(&host) || [KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_SESSION].contains(&row[2])
            };
            self.world().with_disk(host, |disk| {
                let rows = disk.rows().iter().filter(|(row, _)| row.starts_with(&prefix) && is_compared(row));
                rows.map(|(row, value)| (row.clone(), value.clone())).collect()
            })
        };
        let first = rows_at(homes[0]);
        layout.members().iter().filter_map(|member| host_of(member.id)).find_map(|host| {
            let (rows, expected) = (rows_at(host), if homes.contains(&host) { &first[..] } else { &[] });
            (rows != expected).then(|| {
                format!(
                    "{} has {} rows, which differ from the {} that it should have",
                    name(host),
                    rows.len(),
                    expected.len()
                )
            })
        })
    }
}

const POLLS: usize = 40;
const POLL_NS: u64 = 130_000_000;
