//! Keyspace notifications: the cluster-wide setting `notify-keyspace-events`, and the messages that it enables (`docs/notifications.md`).

mod event;

pub use event::Event;

use crate::bucket::{BUCKETS_OF_DATABASES, Mode};
use crate::codec::{BadBytes, Reader, Writer};
use crate::gossip::{Entry, Name};
use crate::{Key, NodeId, Record, Sibling, Stamp};
use alloc::format;
use bytes::Bytes;
use core::fmt;

/// The letters of `notify-keyspace-events`, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags(u16);

impl Flags {
    /// Returns `None` for a letter that Redis does not know.
    pub fn parse(text: &[u8]) -> Option<Flags> {
        let bits = |&letter: &u8| if letter == b'A' { Some(ALL_CLASSES) } else { bit_of(letter) };
        text.iter().try_fold(0, |all, letter| Some(all | bits(letter)?)).map(Flags)
    }

    /// Whether any message can be sent.
    pub fn is_on(self) -> bool {
        self.0 & CHANNELS != 0 && self.0 & !CHANNELS != 0
    }

    pub fn wants(self, event: Event) -> bool {
        self.is_on() && self.has(event.class())
    }

    /// Returns the channels and messages for an event.
    pub fn messages(self, key: &Key, event: Event) -> impl Iterator<Item = (Bytes, Bytes)> {
        let database = database_of(key).filter(|_| self.wants(event));
        let keyspace = database.filter(|_| self.has(b'K')).map(|database| {
            let channel = [format!("{KEYSPACE}{database}__:").as_bytes(), key.key()].concat();
            (channel.into(), event.name().into())
        });
        let keyevent = database.filter(|_| self.has(b'E')).map(|database| {
            (format!("{KEYEVENT}{database}__:{}", event.name()).into(), Bytes::copy_from_slice(key.key()))
        });
        keyspace.into_iter().chain(keyevent)
    }

    fn has(self, letter: u8) -> bool {
        bit_of(letter).is_some_and(|bit| self.0 & bit != 0)
    }
}

/// Formats the letters like CONFIG GET in Redis 7.2, which omits `n` when `A` is set.
impl fmt::Display for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_all = self.0 & ALL_CLASSES == ALL_CLASSES;
        let (all, others) = if has_all { ("A", &b"KEm"[..]) } else { ("", &LETTERS[..]) };
        f.write_str(all)?;
        others
            .iter()
            .filter(|&&letter| self.has(letter))
            .try_for_each(|&letter| write!(f, "{}", letter as char))
    }
}

/// The setting of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Notifications {
    pub flags: Flags,
    /// When `expired` was enabled, in milliseconds since 1970. Values that had expired by then stay on disk for a while, and must not cause
    /// events now.
    pub expired_since_ms: u64,
}

impl Notifications {
    /// Returns the setting after a change at this time.
    pub fn with_flags(self, flags: Flags, now_ms: u64) -> Notifications {
        let was_wanted = self.flags.wants(Event::Expired);
        Notifications { flags, expired_since_ms: if was_wanted { self.expired_since_ms } else { now_ms } }
    }

    /// Whether a write that replaces this record must publish the `expired` event: the key's value has expired, but has not yet been
    /// replaced with a tombstone.
    pub fn owes_expired(self, record: &Record, mode: Mode, now_ms: u64) -> bool {
        self.owed_expiry_ms(record, mode, now_ms).is_some()
    }

    /// Returns when the value expired whose event the record [owes](Notifications::owes_expired).
    pub fn owed_expiry_ms(self, record: &Record, mode: Mode, now_ms: u64) -> Option<u64> {
        if !self.flags.wants(Event::Expired) {
            return None;
        }
        let times =
            record.siblings().iter().filter_map(|sibling| sibling.expires_ms()).chain(record.expires_ms());
        let recent = times.filter(|at| (self.expired_since_ms + 1..=now_ms).contains(at));
        let last = recent.filter(|at| record.has_visible_value(mode, at - 1)).max();
        last.filter(|_| !record.has_visible_value(mode, now_ms))
    }

