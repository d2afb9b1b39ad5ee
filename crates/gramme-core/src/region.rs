//! Regions (`docs/regions.md`). A region is a cluster with its own ring, N and quorums. Linked regions share their secret and their number
//! of partitions, so dots, contexts and seen clocks mean the same in all of them.
//!
//! This file has what a layout says about regions. [`Description`] is what one region tells another about itself, and [`rules`] decides
//! what a home may forget.

pub mod catch_up;
mod description;
pub mod rules;
pub mod window;

pub use description::Description;

use crate::codec::{BadBytes, Reader, Writer};
use crate::id::RegionId;
use crate::limits::{
    MEMBER_TEXT_BYTES_MAX, REGION_ADDRESSES_MAX, REGION_NAME_BYTES_MAX, REGIONS_MAX, REGIONS_NAMED_MAX,
};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

/// Another region, as a layout names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region {
    pub id: RegionId,
    pub name: String,
    pub state: LinkState,
    /// The peer addresses of a few of its members.
    pub addresses: Vec<String>,
}

/// How a cluster treats another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// The regions exchange records, and homes forget nothing before the other region has seen it.
    Linked,
    /// The regions exchange nothing, and homes do not wait for the other region. It may be linked again.
    Parked,
    /// The region can never be linked again.
    Removed,
}

/// The regions of a layout. A cluster without regions has the default value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Regions {
    /// The name of this region.
    pub name: String,
    /// The other regions, in order of id.
    others: Vec<Region>,
}

/// Why the regions cannot change as requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadRegion {
    Name(String),
    /// Two regions would have this name.
    Duplicate(String),
    Removed(String),
    TooMany,
    TooManyRemoved,
    /// The region has too many addresses, or one is too long.
    Addresses(String),
}

impl fmt::Display for BadRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadRegion::Name(name) => write!(
                f,
                "{name:?} is not a valid region name: use 1 to {REGION_NAME_BYTES_MAX} lowercase letters, digits and hyphens"
            ),
            BadRegion::Duplicate(name) => {
                write!(f, "two regions would be named {name}: each needs its own name")
            }
            BadRegion::Removed(name) => write!(
                f,
                "region {name} was removed for good: create it again, empty, with `gramme cluster init --region`"
            ),
            BadRegion::TooMany => write!(f, "at most {REGIONS_MAX} regions can be linked: remove one first"),
            BadRegion::TooManyRemoved => {
                write!(f, "this cluster has had {REGIONS_NAMED_MAX} other regions, which is the maximum")
            }
            BadRegion::Addresses(name) => write!(
                f,
                "region {name} needs at most {REGION_ADDRESSES_MAX} addresses of at most {MEMBER_TEXT_BYTES_MAX} bytes"
            ),
        }
    }
}

impl core::error::Error for BadRegion {}

impl Regions {
    /// Whether the cluster has never been linked with a region.
    pub fn is_empty(&self) -> bool {
        self.others.is_empty()
    }

    /// Returns all other regions in order of id, including removed ones.
    pub fn all(&self) -> &[Region] {
        &self.others
    }

    /// Returns the regions that are linked or parked.
    pub fn current(&self) -> impl Iterator<Item = &Region> {
        self.others.iter().filter(|region| region.state != LinkState::Removed)
    }

    pub fn linked(&self) -> impl Iterator<Item = &Region> {
        self.others.iter().filter(|region| region.state == LinkState::Linked)
    }

    pub fn has_parked(&self) -> bool {
        self.all().iter().any(|region| region.state == LinkState::Parked)
    }

    pub fn get(&self, id: RegionId) -> Option<&Region> {
        self.others.iter().find(|region| region.id == id)
    }

    pub fn state(&self, id: RegionId) -> Option<LinkState> {
        self.get(id).map(|region| region.state)
    }

