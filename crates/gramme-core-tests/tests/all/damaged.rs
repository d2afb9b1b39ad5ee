//! Fuzzes core's decoders with corrupted bytes: each must refuse them, or return a value that round-trips.

use crate::common::{Replica, dot, key, sibling};
use bytes::Bytes;
use gramme_core::backup::{self, Rows, write_row};
use gramme_core::bucket::{read_bucket_fact, write_bucket_fact};
use gramme_core::change::{Cause, Link, Progress};
use gramme_core::closed::{self, Closed, End, read_closed, write_closed};
use gramme_core::codec::{BadBytes, Reader, Writer, checksum32, decode_record, encode_record, reread_record};
use gramme_core::frontier::{read_frontier, write_frontier};
use gramme_core::gossip::user::{Grant, Right, Scope, User};
use gramme_core::gossip::{Entry, Gossip, Name, NodeFact, read_entry, write_entry};
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::Staged;
use gramme_core::merkle::{Tree, read_tree, write_tree};
use gramme_core::paxos::{Acceptor, Certificate, Decree, read_certificate, write_certificate};
use gramme_core::seen::{SeenRow, read_seen, write_seen};
use gramme_core::{
    Clock, ClusterId, Context, Incarnation, Layout, LayoutHash, NodeId, PartitionId, Record, Seen, Stamp,
};
use gramme_damage::Samples;
use siphasher::sip::SipHasher24;
use std::fmt::Debug;
use std::hash::Hasher;

const SECRET: [u8; 16] = *b"0123456789abcdef";

fn golden(name: &str) -> Vec<u8> {
    let path = format!("{}/../gramme-core/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read(path).expect("a committed file")
}

/// Samples without a checksum.
fn unsealed(valid: &[Vec<u8>]) -> Samples<'_> {
    Samples { allocated: |work| allocation_counter::measure(work).bytes_total, ..Samples::new(valid) }
}

/// Samples that end with the checksum of what is before it.
fn sealed(valid: &[Vec<u8>]) -> Samples<'_> {
    Samples { reseal, ..unsealed(valid) }
}

/// Recomputes the checksum at the end of the bytes.
fn reseal(bytes: &mut [u8]) {
    if let Some(body) = bytes.len().checked_sub(4) {
        let sum = checksum32(&bytes[..body]).to_le_bytes();
        bytes[body..].copy_from_slice(&sum);
    }
}

fn written(write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut w = Writer::new();
    write(&mut w);
    w.into_vec()
}

/// Corrupts the samples. Whatever `read` accepts must round-trip through `write`, and is then passed to `exercise`.
fn damage<T: Debug + PartialEq>(
    samples: &Samples<'_>,
    read: impl Fn(&[u8]) -> Result<T, BadBytes>,
    write: impl Fn(&T) -> Vec<u8>,
    mut exercise: impl FnMut(&T),
) {
    samples.damage(|input| {
        let Ok(value) = read(input) else { return false };
        assert_eq!(read(&write(&value)).as_ref(), Ok(&value), "what was read and written reads again");
        exercise(&value);
        true
    });
}

/// Realistic records, with siblings, several intervals and overwritten writes.
fn records() -> Vec<Record> {
    let mut records = vec![decode_record(&golden("record_v3.bin").into()).expect("the committed record")];
    let mut replicas = [1, 2, 3].map(Replica::new);
    for n in 0..24u128 {
        let at = (n % 3) as usize;
        let context = if n % 4 == 0 { Context::blind() } else { replicas[at].read() };
        replicas[at].put_as(&context, n / 2, "value");
        replicas[at].n += n as u64 % 3;
        let joined = replicas[at].record.join(&replicas[(at + 1) % 3].record);
        replicas[at].record = joined.clone();
        records.push(joined);
    }
    records
}

