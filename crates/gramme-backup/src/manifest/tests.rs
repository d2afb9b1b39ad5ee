use super::*;
use gramme_damage::Samples;

pub(crate) fn manifest(name: &str) -> Manifest {
    let part = |partition, file: Option<String>| Part {
        partition,
        records: u64::from(file.is_some()),
        bytes: 0,
        compressed_bytes: None,
        checksum: "00".to_string(),
        seen: None,
        reused: false,
        changes: None,
        file,
    };
    let parts = vec![
        part(0, Some("20250101T000000Z/p0000.rows".to_string())),
        part(1, Some(format!("{name}/p0001.rows"))),
        part(2, None),
    ];
    Manifest {
        format: FORMAT,
        name: name.to_string(),
        cluster: "c".to_string(),
        region: None,
        partitions: 3,
        buckets: Vec::new(),
        groups: BTreeMap::new(),
        users: None,
        snapshot: None,
        no_snapshot: None,
        followed: None,
        lineage: None,
        parts,
        encryption: None,
    }
}

#[test]
fn a_manifest_that_lacks_a_part_or_names_a_file_elsewhere_is_refused() {
    let read = |change: &dyn Fn(&mut Manifest)| {
        let mut changed = manifest("a");
        change(&mut changed);
        Manifest::read(&serde_json::to_vec(&changed).unwrap())
    };
    assert_eq!(read(&|_| {}), Ok(manifest("a")));
    let short = read(&|manifest| _ = manifest.parts.pop()).unwrap_err();
    assert!(short.contains("does not name each of 3 partitions once"), "{short}");
    for file in ["/etc/hostname", "../a/p0001.rows"] {
        let elsewhere = read(&|manifest| manifest.parts[1].file = Some(file.to_string()));
        assert!(elsewhere.is_err_and(|problem| problem.contains(file)), "{file}");
    }
    let huge = read(&|manifest| manifest.parts.iter_mut().for_each(|part| part.records = u64::MAX));
    assert_eq!(huge.unwrap().records(), u64::MAX);
}

/// Regression test: with another digit in its cluster's id, a backup was passed over without a word.
#[test]
fn no_flipped_bit_changes_what_a_manifest_says() {
    let intact = manifest("a").write().unwrap();
    assert_eq!(serde_json::from_slice::<Json>(&intact).unwrap()["checksum"], "5ad3e966160268f4");
    for at in 0..intact.len() {
        let read = Manifest::read(&[&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat());
        assert!(read.is_err() || read == Ok(manifest("a")), "byte {at}");
    }
}

#[test]
fn damaged_manifests_are_refused_or_can_be_shown() {
    let users = UsersFile { file: "a/users.json".to_string(), users: 2, checksum: "00".to_string() };
    let with_users = Manifest { users: Some(users), ..manifest("a") };
    let public = with_users.public(["age1a".to_owned()].into(), &Listing::new());
    let valid = [manifest("20260101T000000Z"), with_users, public]
        .map(|saved| serde_json::to_vec_pretty(&saved).unwrap());
    let words: [&[u8]; 8] = [b"null", b"{", b"[", b"\"", b",", b"18446744073709551615", b"65535", b"-1"];
    Samples { words: &words, ..Samples::new(&valid) }.damage(|input| {
        let read = Manifest::read(input);
        read.is_ok_and(|manifest| {
            _ = (manifest.records(), manifest.bytes(), manifest.reused(), manifest.part(7));
            true
        })
    });
}
