//! Limits the number of clients. Each door has a maximum, and clients may use only the file descriptors that the node does not need itself.
//! A client over the limit gets an error in its door's protocol, and is disconnected.

use crate::config::tls::{Begun, ClientStream, Tls};
use crate::net::Door;
use crate::net::Phase;
use crate::os::files;
use gramme_core::limits::{CLIENTS_MAX, REFUSED_MAX};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The connection limits and counts of this process.
#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    /// How many files this process may open.
    files_max: usize,
    /// How many clients each door has.
    clients: [AtomicUsize; 2],
    /// How many files the clients of both doors may take together.
    left: AtomicUsize,
    /// How many clients must still be disconnected, because the node needs their file descriptors.
    crowd: AtomicUsize,
    /// How many clients were refused since the log last reported it, and since the start.
    refused: AtomicUsize,
    refused_ever: AtomicUsize,
    /// How many refused clients are still being sent the error.
    told: AtomicUsize,
}

impl ConnectionLimit {
    /// Creates the limits for a process that may open `files_max` files.
    pub(crate) fn new(files_max: usize) -> Arc<ConnectionLimit> {
        let places = ConnectionLimit {
            files_max,
            clients: Default::default(),
            left: AtomicUsize::new(files_max),
            crowd: AtomicUsize::new(0),
            refused: AtomicUsize::new(0),
            refused_ever: AtomicUsize::new(0),
            told: AtomicUsize::new(0),
        };
        places.measure();
        Arc::new(places)
    }

    /// Measures how many files the node needs for itself, which changes as its store grows. Returns how many files are
    /// open.
    pub(crate) fn measure(&self) -> Option<usize> {
        let open = files::open()?;
        let clients = self.clients(Door::Http) + self.clients(Door::Resp);
        let own = open.saturating_sub(clients + self.told.load(Relaxed));
        self.left.store(files::left(self.files_max, own), Relaxed);
        self.crowd.store(files::crowd(self.files_max, own, clients), Relaxed);
        Some(open)
    }

    /// Returns how many files this process may open.
    pub(crate) fn files_max(&self) -> usize {
        self.files_max
    }

    pub(crate) fn clients(&self, door: Door) -> usize {
        self.clients[door as usize].load(Relaxed)
    }

    /// Returns how many clients were refused since the start.
    pub(crate) fn refused(&self) -> usize {
        self.refused_ever.load(Relaxed)
    }

    /// Returns the maximum number of clients per door.
    pub(crate) fn clients_max(&self) -> usize {
        door_max(self.left.load(Relaxed))
    }

    /// Returns a permit for another client, or `None` at the limit. The client may use TLS if `tls` is given.
    pub(crate) fn admit(self: &Arc<Self>, door: Door, tls: Option<&Arc<Tls>>) -> Option<ConnectionPermit> {
        let both = self.clients(Door::Http) + self.clients(Door::Resp);
        if both >= self.left.load(Relaxed) || self.clients(door) >= self.clients_max() {
            return None;
        }
        self.clients[door as usize].fetch_add(1, Relaxed);
        Some(ConnectionPermit { places: self.clone(), door, tls: tls.cloned() })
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
        self.refused_ever.fetch_add(1, Relaxed);
        self.dismiss(door, tls, socket, move |_| reply);
    }

    /// Sends a client the reply that `make_reply` builds from the start of its request, and disconnects it. Only a few clients at a time
    /// get a graceful close, since each holds a file descriptor.
    pub(crate) fn dismiss(
        self: &Arc<Self>,
        door: Door,
        tls: Option<&Arc<Tls>>,
        socket: TcpStream,
        words: impl FnOnce(&[u8]) -> Vec<u8> + Send + 'static,
    ) {
        if self.told.load(Relaxed) >= REFUSED_MAX {
            // Ignores an error: if the client does not get the text, it still sees that the connection closes.
            let _ = socket.try_write(&words(b""));
            return;
        }
        self.told.fetch_add(1, Relaxed);
        let (places, tls) = (self.clone(), tls.cloned());
        tokio::spawn(async move {
            let told = async {
                let socket = match tls {
                    None => socket.into(),
                    Some(tls) => match tls.begin(socket).await? {
                        Begun::Stream(socket) => socket,
                        Begun::Forbidden(socket) => socket.into(),
                    },
                };
                tell(door, socket, words).await
            };
            // Ignores an error here for the same reason.
            let _ = tokio::time::timeout(FAREWELL, told).await;
            places.told.fetch_sub(1, Relaxed);
        });
    }

    /// Logs how many clients were refused: immediately, and then once a minute.
    pub(crate) fn report(&self, last: &mut Option<Instant>) {
        if self.refused.load(Relaxed) == 0 || last.is_some_and(|last| last.elapsed() < REPORT_EVERY) {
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
            "clients were refused: this node has as many as it can hold"
        );
        *last = Some(Instant::now());
    }
}

