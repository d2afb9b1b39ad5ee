//! Chooses the future homes of each partition, given its present ones. The homes must be distinct members in as many
//! zones as possible, and every member must get its fair share. Of all such assignments, this module chooses one with
//! the fewest moves.
//!
//! Invariant: every partition gets N distinct members in min(N, zones) zones, every member's slot count is less than one away from its fair
//! share, and no other assignment with these properties moves fewer replicas.
//!
//! The assignment is a min-cost flow (`flow`) from partitions through zones to members, in which one unit of flow is one replica. N units
//! leave each partition, at most one for each member. If there are at least N zones, each zone takes at most one unit of a partition;
//! otherwise each takes at least one. Each member takes its fair share, rounded down or up. A unit costs nothing if its member already has
//! that replica.
//!
//! The network has an edge for every pair of partition and member, which for the largest rings would take hundreds of megabytes. There,
//! each partition gets edges only to a sample of the members, mostly those below their share. The moves are then the fewest that the
//! sample allows; the other properties hold regardless.

use super::flow::Network;
use super::placement::{fair_shares, integer_bounds, members_by_zone, zone_numbers};
use super::{Member, rendezvous};
use crate::limits::{N_MAX, PARTITIONS_MAX};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The present homes of one partition, as indices into the future members.
#[derive(Clone, Default)]
pub(super) struct CurrentHomes {
    /// The homes that remain members.
    pub(super) stay: Vec<u16>,
    /// The new members that an administrator has named as replacements of leaving homes.
    pub(super) replacements: Vec<u16>,
}

/// Returns the `n` future homes of each partition, not yet in order of slots.
pub(super) fn assign(members: &[Member], n: usize, current: &[CurrentHomes]) -> Vec<Vec<u16>> {
    let zone_of = zone_numbers(members);
    let bounds = fair_shares(members, &zone_of, n, current.len()).into_iter().map(integer_bounds).collect();
    let topology = Topology { members, n, zones: members_by_zone(&zone_of), zone_of, bounds };
    let mut sample_size = SAMPLE_SIZE;
    while members.len() * current.len() > ALL_PAIRS_MAX && sample_size < members.len() as u128 {
        match topology.solve(current, &topology.odds(current, sample_size)) {
            Some(wanted) if wanted.iter().all(|homes| topology.spans_zones(homes)) => return wanted,
            _ => sample_size *= 3,
        }
    }
    let everybody = alloc::vec![u64::MAX; members.len()];
    topology.solve(current, &everybody).expect("fair shares always split into partitions")
}

/// Spreads the moves evenly over the partitions, without adding any. A partition that would change more homes than the average swaps with
/// one that would change fewer: the first keeps an old home instead of getting a new member, and the second gets that new member instead of
/// keeping the same old home.
pub(super) fn spread_moves(members: &[Member], n: usize, current: &[CurrentHomes], wanted: &mut [Vec<u16>]) {
    let zone_of = zone_numbers(members);
    let every_zone = zone_of.iter().max().map_or(0, |most| most + 1) < n;
    let fits = |homes: &[u16], out: u16, new: u16| {
        let (from, to) = (zone_of[out as usize], zone_of[new as usize]);
        let others_in = |zone| homes.iter().any(|&home| home != out && zone_of[home as usize] == zone);
        !homes.contains(&new) && (from == to || others_in(if every_zone { from } else { to }) == every_zone)
    };
    let q = wanted.len();
    let mut changes: Vec<usize> = (0..q).map(|p| changed(&current[p], &wanted[p])).collect();
    let fewest = changes.iter().sum::<usize>().div_ceil(q);
    for busy in 0..q {
        while changes[busy] > fewest {
            let returns = || current[busy].stay.iter().copied().filter(|home| !wanted[busy].contains(home));
            let leaves = || {
                let new = |home: &u16| {
                    !current[busy].stay.contains(home) && !current[busy].replacements.contains(home)
                };
                wanted[busy].iter().copied().filter(new)
            };
            let exchange = (1..q)
                .map(|step| (busy + step) % q)
                .filter(|&light| changes[light] < fewest)
                .find_map(|light| {
                    let stays =
                        |home: &u16| current[light].stay.contains(home) && wanted[light].contains(home);
                    let known = |new: &u16| {
                        current[light].stay.contains(new) || current[light].replacements.contains(new)
                    };
                    returns().filter(stays).find_map(|home| {
                        let new = leaves()
                            .filter(|new| !known(new))
                            .find(|&new| fits(&wanted[busy], new, home) && fits(&wanted[light], home, new))?;
                        Some((light, home, new))
                    })
                });
            let Some((light, home, new)) = exchange else { break };
            for (partition, out, into) in [(busy, new, home), (light, home, new)] {
                let place = wanted[partition].iter().position(|&at| at == out);
                wanted[partition][place.expect("it was found there")] = into;
            }
            changes[busy] -= 1;
            changes[light] += 1;
        }
    }
}

/// Returns how many of a partition's future homes do not hold it yet.
fn changed(current: &CurrentHomes, wanted: &[u16]) -> usize {
    wanted.iter().filter(|home| !current.stay.contains(home)).count()
}

/// A member that may become a home of a partition. It becomes one if the flow sends a unit over this edge.
struct Choice {
    member: u16,
    edge: usize,
}

struct Topology<'a> {
    members: &'a [Member],
    n: usize,
    zone_of: Vec<usize>,
    zones: Vec<Vec<usize>>,
    /// For each member, the fewest and the most slots that it may get.
    bounds: Vec<(usize, usize)>,
}

