//! Bit rot: bytes in every kind of file of a real store are flipped, zeroed or truncated. The store must then open with every row either
//! correct or reported as damaged, or refuse to open and say what to do. It must never panic, return a wrong value, or report a damaged row
//! as absent.
#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use bytes::Bytes;
use gramme_storage::fjall::FjallOptions;
use gramme_storage::{Batch, DiskEngine, Engine, EngineError, Scan};
use std::collections::BTreeMap;
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};

fn block_on<T>(future: impl Future<Output = T>) -> T {
    thread_local!(static RUNTIME: tokio::runtime::Runtime =
        tokio::runtime::Builder::new_current_thread().build().unwrap());
    RUNTIME.with(|runtime| runtime.block_on(future))
}

fn options(path: &Path) -> FjallOptions {
    FjallOptions {
        outliner: |_, value| Some(value[..4].to_vec()),
        memtable_bytes: 64 << 10,
        cache_bytes: 0,
        reserve_bytes: 0,
        read_threads: 1,
        ..FjallOptions::new(path)
    }
}

fn key(n: u16) -> Vec<u8> {
    [&[0, 1][..], &n.to_be_bytes()[..]].concat()
}

/// Some values are large enough for the value log.
fn value(n: u16) -> Vec<u8> {
    if n.is_multiple_of(40) {
        let mut noise = vec![0; 5000];
        fastrand::Rng::with_seed(n.into()).fill(&mut noise);
        return noise;
    }
    (0..400u16).map(|at| (at.wrapping_mul(n) >> 3) as u8 ^ n as u8).collect()
}

/// A store with tables of several levels, a journal, and every row written at least once and many twice.
fn populate(path: &Path) {
    let engine = DiskEngine::open_fjall(options(path)).unwrap();
    for (round, rows) in [(0, 0..ROWS), (1, 0..ROWS / 2), (2, ROWS / 3..ROWS)] {
        for from in rows.clone().step_by(40) {
            let mut batch = Batch::new();
            for n in from..(from + 40).min(rows.end) {
                // Rounds 1 and 2 write the same final values, and together cover every row.
                let written = if round == 0 { vec![0xee; 300] } else { value(n) };
                batch.set(key(n), written);
            }
            block_on(engine.commit(batch)).unwrap();
        }
    }
    engine.close();
}

fn files(path: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![path.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { directories.push(path) } else { found.push(path) }
        }
    }
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    for file in files(from) {
        let copied = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(copied.parent().unwrap()).unwrap();
        // The journal ends with preallocated zeros, most of which need not be copied.
        let mut bytes = fs::read(&file).unwrap();
        if file.extension().is_some_and(|extension| extension == "jnl") {
            let end = gramme_damage::written_len(&bytes);
            bytes.truncate(end + 4096);
        }
        fs::write(copied, bytes).unwrap();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    /// Everything was read as it was written.
    Intact,
    /// Some rows were refused.
    Damaged,
    /// The store did not open.
    Refused,
}

/// Opens the store and reads everything, with both gets and scans.
fn inspect(path: &Path, label: &str) -> Condition {
    let engine = match DiskEngine::open_fjall(options(path)) {
        Ok(engine) => engine,
        Err(refusal) => {
            let message = refusal.to_string();
            assert!(message.contains(&path.display().to_string()), "{label}: {message}");
            let says_what_to_do = ["move it away", "start the newer program", "cannot use"];
            assert!(says_what_to_do.iter().any(|words| message.contains(words)), "{label}: {message}");
            return Condition::Refused;
        }
    };
    let mut condition = Condition::Intact;
    for n in 0..ROWS {
        match block_on(engine.get(&key(n))) {
            Ok(Some(found)) => assert!(found == value(n), "{label}: row {n} has a wrong value"),
            Ok(None) => panic!("{label}: row {n} is not found"),
            Err(EngineError::Corrupt(_) | EngineError::Io(_)) => condition = Condition::Damaged,
            Err(other) => panic!("{label}: row {n}: {other}"),
        }
    }
    let mut after = None;
    let mut seen = 0;
    let mut is_complete = true;
    loop {
        let scan = Scan { prefix: Bytes::from_static(b"\0\x01"), after, rows_max: 50, bytes_max: 1 << 20 };
        let page = match block_on(engine.scan(scan)) {
            Ok(page) => page,
            Err(EngineError::Corrupt(_) | EngineError::Io(_)) => {
                is_complete = false;
                break;
            }
            Err(other) => panic!("{label}: {other}"),
        };
        is_complete &= !page.damaged;
        seen += page.rows.len();
        for (found, shown) in &page.rows {
            let n = u16::from_be_bytes([found[2], found[3]]);
            assert!(*shown == value(n), "{label}: a page shows a wrong value for row {n}");
        }
        after = page.rows.last().map(|row| row.0.clone());
        if !page.more {
            break;
        }
        assert!(after.is_some(), "{label}: an empty page leaves nowhere to go on");
    }
    assert!(
        !is_complete || seen == usize::from(ROWS),
        "{label}: {seen} rows, and nothing said of the others"
    );
    if is_complete { condition } else { Condition::Damaged }
}