    /// Returns the merged write that has taken over an `expired` event from this home's timer, if there is one. Either it replaces a
    /// value that has expired here, or it is the tombstone of a value or a TTL that never arrived.
    pub fn expired_by_merge<'r>(
        self,
        before: &Record,
        after: &'r Record,
        now_ms: u64,
    ) -> Option<&'r Sibling> {
        let mut new = after.siblings().iter().filter(|sibling| before.sibling(sibling.dot).is_none());
        if self.owes_expired(before, Mode::Lww, now_ms) {
            return new.next().filter(|_| !self.owes_expired(after, Mode::Lww, now_ms));
        }
        let is_visible = |record: &Record| record.has_visible_value(Mode::Lww, now_ms);
        // A tombstone has the stamp of its value, so one with the same stamp has sent the event, or has deleted the value.
        let is_news = |tombstone: &Sibling| {
            is_visible(before) || before.siblings().iter().all(|known| known.stamp < tombstone.stamp)
        };
        new.find(|sibling| sibling.request.is_expiry() && is_news(sibling) && !is_visible(after))
    }

    /// Packs the setting into one word, which threads can share without a lock.
    pub fn to_bits(self) -> u64 {
        self.expired_since_ms << u16::BITS | u64::from(self.flags.0)
    }

    pub fn from_bits(bits: u64) -> Notifications {
        Notifications { flags: Flags(bits as u16), expired_since_ms: bits >> u16::BITS }
    }

    /// Returns the gossip entry that carries the setting.
    pub fn entry(self, stamp: Stamp, author: NodeId) -> (Name, Entry) {
        let mut w = Writer::new();
        w.u64(self.to_bits());
        (Name::Notifications, Entry { stamp, tie: author.0, bytes: w.into_bytes() })
    }

    /// Decodes an entry made by [`Notifications::entry`]. Ignores any fields that a newer release appends.
    pub fn read(entry: &Entry) -> Result<Notifications, BadBytes> {
        Reader::new(&entry.bytes).u64().map(Notifications::from_bits)
    }
}

/// Returns the number of the Redis database that has this key.
pub fn database_of(key: &Key) -> Option<usize> {
    BUCKETS_OF_DATABASES.iter().position(|bucket| *bucket == key.bucket())
}

/// If a pub/sub message is a keyspace notification, returns the bucket and the key that it reveals.
pub fn revealed_key<'m>(channel: &'m [u8], message: &'m [u8]) -> Option<(&'static str, &'m [u8])> {
    let keyspace = channel.strip_prefix(KEYSPACE.as_bytes());
    let rest = keyspace.or_else(|| channel.strip_prefix(KEYEVENT.as_bytes()))?;
    let (number, rest) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
    let bucket = BUCKETS_OF_DATABASES.get(core::str::from_utf8(number).ok()?.parse::<usize>().ok()?)?;
    let name = rest.strip_prefix(b"__:")?;
    Some((bucket, if keyspace.is_some() { name } else { message }))
}

/// If a channel's name contains a key, as that of a keyspace channel does, returns the bucket and the key.
pub fn channel_key(channel: &[u8]) -> Option<(&'static str, &[u8])> {
    revealed_key(channel, &[]).filter(|_| channel.starts_with(KEYSPACE.as_bytes()))
}

fn bit_of(letter: u8) -> Option<u16> {
    LETTERS.iter().position(|&known| known == letter).map(|position| 1 << position)
}

/// The letters in the order of their bits. The bits are persisted, so the order must not change.
const LETTERS: [u8; 14] = *b"g$lshzxetdnKEm";
/// What `A` stands for: `g` to `d`.
const ALL_CLASSES: u16 = (1 << 10) - 1;
/// `K` and `E`.
const CHANNELS: u16 = 0b11 << 11;
const KEYSPACE: &str = "__keyspace@";
const KEYEVENT: &str = "__keyevent@";

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;
    use alloc::vec::Vec;

    fn flags(text: &str) -> Flags {
        Flags::parse(text.as_bytes()).expect("these letters exist")
    }

    #[test]
    fn flags_read_back_as_in_redis() {
        let pairs = [
            ("", ""),
            ("Egx", "gxE"),
            ("KEAmn", "AKEm"),
            ("mnEKdtexzhsl$", "$lshzxetdnKEm"),
            ("g$lshzxetd", "A"),
        ];
        for (given, shown) in pairs {
            assert_eq!(flags(given).to_string(), shown);
        }
        assert_eq!(Flags::parse(b"KQ"), None);
    }

    #[test]
    fn a_message_needs_a_class_a_channel_and_a_database() {
        let key = Key::new("redis-db-12", b"a__:b").expect("it is a key");
        let messages = |text, key| flags(text).messages(key, Event::Hset).collect::<Vec<_>>();
        let both = messages("KEh", &key);
        assert_eq!(both[0], ("__keyspace@12__:a__:b".into(), "hset".into()));
        assert_eq!(both[1], ("__keyevent@12__:hset".into(), "a__:b".into()));
        for (channel, message) in &both {
            assert_eq!(revealed_key(channel, message), Some(("redis-db-12", key.key())));
        }
        assert_eq!(revealed_key(b"news", b"a"), None);
        assert_eq!(messages("EA", &key), both[1..]);
        let other = Key::new("carts", b"a").expect("it is a key");
        assert_eq!([messages("A", &key), messages("KEg", &key), messages("KEA", &other)], [[], [], []]);
    }

    #[test]
    fn the_setting_keeps_its_bytes_and_the_time_since_when_expired_is_wanted() {
        let setting =
            Notifications::default().with_flags(flags("Ex"), 0x0102).with_flags(flags("Egx"), 0x0909);
        let (_, entry) = setting.entry(Stamp(1), NodeId(2));
        assert_eq!(entry.bytes[..], [0x41, 0x10, 2, 1, 0, 0, 0, 0]);
        assert_eq!(Notifications::read(&entry), Ok(setting));
        assert_eq!(setting.with_flags(flags(""), 5).with_flags(flags("Kx"), 7).expired_since_ms, 7);
    }
}
