//! Starts the clients of a run.

use super::Simulation;
use super::regions::SETTINGS_MS;
use crate::harness::cluster::STRICT_BUCKET;
use crate::workload::cache::{self};
use crate::workload::client::Client;
use crate::workload::counter::CounterClient;
use crate::workload::fields::FieldsClient;
use crate::workload::queue::QueueClient;
use crate::workload::redis::phases::Phases;
use crate::workload::watcher::Watcher;
use crate::workload::{self, LWW, OWN};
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
            let cluster = self.cluster.clone();
            let host = rng.index(self.plan.knobs.hosts);
            self.world.spawn(Owner::Harness, "settings", async move {
                Sleep::until(cluster.world().clone(), at_ms * 1_000_000).await;
                let siblings_max = siblings_max.min(SIBLINGS_MAX as u64);
                let settings = BucketSettings { siblings_max, buffered, ..BucketSettings::default_for(OWN) };
                let request = AdminRequest::SetBucket(OWN.to_string(), settings).into();
                cluster.call(host, Call::new(1000, request), Box::new(|_, _| {})).await;
            });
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
            let cluster = self.cluster.clone();
            self.world.spawn(Owner::Harness, "select", async move {
                Sleep::until(cluster.world().clone(), at_ms * 1_000_000).await;
                let request = AdminRequest::SetBucket(STRICT_BUCKET.to_owned(), settings).into();
                cluster.call(0, Call::new(1000, request), Box::new(|_, _| {})).await;
            });
        }
    }

    pub(super) fn spawn_clients(&self) {
        self.spawn_strict_settings();
        for (number, steps) in self.plan.clients.iter().enumerate() {
            let client = Client::new(
                number,
                self.cluster.clone(),
                &self.plan.knobs,
                self.keys.clone(),
                self.history.clone(),
            );
            self.spawn_client(client.run(steps.clone()));
        }
        for number in 0..self.plan.knobs.fields_clients {
            let (cluster, history) = (self.cluster.clone(), self.history.clone());
            let client = FieldsClient::new(number, self.plan.seed, cluster, &self.plan.knobs, history);
            self.spawn_client(client.run());
        }
        for number in 0..self.plan.knobs.counter_clients {
            let (cluster, history) = (self.cluster.clone(), self.history.clone());
            let client = CounterClient::new(number, self.plan.seed, cluster, &self.plan.knobs, history);
            self.spawn_client(client.run());
        }
        for number in 0..self.plan.knobs.queue_clients {
            let (cluster, history) = (self.cluster.clone(), self.history.clone());
            let client = QueueClient::new(number, self.plan.seed, cluster, &self.plan.knobs, history);
            self.spawn_client(client.run());
        }
        if self.plan.knobs.watches {
            let (cluster, keys, history) = (self.cluster.clone(), self.keys.clone(), self.history.clone());
            self.spawn_client(Watcher::new(self.plan.seed, cluster, &self.plan.knobs, keys, history).run());
        }
        self.redis.iter().flat_map(Phases::clients).for_each(|client| self.spawn_client(client));
        workload::jobs::clients(self.plan.seed, &self.cluster, &self.history)
            .into_iter()
            .for_each(|clients| self.spawn_client(clients));
        workload::flush::clients(self.plan.seed, &self.cluster, &self.history)
            .into_iter()
            .for_each(|client| self.spawn_client(client));
        let cache_clients = cache::clients(self.plan.seed, &self.plan.knobs, &self.cluster, &self.cache);
        cache_clients.into_iter().for_each(|client| self.spawn_client(client));
    }

    pub(super) fn spawn_client(&self, work: impl Future<Output = ()> + 'static) {
        let working = self.working.clone();
        working.set(working.get() + 1);
        self.world.spawn(Owner::Harness, "client", async move {
            work.await;
            working.set(working.get() - 1);
        });
    }
}

const SELECT_MS: u64 = 300;
