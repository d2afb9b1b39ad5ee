//! The Redis clients of a phase. Each has a preferred node, fails over to the next one if its connection breaks, and returns soon
//! afterwards. No request is sent twice.

use gramme_check::redis::{Mix, Operation, Reply, Request, Words, Workload};
use gramme_cli::failure::Failure;
use gramme_cli::resp_client::{Command, Connection, RespReply};
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

/// All clients use the same workload mix for this many requests, so that they contend for its keys.
const REQUESTS_PER_MIX: usize = 50;
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client stays on another node before it returns to its preferred one.
const FAILOVER_TIME: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(10);

/// What the clients of a phase sent and received.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) operations: Vec<Operation>,
    /// For each node, the longest time that a request to it took.
    pub(crate) longest_waits: Vec<Duration>,
    /// How many requests got no reply, because the connection broke or timed out.
    pub(crate) unanswered: usize,
    /// How many requests got `not_applied` or `maybe_applied` as their reply.
    pub(crate) failed: usize,
    /// For each node, the first of those replies.
    pub(crate) first_failures: Vec<Option<String>>,
}

pub(crate) struct Clients {
    shared: Rc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

struct Shared {
    /// One for each mix.
    workloads: RefCell<Vec<Workload>>,
    history: RefCell<History>,
    first_mix: usize,
    /// The pause of a client between two requests.
    pause: Duration,
    started: Instant,
    is_stopped: Cell<bool>,
}

impl Clients {
    /// Starts the clients. The rotation of mixes continues from where the `earlier_requests` of previous phases left it.
    pub(crate) fn start(
        nodes: &[String],
        count: usize,
        seed: u64,
        prefix: &str,
        earlier_requests: usize,
        pause: Duration,
    ) -> Clients {
        let shared = Rc::new(Shared {
            workloads: RefCell::new(
                Mix::COMMON.iter().map(|mix| Workload::new(seed, prefix, &[*mix])).collect(),
            ),
            history: RefCell::new(History::new(nodes.len())),
            first_mix: earlier_requests.div_ceil(REQUESTS_PER_MIX),
            pause,
            started: Instant::now(),
            is_stopped: Cell::new(false),
        });
        let tasks = (0..count).map(|index| spawn_local(Client::new(nodes, index).work(shared.clone())));
        Clients { tasks: tasks.collect(), shared }
    }

    /// Returns the clock of the clients' history, in microseconds.
    pub(crate) fn clock(&self) -> impl Fn() -> u64 + use<> {
        let started = self.shared.started;
        move || started.elapsed().as_micros() as u64
    }

    /// Stops the clients after their current requests.
    pub(crate) async fn stop(self) -> Result<History, Failure> {
        self.shared.is_stopped.set(true);
        for task in self.tasks {
            task.await.map_err(|e| Failure::failed(format!("a client of the run crashed: {e}")))?;
        }
        Ok(self.shared.history.take())
    }
}

/// Sends each read until it succeeds. The reads count as later than everything else.
pub(crate) async fn read(
    nodes: &[String],
    reads: Vec<Request>,
    deadline: Instant,
) -> Result<Vec<Operation>, Failure> {
    read_with_clock(nodes, reads, deadline, || u64::MAX).await
}

/// Like [`read`], but records the real times. Only those show whether a key with a TTL may still exist.
pub(crate) async fn read_with_clock(
    nodes: &[String],
    reads: Vec<Request>,
    deadline: Instant,
    now_us: impl Fn() -> u64,
) -> Result<Vec<Operation>, Failure> {
    let mut client = Client::new(nodes, 0);
    let mut operations = Vec::new();
    for request in reads {
        let invoked = now_us();
        let replies = loop {
            match client.send(&request).await {
                Ok(answers) if failure_in(&answers).is_none() => break answers.iter().map(reply).collect(),
                _ if Instant::now() < deadline => sleep(PAUSE_AFTER_FAILURE).await,
                _ => return Err(Failure::failed(format!("{request} still fails after the fault has ended"))),
            }
        };
        operations.push(Operation { client: 0, invoked, returned: now_us(), request, replies });
    }
    Ok(operations)
}

/// Fails unless the server at this address accepts commands.
pub(crate) async fn ping(address: &str) -> Result<(), Failure> {
    let ping = Request::Command(vec!["PING".into()]);
    let problem = match Client::new(&[address.to_owned()], 0).send(&ping).await {
        Ok(replies) => replies.iter().find_map(RespReply::error).map(str::to_owned),
        Err(Unanswered::NotSent(e) | Unanswered::Sent(e)) => Some(e.to_string()),
    };
    problem
        .map_or(Ok(()), |problem| Err(Failure::failed(format!("{address} does not answer PING: {problem}"))))
}

pub(crate) struct Client {
    index: usize,
    nodes: Vec<String>,
    node: usize,
    connection: Option<Connection>,
    /// When the client failed over from its preferred node.
    left_at: Option<Instant>,
    /// Whether the current connection watches keys.
    is_watching: bool,
    pub(crate) reply_timeout: Duration,
}

enum Unanswered {
    NotSent(io::Error),
    Sent(io::Error),
}

impl Client {
    pub(crate) fn new(nodes: &[String], index: usize) -> Client {
        let node = index % nodes.len();
        Client {
            index,
            nodes: nodes.to_vec(),
            node,
            connection: None,
            left_at: None,
            is_watching: false,
            reply_timeout: REPLY_TIMEOUT,
        }
    }

