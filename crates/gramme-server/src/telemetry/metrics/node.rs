//! Node-wide metrics: process, memory, disk, certificates, reachable members and readiness. Unknown values are omitted, because 0 would be
//! misleading.

use crate::config::tls::Validity;
use crate::net::Door;
use crate::telemetry::host_report::Disk;
use crate::telemetry::memory::status_bytes;
use gramme_api::regions::Region;
use gramme_node::{Memory, Pressure};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::time::{ClockId, clock_gettime};
use std::fmt::Error;
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Clone, Debug, Default)]
pub(crate) struct Sample {
    pub(crate) disk: Option<Disk>,
    pub(crate) memory: Option<Memory>,
    /// The node's certificate, and then the client-facing one.
    pub(crate) certificates: Vec<Validity>,
    /// Whether the node is ready, the number of members, and how many of them it reaches.
    pub(crate) cluster: Option<(bool, usize, usize)>,
    pub(crate) regions: Vec<Region>,
    /// For each [`Door`], how many connections are open, and how many it has accepted and refused since the start.
    pub(crate) connections: [[usize; 3]; 2],
}

/// Exports the latest [`Sample`], and the metrics of the process.
#[derive(Debug)]
pub(crate) struct NodeMetrics {
    start_ms: u64,
    sample: Mutex<Sample>,
}

impl NodeMetrics {
    /// Starts with an empty sample, and records the current time as the process's start time.
    pub(super) fn new() -> Arc<NodeMetrics> {
        Arc::new(NodeMetrics { start_ms: crate::os::clock::wall_ms(), sample: Mutex::default() })
    }

    pub(crate) fn update(&self, sample: Sample) {
        *self.sample.lock().unwrap_or_else(PoisonError::into_inner) = sample;
    }
}

impl Collector for NodeMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let mut gauge = |name: &str, help: &str, value: Option<f64>| match value {
            Some(value) => ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?),
            None => Ok(()),
        };
        let sample = self.sample.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let float = |number: u64| number as f64;
        gauge(
            "process_start_time_seconds",
            "When this process started, in seconds since 1970.",
            Some(float(self.start_ms) / 1000.0),
        )?;
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        gauge(
            "process_resident_memory_bytes",
            "Memory that this process has in RAM.",
            status_bytes(&status, "VmRSS:").map(float),
        )?;
        gauge(
            "process_virtual_memory_bytes",
            "Size of this process's address space.",
            status_bytes(&status, "VmSize:").map(float),
        )?;
        gauge(
            "gramme_memory_used_bytes",
            "Memory that this node has allocated, which counts against its limit.",
            sample.memory.map(|memory| float(memory.used_bytes)),
        )?;
        gauge(
            "gramme_memory_evictable_bytes",
            "The part of the allocated memory that eviction can free.",
            sample.memory.map(|memory| float(memory.evictable_bytes)),
        )?;
        gauge(
            "gramme_memory_limit_bytes",
            "The memory limit: storage.memory_mb, or its default.",
            sample.memory.map(|memory| float(memory.limits.limit_bytes)),
        )?;
        gauge(
            "gramme_memory_full",
            "1 while the node refuses writes that need more memory, else 0.",
            sample.memory.map(|memory| f64::from(memory.pressure >= Pressure::Full)),
        )?;
        gauge(
            "gramme_disk_bytes",
            "Size of the file system of the data directory.",
            sample.disk.map(|disk| float(disk.bytes)),
        )?;
        gauge(
            "gramme_disk_free_bytes",
            "Space available to this process on that file system.",
            sample.disk.map(|disk| float(disk.free_bytes)),
        )?;
        gauge(
            "gramme_disk_reserve_bytes",
            "With less free space than this, the node refuses writes.",
            sample.disk.map(|disk| float(disk.reserve_bytes)),
        )?;
        let cluster = |pick: fn((bool, usize, usize)) -> usize| sample.cluster.map(|c| pick(c) as f64);
        gauge(
            "gramme_ready",
            "1 if /readyz answers 200, or would if the node were not leaving the cluster; else 0.",
            cluster(|(ready, ..)| usize::from(ready)),
        )?;
        gauge("gramme_members", "Members of the cluster.", cluster(|(_, members, _)| members))?;
        gauge(
            "gramme_members_up",
            "Members that this node reaches, itself included.",
            cluster(|(.., reachable)| reachable),
        )?;
        let now = float(crate::os::clock::wall_ms()) / 1000.0;
        let mut certificates =
            |name: &str, help: &str, metric: &dyn Fn(&Validity) -> f64| -> Result<(), Error> {
                let Some(own) = sample.certificates.first() else { return Ok(()) };
                let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
                family.encode_gauge(&metric(own))?;
                match sample.certificates.get(1) {
                    Some(client_facing) => {
                        family.encode_family(&[("of", "clients")])?.encode_gauge(&metric(client_facing))
                    }
                    None => Ok(()),
                }
            };
        certificates(
            "gramme_certificate_remaining_seconds",
            "Time until the TLS certificate in use expires; negative after that.",
            &|term| float(term.expires_at) - now,
        )?;
        certificates(
            "gramme_certificate_lifetime_seconds",
            "Length of the TLS certificate's validity period.",
            &|term| float(term.lifetime),
        )?;
        for (position, (name, help, kind)) in CONNECTIONS.into_iter().enumerate() {
            let mut family = encoder.encode_descriptor(name, help, None, kind)?;
            for door in [Door::Http, Door::Resp] {
                let (count, label) =
                    (sample.connections[door as usize][position] as u64, [("door", door.as_str())]);
                match kind {
                    MetricType::Gauge => ConstGauge::new(count).encode(family.encode_family(&label)?)?,
                    _ => ConstCounter::new(count).encode(family.encode_family(&label)?)?,
                }
            }
        }
        super::regions::encode(&mut encoder, &sample.regions)?;
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
        let help = "Processor time that this process has used.";
        ConstCounter::new(cpu).encode(encoder.encode_descriptor(
            "process_cpu_seconds",
            help,
            None,
            MetricType::Counter,
        )?)
    }
}

const CONNECTIONS: [(&str, &str, MetricType); 3] = [
    ("gramme_open_connections", "Connections of clients.", MetricType::Gauge),
    ("gramme_accepted_connections", "Connections of clients that were accepted.", MetricType::Counter),
    ("gramme_refused_connections", "Connections that were refused at the limit.", MetricType::Counter),
];
