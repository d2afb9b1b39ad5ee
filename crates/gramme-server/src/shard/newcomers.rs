//! Starts a shard's new client connections a few at a time, and hardly any while its present clients are about to time out.
//!
//! Clients that time out reconnect, and a new connection costs nearly as much as a request. If all were served, every reply and every
//! message of a peer would wait behind them, and more clients would time out. So a door accepts only a few connections more than the
//! shards have started, and shortens its backlog meanwhile. The kernel drops the other attempts, which costs next to nothing.

use crate::net::ConnectionPermit;
use gramme_node::Node;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::TcpStream;
use std::time::Duration;
use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct Newcomers {
    /// By door, so that health checks do not wait behind Redis clients.
    waiting: [RefCell<VecDeque<(ConnectionPermit, TcpStream)>>; 2],
    arrived: Notify,
}

impl Newcomers {
    pub(super) fn push(&self, permit: ConnectionPermit, socket: TcpStream) {
        self.waiting[permit.door() as usize].borrow_mut().push_back((permit, socket));
        self.arrived.notify_one();
    }

    /// Passes the connections to `serve`, forever.
    pub(super) async fn run_loop(&self, node: &Node, serve: impl Fn(ConnectionPermit, TcpStream)) {
        loop {
            self.arrived.notified().await;
            while self.waiting.iter().any(|waiting| !waiting.borrow().is_empty()) {
                let has_room = node.has_room_for_clients();
                self.start(if has_room { STARTS_PER_TURN } else { 1 }, node, &serve);
                match has_room {
                    true => tokio::task::yield_now().await,
                    false => tokio::time::sleep(PAUSE).await,
                }
            }
        }
    }

    fn start(&self, per_door: usize, node: &Node, serve: impl Fn(ConnectionPermit, TcpStream)) {
        let are_timing_out = node.are_clients_timing_out();
        for waiting in &self.waiting {
            for (mut permit, socket) in std::iter::from_fn(|| waiting.borrow_mut().pop_front()).take(per_door)
            {
                permit.note_started(are_timing_out);
                match node.drops_departed() && has_hung_up(&socket) {
                    true => node.note_abandoned_connection(),
                    false => serve(permit, socket),
                }
            }
        }
    }
}

fn has_hung_up(socket: &TcpStream) -> bool {
    #[cfg(target_os = "linux")]
    let closed = PollFlags::RDHUP;
    #[cfg(not(target_os = "linux"))]
    let closed = PollFlags::HUP;
    poll(&mut [PollFd::new(socket, closed)], Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

const STARTS_PER_TURN: usize = 32;
const PAUSE: Duration = Duration::from_millis(10);
