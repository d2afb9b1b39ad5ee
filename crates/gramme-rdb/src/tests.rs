//! `golden/redis.txt` has the replies of three releases of Redis to DUMP, in every encoding. Lines with the same name are the same value.
//! `golden/gramme.txt` has Gramme's payloads of those values; `GRAMME_GOLDEN=write` creates it.

use super::*;
use data_encoding::HEXLOWER;
use gramme_core::collection::entries;
use gramme_core::collection::groups::Group;
use gramme_damage::Samples;
use std::collections::BTreeMap;

const BYTES_MAX: usize = 1 << 20;
const LIMITS: Limits = Limits { bytes_max: BYTES_MAX, ..Limits::NONE };

fn payloads_of_redis() -> impl Iterator<Item = (&'static str, Bytes)> {
    include_str!("../golden/redis.txt").lines().map(|line| {
        let [name, _release, hex] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        (name, HEXLOWER.decode(hex.as_bytes()).unwrap().into())
    })
}

fn restored(name: &str, now_ms: u64) -> Content {
    restore(&payloads_of_redis().find(|(other, _)| *other == name).unwrap().1, LIMITS, now_ms).unwrap()
}

fn elements(name: &str, now_ms: u64) -> Arc<Elements> {
    let Content::Elements(elements) = restored(name, now_ms) else { panic!("{name} is not a collection") };
    elements
}

fn text(name: &str) -> String {
    let elements = elements(name, 0);
    let describe = |(name, value): (&Bytes, Bytes)| match elements.kind() {
        Kind::List => value.escape_ascii().to_string(),
        _ => format!("{}={}", name.escape_ascii(), value.escape_ascii()),
    };
    elements.iter().map(describe).collect::<Vec<_>>().join(" ")
}

fn reseal(payload: &mut [u8]) {
    if let Some((checked, sum)) = payload.split_last_chunk_mut::<8>() {
        *sum = CRC.checksum(checked).to_le_bytes();
    }
}

fn sealed(body: &[u8]) -> Bytes {
    let mut payload = [body, &[10, 0], &[0; 8]].concat();
    reseal(&mut payload);
    payload.into()
}

#[test]
fn every_encoding_of_redis_is_read_and_written_back_in_the_same_bytes() {
    let mut own = BTreeMap::new();
    for (name, payload) in payloads_of_redis() {
        let again = dump(&restore(&payload, LIMITS, 0).unwrap());
        assert_eq!(dump(&restore(&again, LIMITS, 0).unwrap()), again, "{name}");
        assert_eq!(own.entry(name).or_insert(again.clone()), &again, "{name} has type {}", payload[0]);
    }
    let lines: String =
        own.iter().map(|(name, bytes)| format!("{name} {}\n", HEXLOWER.encode(bytes))).collect();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/gramme.txt");
    if std::env::var("GRAMME_GOLDEN").as_deref() == Ok("write") && !std::fs::exists(path).unwrap() {
        std::fs::write(path, &lines).unwrap();
    }
    assert_eq!(lines, std::fs::read_to_string(path).unwrap());
}

#[test]
fn the_values_are_those_that_redis_had() {
    for (name, value) in [("text", "pen"), ("number", "-70000"), ("repeated", &"abc".repeat(40))] {
        assert_eq!(restored(name, 0), Content::Value(value.to_owned().into()));
    }
    let numbers = "0 12 -1 127 128 -4096 4095 32767 -32768 8388607 2147483647 -9223372036854775808 007";
    assert_eq!(text("list"), format!("pen {numbers} {}", "x".repeat(70)));
    assert_eq!((text("integers"), text("set")), ("-70000= 1= 5=".into(), "7= ink= pen=".into()));
    assert_eq!(text("hash"), "ink=blue pen=1");
    assert_eq!(text("sorted"), "7=3 cup=1e300 ink=-inf pen=1.5");

    let stream = elements("stream", 0);
    assert_eq!((entries::count(&stream), entries::added(&stream)), (3, 4));
    let group = Group::all(&stream).next().unwrap();
    let pending = Vec::from_iter(group.pending_from(&stream, entries::Id::ZERO).map(|(_, pending)| pending));
    assert_eq!((&pending[0].consumer[..], &pending[1].consumer[..]), (&b"bob"[..], &b"ann"[..]));
    assert_eq!((pending[0].delivered_ms, pending[0].deliveries), (1_700_000_000_000, 3));
}

