//! Bounds the errors of the clocks in a run, for the checkers of the Redis clients, and corrects those that no majority can outvote.

use crate::harness::cluster::Cluster;
use crate::harness::run::Plan;
use crate::harness::simulation::RIGHT_CLOCK_MS;
use crate::workload::nemesis::{Fault, TimedFault};
use gramme_core::limits::CLOCKS_AGREE_MS;

/// Returns how far the clocks of two nodes can differ while clients work, unless a clock is clearly wrong.
pub(super) fn clock_error_us(plan: &Plan) -> Option<u64> {
    let offset_ms = plan.knobs.wall_offset_ms.iter().map(|ms| ms.unsigned_abs()).max().unwrap_or(0);
    // Wall clocks drift ten times as fast as monotonic ones.
    let drift_ppm = 10 * plan.knobs.drift_ppm.iter().map(|ppm| ppm.unsigned_abs()).max().unwrap_or(0);
    let error_us = 2 * (offset_ms * 1000 + drift_ppm * plan.knobs.length_ms / 1000);
    // A node estimates the clocks of its peers from round trips, which faults can make arbitrarily slow.
    let held_ms =
        |timed: &TimedFault| if let Fault::Hold { up_to_ms, .. } = timed.fault { up_to_ms } else { 0 };
    let held_us = 1000 * plan.faults.iter().map(held_ms).max().unwrap_or(0);
    let round_trip_us = 2 * (plan.knobs.net.latency_max_us() + held_us);
    let is_known = offset_ms < 1000
        && plan.knobs.net.straggler_permille == 0
        && plan.has_steady_clocks()
        && plan.knobs.redis.as_ref().is_some_and(|redis| redis.is_healthy);
    is_known.then_some(error_us + round_trip_us)
}

pub(super) fn stamp_skew_us(plan: &Plan) -> u64 {
    match plan.has_one_wrong_clock() {
        true => clock_error_us(plan).unwrap_or(2 * RIGHT_CLOCK_MS * 1000),
        false => u64::MAX,
    }
}

/// Returns how much a lease may be longer or shorter than requested. One wrong clock must not add to that. In an ordinary bucket, that
/// holds only while nodes can reach each other.
pub(super) fn lease_error_us(plan: &Plan) -> Option<u64> {
    let (knobs, redis) = (&plan.knobs, plan.knobs.redis.as_ref()?);
    let is_bounded = |timed: &TimedFault| {
        !matches!(timed.fault, Fault::Pause { .. } | Fault::Slew { .. } | Fault::StallLink { .. })
    };
    let is_known = (redis.is_healthy || redis.strict.is_some())
        && knobs.net.straggler_permille == 0
        && plan.faults.iter().all(is_bounded)
        && plan.has_one_wrong_clock();
    let offsets_ms = knobs.wall_offset_ms.iter().map(|ms| ms.unsigned_abs());
    let offset_us = 1000 * offsets_ms.filter(|&ms| ms <= RIGHT_CLOCK_MS).max().unwrap_or(0);
    let drift_us =
        knobs.drift_ppm.iter().map(|ppm| ppm.unsigned_abs()).max().unwrap_or(0) * knobs.length_ms / 100;
    let delay_us = |timed: &TimedFault| match timed.fault {
        Fault::Hold { up_to_ms, .. } => 1000 * up_to_ms,
        Fault::Slower { by: factor } | Fault::SlowNode { factor, .. } => {
            u64::from(factor) * knobs.net.latency_max_us()
        }
        _ => 0,
    };
    let latency_us = knobs.net.latency_max_us() + plan.faults.iter().map(delay_us).max().unwrap_or(0);
    clock_error_us(plan).or(is_known.then_some(2 * (offset_us + drift_us + latency_us)))
}

/// Corrects the clocks of each region that is left with two members which disagree on the time. Neither can know who is right, so this
/// fault lasts until an operator ends it. Returns whether there was such a region.
pub(super) fn correct_tied_clocks(cluster: &Cluster, members: &[usize]) -> bool {
    let (world, options, mut has_corrected) = (cluster.world(), cluster.options(), false);
    let wall_ms = |host: usize| world.hosts.borrow()[host].clock.wall_ms(world.now());
    for region in 0..options.region_count() {
        let hosts = Vec::from_iter(members.iter().copied().filter(|&host| options.region_of(host) == region));
        if let [one, other] = hosts[..]
            && wall_ms(one).abs_diff(wall_ms(other)) > CLOCKS_AGREE_MS
        {
            hosts.iter().for_each(|&host| world.set_clock(host, |clock| clock.correct(world.now())));
            has_corrected = true;
        }
    }
    has_corrected
}
