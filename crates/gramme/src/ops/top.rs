//! `gramme top`: a live view of the cluster, redrawn every second, with the same data as the dashboard. Without a terminal it prints one
//! line of JSON per poll.
//!
//! Each poll requests `/v1/cluster/overview` from one node, and every few seconds also `/v1/cluster/load` from every node. This module
//! decides which node to query, and when. [`view`], [`activity`] and [`mod@screen`] interpret the responses.
//!
//! Invariant: the command does not exit when a node stops responding. It tries another node, and if none responds, it keeps showing the
//! last response and its age.

mod activity;
mod busy;
mod json;
mod keyboard;
pub(crate) mod latency;
mod ring;
mod screen;
mod terminal;
mod view;

use crate::ops::activity::top::Ranking;
use crate::ops::status::load::Load;
use clap::Args;
use gramme_cli::api::parse;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::print_line;
use gramme_client::{Client, Error};
use gramme_text::time::iso;
use rustix::process::{Signal, getpid, kill_process};
use screen::{Frame, screen};
use serde_json::Value as Json;
use std::future::Future;
use std::pin::pin;
use std::time::Duration;
use terminal::Terminal;
use tokio::signal::unix::{self, SignalKind, signal};
use tokio::time::{Instant, sleep};
use view::View;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme top\n  gramme top --every 5\n  gramme top --json --count 2 | tail -1      rates and percentiles of one second\n  gramme top --by client\n  gramme top --by key --sort bytes\n\nPress q or Ctrl-C to exit. A node that was already silent at the start is marked with >."
)]
pub(crate) struct Top {
    /// Seconds to wait between a response and the next request
    #[arg(long, value_name = "SECS", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=60))]
    every: u64,
    /// Exit after this many updates; on a terminal the last screen stays visible
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    #[command(flatten)]
    ranking: Ranking,
    /// Print one line of JSON per update, which is the default without a terminal
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Top {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            if self.ranking.by.is_some() {
                return self.ranking.run(&client, self.json).await;
            }
            // If the first request fails, exit with an error message rather than show an empty screen.
            let first = poll(&client, true).await.map_err(Failure::from)?;
            let mut watch = Watch::begin(self.json)?;
            watch.update(Ok(first));
            watch.render()?;
            let polls = self.count.unwrap_or(u64::MAX);
            for _ in 1..polls {
                let wait = sleep(Duration::from_secs(self.every));
                let Some(()) = watch.during(wait).await? else { return Ok(()) };
                let request = poll(&client, watch.is_load_due());
                let Some(result) = watch.during(request).await? else { return Ok(()) };
                watch.update(result);
                watch.render()?;
            }
            watch.end()
        })
    }
}

/// An overview, and the nodes' load if it was requested.
type Snapshot = (Json, Option<Load>);

async fn poll(client: &Client, with_load: bool) -> Result<Snapshot, Error> {
    let loads = async {
        let responses = if with_load { client.loads().await } else { return None };
        // If no node reports its load, the screen shows none.
        Load::from_responses(responses).ok()
    };
    let (overview, load) = tokio::join!(client.compact_overview(), loads);
    Ok((overview?, load))
}

/// The command's state between polls.
struct Watch {
    started: Instant,
    /// `None` if the command prints lines of JSON.
    terminal: Option<Terminal>,
    signals: Signals,
    view: Option<View>,
    load: Option<Load>,
    /// When the load was last fetched, relative to `started`.
    load_at: Duration,
    /// When the last response arrived, in Unix milliseconds by this machine's clock.
    responded_ms: u64,
    /// Why the last request failed.
    last_error: Option<String>,
}

impl Watch {
    fn begin(json: bool) -> Result<Watch, Failure> {
        // Install the signal handlers first, or an early signal could leave the terminal on the alternate screen.
        let signals =
            Signals::new().map_err(|e| Failure::failed(format!("signals cannot be received: {e}")))?;
        let terminal = if json || !Terminal::is_available() { None } else { Some(Terminal::enter()?) };
        Ok(Watch {
            started: Instant::now(),
            terminal,
            signals,
            view: None,
            load: None,
            load_at: Duration::ZERO,
            responded_ms: 0,
            last_error: None,
        })
    }

    fn is_load_due(&self) -> bool {
        self.load.is_none() || self.started.elapsed() >= self.load_at + LOAD_INTERVAL
    }

    fn update(&mut self, result: Result<Snapshot, Error>) {
        let at = self.started.elapsed();
        let parsed = result.map_err(|error| error.to_string()).and_then(|(overview, load)| {
            Ok((parse(&overview).map_err(|failure| failure.message().to_owned())?, load))
        });
        match parsed {
            Ok((overview, load)) => {
                self.view = Some(View::next(self.view.as_ref(), overview, at));
                if load.is_some() {
                    (self.load, self.load_at) = (load, at);
                }
                (self.responded_ms, self.last_error) = (now_ms(), None);
            }
            Err(error) => self.last_error = Some(error),
        }
    }

