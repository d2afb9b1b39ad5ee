//! Everyday faults under Redis clients: returning homes, a broken link, packet loss, a slow disk, a silent death, and pauses.

use super::{BURST_MS, KILL, healthy, redis, within_burst};
use crate::scenarios::faults::Script;
use crate::scenarios::{Scenario, scenario};
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::workload::redis::Promise;
use crate::world::rng::Rng;
use gramme_check::redis::Mix;

pub(crate) const HEAL: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 5, 4_000, &[Promise::Writeable]);
        with_backlog(options, rng);
        avoid_hosts(options, rng, 2);
    },
    must_cover: &["hint_stored", "took_over"],
    ..scenario("redis-heal", "a 3|2 network partition heals, with clients only on the larger side", |s| {
        let side = redis(&mut s.options).avoided_hosts.clone();
        let healed = FAULT_MS + s.rng.between(600, 2_200);
        partition(s, &side, healed);
    })
};

pub(crate) const SIDES: Scenario = Scenario {
    set: |options, rng| steady(options, rng, 5, 5_000, &[Promise::Writeable]),
    must_cover: &["hint_stored", "took_over"],
    ..scenario("redis-sides", "both sides of a 3|2 network partition keep accepting writes", |s| {
        let (first, second) = s.pair();
        let healed = FAULT_MS + s.rng.between(2_200, 3_200);
        partition(s, &[first, second], healed);
    })
};

pub(crate) const RESTART_TWO: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 5, 4_500, &[Promise::Serializable, Promise::NoErrors]);
        // A safe bucket refuses what depends on a key that has two of its homes down: see `safe-restart-two`.
        options.is_safe = false;
        with_backlog(options, rng);
        // Otherwise clients also use the two nodes, from the moment of their return.
        if rng.chance(500) {
            avoid_hosts(options, rng, 2);
        }
    },
    must_cover: &["drained", "hint_stored"],
    ..scenario("redis-restart-two", "two of five nodes stop gracefully, and return together", |s| {
        let (first, second) = match redis(&mut s.options).avoided_hosts[..] {
            [first, second] => (first, second),
            _ => s.pair(),
        };
        let (back, spread_ms) = (FAULT_MS + s.rng.between(1_000, 2_200), s.rng.pick(&[1, 30, 300]));
        for host in [first, second] {
            let (stop, start) = (FAULT_MS + s.rng.below(spread_ms), back + s.rng.below(spread_ms));
            s.at(stop, Fault::Stop { host });
            s.at(start, Fault::Start { host });
        }
        slow_down_catch_up(s, &[first, second], back);
    })
};

pub(crate) const LINK: Scenario = Scenario {
    set: |options, rng| {
        let hosts = rng.pick(&[3, 5]);
        steady(options, rng, hosts, 5_500, &[Promise::Serializable, Promise::Writeable]);
    },
    must_cover: &["fault: cut"],
    ..scenario("redis-link", "one link is broken, in one direction or both", |s| {
        let (link, is_one_way) = (s.pair(), s.rng.chance(400));
        let mended = FAULT_MS + s.rng.between(500, 3_500);
        s.cut(FAULT_MS..mended, |from, to| (from, to) == link || !is_one_way && (to, from) == link);
    })
};

pub(crate) const STALLS: Scenario = Scenario {
    set: |options, rng| {
        let hosts = rng.pick(&[3, 3, 5]);
        steady(options, rng, hosts, 4_500, &[Promise::Serializable]);
    },
    must_cover: &["fault: link stall"],
    ..scenario("redis-stalls", "packet loss: TCP stalls one link after another for 0.2 to 1.5 s", stall_links)
};

pub(crate) const STALLS_MANY: Scenario = Scenario {
    set: |options, rng| {
        (STALLS.set)(options, rng);
        redis(options).promises.clear();
    },
    must_cover: &["fault: link stall"],
    ..scenario("redis-stalls-many", "heavy packet loss: stalls overlap, and can cut a node off", |s| {
        stall_links(s);
        stall_links(s);
    })
};

pub(crate) const DISK: Scenario = Scenario {
    set: |options, rng| {
        let throughput = Promise::Throughput { fault_ms: FAULT_MS, think_us: THINK_US };
        // The long runs show whether a node gets used to its slow disk.
        let (hosts, length_ms) = (rng.pick(&[3, 3, 5]), if rng.chance(50) { 45_000 } else { 9_000 });
        steady(options, rng, hosts, length_ms, &[Promise::Serializable, Promise::NoErrors, throughput]);
        avoid_hosts(options, rng, 1);
        // Short latencies, so that the baseline varies little.
        (options.net.base_us, options.net.jitter_us, options.disk.sync_us) =
            (200, 200, rng.pick(&[50, 1_000]));
    },
    must_cover: &["fault: slow sync"],
    ..scenario("redis-disk", "each sync of one node takes 100 or 600 ms longer", |s| {
        let (host, ms) = (redis(&mut s.options).avoided_hosts[0], s.rng.pick(&[100, 600]));
        s.at(FAULT_MS, Fault::SlowSync { host, ms });
    })
};