    async fn work(mut self, shared: Rc<Shared>) {
        let mut mix = 0;
        while !shared.is_stopped.get() {
            if !self.is_watching {
                let turn = shared.history.borrow().operations.len() / REQUESTS_PER_MIX;
                mix = (shared.first_mix + turn) % Mix::COMMON.len();
                if self.left_at.take_if(|left_at| left_at.elapsed() > FAILOVER_TIME).is_some() {
                    (self.node, self.connection) = (self.index % self.nodes.len(), None);
                }
            }
            let request = shared.workloads.borrow_mut()[mix].next(self.index);
            let replies = self.record(request, shared.started, &shared.history).await;
            shared.workloads.borrow_mut()[mix].observe(self.index, &replies);
            if !shared.pause.is_zero() {
                sleep(shared.pause).await;
            }
            if replies.iter().any(Reply::is_failure) {
                // The workload abandons its WATCH after a failure.
                if std::mem::take(&mut self.is_watching) {
                    self.connection = None;
                }
                sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }

    /// Sends a request, adds it to a history that began at `started`, and returns its replies.
    pub(crate) async fn record(
        &mut self,
        request: Request,
        started: Instant,
        history: &RefCell<History>,
    ) -> Vec<Reply> {
        let (node, invoked) = (self.node, started.elapsed());
        let result = self.send(&request).await;
        history.borrow_mut().add(self.index, node, request, [invoked, started.elapsed()], &result)
    }

    /// Returns the replies that belong in the history. For a transaction, that is only the reply to EXEC.
    async fn send(&mut self, request: &Request) -> Result<Vec<RespReply>, Unanswered> {
        let result = self.exchange(&commands(request)).await;
        let is_loading = |raw: &RespReply| raw.error().is_some_and(|error| error.starts_with("LOADING"));
        if result.as_ref().map_or(true, |replies| replies.iter().any(is_loading)) {
            self.node = (self.node + 1) % self.nodes.len();
            (self.connection, self.left_at, self.is_watching) = (None, Some(Instant::now()), false);
        }
        let mut replies = result?;
        match request {
            Request::Watch(_) => self.is_watching = true,
            Request::Multi { .. } => {
                self.is_watching = false;
                // If a command was refused while it was queued, that error says more than EXECABORT.
                let first_error = replies.iter().position(|raw| raw.error().is_some());
                replies = vec![replies.swap_remove(first_error.unwrap_or(replies.len() - 1))];
            }
            Request::Command(_) | Request::Pipeline(_) => {}
        }
        Ok(replies)
    }

    async fn exchange(&mut self, commands: &[Command<'_>]) -> Result<Vec<RespReply>, Unanswered> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => {
                let connection = connect(&self.nodes[self.node]).await.map_err(Unanswered::NotSent)?;
                self.connection.insert(connection)
            }
        };
        let replies = timeout(self.reply_timeout, connection.exchange(commands)).await;
        replies.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(Unanswered::Sent)
    }
}

impl History {
    pub(crate) fn new(nodes: usize) -> History {
        History {
            longest_waits: vec![Duration::ZERO; nodes],
            first_failures: vec![None; nodes],
            ..History::default()
        }
    }

