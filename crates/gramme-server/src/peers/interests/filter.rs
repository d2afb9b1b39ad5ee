//! The filter in which a node tells its peers which channels its clients may have subscribed to. Format: `docs/format/wire.md`.
//!
//! It is a bitmap of fixed size, and each subscription sets the bit of one *slot*. A channel hashes to its slot by its name, and a pattern
//! by the literal bytes that it starts with. Names can share a slot, so a filter may pass a message that nobody wants, but it never blocks
//! one that somebody does.

use bytes::Bytes;
use gramme_wire::pubsub::Subject;

/// The position of a bit in a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::peers) struct Slot(u32);

impl Slot {
    pub(super) fn of_subscription(subject: Subject, name: &[u8]) -> Slot {
        if subject != Subject::Pattern {
            return Slot::of_channel(name);
        }
        let prefix = name.iter().take(PREFIX_BYTES_MAX).take_while(|byte| !b"*?[\\".contains(byte));
        Slot::of_prefix(prefix.fold(FNV_OFFSET, fnv))
    }

    /// Returns the slots of all subscriptions that could match a message.
    pub(in crate::peers) fn of_message(subject: Subject, channel: &[u8]) -> Vec<Slot> {
        let mut slots = Vec::with_capacity(PREFIX_BYTES_MAX + 2);
        slots.push(Slot::of_channel(channel));
        if subject == Subject::Channel {
            let mut hash = FNV_OFFSET;
            slots.push(Slot::of_prefix(hash));
            for byte in channel.iter().take(PREFIX_BYTES_MAX) {
                hash = fnv(hash, byte);
                slots.push(Slot::of_prefix(hash));
            }
        }
        slots
    }

    fn of_channel(name: &[u8]) -> Slot {
        Slot(folded(name.iter().fold(FNV_OFFSET, fnv)) % CHANNEL_SLOTS)
    }

    fn of_prefix(hash: u32) -> Slot {
        Slot(CHANNEL_SLOTS + folded(hash) % PATTERN_SLOTS)
    }

    fn byte(self) -> usize {
        self.0 as usize / 8
    }

    fn mask(self) -> u8 {
        1 << (self.0 % 8)
    }
}

/// One step of the hash FNV-1a, which yields the hashes of all prefixes of a name in one pass.
fn fnv(hash: u32, byte: &u8) -> u32 {
    (hash ^ u32::from(*byte)).wrapping_mul(FNV_PRIME)
}

/// Mixes the high half of a hash into its low half, which is weak in FNV.
fn folded(hash: u32) -> u32 {
    hash ^ (hash >> 16)
}

/// A set of slots. Trailing zero bytes are left out.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter(Bytes);

impl Filter {
    pub(super) fn new(slots: impl Iterator<Item = Slot>) -> Filter {
        let mut bitmap = Vec::new();
        for slot in slots {
            bitmap.resize(bitmap.len().max(slot.byte() + 1), 0);
            bitmap[slot.byte()] |= slot.mask();
        }
        Filter(bitmap.into())
    }

    /// Copies a peer's filter out of the buffer that it arrived in. Returns `None` if it is too long to be one.
    pub(super) fn decode(bitmap: &[u8]) -> Option<Filter> {
        (bitmap.len() <= FILTER_BYTES_MAX).then(|| Filter(Bytes::copy_from_slice(bitmap)))
    }

    pub(super) fn encode(&self) -> Bytes {
        self.0.clone()
    }

    /// Adds the slots of another filter.
    pub(super) fn add(&mut self, other: &Filter) {
        let mut bitmap = Vec::from(std::mem::take(&mut self.0));
        bitmap.resize(bitmap.len().max(other.0.len()), 0);
        bitmap.iter_mut().zip(&other.0[..]).for_each(|(byte, more)| *byte |= more);
        self.0 = bitmap.into();
    }

    pub(super) fn contains_any(&self, slots: &[Slot]) -> bool {
        !self.0.is_empty()
            && slots.iter().any(|slot| self.0.get(slot.byte()).is_some_and(|byte| byte & slot.mask() != 0))
    }
}

const CHANNEL_SLOTS: u32 = 8192;
const PATTERN_SLOTS: u32 = 4096;
const FILTER_BYTES_MAX: usize = (CHANNEL_SLOTS + PATTERN_SLOTS) as usize / 8;
/// How many bytes at the start of a pattern determine its slot.
const PREFIX_BYTES_MAX: usize = 32;
const FNV_OFFSET: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_commands::glob::Pattern;

    fn passes(subject: Subject, name: &[u8], channel: &[u8]) -> bool {
        let filter = Filter::new([Slot::of_subscription(subject, name)].into_iter());
        let filter = Filter::decode(&filter.encode()).unwrap();
        filter.contains_any(&Slot::of_message(Subject::Channel, channel))
    }

    /// Returns all texts of up to four of these bytes.
    fn texts(alphabet: &[u8]) -> Vec<Vec<u8>> {
        let mut all = vec![Vec::new()];
        let mut next = 0;
        while all[next].len() < 4 {
            let stem = all[next].clone();
            all.extend(alphabet.iter().map(|&byte| [&stem[..], &[byte]].concat()));
            next += 1;
        }
        all
    }

    #[test]
    fn a_filter_passes_every_channel_that_a_pattern_matches() {
        let channels = texts(b"ab*\\");
        for name in texts(b"ab*?[]\\") {
            let pattern = Pattern::parse(&name).unwrap();
            for channel in channels.iter().filter(|channel| pattern.matches(channel)) {
                assert!(passes(Subject::Pattern, &name, channel), "{name:?} {channel:?}");
            }
        }
        for bytes in PREFIX_BYTES_MAX - 1..=PREFIX_BYTES_MAX + 1 {
            let long = "x".repeat(bytes);
            assert!(passes(Subject::Pattern, format!("{long}*").as_bytes(), format!("{long}y").as_bytes()));
        }
    }

    #[test]
    fn a_filter_blocks_other_channels() {
        assert!(passes(Subject::Channel, b"room:1", b"room:1"));
        assert!(!passes(Subject::Channel, b"room:1", b"room:2"));
        assert!(!passes(Subject::Pattern, b"room:1:*", b"room:2:joined"));
        assert!(Filter::decode(&[0; FILTER_BYTES_MAX + 1]).is_none());
    }

    /// Nodes of different releases must agree on them.
    #[test]
    fn slots_never_change() {
        assert_eq!(Slot::of_subscription(Subject::Channel, b"news"), Slot(6017));
        assert_eq!(Slot::of_subscription(Subject::ShardChannel, b"news"), Slot(6017));
        assert_eq!(Slot::of_subscription(Subject::Pattern, b"news*"), Slot(10113));
        assert_eq!(Filter::new([Slot(15), Slot(8)].into_iter()).encode()[..], [0, 0x81]);
    }
}
