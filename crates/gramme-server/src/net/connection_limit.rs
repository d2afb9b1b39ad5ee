//! Limits the number of clients. Each door has a maximum, and clients may use only the file descriptors that the node does not need itself.
//! A client over the limit gets an error in its door's protocol, and is disconnected.

use crate::config::tls::{ClientStream, Negotiated, Tls};
use crate::net::throttling::Throttling;
use crate::net::{Door, Phase, WatchedPhase};
use crate::os::files;
use gramme_core::limits::{CLIENTS_MAX, REFUSED_MAX};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

/// The connection limits and counts of this process.
#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    /// How many files this process may open.
    files_max: usize,
    /// How many clients each door has.
    clients: [AtomicUsize; 2],
    /// How many file descriptors the clients of both doors may use together.
    available: AtomicUsize,
    /// How many clients must still be disconnected, because the node needs their file descriptors.
    excess: AtomicUsize,
    /// How many clients were refused since the last log line about it.
    refused: AtomicUsize,
    /// How many each door has accepted and refused since startup.
    totals: [[AtomicUsize; 2]; 2],
    /// How many refused clients are still being sent the error.
    dismissing: AtomicUsize,
    throttling: [Mutex<Throttling>; 2],
}

impl ConnectionLimit {
    /// Creates the limits for a process that may open `files_max` files.
    pub(crate) fn new(files_max: usize) -> Arc<ConnectionLimit> {
        let limit = ConnectionLimit {
            files_max,
            clients: Default::default(),
            available: AtomicUsize::new(files_max),
            excess: AtomicUsize::new(0),
            refused: AtomicUsize::new(0),
            totals: Default::default(),
            dismissing: AtomicUsize::new(0),
            throttling: Default::default(),
        };
        limit.measure();
        Arc::new(limit)
    }

    /// Measures how many files the node needs for itself, which changes as its store grows. Returns how many files are
    /// open.
    pub(crate) fn measure(&self) -> Option<usize> {
        let open = files::open()?;
        let clients = self.clients(Door::Http) + self.clients(Door::Resp);
        let own = open.saturating_sub(clients + self.dismissing.load(Relaxed));
        self.available.store(files::for_clients(self.files_max, own), Relaxed);
        self.excess.store(files::excess_clients(self.files_max, own, clients), Relaxed);
        Some(open)
    }

    /// Returns how many files this process may open.
    pub(crate) fn files_max(&self) -> usize {
        self.files_max
    }

    pub(crate) fn clients(&self, door: Door) -> usize {
        self.clients[door as usize].load(Relaxed)
    }

    /// Whether the shards may hold back this door's new connections, because their clients time out.
    pub(crate) fn is_throttled(&self, door: Door) -> bool {
        self.throttling(door).is_active()
    }

