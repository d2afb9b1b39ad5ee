//! The fault schedule of a run. It is generated beforehand, so that it can be printed, saved and shrunk.
//!
//! A schedule stays valid when faults are removed from it: if the entry that ends a fault is missing, the harness ends that fault once the
//! clients have finished. [`draw`] limits the faults so that the cluster can recover: at most one directory is wiped, only that host's disk
//! loses or damages rows, and outages are short, with pauses between them.

use crate::workload::admin;
use crate::workload::admin::AdminCommand;
use crate::workload::options::{FaultClass, RunOptions};
use crate::world::rng::Rng;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedFault {
    /// When the fault happens, in simulated milliseconds.
    pub at_ms: u64,
    pub fault: Fault,
}

/// A fault that happens to the cluster, or the end of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The process of a host is killed.
    Crash { host: usize },
    /// The last frames from a process that is about to be killed never leave its buffers.
    LoseUnsent { from: usize, to: usize },
    /// A host loses power: its unsynced batches may be lost, and its peers notice only that it is silent.
    PowerOff {
        /// The host that loses power.
        host: usize,
    },
    /// The process of a host shuts down gracefully: it finishes its requests, and is restarted.
    Drain { host: usize },
    /// The process of a host shuts down gracefully, and stays down.
    Stop { host: usize },
    /// A host that is down starts.
    Start { host: usize },
    /// The whole cluster loses power at one instant.
    PowerLoss,
    /// The process of a host is killed, and its data directory is wiped.
    Wipe { host: usize },
    /// The harness copies what is durable in a host's data directory.
    Copy { host: usize },
    /// The process of a host is killed, and its data directory is replaced with the last copy, if there is one.
    Restore { host: usize },
    /// The network delivers no frame from one host to another.
    Cut { from: usize, to: usize },
    /// The network delivers frames from one host to another again.
    Mend { from: usize, to: usize },
    /// The frames from one host to another are held up for this long, and then arrive in order. This is how TCP shows packet loss.
    StallLink { from: usize, to: usize, ms: u64 },
    /// A host's connection to a peer is reset, as by a firewall.
    Reset { host: usize, peer: usize },
    /// The network loses some frames.
    Loss {
        /// How many frames per thousand it loses.
        permille: u32,
    },
    /// The network delivers some frames twice.
    Duplicate {
        /// How many frames per thousand arrive twice.
        permille: u32,
    },
    /// The network delays some frames.
    Hold {
        /// How many frames per thousand it delays.
        permille: u32,
        /// The longest delay, in milliseconds.
        up_to_ms: u64,
    },
    /// Some sends fail because the sender's queue is full.
    Refuse {
        /// How many sends per thousand fail.
        permille: u32,
    },
    /// Every frame takes longer.
    Slower {
        /// The added latency, as a multiple of the usual one; 0 ends the fault.
        by: u32,
    },
    /// The network of one host is slow.
    SlowNode {
        host: usize,
        /// The factor by which the host's frames take longer; 1 ends the fault.
        factor: u32,
    },
    SlowDisk {
        host: usize,
        /// The factor by which the disk's reads and syncs take longer; 1 ends the fault.
        factor: u32,
    },
    /// Each sync of a disk takes this much longer; 0 ends the fault.
    SlowSync { host: usize, ms: u64 },
    /// The next sync of a disk fails.
    SyncError { host: usize },
    /// A disk is full, or has space again.
    Full { host: usize, full: bool },
    /// A disk temporarily refuses some commits, because it is busy.
    Busy {
        host: usize,
        /// How many commits per thousand it refuses.
        permille: u32,
    },
    /// Some reads of a disk fail.
    ReadErrors {
        host: usize,
        /// How many reads per thousand fail.
        permille: u32,
    },
    /// The process of a host is suspended.
    Freeze { host: usize },
    /// A frozen or paused process runs again.
    Thaw { host: usize },
    /// A virtual machine is paused: its process is suspended, and its clocks stop.
    Pause {
        /// The host that is the virtual machine.
        host: usize,
    },
    /// A time service starts or stops slewing (gradually correcting) the clocks of a host.
    Slew {
        host: usize,
        /// How much faster than usual the clocks run, in ppm; 0 ends the correction.
        ppm: i64,
    },
    /// The wall clock of a host jumps.
    ClockJump {
        host: usize,
        /// How far the clock jumps, in milliseconds.
        by_ms: i64,
    },
    /// One of a host's records, elements or hints fails its checksum until the row is overwritten.
    Rot { host: usize },
    /// Like `Rot`, for a row of the same key as at the last `Rot`.
    RotAgain { host: usize },
    /// One of a home's records or elements disappears without a trace.
    SilentLoss { host: usize },
    /// A disk starts or stops lying. While it lies, it reports syncs as done, but loses the data at the next power failure.
    Lies { host: usize, lies: bool },
    /// A disk stalls, so that no read or sync completes, or it resumes.
    Stall { host: usize, stalled: bool },
    /// A host is destroyed. It comes back once the clients have finished if no administrator has declared it lost, or if
    /// [`RunOptions::lost_return`] is set.
    Destroy { host: usize },
    /// Not a fault: an administrator sends a command to a node.
    Order {
        host: usize,
        /// The admin command.
        order: AdminCommand,
    },
    /// Writes to a disk fail, or succeed again.
    ReadOnly {
        host: usize,
        /// Whether writes fail.
        read_only: bool,
    },
}

