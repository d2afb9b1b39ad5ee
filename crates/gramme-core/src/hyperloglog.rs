//! HyperLogLogs, as strings in Redis's format (`docs/format/record.md#hyperloglogs`). The same commands leave the same bytes as in Redis.
//!
//! A HyperLogLog has 16,384 registers that only grow, so the union of two is the maximum of each register. [`siblings`] uses that
//! to merge what two sides of a network partition have added.

pub mod siblings;
mod sparse;

use alloc::vec::Vec;
use bytes::Bytes;

/// How many bits of an element's hash choose its register.
pub const INDEX_BITS: u32 = 14;
pub const REGISTERS: usize = 1 << INDEX_BITS;

/// A string with the header of a HyperLogLog. Its registers may still be corrupt.
#[derive(Clone, Debug)]
pub struct HyperLogLog(Vec<u8>);

/// The error for a sparse HyperLogLog whose run lengths do not add up to the number of registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupt;

impl Default for HyperLogLog {
    fn default() -> HyperLogLog {
        HyperLogLog([MAGIC, &[SPARSE], &[0; HEADER_BYTES - ENCODING - 1], &sparse::EMPTY].concat())
    }
}

impl HyperLogLog {
    /// Returns `None` if the string is not a HyperLogLog.
    pub fn parse(value: &[u8]) -> Option<HyperLogLog> {
        has_header(value).then(|| HyperLogLog(value.to_vec()))
    }

    pub fn into_bytes(self) -> Bytes {
        self.0.into()
    }

    pub fn is_dense(&self) -> bool {
        self.0[ENCODING] == DENSE
    }

    /// Returns the count cached in the header, unless a register has changed since.
    pub fn cached_count(&self) -> Option<i64> {
        let count =
            self.0[COUNT..HEADER_BYTES].iter().rev().fold(0, |count, &byte| count << 8 | i64::from(byte));
        (count >= 0).then_some(count)
    }

    pub fn invalidate_count(&mut self) {
        self.0[HEADER_BYTES - 1] |= 0x80;
    }

    /// Raises a register to at least `rank`, which is below 64. Returns whether it was lower.
    pub fn raise(&mut self, index: usize, rank: u8) -> Result<bool, Corrupt> {
        if !self.is_dense() {
            if let Some(has_changed) = sparse::raise(&mut self.0, index, rank)? {
                return Ok(has_changed);
            }
            self.make_dense()?;
        }
        let group = &mut self.0[HEADER_BYTES + index / 4 * 3..][..3];
        let mut ranks = unpack(group);
        let is_lower = ranks[index % 4] < rank;
        if is_lower {
            ranks[index % 4] = rank;
            group.copy_from_slice(&pack(&ranks));
        }
        Ok(is_lower)
    }

    /// Raises the registers to those of a union. The result is dense if one of the union's members is.
    pub fn include(&mut self, union: &Union) -> Result<(), Corrupt> {
        if union.has_dense_member {
            self.make_dense()?;
        }
        let own = Union::new(self)?;
        for (index, (&rank, &before)) in union.ranks.iter().zip(&own.ranks).enumerate() {
            if rank > before {
                self.raise(index, rank)?;
            }
        }
        self.invalidate_count();
        Ok(())
    }

    fn make_dense(&mut self) -> Result<(), Corrupt> {
        if !self.is_dense() {
            let registers = Union::new(self)?;
            self.0.truncate(HEADER_BYTES);
            self.0[ENCODING] = DENSE;
            self.0.reserve_exact(DENSE_BYTES - HEADER_BYTES);
            self.0.extend(registers.ranks.as_chunks().0.iter().flat_map(pack));
        }
        Ok(())
    }
}

/// The maximum of each register of some HyperLogLogs.
pub struct Union {
    ranks: Vec<u8>,
    has_dense_member: bool,
}

impl Default for Union {
    fn default() -> Union {
        Union { ranks: alloc::vec![0; REGISTERS], has_dense_member: false }
    }
}

impl Union {
    pub fn new(member: &HyperLogLog) -> Result<Union, Corrupt> {
        let mut union = Union::default();
        union.add(member)?;
        Ok(union)
    }

    /// Merges a HyperLogLog into the union. On error, the union is unchanged.
    pub fn add(&mut self, member: &HyperLogLog) -> Result<(), Corrupt> {
        let body = &member.0[HEADER_BYTES..];
        if !member.is_dense() {
            return sparse::add_to(&mut self.ranks, body);
        }
        self.has_dense_member = true;
        for (ranks, group) in self.ranks.as_chunks_mut::<4>().0.iter_mut().zip(body.as_chunks::<3>().0) {
            ranks.iter_mut().zip(unpack(group)).for_each(|(rank, other)| *rank = other.max(*rank));
        }
        Ok(())
    }

    /// Returns the registers, each below 64.
    pub fn ranks(&self) -> &[u8] {
        &self.ranks
    }
}

fn has_header(value: &[u8]) -> bool {
    value.starts_with(MAGIC)
        && matches!(
            (value.get(ENCODING), value.len()),
            (Some(&DENSE), DENSE_BYTES) | (Some(&SPARSE), HEADER_BYTES..)
        )
}

/// Returns the four registers that three bytes of the dense encoding hold.
fn unpack(group: &[u8]) -> [u8; 4] {
    let bits = u32::from_le_bytes([group[0], group[1], group[2], 0]);
    [bits, bits >> 6, bits >> 12, bits >> 18].map(|rank| rank as u8 & 63)
}

fn pack(ranks: &[u8; 4]) -> [u8; 3] {
    let bits = ranks.iter().rev().fold(0, |bits, &rank| bits << 6 | u32::from(rank));
    [bits as u8, (bits >> 8) as u8, (bits >> 16) as u8]
}

const MAGIC: &[u8] = b"HYLL";
/// The positions of the header's fields.
const ENCODING: usize = 4;
const COUNT: usize = 8;
const HEADER_BYTES: usize = 16;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS / 4 * 3;
