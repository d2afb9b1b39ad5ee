//! The faults of a run. They are injected one at a time, into one node or into some links.

use super::proxy::Link;
use super::regions::Topology;
use super::test_cluster::{TestCluster, copy_dir, remove_dir};
use clap::ValueEnum;
use fastrand::Rng;
use gramme_cli::failure::Failure;
use rustix::process::Signal;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Fault {
    /// Kill a node (SIGKILL) and start it again
    Kill,
    /// Freeze a node (SIGSTOP), then resume it
    Stop,
    /// Partition the network: cut all links of a node, only its incoming or only its outgoing ones, or just the link between two nodes
    Cut,
    /// Make all links of one node slow
    Slow,
    /// Kill a node, empty its directory, start it again
    Wipe,
    /// Kill a node, put an old copy of its directory in place, start it again
    OldCopy,
    /// Cut the link between two regions, in both directions or in one. With this fault, the run has two regions, 100 ms apart
    Ocean,
}

impl Fault {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Fault::Kill => "kill",
            Fault::Stop => "stop",
            Fault::Cut => "cut",
            Fault::Slow => "slow",
            Fault::Wipe => "wipe",
            Fault::OldCopy => "old-copy",
            Fault::Ocean => "ocean",
        }
    }
}

/// How long the faults last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    /// How long every fault lasts except a freeze.
    pub(super) hold: Duration,
    /// How long a node is frozen.
    pub(super) stop: Duration,
    /// The age of the copy from which a node's directory is restored.
    pub(super) copy_age: Duration,
}

/// A fault that was chosen for a round.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) fault: Fault,
    node: usize,
    cut: Vec<((usize, usize), Link)>,
    /// A description of the fault, for the table in the report.
    pub(super) description: String,
    /// When the copy of the directory was taken.
    copied: Option<Instant>,
}

/// Chooses the node and the links for a fault of this kind.
pub(super) fn draw(fault: Fault, topology: Topology, rng: &mut Rng) -> Plan {
    draw_at(rng.usize(..topology.nodes()), fault, topology, rng)
}

/// Chooses the links for a fault that hits `node`.
pub(super) fn draw_at(node: usize, fault: Fault, topology: Topology, rng: &mut Rng) -> Plan {
    let nodes = topology.nodes();
    let others = || (0..nodes).filter(move |other| *other != node);
    let other = (node + 1 + rng.usize(..nodes - 1)) % nodes;
    let both = |a: usize, b: usize, link: Link| [((a, b), link), ((b, a), link)];
    let all_links = |link: Link| Vec::from_iter(others().flat_map(|other| both(node, other, link)));
    let without_links = |description: String| (Vec::new(), description);
    let (cut, description) = match fault {
        Fault::Kill => without_links(format!("kill -9 node {node}")),
        Fault::Stop => without_links(format!("SIGSTOP node {node}")),
        Fault::Wipe => without_links(format!("wipe node {node}")),
        Fault::OldCopy => without_links(format!("old copy of node {node}")),
        Fault::Slow => {
            (all_links(Link::Late(SLOW)), format!("{} ms on all links of node {node}", SLOW.as_millis()))
        }
        Fault::Ocean => match rng.u32(..3) {
            0 => (topology.ocean(Link::Blocked), "regions cut apart".to_string()),
            1 => (topology.ocean(Link::Refused), "regions refuse each other".to_string()),
            _ => {
                let mut links = topology.ocean(Link::Blocked);
                links.retain(|&((from, _), _)| topology.region_of(from) == topology.region_of(node));
                (links, format!("the region of node {node} receives, sends nothing"))
            }
        },
        Fault::Cut => match rng.u32(..5) {
            0 => (all_links(Link::Blocked), format!("node {node} cut off")),
            1 => (all_links(Link::Refused), format!("node {node} refused by all")),
            2 => (
                others().map(|other| ((node, other), Link::Blocked)).collect(),
                format!("node {node} receives, sends nothing"),
            ),
            3 => (
                others().map(|other| ((other, node), Link::Blocked)).collect(),
                format!("node {node} sends, receives nothing"),
            ),
            _ => (both(node, other, Link::Blocked).to_vec(), format!("nodes {node} and {other} cut apart")),
        },
    };
    Plan { fault, node, cut, description, copied: None }
}

impl Plan {
    /// Returns the nodes that the fault hits: one node, or both ends of the only link that is cut.
    pub(super) fn nodes(&self) -> Vec<usize> {
        match self.cut[..] {
            [((from, to), _), (back, _)] if back == (to, from) => vec![from, to],
            _ => vec![self.node],
        }
    }

    /// Makes the copy that the fault needs, before the clients begin.
    pub(super) async fn prepare(&mut self, cluster: &mut TestCluster) -> Result<(), Failure> {
        if self.fault == Fault::OldCopy {
            // Stop the node while its directory is copied, as an operator would to get a usable copy.
            let copy = cluster.scratch_path("old-copy");
            remove_dir(&copy)?;
            cluster.kill(self.node).await;
            copy_dir(&cluster.data(self.node), &copy)?;
            cluster.restart(self.node).await?;
            self.copied = Some(Instant::now());
        }
        Ok(())
    }

    /// Returns how long the clients work before the fault.
    pub(super) fn lead(&self, usual: Duration, times: &Times) -> Duration {
        let age = self.copied.map(|at| times.copy_age.saturating_sub(at.elapsed()));
        usual.max(age.unwrap_or_default())
    }

    /// Injects the fault, and ends it. Returns how long a restarted node took until it served requests.
    pub(super) async fn inject(
        &self,
        cluster: &mut TestCluster,
        times: &Times,
    ) -> Result<Option<Duration>, Failure> {
        let node = self.node;
        match self.fault {
            Fault::Kill | Fault::Wipe | Fault::OldCopy => {
                cluster.kill(node).await;
                sleep(times.hold).await;
                if self.fault != Fault::Kill {
                    remove_dir(&cluster.data(node))?;
                }
                if self.fault == Fault::OldCopy {
                    copy_dir(&cluster.scratch_path("old-copy"), &cluster.data(node))?;
                }
                cluster.restart(node).await.map(Some)
            }
            Fault::Stop => {
                cluster.signal(node, Signal::STOP);
                sleep(times.stop).await;
                cluster.signal(node, Signal::CONT);
                Ok(None)
            }
            Fault::Cut | Fault::Slow | Fault::Ocean => {
                cluster.network.set(self.cut.iter().copied());
                sleep(times.hold).await;
                cluster.network.heal();
                Ok(None)
            }
        }
    }
}

/// The delay of a slow link.
const SLOW: Duration = Duration::from_millis(300);