impl Fault {
    pub fn changes_n(&self) -> bool {
        matches!(self, Fault::Order { order: AdminCommand::Copies { .. }, .. })
    }

    /// Returns the event that the log counts each time this fault takes effect. Returns `None` for the end of a fault, and for faults that
    /// always take effect.
    pub fn kind(&self) -> Option<&'static str> {
        Some(match self {
            Fault::Crash { .. } => "fault: crash",
            Fault::PowerOff { .. } => "fault: power off",
            Fault::Drain { .. } | Fault::Stop { .. } => "fault: drain",
            Fault::PowerLoss => "fault: power loss",
            Fault::Wipe { .. } => "fault: wipe",
            Fault::Restore { .. } => "fault: restore",
            Fault::Cut { .. } => "fault: cut",
            Fault::Loss { permille: 1.. } => "fault: loss",
            Fault::Duplicate { permille: 1.. } => "fault: duplicate",
            Fault::Hold { permille: 1.., .. } => "fault: held back",
            Fault::Refuse { permille: 1.. } => "fault: queue full",
            Fault::Slower { by: 1.. } => "fault: slow network",
            Fault::SlowNode { factor: 2.., .. } => "fault: slow node",
            Fault::SlowDisk { factor: 2.., .. } => "fault: slow disk",
            Fault::StallLink { .. } => "fault: link stall",
            Fault::SlowSync { ms: 1.., .. } => "fault: slow sync",
            Fault::SyncError { .. } => "fault: sync error",
            Fault::Full { full: true, .. } => "fault: full",
            Fault::Busy { permille: 1.., .. } => "fault: busy",
            Fault::ReadErrors { permille: 1.., .. } => "fault: read error",
            Fault::Freeze { .. } => "fault: freeze",
            Fault::ClockJump { .. } => "fault: clock jump",
            Fault::Pause { .. } => "fault: pause",
            Fault::Slew { ppm: ..=-1 | 1.., .. } => "fault: clock slewed",
            Fault::Rot { .. } | Fault::RotAgain { .. } => "fault: rot",
            Fault::SilentLoss { .. } => "fault: silent loss",
            Fault::Lies { lies: true, .. } => "fault: lie",
            Fault::Stall { stalled: true, .. } => "fault: stall",
            Fault::ReadOnly { read_only: true, .. } => "fault: read-only",
            Fault::Destroy { .. } => "fault: destroyed",
            Fault::Order { order: AdminCommand::Commit | AdminCommand::Force, .. } => admin::CHANGED,
            _ => return None,
        })
    }
}

/// Generates the faults of a run, sorted by time.
pub fn draw(seed: u64, options: &RunOptions) -> Vec<TimedFault> {
    let mut plan = Plan {
        rng: Rng::stream(seed, "nemesis", 0),
        hosts: options.machines(),
        lossy_host: lossy_host(seed, options),
        faults: Vec::new(),
    };
    let mut at_ms = BEGIN_MS + plan.rng.below(400);
    let mut spent = BTreeSet::new();
    while at_ms < options.length_ms {
        let class = plan.rng.pick(&options.classes);
        let is_once = matches!(class, FaultClass::Wipe | FaultClass::SilentLoss | FaultClass::Lies);
        if !is_once || spent.insert(class) {
            plan.episode(class, at_ms);
        }
        at_ms += plan.rng.between(150, 1_200);
    }
    let rng = &mut Rng::stream(seed, "clocks", 0);
    if rng.chance(CLOCKS_PERMILLE) {
        plan.clocks(rng, options.length_ms);
    }
    plan.faults.extend(admin::draw(seed, options));
    plan.faults.sort_by_key(|timed| timed.at_ms);
    plan.faults
}

/// Returns the only host whose disk loses or damages anything among the faults of [`draw`].
pub fn lossy_host(seed: u64, options: &RunOptions) -> usize {
    Rng::stream(seed, "loser", 0).index(options.machines())
}

struct Plan {
    rng: Rng,
    hosts: usize,
    /// The only host whose disk may lose or damage anything.
    lossy_host: usize,
    faults: Vec<TimedFault>,
}

