//! Tracks this process's open files and their limit. Each connection takes a file descriptor, and so does each table that the store reads.
//! A store that fails to open a file is broken until the next start, so clients must never take the last descriptors.

use gramme_core::limits::{FILES_KEPT_MAX, FILES_KEPT_MIN, FILES_MIN};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the open file limit to the hard limit, and returns it. Fails with a message if the limit is still too low.
pub(crate) fn raise() -> Result<usize, String> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // macOS has no hard limit, but may refuse a soft one above its OPEN_MAX.
        let raised = Rlimit { current: limit.maximum.or(limit.current.max(Some(10_240))), ..limit };
        if let Err(e) = setrlimit(Resource::Nofile, raised) {
            tracing::warn!("the open file limit cannot be raised: {e}");
        }
    }
    let max = getrlimit(Resource::Nofile).current;
    let max = max.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX));
    if max < FILES_MIN {
        return Err(format!(
            "the open file limit is {max}, but the store and peer connections alone need {FILES_MIN}: raise the limit to 65536 (`ulimit -n`, or LimitNOFILE= in the systemd unit)"
        ));
    }
    Ok(max)
}

/// Returns how many files this process has open, or `None` if the OS does not report it.
pub(crate) fn open() -> Option<usize> {
    const OPEN: &str = "/proc/self/fd";
    // Since Linux 6.2, the directory's size is the number of open files. Older kernels report 0.
    match std::fs::metadata(OPEN).ok()?.len() {
        0 => Some(std::fs::read_dir(OPEN).ok()?.count()),
        count => usize::try_from(count).ok(),
    }
}

/// Returns how many files clients may use while the node itself has `own` open. Some are reserved for the node: its store opens more as it
/// grows, and several at once during compaction.
pub(crate) fn for_clients(max: usize, own: usize) -> usize {
    max.saturating_sub(own + reserved(max))
}

/// Returns how many clients must be disconnected. This is 0 while at least half of the node's reserve is still free.
pub(crate) fn excess_clients(max: usize, own: usize, clients: usize) -> usize {
    (own + clients + reserved(max) / 2).saturating_sub(max).min(clients)
}

/// Returns how many tables the store may keep open.
pub(crate) fn for_tables(max: usize) -> usize {
    max / 4
}

fn reserved(max: usize) -> usize {
    (max / 4).clamp(FILES_KEPT_MIN, FILES_KEPT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_the_node_does_not_need() {
        assert_eq!(for_clients(FILES_MIN, 50), 78);
        assert_eq!(for_clients(1024, 50), 718);
        assert_eq!(for_clients(1 << 20, 1000), (1 << 20) - 2024);
        assert_eq!(for_clients(1024, 900), 0, "a store that has grown leaves no room");
        assert!(for_clients(usize::MAX, 50) > 1 << 30);
    }

    #[test]
    fn clients_stay_until_the_node_needs_what_was_kept_for_it() {
        let clients = for_clients(1024, 50);
        assert_eq!(excess_clients(1024, 51, clients), 0, "one table more");
        assert_eq!(excess_clients(1024, 50 + 128, clients), 0);
        assert_eq!(excess_clients(1024, 50 + 130, clients), 2);
        assert_eq!(excess_clients(1024, 1024, clients), clients);
    }

    #[test]
    fn the_system_tells_how_many_files_are_open() {
        let files: Vec<_> = (0..100).map(|_| std::fs::File::open("/dev/null").unwrap()).collect();
        assert!(open().unwrap() >= files.len());
    }
}
