//! Chooses the homes of each partition in the first layout: the paper's clockwise walk (4.3), bounded so that no
//! member carries more than its share (6.2, strategy 3).
//!
//! Invariant: every partition gets N distinct members in at least min(N, zones) zones, and every member's slot count is less than one away
//! from its fair share. A member's fair share is proportional to its weight, within two limits: a member holds at most one copy of a
//! partition, and so does a zone if there are enough zones.
//!
//! This module works in two steps. First it rounds each member's share to an integer number of slots. Then it fills the partitions in
//! order, each by the clockwise walk. The walk skips a member only if choosing it would make the remaining slots impossible to fill.
//!
//! To decide that, it is enough to check the bounds per member, per zone and in total. These bounds are nested (members within zones, zones
//! within the total). Slot counts that satisfy nested bounds summed over Q partitions can always be split into Q partitions that each
//! satisfy them.

use super::Member;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Returns `n` indices into `members` per partition, homes in order. `members` has at least `n` entries of weight 1
/// or more, in order of id; `n` and `partitions` are at least 1.
pub(super) fn place(members: &[Member], n: usize, partitions: usize) -> Vec<u16> {
    let zone_of = zone_numbers(members);
    let zones = members_by_zone(&zone_of);
    let first = weighted_round_robin(members, partitions);
    let mut left = shares(members, &zone_of, n, partitions);
    let mut slots = Vec::with_capacity(n * partitions);
    for partition in 0..partitions {
        let clockwise = (0..partitions).map(|step| first[(partition + step) % partitions]);
        let candidates = clockwise.chain(0..members.len());
        let homes = choose(&zone_of, &zones, &left, partitions - partition, n, candidates);
        assert_eq!(homes.len(), n, "shares that nest always split into partitions that do");
        for &home in &homes {
            left[home] -= 1;
        }
        slots.extend(homes.into_iter().map(|home| home as u16));
    }
    slots
}

/// Returns the homes of one partition: the first `n` candidates that still allow the remaining partitions to be filled. `left` says how
/// many slots each member still has to fill, in this partition and the `rest - 1` partitions after it.
fn choose(
    zone_of: &[usize],
    zones: &[Vec<usize>],
    left: &[usize],
    rest: usize,
    n: usize,
    candidates: impl Iterator<Item = usize>,
) -> Vec<usize> {
    let mut homes = Vec::with_capacity(n);
    let mut zones = Zone::all(zones, left, rest, n);
    for member in candidates {
        if homes.len() == n {
            break;
        }
        if left[member] == 0 || homes.contains(&member) {
            continue;
        }
        let (zone, before) = (zone_of[member], zones[zone_of[member]]);
        zones[zone].taken += 1;
        zones[zone].urgent -= usize::from(left[member] == rest);
        if zones[zone].required() <= zones[zone].most && zones.iter().map(Zone::required).sum::<usize>() <= n
        {
            homes.push(member);
        } else {
            zones[zone] = before;
        }
    }
    homes
}

/// One zone's number of homes in the partition being filled, and the bounds on that number.
#[derive(Clone, Copy)]
struct Zone {
    taken: usize,
    /// How many of the zone's members must still become homes of this partition, because they need a slot in every remaining partition.
    urgent: usize,
    /// The fewest and the most homes that the zone may have.
    least: usize,
    most: usize,
}

impl Zone {
    fn all(zones: &[Vec<usize>], left: &[usize], rest: usize, n: usize) -> Vec<Zone> {
        let in_every_zone = zones.len() < n;
        let bounds = |zone: &Vec<usize>| {
            let total: usize = zone.iter().map(|&m| left[m]).sum();
            let urgent = zone.iter().filter(|&&m| left[m] == rest).count();
            let least = usize::from(in_every_zone || total == rest);
            let most = if in_every_zone { total + 1 - rest } else { 1 };
            Zone { taken: 0, urgent, least, most }
        };
        zones.iter().map(bounds).collect()
    }

    fn required(&self) -> usize {
        (self.taken + self.urgent).max(self.least)
    }
}

/// Returns the zone of each member, as a number.
pub(super) fn zone_numbers(members: &[Member]) -> Vec<usize> {
    let mut names: BTreeMap<&str, usize> = members.iter().map(|m| (m.zone.as_str(), 0)).collect();
    for (number, zone) in names.values_mut().enumerate() {
        *zone = number;
    }
    members.iter().map(|m| names[m.zone.as_str()]).collect()
}

/// Returns the member with which the walk of each partition begins. Each member occurs in proportion to its weight,
/// spread over the ring as evenly as possible, beginning in order of id.
fn weighted_round_robin(members: &[Member], count: usize) -> Vec<usize> {
    let total: i64 = members.iter().map(|m| i64::from(m.weight)).sum();
    let mut credit: Vec<i64> = alloc::vec![0; members.len()];
    (0..count)
        .map(|_| {
            for (c, m) in credit.iter_mut().zip(members) {
                *c += i64::from(m.weight);
            }
            let next = (0..members.len()).max_by_key(|&m| (credit[m], core::cmp::Reverse(m))).unwrap_or(0);
            credit[next] -= total;
            next
        })
        .collect()
}

/// Returns how many slots each member fills: its fair share, rounded up or down so that the members of a zone together
/// fill as many slots as the zone gets.
fn shares(members: &[Member], zone_of: &[usize], n: usize, partitions: usize) -> Vec<usize> {
    let zones = members_by_zone(zone_of);
    let fair = fair_shares(members, zone_of, n, partitions);
    let zone_fair: Vec<Fixed> = zones.iter().map(|ms| ms.iter().map(|&m| fair[m]).sum()).collect();
    let mut slots = alloc::vec![0; members.len()];
    for (ms, total) in zones.iter().zip(round(&zone_fair, n * partitions)) {
        let fair: Vec<Fixed> = ms.iter().map(|&m| fair[m]).collect();
        for (&m, share) in ms.iter().zip(round(&fair, total)) {
            slots[m] = share;
        }
    }
    slots
}

