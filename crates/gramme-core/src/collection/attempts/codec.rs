//! The metadata entry that holds the marks of additions. Byte table: `docs/format/record.md#marks-of-additions`.
//!
//! It has the same name as the entry of removed totals, and follows it.

use super::{Attempts, Class, Mark};
use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::collection::removed::NAME;
use crate::id::{Dot, Incarnation};
use crate::limits::META_ENTRIES_MAX;
use crate::record::Sibling;
use bytes::Bytes;

impl Attempts {
    pub(super) fn from_sibling(sibling: &Sibling) -> Option<Attempts> {
        let (_, bytes) =
            sibling.meta.iter().find(|(name, bytes)| name == NAME && bytes.first() == Some(&VERSION))?;
        Attempts::read(bytes).ok()
    }

    /// Adds the entry to a sibling, whose removed totals must have been stored before.
    pub(in crate::collection) fn append_to(&self, sibling: &mut Sibling) {
        // Decoders allow a sibling only one entry of each internal name beyond those of its client.
        if !self.0.is_empty() && sibling.client_meta().count() < META_ENTRIES_MAX {
            sibling.meta.push((Bytes::from_static(NAME), self.write()));
        }
    }

    fn write(&self) -> Bytes {
        let marks = &self.0[self.0.len().saturating_sub(MARKS_MAX)..];
        let (mut w, mut before) = (Writer::with_capacity(32 + 12 * marks.len()), Dot::default());
        w.u8(VERSION);
        w.varint(marks.len() as u64);
        for &Mark { id, dot, class } in marks {
            if dot.incarnation == before.incarnation {
                w.u8(class as u8);
            } else {
                w.u8(class as u8 | NEW_INCARNATION);
                w.u64(dot.incarnation.0);
            }
            w.signed(dot.n.wrapping_sub(before.n) as i64);
            w.u64(id);
            before = dot;
        }
        seal(&mut w, 0);
        w.into_bytes()
    }

    fn read(bytes: &[u8]) -> Result<Attempts, BadBytes> {
        let (mut r, mut dot) = (unseal(bytes, VERSION)?, Dot::default());
        let count = r.count(MARKS_MAX)?;
        let marks = r.list(count, |r| {
            let flags = r.u8()?;
            let classes = [Class::First, Class::Retry, Class::InDoubt, Class::ChangeId];
            let class = *classes.get(usize::from(flags & !NEW_INCARNATION)).ok_or(BadBytes::Malformed)?;
            if flags & NEW_INCARNATION != 0 {
                dot.incarnation = Incarnation(r.u64()?);
            }
            dot.n = dot.n.wrapping_add_signed(r.signed()?);
            Ok(Mark { id: r.u64()?, dot, class })
        })?;
        r.end()?;
        Ok(Attempts(marks))
    }
}

const VERSION: u8 = 2;
const NEW_INCARNATION: u8 = 4;
/// A merge joins the marks of several sides, which the next addition then limits.
const MARKS_MAX: usize = 8192;
