//! Injects faults into a simulated cluster, and ends them.

use super::{Cluster, others, store_of};
use crate::workload::admin;
use crate::workload::nemesis::Fault;
use crate::world::executor::Owner;
use crate::world::timer::Sleep;
use crate::world::truth::record_of;
use bytes::Bytes;
use gramme_node::data_state::{DataState, Directory};
use gramme_node::rows::{KIND_DATA, KIND_ELEMENT, KIND_HINT, KIND_HINT_ELEMENT};
use std::collections::{BTreeMap, BTreeSet};

impl Cluster {
    /// Applies a fault, or ends one.
    pub fn inject(&self, fault: Fault) {
        let world = &self.0.world;
        world.note("fault", 0, 0, || format!("{fault:?}"));
        if let Some(kind) = fault.kind().filter(|_| self.takes_effect(fault)) {
            world.log.borrow_mut().count(kind);
        }
        match fault {
            Fault::Crash { host } => self.stop(host, false),
            Fault::LoseUnsent { from, to } => world.lose_unsent(from, to),
            Fault::PowerOff { host } => self.stop(host, true),
            Fault::Drain { host } => self.drain(host),
            Fault::Stop { host } => {
                self.0.hosts.borrow_mut()[host].stays_down = true;
                self.drain(host);
            }
            Fault::Start { host } => self.start(host),
            Fault::StallLink { from, to, ms } => {
                self.net(|net| net.stall(from, to, world.now() + ms * 1_000_000))
            }
            Fault::SlowSync { host, ms } => world.with_disk(host, |disk| disk.condition.sync_delay_ms = ms),
            Fault::PowerLoss => {
                world.log.borrow_mut().count("power lost");
                (0..self.0.options.machines()).for_each(|host| self.stop(host, true));
            }
            Fault::Wipe { host } => self.wipe(host),
            Fault::Destroy { host } => {
                self.stop(host, true);
                self.0.hosts.borrow_mut()[host].destroyed = true;
            }
            Fault::Order { host, order } => {
                let (cluster, in_progress) = (self.clone(), self.0.admin_commands.clone());
                in_progress.set(in_progress.get() + 1);
                world.spawn(Owner::Harness, "order", async move {
                    admin::execute(cluster, host, order).await;
                    in_progress.set(in_progress.get() - 1);
                });
            }
            Fault::Copy { host } => {
                let rows = world.with_disk(host, |disk| disk.rows().clone());
                let machine = &mut self.0.hosts.borrow_mut()[host];
                machine.copy = Some((rows, machine.directory.clone()));
            }
            Fault::Restore { host } => self.restore(host),
            Fault::Cut { from, to } => world.with_net(|net| net.cut(from, to)),
            Fault::Reset { host, peer } => world.with_net(|net| net.reset(host, peer)),
            Fault::Mend { from, to } => self.net(|net| net.mend(from, to)),
            Fault::Loss { permille } => self.net(|net| net.set_faults(|w| w.loss_permille = permille)),
            Fault::Duplicate { permille } => {
                self.net(|net| net.set_faults(|w| w.duplicate_permille = permille))
            }
            Fault::Hold { permille, up_to_ms } => {
                self.net(|net| {
                    net.set_faults(|w| (w.delayed_permille, w.delay_max_ms) = (permille, up_to_ms))
                });
            }
            Fault::Refuse { permille } => self.net(|net| net.set_faults(|w| w.refused_permille = permille)),
            Fault::Slower { by } => self.net(|net| net.set_faults(|w| w.slower_by = by)),
            Fault::SlowNode { host, factor } => self.net(|net| net.set_slow(host, factor)),
            Fault::SlowDisk { host, factor } => {
                world.with_disk(host, |disk| disk.condition.slow = factor.max(1))
            }
            Fault::SyncError { host } => world.with_disk(host, |disk| disk.condition.next_sync_fails = true),
            Fault::Full { host, full } => world.with_disk(host, |disk| disk.fill(full)),
            Fault::Busy { host, permille } => {
                world.with_disk(host, |disk| disk.condition.busy_permille = permille);
            }
            Fault::ReadErrors { host, permille } => {
                world.with_disk(host, |disk| disk.condition.read_errors_permille = permille);
            }
            Fault::Freeze { host } => world.freeze(host),
            Fault::Thaw { host } => world.thaw(host),
            Fault::Pause { host } => world.pause(host),
            Fault::Slew { host, ppm } => world.set_clock(host, |clock| clock.slew(world.now(), ppm)),
            Fault::Rot { host } => self.rot(host, None),
            Fault::RotAgain { host } => self.rot(host, self.0.last_rotten.take()),
            Fault::SilentLoss { host } => {
                if world.with_disk(host, |disk| disk.corrupt(true, is_home_data)).is_some() {
                    world.log.borrow_mut().count("lost in silence");
                    world.log.borrow_mut().count("fault: silent loss");
                }
            }
            Fault::Lies { host, lies } => world.with_disk(host, |disk| disk.condition.lies = lies),
            Fault::Stall { host, stalled } => {
                world.log.borrow_mut().count("disk_stalled");
                world.with_disk(host, |disk| disk.condition.stalled = stalled);
            }
            Fault::ReadOnly { host, read_only } => {
                world.log.borrow_mut().count("disk read-only");
                world.with_disk(host, |disk| disk.condition.read_only = read_only);
            }
            Fault::ClockJump { host, by_ms } => world.set_clock(host, |clock| clock.wall_offset_ms += by_ms),
        }
    }

