//! Reads how much memory the system allows this process: the machine, its cgroups, and its resource limits.

use rustix::process::{Resource, getrlimit};
use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};

/// The system's limits in bytes; `None` if unlimited or unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Allowance {
    pub(super) machine: Option<u64>,
    /// The lowest limit of the process's cgroup and its ancestors.
    pub(super) cgroup: Option<u64>,
    /// `RLIMIT_DATA`.
    pub(super) data: Option<u64>,
    /// `RLIMIT_AS`.
    pub(super) address_space: Option<u64>,
}

pub(super) fn read() -> Allowance {
    Allowance {
        machine: machine_bytes(),
        cgroup: cgroup_bytes(&|path| std::fs::read_to_string(path).ok()),
        data: getrlimit(Resource::Data).current,
        address_space: getrlimit(Resource::As).current,
    }
}

/// Reads the cgroup's limit alone. Fails if one of its files exists and cannot be read.
pub(super) fn cgroup() -> io::Result<Option<u64>> {
    let failure = Cell::new(None);
    let limit = cgroup_bytes(&|path| match std::fs::read_to_string(path) {
        Ok(text) => Some(text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            failure.set(Some(error));
            None
        }
    });
    failure.into_inner().map_or(Ok(limit), Err)
}

/// Whether a `ulimit` is so low that `gramme-alloc` reserves no address space in advance.
pub(super) fn is_small_ulimit(bytes: u64) -> bool {
    bytes < 2 << 30
}

#[cfg(target_os = "linux")]
fn machine_bytes() -> Option<u64> {
    status_bytes(&std::fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

#[cfg(not(target_os = "linux"))]
fn machine_bytes() -> Option<u64> {
    let name = if cfg!(target_os = "macos") { "hw.memsize" } else { "hw.physmem" };
    let output = std::process::Command::new("sysctl").args(["-n", name]).output().ok()?;
    String::from_utf8(output.stdout).ok()?.trim().parse().ok()
}

/// The size of a process in bytes, by each measure that the system limits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Footprint {
    /// Resident memory that the kernel cannot evict, which excludes file-backed pages.
    pub(super) resident: u64,
    pub(super) data: u64,
    pub(super) address_space: u64,
}

/// Measures this process. Returns `None` on systems without `/proc`.
pub(super) fn footprint() -> Option<Footprint> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let field = |name| status_bytes(&status, name);
    Some(Footprint {
        resident: field("RssAnon:").or_else(|| field("VmRSS:"))?,
        data: field("VmData:").unwrap_or(0),
        address_space: field("VmSize:").unwrap_or(0),
    })
}

/// Returns a field of `/proc/self/status` or `/proc/meminfo`, in bytes.
pub(crate) fn status_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the lowest memory limit of this process's cgroups, of version 1 or 2. `file` reads a file.
fn cgroup_bytes(file: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = file(Path::new("/proc/self/cgroup"))?;
    let mounts = file(Path::new("/proc/self/mountinfo"))?;
    let mut limits = Vec::new();
    for mount in mounts.lines().filter_map(CgroupMount::parse) {
        let Some(own) = mount.directory(&groups) else { continue };
        for directory in own.ancestors().take_while(|directory| directory.starts_with(mount.point)) {
            // `memory.high` counts as a limit too, because above it the kernel throttles a process until it is unresponsive.
            for name in ["memory.max", "memory.high", "memory.limit_in_bytes"] {
                limits.extend(file(&directory.join(name)).and_then(|text| text.trim().parse::<u64>().ok()));
            }
        }
        // In cgroup v1, `memory.stat` also gives the limit inherited from ancestors that a container cannot see.
        let statistics = file(&own.join("memory.stat")).unwrap_or_default();
        let inherited = statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        limits.extend(inherited.and_then(|number| number.parse::<u64>().ok()));
    }
    limits.into_iter().filter(|&bytes| bytes < CGROUP_V1_UNLIMITED).min()
}

/// A mounted cgroup hierarchy that may limit memory.
struct CgroupMount<'a> {
    is_v2: bool,
    /// The group that is mounted: in a container, the container's own.
    root: &'a str,
    point: &'a str,
}

impl<'a> CgroupMount<'a> {
    /// Parses a line of `/proc/self/mountinfo`.
    fn parse(line: &'a str) -> Option<CgroupMount<'a>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let (root, point) = (fields.next()?, fields.next()?);
        match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => Some(CgroupMount { is_v2: true, root, point }),
            ["cgroup", _, options] if names_memory(options) => {
                Some(CgroupMount { is_v2: false, root, point })
            }
            _ => None,
        }
    }

    /// Returns the directory of this process's group. `groups` is the text of `/proc/self/cgroup`.
    fn directory(&self, groups: &str) -> Option<PathBuf> {
        let group = groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            let is_this_hierarchy =
                if self.is_v2 { controllers.is_empty() } else { names_memory(controllers) };
            is_this_hierarchy.then_some(group)
        })?;
        let below_root = Path::new(group).strip_prefix(self.root).unwrap_or(Path::new(""));
        Some(Path::new(self.point).join(below_root))
    }
}

fn names_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// In cgroup v1, a group without a limit reports a number above this.
const CGROUP_V1_UNLIMITED: u64 = 1 << 62;

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let own = [("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)];
        cgroup_bytes(&|path| {
            let found = own.iter().chain(files).find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| format!("{text}\n"))
        })
    }

    const V2: &str = "35 24 0:30 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate";

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let service = |files: &[(&str, &str)]| limit("0::/db.slice/gramme.service", V2, files);
        let own = "/sys/fs/cgroup/db.slice/gramme.service/memory.max";
        let slice = "/sys/fs/cgroup/db.slice/memory.max";
        assert_eq!(service(&[(own, "max"), (slice, "max")]), None);
        assert_eq!(service(&[(own, "max"), (slice, "5000")]), Some(5000));
        assert_eq!(service(&[(own, "4000"), (slice, "5000")]), Some(4000));
        assert_eq!(service(&[(own, "4000"), ("/sys/fs/cgroup/db.slice/memory.high", "3000")]), Some(3000));
        assert_eq!(limit("0::/", V2, &[("/sys/fs/cgroup/memory.max", "2000")]), Some(2000), "in a container");
    }

    #[test]
    fn a_container_finds_its_limit_in_cgroups_of_version_1() {
        let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/abc\n0::/";
        let mounts = "39 36 0:35 /other /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                      40 36 0:36 /docker/abc /sys/fs/cgroup/memory ro master:1 - cgroup cgroup rw,memory";
        let own = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        let unlimited = (own, "9223372036854771712");
        let parent = ("/sys/fs/cgroup/memory/memory.stat", "rss 12\nhierarchical_memory_limit 6000");
        assert_eq!(limit(groups, mounts, &[unlimited]), None);
        assert_eq!(limit(groups, mounts, &[(own, "7000")]), Some(7000));
        assert_eq!(limit(groups, mounts, &[unlimited, parent]), Some(6000));
    }

    #[test]
    fn memory_figures_are_read_in_bytes() {
        let status = "Name:\tgramme\nVmSize:\t  204800 kB\nVmRSS:\t   25600 kB\n";
        assert_eq!(status_bytes(status, "VmRSS:"), Some(26_214_400));
        assert_eq!(status_bytes("", "VmRSS:"), None);
    }
}
