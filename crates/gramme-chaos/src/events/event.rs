//! The events, how they are injected, and what must hold during each.

use crate::proxy::Link;
use crate::test_cluster::TestCluster;
use clap::ValueEnum;
use gramme_cli::failure::Failure;
use rustix::process::Signal;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The help text of an event is also the label of its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Event {
    /// no fault
    Healthy,
    /// restart of 1 node
    Restart,
    /// restart of 2 of 5 nodes
    RestartTwo,
    /// kill -9
    Kill,
    /// silent death
    Death,
    /// pause of 0.5 s
    Pause,
    /// pause of 3 s
    LongPause,
    /// 600 ms per sync
    SlowDisk,
    /// broken link
    BrokenLink,
    /// one-way cut of a node
    OneWayCut,
    /// 5 % packet loss
    PacketLoss,
    /// 1 of 3 nodes cut off
    Partition,
    /// 2 of 5 nodes cut off
    PartitionTwo,
}

impl Event {
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no event is hidden").get_name().to_owned()
    }

    pub(super) fn description(self) -> String {
        self.to_possible_value()
            .and_then(|value| value.get_help().map(ToString::to_string))
            .expect("every event has a help text")
    }

    /// Returns the size of the cluster.
    pub(super) fn nodes(self) -> usize {
        if matches!(self, Event::RestartTwo | Event::PartitionTwo) { 5 } else { 3 }
    }

    /// Returns the nodes that the event hits, and that the clients avoid.
    pub(super) fn affected(self) -> Range<usize> {
        match self {
            Event::Healthy | Event::PacketLoss => 0..0,
            Event::RestartTwo | Event::PartitionTwo | Event::BrokenLink => 0..2,
            _ => 0..1,
        }
    }

    pub(super) fn forbids_errors(self) -> bool {
        matches!(self, Event::Healthy | Event::Restart | Event::RestartTwo | Event::SlowDisk)
    }

    /// Whether the cluster must behave like a single Redis server throughout.
    pub(super) fn forbids_anomalies(self) -> bool {
        self.forbids_errors() || matches!(self, Event::BrokenLink | Event::PacketLoss)
    }

    /// Whether W nodes become unreachable without warning, so that they may have the only copies of an acknowledged write.
    pub(super) fn can_hide_writes(self) -> bool {
        self == Event::PartitionTwo
    }

    /// Injects the event, with pauses for recovery, until `total` has passed. Returns when it began each time.
    pub(super) async fn repeat(
        self,
        cluster: &mut TestCluster,
        total: Duration,
    ) -> Result<Vec<Instant>, Failure> {
        let duration = match self {
            Event::Healthy | Event::SlowDisk | Event::BrokenLink | Event::PacketLoss => total,
            Event::Pause => Duration::from_millis(500),
            Event::Restart | Event::RestartTwo | Event::Kill | Event::Death => Duration::from_secs(1),
            Event::LongPause | Event::OneWayCut | Event::Partition | Event::PartitionTwo => {
                Duration::from_secs(3)
            }
        };
        let (until, mut onsets) = (Instant::now() + total, Vec::new());
        while Instant::now() < until {
            onsets.push(Instant::now());
            self.begin(cluster).await?;
            sleep(duration).await;
            self.end(cluster).await?;
            sleep(RECOVERY).await;
        }
        Ok(onsets)
    }

    async fn begin(self, cluster: &mut TestCluster) -> Result<(), Failure> {
        cluster.network.set(self.links(if self == Event::PacketLoss {
            Link::Lossy { percent: 5 }
        } else {
            Link::Blocked
        }));
        match self {
            Event::Restart | Event::RestartTwo => cluster.stop_nodes(self.affected(), Signal::TERM).await,
            Event::Kill => cluster.stop_nodes(self.affected(), Signal::KILL).await,
            Event::Death => cluster.kill(0).await,
            Event::Pause | Event::LongPause => cluster.signal(0, Signal::STOP),
            Event::SlowDisk => cluster.delay_syncs(0, Duration::from_millis(600)).await?,
            _ => {}
        }
        Ok(())
    }

    async fn end(self, cluster: &mut TestCluster) -> Result<(), Failure> {
        if self == Event::Death {
            // The rebooted machine resets its old connections, and what was in flight is lost.
            cluster.network.set(self.links(Link::Refused));
            sleep(RESET).await;
        }
        cluster.network.heal();
        match self {
            Event::Restart | Event::RestartTwo | Event::Kill | Event::Death => {
                cluster.start_nodes(self.affected()).await?
            }
            Event::Pause | Event::LongPause => cluster.signal(0, Signal::CONT),
            Event::SlowDisk => cluster.delay_syncs(0, Duration::ZERO).await?,
            _ => {}
        }
        Ok(())
    }

    /// Returns the links that the event hits, in this state.
    fn links(self, state: Link) -> impl Iterator<Item = ((usize, usize), Link)> {
        let is_hit = move |(from, to): &(usize, usize)| {
            let (from, to) = (self.affected().contains(from), self.affected().contains(to));
            match self {
                Event::Death | Event::Partition | Event::PartitionTwo => from != to,
                Event::BrokenLink => from && to,
                Event::OneWayCut => from,
                Event::PacketLoss => true,
                _ => false,
            }
        };
        let pairs = (0..self.nodes()).flat_map(move |from| (0..self.nodes()).map(move |to| (from, to)));
        pairs.filter(is_hit).map(move |pair| (pair, state))
    }
}

/// How long the clients work after each occurrence.
const RECOVERY: Duration = Duration::from_secs(2);
/// The time that the proxy gets to break connections.
const RESET: Duration = Duration::from_millis(20);
