//! The metrics of the links with other regions. Only linked regions have any, so parking a region also ends its alerts.

use gramme_api::regions::{Link, Region};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use std::fmt::Error;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, regions: &[Region]) -> Result<(), Error> {
    let linked: Vec<&Region> = regions.iter().filter(|region| region.link == Link::Linked).collect();
    if linked.is_empty() {
        return Ok(());
    }
    let mut gauge = |name: &str, help: &str, value: fn(&Region) -> f64| {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        linked.iter().try_for_each(|region| {
            family.encode_family(&[("region", region.name.as_str())])?.encode_gauge(&value(region))
        })
    };
    gauge(
        "gramme_region_up",
        "1 if the region answers this node and has linked its region, else 0.",
        |region| f64::from(region.reachable && region.has_linked),
    )?;
    gauge(
        "gramme_region_lag_seconds",
        "How long this node's writes wait for the region's confirmation.",
        |region| region.lag_ms as f64 / 1000.0,
    )?;
    gauge("gramme_region_waiting_writes", "Writes that the region has missed.", |region| {
        region.outgoing_writes as f64
    })?;
    gauge(
        "gramme_region_waiting_tombstones",
        "Tombstones that stay because the region is not connected.",
        |region| region.waiting_tombstones as f64,
    )?;
    let help = "Bytes that this node has sent to the region, after compression.";
    let mut family =
        encoder.encode_descriptor("gramme_region_sent_bytes", help, None, MetricType::Counter)?;
    linked.iter().try_for_each(|region| {
        ConstCounter::new(region.sent_bytes)
            .encode(family.encode_family(&[("region", region.name.as_str())])?)
    })
}
