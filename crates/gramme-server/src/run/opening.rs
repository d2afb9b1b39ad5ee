//! Replies to clients while the store opens, which may take minutes, and until the node has learned the time. Redis clients get LOADING and
//! HTTP clients get 503, so that they move on to another node.

use super::{RunError, Sockets, runtime};
use crate::config::settings::Settings;
use crate::config::tls::Tls;
use crate::doors::http::{Startup, while_opening};
use crate::net::{ConnectionLimit, Door};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

/// Accepts clients until it is dropped. Those that it has accepted still get their reply.
pub struct Opening {
    stop: Option<oneshot::Sender<()>>,
    /// Disconnects once the listeners are closed.
    listening: mpsc::Receiver<()>,
}

impl Opening {
    /// Starts replying while a node looks for its id. Without data, it tells the other nodes so.
    pub fn before_start(settings: &Settings, has_data: bool) -> Result<Opening, RunError> {
        let tls = settings.tls.as_ref().map(Tls::load).transpose().map_err(RunError::Tls)?;
        let files_max = crate::os::files::raise().map_err(RunError::Start)?;
        let startup = if has_data { Startup::Opening } else { Startup::Waiting };
        Opening::begin(&Sockets::bind(settings)?, tls.as_ref(), files_max, startup)
    }

    /// Starts replying to the clients of these sockets.
    pub(super) fn begin(
        sockets: &Sockets,
        tls: Option<&Tls>,
        files_max: usize,
        startup: Startup,
    ) -> Result<Opening, RunError> {
        let failed = |e: std::io::Error| RunError::Start(format!("clients cannot be served: {e}"));
        let doors = sockets.for_clients().map_err(failed)?;
        let tls = tls.and_then(|tls| tls.for_clients(sockets.client_tls()));
        let runtime = runtime()?;
        let ((stop, stopped), (is_listening, listening)) = (oneshot::channel(), mpsc::channel());
        let serve = async move {
            let limit = ConnectionLimit::new(files_max);
            let [http, resp] =
                doors.map(|(door, listener)| refuse_all(&limit, door, listener, tls.as_ref(), startup));
            tokio::select! {
                _ = async { tokio::join!(http, resp) } => {}
                _ = stopped => {}
            }
            drop(is_listening);
            limit.finish_dismissals().await;
        };
        std::thread::Builder::new()
            .name("gramme-opening".into())
            .spawn(move || runtime.block_on(serve))
            .map_err(failed)?;
        Ok(Opening { stop: Some(stop), listening })
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        // The receiver is gone only if the thread has already exited.
        let _ = self.stop.take().map(|stop| stop.send(()));
        let _ = self.listening.recv();
    }
}

async fn refuse_all(
    limit: &Arc<ConnectionLimit>,
    door: Door,
    listener: TcpListener,
    tls: Option<&Arc<Tls>>,
    startup: Startup,
) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(e) => return tracing::warn!("clients get no response while the store opens: {e}"),
    };
    loop {
        match listener.accept().await {
            Ok((socket, _)) => limit.dismiss(door, tls, socket, move |request| match door {
                Door::Http => while_opening(request, startup),
                Door::Resp => LOADING.to_vec(),
            }),
            // Most likely the process is out of file descriptors. Retrying immediately would only spin.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

const LOADING: &[u8] =
    b"-LOADING this node has just started and is opening its store or looking for its peers: try again soon, or use another node\r\n";

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpStream};

    fn bind() -> Sockets {
        let flags = ["node.id", "listen.http", "listen.resp", "listen.peer"]
            .map(|key| (key, if key == "node.id" { "00c0ffee00c0ffee" } else { "127.0.0.1:0" }.to_owned()));
        Sockets::bind(&Settings::load(None, [], &flags).unwrap()).unwrap()
    }

    fn exchange(mut socket: TcpStream, request: &str) -> String {
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        socket.write_all(request.as_bytes()).unwrap();
        let mut reply = String::new();
        socket.read_to_string(&mut reply).unwrap();
        reply
    }

    fn send(at: SocketAddr, request: &str) -> String {
        exchange(TcpStream::connect(at).unwrap(), request)
    }

    const READYZ: &str = "GET /readyz HTTP/1.1\r\nhost: x\r\n\r\n";

    #[test]
    fn clients_that_come_while_the_store_opens_are_answered_at_once() {
        let sockets = bind();
        let at = sockets.addresses();
        let opening = Opening::begin(&sockets, None, 1024, Startup::Opening).unwrap();
        assert!(send(at.resp, "PING\r\n").starts_with("-LOADING this node has just started"));
        let ready = send(at.http, READYZ);
        assert!(ready.starts_with("HTTP/1.1 503 ") && ready.contains("is opening its store"), "{ready}");
        assert!(send(at.http, "GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").starts_with("HTTP/1.1 200 "));
        drop(opening);
        let waits = TcpStream::connect(at.resp).unwrap();
        waits.set_nonblocking(true).unwrap();
        assert!(waits.peek(&mut [0]).is_err(), "later clients wait for the doors");
    }

    /// Its connection used to be reset, so it could not know that its request had no effect.
    #[test]
    fn a_client_that_connects_just_before_the_doors_open_gets_its_reply() {
        let sockets = bind();
        let at = sockets.addresses().http;
        let opening = Opening::begin(&sockets, None, 1024, Startup::Opening).unwrap();
        let early = TcpStream::connect(at).unwrap();
        // Connections are accepted in order.
        send(at, READYZ);
        drop(opening);
        assert!(exchange(early, READYZ).starts_with("HTTP/1.1 503 "));
    }
}