/// Returns the client limit of one door, given `available` file descriptors for clients. An eighth is reserved for the other door, so that
/// idle Redis clients cannot lock out HTTP health checks.
fn door_max(left: usize) -> usize {
    (left - left / 8).min(CLIENTS_MAX)
}

/// Sends an error to a client, then drains its input. Closing a socket with unread input causes a reset, and the client might never see the
/// error.
async fn tell(
    door: Door,
    mut socket: ClientStream,
    words: impl FnOnce(&[u8]) -> Vec<u8>,
) -> std::io::Result<()> {
    let mut request = [0; 1024];
    // Wait for the request: an HTTP client would treat an earlier response as a protocol error.
    let read = if door == Door::Http { socket.read(&mut request).await? } else { 0 };
    if door == Door::Http && read == 0 {
        return Ok(());
    }
    socket.write_all(&words(&request[..read])).await?;
    socket.shutdown().await?;
    hear_out(&mut socket).await;
    Ok(())
}

/// Discards what the client still sends, for a limited time.
pub(crate) async fn hear_out(socket: &mut ClientStream) {
    let mut unread = [0; 1024];
    let read = async { while socket.read(&mut unread).await.is_ok_and(|read| read > 0) {} };
    // A timeout is fine: by then the client has had time to read the reply.
    let _ = tokio::time::timeout(FAREWELL, read).await;
}

/// One client's connection slot, which is freed on drop.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    places: Arc<ConnectionLimit>,
    door: Door,
    /// How the client may use TLS; `None` if it cannot.
    tls: Option<Arc<Tls>>,
}

impl ConnectionPermit {
    /// Returns the door through which the client came.
    pub(crate) fn door(&self) -> Door {
        self.door
    }

    /// Starts serving the connection, with a TLS handshake if the client wants one. Returns `None` if the connection has closed, or must be
    /// closed.
    pub(crate) async fn begin(&self, socket: TcpStream, phase: &watch::Receiver<Phase>) -> Option<Begun> {
        let Some(tls) = &self.tls else { return Some(Begun::Stream(socket.into())) };
        let mut phase = phase.clone();
        let begun = tokio::select! {
            begun = tls.begin(socket) => begun,
            _ = phase.wait_for(|phase| *phase != Phase::Serving) => return None,
            () = self.must_go() => return None,
        };
        begun.inspect_err(|e| tracing::debug!("a client's connection could not be secured: {e}")).ok()
    }

    /// Sends a client an error, and disconnects it.
    pub(crate) async fn dismiss(&self, socket: TcpStream, words: &[u8]) {
        // Ignores an error: if the client does not get the text, it still sees that the connection closes.
        let _ = tokio::time::timeout(FAREWELL, tell(self.door, socket.into(), |_| words.to_vec())).await;
    }

    /// Resolves when this client must be disconnected because the node needs its file descriptor.
    pub(crate) async fn must_go(&self) {
        loop {
            tokio::time::sleep(ROOM_EVERY).await;
            if self.is_in_the_way() {
                return;
            }
        }
    }

    /// Returns `true` if the node must still disconnect a client, and decrements that count. The caller must then disconnect this one.
    fn is_in_the_way(&self) -> bool {
        self.places.crowd.fetch_update(Relaxed, Relaxed, |crowd| crowd.checked_sub(1)).is_ok()
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.places.clients[self.door as usize].fetch_sub(1, Relaxed);
    }
}

const FAREWELL: Duration = Duration::from_secs(1);
const REPORT_EVERY: Duration = Duration::from_secs(60);
const ROOM_EVERY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    fn places(left: usize) -> Arc<ConnectionLimit> {
        let places = ConnectionLimit::new(usize::MAX);
        places.left.store(left, Relaxed);
        places
    }

    #[test]
    fn one_door_cannot_take_the_places_of_the_other() {
        let places = places(80);
        let mut permits: Vec<ConnectionPermit> =
            std::iter::from_fn(|| places.admit(Door::Resp, None)).collect();
        assert_eq!(permits.len(), 70);
        permits.extend(std::iter::from_fn(|| places.admit(Door::Http, None)));
        assert_eq!((places.clients(Door::Resp), places.clients(Door::Http)), (70, 10));
        permits.remove(0);
        assert!(places.admit(Door::Resp, None).is_some(), "a client that leaves makes room");
    }

    #[test]
    fn a_door_takes_as_many_clients_as_redis_where_files_allow_it() {
        assert_eq!(places(1 << 20).clients_max(), CLIENTS_MAX);
    }

    #[test]
    fn clients_go_when_the_node_needs_their_files() {
        let places = places(10);
        let permits = [places.admit(Door::Resp, None), places.admit(Door::Resp, None)].map(Option::unwrap);
        assert!(!permits[0].is_in_the_way());
        places.crowd.store(1, Relaxed);
        assert!(permits[0].is_in_the_way());
        assert!(!permits[1].is_in_the_way(), "one was too many, not two");
    }
}
