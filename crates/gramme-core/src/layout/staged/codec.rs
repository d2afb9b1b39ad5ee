//! Encodes and decodes staged changes.

use super::{Aspect, CLUSTER, Change, Staged, StagedChange};
use crate::codec::{BadBytes, Reader, Writer, seal, unseal};
use crate::hlc::Stamp;
use crate::id::NodeId;
use crate::layout::{Member, read_member, write_member};
use crate::limits::{N_MAX, STAGED_MAX};
use crate::region::{read_region, write_region};
use alloc::string::ToString;
use alloc::vec::Vec;

impl Staged {
    /// Returns the encoding that is used on disk and in gossip; byte table: `docs/format/staged.md`.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.u8(STAGED_FORMAT);
        w.varint(self.entries.len() as u64);
        for ((node, aspect), entry) in &self.entries {
            w.u64(node.0);
            w.u64(entry.stamp.0);
            w.u64(entry.author.0);
            match &entry.change {
                Some(change) => write_change(&mut w, change),
                None => w.u8(match aspect {
                    Aspect::Membership => NO_MEMBERSHIP,
                    Aspect::Weight => NO_WEIGHT,
                    Aspect::Zone => NO_ZONE,
                    Aspect::Copies => NO_COPIES,
                    Aspect::Region => NO_REGION,
                }),
            }
        }
        seal(&mut w, 0);
        w.into_vec()
    }

    /// Decodes the output of [`Staged::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Staged, BadBytes> {
        let mut r = unseal(bytes, STAGED_FORMAT)?;
        let count = r.count(STAGED_MAX)?;
        let mut staged = Staged::new();
        for _ in 0..count {
            let node = NodeId(r.u64()?);
            let (stamp, author) = (Stamp(r.u64()?), NodeId(r.u64()?));
            let (aspect, change) = read_change(&mut r)?;
            let has_wrong_id = match &change {
                Some(Change::Join(new)) => new.id != node,
                Some(Change::Replace(new) | Change::ReplaceLost(new)) => new.id == node,
                Some(Change::Copies(_)) => node != CLUSTER,
                Some(Change::Region { region, .. }) => region.id.0 != node.0,
                _ => false,
            };
            if has_wrong_id
                || staged.entries.last_key_value().is_some_and(|(last, _)| *last >= (node, aspect))
            {
                return Err(BadBytes::Malformed);
            }
            staged.entries.insert((node, aspect), StagedChange { change, stamp, author });
        }
        r.end()?;
        Ok(staged)
    }
}

pub(super) fn write_change(w: &mut Writer, change: &Change) {
    let mut with = |tag: u8, member: &Member| {
        w.u8(tag);
        write_member(w, member);
    };
    match change {
        Change::Join(member) => with(JOIN, member),
        Change::Replace(member) => with(REPLACE, member),
        Change::ReplaceLost(member) => with(REPLACE_LOST, member),
        Change::Leave => w.u8(LEAVE),
        Change::Lost => w.u8(LOST),
        Change::Weight(weight) => {
            w.u8(WEIGHT);
            w.varint(u64::from(*weight));
        }
        Change::Zone(zone) => {
            w.u8(ZONE);
            w.slice(zone.as_bytes());
        }
        Change::Copies(n) => {
            w.u8(COPIES);
            w.varint(*n as u64);
        }
        Change::Region { own_name, region } => {
            w.u8(REGION);
            w.slice(own_name.as_bytes());
            write_region(w, region);
        }
    }
}

fn read_change(r: &mut Reader<'_>) -> Result<(Aspect, Option<Change>), BadBytes> {
    let change = match r.u8()? {
        JOIN => Change::Join(read_member(r)?),
        LEAVE => Change::Leave,
        LOST => Change::Lost,
        REPLACE => Change::Replace(read_member(r)?),
        REPLACE_LOST => Change::ReplaceLost(read_member(r)?),
        WEIGHT => Change::Weight(r.count(u32::MAX as usize)? as u32),
        ZONE => Change::Zone(r.text()?.to_string()),
        COPIES => Change::Copies(r.count(N_MAX)?),
        REGION => Change::Region { own_name: r.text()?.to_string(), region: read_region(r)? },
        NO_REGION => return Ok((Aspect::Region, None)),
        NO_COPIES => return Ok((Aspect::Copies, None)),
        NO_MEMBERSHIP => return Ok((Aspect::Membership, None)),
        NO_WEIGHT => return Ok((Aspect::Weight, None)),
        NO_ZONE => return Ok((Aspect::Zone, None)),
        _ => return Err(BadBytes::Malformed),
    };
    Ok((change.aspect(), Some(change)))
}

const STAGED_FORMAT: u8 = 1;
const JOIN: u8 = 1;
const LEAVE: u8 = 2;
const REPLACE: u8 = 3;
const WEIGHT: u8 = 4;
const ZONE: u8 = 5;
const LOST: u8 = 6;
const REPLACE_LOST: u8 = 7;
const COPIES: u8 = 8;
const REGION: u8 = 9;
const NO_MEMBERSHIP: u8 = 0x11;
const NO_WEIGHT: u8 = 0x14;
const NO_ZONE: u8 = 0x15;
const NO_COPIES: u8 = 0x18;
const NO_REGION: u8 = 0x19;
