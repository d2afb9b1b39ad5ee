//! The network between hosts. It decides what happens to each frame, and which connections each host believes to be
//! open.
//!
//! It is worse than TCP: frames of one connection are lost, duplicated and reordered, and a partitioned link gives no error. Each side has
//! its own *view* of a connection, and after a network partition or a crash the two views may differ for seconds. Three properties of real
//! connections hold: each connection has a new number, a receiver gets nothing from a connection that it has closed, and a new connection
//! ends the old one.
//!
//! This module only decides what happens and when; [`crate::world`] applies it.

use crate::world::rng::Rng;
use serde::{Deserialize, Serialize};

/// The usual latencies of the network in one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetProfile {
    /// The shortest latency of a frame, in microseconds.
    pub base_us: u64,
    /// The mean of the random latency on top of that, in microseconds.
    pub jitter_us: u64,
    /// How many frames per thousand are stragglers, late by up to `STRAGGLER_US`.
    pub straggler_permille: u32,
    /// Whether the peers of a killed process receive all its frames before they see the connection close, as over TCP. Likewise, a
    /// host without power then resets no connection.
    #[serde(default)]
    pub closes_in_order: bool,
}

impl NetProfile {
    /// Returns the maximum latency of a frame that is not a straggler, in microseconds.
    pub fn latency_max_us(&self) -> u64 {
        self.base_us + 4 * self.jitter_us.max(1)
    }
}

/// The faults of the whole network that are in effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetFaults {
    /// How many frames per thousand are lost.
    pub loss_permille: u32,
    /// How many frames per thousand arrive twice.
    pub duplicate_permille: u32,
    /// How many frames per thousand are delayed.
    pub delayed_permille: u32,
    /// The longest delay, in milliseconds.
    pub delay_max_ms: u64,
    /// How many frames per thousand find the sender's queue full.
    pub refused_permille: u32,
    /// The latency added to every frame, as a multiple of the usual one.
    pub slower_by: u32,
}

/// How often each kind of fault took effect, by the names of [`crate::workload::nemesis::Fault::kind`].
pub type FaultCounts = std::collections::BTreeMap<&'static str, u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flight {
    /// The host that sent the frame.
    pub from: usize,
    /// The host that gets the frame.
    pub to: usize,
    pub connection: u64,
}

/// An event that the network schedules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetEvent {
    /// `host` notices that its connection to `peer` has ended.
    Notice {
        host: usize,
        /// The other end of the connection.
        peer: usize,
        number: u64,
    },
    /// Two hosts try to connect.
    Dial(usize, usize),
}

/// A change of a connection, which a host learns of at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkChange {
    /// `host` has a connection to `peer`.
    Up(usize, usize),
    /// `host` has no connection to `peer` any more.
    Down(usize, usize),
    /// `peer` refused the connection because `host` was removed from the ring.
    Refused(usize, usize),
}

/// What the world must do after a decision of the network.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consequences {
    /// The changes to report to hosts, in order.
    pub changes: Vec<LinkChange>,
    /// The events to schedule, each with its delay in nanoseconds.
    pub later: Vec<(u64, NetEvent)>,
}

/// The state of the network.
pub struct Net {
    rng: Rng,
    profile: NetProfile,
    faults: NetFaults,
    hosts: usize,
    /// Host h is in region h modulo this number.
    pub regions: usize,
    pairs: Vec<Pair>,
    cut: Vec<bool>,
    /// For each pair of hosts, whether the first refuses connections with the second.
    shut: Vec<bool>,
    slow: Vec<u32>,
    /// The hosts that answer no frame, not even with a reset.
    silent: Vec<bool>,
    /// For each sender and receiver, the true time until which frames are held up.
    stalled_until: Vec<u64>,
    connections: u64,
    /// How often each kind of fault took effect.
    pub fault_counts: FaultCounts,
}

#[derive(Clone, Copy, Default)]
struct Pair {
    number: u64,
    /// Whether each side believes that the connection is open: first the host with the lower number, then the other.
    believed: [bool; 2],
    dialling: bool,
}

