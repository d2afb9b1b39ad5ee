//! Clients that time out, close their connection, and retry at the next node, three attempts in all. `scripts/measure/overload.py` runs it.
//!
//! Usage: `impatient WORKLOAD CLIENTS PORTS STAGE...`. The workloads are `set`, `hset`, `script` and `http`, and the ports are on loopback,
//! separated by commas. A stage is `RATE:SECONDS:TIMEOUT_MS`, where a rate of 0 is a closed loop. It prints the successes of each second,
//! counted when they complete, and finally reads each client's key.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

struct Load {
    workload: String,
    ports: Vec<u16>,
    /// Each permit is an operation that is due.
    due: Semaphore,
    is_closed_loop: Cell<bool>,
    timeout: Cell<Duration>,
    successes: Cell<u64>,
    errors: Cell<u64>,
    timeouts: Cell<u64>,
}

struct Client {
    load: Rc<Load>,
    key: String,
    turn: usize,
    socket: Option<TcpStream>,
    input: Vec<u8>,
}

impl Client {
    /// Writes ever larger numbers to its key. Returns whether the key finally has an older one than was acknowledged.
    async fn run(mut self) -> io::Result<bool> {
        let (load, mut acknowledged) = (self.load.clone(), 0);
        for number in 1_u64.. {
            if !load.is_closed_loop.get() {
                let Ok(operation) = load.due.acquire().await else { break };
                operation.forget();
            }
            let request = self.request(Some(number));
            for _ in 0..3 {
                match self.call(&request, load.timeout.get()).await {
                    Ok(Some(_)) => {
                        acknowledged = number;
                        load.successes.update(|count| count + 1);
                        break;
                    }
                    Ok(None) => load.errors.update(|count| count + 1),
                    Err(_) => {
                        load.timeouts.update(|count| count + 1);
                        (self.socket, self.turn) = (None, self.turn + 1);
                    }
                }
            }
        }
        // Reads that came all at once would be an overload of their own.
        sleep(Duration::from_millis(1000 + fastrand::u64(..2000))).await;
        let value = self
            .call(&self.request(None), Duration::from_secs(30))
            .await?
            .ok_or_else(|| io::Error::other("the last read has failed"))?;
        Ok(value.parse().unwrap_or(0) < acknowledged)
    }

    /// Returns the request that writes this number, or that reads the key.
    fn request(&self, number: Option<u64>) -> String {
        let key = &self.key;
        match (&*self.load.workload, number) {
            ("http", Some(number)) => format!(
                "PUT /v1/kv/default/{key} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 12\r\n\r\n{number:012}"
            ),
            ("http", None) => format!("GET /v1/kv/default/{key} HTTP/1.1\r\nhost: localhost\r\n\r\n"),
            ("hset", Some(number)) => format!("HSET {key} field {number}\r\n"),
            ("hset", None) => format!("HGET {key} field\r\n"),
            ("script", Some(number)) => format!("EVAL \"{SCRIPT}\" 1 {key} {number}\r\n"),
            (_, Some(number)) => format!("SET {key} {number}\r\n"),
            (_, None) => format!("GET {key}\r\n"),
        }
    }

    /// Returns the value in the reply, or `None` for an error reply. The `limit` applies to connecting, and then to the reply.
    async fn call(&mut self, request: &str, limit: Duration) -> io::Result<Option<String>> {
        let port = self.load.ports[self.turn % self.load.ports.len()];
        let socket = match &mut self.socket {
            Some(socket) => socket,
            none => none.insert(timeout(limit, TcpStream::connect(("127.0.0.1", port))).await??),
        };
        socket.write_all(request.as_bytes()).await?;
        self.input.clear();
        while timeout(limit, socket.read_buf(&mut self.input)).await?? > 0 {
            let text = String::from_utf8_lossy(&self.input);
            if let Some((is_ok, value)) =
                if self.load.workload == "http" { parse_http(&text) } else { parse_resp(&text) }
            {
                return Ok(is_ok.then(|| value.to_owned()));
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Returns whether a reply is a success, and its value; `None` if it is incomplete.
fn parse_resp(text: &str) -> Option<(bool, &str)> {
    let (first, rest) = text.split_once("\r\n")?;
    let has_value = first.starts_with('$') && first != "$-1";
    Some((!first.starts_with('-'), if has_value { rest.strip_suffix("\r\n")? } else { "" }))
}

fn parse_http(text: &str) -> Option<(bool, &str)> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    (body.len() >= length.unwrap_or(0)).then_some((!head.starts_with("HTTP/1.1 5"), body))
}

/// Offers a stage's load, and prints a line for each second. Operations for which no client is idle are not offered.
async fn run_stage(load: &Load, clients: usize, stage: &str) -> Option<()> {
    let [rate, seconds, timeout_ms] =
        stage.split(':').map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>()?[..]
    else {
        return None;
    };
    load.timeout.set(Duration::from_millis(timeout_ms));
    load.is_closed_loop.set(rate == 0);
    load.due.add_permits(if rate == 0 { clients } else { 0 });
    let (began, mut released) = (Instant::now(), 0);
    for second in 1..=seconds {
        while began.elapsed().as_secs() < second {
            let due = rate * began.elapsed().as_micros() as u64 / 1_000_000;
            // Permits that no client has taken for 20 ms expire.
            load.due.forget_permits(load.due.available_permits().saturating_sub(if rate == 0 {
                clients
            } else {
                rate as usize / 50
            }));
            load.due.add_permits((due - std::mem::replace(&mut released, due)) as usize);
            sleep(Duration::from_millis(1)).await;
        }
        let (successes, errors, timeouts) = (load.successes.take(), load.errors.take(), load.timeouts.take());
        println!(
            "{}",
            serde_json::json!({ "stage": stage, "successes": successes, "errors": errors, "timeouts": timeouts })
        );
    }
    Some(())
}

async fn run(arguments: &[String]) -> Option<()> {
    let [workload, clients, ports, stages @ ..] = arguments else { return None };
    let (clients, ports) =
        (clients.parse().ok()?, ports.split(',').map(|port| port.parse().ok()).collect::<Option<_>>()?);
    let (is_closed_loop, timeout, successes, errors, timeouts) = Default::default();
    let (workload, due) = (workload.clone(), Semaphore::new(0));
    let load = Rc::new(Load { workload, ports, due, is_closed_loop, timeout, successes, errors, timeouts });
    let client = |turn| {
        let key = format!("{}:{turn}", std::process::id());
        Client { load: load.clone(), key, turn, socket: None, input: Vec::with_capacity(1024) }
    };
    let running = Vec::from_iter((0..clients).map(|turn| spawn_local(client(turn).run())));
    for stage in stages {
        run_stage(&load, clients, stage).await?;
    }
    load.is_closed_loop.set(false);
    load.due.close();
    let (mut stale, mut unread) = (0, 0);
    for client in running {
        match client.await {
            Ok(Ok(is_stale)) => stale += u64::from(is_stale),
            _ => unread += 1,
        }
    }
    println!("{}", serde_json::json!({ "stale": stale, "unread": unread }));
    Some(())
}

fn main() -> io::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build_local(Default::default())?;
    let arguments = Vec::from_iter(std::env::args().skip(1));
    runtime
        .block_on(run(&arguments))
        .ok_or_else(|| io::Error::other("usage: impatient WORKLOAD CLIENTS PORTS RATE:SECONDS:TIMEOUT_MS..."))
}

const SCRIPT: &str = "redis.call('GET', KEYS[1]) return redis.call('SET', KEYS[1], ARGV[1], 'EX', 600)";
