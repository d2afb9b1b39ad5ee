//! Workers that take jobs with blocking pops while a fault begins. They stand in for the server's connections: they end the delivery of
//! what they receive, and sometimes disconnect first.

use super::{JobClients, command, jobs_in};
use crate::world::executor::Owner;
use crate::world::node_id;
use crate::world::timer::Sleep;
use futures_util::future::join_all;
use gramme_core::ring::partition_of;
use gramme_core::{Key, Outcome};
use gramme_wire::transact::Run;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockingOptions {
    /// When the workers begin, in simulated milliseconds. The queues are filled a second earlier.
    pub from_ms: u64,
    /// The host that the fault concerns.
    pub victim: usize,
    pub fate: Fate,
}

/// What happens to the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    Dies,
    /// It is paused or cut off. It has no workers and is no queue's primary, so it can only be a keeper.
    IsAbsent,
    /// Some other node can reach it whenever it runs.
    StaysReachable,
}

struct Queue {
    name: String,
    is_sorted: bool,
}

/// The jobs that a pop has taken.
#[derive(Debug)]
struct Popped {
    jobs: Vec<u64>,
    /// If not, the worker has disconnected, and its node puts the jobs back.
    is_received: bool,
}

pub(super) async fn run(clients: &JobClients, options: &BlockingOptions) -> Result<(), String> {
    let cluster = &clients.cluster;
    let survivor = (options.victim + 1) % cluster.options().hosts;
    clients.sleep_until(options.from_ms - 1_000).await;
    let queues = choose_queues(clients, options);
    for (first, queue) in (0..).step_by(JOBS_MAX).zip(&queues) {
        // Some queues run empty, and some are large collections.
        let jobs = first..first + [12, 80, JOBS_MAX as u64][clients.below(3)];
        let argument = |job: u64| if queue.is_sorted { format!(" {job} {job}") } else { format!(" {job}") };
        let verb = if queue.is_sorted { "ZADD" } else { "RPUSH" };
        let push = format!("{verb} {}{}", queue.name, jobs.clone().map(argument).collect::<String>());
        clients.require(survivor, clients.cluster.database(), &[&push]).await?;
        clients.history.borrow_mut().pushed.extend(jobs);
    }
    clients.sleep_until(options.from_ms).await;
    let doors =
        (0..cluster.options().hosts).filter(|&host| options.fate != Fate::IsAbsent || host != options.victim);
    let workers = doors.flat_map(|host| queues.iter().map(move |queue| work(clients, options, host, queue)));
    join_all(workers).await;
    let settle_ms = if cluster.options().regions.is_some() { 2 * SETTLE_MS } else { SETTLE_MS };
    clients.sleep_until(clients.now_ms().max(cluster.options().length_ms) + settle_ms).await;
    for queue in &queues {
        let read = format!("{} {} 0 -1", if queue.is_sorted { "ZRANGE" } else { "LRANGE" }, queue.name);
        let remaining = clients.require(survivor, clients.cluster.database(), &[&read]).await?;
        clients.history.borrow_mut().found.extend(jobs_in(&remaining));
    }
    Ok(())
}

fn choose_queues(clients: &JobClients, options: &BlockingOptions) -> Vec<Queue> {
    let layout = clients.cluster.first_layout(0);
    let is_eligible = |name: &String| {
        let key = Key::new("default", name.as_bytes()).expect("the key is valid");
        options.fate != Fate::IsAbsent
            || layout.homes(partition_of(&key, layout.partitions()))[0] != node_id(options.victim)
    };
    let names = (clients.below(1_000)..).map(|number| format!("jobs/{number}")).filter(is_eligible);
    names.take(QUEUES).map(|name| Queue { name, is_sorted: clients.below(3) == 0 }).collect()
}

async fn work(clients: &JobClients, options: &BlockingOptions, host: usize, queue: &Queue) {
    let mut taken = Vec::new();
    for _ in 0..POPS {
        let (line, count) = match clients.below(3) {
            _ if queue.is_sorted => (format!("BZPOPMIN {} 0", queue.name), 1),
            0 => (format!("BLMPOP 0 1 {} RIGHT COUNT 2", queue.name), 2),
            _ => (format!("BLPOP {} 0", queue.name), 1),
        };
        let result = pop(clients, host, &line).await;
        let world = clients.cluster.world();
        world.note("jobs", host as u64, 0, || format!("{line}: {result:?}"));
        match result {
            Ok(Popped { jobs, is_received }) => {
                taken.extend(jobs.into_iter().map(|job| (job, is_received, world.now())))
            }
            // A strict bucket puts back only what a pop has really taken.
            Err(Outcome::MaybeApplied)
                if options.fate == Fate::Dies && !clients.cluster.uses_strict_bucket() =>
            {
                clients.history.borrow_mut().interrupted += count
            }
            Err(_) => {}
        }
        clients.sleep_until(clients.now_ms() + clients.below(8) as u64).await;
    }
    clients.sleep_until(clients.now_ms() + CONFIRMATION_MS).await;
    let mut history = clients.history.borrow_mut();
    for (job, is_received, at) in taken {
        history.found.extend(is_received.then_some(job));
        // A node of the first region acts as a second door for the workers of the other.
        let is_forwarded = clients.cluster.options().region_of(host) != 0;
        let span = CONFIRMATION_MS * 1_000_000;
        let dead = clients.cluster.ended_between(if is_forwarded { at - span } else { at }, at + span);
        if options.fate == Fate::Dies && (dead.contains(&host) || is_forwarded && !dead.is_empty()) {
            history.last_of_dead_door.insert(job);
        }
    }
}

async fn pop(clients: &JobClients, host: usize, line: &str) -> Result<Popped, Outcome> {
    let (world, shards) = (clients.cluster.world().clone(), clients.cluster.nodes(host));
    let boot = world.boot_of(host).filter(|_| world.listens(host)).ok_or(Outcome::NotApplied)?;
    let node = shards[clients.below(shards.len())].clone();
    let (run, (sender, receiver)) =
        (Run::pipeline(vec![command(clients.cluster.database(), line)]), oneshot::channel());
    let (has_disconnected, sending_ns) = (clients.below(16) == 0, clients.below(2_000_000) as u64);
    clients.cluster.world().spawn(Owner::Host { host, boot }, "connection", async move {
        let popped = node.submit_blocking(run, Default::default()).await;
        Sleep::span(world, sending_ns).await;
        _ = sender.send(match popped {
            Ok((ran, delivery)) => {
                delivery.filter(|_| !has_disconnected).into_iter().for_each(gramme_node::Delivery::end);
                Ok(Popped {
                    jobs: ran.replies.iter().flat_map(jobs_in).collect(),
                    is_received: !has_disconnected,
                })
            }
            Err(failure) => Err(failure.outcome),
        });
    });
    receiver.await.unwrap_or(Err(Outcome::MaybeApplied))
}

const QUEUES: usize = 2;
const JOBS_MAX: usize = 300;
/// How many pops each worker sends.
const POPS: usize = 16;
/// The time within which a keeper learns that a delivery has ended.
const CONFIRMATION_MS: u64 = 300;
/// The time within which all elements are put back, once the faults have ended.
const SETTLE_MS: u64 = 7_000;