#[test]
fn damaged_cursors_and_horizons() {
    use crate::feed::{FEED, cursor, horizons};
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
    use gramme_core::feed::{Cursor, Horizons};
    let write = |cursor: &Cursor| {
        BASE64_URL_SAFE_NO_PAD.decode(cursor.to_token(FEED, Default::default())).expect("base64")
    };
    let read = |input: &[u8]| {
        let read = Cursor::from_token(&BASE64_URL_SAFE_NO_PAD.encode(input), FEED);
        read.map(|(cursor, _)| cursor).map_err(|_| BadBytes::Malformed)
    };
    damage(&sealed(&[write(&cursor()), write(&Cursor::default())]), read, write, |cursor| {
        cursor.advance(cursor.target(&Seen::new()), None, Seen::new());
    });
    let write = |horizons: &Horizons| horizons.encode().to_vec();
    damage(&sealed(&[write(&horizons())]), Horizons::decode, write, |_| {});
}

#[test]
fn damaged_records() {
    let all = records();
    let valid: Vec<Vec<u8>> = all.iter().map(|record| encode_record(record).to_vec()).collect();
    let read = |input: &[u8]| decode_record(&Bytes::copy_from_slice(input));
    damage(
        &sealed(&valid),
        read,
        |record| encode_record(record).to_vec(),
        |record| {
            assert_eq!(&reread_record(&encode_record(record)), record);
            let other = &all[record.siblings().len() % all.len()];
            let mut joined = record.join(other);
            // Corruption may give two writes the same dot. Each side then keeps its own.
            let back = other.join(record);
            assert_eq!((&joined.clock, joined.tag()), (&back.clock, back.tag()), "joins commute");
            assert!(joined.clock.contains(&record.clock) && joined.clock.contains(&other.clock));
            joined.collapse_retries();
            let context = Context::from_record(record, None);
            let token = context.to_token(&key("k"), &SECRET);
            assert_eq!(Context::from_token(&token, &key("k"), &SECRET), Ok(context.clone()));
            record.put(&context, sibling(dot(0x7777, 5), 5, "new"));
        },
    );
}

#[test]
fn damaged_contexts() {
    let tokens: Vec<Vec<u8>> = records()
        .iter()
        .map(|r| Context::from_record(r, None).to_token(&key("k"), &SECRET).into_bytes())
        .collect();
    unsealed(&tokens).damage(|input| {
        std::str::from_utf8(input).is_ok_and(|token| Context::from_token(token, &key("k"), &SECRET).is_ok())
    });
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    let signed: Vec<Vec<u8>> =
        tokens.iter().map(|token| URL_SAFE_NO_PAD.decode(token).expect("a token")).collect();
    let reseal = |bytes: &mut [u8]| {
        if let Some(body) = bytes.len().checked_sub(8) {
            let mut mac = SipHasher24::new_with_key(&SECRET);
            mac.write(&bytes[..body]);
            bytes[body..].copy_from_slice(&mac.finish().to_le_bytes());
        }
    };
    let record = records().swap_remove(3);
    Samples { reseal, ..unsealed(&signed) }.damage(|input| {
        let token = URL_SAFE_NO_PAD.encode(input);
        let Ok(context) = Context::from_token(&token, &key("k"), &SECRET) else { return false };
        assert_eq!(
            Context::from_token(&context.to_token(&key("k"), &SECRET), &key("k"), &SECRET).as_ref(),
            Ok(&context)
        );
        record.put(&context, sibling(dot(0x7777, 5), 5, "new"));
        true
    });
}

