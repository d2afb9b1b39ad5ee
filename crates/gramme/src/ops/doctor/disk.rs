//! Checks a data directory on this machine: its sync latency, its free space, and the open file limit of a node started from this shell.

use super::{Finding, Verdict};
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_text::figures::bytes as size;
use rustix::process::{Resource, getrlimit};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Returns all findings for a directory. Fails only if the directory cannot be examined.
pub(super) fn examine(dir: &Path) -> Result<Vec<Finding>, Failure> {
    if !dir.is_dir() {
        return Err(Failure::usage(format!(
            "{} is not a directory: give a node's storage.data_dir",
            dir.display()
        )));
    }
    let in_memory = gramme_files::system::is_in_memory(dir);
    let syncs = measure(dir).map_err(|e| Failure::io("syncs cannot be measured in", dir, &e))?;
    let space =
        rustix::fs::statvfs(dir).map_err(|e| Failure::io("cannot read the free space of", dir, &e.into()))?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    let findings = [
        ("sync here", judge_syncs(&syncs, in_memory)),
        ("space here", judge_space("this disk", bytes(space.f_bavail), bytes(space.f_blocks), RESERVE_BYTES)),
        ("files here", judge_files("a node started from this shell", getrlimit(Resource::Nofile).maximum)),
    ];
    Ok(findings.map(|(check, (verdict, message))| Finding { check, verdict, message }).into())
}

/// A temporary file, which is removed when this value is dropped.
struct Scratch {
    path: PathBuf,
    file: File,
}

impl Scratch {
    fn create(dir: &Path) -> std::io::Result<Scratch> {
        let path = dir.join(format!("doctor-{}.tmp", std::process::id()));
        // Create the file exclusively, so as not to follow a symlink that another user has put there.
        let file = OpenOptions::new().write(true).create_new(true).open(&path)?;
        Ok(Scratch { path, file })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(e) = std::fs::remove_file(&self.path) {
            remark(&format!("{} could not be removed ({e}): remove it by hand", self.path.display()));
        }
    }
}

/// Times a series of small synced appends, and returns the durations in ascending order. Each append grows the file, as in a journal.
fn measure(dir: &Path) -> std::io::Result<Vec<Duration>> {
    let mut scratch = Scratch::create(dir)?;
    let start = Instant::now();
    let mut durations = Vec::with_capacity(WRITES_MAX);
    while durations.len() < WRITES_MAX && (durations.is_empty() || start.elapsed() < MEASURE_TIME_MAX) {
        let started = Instant::now();
        scratch.file.write_all(&[0x67; WRITE_BYTES])?;
        scratch.file.sync_data()?;
        durations.push(started.elapsed());
    }
    durations.sort();
    Ok(durations)
}

fn judge_syncs(durations: &[Duration], in_memory: bool) -> (Verdict, String) {
    let (Some(&median), Some(&longest)) = (durations.get(durations.len() / 2), durations.last()) else {
        return (Verdict::Bad, "no sync completed: check the disk".to_string());
    };
    let ms = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1000.0);
    let summary = format!(
        "{} syncs of {} KiB: median {}, maximum {}",
        durations.len(),
        WRITE_BYTES >> 10,
        ms(median),
        ms(longest)
    );
    if in_memory {
        let message =
            format!("{summary}; this is memory: put the data directory on a disk, or a power cut erases it");
        (Verdict::Bad, message)
    } else if median > SYNC_BAD {
        (
            Verdict::Bad,
            format!("{summary}; every write waits for a sync: put the data directory on an SSD of its own"),
        )
    } else if median > SYNC_WARN || longest > SYNC_BAD {
        (Verdict::Warn, format!("{summary}; every write waits for a sync: check what else uses this disk"))
    } else {
        (Verdict::Ok, summary)
    }
}

/// Checks whether a disk has enough free space, given that the node reserves `reserve_bytes`.
pub(super) fn judge_space(
    subject: &str,
    free_bytes: u64,
    bytes: u64,
    reserve_bytes: u64,
) -> (Verdict, String) {
    let free = format!("{subject} has {} of {} free", size(free_bytes), size(bytes));
    if free_bytes <= reserve_bytes {
        (
            Verdict::Bad,
            format!(
                "{free}, no more than its reserve: delete keys or free up space, because only deletes are accepted"
            ),
        )
    } else if free_bytes < 4 * reserve_bytes || free_bytes < bytes / 10 {
        (
            Verdict::Warn,
            format!(
                "{free}: free up space, because only deletes may use its reserve of {}",
                size(reserve_bytes)
            ),
        )
    } else {
        (Verdict::Ok, free)
    }
}

