//! Reads the CPU time of the servers under test from Linux's `/proc`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

/// Returns these processes and all their descendants.
pub(crate) fn with_descendants(processes: &[u32]) -> BTreeSet<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parents: BTreeMap<u32, u32> =
        all.filter_map(|process| Some((process, stat(process)?.parent))).collect();
    let mut family: BTreeSet<u32> = processes.iter().copied().collect();
    loop {
        let children = parents.iter().filter(|(_, parent)| family.contains(parent)).map(|(child, _)| *child);
        let more: BTreeSet<u32> = children.filter(|child| !family.contains(child)).collect();
        if more.is_empty() {
            return family;
        }
        family.extend(more);
    }
}

/// Returns the CPU time that these processes have used, or `None` if one of them no longer exists.
pub fn used(processes: &BTreeSet<u32>) -> Option<Duration> {
    let ticks = processes.iter().map(|&process| Some(stat(process)?.ticks)).sum::<Option<u64>>()?;
    Some(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second().max(1)))
}

struct Stat {
    parent: u32,
    ticks: u64,
}

/// Reads `/proc/PID/stat`. The program name is in parentheses, and may itself contain spaces and parentheses.
fn stat(process: u32) -> Option<Stat> {
    let text = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let fields: Vec<&str> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let number = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Stat { parent: number(1)? as u32, ticks: number(11)? + number(12)? })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_of_its_parents_family_and_has_used_some_time() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().expect("a process");
        let family = with_descendants(&[std::process::id()]);
        assert!(family.contains(&child.id()));
        assert!(used(&family).is_some());
        child.kill().expect("it lives");
        child.wait().expect("it has ended");
        assert_eq!(used(&family), None);
    }
}