#[test]
fn damaged_layouts_and_changes_of_them() {
    let mut layouts = vec![golden("layout_v1.bin"), golden("layout_v2.bin")];
    // The third file has two layouts.
    let both = golden("layout_v3.bin");
    let end = (1..both.len()).find(|&end| Layout::decode(&both[..end]).is_ok()).expect("a layout");
    layouts.extend([both[..end].to_vec(), both[end..].to_vec()]);
    let staged = [golden("staged_v1.bin")];
    let first = Layout::decode(&layouts[0]).expect("the committed layout");
    let changes = Staged::decode(&staged[0]).expect("the committed changes");
    damage(&sealed(&layouts), Layout::decode, Layout::encode, |layout| {
        let last = PartitionId(layout.partitions() as u16 - 1);
        assert_eq!(layout.homes(last).len() + layout.fallbacks(last).len(), layout.members().len());
    });
    // A plan may take more memory than its small input.
    let unlimited = Samples { reseal: sealed(&staged).reseal, ..Samples::new(&staged) };
    damage(&unlimited, Staged::decode, Staged::encode, |staged| _ = plan(&first, staged));
    let unlimited = Samples { valid: &layouts, ..unlimited };
    unlimited.damage(|input| {
        Layout::decode(input).is_ok_and(|layout| {
            _ = plan(&layout, &changes);
            true
        })
    });
}

#[test]
fn a_layout_with_number_1_that_names_one_before_it_is_refused() {
    let mut second = golden("layout_v2.bin");
    let version = Layout::decode(&second).expect("a layout with one before it").version();
    assert_eq!(u64::from(second[1]), version, "the number of the layout");
    second[1] = 1;
    reseal(&mut second);
    assert_eq!(Layout::decode(&second), Err(BadBytes::Malformed));
}

#[test]
fn damaged_votes() {
    damage(&sealed(&[golden("acceptor_v1.bin")]), Acceptor::decode, Acceptor::encode, |_| {});
    let certificate = Certificate {
        decree: Decree { lineage: 1, version: 2 },
        parent: LayoutHash(1),
        hash: LayoutHash(2),
        ballot: Default::default(),
        accepted_by: vec![NodeId(1), NodeId(2)],
    };
    let valid = [written(|w| write_certificate(w, &certificate))];
    let read = |input: &[u8]| read_certificate(&mut Reader::new(input));
    damage(
        &unsealed(&valid),
        read,
        |c| written(|w| write_certificate(w, c)),
        |damaged| {
            _ = damaged.verify(certificate.settled(), &[NodeId(1)]);
        },
    );
}

#[test]
fn damaged_seen_clocks() {
    let mut seen = Seen::new();
    for incarnation in 1..6u64 {
        let runs = (0..incarnation).map(|n| (n * 9, n * 9 + 5));
        seen.set_row(Incarnation(incarnation * 77), SeenRow::from_ranges(runs));
    }
    let valid = [written(|w| write_seen(w, &seen))];
    let read = |input: &[u8]| read_seen(&mut Reader::new(input));
    damage(
        &unsealed(&valid),
        read,
        |seen| written(|w| write_seen(w, seen)),
        |damaged| {
            let mut joined = damaged.clone();
            joined.join(&seen);
            assert!(joined.contains(damaged) && joined.contains(&seen));
            assert_eq!(seen.count_lacking(damaged) == 0, seen.contains(damaged));
            _ = (damaged.bases(), damaged.digest());
        },
    );

    let mut ended = Closed::new();
    for (incarnation, row) in seen.rows() {
        ended.set(incarnation, End { set: row.clone(), closed: incarnation.0 % 2 == 0 });
    }
    let valid = [written(|w| write_closed(w, &ended))];
    let read = |input: &[u8]| read_closed(&mut Reader::new(input));
    damage(
        &unsealed(&valid),
        read,
        |closed| written(|w| write_closed(w, closed)),
        |damaged| {
            _ = (closed::bases(&seen, damaged), damaged.finals().digest());
        },
    );

    let bases = seen.bases();
    let valid = [written(|w| write_frontier(w, &bases))];
    let read = |input: &[u8]| read_frontier(&mut Reader::new(input));
    damage(
        &unsealed(&valid),
        read,
        |frontier| written(|w| write_frontier(w, frontier)),
        |damaged| {
            assert!(damaged.join(&bases).reaches(damaged) && damaged.reaches(&damaged.meet(&bases)));
            _ = damaged.covers_clock(&Clock::new());
        },
    );
}

