//! Starts the clients of a run.

use super::Simulation;
use super::regions::SETTINGS_MS;
use crate::harness::cluster::STRICT_BUCKET;
use crate::workload::client::Client;
use crate::workload::redis::phases::Phases;
use crate::workload::{LWW, OWN, Work, cache, counter, fields, flush, jobs, queue, watcher};
use crate::world::executor::Owner;
use crate::world::node_id;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use gramme_core::RegionId;
use gramme_core::bucket::BucketSettings;
use gramme_core::limits::SIBLINGS_MAX;
use gramme_node::request::{AdminRequest, Call};

impl Simulation<'_> {
    /// Changes the settings of one bucket twice, at two nodes. The later change must win everywhere.
    pub(super) fn spawn_settings(&self) {
        let mut rng = Rng::stream(self.plan.seed, "settings", 0);
        let siblings_max = self.plan.knobs.siblings_max;
        let buffered = self.plan.knobs.buffered && rng.chance(500);
        for (at_ms, siblings_max) in
            [(self.now_ms(), siblings_max), (rng.between(600, 3000), siblings_max + 1)]
        {
            let siblings_max = siblings_max.min(SIBLINGS_MAX as u64);
            let settings = BucketSettings { siblings_max, buffered, ..BucketSettings::default_for(OWN) };
            self.set_bucket_at("settings", at_ms, rng.index(self.plan.knobs.hosts), OWN, settings);
        }
    }

    /// Gives a bucket that is or becomes strict its settings, if it needs any.
    fn spawn_strict_settings(&self) {
        let Some(redis) = &self.plan.knobs.redis else { return };
        let Some(strict) = redis.strict else { return };
        let lww = BucketSettings::default_for(LWW);
        let in_first_region = BucketSettings { commands_in: Some(RegionId(node_id(0).0)), ..lww };
        let changes = match self.plan.knobs.regions {
            None if strict.begins_ordinary => vec![(SELECT_MS, lww)],
            Some(regions) if regions.are_writes_confirmed => {
                vec![(SETTINGS_MS, BucketSettings { regions: 1, ..lww })]
            }
            // If the conversion is aborted, clients in several regions still expect a single server.
            Some(_) if strict.begins_ordinary && redis.avoided_hosts.is_empty() => {
                vec![(SETTINGS_MS, in_first_region)]
            }
            Some(_) if strict.begins_ordinary => {
                vec![(SETTINGS_MS, lww), (self.plan.knobs.length_ms, in_first_region)]
            }
            _ => Vec::new(),
        };
        for (at_ms, settings) in changes {
            self.set_bucket_at("select", at_ms, 0, STRICT_BUCKET, settings);
        }
    }

    /// Spawns a task that sends a bucket's settings to a host at some time.
    pub(super) fn set_bucket_at(
        &self,
        task: &'static str,
        at_ms: u64,
        host: usize,
        bucket: &str,
        settings: BucketSettings,
    ) {
        let (cluster, request) = (self.cluster.clone(), AdminRequest::SetBucket(bucket.to_owned(), settings));
        self.world.spawn(Owner::Harness, task, async move {
            Sleep::until(cluster.world().clone(), at_ms * 1_000_000).await;
            cluster.call(host, Call::new(1000, request.into())).await;
        });
    }

    pub(super) fn spawn_clients(&self) {
        self.spawn_strict_settings();
        let (seed, cluster, history) = (self.plan.seed, &self.cluster, &self.history);
        for (number, steps) in self.plan.clients.iter().enumerate() {
            let client = Client::new(number, cluster.clone(), self.keys.clone(), history.clone());
            self.spawn_client(client.run(steps.clone()));
        }
        self.spawn_all(fields::clients(seed, cluster, history));
        self.spawn_all(counter::clients(seed, cluster, history));
        self.spawn_all(queue::clients(seed, cluster, history));
        if self.plan.knobs.watches {
            self.spawn_client(watcher::run(seed, cluster.clone(), self.keys.clone(), history.clone()));
        }
        self.spawn_all(self.redis.iter().flat_map(Phases::clients));
        self.spawn_all(jobs::clients(seed, cluster, history));
        self.spawn_all(flush::clients(seed, cluster, history));
        self.spawn_all(cache::clients(seed, cluster, &self.cache));
    }

    pub(super) fn spawn_all(&self, clients: impl IntoIterator<Item = Work>) {
        clients.into_iter().for_each(|client| self.spawn_client(client));
    }

    fn spawn_client(&self, work: impl Future<Output = ()> + 'static) {
        let working = self.working.clone();
        working.set(working.get() + 1);
        self.world.spawn(Owner::Harness, "client", async move {
            work.await;
            working.set(working.get() - 1);
        });
    }
}

const SELECT_MS: u64 = 300;
