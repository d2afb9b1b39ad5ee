//! The metrics of requests by bucket and by command. They are summed over the shards, since a label for the shard would multiply the series.

use super::buckets::{LABELS_MAX, OTHERS};
use crate::telemetry::activity::{COMMANDS, Finished, command_name};
use crate::telemetry::latencies::Latencies;
use crate::telemetry::tally::Tally;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::collections::BTreeMap;
use std::fmt::{self, Error};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

#[derive(Default)]
pub(crate) struct BucketCounts {
    errors: u64,
    received_bytes: u64,
    sent_bytes: u64,
    latencies: Latencies,
}

impl BucketCounts {
    pub(crate) fn add(&mut self, request: &Finished<'_>) {
        self.errors += u64::from(request.is_error());
        self.received_bytes += request.received_bytes;
        self.sent_bytes += request.sent_bytes;
        self.latencies.add(request.took);
    }

    fn merge(&mut self, other: &BucketCounts) {
        self.errors += other.errors;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.latencies.merge(&other.latencies);
    }
}

/// The tallies of all shards, and the buckets that have a label in them.
#[derive(Default)]
pub(crate) struct RequestMetrics {
    tallies: Mutex<Vec<Arc<Tally>>>,
    /// For each bucket with a label: its requests at the last sweep, and when they last changed.
    labels: Mutex<BTreeMap<String, (u64, Instant)>>,
}

impl RequestMetrics {
    pub(crate) fn tallies(&self) -> MutexGuard<'_, Vec<Arc<Tally>>> {
        self.tallies.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the label under which a bucket is counted. The first [`LABELS_MAX`] buckets get their own.
    pub(crate) fn label<'b>(&self, bucket: &'b str, now: Instant) -> &'b str {
        let mut labels = self.labels.lock().unwrap_or_else(PoisonError::into_inner);
        if labels.len() < LABELS_MAX {
            labels.entry(bucket.to_owned()).or_insert((0, now));
        }
        if labels.contains_key(bucket) { bucket } else { OTHERS }
    }

    /// If all labels are taken, frees those of idle buckets.
    pub(crate) fn sweep(&self, now: Instant) {
        let (tallies, mut labels) =
            (self.tallies(), self.labels.lock().unwrap_or_else(PoisonError::into_inner));
        let is_full = labels.len() >= LABELS_MAX;
        labels.retain(|bucket, (before, changed)| {
            let of_shard = |tally: &Arc<Tally>| {
                tally.counts().buckets.get(bucket).map_or(0, |counts| counts.latencies.len())
            };
            let requests = tallies.iter().map(of_shard).sum();
            if std::mem::replace(before, requests) != requests {
                *changed = now;
            }
            !is_full || now.saturating_duration_since(*changed) < IDLE_AFTER
        });
        for tally in tallies.iter() {
            tally.counts().buckets.retain(|bucket, _| bucket == OTHERS || labels.contains_key(bucket));
        }
    }
}

impl fmt::Debug for RequestMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RequestMetrics")
    }
}

impl Collector for RequestMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let mut buckets = BTreeMap::from([("default".to_owned(), BucketCounts::default())]);
        let mut commands = vec![Latencies::default(); *COMMANDS];
        for tally in self.tallies().iter() {
            let counts = tally.counts();
            counts.buckets.iter().for_each(|(name, own)| buckets.entry(name.clone()).or_default().merge(own));
            commands.iter_mut().zip(&counts.commands).for_each(|(sum, own)| sum.merge(own));
        }
        let mut counter = |name: &str, help: &str, count: fn(&BucketCounts) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            buckets.iter().try_for_each(|(bucket, counts)| {
                let label = [("bucket", bucket.as_str())];
                family.encode_family(&label)?.encode_counter::<NoLabelSet, _, u64>(&count(counts), None)
            })
        };
        counter("gramme_bucket_requests", "Requests of clients, by bucket.", |counts| {
            counts.latencies.len()
        })?;
        counter("gramme_bucket_errors", "Requests that were refused or have failed.", |counts| {
            counts.errors
        })?;
        counter("gramme_bucket_received_bytes", "Bytes of requests.", |counts| counts.received_bytes)?;
        counter("gramme_bucket_sent_bytes", "Bytes of replies.", |counts| counts.sent_bytes)?;

        let (name, help) =
            ("gramme_bucket_request_duration_seconds", "Time from arrival to reply, by bucket.");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (bucket, counts) in &buckets {
            encode_histogram(family.encode_family(&[("bucket", bucket.as_str())])?, &counts.latencies)?;
        }
        let (name, help) = ("gramme_command_duration_seconds", "Time from arrival to reply, by command.");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (command, latencies) in commands.iter().enumerate().filter(|(_, latencies)| latencies.len() > 0) {
            let (door, command) = command_name(command);
            encode_histogram(
                family.encode_family(&[("door", door.as_str()), ("command", command)])?,
                latencies,
            )?;
        }
        Ok(())
    }
}

/// The bounds double from 128 µs to 8.4 s.
fn encode_histogram(mut encoder: MetricEncoder<'_>, latencies: &Latencies) -> Result<(), Error> {
    let mut ranges =
        Vec::from_iter((7..=23).map(|power| (f64::from(1 << power) / 1e6, 0)).chain([(f64::MAX, 0)]));
    for (us, count) in latencies.ranges() {
        let position = ranges.partition_point(|(bound, _)| *bound < us as f64 / 1e6);
        ranges[position].1 += count;
    }
    encoder.encode_histogram::<NoLabelSet>(latencies.sum_us() as f64 / 1e6, latencies.len(), &ranges, None)
}

const IDLE_AFTER: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::activity::tests::Get;
    use crate::telemetry::metrics::{Format, Metrics, ShardMetrics};

    #[test]
    fn buckets_beyond_the_limit_share_a_label_until_others_are_idle() {
        let (metrics, get) = (Metrics::new("memory"), Get::new("k"));
        let shards = [0, 1].map(|shard| ShardMetrics::new(&metrics, shard));
        let request = |number: usize| {
            shards[number % 2].request(&Finished { bucket: Some(&format!("b{number}")), ..get.finished() });
        };
        let count = |bucket: &str| {
            let (text, start) = (
                metrics.text(Format::Plain),
                format!("gramme_bucket_requests_total{{bucket=\"{bucket}\"}} "),
            );
            text.lines().find_map(|line| line.strip_prefix(&start)?.parse::<u64>().ok())
        };
        (0..150).for_each(request);
        assert_eq!(["b99", "b100", OTHERS].map(count), [Some(1), None, Some(50)]);
        let now = Instant::now();
        metrics.requests.sweep(now);
        request(7);
        metrics.requests.sweep(now + IDLE_AFTER);
        request(149);
        assert_eq!(["b7", "b99", "b149", OTHERS].map(count), [Some(2), None, Some(1), Some(50)]);
    }
}