pub(crate) const DEATH: Scenario = Scenario {
    set: KILL.set,
    must_cover: &["fault: power off", "took_over"],
    ..scenario("redis-death", "one machine dies silently in the middle of Redis transactions", |s| {
        let (host, to, at) = (s.host(), s.host(), within_burst(s));
        let back = at + s.rng.pick(&[200, 1_000, 3_000]);
        s.at(at, Fault::LoseUnsent { from: host, to });
        s.at(at, Fault::PowerOff { host });
        s.at(back, Fault::Start { host });
    })
};

pub(crate) const SLOW_DEATH: Scenario = Scenario {
    set: |options, rng| {
        (KILL.set)(options, rng);
        options.timeout_factor = gramme_node::Timeouts::FACTOR_MAX;
    },
    must_cover: &["proposal_finished", "took_over"],
    ..scenario("redis-slow-death", "like redis-death, with all timeouts ten times as long", |s| {
        let (host, to, at) = (s.host(), s.host(), within_burst(s));
        s.at(at, Fault::LoseUnsent { from: host, to });
        s.at(at, Fault::PowerOff { host });
        s.at(at + 8_000, Fault::Start { host });
    })
};

/// The other peers lose the node a whole timeout later, when the locks at the first one have ended.
pub(crate) const RESET: Scenario = Scenario {
    set: KILL.set,
    must_cover: &["entry_adopted", "proposal_finished"],
    ..scenario("redis-reset", "like redis-death, but one peer sees its connection close at once", |s| {
        let (host, at) = (s.host(), within_burst(s));
        let peer = (host + 1 + s.rng.index(s.hosts - 1)) % s.hosts;
        s.at(at, Fault::LoseUnsent { from: host, to: peer });
        s.at(at, Fault::PowerOff { host });
        s.at(at + 1, Fault::Reset { host: peer, peer: host });
        s.at(at + 1_500, Fault::Start { host });
    })
};

/// The node still gets commits, so it stores changes that the next primary stores too.
pub(crate) const MUTE: Scenario = Scenario {
    set: |options, rng| {
        (KILL.set)(options, rng);
        redis(options).set_mixes(&[Mix::Counter, rng.pick(&[Mix::Transfers, Mix::Queue])]);
        avoid_hosts(options, rng, 1);
    },
    must_cover: &["change_sent_again", "proposal_finished", "deposed"],
    ..scenario("redis-mute", "one node can only receive, in the middle of Redis transactions", |s| {
        let (host, at) = (redis(&mut s.options).avoided_hosts[0], within_burst(s));
        s.cut(at..at + 1_000, |from, _| from == host);
    })
};

pub(crate) const PAUSE: Scenario = Scenario {
    set: |options, rng| {
        let (hosts, pause_ms) = (rng.pick(&[3, 3, 5]), rng.pick(&[300, 300, 400, 500, 1_000, 2_000, 9_900]));
        let length_ms = FAULT_MS + pause_ms + rng.below(100) + AFTER_PAUSE_MS;
        steady(options, rng, hosts, length_ms, &[Promise::Writeable]);
        (redis(options).clients, redis(options).tracers) = (2, 8);
    },
    must_cover: &["fault: freeze", "took_over"],
    ..scenario("redis-pause", "one process or virtual machine is paused for 0.3 to 10 s", |s| {
        let host = s.host();
        let pause = if s.rng.chance(250) { Fault::Pause { host } } else { Fault::Freeze { host } };
        s.at(FAULT_MS, pause);
        s.at(s.length_ms - AFTER_PAUSE_MS, Fault::Thaw { host });
    })
};

/// The survivor has no quorum for a moment, so this counts as two faults.
pub(crate) const SUCCESSION: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, FAULT_MS + 5_500, &[]);
        let redis = redis(options);
        redis.set_mixes(&[Mix::Transfers, rng.pick(&[Mix::Claims, Mix::Journal, Mix::Queue])]);
        (redis.from_ms, redis.tracers, redis.clients) = (FAULT_MS - 100, 0, 9);
        (redis.think_us, redis.burst) = (redis.think_us / 4, 4 * redis.burst);
    },
    ..scenario("redis-succession", "a node is killed just after another has resumed from a pause", |s| {
        let (paused, killed) = s.pair();
        s.down(FAULT_MS..FAULT_MS + 1_500, paused);
        let from = FAULT_MS + 1_500 + s.rng.between(200, 500);
        s.frozen(from..from + 3_000, paused);
        let at = from + 3_000 + s.rng.between(0, 150);
        // A real process needs time for the messages that have queued.
        s.at(from + 3_000, Fault::SlowNode { host: paused, factor: 300 });
        s.at(from + 3_400, Fault::SlowNode { host: paused, factor: 1 });
        s.at(at, Fault::Crash { host: killed });
        s.at(s.length_ms + 500, Fault::Start { host: killed });
    })
};

