//! What one region tells the others about itself; byte table: `docs/format/region.md`.
//!
//! A description only says whom to ask. A node that is asked says itself whether it is a home, so an outdated description does no harm.

use super::{Region, Regions, read_regions, write_regions};
use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::id::{PartitionId, RegionId};
use crate::layout::{Layout, Member};
use crate::limits::{MEMBER_TEXT_BYTES_MAX, MEMBERS_MAX, N_MAX, PARTITIONS_MAX, REGION_ADDRESSES_MAX};
use crate::paxos::{Decree, read_decree, write_decree};
use crate::region::LinkState;
use crate::strict::StrictBuckets;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;

/// The ring and the links of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub id: RegionId,
    /// The number of the region's newest layout.
    pub decree: Decree,
    /// The region's name, and its own links.
    pub regions: Regions,
    /// The strict buckets of its newest layout.
    pub strict: StrictBuckets,
    /// The peer addresses of its members.
    addresses: Vec<String>,
    n: usize,
    /// `n` indices into `addresses` for each partition.
    slots: Vec<u16>,
}

impl Description {
    /// Describes a region whose reads use `layout`. `address` returns the current peer address of a member.
    pub fn new(
        (id, decree): (RegionId, Decree),
        layout: &Layout,
        regions: Regions,
        address: impl Fn(&Member) -> String,
    ) -> Description {
        let members = layout.members();
        let index = |home| members.binary_search_by_key(home, |member| member.id).expect("a member") as u16;
        let homes =
            (0..layout.partitions()).flat_map(|partition| layout.homes(PartitionId(partition as u16)));
        let (addresses, slots) = (members.iter().map(address).collect(), homes.map(index).collect());
        Description { id, decree, regions, strict: StrictBuckets::default(), addresses, n: layout.n(), slots }
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn n(&self) -> usize {
        self.n
    }

    pub fn partitions(&self) -> usize {
        self.slots.len() / self.n
    }

    /// Returns the addresses of a partition's homes, in order.
    pub fn homes(&self, partition: PartitionId) -> impl Iterator<Item = &str> + Clone {
        let slots = self.slots.chunks(self.n).nth(partition.0.into()).unwrap_or_default();
        slots.iter().map(|&slot| self.addresses[usize::from(slot)].as_str())
    }

    /// Returns the home of a partition to which a member of another region pushes; it is at `position` among `members`. Each member prefers
    /// the same few nodes for all partitions, so its pushes are fewer and larger. Different members prefer different nodes.
    pub fn push_target(&self, partition: PartitionId, position: usize, members: usize) -> Option<&str> {
        let slots = self.slots.chunks(self.n).nth(partition.0.into())?.iter().map(|&slot| usize::from(slot));
        let count = self.addresses.len();
        let first = position * count / members.max(1) % count;
        slots.min_by_key(|slot| (slot + count - first) % count).map(|slot| self.addresses[slot].as_str())
    }

    /// Returns the entry with which a layout links this region.
    pub fn to_region(&self, name: String) -> Region {
        let addresses = self.addresses.iter().take(REGION_ADDRESSES_MAX).cloned().collect();
        Region { id: self.id, name, state: LinkState::Linked, addresses }
    }

    /// Returns a hash of an encoded description. It is never 0, which stands for no description.
    pub fn digest(encoded: &[u8]) -> u64 {
        xxhash_rust::xxh3::xxh3_64(encoded).max(1)
    }

    pub fn encode(&self) -> Bytes {
        let mut w = Writer::new();
        w.u8(FORMAT);
        w.u64(self.id.0);
        write_decree(&mut w, self.decree);
        write_regions(&mut w, &self.regions);
        w.varint(self.addresses.len() as u64);
        self.addresses.iter().for_each(|address| w.slice(address.as_bytes()));
        w.varint(self.n as u64);
        w.varint(self.partitions() as u64);
        self.slots.iter().for_each(|&slot| w.varint(slot.into()));
        w.raw(&[0; UNUSED_BYTES]);
        self.strict.write(&mut w);
        seal(&mut w, 0);
        w.into_bytes()
    }

    /// Reads [`Description::encode`] back. Skips what a newer release appends.
    pub fn decode(bytes: &[u8]) -> Result<Description, BadBytes> {
        let mut r = unseal(bytes, FORMAT)?;
        let (id, decree, regions) = (RegionId(r.u64()?), read_decree(&mut r)?, read_regions(&mut r)?);
        let members = r.count(MEMBERS_MAX)?;
        let addresses = r.list(members, |r| Ok(r.text()?.to_string()))?;
        let (n, partitions) = (r.count(N_MAX)?, r.count(PARTITIONS_MAX)?);
        let is_too_long = |address: &String| address.len() > MEMBER_TEXT_BYTES_MAX;
        if !(1..=members).contains(&n) || partitions == 0 || addresses.iter().any(is_too_long) {
            return Err(BadBytes::Malformed);
        }
        let slots = r.list(n * partitions, |r| Ok(r.count(members - 1)? as u16))?;
        // A stored description may end here, or after the unused bytes.
        let strict = r.raw(UNUSED_BYTES).and_then(|_| StrictBuckets::read(&mut r)).unwrap_or_default();
        Ok(Description { id, decree, regions, strict, addresses, n, slots })
    }
}

const FORMAT: u8 = 1;
const UNUSED_BYTES: usize = 3;