    /// Draws the screen, or prints a line of JSON.
    fn render(&mut self) -> Result<(), Failure> {
        if self.terminal.is_some() {
            return self.draw();
        }
        let line = match (&self.last_error, &self.view) {
            (Some(error), _) => json::error_line(error, now_ms()),
            (None, Some(view)) => json::response_line(view, self.load.as_ref(), self.responded_ms),
            (None, None) => return Ok(()),
        };
        print_line(&line.to_string())
    }

    fn draw(&self) -> Result<(), Failure> {
        let Some(terminal) = &self.terminal else { return Ok(()) };
        let size = Terminal::size();
        Ok(terminal.show(&self.lines(size), size)?)
    }

    fn lines(&self, size: terminal::Size) -> Vec<terminal::Line> {
        let Some(view) = &self.view else { return Vec::new() };
        let response_time = iso(self.responded_ms);
        let frame = Frame {
            view,
            load: self.load.as_ref(),
            response_time: response_time.get(11..19).unwrap_or_default(),
            now: self.started.elapsed(),
            last_error: self.last_error.as_deref(),
            quit_key: self.terminal.as_ref().map(Terminal::quit_key),
        };
        screen(&frame, size)
    }

    /// Awaits `future`, while refreshing the ages on the screen and following terminal resizes. Returns `None` if the user quits.
    async fn during<T>(&mut self, future: impl Future<Output = T>) -> Result<Option<T>, Failure> {
        let mut future = pin!(future);
        loop {
            tokio::select! {
                biased;
                action = self.signals.next() => match action {
                    SignalAction::Quit => return Ok(None),
                    SignalAction::Draw => self.draw()?,
                    SignalAction::Suspend => self.suspend()?,
                },
                () = quit_pressed(self.terminal.as_ref()) => return Ok(None),
                done = &mut future => return Ok(Some(done)),
                () = sleep(REDRAW_INTERVAL) => self.draw()?,
            }
        }
    }

    /// Handles Ctrl-Z: leaves the alternate screen, stops the process, and redraws when it is resumed.
    fn suspend(&mut self) -> Result<(), Failure> {
        if let Some(terminal) = &mut self.terminal {
            terminal.leave()?;
        }
        kill_process(getpid(), Signal::STOP).map_err(std::io::Error::from)?;
        if let Some(terminal) = &mut self.terminal {
            terminal.enter_again()?;
        }
        self.draw()
    }

    /// Leaves the last screen visible on the terminal. Fails if the last poll failed.
    fn end(mut self) -> Result<(), Failure> {
        if let Some(mut terminal) = self.terminal.take() {
            terminal.leave()?;
            let size = Terminal::size();
            for line in self.lines(terminal::Size { rows: usize::MAX, ..size }) {
                print_line(&line.fitted(size.columns, false))?;
            }
        }
        self.last_error.map_or(Ok(()), |error| Err(Failure::failed(error)))
    }
}

/// Waits until `q` is pressed, which never happens without a keyboard.
async fn quit_pressed(terminal: Option<&Terminal>) {
    match terminal.and_then(Terminal::keyboard) {
        Some(keyboard) => keyboard.quit_pressed().await,
        None => std::future::pending().await,
    }
}

/// What to do on a signal.
enum SignalAction {
    Quit,
    Draw,
    Suspend,
}

struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    quit: unix::Signal,
    hangup: unix::Signal,
    resized: unix::Signal,
    stop: unix::Signal,
}

impl Signals {
    fn new() -> std::io::Result<Signals> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            quit: signal(SignalKind::quit())?,
            hangup: signal(SignalKind::hangup())?,
            resized: signal(SignalKind::window_change())?,
            stop: signal(SignalKind::from_raw(Signal::TSTP.as_raw()))?,
        })
    }

    async fn next(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.interrupt.recv() => SignalAction::Quit,
            _ = self.terminate.recv() => SignalAction::Quit,
            _ = self.quit.recv() => SignalAction::Quit,
            _ = self.hangup.recv() => SignalAction::Quit,
            _ = self.resized.recv() => SignalAction::Draw,
            _ = self.stop.recv() => SignalAction::Suspend,
        }
    }
}

/// The redraw interval while nothing else happens.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// The load is fetched less often, because it covers the last minute or two, and has an entry for each partition.
const LOAD_INTERVAL: Duration = Duration::from_secs(5);