/// The clients begin during the pause, so the paused node has no commit in flight, and every transaction must stay whole.
pub(crate) const BACKLOG: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, FAULT_MS + 5_500, &[Promise::Atomic]);
        let redis = redis(options);
        redis.set_mixes(&[Mix::Transfers, rng.pick(&[Mix::Claims, Mix::Journal, Mix::Queue])]);
        (redis.from_ms, redis.tracers, redis.clients) = (FAULT_MS + 2_000, 0, 9);
        (redis.think_us, redis.burst) = (redis.think_us / 4, 4 * redis.burst);
    },
    ..scenario("redis-backlog", "a node is killed while another works off its messages after a pause", |s| {
        let ((paused, killed), resume_ms) = (s.pair(), FAULT_MS + 3_000);
        s.frozen(FAULT_MS..resume_ms, paused);
        for peer in (0..s.hosts).filter(|&peer| peer != paused) {
            let ms = s.rng.between(20, 600);
            s.at(resume_ms, Fault::StallLink { from: peer, to: paused, ms });
        }
        let at = resume_ms + s.rng.between(0, 150);
        s.at(at, Fault::Crash { host: killed });
        s.at(s.length_ms + 500, Fault::Start { host: killed });
    })
};

/// Configures a cluster with the default quorums, whose clients send requests at an even rate.
pub(super) fn steady(
    options: &mut RunOptions,
    rng: &mut Rng,
    hosts: usize,
    length_ms: u64,
    promises: &[Promise],
) {
    healthy(options, rng, length_ms, 0);
    (options.hosts, options.n, options.r, options.w) = (hosts, 3, 0, 0);
    options.wall_offset_ms.resize(hosts, 0);
    options.drift_ppm.resize(hosts, 0);
    let redis = redis(options);
    let mixes = [
        Mix::Registers,
        Mix::Transfers,
        Mix::Lock,
        Mix::Queue,
        Mix::Claims,
        Mix::Counter,
        Mix::Journal,
        Mix::Stream,
    ];
    redis.set_mixes(&[rng.pick(&mixes), rng.pick(&mixes)]);
    (redis.clients, redis.think_us, redis.burst) = (4, THINK_US, (2_000 * length_ms / THINK_US) as usize);
    (redis.is_healthy, redis.promises) = (false, promises.to_vec());
}

/// Gives two absent hosts many common keys and partitions to catch up on.
fn with_backlog(options: &mut RunOptions, rng: &mut Rng) {
    (options.zones, options.partitions, options.shards) = (1, 64, rng.pick(&[1, 1, 2]));
    let redis = redis(options);
    (redis.clients, redis.tracers, redis.traced_keys) = (2, 8, rng.pick(&[3, 12, 12]));
}

/// Picks the hosts that the fault will hit, and keeps the clients away from them.
fn avoid_hosts(options: &mut RunOptions, rng: &mut Rng, count: usize) {
    let mut hosts: Vec<usize> = (0..options.hosts).collect();
    redis(options).avoided_hosts = (0..count).map(|_| hosts.swap_remove(rng.index(hosts.len()))).collect();
}

/// Cuts `side` off. Its links come back at `healed_ms`, together or one by one.
fn partition(s: &mut Script, side: &[usize], healed_ms: u64) {
    let spread_ms = s.rng.pick(&[1, 100, 600]);
    for outside in (0..s.hosts).filter(|host| !side.contains(host)) {
        for &inside in side {
            let mended = healed_ms + s.rng.below(spread_ms);
            s.cut(FAULT_MS..mended, |from, to| [(from, to), (to, from)].contains(&(inside, outside)));
        }
    }
    slow_down_catch_up(s, side, healed_ms);
}

/// In most runs, makes returning hosts take as long to catch up as if they had missed many more writes.
fn slow_down_catch_up(s: &mut Script, hosts: &[usize], from_ms: u64) {
    let ms = s.rng.pick(&[0, 25, 60, 60]);
    for &host in hosts {
        s.at(from_ms, Fault::SlowSync { host, ms });
    }
}

/// Stalls one link at a time, until the clients stop.
fn stall_links(s: &mut Script) {
    let mut at = FAULT_MS + s.rng.below(300);
    while at < s.length_ms - 1_000 {
        let ((from, to), ms) = (s.pair(), s.rng.between(200, 1_500));
        s.at(at, Fault::StallLink { from, to, ms });
        if s.rng.chance(300) {
            s.at(at, Fault::StallLink { from: to, to: from, ms });
        }
        at += ms + s.rng.between(20, 400);
    }
}

/// When the first fault begins.
pub(super) const FAULT_MS: u64 = BURST_MS;
/// The mean pause of a client between two requests.
const THINK_US: u64 = 30_000;
const AFTER_PAUSE_MS: u64 = 600;
