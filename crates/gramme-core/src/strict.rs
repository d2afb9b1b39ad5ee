//! The strict buckets of a layout (`docs/strict-design.md`). Byte table: `docs/format/strict.md#the-strict-buckets-of-a-layout`.
//!
//! Invariant: no number is used twice, so the rows of a former strict bucket never mix with those of a later one.

mod regions;

use crate::codec::{BadBytes, Reader, Writer};
use crate::id::{Incarnation, Key, NodeId, PartitionId, RegionId, check_bucket};
use crate::limits::{N_MAX, STRICT_BUCKETS_MAX};
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// The partitions from this number on belong to strict buckets, one to each. They are not on the ring.
pub const FIRST_STRICT_PARTITION: u16 = 0x8000;
/// How many buckets a cluster can make strict in its life.
pub const NUMBERS_MAX: u16 = 0x7000;

/// A member of a Raft group. It names a disk rather than a node: a node that has lost its replica comes back under a new id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    pub node: NodeId,
    pub disk: u64,
}

/// Identifies a strict bucket's Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupId {
    /// The partition of the group's rows and messages.
    pub partition: PartitionId,
    /// The incarnation in the dots of the group's writes. A recovery draws a new one.
    pub incarnation: Incarnation,
}

impl GroupId {
    pub fn new(number: u16, incarnation: Incarnation) -> GroupId {
        GroupId { partition: PartitionId(FIRST_STRICT_PARTITION + number), incarnation }
    }

    pub fn number(self) -> u16 {
        self.partition.0 - FIRST_STRICT_PARTITION
    }