    fn throttling(&self, door: Door) -> MutexGuard<'_, Throttling> {
        self.throttling[door as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many clients were refused since the start.
    pub(crate) fn refused(&self) -> usize {
        self.totals.iter().map(|[_, refused]| refused.load(Relaxed)).sum()
    }

    /// Returns how many connections a door has, and how many it has accepted and refused since the start.
    pub(crate) fn counts(&self, door: Door) -> [usize; 3] {
        let [accepted, refused] = &self.totals[door as usize];
        [self.clients(door), accepted.load(Relaxed), refused.load(Relaxed)]
    }

    /// Returns the maximum number of clients per door.
    pub(crate) fn clients_max(&self) -> usize {
        door_max(self.available.load(Relaxed))
    }

    /// Returns a permit for another client, or `None` at the limit. The client may use TLS if `tls` is given.
    pub(crate) fn admit(self: &Arc<Self>, door: Door, tls: Option<&Arc<Tls>>) -> Option<ConnectionPermit> {
        let both = self.clients(Door::Http) + self.clients(Door::Resp);
        if both >= self.available.load(Relaxed) || self.clients(door) >= self.clients_max() {
            return None;
        }
        self.clients[door as usize].fetch_add(1, Relaxed);
        self.totals[door as usize][0].fetch_add(1, Relaxed);
        Some(ConnectionPermit { limit: self.clone(), door, tls: tls.cloned(), unstarted: None })
    }

    /// Refuses a client because the limit is reached.
    pub(crate) fn refuse(
        self: &Arc<Self>,
        door: Door,
        tls: Option<&Arc<Tls>>,
        socket: TcpStream,
        reply: Vec<u8>,
    ) {
        self.refused.fetch_add(1, Relaxed);
        self.totals[door as usize][1].fetch_add(1, Relaxed);
        self.dismiss(door, tls, socket, move |_| reply);
    }

    /// Sends a client the reply that `make_reply` builds from the start of its request, and disconnects it. Only a few clients at a time
    /// get a graceful close, since each holds a file descriptor.
    pub(crate) fn dismiss(
        self: &Arc<Self>,
        door: Door,
        tls: Option<&Arc<Tls>>,
        socket: TcpStream,
        make_reply: impl FnOnce(&[u8]) -> Vec<u8> + Send + 'static,
    ) {
        if self.dismissing.load(Relaxed) >= REFUSED_MAX {
            // Another node would take a plaintext reply to its handshake to mean that the HTTP door has no TLS.
            if door != Door::Http || tls.is_none() {
                // Ignores an error: if the client does not get the text, it still sees that the connection closes.
                let _ = socket.try_write(&make_reply(b""));
            }
            return;
        }
        self.dismissing.fetch_add(1, Relaxed);
        let (limit, tls) = (self.clone(), tls.cloned());
        tokio::spawn(async move {
            let sending = async {
                let socket = match tls {
                    None => socket.into(),
                    Some(tls) => match tls.negotiate(socket).await? {
                        Negotiated::Stream(socket) => socket,
                        Negotiated::Forbidden(socket) => socket.into(),
                    },
                };
                send_error(door, socket, make_reply).await
            };
            // Ignore errors: even without the reply, the client sees that the connection closes.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, sending).await;
            limit.dismissing.fetch_sub(1, Relaxed);
        });
    }

    /// Waits until the clients that are being dismissed have had time for their reply.
    pub(crate) async fn finish_dismissals(&self) {
        if self.dismissing.load(Relaxed) > 0 {
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        }
    }

    /// Logs how many clients were refused: immediately, and then once a minute.
    pub(crate) fn report(&self, last: &mut Option<Instant>) {
        if self.refused.load(Relaxed) == 0 || last.is_some_and(|last| last.elapsed() < REPORT_INTERVAL) {
            return;
        }
        let refused = self.refused.swap(0, Relaxed);
        let (http, resp) = (self.clients(Door::Http), self.clients(Door::Resp));
        tracing::warn!(
            refused,
            http,
            resp,
            door_max = self.clients_max(),
            files_max = self.files_max,
            "clients were refused: this node has reached its connection limit"
        );
        *last = Some(Instant::now());
    }
}

/// Returns the client limit of one door, given `available` file descriptors for clients. An eighth is reserved for the other door, so that
/// idle Redis clients cannot lock out HTTP health checks.
fn door_max(available: usize) -> usize {
    (available - available / 8).min(CLIENTS_MAX)
}

/// Sends an error to a client, then drains its input. Closing a socket with unread input causes a reset, and the client might never see the
/// error.
async fn send_error(
    door: Door,
    mut socket: ClientStream,
    make_reply: impl FnOnce(&[u8]) -> Vec<u8>,
) -> std::io::Result<()> {
    let mut request = [0; 1024];
    // Wait for the request: an HTTP client would treat an earlier response as a protocol error.
    let read = if door == Door::Http { socket.read(&mut request).await? } else { 0 };
    if door == Door::Http && read == 0 {
        return Ok(());
    }
    socket.write_all(&make_reply(&request[..read])).await?;
    socket.shutdown().await?;
    drain_input(&mut socket).await;
    Ok(())
}

/// Discards what the client still sends, for a limited time.
pub(crate) async fn drain_input(socket: &mut ClientStream) {
    let mut unread = [0; 1024];
    let read = async { while socket.read(&mut unread).await.is_ok_and(|read| read > 0) {} };
    // A timeout is fine: by then the client has had time to read the reply.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, read).await;
}

/// One client's connection slot, which is freed on drop.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    door: Door,
    /// How the client may use TLS; `None` if it cannot.
    tls: Option<Arc<Tls>>,
    /// Counts the connection among those that its door has accepted, and no shard serves yet.
    unstarted: Option<OwnedSemaphorePermit>,
}

