//! The end of a run with several regions. Each region is checked like a cluster of its own, against the history of all clients: it must have
//! every write that any region has acknowledged, and no value that was replaced in any region. All regions must also have the same values.

use super::{CONVERGE_MS, Facts, LATE_POLL_MS, POLL_MS, QUIET_FRONTIER_MS, SOON_MS, Simulation};
use crate::check::evidence::{Claims, Dump, Evidence, RingHistory, Violation};
use crate::check::exemption::Exemption;
use crate::check::{self, convergence, no_loss, ring};
use crate::workload::{LWW, active_active};
use crate::world::{host_of, node_id};
use gramme_core::bucket::BucketSettings;
use gramme_core::region::LinkState;
use gramme_core::{Dot, Incarnation, Key, Layout, NodeId, Record, RegionId, Seen, Sibling};
use std::collections::{BTreeMap, BTreeSet};

impl Simulation<'_> {
    /// Sets how the Redis database uses the regions. Ordinary Redis clients expect a single server, so the first region runs their commands.
    pub(super) fn spawn_region_settings(&self) {
        let Some(regions) = self.plan.knobs.regions else { return };
        let settings = BucketSettings {
            commands_in: (self.redis.is_some() || self.plan.knobs.jobs.is_some())
                .then_some(RegionId(node_id(0).0)),
            regions: (regions.is_active_active && regions.are_writes_confirmed).into(),
            ..BucketSettings::default_for(LWW)
        };
        if settings.uses_regions() {
            self.set_bucket_at("region settings", SETTINGS_MS, 0, LWW, settings);
        }
    }

    /// Lets the healed regions converge, and checks them. Returns the evidence of the first region.
    pub(super) fn finish_regions(&self, mut facts: Facts) -> (Evidence, Facts) {
        let regions = self.surviving_regions();
        let began = self.now_ms();
        let mut pushes = self.counted(PUSHED);
        let mut differences = || {
            let is_pushing = std::mem::replace(&mut pushes, self.counted(PUSHED)) < pushes;
            let pushing = is_pushing.then(|| "the regions still push records to each other".to_string());
            region_differences(&regions).into_iter().chain(pushing).collect::<Vec<_>>()
        };
        // If damage may keep the seen clocks apart, nothing shows when the pulls are done.
        self.advance(began + if self.claims().clocks { POLL_MS } else { PULLS_DONE_MS });
        let mut remaining = differences();
        while !remaining.is_empty()
            && self.now_ms() < began + CONVERGE_MS + QUIET_FRONTIER_MS
            && self.world.fatal_error().is_none()
        {
            self.advance(
                self.now_ms() + if self.now_ms() < began + SOON_MS { 3 * POLL_MS } else { LATE_POLL_MS },
            );
            remaining = differences();
        }
        facts.converged_ms = Some(self.now_ms() - began);
        let mut violations: Vec<Violation> =
            remaining.into_iter().map(|text| Violation::new(RULE, text)).collect();
        self.history.borrow_mut().converged_at = self.world.now();
        let dumps: Vec<Vec<Dump>> = regions.iter().map(Simulation::dumps).collect();
        // The reads may repair a damaged row that has kept the regions from converging.
        let must_converge = self.claims().converged;
        let damaged: BTreeSet<Key> = dumps.iter().flatten().flat_map(|dump| dump.damaged.clone()).collect();
        let unread: Vec<_> = regions.iter().map(Simulation::read_settled).collect();
        let mut settings: Vec<_> = regions.iter().map(|region| region.asker().settings()).collect();
        if settings
            .windows(2)
            .any(|pair| pair[0].values().map(|all| all.first()).ne(pair[1].values().map(|all| all.first())))
        {
            violations.push(Violation::new(
                RULE,
                format!("the regions have different bucket settings: {settings:?}"),
            ));
        }
        facts.wrong_mirrors = self.wrong_mirrors();
        facts.counts = self.world.log.borrow().counts().clone();
        for region in &regions {
            facts.wrong_sizes.extend(region.wrong_sizes(&region.asker()));
            active_active::read_all(&self.cluster, &region.asker().hosts, &self.history);
        }
        self.history.borrow_mut().cache = self.cache.take();
        let listed: Vec<_> = regions.iter().map(|region| region.asker().list_all()).collect();
        let members = regions.iter().flat_map(|region| region.asker().hosts).collect();
        let layouts = Vec::from_iter(regions.iter().map(Simulation::layout));
        let redis = self.redis.as_ref().map(|redis| redis.finish(members, &layouts));
        self.history.borrow_mut().redis = redis;
        let (mut last, mut by_region): (Option<Evidence>, _) = (None, Vec::new());
        for (((region, dumps), unread), listed) in regions.iter().zip(dumps).zip(unread).zip(listed).rev() {
            let (history, excuses) = match last.take() {
                Some(evidence) => (evidence.history, evidence.excuses),
                None => (self.history.take(), Default::default()),
            };
            let claims = Claims { converged: must_converge, ..region.region_claims() };
            let evidence = Evidence {
                excuses,
                unread,
                listed,
                settings: settings.pop().unwrap_or_default(),
                vanished: self.vanished_keys(),
                remote_nodes: region.remote_nodes(),
                region_deletes: self.world.region_deletes.borrow().clone(),
                keys_with_ttl: self.keys_with_ttl(&history, &dumps),
                last_writer_wins: BTreeSet::from([LWW.to_string()]),
                ring: RingHistory {
                    first: region.first_layout().clone(),
                    by_decree: BTreeMap::new(),
                    lost: self.lost().into_iter().map(node_id).collect(),
                    changes_n: false,
                },
                ..Evidence::new(region.layout(), history, dumps, claims)
            };
            by_region.push(check::all(&evidence));
            last = Some(evidence);
        }
        let evidence = last.expect("the first region survives");
        // A damaged row whose key no node knows is repaired only once a client reads it.
        let is_damaged = |key: &Key| !must_converge && damaged.contains(key);
        let counts = |violation: &&Violation| {
            let is_hidden =
                violation.key.as_ref().is_some_and(is_damaged) && survives_somewhere(violation, &by_region);
            !evidence.excuse(Exemption::UnknownDamagedKey, is_hidden)
        };
        violations.extend(by_region.iter().flatten().filter(counts).cloned());
        facts.region_violations = Some(violations);
        (evidence, facts)
    }

    /// Returns the same run, as far as it concerns one region.
    pub(super) fn for_region(&self, region: usize) -> Simulation<'_> {
        Simulation {
            region,
            plan: self.plan,
            world: self.world.clone(),
            cluster: self.cluster.clone(),
            keys: self.keys.clone(),
            history: self.history.clone(),
            working: self.working.clone(),
            layouts: Default::default(),
            redis: None,
            cache: self.cache.clone(),
            mirrors: Vec::new(),
        }
    }

    fn remote_nodes(&self) -> BTreeSet<NodeId> {
        let options = &self.plan.knobs;
        (0..options.machines()).filter(|&host| options.region_of(host) != self.region).map(node_id).collect()
    }

    /// Returns the regions that the first one has not removed.
    fn surviving_regions(&self) -> Vec<Simulation<'_>> {
        let layout = self.for_region(0).layout();
        let regions = (0..self.plan.knobs.region_count()).filter(|&region| !is_removed(&layout, region));
        regions.map(|region| self.for_region(region)).collect()
    }

    /// Tombstones stay, and holes stay open, while any region is parked or not yet linked.
    fn region_claims(&self) -> Claims {
        let claims = self.claims();
        let is_linked = |region: &Simulation<'_>| {
            region.layout().regions().current().all(|other| other.state == LinkState::Linked)
        };
        Claims { reclaimed: claims.reclaimed && self.surviving_regions().iter().all(is_linked), ..claims }
    }
}

