//! The rows in which a keeper stores its copies of popped elements.

use super::{KIND_DELIVERY, decode_sealed, encode_sealed, node_row};
use bytes::Bytes;
use gramme_core::codec::{BadBytes, Reader};
use gramme_core::collection::Kind;
use gramme_core::locks::Address;
use gramme_core::{Key, NodeId};
use gramme_wire::transact::Taken;

/// A door's shard, and its boot.
pub(crate) type DoorId = (Address, u64);

pub(crate) fn delivery_row((_, boot): DoorId, number: u64) -> Bytes {
    node_row(KIND_DELIVERY, &[boot.to_be_bytes(), number.to_be_bytes()].concat())
}

pub(crate) fn encode_delivery((door, boot): DoorId, number: u64, taken: &Taken) -> Bytes {
    encode_sealed(|w| {
        w.u64(door.node.0);
        w.u8(door.shard);
        w.u64(boot);
        w.varint(number);
        w.slice(taken.key.as_bytes());
        w.u8(taken.kind.letter());
        w.varint(taken.elements.len() as u64);
        taken.elements.iter().flat_map(|(name, value)| [name, value]).for_each(|bytes| w.slice(bytes));
    })
}

pub(crate) fn decode_delivery(bytes: &[u8]) -> Result<(DoorId, u64, Taken), BadBytes> {
    decode_sealed(bytes, |r| {
        let slice = |r: &mut Reader<'_>| r.slice().map(Bytes::copy_from_slice);
        let (door, boot, number) =
            (Address { node: NodeId(r.u64()?), shard: r.u8()? }, r.u64()?, r.varint()?);
        let key = Key::from_joined(slice(r)?).map_err(|_| BadBytes::Malformed)?;
        let kind = Kind::from_letter(r.u8()?)?;
        let elements = (0..r.count_of(2)?).map(|_| Ok((slice(r)?, slice(r)?))).collect::<Result<_, _>>()?;
        Ok(((door, boot), number, Taken { key, kind, elements }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_copy_keeps_its_bytes_and_is_checked() {
        let door = (Address { node: NodeId(4), shard: 1 }, 5);
        let key = Key::new("b", b"q").expect("a sound key");
        let taken = Taken { key, kind: Kind::List, elements: vec![("1".into(), "job".into())] };
        let stored = encode_delivery(door, 300, &taken);
        let golden = b"\x01\x04\0\0\0\0\0\0\0\x01\x05\0\0\0\0\0\0\0\xac\x02\x03\x01bql\x01\x011\x03job";
        assert_eq!(stored[..stored.len() - 4], golden[..]);
        assert_eq!(decode_delivery(&stored), Ok((door, 300, taken)));
        for position in 0..stored.len() {
            let mut damaged = stored.to_vec();
            damaged[position] ^= 1;
            assert!(decode_delivery(&damaged).is_err(), "{position}");
        }
    }
}
