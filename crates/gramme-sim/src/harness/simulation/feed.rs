//! Checks at the end of a run that the consumer of the change feeds has what listings show, and that no key has gone back.

use super::{SETTLE_MS, Simulation};
use crate::workload::feed::{CATCH_UP_MS, FeedClient};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_core::{Dot, Record};
use std::collections::BTreeMap;

/// The dots of the values of each key.
type Versions = BTreeMap<Bytes, Vec<Dot>>;

impl Simulation<'_> {
    pub(super) fn spawn_feed_clients(&self) {
        let Some(client) = self.feed_client(self.hosts().collect()) else { return };
        self.spawn_all(client.tasks(self.plan.seed, &self.mirrors, self.plan.knobs.length_ms));
    }

    fn feed_client(&self, hosts: Vec<usize>) -> Option<FeedClient> {
        Some(FeedClient { cluster: self.cluster.clone(), options: self.plan.knobs.feed.clone()?, hosts })
    }

    pub(super) fn wrong_mirrors(&self) -> Vec<String> {
        let Some(client) = self.feed_client(self.asker().hosts) else { return Vec::new() };
        let mut wrong: Vec<String> =
            client.options.buckets.iter().filter_map(|bucket| self.compare(&client, bucket).err()).collect();
        let rolled_back = self.mirrors.iter().flat_map(|mirror| mirror.borrow().rolled_back.clone());
        wrong.extend(rolled_back.map(|key| format!("the feed has gone back to an older state of {key:?}")));
        let resets: usize = self.mirrors.iter().map(|mirror| mirror.borrow().resets).sum();
        if resets > 0 && !client.options.may_reset {
            wrong.push(format!(
                "the consumer had to start over {resets} times, although the feed keeps all deletes"
            ));
        }
        wrong
    }

    /// A comparison needs a time in which no background write or expiry changes the bucket.
    fn compare(&self, client: &FeedClient, bucket: &str) -> Result<(), String> {
        let mirrors =
            Vec::from_iter(self.mirrors.iter().filter(|mirror| mirror.borrow().bucket == bucket).cloned());
        let list = || self.asker().list_records(bucket).ok_or_else(|| format!("{bucket} cannot be listed"));
        for _ in 0..QUIET_ATTEMPTS {
            let (before, ..) = list()?;
            let turns = mirrors.iter().zip(self.plan.seed as usize % 64..);
            let all = join_all(turns.map(|(mirror, turn)| client.clone().catch_up(mirror.clone(), turn)));
            if self
                .world
                .run_for(2 * CATCH_UP_MS * 1_000_000, all)
                .is_none_or(|caught_up| caught_up.contains(&false))
            {
                return Err(format!("the consumer of {bucket} never catches up"));
            }
            let (after, mode, now_ms) = list()?;
            if before != after {
                self.advance(self.now_ms() + SETTLE_MS);
                continue;
            }
            let mirrored: BTreeMap<Bytes, Record> =
                mirrors.iter().flat_map(|mirror| mirror.borrow().records.clone()).collect();
            // Whether anything is left of concurrent large collections, a consumer finds out by reading the key.
            let is_visible = |key: &Bytes, record: &Record| match record.siblings().len() > 1
                && record.summaries().next().is_some()
            {
                true => after.contains_key(key),
                false => record.has_visible_value(mode, now_ms),
            };
            let have = versions(mirrored.iter().filter(|(key, record)| is_visible(key, record)), now_ms);
            let want = versions(after.iter(), now_ms);
            let differing = want.keys().chain(have.keys()).find(|&key| have.get(key) != want.get(key));
            return differing.map_or(Ok(()), |key| {
                Err(format!(
                    "the consumer has {:?} for {key:?} in {bucket}, but a listing shows {:?}",
                    have.get(key),
                    want.get(key)
                ))
            });
        }
        Err(format!("{bucket} keeps changing without clients"))
    }
}

fn versions<'r>(records: impl Iterator<Item = (&'r Bytes, &'r Record)>, now_ms: u64) -> Versions {
    records
        .map(|(key, record)| (key.clone(), record.values(now_ms).map(|value| value.dot).collect()))
        .collect()
}

const QUIET_ATTEMPTS: usize = 8;