impl Plan {
    fn episode(&mut self, class: FaultClass, at: u64) {
        let host = self.rng.index(self.hosts);
        match class {
            FaultClass::Crash if self.rng.chance(200) => self.add(at, Fault::Drain { host }),
            FaultClass::Crash => {
                let off = self.rng.chance(400);
                self.add(at, if off { Fault::PowerOff { host } } else { Fault::Crash { host } });
                let down = self.rng.between(20, 1_200);
                self.add(at + down, Fault::Start { host });
            }
            FaultClass::PowerLoss => {
                self.add(at, Fault::PowerLoss);
                for host in 0..self.hosts {
                    let down = self.rng.between(10, 500);
                    self.add(at + down, Fault::Start { host });
                }
            }
            FaultClass::Cut => self.cut(at),
            FaultClass::Weather => self.network_fault(at),
            FaultClass::Slow => {
                let lasts = self.rng.between(200, 1_500);
                let factor = self.rng.pick(&[5, 30, 100]);
                if self.rng.chance(500) {
                    self.add(at, Fault::SlowNode { host, factor });
                    self.add(at + lasts, Fault::SlowNode { host, factor: 1 });
                } else {
                    self.add(at, Fault::SlowDisk { host, factor });
                    self.add(at + lasts, Fault::SlowDisk { host, factor: 1 });
                }
            }
            FaultClass::DiskFault => self.disk_fault(at, host),
            FaultClass::ReadError => {
                let permille = self.rng.pick(&[50, 300, 1000]);
                let lasts = self.rng.between(100, 1_000);
                self.add(at, Fault::ReadErrors { host, permille });
                self.add(at + lasts, Fault::ReadErrors { host, permille: 0 });
            }
            FaultClass::Wipe => {
                let host = self.lossy_host;
                self.add(at, Fault::Wipe { host });
                let down = self.rng.between(20, 800);
                self.add(at + down, Fault::Start { host });
            }
            FaultClass::Freeze => {
                let lasts = self.rng.between(600, 2_500);
                self.add(at, Fault::Freeze { host });
                self.add(at + lasts, Fault::Thaw { host });
            }
            FaultClass::ClockJump => {
                let by_ms = self.rng.between(0, 1_200_000) as i64 - 600_000;
                self.add(at, Fault::ClockJump { host, by_ms });
            }
            FaultClass::Rot => (0..self.rng.between(1, 4)).for_each(|_| {
                let later = self.rng.below(1_000);
                self.add(at + later, Fault::Rot { host: self.lossy_host });
            }),
            FaultClass::SilentLoss => self.add(at, Fault::SilentLoss { host: self.lossy_host }),
            FaultClass::Lies => {
                let host = self.lossy_host;
                self.add(at, Fault::Lies { host, lies: true });
                let off_at = at + self.rng.between(100, 1_000);
                self.add(off_at, Fault::PowerOff { host });
                self.add(off_at + 1, Fault::Lies { host, lies: false });
                let down = self.rng.between(20, 800);
                self.add(off_at + down, Fault::Start { host });
            }
            FaultClass::Stall if self.rng.chance(300) => {
                let lasts = self.rng.between(50, 1_500);
                self.add(at, Fault::ReadOnly { host, read_only: true });
                self.add(at + lasts, Fault::ReadOnly { host, read_only: false });
            }
            FaultClass::Stall => {
                let lasts = self.rng.pick(&[300, 1_000, 1_000, 3_000, 6_000]);
                self.add(at, Fault::Stall { host, stalled: true });
                self.add(at + lasts, Fault::Stall { host, stalled: false });
            }
        }
    }

    /// Adds clock faults for one host: its clock is wrong by days, is paused, or is slewed.
    fn clocks(&mut self, rng: &mut Rng, length_ms: u64) {
        let host = rng.index(self.hosts);
        if rng.chance(600) {
            let days = rng.between(1, 40) as i64 * if rng.chance(500) { DAY_MS } else { -DAY_MS };
            self.add(BEGIN_MS, Fault::ClockJump { host, by_ms: days });
            let corrected_at = rng.between(BEGIN_MS, length_ms);
            self.add(corrected_at, Fault::ClockJump { host, by_ms: -days });
        }
        // Wait until the nodes have measured their peers' clocks. Before that, a node cannot correct its own.
        let mut at = BEGIN_MS + MEASURED_MS;
        while at < length_ms {
            let lasts = rng.between(600, 4_000);
            if rng.chance(500) {
                self.add(at, Fault::Pause { host });
                self.add(at + lasts, Fault::Thaw { host });
            } else {
                let ppm = rng.between(0, 2 * SLEW_PPM_MAX) as i64 - SLEW_PPM_MAX as i64;
                self.add(at, Fault::Slew { host, ppm });
                self.add(at + lasts, Fault::Slew { host, ppm: 0 });
            }
            at += lasts + rng.between(100, 1_500);
        }
    }