#[test]
fn rot_in_any_file_is_noticed_and_never_shown() {
    rot(0x2545_f491_4f6c_dd1d, 1);
}

/// `cargo test -p gramme-storage --test rot -- --ignored`: the same with other seeds, for minutes.
#[test]
#[ignore = "takes minutes"]
fn rot_in_many_places_is_noticed_and_never_shown() {
    let seed = std::process::id();
    println!("seed {seed}");
    rot(seed.into(), 12);
}

fn rot(seed: u64, times: usize) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let dir = tempfile::tempdir().unwrap();
    let intact = dir.path().join("sound");
    populate(&intact);
    let mut outcomes: BTreeMap<(String, Condition), usize> = BTreeMap::new();
    let mut case = 0;
    let (tables, others): (Vec<PathBuf>, Vec<PathBuf>) =
        files(&intact).into_iter().partition(|file| kind_of(file) == "table");
    for file in others.into_iter().chain(tables.into_iter().take(TABLES)) {
        let name = file.strip_prefix(&intact).unwrap().to_owned();
        let kind = kind_of(&name);
        for damage in [Damage::Flip, Damage::Zero, Damage::Truncate].into_iter().cycle().take(3 * times) {
            let random = rng.u64(..);
            case += 1;
            let copied = dir.path().join(format!("case-{case}"));
            copy(&intact, &copied);
            let label = format!("{damage:?} {} ({random:x})", name.display());
            if !damage.apply(&copied.join(&name), random) {
                continue;
            }
            *outcomes.entry((kind.clone(), inspect(&copied, &label))).or_default() += 1;
            fs::remove_dir_all(copied).unwrap();
        }
    }
    println!("{outcomes:#?}");
    let count = |condition: Condition| {
        outcomes.iter().filter(|((_, c), _)| *c == condition).map(|(_, n)| n).sum::<usize>()
    };
    assert!(count(Condition::Damaged) > 0 && count(Condition::Refused) > 0, "{outcomes:?}");
    for files in ["table", ".bodies"] {
        assert!(
            outcomes.keys().any(|(kind, condition)| kind.contains(files) && *condition == Condition::Damaged)
        );
    }
}

/// Files of one kind count together.
fn kind_of(name: &Path) -> String {
    let text = name.display().to_string();
    let is_table = text.contains("/tables/");
    if is_table { "table".to_owned() } else { text }
}

#[derive(Debug, Clone, Copy)]
enum Damage {
    Flip,
    Zero,
    Truncate,
}

impl Damage {
    /// Damages the file. Returns whether anything changed.
    fn apply(self, path: &Path, random: u64) -> bool {
        let mut bytes = fs::read(path).unwrap();
        let before = bytes.clone();
        let end = gramme_damage::written_len(&bytes);
        if end == 0 {
            return false;
        }
        let at = (random as usize >> 8) % end;
        match self {
            Damage::Flip => bytes[at] ^= 1 << (random % 8),
            Damage::Zero => bytes[at..(at + 512).min(end)].fill(0),
            Damage::Truncate => bytes.truncate(at),
        }
        fs::write(path, &bytes).unwrap();
        bytes != before
    }
}

const ROWS: u16 = 400;
/// How many tables to damage. They are all much alike.
const TABLES: usize = 4;
