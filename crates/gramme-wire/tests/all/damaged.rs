//! Fuzzes the parsers of frames, messages, handshakes and Redis commands. Damaged input must be rejected, or parse to something that
//! survives a round trip.

use crate::common::{
    damage, framed, one_of_each, one_of_each_for_failover, one_of_each_for_ledgers, one_of_each_for_rounds,
    one_of_each_op,
};
use bytes::{Bytes, BytesMut};
use gramme_core::codec::checksum32;
use gramme_core::{ClusterId, LayoutHash, NodeId, StoreId};
use gramme_damage::Samples;
use gramme_wire::hello::{Dialer, HELLO_BYTES_MAX, Hello, accept};
use gramme_wire::resp::{Parser, ProtocolError};
use gramme_wire::{FrameReader, Kind, peer};
use std::cell::RefCell;
use std::collections::BTreeSet;

const SECRET: [u8; 16] = *b"sixteen secrets!";

fn samples(valid: &[Vec<u8>]) -> Samples<'_> {
    Samples { allocated: |work| allocation_counter::measure(work).bytes_total, ..Samples::new(valid) }
}

/// Samples whose frame lengths and checksums are fixed up after the damage.
fn frames(valid: &[Vec<u8>]) -> Samples<'_> {
    let reseal = |bytes: &mut [u8]| {
        let mut rest = bytes;
        while let Some((header, body)) = rest.split_first_chunk_mut::<16>() {
            let announced = u32::from_le_bytes([header[4], header[5], header[6], header[7]]) as usize;
            let (body, behind) = body.split_at_mut(announced.min(body.len()));
            header[4..8].copy_from_slice(&(body.len() as u32).to_le_bytes());
            header[8..12].copy_from_slice(&checksum32(body).to_le_bytes());
            let sum = checksum32(&header[..12]);
            header[12..].copy_from_slice(&sum.to_le_bytes());
            rest = behind;
        }
    };
    Samples { reseal, ..samples(valid) }
}

#[test]
fn damaged_messages_and_their_frames() {
    let valid: Vec<Vec<u8>> =
        one_of_each().iter().chain(&one_of_each_op()).map(|(_, message)| framed(message).to_vec()).collect();
    frames(&valid).damage(|input| {
        let (mut reader, mut buf, mut is_read) = (FrameReader::new(), BytesMut::from(input), false);
        while let Ok(Some(frame)) = reader.next(&mut buf) {
            let Some(Ok(message)) = (frame.kind == Kind::Message).then(|| peer::decode(frame.body)) else {
                continue;
            };
            let mut again = framed(&message);
            let again = FrameReader::new().next(&mut again).unwrap().unwrap();
            assert_eq!(peer::decode(again.body).as_ref(), Ok(&message), "what was read reads again");
            is_read = true;
        }
        assert!(reader.missing(&buf) <= gramme_core::limits::FRAME_BYTES_MAX);
        is_read
    });
}

#[test]
fn damaged_messages_of_rounds() {
    damage(&[one_of_each_for_rounds(), one_of_each_for_failover(), one_of_each_for_ledgers()].concat());
}

fn hello(node: u64) -> Hello {
    Hello {
        protocol_min: 1,
        protocol_max: 1,
        cluster: ClusterId(0xc1),
        node: NodeId(node),
        layout: LayoutHash(0x1a),
        store: StoreId(node),
        shard: 0,
        shards: 2,
        boot: node,
        http: "a:1".into(),
        resp: String::new(),
        nonce: [node as u8; 16],
    }
}

#[test]
fn damaged_handshakes() {
    let capture = |write: &dyn Fn(&mut BytesMut)| {
        let mut out = BytesMut::new();
        write(&mut out);
        out
    };
    let read = |mut bytes: BytesMut| FrameReader::with_max(HELLO_BYTES_MAX).next(&mut bytes).ok().flatten();
    let nobody = BTreeSet::new();
    let first = capture(&|out| _ = Dialer::start(hello(1), out));
    let frame = read(first.clone()).unwrap();
    let welcome = capture(&|out| _ = accept(&hello(2), &frame, &nobody, &SECRET, out));
    let handshake = RefCell::new(accept(&hello(2), &frame, &nobody, &SECRET, &mut BytesMut::new()).unwrap());
    let proof = capture(&|out| handshake.borrow().remember(Some(StoreId(7)), out));
    let valid = [first.to_vec(), welcome.to_vec(), proof.to_vec()];
    frames(&valid).damage(|input| {
        let Some(frame) = read(BytesMut::from(input)) else { return false };
        let mut out = BytesMut::new();
        // Feed the frame to each step of each side. Every error must have a message.
        let accepted = accept(&hello(2), &frame, &nobody, &SECRET, &mut out).map(drop);
        let welcomed = Dialer::start(hello(1), &mut out).take_welcome(&frame, &nobody, &SECRET).map(drop);
        let remembered = handshake.borrow_mut().take_remembered(&frame).map(drop);
        let all = [accepted, welcomed, remembered];
        assert!(all.iter().filter_map(|step| step.as_ref().err()).all(|error| !error.to_string().is_empty()));
        true
    });
}

type Read = (Vec<Vec<Bytes>>, Option<ProtocolError>);

fn read_in_pieces(input: &[u8], piece_bytes: usize, unauthenticated: bool) -> Read {
    let (mut parser, mut buf, mut commands) = (Parser::new(), BytesMut::new(), Vec::new());
    parser.set_unauthenticated(unauthenticated);
    for piece in input.chunks(piece_bytes) {
        buf.extend_from_slice(piece);
        loop {
            _ = parser.missing(&buf);
            match parser.next(&mut buf) {
                Ok(Some(command)) => commands.push(command),
                Ok(None) => break,
                Err(error) => return (commands, Some(error)),
            }
        }
    }
    (commands, None)
}

#[test]
fn damaged_redis_commands_read_the_same_in_pieces_as_whole() {
    let valid = [
        &b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nvalue\r\n"[..],
        b"*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        b"SET \"a\\x41 b\" 'c\\'d'\r\nPING\r\n",
        b"*0\r\n\r\n\r\nGET k\n",
        // The shortest commands take the most memory for each byte.
        &b"l\n".repeat(1030),
    ]
    .map(<[u8]>::to_vec);
    let words: [&[u8]; 14] = [
        b"*",
        b"$",
        b"\r\n",
        b"\r",
        b"\n",
        b"$0\r\n\r\n",
        b"$-1\r\n",
        b"*1048576\r\n",
        b"*1048577\r\n",
        b"$16777216\r\n",
        b"$9223372036854775807\r\n",
        b"*-9223372036854775808\r\n",
        b"\"",
        b"\\x",
    ];
    Samples { words: &words, ..samples(&valid) }.damage(|input| {
        for unauthenticated in [false, true] {
            let whole = read_in_pieces(input, input.len().max(1), unauthenticated);
            let piece_bytes = 1 + input.len() % 7;
            assert_eq!(
                read_in_pieces(input, piece_bytes, unauthenticated),
                whole,
                "in pieces of {piece_bytes}"
            );
        }
        let (commands, error) = read_in_pieces(input, input.len().max(1), false);
        !commands.is_empty() && error.is_none()
    });
}
