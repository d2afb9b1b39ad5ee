//! Encodes an edited user, and converts the other forms of a user into one. Byte table: `docs/format/gossip.md#user`.

use super::{Change, Edited, Item};
use crate::codec::{BadBytes, Reader, Writer};
use crate::gossip::Entry;
use crate::gossip::user::{User, read_flag, read_grant, read_grants, read_tokens, write_grant};
use crate::hlc::Stamp;
use crate::limits::{USER_AUTHORS_MAX, USER_ENTRY_BYTES_MAX, USER_REMOVALS_MAX};

/// What the other fields leave of an entry.
pub(super) const CHANGES_BYTES_MAX: usize = USER_ENTRY_BYTES_MAX - 16 * USER_AUTHORS_MAX - 32;

impl Edited {
    /// Reads an origin or an edit. Returns `None` if it has no user.
    pub(in crate::gossip::user) fn from_entry(entry: &Entry) -> Option<Edited> {
        let origin = (entry.stamp, entry.tie);
        Edited::read(entry)
            .ok()
            .or_else(|| Some(Edited::from_parts(origin, &User::read(entry).ok()??, [entry.stamp; 3])))
    }

    /// Converts a user whose flag, tokens and grants were last replaced at these stamps. Each part gets an author of its own, so that its
    /// later version replaces the earlier one, and every node converts it alike.
    fn from_parts(origin: (Stamp, u64), user: &User, stamps: [Stamp; 3]) -> Edited {
        let parts = [0, 1, 2].map(|part| (u64::MAX - part as u64, stamps[part]));
        let change = |item| {
            let (author, stamp) = match item {
                Item::Off => parts[0],
                Item::Token(_) => parts[1],
                Item::Grant(_) => parts[2],
            };
            Change { item, stamp, author, is_removal: false }
        };
        let changes = Item::all_of(user).into_iter().map(change).collect();
        Edited { origin, seen: parts.into(), floor: Stamp::default(), changes }
    }

    pub(in crate::gossip::user) fn entry(&self, stamp: Stamp, tie: u64) -> Entry {
        let mut w = Writer::new();
        w.u8(EDIT);
        w.u64(self.origin.0.0);
        w.u64(self.origin.1);
        w.u64(self.floor.0);
        w.varint(self.seen.len() as u64);
        for (author, stamp) in &self.seen {
            w.u64(*author);
            w.u64(stamp.0);
        }
        w.varint(self.changes.len() as u64);
        self.changes.iter().for_each(|change| change.write(&mut w));
        Entry { stamp, tie, bytes: w.into_bytes() }
    }

    /// Reads the entry of an edit. Refuses stamps that are later than the entry's own, since only that one is checked against the time.
    /// Also refuses what no edit or merge would write.
    pub(in crate::gossip::user) fn read(entry: &Entry) -> Result<Edited, BadBytes> {
        let r = &mut Reader::new(&entry.bytes);
        let stamp = |r: &mut Reader<'_>| {
            Some(Stamp(r.u64()?)).filter(|stamp| *stamp <= entry.stamp).ok_or(BadBytes::Malformed)
        };
        let (form, origin) = (r.u8()?, (stamp(r)?, r.u64()?));
        match form {
            EDIT => {}
            EDIT_BY_PARTS => return Edited::read_by_parts(r, origin, stamp),
            _ => return Err(BadBytes::Malformed),
        }
        let mut edited = Edited { origin, floor: stamp(r)?, ..Edited::default() };
        for _ in 0..r.count(USER_AUTHORS_MAX)? {
            edited.seen.insert(r.u64()?, stamp(r)?);
        }
        for _ in 0..r.count_of(1)? {
            edited.changes.insert(Change::read(r)?);
        }
        let edited = edited.within_limits();
        let is_valid = edited.changes.iter().all(|change| edited.has_seen(change))
            && edited.entry(entry.stamp, entry.tie) == *entry;
        if is_valid { Ok(edited) } else { Err(BadBytes::Malformed) }
    }

    /// Reads an edit that a release up to 0.4.0 has stored. Each of its removed tokens gets an author of its own too.
    fn read_by_parts(
        r: &mut Reader<'_>,
        origin: (Stamp, u64),
        stamp: impl Fn(&mut Reader<'_>) -> Result<Stamp, BadBytes>,
    ) -> Result<Edited, BadBytes> {
        let (off_at, is_off) = (stamp(r)?, read_flag(r)?);
        let (tokens_at, tokens) = (stamp(r)?, read_tokens(r)?);
        let (grants_at, grants) = (stamp(r)?, read_grants(r)?);
        let mut edited =
            Edited::from_parts(origin, &User { is_off, tokens, grants }, [off_at, tokens_at, grants_at]);
        for _ in 0..r.count(USER_REMOVALS_MAX)? {
            let (author, stamp, mut key) = (r.u64()?, stamp(r)?, [0; 32]);
            key[..8].copy_from_slice(&author.to_le_bytes());
            edited.seen.entry(author).and_modify(|seen| *seen = stamp.max(*seen)).or_insert(stamp);
            if read_flag(r)? {
                edited.changes.insert(Change { item: Item::Token(key), stamp, author, is_removal: true });
            }
        }
        r.end()?;
        Ok(edited.within_limits())
    }
}

impl Change {
    pub(super) fn write(&self, w: &mut Writer) {
        w.u64(self.stamp.0);
        w.u64(self.author);
        w.u8(self.is_removal.into());
        match &self.item {
            Item::Off => w.u8(0),
            Item::Token(hash) => {
                w.u8(1);
                w.raw(hash);
            }
            Item::Grant(grant) => {
                w.u8(2);
                write_grant(w, grant);
            }
        }
    }

    fn read(r: &mut Reader<'_>) -> Result<Change, BadBytes> {
        let (stamp, author, is_removal) = (Stamp(r.u64()?), r.u64()?, read_flag(r)?);
        let item = match r.u8()? {
            0 => Item::Off,
            1 => Item::Token(r.raw(32)?.try_into().map_err(|_| BadBytes::Malformed)?),
            2 => Item::Grant(read_grant(r)?),
            _ => return Err(BadBytes::Malformed),
        };
        Ok(Change { item, stamp, author, is_removal })
    }
}

/// The first bytes of the two forms of an edit. An origin is empty, or begins with 0 or 1.
const EDIT_BY_PARTS: u8 = 2;
const EDIT: u8 = 3;