/// Returns each member's fair share: in proportion to its weight, as far as distinct members and zones allow.
pub(super) fn fair_shares(members: &[Member], zone_of: &[usize], n: usize, partitions: usize) -> Vec<Fixed> {
    let weights: Vec<u64> = members.iter().map(|m| u64::from(m.weight)).collect();
    let zones = members_by_zone(zone_of);
    if zones.len() < n {
        fair_in_every_zone(&weights, &zones, n, partitions)
    } else {
        fair_in_distinct_zones(&weights, &zones, n, partitions)
    }
}

/// Returns a share's floor and ceiling. They are equal if the share is an integer, apart from rounding errors.
pub(super) fn integer_bounds(share: Fixed) -> (usize, usize) {
    (
        ((share + ROUNDING) >> FRACTION_BITS) as usize,
        ((share + fixed(1) - 1 - ROUNDING) >> FRACTION_BITS) as usize,
    )
}

pub(super) fn members_by_zone(zone_of: &[usize]) -> Vec<Vec<usize>> {
    let mut zones: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (member, &zone) in zone_of.iter().enumerate() {
        zones.entry(zone).or_default().push(member);
    }
    zones.into_values().collect()
}

/// Returns the fair shares if there are enough zones: each takes at most one copy of a partition, and divides its
/// copies among its members by weight.
fn fair_in_distinct_zones(weights: &[u64], zones: &[Vec<usize>], n: usize, q: usize) -> Vec<Fixed> {
    let zone_weights: Vec<u64> = zones.iter().map(|ms| ms.iter().map(|&m| weights[m]).sum()).collect();
    let mut fair = alloc::vec![0; weights.len()];
    for ((ms, zone_fair), of_zone) in zones.iter().zip(fill(&zone_weights, q, n * q)).zip(zone_weights) {
        for &m in ms {
            fair[m] = portion(zone_fair, weights[m], of_zone);
        }
    }
    fair
}

/// Returns the fair shares if there are fewer zones than copies: every partition has a copy in each zone, and at most one on each member. A
/// zone gets one copy of each partition even if its weight entitles it to less; the other zones share the rest.
fn fair_in_every_zone(weights: &[u64], zones: &[Vec<usize>], n: usize, q: usize) -> Vec<Fixed> {
    let mut fair = alloc::vec![0; weights.len()];
    let mut rest: Vec<&Vec<usize>> = zones.iter().collect();
    loop {
        let members: Vec<usize> = rest.iter().copied().flatten().copied().collect();
        let member_weights: Vec<u64> = members.iter().map(|&m| weights[m]).collect();
        let copies = n - (zones.len() - rest.len());
        for (&m, share) in members.iter().zip(fill(&member_weights, q, copies * q)) {
            fair[m] = share;
        }
        let underfilled = rest.iter().position(|ms| ms.iter().map(|&m| fair[m]).sum::<Fixed>() < fixed(q));
        let Some(underfilled) = underfilled else { return fair };
        let zone = rest.remove(underfilled);
        let zone_weight = zone.iter().map(|&m| weights[m]).sum();
        for &m in zone {
            fair[m] = portion(fixed(q), weights[m], zone_weight);
        }
    }
}

/// Divides `total` by weight, with no share above `cap`. The excess goes to the others, by weight.
fn fill(weights: &[u64], cap: usize, total: usize) -> Vec<Fixed> {
    let mut full = alloc::vec![false; weights.len()];
    loop {
        let rest = fixed(total.saturating_sub(cap * full.iter().filter(|&&full| full).count()));
        let weight: u64 = weights.iter().zip(&full).filter(|&(_, full)| !full).map(|(w, _)| w).sum();
        let fair: Vec<Fixed> = weights
            .iter()
            .zip(&full)
            .map(|(&w, &full)| if full { fixed(cap) } else { portion(rest, w, weight) })
            .collect();
        if fair.iter().all(|&share| share <= fixed(cap)) {
            return fair;
        }
        for (full, share) in full.iter_mut().zip(fair) {
            *full |= share > fixed(cap);
        }
    }
}

/// Returns integers that sum to `total`: each share rounded down, or up where the fraction is greatest.
fn round(fair: &[Fixed], total: usize) -> Vec<usize> {
    let mut rounded: Vec<usize> = fair.iter().map(|share| (share >> FRACTION_BITS) as usize).collect();
    let mut by_fraction: Vec<usize> = (0..fair.len()).collect();
    by_fraction.sort_by_key(|&at| (core::cmp::Reverse(fair[at] & (fixed(1) - 1)), at));
    let missing = total.saturating_sub(rounded.iter().sum());
    for &at in by_fraction.iter().take(missing) {
        rounded[at] += 1;
    }
    rounded
}

/// A fixed-point number of slots, in units of 2^-32: precise to far less than one slot, and the same on every machine.
pub(super) type Fixed = u64;

const FRACTION_BITS: u32 = 32;
/// A share this close to an integer counts as that integer. It is far more than the rounding errors of a plan, and far less than a slot.
const ROUNDING: Fixed = 1 << 12;

pub(super) fn fixed(slots: usize) -> Fixed {
    (slots as u64) << FRACTION_BITS
}

pub(super) fn portion(amount: Fixed, weight: u64, total: u64) -> Fixed {
    (u128::from(amount) * u128::from(weight) / u128::from(total.max(1))) as u64
}