    /// Returns a failure at a node that is not among `excepted`.
    pub(crate) fn failure(&self, excepted: &[usize]) -> Option<String> {
        self.first_failures
            .iter()
            .enumerate()
            .filter(|(node, _)| !excepted.contains(node))
            .find_map(|(_, failure)| failure.clone())
    }

    /// Adds a request that has ended, and returns its replies.
    fn add(
        &mut self,
        client: usize,
        node: usize,
        request: Request,
        [invoked, returned]: [Duration; 2],
        result: &Result<Vec<RespReply>, Unanswered>,
    ) -> Vec<Reply> {
        self.longest_waits[node] = self.longest_waits[node].max(returned - invoked);
        let replies = match result {
            Ok(raw_replies) => {
                if let Some(error) = failure_in(raw_replies) {
                    self.failed += 1;
                    self.first_failures[node].get_or_insert_with(|| format!("{request}: {error}"));
                }
                raw_replies.iter().map(reply).collect()
            }
            Err(Unanswered::NotSent(_)) => request.failed(Reply::NotApplied),
            Err(Unanswered::Sent(_)) => {
                self.unanswered += 1;
                request.failed(Reply::MaybeApplied)
            }
        };
        let [invoked, returned] = [invoked, returned].map(|time| time.as_micros() as u64);
        self.operations.push(Operation { client, invoked, returned, request, replies: replies.clone() });
        replies
    }
}

async fn connect(address: &str) -> io::Result<Connection> {
    let socket = timeout(REPLY_TIMEOUT, TcpStream::connect(address)).await??;
    socket.set_nodelay(true)?;
    Ok(Connection::new(Box::new(socket)))
}

fn commands(request: &Request) -> Vec<Command<'_>> {
    fn bytes(words: &Words) -> Command<'_> {
        words.iter().map(String::as_bytes).collect()
    }
    let commands = request.commands().iter().map(bytes);
    match request {
        Request::Watch(keys) => vec![[vec![&b"WATCH"[..]], bytes(keys)].concat()],
        Request::Multi { .. } => {
            [vec![&b"MULTI"[..]]].into_iter().chain(commands).chain([vec![&b"EXEC"[..]]]).collect()
        }
        Request::Command(_) | Request::Pipeline(_) => commands.collect(),
    }
}

fn reply(raw: &RespReply) -> Reply {
    match raw {
        RespReply::Text(text) => Reply::Text(String::from_utf8_lossy(text).into_owned()),
        RespReply::Number(number) => Reply::Integer(*number),
        RespReply::List(items) => Reply::Array(items.iter().map(reply).collect()),
        RespReply::Null => Reply::Nil,
        RespReply::Error(error) if error.contains("outcome=maybe_applied") => Reply::MaybeApplied,
        RespReply::Error(error) if is_not_applied(error) => Reply::NotApplied,
        RespReply::Error(error) => Reply::Error(error.clone()),
        RespReply::TooLarge => Reply::Error("the reply is too large".into()),
    }
}

fn is_not_applied(error: &str) -> bool {
    error.contains("outcome=not_applied") || error.starts_with("TRYAGAIN") || error.starts_with("LOADING")
}

/// Returns the first error that says that the cluster could not serve a command.
fn failure_in(replies: &[RespReply]) -> Option<&str> {
    replies.iter().find_map(|raw| match raw {
        RespReply::List(items) => failure_in(items),
        _ => raw.error().filter(|_| reply(raw).is_failure()),
    })
}