impl Net {
    /// Returns a network without faults and without connections.
    pub fn new(seed: u64, hosts: usize, profile: NetProfile) -> Net {
        Net {
            rng: Rng::stream(seed, "net", 0),
            profile,
            faults: NetFaults::default(),
            hosts,
            regions: 1,
            pairs: vec![Pair::default(); hosts * hosts],
            cut: vec![false; hosts * hosts],
            shut: vec![false; hosts * hosts],
            slow: vec![1; hosts],
            silent: vec![false; hosts],
            stalled_until: vec![0; hosts * hosts],
            connections: 0,
            fault_counts: FaultCounts::new(),
        }
    }

    /// Decides what happens to a frame. Returns its connection, and for each copy the delay in nanoseconds after which
    /// it arrives; `None` if the frame does not leave the sender.
    pub fn send(&mut self, from: usize, to: usize) -> Option<(u64, Vec<u64>)> {
        let pair = self.pairs[self.pair(from, to)];
        let refused = self.rng.chance(self.faults.refused_permille);
        if refused {
            self.count_fault("fault: queue full");
        }
        if from == to || refused || !pair.believed[side(from, to)] {
            return None;
        }
        let mut arrivals = Vec::with_capacity(1);
        if self.is_cut(from, to) {
            self.count_fault("fault: cut");
        } else if self.rng.chance(self.faults.loss_permille) {
            self.count_fault("fault: loss");
        } else {
            arrivals.push(self.delay(from, to));
        }
        if !arrivals.is_empty() && self.rng.chance(self.faults.duplicate_permille) {
            self.count_fault("fault: duplicate");
            let echo = self.rng.pick(&[0, 0, 1, 20]) * 1_000_000;
            arrivals.push(self.delay(from, to) + echo);
        }
        if self.faults.delayed_permille > 0 && self.rng.chance(self.faults.delayed_permille) {
            self.count_fault("fault: held back");
            let extra_delay = self.rng.below(self.faults.delay_max_ms.max(1)) * 1_000_000;
            arrivals.last_mut().into_iter().for_each(|arrival| *arrival += extra_delay);
        }
        Some((pair.number, arrivals))
    }

    /// Returns whether the receiver gets a frame that has arrived. If the receiver has closed the connection, the sender is notified later
    /// that it has ended.
    pub fn arrive(&mut self, flight: Flight) -> (bool, Consequences) {
        let Flight { from, to, connection } = flight;
        let mut consequences = Consequences::default();
        if self.is_cut(from, to) {
            self.count_fault("fault: cut");
            return (false, consequences);
        }
        let pair = self.pairs[self.pair(from, to)];
        let known = pair.number == connection && pair.believed[side(to, from)];
        let refutable = pair.number == connection && pair.believed[side(from, to)];
        if !known && refutable && !self.silent[to] && !self.is_cut(to, from) {
            let delay = self.delay(to, from);
            consequences.later.push((delay, NetEvent::Notice { host: from, peer: to, number: connection }));
        }
        (known, consequences)
    }

    /// Makes `host` notice that its connection to `peer` has ended, unless a newer one is open.
    pub fn notice(&mut self, host: usize, peer: usize, number: u64) -> Consequences {
        let mut consequences = Consequences::default();
        let at = self.pair(host, peer);
        let pair = self.pairs[at];
        if pair.number != number || !pair.believed[side(host, peer)] {
            return consequences;
        }
        self.pairs[at].believed[side(host, peer)] = false;
        consequences.changes.push(LinkChange::Down(host, peer));
        if pair.believed[side(peer, host)] && !self.is_cut(host, peer) {
            let delay = self.delay(host, peer);
            consequences.later.push((delay, NetEvent::Notice { host: peer, peer: host, number }));
        }
        self.redial(host, peer, &mut consequences);
        consequences
    }

    /// Ends the connection that `host` has to `peer`, if any.
    pub fn reset(&mut self, host: usize, peer: usize) -> Consequences {
        self.notice(host, peer, self.pairs[self.pair(host, peer)].number)
    }

