//! Simulated administrators, who change the ring: which changes they make, at which node, and how long they keep trying. Their commands are
//! part of a plan's faults, so that they are saved and shrunk with the plan.
//!
//! An administrator stages one or more changes, and then commits everything that is staged. Two administrators may send commands at the
//! same time to two nodes, even on both sides of a network partition.
//!
//! The administrators do not check whether a command makes sense. Nodes must decline what cannot be done.

use crate::harness::cluster::{Cluster, STRICT_BUCKET, region_name};
use crate::workload::nemesis::{BEGIN_MS, Fault, TimedFault};
use crate::workload::options::RunOptions;
use crate::world::name;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use gramme_node::request::{AdminRequest, Call, ChangeRequest, RegionChange, Request, Response};
use serde::{Deserialize, Serialize};

/// An admin command. Machines are identified by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminCommand {
    /// Stages the join of a machine.
    Join {
        node: usize,
        weight: u32,
    },
    /// Stages the departure of a member, which hands over its data.
    Leave {
        node: usize,
    },
    /// Stages declaring a member lost.
    Lost {
        node: usize,
    },
    /// Stages replacing a member with a machine. This also declares the member lost if it is down.
    Replace {
        /// The member that leaves.
        old: usize,
        /// The machine that joins.
        new: usize,
        /// Whether to replace the member even if it is up.
        force: bool,
    },
    /// Stages a new weight for a member.
    Weight {
        node: usize,
        weight: u32,
    },
    /// Stages a new zone for a member.
    Zone {
        node: usize,
        zone: usize,
    },
    /// Stages a new N.
    Copies {
        n: usize,
    },
    /// Stages a change of the link with another region.
    AddRegion {
        region: usize,
    },
    ParkRegion {
        region: usize,
    },
    ReturnRegion {
        region: usize,
    },
    RemoveRegion {
        region: usize,
    },
    /// Removes all staged changes.
    Unstage,
    /// Fetches the plan and commits it.
    Commit,
    /// Fetches the plan and commits it, even if only a minority of the members is reachable.
    Force,
    /// Aborts the change in progress.
    Abort,
    /// Converts the Redis clients' bucket, converts it back, or recovers it.
    MakeStrict,
    MakeOrdinary,
    Recover,
}

impl AdminCommand {
    /// Returns the request for this command, or `None` for a commit, which needs the hash of the current plan.
    fn request(self) -> Option<Request> {
        let wanted = match self {
            AdminCommand::Join { node, weight } => {
                ChangeRequest::Join { node: name(node), weight: Some(weight), zone: None }
            }
            AdminCommand::Leave { node } => ChangeRequest::Leave { node: name(node), lost: false },
            AdminCommand::Lost { node } => ChangeRequest::Leave { node: name(node), lost: true },
            AdminCommand::Replace { old, new, force } => {
                ChangeRequest::Replace { old: name(old), new: name(new), force }
            }
            AdminCommand::Weight { node, weight } => ChangeRequest::Weight { node: name(node), weight },
            AdminCommand::Zone { node, zone } => {
                ChangeRequest::Zone { node: name(node), zone: format!("z{zone}") }
            }
            AdminCommand::Copies { n } => ChangeRequest::Copies { n },
            AdminCommand::AddRegion { region } => region_change(region, RegionChange::Add),
            AdminCommand::ParkRegion { region } => region_change(region, RegionChange::Park),
            AdminCommand::ReturnRegion { region } => region_change(region, RegionChange::Return),
            AdminCommand::RemoveRegion { region } => {
                region_change(region, RegionChange::Remove { lost: true })
            }
            AdminCommand::Unstage => return Some(AdminRequest::Unstage.into()),
            AdminCommand::Abort => return Some(AdminRequest::Abort.into()),
            AdminCommand::MakeStrict => {
                return Some(AdminRequest::MakeStrict(STRICT_BUCKET.to_owned()).into());
            }
            AdminCommand::MakeOrdinary => {
                return Some(AdminRequest::MakeOrdinary(STRICT_BUCKET.to_owned()).into());
            }
            AdminCommand::Recover => return Some(AdminRequest::Recover(STRICT_BUCKET.to_owned()).into()),
            AdminCommand::Commit | AdminCommand::Force => return None,
        };
        Some(AdminRequest::Stage(wanted).into())
    }

    /// Returns the event that the log counts once a node has executed the command.
    fn event_name(self) -> &'static str {
        match self {
            AdminCommand::Commit => "ring committed",
            AdminCommand::Force => "ring forced",
            AdminCommand::Abort => "ring aborted",
            AdminCommand::Unstage => "ring unstaged",
            AdminCommand::MakeStrict => "made strict",
            AdminCommand::MakeOrdinary => "made ordinary",
            AdminCommand::Recover => "strict recovered",
            _ => "ring staged",
        }
    }
}

fn region_change(region: usize, change: RegionChange) -> ChangeRequest {
    ChangeRequest::Region { region: region_name(region), change }
}

/// Sends a command to a host, and retries for a while if the node declines. If the host does not respond, the next attempt goes to the next
/// host.
pub async fn execute(cluster: Cluster, first: usize, command: AdminCommand) {
    let world = cluster.world().clone();
    let until = world.now() + RETRY_MS * 1_000_000;
    let mut host = first;
    loop {
        let result = attempt(&cluster, host, command).await;
        world.note("order", host as u64, 0, || format!("{command:?} at {}: {result:?}", name(host)));
        match result {
            CommandResult::Done => {
                world.log.borrow_mut().count(command.event_name());
                if matches!(command, AdminCommand::Commit | AdminCommand::Force | AdminCommand::Abort) {
                    world.log.borrow_mut().count(CHANGED);
                }
                return;
            }
            CommandResult::Declined(_) => world.log.borrow_mut().count("ring declined"),
            CommandResult::NoResponse => {
                let next = host + cluster.options().region_count();
                host = if next < world.host_count() { next } else { cluster.options().region_of(host) };
            }
        }
        if world.now() >= until {
            return;
        }
        Sleep::span(world.clone(), PAUSE_MS * 1_000_000).await;
    }
}

