//! A server's listening sockets, and the thread that accepts connections and distributes them to the shards.

use super::RunError;
use crate::config::settings::{ClientTls, Settings};
use crate::config::tls::Tls;
use crate::doors::{self, Doors};
use crate::net::{Addresses, Door, Phase};
use crate::runtime::mailbox::Envelope;
use crate::service::Service;
use gramme_core::limits::{CLIENT_KEEPALIVE_S, CLIENTS_MAX};
use gramme_storage::Engine;
use rustix::io::Errno;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, oneshot};

/// The listening sockets of a server.
#[derive(Debug)]
pub struct Sockets {
    http: TcpListener,
    resp: TcpListener,
    peer: TcpListener,
    addresses: Addresses,
    client_tls: ClientTls,
}

impl Sockets {
    /// Listens where the settings say. If a host name has several addresses, only the first is used.
    pub fn bind(settings: &Settings) -> Result<Sockets, RunError> {
        let http = listen("listen.http", &settings.http)?;
        let resp = listen("listen.resp", &settings.resp)?;
        let peer = listen("listen.peer", &settings.peer)?;
        set_client_options(&http)
            .and(set_client_options(&resp))
            .map_err(|e| RunError::Start(e.to_string()))?;
        let address = |socket: &TcpListener| socket.local_addr().map_err(|e| RunError::Start(e.to_string()));
        let addresses = Addresses { http: address(&http)?, resp: address(&resp)?, peer: address(&peer)? };
        Ok(Sockets { http, resp, peer, addresses, client_tls: settings.client_tls })
    }

    /// Returns clones of the client doors' sockets, for clients that connect before the doors open.
    pub(super) fn for_clients(&self) -> io::Result<[(Door, TcpListener); 2]> {
        Ok([(Door::Http, self.http.try_clone()?), (Door::Resp, self.resp.try_clone()?)])
    }

    /// Returns a clone of the peer door's socket.
    pub(super) fn for_peers(&self) -> io::Result<TcpListener> {
        self.peer.try_clone()
    }

    pub(super) fn client_tls(&self) -> ClientTls {
        self.client_tls
    }

    /// Returns the addresses of the sockets. A port 0 in the settings is replaced by the port that the system chose.
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }
}