/// Checks a node's open file limit: it needs a file for each client, and for each table of its store.
pub(super) fn judge_files(subject: &str, files_max: Option<u64>) -> (Verdict, String) {
    let Some(max) = files_max else {
        return (Verdict::Ok, format!("{subject} has no open file limit"));
    };
    let limit = format!("{subject} is limited to {max} open files");
    let advice = "raise the limit to 65536 (`ulimit -n`, or LimitNOFILE= of its unit)";
    match max {
        0..FILES_BAD => (Verdict::Bad, format!("{limit}, too few for its store: {advice}")),
        FILES_BAD..FILES_WARN => {
            (Verdict::Warn, format!("{limit}, and each client connection uses one: {advice}"))
        }
        _ => (Verdict::Ok, limit),
    }
}

const WRITES_MAX: usize = 64;
const WRITE_BYTES: usize = 4 << 10;
/// No new write starts after this time.
const MEASURE_TIME_MAX: Duration = Duration::from_secs(2);
/// Slower syncs get a warning. Hard disks take about this long, and SSDs much less.
const SYNC_WARN: Duration = Duration::from_millis(15);
const SYNC_BAD: Duration = Duration::from_millis(100);
/// The default of `storage.reserve_mb`, in bytes.
const RESERVE_BYTES: u64 = 256 << 20;
const FILES_BAD: u64 = 256;
const FILES_WARN: u64 = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_are_measured_in_a_file_that_is_gone_afterwards() {
        let temp = tempfile::tempdir().unwrap_or_else(|e| panic!("{e}"));
        let durations = measure(temp.path()).unwrap_or_else(|e| panic!("{e}"));
        assert!((1..=WRITES_MAX).contains(&durations.len()) && durations.is_sorted());
        assert_eq!(std::fs::read_dir(temp.path()).map(Iterator::count).ok(), Some(0));
    }

    #[test]
    fn a_directory_that_is_none_is_refused() {
        let refused = examine(Path::new("/nowhere")).err().map(|failure| failure.message().to_string());
        assert_eq!(refused.as_deref(), Some("/nowhere is not a directory: give a node's storage.data_dir"));
    }

    #[test]
    fn slow_syncs_are_told_by_half_of_them_and_by_the_longest() {
        let all = |ms: &[u64]| ms.iter().map(|&ms| Duration::from_millis(ms)).collect::<Vec<_>>();
        for (durations, in_memory, verdict) in [
            (all(&[1, 1, 2]), false, Verdict::Ok),
            (all(&[1, 1, 2]), true, Verdict::Bad),
            (all(&[1, 20, 30]), false, Verdict::Warn),
            (all(&[1, 1, 400]), false, Verdict::Warn),
            (all(&[1, 200, 400]), false, Verdict::Bad),
            (Vec::new(), false, Verdict::Bad),
        ] {
            assert_eq!(judge_syncs(&durations, in_memory).0, verdict, "{durations:?}");
        }
        let (_, message) = judge_syncs(&all(&[1, 1, 2]), false);
        assert_eq!(message, "3 syncs of 4 KiB: median 1.0 ms, maximum 2.0 ms");
    }

    #[test]
    fn room_and_files_are_bad_before_they_are_gone() {
        let gib = 1 << 30;
        let space = |free| judge_space("n1", free, 100 * gib, 256 << 20);
        assert_eq!(space(50 * gib), (Verdict::Ok, "n1 has 50 GiB of 100 GiB free".to_string()));
        assert_eq!([space(5 * gib).0, space(200 << 20).0], [Verdict::Warn, Verdict::Bad]);
        let files = |max| judge_files("n1", max).0;
        assert_eq!(
            [files(Some(100)), files(Some(1024)), files(Some(65_536)), files(None)],
            [Verdict::Bad, Verdict::Warn, Verdict::Ok, Verdict::Ok]
        );
    }
}