    /// Returns these regions with one added or changed. `own_name` names this region, unless it has a name already.
    pub fn with(&self, own_name: &str, region: Region) -> Result<Regions, BadRegion> {
        if self.state(region.id) == Some(LinkState::Removed) {
            return Err(BadRegion::Removed(region.name));
        }
        let mut changed = self.clone();
        if changed.name.is_empty() {
            changed.name = own_name.to_string();
        }
        changed.others.retain(|other| other.id != region.id);
        changed.others.push(region);
        changed.others.sort_by_key(|region| region.id);
        changed.check().map(|()| changed)
    }

    /// Returns the regions after an abort that returns to `base`. A region that was linked since then may already have sent records, so it
    /// is parked rather than forgotten. A removal stands, because nodes may already have closed that region's incarnations without it.
    pub fn reverted_to(&self, base: &Regions) -> Regions {
        let revert = |region: &Region| {
            let state = match region.state {
                LinkState::Removed => LinkState::Removed,
                _ => base.state(region.id).unwrap_or(LinkState::Parked),
            };
            Region { state, ..region.clone() }
        };
        Regions { name: self.name.clone(), others: self.others.iter().map(revert).collect() }
    }

    fn check(&self) -> Result<(), BadRegion> {
        check_name(&self.name)?;
        self.others.iter().try_for_each(check_region)?;
        let names: Vec<&String> = self.current().map(|region| &region.name).chain([&self.name]).collect();
        if let Some((_, name)) = names.iter().enumerate().find(|(at, name)| names[..*at].contains(name)) {
            return Err(BadRegion::Duplicate(name.to_string()));
        }
        match () {
            () if names.len() > REGIONS_MAX => Err(BadRegion::TooMany),
            () if self.others.len() > REGIONS_NAMED_MAX => Err(BadRegion::TooManyRemoved),
            () => Ok(()),
        }
    }
}

/// Checks the name of a region.
pub fn check_name(name: &str) -> Result<(), BadRegion> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=REGION_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    if is_valid { Ok(()) } else { Err(BadRegion::Name(name.to_string())) }
}

fn check_region(region: &Region) -> Result<(), BadRegion> {
    check_name(&region.name)?;
    let is_too_long = |address: &String| address.len() > MEMBER_TEXT_BYTES_MAX;
    if region.addresses.len() > REGION_ADDRESSES_MAX || region.addresses.iter().any(is_too_long) {
        return Err(BadRegion::Addresses(region.name.clone()));
    }
    Ok(())
}

pub(crate) fn write_regions(w: &mut Writer, regions: &Regions) {
    w.slice(regions.name.as_bytes());
    w.varint(regions.others.len() as u64);
    regions.others.iter().for_each(|region| write_region(w, region));
}

pub(crate) fn read_regions(r: &mut Reader<'_>) -> Result<Regions, BadBytes> {
    let (name, count) = (r.text()?.to_string(), r.count(REGIONS_NAMED_MAX)?);
    let regions = Regions { name, others: r.list(count, read_region)? };
    let is_sorted = regions.others.windows(2).all(|pair| pair[0].id < pair[1].id);
    let is_valid = regions == Regions::default() || !regions.is_empty() && regions.check().is_ok();
    if is_sorted && is_valid { Ok(regions) } else { Err(BadBytes::Malformed) }
}

pub(crate) fn write_region(w: &mut Writer, region: &Region) {
    w.u64(region.id.0);
    w.slice(region.name.as_bytes());
    w.u8(match region.state {
        LinkState::Linked => 1,
        LinkState::Parked => 2,
        LinkState::Removed => 3,
    });
    w.varint(region.addresses.len() as u64);
    region.addresses.iter().for_each(|address| w.slice(address.as_bytes()));
}

pub(crate) fn read_region(r: &mut Reader<'_>) -> Result<Region, BadBytes> {
    let (id, name) = (RegionId(r.u64()?), r.text()?.to_string());
    let state = match r.u8()? {
        1 => LinkState::Linked,
        2 => LinkState::Parked,
        3 => LinkState::Removed,
        _ => return Err(BadBytes::Malformed),
    };
    let count = r.count(REGION_ADDRESSES_MAX)?;
    let region = Region { id, name, state, addresses: r.list(count, |r| Ok(r.text()?.to_string()))? };
    check_region(&region).map(|()| region).map_err(|_| BadBytes::Malformed)
}
