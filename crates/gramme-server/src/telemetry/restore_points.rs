//! The newest restore point that a follower has reported to this node. Nodes cannot see the storage, so they know only what it reports.

use gramme_api::status::RestorePoint;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::fmt::Error;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// The last report, and when it arrived.
#[derive(Debug, Default)]
pub(crate) struct RestorePoints(Mutex<Option<(RestorePoint, Instant)>>);

impl RestorePoints {
    pub(crate) fn report(&self, point: RestorePoint, now: Instant) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((point, now));
    }

    pub(crate) fn newest(&self, now: Instant) -> Option<RestorePoint> {
        let (point, reported_at) = (*self.0.lock().unwrap_or_else(PoisonError::into_inner))?;
        let silent_ms = now.saturating_duration_since(reported_at).as_millis() as u64;
        let is_recent = silent_ms.saturating_sub(point.interval_ms.saturating_mul(3)) < FORGOTTEN_AFTER_MS;
        is_recent.then_some(RestorePoint { age_ms: point.age_ms.saturating_add(silent_ms), ..point })
    }
}

impl Collector for RestorePoints {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(point) = self.newest(Instant::now()) else { return Ok(()) };
        for (name, help, ms) in [
            ("gramme_restore_point_age_seconds", "The age of the newest restore point.", point.age_ms),
            ("gramme_restore_point_interval_seconds", "The time between restore points.", point.interval_ms),
        ] {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&(ms as f64 / 1e3))?;
        }
        Ok(())
    }
}

/// A follower that has been late for this long was probably stopped on purpose.
const FORGOTTEN_AFTER_MS: u64 = 24 * 3_600_000;

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_point_ages_until_its_follower_is_forgotten() {
        let (points, start) = (RestorePoints::default(), Instant::now());
        let age_after =
            |seconds| points.newest(start + Duration::from_secs(seconds)).map(|point| point.age_ms);
        assert_eq!(age_after(0), None);
        points.report(RestorePoint { age_ms: 700, interval_ms: 60_000 }, start);
        assert_eq!([5, 86_400, 87_000].map(age_after), [Some(5_700), Some(86_400_700), None]);
    }
}
