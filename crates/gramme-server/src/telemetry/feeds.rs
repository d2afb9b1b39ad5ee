//! The change feeds that this node streams, and how far behind their consumers are.

use gramme_api::status::Feed;
use gramme_core::PartitionId;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::collections::BTreeMap;
use std::fmt::Error;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// The buckets that have had a consumer at this node.
#[derive(Debug, Default)]
pub(crate) struct Feeds(Mutex<BTreeMap<String, BucketFeeds>>);

#[derive(Debug, Default)]
struct BucketFeeds {
    consumers: Vec<Weak<Progress>>,
    changes: u64,
    resets: u64,
}

/// One consumer's progress in the partitions that it still reads.
#[derive(Debug)]
pub(crate) struct Progress {
    partitions: Mutex<BTreeMap<PartitionId, Report>>,
    /// For how long a report that nothing is new holds.
    validity: Duration,
}

#[derive(Debug)]
struct Report {
    at: Instant,
    /// The lag at that time; `None` if the consumer was current.
    lag: Option<Duration>,
}

impl Feeds {
    /// Counts a consumer until its progress is dropped.
    pub(crate) fn open(&self, bucket: &str, validity: Duration) -> Arc<Progress> {
        let progress = Arc::new(Progress { partitions: Mutex::default(), validity });
        let mut buckets = lock(&self.0);
        let consumers = &mut buckets.entry(bucket.to_owned()).or_default().consumers;
        consumers.retain(|consumer| consumer.strong_count() > 0);
        consumers.push(Arc::downgrade(&progress));
        progress
    }

    pub(crate) fn count(&self, bucket: &str, changes: usize, is_reset: bool) {
        if let Some(feeds) = lock(&self.0).get_mut(bucket) {
            feeds.changes += changes as u64;
            feeds.resets += u64::from(is_reset);
        }
    }

    pub(crate) fn status(&self) -> Vec<Feed> {
        let status = |(bucket, feeds): (&String, &BucketFeeds)| {
            let lags =
                Vec::from_iter(feeds.consumers.iter().filter_map(Weak::upgrade).map(|own| own.lag().1));
            Feed {
                bucket: bucket.clone(),
                consumers: lags.len() as u64,
                lag_ms: lags.into_iter().max().unwrap_or_default().as_millis() as u64,
                changes: feeds.changes,
                resets: feeds.resets,
            }
        };
        lock(&self.0).iter().map(status).collect()
    }
}

impl Progress {
    pub(crate) fn report(&self, partition: PartitionId, lag: Option<Duration>) {
        lock(&self.partitions).insert(partition, Report { at: Instant::now(), lag });
    }

    pub(crate) fn finish(&self, partition: PartitionId) {
        lock(&self.partitions).remove(&partition);
    }

    /// Returns how many partitions are behind, and the age of the oldest change that the consumer may lack.
    pub(crate) fn lag(&self) -> (usize, Duration) {
        let lag = |Report { at, lag }: &Report| match lag {
            Some(lag) => Some(*lag + at.elapsed()),
            None => Some(at.elapsed()).filter(|age| *age > self.validity),
        };
        let lags = Vec::from_iter(lock(&self.partitions).values().filter_map(lag));
        (lags.len(), lags.into_iter().max().unwrap_or_default())
    }
}

impl Collector for Feeds {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let feeds = self.status();
        let mut family = |name: &str, help: &str, kind: MetricType, value: fn(&Feed) -> f64| {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            feeds.iter().try_for_each(|feed| {
                let labels = [("bucket", feed.bucket.as_str())];
                let mut sample = family.encode_family(&labels)?;
                match kind {
                    MetricType::Counter => {
                        sample.encode_counter::<[(&str, &str); 0], _, f64>(&value(feed), None)
                    }
                    _ => sample.encode_gauge(&value(feed)),
                }
            })
        };
        if feeds.is_empty() {
            return Ok(());
        }
        family("gramme_feed_consumers", "Change feeds that are being read.", MetricType::Gauge, |feed| {
            feed.consumers as f64
        })?;
        family("gramme_feed_lag_seconds", "The lag of the slowest consumer.", MetricType::Gauge, |feed| {
            feed.lag_ms as f64 / 1e3
        })?;
        family("gramme_feed_changes", "Puts and deletes sent to consumers.", MetricType::Counter, |feed| {
            feed.changes as f64
        })?;
        family(
            "gramme_feed_resets",
            "Partitions that a consumer had to read anew.",
            MetricType::Counter,
            |feed| feed.resets as f64,
        )
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_without_news_falls_behind_and_a_closed_feed_has_no_lag() {
        let feeds = Feeds::default();
        for (validity, behind) in [(Duration::MAX, 1), (Duration::ZERO, 2)] {
            let progress = feeds.open("carts", validity);
            progress.report(PartitionId(0), None);
            progress.report(PartitionId(1), Some(Duration::from_secs(9)));
            assert_eq!(progress.lag().0, behind);
            assert!(matches!(feeds.status()[..], [Feed { consumers: 1, lag_ms: 9000.., .. }]));
        }
        assert!(matches!(feeds.status()[..], [Feed { consumers: 0, lag_ms: 0, .. }]));
    }
}