impl ConnectionPermit {
    pub(crate) fn until_started(mut self, place: OwnedSemaphorePermit) -> ConnectionPermit {
        self.unstarted = Some(place);
        self
    }

    pub(crate) fn note_started(&mut self, are_clients_timing_out: bool) {
        self.limit.throttling(self.door).update(are_clients_timing_out, Instant::now());
        self.unstarted = None;
    }

    /// Whether the first request of this new connection may have been sent long ago, during an overload.
    pub(crate) fn may_be_retransmitted(&self) -> bool {
        self.limit.throttling(self.door).expects_retransmissions(Instant::now())
    }

    /// Returns the door through which the client came.
    pub(crate) fn door(&self) -> Door {
        self.door
    }

    /// Starts serving the connection, with a TLS handshake if the client wants one. Returns `None` if the connection has closed, or must be
    /// closed.
    pub(crate) async fn negotiate(&self, socket: TcpStream, phase: &WatchedPhase) -> Option<Negotiated> {
        let Some(tls) = &self.tls else { return Some(Negotiated::Stream(socket.into())) };
        let mut phase = phase.clone();
        let negotiated = tokio::select! {
            negotiated = tls.negotiate(socket) => negotiated,
            () = phase.wait_for(Phase::is_stopping) => return None,
            () = self.evicted() => return None,
        };
        negotiated.inspect_err(|e| tracing::debug!("the TLS handshake with a client failed: {e}")).ok()
    }

    /// Sends a client an error, and disconnects it.
    pub(crate) async fn dismiss(&self, socket: impl Into<ClientStream>, reply: &[u8]) {
        // Ignores an error: if the client does not get the text, it still sees that the connection closes.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, send_error(self.door, socket.into(), |_| reply.to_vec()))
            .await;
    }

    /// Resolves when this client must be disconnected because the node needs its file descriptor.
    pub(crate) async fn evicted(&self) {
        loop {
            tokio::time::sleep(EVICTION_CHECK_INTERVAL).await;
            if self.claim_eviction() {
                return;
            }
        }
    }

    /// If the node still has excess clients, decrements their count and returns `true`. The caller must then disconnect this client.
    fn claim_eviction(&self) -> bool {
        self.limit.excess.try_update(Relaxed, Relaxed, |excess| excess.checked_sub(1)).is_ok()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limit.clients[self.door as usize].fetch_sub(1, Relaxed);
    }
}

const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
const EVICTION_CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(available: usize) -> Arc<ConnectionLimit> {
        let limit = ConnectionLimit::new(usize::MAX);
        limit.available.store(available, Relaxed);
        limit
    }

    #[test]
    fn one_door_cannot_take_the_places_of_the_other() {
        let limit = limit_with(80);
        let mut permits: Vec<ConnectionPermit> =
            std::iter::from_fn(|| limit.admit(Door::Resp, None)).collect();
        assert_eq!(permits.len(), 70);
        permits.extend(std::iter::from_fn(|| limit.admit(Door::Http, None)));
        assert_eq!((limit.clients(Door::Resp), limit.clients(Door::Http)), (70, 10));
        permits.remove(0);
        assert!(limit.admit(Door::Resp, None).is_some(), "a client that leaves makes room");
    }

    #[test]
    fn a_door_takes_as_many_clients_as_redis_where_files_allow_it() {
        assert_eq!(limit_with(1 << 20).clients_max(), CLIENTS_MAX);
    }

    #[test]
    fn clients_go_when_the_node_needs_their_files() {
        let limit = limit_with(10);
        let permits = [limit.admit(Door::Resp, None), limit.admit(Door::Resp, None)].map(Option::unwrap);
        assert!(!permits[0].claim_eviction());
        limit.excess.store(1, Relaxed);
        assert!(permits[0].claim_eviction());
        assert!(!permits[1].claim_eviction(), "one was too many, not two");
    }
}
