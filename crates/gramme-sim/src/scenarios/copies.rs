//! Scenarios in which N changes under load (docs/membership.md#changing-n). Their quorums overlap for every N, as the rule *strict reads*
//! requires.

use super::faults::Script;
use super::ring::ring;
use super::{BEGIN_MS, Scenario, acknowledged_at_least, default_quorums, redis, scenario};
use crate::check::evidence::{Evidence, Violation};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::{self, Fault};
use crate::workload::options::{Healer, RunOptions};
use crate::workload::{Action, Mix, Step};
use gramme_core::bucket::Level;

pub(super) const ROUND_TRIP: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.length_ms) = (6, 12_000);
        ring(options, rng, 0);
        allow_changing_n(options);
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(default_quorums),
    extra_check: |evidence, _| [acknowledged_at_least(evidence, 80), ends_with_copies(evidence, 3)].concat(),
    must_cover: &["ring committed", "home_came", "home_left", "left_wiped"],
    ..scenario(
        "copies-round-trip",
        "three copies become five and three again, and a node is killed each time",
        |s| {
            for (at, n) in [(BEGIN_MS, 5), (7_000, 3)] {
                let (admin, killed) = s.pair();
                s.change(at, admin % 6, &[AdminCommand::Copies { n }]);
                let span = s.span(at + 300, at + 2_000, 1_500);
                s.down(span, killed);
            }
        },
    )
};

/// While a node was cut off, it accepted writes that no other node has. Reads must not leave it before the remaining homes have them.
pub(super) const LONE: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.r, options.w, options.length_ms) = (3, Level::All.to_byte(), 1, 8_000);
        (options.buffered, options.conditions, options.mix) = (false, false, Mix::Blind);
        ring(options, rng, 0);
        allow_changing_n(options);
    },
    shape: |_, clients| {
        let is_put = |step: &Step| matches!(step.action, Action::Put { .. });
        let is_get = |step: &Step| matches!(step.action, Action::Get { .. });
        for steps in clients {
            steps.retain(|step| if step.at_ms < 1_400 { is_put(step) } else { is_get(step) });
            steps.iter_mut().for_each(default_quorums);
        }
    },
    extra_check: |evidence, _| ends_with_copies(evidence, 2),
    must_cover: &["ring committed", "home_left"],
    ..scenario("copies-lone", "N shrinks while the only copy of some writes cannot be read", |s| {
        let lone = s.rng.index(3);
        s.cut_off(BEGIN_MS..1_500, &[lone], false);
        s.at(1_400, Fault::ReadErrors { host: lone, permille: 1000 });
        s.at(5_000, Fault::ReadErrors { host: lone, permille: 0 });
        s.change(1_600, (lone + 1) % 3, &[AdminCommand::Copies { n: 2 }]);
    })
};

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        *options = RunOptions::draw(rng.draw());
        (options.hosts, options.n, options.r, options.w) = (5, rng.between(3, 5) as usize, 0, 0);
        options.grow_machines(rng);
        allow_changing_n(options);
    },
    shape: ROUND_TRIP.shape,
    ..scenario(
        "copies-faults",
        "N goes up and down under the faults and ring changes of an ordinary run",
        |s| {
            for timed in nemesis::draw(s.rng.draw(), &s.options) {
                s.at(timed.at_ms, timed.fault);
            }
            change_at_random(s, 3);
        },
    )
};

pub(super) const REDIS: Scenario = Scenario {
    set: |options, rng| {
        (redis::RING.set)(options, rng);
        options.hosts = 5;
        options.grow_machines(rng);
    },
    must_cover: &["ring committed", "home_came"],
    ..scenario("copies-redis", "N goes up and down under Redis clients", |s| change_at_random(s, 1))
};

/// Commits a new N of `least` to 5 every second or two, and sometimes aborts it.
fn change_at_random(s: &mut Script, least: u64) {
    let mut at = BEGIN_MS;
    while at < s.length_ms {
        let (admin, n) = (s.rng.index(5), s.rng.between(least, 5) as usize);
        s.change(at, admin, &[AdminCommand::Copies { n }]);
        if s.rng.chance(200) {
            let later = at + s.rng.between(100, 900);
            s.at(later, Fault::Order { host: admin, order: AdminCommand::Abort });
        }
        at += s.rng.between(900, 2_500);
    }
}

/// Added homes need anti-entropy, and the rule *queue* derives majorities from a fixed N.
fn allow_changing_n(options: &mut RunOptions) {
    (options.healer, options.queue_clients) = (Healer::Exchange, 0);
}

fn ends_with_copies(evidence: &Evidence, expected: usize) -> Vec<Violation> {
    let (n, version) = (evidence.layout.n(), evidence.layout.version());
    let text =
        || format!("the last layout is number {version} with N={n}, expected a later one with N={expected}");
    Vec::from_iter((n != expected || version == 1).then(|| Violation::new(crate::check::ring::RULE, text())))
}
