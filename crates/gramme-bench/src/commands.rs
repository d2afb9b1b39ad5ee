//! Benchmarks Redis commands other than single-key GET and SET: counters, lists, scripts and multi-key commands.
//!
//! The clients are spread evenly over the nodes, and run in a closed loop. Nothing is retried: an error reply counts as a failure, and a
//! broken connection ends the run.

mod workloads;

pub use workloads::CommandWorkload;

use crate::cpu::{used, with_descendants};
use crate::link::Link;
use crate::protocol::{Reply, command};
use crate::run::Load;
use crate::tally::{Latency, empty_histogram, latency};
use fastrand::Rng;
use rustix::event::{PollFd, Timespec, poll};
use serde::Serialize;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use workloads::Request;

/// The result of one workload.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CommandReport {
    pub workload: &'static str,
    pub clients: usize,
    /// The operations per second that succeeded.
    pub done_per_second: f64,
    /// The servers' CPU time per operation in microseconds, if their processes were given.
    pub cpu_us: Option<f64>,
    pub latency: Latency,
    /// How many operations got an error reply.
    pub failed: u64,
    pub first_error: Option<String>,
}

struct Client {
    node: SocketAddr,
    link: Link,
    /// The requests of the current operation that are still to be sent.
    remaining: std::vec::IntoIter<Request>,
    /// When the current operation began; `None` if the client is idle.
    began: Option<Instant>,
}

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

impl Load {
    /// Runs a command workload. It uses this load's nodes, clients, duration, seed and processes, and the number and size of its values.
    pub fn run_commands(&self, workload: CommandWorkload) -> Result<CommandReport, String> {
        let nodes = self.nodes.iter().cycle().take(self.clients);
        let mut clients = nodes.map(|node| self.connect(*node)).collect::<Result<Vec<_>, _>>()?;
        let first = clients.first_mut().ok_or("there is no client")?;
        workload.setup(&self.workload).try_for_each(|request| first.call(&request))?;

        let mut rng = Rng::with_seed(self.seed);
        let (mut times, mut failed, mut first_error) = (empty_histogram(), 0, None);
        let processes = with_descendants(&self.processes);
        let cpu_before = used(&processes).filter(|_| !processes.is_empty());
        let began = Instant::now();
        let mut operations_left = workload.operations_max(&self.workload);
        loop {
            for (number, client) in clients.iter_mut().enumerate() {
                if client.began.is_none() && operations_left > 0 && began.elapsed() < self.duration {
                    operations_left -= 1;
                    let operation = workload.operation(number, &self.workload, &mut rng);
                    client.remaining = self.with_wait(operation).into_iter();
                    client.began = Some(Instant::now());
                    client.send_next()?;
                }
            }
            if clients.iter().all(|client| client.began.is_none()) {
                break;
            }
            for number in wait_for_any(&clients)? {
                match clients[number].advance()? {
                    Some(Ok(elapsed)) if workload.is_measured(number) => {
                        times.saturating_record((elapsed.as_micros() as u64).max(1));
                    }
                    Some(Err(error)) => {
                        failed += 1;
                        first_error.get_or_insert(error);
                    }
                    _ => {}
                }
            }
        }
        let cpu = cpu_before.and_then(|before| Some(used(&processes)?.saturating_sub(before)));
        Ok(CommandReport {
            workload: workload.name(),
            clients: self.clients,
            done_per_second: times.len() as f64 / began.elapsed().as_secs_f64(),
            cpu_us: cpu.map(|cpu| cpu.as_secs_f64() * 1e6 / times.len().max(1) as f64),
            latency: latency(&times),
            failed,
            first_error,
        })
    }

    /// Ends an operation that writes with WAIT or WAITAOF, if the load asks for that. They have no timeout, so a reply is a confirmation.
    fn with_wait(&self, mut operation: Vec<Request>) -> Vec<Request> {
        let writes = operation.iter().any(|request| !matches!(&*request[0], "GET" | "MGET" | "HGETALL"));
        if let Some(replicas) = self.wait.filter(|_| writes) {
            let command = if self.waits_for_disk { "WAITAOF 1" } else { "WAIT" };
            operation.push(format!("{command} {replicas} 0").split(' ').map(str::to_owned).collect());
        }
        operation
    }

    fn connect(&self, node: SocketAddr) -> Result<Client, String> {
        let link = Link::ready(node, self.tls.as_ref(), Instant::now() + REPLY_TIMEOUT);
        let link = link.map_err(|e| no_reply(node, &e))?;
        let mut client = Client { node, link, remaining: Vec::new().into_iter(), began: None };
        if let Some(token) = &self.token {
            client.call(&["AUTH".into(), token.clone()])?;
        }
        Ok(client)
    }
}

/// Returns the clients whose sockets are ready.
fn wait_for_any(clients: &[Client]) -> Result<Vec<usize>, String> {
    let mut sockets: Vec<PollFd<'_>> = clients.iter().map(|client| client.link.poll_fd()).collect();
    if poll(&mut sockets, Timespec::try_from(REPLY_TIMEOUT).ok().as_ref()) == Ok(0) {
        return Err(format!("no node has replied for {} s", REPLY_TIMEOUT.as_secs()));
    }
    Ok((0..sockets.len()).filter(|number| !sockets[*number].revents().is_empty()).collect())
}

impl Client {
    /// Sends a setup request, and waits for it to succeed.
    fn call(&mut self, request: &[String]) -> Result<(), String> {
        self.send(request)?;
        let deadline = Instant::now() + REPLY_TIMEOUT;
        loop {
            self.link.wait(deadline).map_err(|e| no_reply(self.node, &e))?;
            match self.take_reply()? {
                Some(Reply::Error(error)) => {
                    return Err(format!("{} refuses {}: {error}", self.node, request[0]));
                }
                Some(_) => return Ok(()),
                None => {}
            }
        }
    }

    /// Reads what has arrived. Returns the duration or the error of the operation, if it has ended.
    fn advance(&mut self) -> Result<Option<Result<Duration, String>>, String> {
        self.link.push_and_pull().map_err(|e| no_reply(self.node, &e))?;
        Ok(match self.take_reply()? {
            None => None,
            Some(Reply::Error(error)) => self.began.take().map(|_| Err(error)),
            Some(_) if self.send_next()? => None,
            Some(_) => self.began.take().map(|began| Ok(began.elapsed())),
        })
    }

    /// Sends the next request of the operation. Returns false if there is none.
    fn send_next(&mut self) -> Result<bool, String> {
        let Some(request) = self.remaining.next() else { return Ok(false) };
        self.send(&request).map(|()| true)
    }

    fn send(&mut self, request: &[String]) -> Result<(), String> {
        command(&mut self.link.output, &request.iter().map(String::as_bytes).collect::<Vec<_>>());
        self.link.push().map_err(|e| no_reply(self.node, &e))
    }

    fn take_reply(&mut self) -> Result<Option<Reply>, String> {
        let Some((reply, end)) = Reply::read(&self.link.input, 0)? else { return Ok(None) };
        self.link.input.drain(..end);
        Ok(Some(reply))
    }
}

fn no_reply(node: SocketAddr, error: &std::io::Error) -> String {
    format!("{node} does not answer: {error}")
}