/// One gossip entry of each kind.
fn entries() -> Vec<(Name, Entry)> {
    let fact =
        NodeFact { name: "ada".into(), address: "a:1".into(), zone: "z".into(), ..NodeFact::default() };
    let user = User {
        tokens: [[7; 32]].into(),
        grants: [Grant { right: Right::Read, scope: Scope::Keys("b".into(), Bytes::from_static(b"k")) }]
            .into(),
        ..User::default()
    };
    let (decree, layout) = (Decree { lineage: 1, version: 1 }, Layout::decode(&golden("layout_v1.bin")));
    let layout = layout.expect("the committed layout");
    vec![
        fact.entry(NodeId(3), Stamp(9), 4),
        User::entry("ada", Some(&user), Stamp(9), NodeId(3)),
        (Name::User("bob".into()), crate::users::edited().1),
        (Name::User("bob".into()), Entry { stamp: Stamp(3), tie: 2, bytes: golden("user_edit.bin").into() }),
        Progress::at(decree).entry(NodeId(3), Stamp(9), 4),
        Link { decree, layout, cause: Cause::Forced { by: NodeId(1) } }.entry(),
    ]
}

#[test]
fn damaged_gossip() {
    let valid: Vec<Vec<u8>> =
        entries().iter().map(|(name, entry)| written(|w| write_entry(w, name, entry))).collect();
    let read = |input: &[u8]| read_entry(&mut Reader::new(input));
    let mut known = Gossip::new();
    damage(
        &sealed(&valid),
        read,
        |(name, entry)| written(|w| write_entry(w, name, entry)),
        |(name, entry)| {
            _ = (NodeFact::read(entry), User::read(entry), Progress::read(entry), Link::read(name, entry));
            known.merge_one(name, entry);
            _ = known.digest();
        },
    );
    let rebuilt = known.entries().fold(Gossip::new(), |mut gossip, (name, entry)| {
        gossip.merge_one(name, entry);
        gossip
    });
    assert_eq!(known.digest(), rebuilt.digest(), "the sums are those of the entries");
}

#[test]
fn damaged_buckets_trees_and_backups() {
    let read = |input: &[u8]| read_bucket_fact(&mut Reader::new(input));
    let write = |(name, fact): &(String, _)| written(|w| write_bucket_fact(w, name, fact));
    damage(&unsealed(&["bucket_v1.bin", "bucket_v1_stamps.bin"].map(golden)), read, write, |(_, fact)| {
        _ = fact.settings.check(3)
    });

    let mut tree = Tree::new(2);
    let empty = written(|w| write_tree(w, &tree));
    (0..9u8).for_each(|n| tree.change(&[n], 0, u128::from(n) + 1));
    let valid = [empty, written(|w| write_tree(w, &tree))];
    let read = |input: &[u8]| read_tree(&mut Reader::new(input));
    damage(
        &unsealed(&valid),
        read,
        |tree| written(|w| write_tree(w, tree)),
        |damaged| {
            assert_eq!(damaged.folded(1).root(), damaged.root());
        },
    );

    let head = backup::Head { cluster: ClusterId(7), partitions: 256, partition: PartitionId(3) };
    let valid = [backup::encode_head(&head).to_vec()];
    damage(&sealed(&valid), backup::decode_head, |head| backup::encode_head(head).to_vec(), |_| {});
    let row = |record: &Record| written(|w| write_row(w, &key("k"), &encode_record(record)));
    let rows: Vec<Vec<u8>> = records().iter().take(4).map(row).collect();
    let valid = [rows[0].clone(), rows.concat()];
    sealed(&valid).damage(|input| {
        let rows: Vec<_> = Rows::new(Bytes::copy_from_slice(input)).collect();
        rows.iter().flatten().for_each(|(_, record)| _ = decode_record(record));
        rows.iter().all(Result::is_ok)
    });
}