/// The result of one attempt at a command.
#[derive(Debug)]
enum CommandResult {
    Done,
    Declined(#[allow(dead_code, reason = "for the log")] String),
    NoResponse,
}

async fn attempt(cluster: &Cluster, host: usize, command: AdminCommand) -> CommandResult {
    let request = match command.request() {
        Some(request) => request,
        None => match call(cluster, host, AdminRequest::Plan.into()).await {
            Some(Response::Planned(planned)) if command == AdminCommand::Force => {
                AdminRequest::ForceCommit(planned.plan.hash()).into()
            }
            Some(Response::Planned(planned)) => AdminRequest::Commit(planned.plan.hash()).into(),
            Some(Response::Declined(reason)) => return CommandResult::Declined(reason),
            _ => return CommandResult::NoResponse,
        },
    };
    match call(cluster, host, request).await {
        Some(Response::Ring(_) | Response::Committed(_) | Response::Published | Response::Recovered(_)) => {
            CommandResult::Done
        }
        Some(Response::Declined(reason)) => CommandResult::Declined(reason),
        _ => CommandResult::NoResponse,
    }
}

async fn call(cluster: &Cluster, host: usize, request: Request) -> Option<Response> {
    cluster.call(host, Call::new(1_000, request)).await.response()
}

/// Generates the admin commands, and picks the host that is destroyed, for a run in which the ring changes.
pub fn draw(seed: u64, options: &RunOptions) -> Vec<TimedFault> {
    if options.spares == 0 {
        return Vec::new();
    }
    let mut generator =
        Generator { rng: Rng::stream(seed, "admin", 0), options, faults: Vec::new(), doomed: None };
    let mut at = BEGIN_MS + generator.rng.below(600);
    while at < options.length_ms {
        generator.episode(at);
        at += generator.rng.between(200, 1_800);
    }
    generator.faults
}

struct Generator<'a> {
    rng: Rng,
    options: &'a RunOptions,
    faults: Vec<TimedFault>,
    /// The host that is destroyed, if there is one.
    doomed: Option<usize>,
}

impl Generator<'_> {
    fn episode(&mut self, at: u64) {
        if self.options.loses_node && self.doomed.is_none() && self.rng.chance(350) {
            return self.destroy_member(at);
        }
        match self.rng.below(20) {
            0 | 1 => {
                let host = self.machine();
                self.schedule(at, host, AdminCommand::Abort);
            }
            2 => {
                let host = self.machine();
                self.schedule(at, host, AdminCommand::Unstage);
            }
            // Two administrators send commands at the same time.
            3..=5 => {
                for _ in 0..2 {
                    let host = self.machine();
                    let change = self.random_change();
                    self.schedule(at, host, change);
                    self.schedule(at + 40, host, AdminCommand::Commit);
                }
            }
            _ => {
                let host = self.machine();
                for _ in 0..self.rng.between(1, 3) {
                    let change = self.random_change();
                    self.schedule(at, host, change);
                }
                let later = self.rng.between(20, 400);
                let host = if self.rng.chance(700) { host } else { self.machine() };
                self.schedule(at + later, host, AdminCommand::Commit);
            }
        }
    }

    /// Destroys a member. Some time later an administrator replaces it or declares it lost.
    fn destroy_member(&mut self, at: u64) {
        let node = self.rng.index(self.options.hosts);
        self.doomed = Some(node);
        self.faults.push(TimedFault { at_ms: at, fault: Fault::Destroy { host: node } });
        let later = at + self.rng.between(300, 2_500);
        let host = self.machine();
        let new = self.spare();
        let command = match self.rng.chance(700) {
            true => AdminCommand::Replace { old: node, new, force: false },
            false => AdminCommand::Lost { node },
        };
        self.schedule(later, host, command);
        self.schedule(later + 5_000, host, AdminCommand::Commit);
        self.schedule(later + 7_500, host, AdminCommand::Commit);
    }

    fn random_change(&mut self) -> AdminCommand {
        let (node, weight) = (self.machine(), self.rng.pick(&[1, 1, 2, 3]));
        match self.rng.below(20) {
            0..=7 => AdminCommand::Join { node: self.spare(), weight },
            8..=12 => AdminCommand::Leave { node },
            13..=15 => AdminCommand::Replace { old: node, new: self.spare(), force: self.rng.chance(900) },
            16..=18 => AdminCommand::Weight { node, weight },
            _ => AdminCommand::Zone { node, zone: self.rng.index(3) },
        }
    }

    fn machine(&mut self) -> usize {
        self.rng.index(self.options.machines())
    }

    fn spare(&mut self) -> usize {
        self.options.hosts + self.rng.index(self.options.spares)
    }

    fn schedule(&mut self, at_ms: u64, host: usize, schedule: AdminCommand) {
        self.faults.push(TimedFault { at_ms, fault: Fault::Order { host, order: schedule } });
    }
}

/// The name under which the log counts every committed or aborted change of the ring.
pub const CHANGED: &str = "ring changed";
/// How long an administrator retries a command, in milliseconds.
const RETRY_MS: u64 = 6_000;
const PAUSE_MS: u64 = 400;