    /// Tries to connect two hosts; `able` says whether both are running.
    pub fn dial(&mut self, a: usize, b: usize, able: bool) -> Consequences {
        let mut consequences = Consequences::default();
        let at = self.pair(a, b);
        self.pairs[at].dialling = false;
        let pair = self.pairs[at];
        if pair.believed == [true, true] {
            return consequences;
        }
        if self.is_shut(a, b) {
            let hears = |&(host, peer): &(usize, usize)| self.shut[peer * self.hosts + host];
            let refused = [(a, b), (b, a)].into_iter().filter(hears);
            consequences.changes.extend(refused.map(|(host, peer)| LinkChange::Refused(host, peer)));
            return consequences;
        }
        let is_cut = self.is_cut(a, b) || self.is_cut(b, a);
        if is_cut {
            self.count_fault("fault: cut");
        }
        if !able || is_cut {
            self.redial(a, b, &mut consequences);
            return consequences;
        }
        for (host, peer) in [(a, b), (b, a)] {
            if pair.believed[side(host, peer)] {
                consequences.changes.push(LinkChange::Down(host, peer));
            }
        }
        self.connections += 1;
        self.pairs[at] = Pair { number: self.connections, believed: [true, true], dialling: false };
        consequences.changes.extend([LinkChange::Up(a, b), LinkChange::Up(b, a)]);
        consequences
    }

    /// Ends an attempt to connect because one of the hosts is down. That host connects when it starts.
    pub fn hang_up(&mut self, a: usize, b: usize) {
        let at = self.pair(a, b);
        self.pairs[at].dialling = false;
    }

    /// Makes a host refuse connections with these peers, and with no others.
    pub fn shut_out(&mut self, host: usize, others: &[usize]) -> Consequences {
        let mut consequences = Consequences::default();
        for peer in (0..self.hosts).filter(|&peer| peer != host) {
            let shuts = others.contains(&peer);
            let before = std::mem::replace(&mut self.shut[host * self.hosts + peer], shuts);
            let at = self.pair(host, peer);
            if shuts && self.pairs[at].believed[side(host, peer)] {
                let number = self.pairs[at].number;
                let noticed = self.notice(host, peer, number);
                consequences.changes.extend(noticed.changes);
                consequences.later.extend(noticed.later);
            } else if before && !shuts {
                self.redial(host, peer, &mut consequences);
            }
        }
        consequences
    }

    fn is_shut(&self, a: usize, b: usize) -> bool {
        self.shut[a * self.hosts + b] || self.shut[b * self.hosts + a]
    }

    /// Makes a host that has just started connect to every other host.
    pub fn started(&mut self, host: usize) -> Consequences {
        let mut consequences = Consequences::default();
        self.silent[host] = false;
        // Reset the host's refusals, because a restarted process has yet to learn which peers it must refuse.
        for peer in 0..self.hosts {
            self.shut[host * self.hosts + peer] = false;
        }
        for peer in (0..self.hosts).filter(|&peer| peer != host) {
            self.redial(host, peer, &mut consequences);
        }
        consequences
    }

    /// Ends the connections of a host that stopped. If its operating system still runs, it resets them; if the power
    /// failed, peers notice only that the host is silent.
    pub fn stopped(&mut self, host: usize, silently: bool) -> Consequences {
        self.silent[host] = silently && self.profile.closes_in_order;
        let mut consequences = Consequences::default();
        for peer in (0..self.hosts).filter(|&peer| peer != host) {
            let at = self.pair(host, peer);
            self.pairs[at].believed[side(host, peer)] = false;
            let Pair { number, believed, .. } = self.pairs[at];
            if believed[side(peer, host)] {
                let heard = !silently && !self.is_cut(host, peer);
                let mut delay = if heard { self.delay(host, peer) } else { self.silence() };
                if self.profile.closes_in_order {
                    delay = delay.max(self.profile.latency_max_us() * 1000 + 1);
                }
                consequences.later.push((delay, NetEvent::Notice { host: peer, peer: host, number }));
            }
        }
        consequences
    }

    /// Drops all frames from one host to another until [`Net::mend`]. Each of the two hosts may or may not notice that the connection is
    /// dead.
    pub fn cut(&mut self, from: usize, to: usize) -> Consequences {
        let mut consequences = Consequences::default();
        if from == to || std::mem::replace(&mut self.cut[from * self.hosts + to], true) {
            return consequences;
        }
        let number = self.pairs[self.pair(from, to)].number;
        for (host, peer) in [(from, to), (to, from)] {
            if self.rng.chance(500) {
                let delay = self.silence();
                consequences.later.push((delay, NetEvent::Notice { host, peer, number }));
            }
        }
        consequences
    }