    /// Whether a fault has any effect: a host that is down cannot crash, for example. Network and disk faults are counted elsewhere, each
    /// time they take effect.
    fn takes_effect(&self, fault: Fault) -> bool {
        let is_up = |host: usize| self.0.world.boot_of(host).is_some();
        match fault {
            Fault::Crash { host }
            | Fault::PowerOff { host }
            | Fault::Drain { host }
            | Fault::Stop { host }
            | Fault::Destroy { host }
            | Fault::Pause { host }
            | Fault::Freeze { host } => is_up(host),
            Fault::PowerLoss => (0..self.0.options.machines()).any(is_up),
            Fault::Restore { host } => self.0.hosts.borrow()[host].copy.is_some(),
            Fault::Wipe { .. } | Fault::ClockJump { .. } | Fault::Slew { .. } => true,
            _ => false,
        }
    }

    /// Ends every fault and starts every host that is down, except for destroyed hosts that were declared lost. Wrong
    /// clocks stay wrong.
    pub fn heal(&self, lost: &BTreeSet<usize>) {
        let world = &self.0.world;
        self.net(|net| net.mend_all());
        for host in 0..self.0.options.machines() {
            if self.is_away(host) {
                // A destroyed host that was not declared lost comes back, as if after a long outage.
                self.0.hosts.borrow_mut()[host].destroyed =
                    lost.contains(&host) && !self.0.options.lost_return;
            }
            world.with_disk(host, |disk| disk.condition = Default::default());
            if world.is_frozen(host) {
                world.thaw(host);
            }
            if self.0.hosts.borrow()[host].draining {
                self.stop(host, false);
            }
            self.start(host);
        }
    }

    /// Shuts a process down gracefully. It finishes its requests, and then the supervisor restarts it.
    fn drain(&self, host: usize) {
        let nodes = self.nodes(host);
        let Some(boot) = self.0.world.boot_of(host) else { return };
        let cluster = self.clone();
        self.0.hosts.borrow_mut()[host].draining = true;
        self.0.world.spawn(Owner::Host { host, boot }, "drain", async move {
            for node in nodes {
                node.drain().await;
            }
            // Wait for delayed frames, because TCP would still deliver what the process wrote before it exited.
            let mut held_ms = 0;
            cluster.net(|net| held_ms = net.faults().delay_max_ms);
            Sleep::span(cluster.0.world.clone(), held_ms * 1_000_000).await;
            cluster.0.world.log.borrow_mut().count("drained");
            cluster.0.hosts.borrow_mut()[host].needs_restart = true;
        });
    }

    /// Damages a random row, or one that belongs to `record`. Only a refill helps against a damaged hint whose key the engine does not name.
    fn rot(&self, host: usize, record: Option<Bytes>) {
        let (world, has_hints) = (&self.0.world, self.0.options.disk.names_damaged_rows);
        let is_eligible = |row: &[u8]| match &record {
            Some(record) => record_of(row) == record,
            None => {
                is_home_data(row) || has_hints && matches!(row.get(2), Some(&(KIND_HINT | KIND_HINT_ELEMENT)))
            }
        };
        let Some(row) = world.with_disk(host, |disk| disk.corrupt(false, is_eligible)) else { return };
        let event = match row[2] {
            KIND_DATA => "rotted",
            KIND_ELEMENT => "element rotted",
            _ => "hint rotted",
        };
        world.log.borrow_mut().count(event);
        world.log.borrow_mut().count("fault: rot");
        world.note("rot", 0, 0, || format!("{row:?}"));
        world.record_truth(|truth, now| truth.record_rot(host, &row, now));
        self.0.last_rotten.replace(Some(record_of(&row)));
    }

    fn wipe(&self, host: usize) {
        self.stop(host, false);
        self.0.world.log.borrow_mut().count("wiped");
        self.0.world.with_disk(host, |disk| disk.wipe());
        self.0.world.record_truth(|truth, now| truth.record_wipe(host, now));
        let machine = &mut self.0.hosts.borrow_mut()[host];
        let store = store_of(host, machine.directories, &self.0.options);
        machine.directories += 1;
        machine.wiped = true;
        let others = others(host, self.first_layout(host));
        machine.directory = Directory::new(store, DataState::Unverified, Vec::new(), BTreeMap::new(), others);
    }

    /// Replaces a host's disk with its last copy, if there is one.
    fn restore(&self, host: usize) {
        let Some((rows, directory)) = self.0.hosts.borrow_mut()[host].copy.take() else { return };
        self.0.hosts.borrow_mut()[host].restored = true;
        self.stop(host, false);
        self.0.world.log.borrow_mut().count("restored");
        self.0.world.with_disk(host, |disk| disk.replace(rows));
        self.0.hosts.borrow_mut()[host].directory = directory;
    }

    pub(super) fn net(&self, change: impl FnOnce(&mut crate::world::net::Net)) {
        self.0.world.with_net(|net| {
            change(net);
            Default::default()
        });
    }
}

fn is_home_data(row: &[u8]) -> bool {
    matches!(row.get(2), Some(&(KIND_DATA | KIND_ELEMENT)))
}