impl Topology<'_> {
    /// Returns each member's odds of being a candidate for a partition, as a fraction of `u64::MAX`. A member's odds grow with its room:
    /// the slots that it may still take.
    fn odds(&self, current: &[CurrentHomes], sample_size: u128) -> Vec<u64> {
        let mut room: Vec<usize> = self.bounds.iter().map(|&(_, most)| most).collect();
        for &home in current.iter().flat_map(|current| &current.stay) {
            room[home as usize] = room[home as usize].saturating_sub(1);
        }
        let (total, all) = (room.iter().sum::<usize>().max(1) as u128, u128::from(u64::MAX));
        let odds = |&own: &usize| sample_size * (all * own as u128 / total + all / room.len() as u128);
        room.iter().map(|own| odds(own).min(all) as u64).collect()
    }

    /// Returns the best assignment to the candidates, or `None` if they do not allow fair shares.
    fn solve(&self, current: &[CurrentHomes], odds: &[u64]) -> Option<Vec<Vec<u16>>> {
        let mut net = Network::new(FIRST_MEMBER + self.members.len());
        let choices: Vec<Vec<Choice>> = current
            .iter()
            .enumerate()
            .map(|(partition, current)| self.partition(&mut net, partition, current, odds))
            .collect();
        let mut minimums = Vec::with_capacity(self.members.len());
        for (node, &(least, most)) in (FIRST_MEMBER..).zip(&self.bounds) {
            minimums.push((net.edge(node, SINK, least, FREE), least));
            net.edge(node, SINK, most - least, UNFAIR);
        }
        let is_fair = net.send(SOURCE, SINK) == self.n * current.len()
            && minimums.into_iter().all(|(edge, least)| net.flow_on(edge) == least);
        let chosen = |choices: Vec<Choice>| {
            choices
                .into_iter()
                .filter(|choice| net.flow_on(choice.edge) > 0)
                .map(|choice| choice.member)
                .collect()
        };
        is_fair.then(|| choices.into_iter().map(chosen).collect())
    }

    /// Whether the homes are in as many zones as possible.
    fn spans_zones(&self, homes: &[u16]) -> bool {
        let zones: BTreeSet<usize> = homes.iter().map(|&home| self.zone_of[home as usize]).collect();
        zones.len() == self.n.min(self.zones.len())
    }

    /// Adds a partition to the flow network. The edges to its present homes come first, and edges of equal cost are ordered by rendezvous
    /// hash. As a result, a joining member takes slots evenly from all other members, and a leaving member's slots are spread evenly over
    /// them (the paper, 4.2).
    fn partition(
        &self,
        net: &mut Network,
        partition: usize,
        current: &CurrentHomes,
        odds: &[u64],
    ) -> Vec<Choice> {
        let at = net.node();
        net.edge(SOURCE, at, self.n, FREE);
        let cost = |member: u16| match () {
            () if current.stay.contains(&member) => FREE,
            () if current.replacements.contains(&member) => MOVE,
            () => MOVE + ELSEWHERE,
        };
        let mut order: Vec<(i64, u64, u16)> = (0..self.members.len() as u16)
            .map(|member| (cost(member), rendezvous(self.members[member as usize].id, partition), member))
            .filter(|&(cost, hash, member)| cost <= MOVE || hash <= odds[member as usize])
            .collect();
        order.sort_unstable();
        let mut gates: Vec<Option<usize>> = alloc::vec![None; self.zones.len()];
        let mut choices = Vec::with_capacity(order.len());
        for (cost, _, member) in order {
            let zone = self.zone_of[member as usize];
            let gate = *gates[zone].get_or_insert_with(|| self.gate(net, at, zone));
            choices.push(Choice { member, edge: net.edge(gate, FIRST_MEMBER + member as usize, 1, cost) });
        }
        choices
    }

    /// Returns the flow network's node through which a partition's units pass on their way to a zone. No extra node is needed if the zone
    /// has only one member or is the cluster's only zone, because the limit of one unit per member is then enough.
    fn gate(&self, net: &mut Network, partition: usize, zone: usize) -> usize {
        if self.zones.len() == 1 || self.zones[zone].len() == 1 {
            return partition;
        }
        let gate = net.node();
        net.edge(partition, gate, 1, FREE);
        if self.zones.len() < self.n {
            net.edge(partition, gate, self.n - 1, UNFAIR);
        }
        gate
    }
}

/// Up to this many pairs of partition and member, every pair gets an edge.
const ALL_PAIRS_MAX: usize = 1 << 20;
/// The first sample gives each partition about this many members with room, and as many others.
const SAMPLE_SIZE: u128 = 12;

const SOURCE: usize = 0;
const SINK: usize = 1;
/// The members' nodes follow the sink, in order.
const FIRST_MEMBER: usize = 2;

const FREE: i64 = 0;
/// The extra cost of moving to a member other than the old home's named replacement.
const ELSEWHERE: i64 = 1;
/// The cost of one move. It exceeds the sum of all `ELSEWHERE` costs, so the number of moves is minimized first.
const MOVE: i64 = 1 << 17;
/// The cost of a unit beyond the minimum that a zone or member must get. It exceeds the cost of all moves together, so every zone and
/// member gets its minimum first.
const UNFAIR: i64 = MOVE << 16;
const _: () = assert!(((N_MAX * PARTITIONS_MAX) as i64) < MOVE / 2);
