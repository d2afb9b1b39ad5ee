//! The hosts of a world: how they start, stop, freeze and resume, and their clocks and disks.

use super::{Shard, World, name};
use crate::world::clock::HostClock;
use crate::world::disk::Disk;
use crate::world::executor::Owner;
use crate::world::rng::Rng;
use crate::world::truth::{Component, FOREVER};
use std::collections::VecDeque;

impl World {
    /// Returns how often a host has started, if it is up.
    pub fn boot_of(&self, host: usize) -> Option<u32> {
        let hosts = self.hosts.borrow();
        hosts[host].up.then_some(hosts[host].boot)
    }

    /// Whether the node on a host has reported that its store accepts no more writes.
    pub fn is_broken(&self, host: usize) -> bool {
        self.hosts.borrow()[host].broken
    }

    /// Starts a host and returns how often it has started by now. The driver then spawns the tasks of the host, and
    /// calls [`World::listen`] when they are ready.
    pub fn start(&self, host: usize) -> u32 {
        let boot = {
            let mut hosts = self.hosts.borrow_mut();
            let machine = &mut hosts[host];
            machine.boot += 1;
            (machine.up, machine.frozen, machine.listening, machine.broken) = (true, false, false, false);
            machine.refuses = false;
            machine.clock.start(self.now());
            let (boot, shards) = (machine.boot, self.shards);
            let stream = |shard| ((host as u64) << 48) | ((shard as u64) << 32) | u64::from(boot);
            machine.shards = (0..shards)
                .map(|shard| Shard {
                    inbox: VecDeque::new(),
                    reader: None,
                    rng: Rng::stream(self.seed, "app", stream(shard)),
                })
                .collect();
            boot
        };
        self.note("start", host as u64, boot.into(), || format!("{} starts, boot {boot}", name(host)));
        boot
    }

    /// Lets a host accept connections; it connects to its peers.
    pub fn listen(&self, host: usize) {
        self.hosts.borrow_mut()[host].listening = true;
        self.record_truth(|truth, now| truth.end_outage(Component::Process(host), now));
        self.note("listen", host as u64, 0, || name(host));
        let consequences = self.net.borrow_mut().started(host);
        self.apply_consequences(consequences);
    }

    /// Stops a host without warning. With `silently` the power fails, and peers notice only that the host is silent.
    pub fn crash(&self, host: usize, silently: bool) {
        let (boot, senders, shards) = {
            let mut hosts = self.hosts.borrow_mut();
            let machine = &mut hosts[host];
            if !machine.up {
                return;
            }
            (machine.up, machine.frozen, machine.refuses) = (false, false, !silently);
            machine.parked.clear();
            (machine.boot, machine.disk.crash(silently), std::mem::take(&mut machine.shards))
        };
        self.record_stored(host);
        self.record_truth(|truth, now| truth.add_outage(Component::Process(host), now..FOREVER));
        self.note("crash", host as u64, silently.into(), || format!("{} is gone", name(host)));
        let owner = Owner::Host { host, boot };
        let tasks = self.executor.remove_tasks(|task_owner| task_owner == owner);
        drop((tasks, senders, shards));
        let consequences = self.net.borrow_mut().stopped(host, silently);
        self.apply_consequences(consequences);
    }

    /// Loses the last frames from one host to another, as if they were still in the buffers of a process that dies.
    pub fn lose_unsent(&self, from: usize, to: usize) {
        self.agenda.borrow_mut().drop_last_frames(from, to);
    }

    /// Stops polling the tasks of a host. Messages to it wait.
    pub fn freeze(&self, host: usize) {
        let mut hosts = self.hosts.borrow_mut();
        hosts[host].frozen = hosts[host].up;
        drop(hosts);
        self.record_truth(|truth, now| truth.add_outage(Component::Process(host), now..FOREVER));
        self.note("freeze", host as u64, 0, || name(host));
    }

    /// Freezes a host and stops its clocks as well, as when a virtual machine is paused.
    pub fn pause(&self, host: usize) {
        self.freeze(host);
        let now = self.now();
        if self.is_frozen(host) {
            self.set_clock(host, |clock| clock.paused_at = clock.paused_at.or(Some(now)));
        }
    }

    /// Polls the tasks of a frozen or paused host again.
    pub fn thaw(&self, host: usize) {
        let parked = {
            let mut hosts = self.hosts.borrow_mut();
            hosts[host].frozen = false;
            hosts[host].clock.resume(self.now());
            std::mem::take(&mut hosts[host].parked)
        };
        if self.listens(host) {
            self.record_truth(|truth, now| truth.end_outage(Component::Process(host), now));
        }
        self.note("thaw", host as u64, 0, || name(host));
        parked.into_iter().for_each(|ready| self.executor.put_back(ready));
    }

    /// Whether a host is up and accepts connections.
    pub fn listens(&self, host: usize) -> bool {
        let hosts = self.hosts.borrow();
        hosts[host].up && hosts[host].listening
    }

    pub fn is_frozen(&self, host: usize) -> bool {
        self.hosts.borrow()[host].frozen
    }

    pub fn set_clock(&self, host: usize, change: impl FnOnce(&mut HostClock)) {
        change(&mut self.hosts.borrow_mut()[host].clock);
    }

    /// Calls `work` with the disk of a host.
    pub fn with_disk<T>(&self, host: usize, work: impl FnOnce(&mut Disk) -> T) -> T {
        work(&mut self.hosts.borrow_mut()[host].disk)
    }
}