    /// Partitions off one link, one host or half of the cluster, in one direction or both.
    fn cut(&mut self, at: u64) {
        let lasts = self.rng.between(200, 2_000);
        let shape = self.rng.below(3);
        let one_way = self.rng.chance(400);
        let side: Vec<bool> = match shape {
            0 => {
                let isolated = self.rng.index(self.hosts);
                (0..self.hosts).map(|host| host == isolated).collect()
            }
            _ => (0..self.hosts).map(|_| self.rng.chance(500)).collect(),
        };
        let (a, b) = (self.rng.index(self.hosts), self.rng.index(self.hosts));
        for from in 0..self.hosts {
            for to in 0..self.hosts {
                let apart = if shape == 2 {
                    (from, to) == (a, b) || (!one_way && (from, to) == (b, a))
                } else {
                    side[from] != side[to] && (!one_way || side[from])
                };
                if apart && from != to {
                    self.add(at, Fault::Cut { from, to });
                    self.add(at + lasts, Fault::Mend { from, to });
                }
            }
        }
    }

    fn network_fault(&mut self, at: u64) {
        let lasts = self.rng.between(300, 2_000);
        match self.rng.below(4) {
            0 => {
                let permille = self.rng.pick(&[10, 50, 150]);
                self.add(at, Fault::Loss { permille });
                self.add(at + lasts, Fault::Loss { permille: 0 });
            }
            1 => {
                let permille = self.rng.pick(&[100, 500]);
                self.add(at, Fault::Duplicate { permille });
                self.add(at + lasts, Fault::Duplicate { permille: 0 });
            }
            2 => {
                let permille = self.rng.pick(&[20, 150]);
                self.add(at, Fault::Refuse { permille });
                self.add(at + lasts, Fault::Refuse { permille: 0 });
            }
            _ => {
                let by = self.rng.pick(&[3, 20, 80]);
                self.add(at, Fault::Slower { by });
                self.add(at + lasts, Fault::Slower { by: 0 });
            }
        }
    }

    fn disk_fault(&mut self, at: u64, host: usize) {
        let lasts = self.rng.between(50, 800);
        match self.rng.below(3) {
            0 => self.add(at, Fault::SyncError { host }),
            1 => {
                let lasts = lasts * self.rng.pick(&[1, 1, 4]);
                self.add(at, Fault::Full { host, full: true });
                self.add(at + lasts, Fault::Full { host, full: false });
            }
            _ => {
                let permille = self.rng.pick(&[20, 300]);
                self.add(at, Fault::Busy { host, permille });
                self.add(at + lasts, Fault::Busy { host, permille: 0 });
            }
        }
    }

    fn add(&mut self, at_ms: u64, fault: Fault) {
        self.faults.push(TimedFault { at_ms, fault });
    }
}

/// In how many runs per thousand one host's clocks are off by days, slewed or paused.
const CLOCKS_PERMILLE: u32 = 100;
/// The time that nodes need to measure their peers' clocks after connecting.
const MEASURED_MS: u64 = 1_500;
const DAY_MS: i64 = 24 * 3600 * 1000;
/// The fastest slew: one twelfth, the default rate of time services.
const SLEW_PPM_MAX: u64 = 83_333;

/// The first faults and client steps begin after this time, when the nodes are connected and know the bucket settings.
pub const BEGIN_MS: u64 = 500;

#[cfg(test)]
mod tests {
    use super::*;

    fn loser_of(fault: Fault) -> Option<usize> {
        match fault {
            Fault::Wipe { host }
            | Fault::Rot { host }
            | Fault::SilentLoss { host }
            | Fault::Lies { host, .. } => Some(host),
            _ => None,
        }
    }

    #[test]
    fn a_plan_empties_at_most_one_directory_and_is_in_order() {
        for seed in 0..300 {
            let options = RunOptions::draw(seed);
            let plan = draw(seed, &options);
            assert!(plan.windows(2).all(|pair| pair[0].at_ms <= pair[1].at_ms));
            let wiped = plan.iter().filter(|timed| matches!(timed.fault, Fault::Wipe { .. })).count();
            assert!(wiped <= 1, "seed {seed}");
            assert!(
                wiped == 0 || (options.n > 1 && options.w != 1),
                "seed {seed}: a single copy would be lost"
            );
            let losers: BTreeSet<usize> = plan.iter().filter_map(|timed| loser_of(timed.fault)).collect();
            assert!(losers.len() <= 1, "seed {seed}: {losers:?} would lose more than one copy");
            assert!(losers.is_empty() || (options.n > 1 && options.w != 1), "seed {seed}");
        }
    }
}
