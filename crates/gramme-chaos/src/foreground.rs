//! Two kinds of clients for the scenarios. Foreground clients read and write their own keys at a steady rate during a scenario, and measure
//! their latency. Bulk clients send one request for each of many keys, as fast as they can.

use gramme_cli::failure::Failure;
use gramme_client::{Client, Options};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::time::interval;

/// The latencies of the foreground clients in one phase, in microseconds, sorted.
#[derive(Default)]
pub(super) struct Latencies(Vec<u32>);

impl Latencies {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    fn new(mut all: Vec<u32>) -> Latencies {
        all.sort_unstable();
        Latencies(all)
    }

    /// Returns a percentile, in microseconds.
    pub(super) fn percentile(&self, per_cent: usize) -> u32 {
        self.0.get(self.0.len() * per_cent / 100).copied().unwrap_or_default()
    }
}

/// Clients that read and write their own keys at a steady pace.
pub(super) struct Foreground {
    latencies: Rc<RefCell<Vec<u32>>>,
    stop: Rc<Cell<bool>>,
}

impl Foreground {
    pub(super) fn begin(urls: &[String]) -> Result<Foreground, Failure> {
        let foreground = Foreground { latencies: Rc::default(), stop: Rc::default() };
        for number in 0..CLIENTS {
            let client = Client::without_asking(urls, Options { token: None, spread: true })?;
            let (latencies, stop) = (foreground.latencies.clone(), foreground.stop.clone());
            tokio::task::spawn_local(async move {
                let mut pace = interval(PACE);
                let mut step = 0u32;
                while !stop.get() {
                    pace.tick().await;
                    step += 1;
                    let key = format!("foreground-{number}-{}", step / 2 % KEYS);
                    let begun = Instant::now();
                    // A failed request still counts towards the latency. Only the rounds check for failures.
                    if step.is_multiple_of(2) {
                        drop(client.put(BUCKET, key.as_bytes(), step.to_string()).await);
                    } else {
                        drop(client.get(BUCKET, key.as_bytes()).await);
                    }
                    latencies.borrow_mut().push(begun.elapsed().as_micros().min(u32::MAX.into()) as u32);
                }
            });
        }
        Ok(foreground)
    }

    /// Returns the latencies since the last call.
    pub(super) fn take(&self) -> Latencies {
        Latencies::new(self.latencies.take())
    }

    /// Waits a few seconds, and discards the latencies so far.
    pub(super) async fn warm_up(&self) {
        tokio::time::sleep(Duration::from_secs(3)).await;
        self.take();
    }

    /// Stops the clients after their current requests.
    pub(super) fn stop(&self) {
        self.stop.set(true);
    }
}

/// Calls `serve` for each key, concurrently and as fast as the nodes respond. Returns how many calls failed.
pub(super) async fn each_key(
    urls: &[String],
    keys: u32,
    serve: impl AsyncFn(&Client, u32) -> bool + Copy + 'static,
) -> Result<u32, Failure> {
    let client = Client::without_asking(urls, Options { token: None, spread: true })?;
    let (next, failed) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
    let mut running = Vec::new();
    for _ in 0..CONCURRENCY {
        let (client, next, failed) = (client.clone(), next.clone(), failed.clone());
        running.push(tokio::task::spawn_local(async move {
            while next.get() < keys {
                let number = next.replace(next.get() + 1);
                if !serve(&client, number).await {
                    failed.set(failed.get() + 1);
                }
            }
        }));
    }
    for worker in running {
        worker.await.map_err(|e| Failure::failed(format!("a client of the run broke: {e}")))?;
    }
    Ok(failed.get())
}

const CONCURRENCY: usize = 32;
const BUCKET: &str = "default";
const CLIENTS: u32 = 4;
const KEYS: u32 = 100;
/// The time between two requests of one client; 4 clients send 200 requests a second.
const PACE: Duration = Duration::from_millis(20);