    /// Whether a strict bucket can have this partition.
    pub fn is_valid(self) -> bool {
        (FIRST_STRICT_PARTITION..FIRST_STRICT_PARTITION + NUMBERS_MAX).contains(&self.partition.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrictBucket {
    pub name: String,
    pub group: GroupId,
    /// The group's first voters; none if the group is in another region.
    pub founders: Vec<ReplicaId>,
    /// If set, the only founder has taken over the rows of an earlier group, which had lost its majority.
    pub recovery: Option<Recovery>,
    /// If set, another region has the voters, and the homes in this one are learners.
    pub remote: Option<RemoteGroup>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// 1 for the bucket's first recovery.
    pub count: u64,
    /// The incarnation of the bucket's first group.
    pub first: Incarnation,
}

/// A strict bucket's place in the layout of the region that has its voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteGroup {
    pub region: RegionId,
    pub number: u16,
}

impl StrictBucket {
    pub fn new(name: &str, group: GroupId, founders: Vec<ReplicaId>) -> StrictBucket {
        StrictBucket { name: name.to_string(), group, founders, recovery: None, remote: None }
    }

    /// Returns the bucket after a recovery in this region.
    #[must_use]
    pub fn recovered(&self, group: GroupId, founder: ReplicaId) -> StrictBucket {
        let recovery =
            Recovery { count: self.recoveries().saturating_add(1), first: self.first_incarnation() };
        StrictBucket {
            recovery: Some(recovery),
            ..StrictBucket::new(&self.name, group, alloc::vec![founder])
        }
    }

    /// Identifies the bucket in all regions, and across recoveries.
    pub fn first_incarnation(&self) -> Incarnation {
        self.recovery.map_or(self.group.incarnation, |recovery| recovery.first)
    }

    fn recoveries(&self) -> u64 {
        self.recovery.map_or(0, |recovery| recovery.count)
    }

    /// The region that has the voters, unless that is this one.
    pub fn region(&self) -> Option<RegionId> {
        self.remote.map(|remote| remote.region)
    }

    /// The key whose homes are the bucket's homes.
    pub fn placement_key(name: &str) -> Key {
        Key::new(name, name.as_bytes()).expect("a bucket's name is a valid key")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StrictBuckets {
    /// Sorted by name.
    buckets: Vec<StrictBucket>,
    next_number: u16,
}

impl StrictBuckets {
    pub fn all(&self) -> &[StrictBucket] {
        &self.buckets
    }

    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&StrictBucket> {
        self.buckets.iter().find(|bucket| bucket.name == name)
    }

    pub fn in_partition(&self, partition: PartitionId) -> Option<&StrictBucket> {
        self.buckets.iter().find(|bucket| bucket.group.partition == partition)
    }

    pub fn with_incarnation(&self, incarnation: Incarnation) -> Option<&StrictBucket> {
        self.buckets.iter().find(|bucket| bucket.group.incarnation == incarnation)
    }

    /// The number that the next strict bucket gets. If it is 0, the cluster has never had one.
    pub fn next_number(&self) -> u16 {
        self.next_number
    }

    /// The partitions of the buckets that are no longer strict.
    pub fn former_partitions(&self) -> impl Iterator<Item = PartitionId> {
        let all = (0..self.next_number).map(|number| PartitionId(FIRST_STRICT_PARTITION + number));
        all.filter(|&partition| self.in_partition(partition).is_none())
    }

    /// Adds a bucket, or replaces the one of that name.
    #[must_use]
    pub fn with(&self, bucket: StrictBucket) -> StrictBuckets {
        let mut changed = self.without(&bucket.name);
        changed.next_number = changed.next_number.max(bucket.group.number() + 1);
        changed.buckets.insert(changed.buckets.partition_point(|other| other.name < bucket.name), bucket);
        changed
    }

    #[must_use]
    pub fn without(&self, name: &str) -> StrictBuckets {
        let buckets = self.buckets.iter().filter(|bucket| bucket.name != name).cloned().collect();
        StrictBuckets { buckets, next_number: self.next_number }
    }

    pub fn write(&self, w: &mut Writer) {
        w.varint(self.next_number.into());
        w.varint(self.buckets.len() as u64);
        for StrictBucket { name, group, founders, recovery, remote } in &self.buckets {
            w.slice(name.as_bytes());
            w.varint(group.number().into());
            w.u64(group.incarnation.0);
            w.varint(recovery.map_or(0, |recovery| recovery.count));
            recovery.iter().for_each(|recovery| w.u64(recovery.first.0));
            w.varint(founders.len() as u64);
            for founder in founders {
                w.u64(founder.node.0);
                w.u64(founder.disk);
            }
            if let Some(RemoteGroup { region, number }) = *remote {
                w.u64(region.0);
                w.varint(number.into());
            }
        }
    }

    pub fn read(r: &mut Reader<'_>) -> Result<StrictBuckets, BadBytes> {
        let next_number = r.count(NUMBERS_MAX.into())? as u16;
        let last_number = next_number.checked_sub(1).ok_or(BadBytes::Malformed)?;
        let count = r.count(STRICT_BUCKETS_MAX)?;
        let buckets = r.list(count, |r| read_bucket(r, last_number))?;
        let strict = StrictBuckets { buckets, next_number };
        let has_own_partition =
            |bucket: &StrictBucket| strict.in_partition(bucket.group.partition) == Some(bucket);
        let is_valid = strict.buckets.is_sorted_by(|one, other| one.name < other.name)
            && strict.buckets.iter().all(has_own_partition);
        if is_valid { Ok(strict) } else { Err(BadBytes::Malformed) }
    }
}

fn read_bucket(r: &mut Reader<'_>, last_number: u16) -> Result<StrictBucket, BadBytes> {
    let name = r.text()?.to_string();
    let group = GroupId::new(r.count(last_number.into())? as u16, Incarnation(r.u64()?));
    let recovery = match r.varint()? {
        0 => None,
        count => Some(Recovery { count, first: Incarnation(r.u64()?) }),
    };
    let count = r.count(N_MAX)?;
    let founders = r.list(count, |r| Ok(ReplicaId { node: NodeId(r.u64()?), disk: r.u64()? }))?;
    let remote = match count {
        0 => Some(RemoteGroup { region: RegionId(r.u64()?), number: r.count(NUMBERS_MAX.into())? as u16 }),
        _ => None,
    };
    if check_bucket(&name).is_err() || recovery.is_some() && count > 1 {
        return Err(BadBytes::Malformed);
    }
    Ok(StrictBucket { name, group, founders, recovery, remote })
}