#[test]
fn fields_keep_their_ttls_unless_they_have_expired() {
    let hash = elements("ttls", 4_000_000_000_000);
    assert!(!hash.contains(b"pen"));
    assert_eq!((hash.expires_ms(b"ink"), hash.expires_ms(b"cup")), (Some(4_000_000_001_000), None));
}

#[test]
fn a_payload_that_claims_too_much_is_refused_without_the_memory() {
    let huge = [0x81, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
    // One literal byte, and references that repeat it 264 times each.
    let bomb =
        [&[0, 0xc3, 0x6e, 0xe2, 0x80, 0, 0x10, 0x1d, 0x01, 0, b'a'][..], &[0xe0, 0xff, 0].repeat(4000)]
            .concat();
    for (body, refusal) in [
        ([&[tag::STRING][..], &huge].concat(), Refusal::Malformed),
        ([&[tag::LIST][..], &huge].concat(), Refusal::Malformed),
        ([&[tag::STRING, 0xc3, 1][..], &huge, &[0]].concat(), Refusal::TooLarge(BYTES_MAX)),
        (bomb.clone(), Refusal::TooLarge(BYTES_MAX)),
        (vec![tag::SET, 2, 1, b'a', 1, b'a'], Refusal::Malformed),
        (vec![tag::SET, 0], Refusal::Malformed),
        (vec![7, 0], Refusal::UnknownType(7)),
    ] {
        let payload = sealed(&body);
        let allocated =
            allocation_counter::measure(|| assert_eq!(restore(&payload, LIMITS, 0), Err(refusal)));
        assert!(allocated.bytes_total < 10_000, "{allocated:?}");
    }
    assert_eq!(restore(&sealed(&bomb), Limits::NONE, 0), Ok(Content::Value(vec![b'a'; 1_056_001].into())));
    assert_eq!(restore(&Bytes::from("\0\x01a\x0a\0unsealed"), LIMITS, 0), Err(Refusal::Checksum));
}

#[test]
fn damaged_payloads() {
    let own = payloads_of_redis().map(|(name, _)| dump(&restored(name, 0)));
    let valid = Vec::from_iter(payloads_of_redis().map(|(_, payload)| payload).chain(own).map(Vec::from));
    let words: &[&[u8]] =
        &[&[0xc3], &[0x80, 0xff, 0xff, 0xff, 0xff], &[0x81], &[0xf4], &[0xe0, 0xff, 0], &[0xff]];
    let allocated = |work: &mut dyn FnMut()| allocation_counter::measure(work).bytes_max;
    Samples { words, reseal, allocated, ..Samples::new(&valid) }.damage(|input| {
        let Ok(content) = restore(&Bytes::copy_from_slice(input), LIMITS, 0) else { return false };
        if content != Content::Tombstone {
            let written = dump(&content);
            assert_eq!(restore(&written, Limits::NONE, 0).as_ref().map(dump), Ok(written));
        }
        true
    });
}

#[test]
fn a_file_keeps_its_bytes() {
    let mut bytes = Vec::new();
    let mut file = FileWriter::new(&mut bytes, 2);
    file.add(b"k", &restored("text", 0), Some(258)).unwrap();
    file.finish().unwrap();
    let body = b"REDIS0010\xfe\x02\xfc\x02\x01\0\0\0\0\0\0\0\x01k\x03pen\xff";
    assert_eq!(bytes, [&body[..], &CRC.checksum(body).to_le_bytes()].concat());
}

#[test]
fn a_collection_is_refused_before_it_outgrows_its_memory() {
    let mut body = vec![tag::LIST];
    write::length(&mut body, 40_000);
    body.extend([0; 40_000]);
    let (payload, limits) = (sealed(&body), Limits { memory_max: 1 << 20, ..Limits::NONE });
    let allocated =
        allocation_counter::measure(|| assert_eq!(restore(&payload, limits, 0), Err(Refusal::OutOfMemory)));
    assert!(allocated.bytes_max < 2 << 20, "{allocated:?}");
}

#[test]
fn each_dialect_is_read_back_and_its_back_references_are_recognised() {
    let fields = entries::value_of(&["value".into(), Dialect::PROBE.into()]);
    let entry = Edit {
        name: entries::Id { ms: 1, number: 1 }.name(),
        to: gramme_core::collection::EditOp::Value(fields),
    };
    let stream = collection(Kind::Stream, [&entry]);
    assert!(Dialect::has_disputed_length(&stream) && !Dialect::has_disputed_length(&restored("stream", 0)));
    for is_new in [false, true] {
        let dialect = Dialect { has_short_back_references: is_new, is_valkey: is_new };
        assert_eq!(Dialect::is_short_in(&dump_in(dialect, &stream)), Some(is_new));
        for content in [&stream, &restored("ttls", 0)] {
            assert_eq!(dump(&restore(&dump_in(dialect, content), LIMITS, 0).unwrap()), dump(content));
        }
    }
}

#[test]
fn the_encodings_of_old_releases_are_read() {
    let zipmap = b"\x09\x0b\x01\x03pen\x02\x01inX\xff";
    let prerelease = b"\x16\x01\x09\x03pen\x02in";
    for (body, expires_ms) in [(&zipmap[..], None), (prerelease, Some(9))] {
        let Ok(Content::Elements(hash)) = restore(&sealed(body), LIMITS, 0) else { panic!("{body:?}") };
        assert_eq!((hash.get(b"pen"), hash.expires_ms(b"pen")), (Some("in".into()), expires_ms));
    }
}

/// Returns a file with every payload of Redis, after a module's value and what a server keeps besides its keys.
fn file_of_redis() -> Vec<u8> {
    let mut file = b"REDIS0014\xfa\x01a\xc0\x07\xf5\x01f\xfe\x03\xfb\x01\x00\xf8\x05".to_vec();
    file.extend(b"\x07\x03doc\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x02{}\x02\x01\x00");
    for (name, payload) in payloads_of_redis() {
        file.extend([0xfd, 2, 0, 0, 0, payload[0]]);
        write::string(&mut file, name.as_bytes());
        file.extend(&payload[1..payload.len() - 10]);
    }
    file.extend([0xff, 0, 0, 0, 0, 0, 0, 0, 0]);
    reseal(&mut file);
    file
}

#[test]
fn a_file_has_the_values_of_its_payloads() {
    let file = file_of_redis();
    let mut reader = FileReader::new(std::io::BufReader::with_capacity(7, &file[..])).unwrap();
    assert_eq!(reader.next_key().unwrap().unwrap().foreign_type.as_deref(), Some("ReJSON-RL"));
    for (name, payload) in payloads_of_redis() {
        let key = reader.next_key().unwrap().unwrap();
        assert_eq!((key.database, &key.name[..], key.expires_ms), (3, name.as_bytes(), Some(2000)));
        assert_eq!(key.content(0), restore(&payload, LIMITS, 0));
    }
    assert!(reader.next_key().unwrap().is_none() && reader.is_verified && reader.has_functions);
}

#[test]
fn damaged_files() {
    let valid = [file_of_redis(), include_bytes!("../../gramme/tests/all/dumps/redis-7.rdb").to_vec()];
    let words: &[&[u8]] =
        &[&[0xc3], &[0x80, 0xff, 0xff, 0xff, 0xff], &[0x81], &[0xf3], &[0xf7], &[28], &[0xff]];
    let allocated = |work: &mut dyn FnMut()| allocation_counter::measure(work).bytes_max;
    Samples { words, reseal, allocated, ..Samples::new(&valid) }.damage(|input| {
        let read_all = || {
            let mut reader = FileReader::new(input)?;
            while let Some(key) = reader.next_key()? {
                _ = key.content(0);
            }
            Ok::<_, FileError>(())
        };
        read_all().is_ok()
    });
}