/// Accepts connections and distributes them to the shards until the doors close: peers at once, and clients after `admission`. Also
/// updates the metrics of the store and of open files.
pub(super) async fn accept_loop(
    service: Arc<Service>,
    doors: Doors,
    sockets: Sockets,
    admission: oneshot::Receiver<()>,
) {
    let mut phase = service.phase.clone();
    let tls = service.cluster.tls.as_ref().and_then(|tls| tls.for_clients(sockets.client_tls));
    let clients = async {
        if admission.await.is_ok() {
            tokio::join!(
                accept_at_door(&service, sockets.http, Some(Door::Http), tls.as_ref()),
                accept_at_door(&service, sockets.resp, Some(Door::Resp), tls.as_ref()),
            );
        }
    };
    let serving = async {
        tokio::join!(
            clients,
            accept_at_door(&service, sockets.peer, None, None),
            doors.redis.watch_master(&service),
            async {
                if let Some(tls) = &service.cluster.tls {
                    tls.reload_loop().await;
                }
            },
            async {
                let mut reported = None;
                loop {
                    service.metrics.observe_store(&service.store.take_sync_nanos(), service.store.stats());
                    service.metrics.observe_files(
                        service.connection_limit.measure(),
                        service.connection_limit.files_max(),
                    );
                    service.connection_limit.report(&mut reported);
                    doors.redis.sample(&service);
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        )
    };
    tokio::select! {
        _ = serving => {}
        () = phase.wait_for(Phase::is_stopping) => {}
    }
}

/// Accepts the connections of one door: clients, or peers if `door` is `None`.
async fn accept_at_door(
    service: &Service,
    listener: TcpListener,
    door: Option<Door>,
    tls: Option<&Arc<Tls>>,
) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(e) => return tracing::error!("a client listener cannot be opened: {e}"),
    };
    let (mut next, mut was_throttled) = (0, false);
    let mut last_logged: Option<Instant> = None;
    let unstarted = Arc::new(Semaphore::new(UNSTARTED_PER_SHARD * service.shards.count()));
    while let Ok(place) = unstarted.clone().acquire_owned().await {
        // In a long backlog, clients would use up their timeouts before their first request is read.
        let is_throttled = door.is_some_and(|door| service.connection_limit.is_throttled(door));
        if std::mem::replace(&mut was_throttled, is_throttled) != is_throttled {
            // Ignores an error: some systems cannot change the backlog.
            let _ = SockRef::from(&listener).listen(if is_throttled { THROTTLED_BACKLOG } else { BACKLOG });
        }
        let accepted = listener.accept().await.and_then(|(socket, _)| {
            let envelope = match door {
                None => Envelope::NewPeer(socket.into_std()?),
                Some(door) => match service
                    .connection_limit
                    .admit(door, tls)
                    .map(|permit| permit.until_started(place))
                {
                    Some(permit) if cfg!(target_os = "linux") => Envelope::Client(permit, socket.into_std()?),
                    Some(permit) => {
                        Envelope::Client(permit, set_client_options(&socket).and(socket.into_std())?)
                    }
                    None => {
                        service.connection_limit.refuse(door, tls, socket, doors::too_many_clients(door));
                        return Ok(());
                    }
                },
            };
            service.shards.post(next % service.shards.count(), envelope);
            next += 1;
            Ok(())
        });
        if let Err(e) = accepted {
            if last_logged.is_none_or(|last| last.elapsed() > LOG_REPEAT_INTERVAL) {
                tracing::warn!("a connection cannot be accepted: {e}");
                last_logged = Some(Instant::now());
            }
            // Most likely the process is out of file descriptors. Retrying immediately would only spin.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Sets `TCP_NODELAY` and keepalive. Without keepalive, a client that vanished without closing its connection would count against the
/// connection limit forever. On Linux, connections inherit both from their listener.
fn set_client_options(socket: &impl AsFd) -> io::Result<()> {
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(CLIENT_KEEPALIVE_S))
        .with_interval(Duration::from_secs(CLIENT_KEEPALIVE_S / 3))
        .with_retries(3);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)?;
    SockRef::from(socket).set_tcp_nodelay(true)
}

/// Warns at startup if the open file limit lowers the maximum number of clients.
pub(super) fn warn_about_client_limit(service: &Service) {
    let (files_max, clients_max) =
        (service.connection_limit.files_max(), service.connection_limit.clients_max());
    if clients_max < CLIENTS_MAX {
        tracing::warn!(
            "this process may open {files_max} files, so each listener accepts at most {clients_max} clients instead of {CLIENTS_MAX}: raise the limit to 65536 (`ulimit -n`, or LimitNOFILE= in the systemd unit) to allow more"
        );
    }
}

fn listen(key: &'static str, address: &str) -> Result<TcpListener, RunError> {
    use socket2::{Domain, Protocol, Socket, Type};
    use std::net::ToSocketAddrs;
    let attempt = || {
        let first = address.to_socket_addrs()?.next();
        let mut address = first.ok_or_else(|| io::Error::other("the host name resolves to no address"))?;
        let open = |at: SocketAddr| Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP));
        let socket = if address.ip() == Ipv6Addr::UNSPECIFIED {
            // `[::]` means all addresses of both families, even on systems that support only IPv4.
            let both = open(address).and_then(|socket| socket.set_only_v6(false).map(|()| socket));
            match both {
                Err(e) if e.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error()) => {
                    address = (Ipv4Addr::UNSPECIFIED, address.port()).into();
                    open(address)?
                }
                both => both?,
            }
        } else {
            open(address)?
        };
        // Allows reusing the port of a process that has just exited. The OS still refuses a port that is being listened on.
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Ok(TcpListener::from(socket))
    };
    attempt().map_err(|cause| RunError::Listen { key, address: address.to_owned(), cause })
}

/// How many connections a door accepts before the shards have started the first of them.
const UNSTARTED_PER_SHARD: usize = 64;
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// How many connections may wait until the server accepts them.
const BACKLOG: i32 = 4096;
const THROTTLED_BACKLOG: i32 = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_connection_inherits_the_options_of_its_listener() -> io::Result<()> {
        let door = TcpListener::bind("127.0.0.1:0")?;
        set_client_options(&door)?;
        let _client = TcpStream::connect(door.local_addr()?)?;
        let (socket, _) = door.accept()?;
        assert!(socket.nodelay()? && SockRef::from(&socket).keepalive()?);
        Ok(())
    }

    #[test]
    fn a_door_at_all_addresses_takes_clients_of_both_families() {
        let door = listen("listen.http", "[::]:0").unwrap_or_else(|e| panic!("{e}"));
        let port = door.local_addr().unwrap_or_else(|e| panic!("{e}")).port();
        assert!(TcpStream::connect(("127.0.0.1", port)).is_ok());
    }
}