/// Whether a violation is about a lost write that some region still has.
fn survives_somewhere(violation: &Violation, by_region: &[Vec<Violation>]) -> bool {
    let Some(write) = no_loss::lost_write(violation) else { return false };
    by_region.iter().any(|found| !found.iter().any(|other| no_loss::lost_write(other) == Some(write)))
}

pub(super) fn is_removed(layout: &Layout, region: usize) -> bool {
    layout.regions().state(RegionId(node_id(region).0)) == Some(LinkState::Removed)
}

/// Describes what has yet to converge, within each region and between them.
fn region_differences(regions: &[Simulation<'_>]) -> Vec<String> {
    let (mut found, mut values, mut seen) = (Vec::new(), Vec::new(), Vec::new());
    let are_clocks_right = regions.iter().all(Simulation::has_right_clocks);
    for region in regions {
        let (dumps, layout, claims) = (region.dumps(), region.layout(), region.region_claims());
        found.extend(ring::differences(region.first_layout(), &dumps));
        found.extend(convergence::differences(&layout, &dumps, claims));
        let is_busy = |dump: &Dump| {
            host_of(dump.node).is_some_and(|host| !region.world.with_disk(host, |disk| disk.is_idle()))
        };
        found.extend(
            dumps.iter().any(is_busy).then(|| format!("a disk of region {} is still busy", region.region)),
        );
        values.extend(claims.converged.then(|| stored_values(&dumps, are_clocks_right || !claims.buries)));
        seen.extend(claims.clocks.then(|| seen_writes(&dumps)));
    }
    if let Some([one, other]) = seen.array_windows().find(|[one, other]| one != other) {
        let differing: Vec<_> = one.symmetric_difference(other).collect();
        found.push(format!("only one of two regions has seen these writes: {differing:?}"));
    }
    for (other, region) in values.iter().zip(regions).skip(1) {
        let keys: BTreeSet<&Key> = values[0].keys().chain(other.keys()).collect();
        for key in keys.into_iter().filter(|&key| values[0].get(key) != other.get(key)) {
            let (first, other) = (values[0].get(key), other.get(key));
            found.push(format!(
                "{key:?} has the values {first:?} in region 0, and {other:?} in region {}",
                region.region
            ));
        }
    }
    found
}

/// Returns the ranges of dots in the seen clocks of a region's homes.
fn seen_writes(dumps: &[Dump]) -> BTreeSet<(Incarnation, (u64, u64))> {
    let rows = dumps.iter().flat_map(|dump| dump.seen.values()).flat_map(Seen::rows);
    rows.flat_map(|(incarnation, row)| row.ranges().iter().map(move |&range| (incarnation, range))).collect()
}

/// Returns the dots of the values that a region's homes have, and of the tombstones that hide them, by key. A region whose clocks disagree
/// keeps values that the others have removed as expired, so those that can expire count only with `includes_expiring`.
fn stored_values(dumps: &[Dump], includes_expiring: bool) -> BTreeMap<Key, BTreeSet<Dot>> {
    let mut values: BTreeMap<Key, BTreeSet<Dot>> = BTreeMap::new();
    let records = dumps.iter().flat_map(|dump| &dump.data);
    let siblings = |(key, record): (&Key, &Record)| {
        let live = record
            .siblings()
            .iter()
            .filter(|sibling| !sibling.is_dead(0) && (includes_expiring || sibling.ttl_ms == 0));
        let latest = live.clone().map(|sibling| sibling.stamp).max().filter(|_| key.bucket() == LWW);
        let hides =
            |sibling: &&Sibling| sibling.is_dead(0) && latest.is_some_and(|latest| sibling.stamp >= latest);
        live.chain(record.siblings().iter().filter(hides))
            .map(|sibling| (key.clone(), sibling.dot))
            .collect::<Vec<_>>()
    };
    records.flat_map(siblings).for_each(|(key, dot)| _ = values.entry(key).or_default().insert(dot));
    values
}

/// When the Redis database gets its settings.
pub(super) const SETTINGS_MS: u64 = 1_000;
/// Enough time for the second home of a partition to pull in place of the first.
const PULLS_DONE_MS: u64 = 90_000;
const PUSHED: &str = "region_push_confirmed";
const RULE: &str = "regions";