    /// Holds up the frames from one host to another until a true time, as TCP does while it retransmits. They then arrive in order.
    pub fn stall(&mut self, from: usize, to: usize, until: u64) {
        let stalled_until = &mut self.stalled_until[from * self.hosts + to];
        *stalled_until = until.max(*stalled_until);
    }

    /// Returns for how many nanoseconds a stall holds up a frame that is sent now.
    pub fn remaining_stall(&mut self, from: usize, to: usize, now: u64) -> u64 {
        let remaining = self.stalled_until[from * self.hosts + to].saturating_sub(now);
        if remaining > 0 {
            self.count_fault("fault: link stall");
        }
        remaining
    }

    /// Returns the number of the connection between two hosts, if both believe that it is open.
    pub fn connection(&self, a: usize, b: usize) -> Option<u64> {
        let pair = self.pairs[self.pair(a, b)];
        (pair.believed == [true, true]).then_some(pair.number)
    }

    /// Ends the network partition of one link.
    pub fn mend(&mut self, from: usize, to: usize) {
        self.cut[from * self.hosts + to] = false;
    }

    /// Ends every network partition, and all other network faults.
    pub fn mend_all(&mut self) {
        self.cut.fill(false);
        self.slow.fill(1);
        self.faults = NetFaults::default();
    }

    /// Stops generating stragglers.
    pub fn end_stragglers(&mut self) {
        self.profile.straggler_permille = 0;
    }

    /// Changes the faults of the whole network.
    pub fn set_faults(&mut self, change: impl FnOnce(&mut NetFaults)) {
        change(&mut self.faults);
    }

    pub fn faults(&self) -> NetFaults {
        self.faults
    }

    /// Makes frames from and to a host take `factor` times as long.
    pub fn set_slow(&mut self, host: usize, factor: u32) {
        self.slow[host] = factor.max(1);
    }

    /// Returns a random latency from one host to another, in nanoseconds.
    pub fn delay(&mut self, from: usize, to: usize) -> u64 {
        let mut us = self.profile.base_us + self.rng.spread(self.profile.jitter_us.max(1));
        if self.rng.chance(self.profile.straggler_permille) {
            us += self.rng.below(STRAGGLER_US);
        }
        let slow = self.slow[from].max(self.slow[to]);
        if slow > 1 {
            self.count_fault("fault: slow node");
        }
        if self.faults.slower_by > 0 {
            self.count_fault("fault: slow network");
        }
        let between_regions = if self.is_same_region(from, to) { 0 } else { BETWEEN_REGIONS_NS };
        between_regions + us * 1000 * u64::from(slow) * u64::from(1 + self.faults.slower_by)
    }

    pub fn is_same_region(&self, one: usize, other: usize) -> bool {
        one % self.regions == other % self.regions
    }

    fn count_fault(&mut self, kind: &'static str) {
        *self.fault_counts.entry(kind).or_default() += 1;
    }

    fn redial(&mut self, a: usize, b: usize, consequences: &mut Consequences) {
        let at = self.pair(a, b);
        if !std::mem::replace(&mut self.pairs[at].dialling, true) {
            let delay = self.rng.between(5_000_000, 150_000_000);
            consequences.later.push((delay, NetEvent::Dial(a, b)));
        }
    }

    /// Whether frames pass between two hosts in both directions.
    pub fn is_open(&self, a: usize, b: usize) -> bool {
        !self.is_cut(a, b) && !self.is_cut(b, a)
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut[from * self.hosts + to]
    }

    fn pair(&self, a: usize, b: usize) -> usize {
        a.min(b) * self.hosts + a.max(b)
    }

    /// Returns a random time that a host waits for a silent peer before it closes the connection, in nanoseconds.
    fn silence(&mut self) -> u64 {
        self.rng.between(200_000_000, 4_000_000_000)
    }
}

/// The latency that a frame between two regions has on top of the usual one, in nanoseconds.
const BETWEEN_REGIONS_NS: u64 = 50_000_000;

/// Returns the index of `host` in the two views of a pair: 0 for the lower number.
fn side(host: usize, peer: usize) -> usize {
    usize::from(host > peer)
}

/// The maximum delay of a straggler, in microseconds. It is longer than most deadlines.
const STRAGGLER_US: u64 = 700_000;

#[cfg(test)]
mod tests;
