//! Replies to clients while the store opens, which may take minutes, and until the node has learned the time. Redis clients get LOADING and
//! HTTP clients get 503, so that they move on to another node.

use super::{RunError, Sockets, runtime};
use crate::config::settings::Settings;
use crate::config::tls::Tls;
use crate::doors::http::{Startup, while_opening};
use crate::net::{ConnectionLimit, Door};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

/// Replies to clients until it is dropped.
pub struct Opening {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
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
        let (stop, stopped) = oneshot::channel();
        let serve = async move {
            let limit = ConnectionLimit::new(files_max);
            let [http, resp] =
                doors.map(|(door, listener)| refuse_all(&limit, door, listener, tls.as_ref(), startup));
            tokio::select! {
                _ = async { tokio::join!(http, resp) } => {}
                _ = stopped => {}
            }
        };
        let thread = std::thread::Builder::new()
            .name("gramme-opening".into())
            .spawn(move || runtime.block_on(serve))
            .map_err(failed)?;
        Ok(Opening { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        // The receiver is gone only if the thread has already exited.
        let _ = self.stop.take().map(|stop| stop.send(()));
        let _ = self.thread.take().map(JoinHandle::join);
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
    b"-LOADING this node has just started and is opening its store: try again soon, or use another node\r\n";

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpStream;

    #[test]
    fn clients_that_come_while_the_store_opens_are_answered_at_once() {
        let flags = ["node.id", "listen.http", "listen.resp", "listen.peer"]
            .map(|key| (key, if key == "node.id" { "00c0ffee00c0ffee" } else { "127.0.0.1:0" }.to_owned()));
        let sockets = Sockets::bind(&Settings::load(None, [], &flags).unwrap()).unwrap();
        let at = sockets.addresses();
        let opening = Opening::begin(&sockets, None, 1024, Startup::Opening).unwrap();
        let send = |at, request: &str| {
            let mut socket = TcpStream::connect(at).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            socket.write_all(request.as_bytes()).unwrap();
            let mut reply = String::new();
            socket.read_to_string(&mut reply).unwrap();
            reply
        };
        assert!(send(at.resp, "PING\r\n").starts_with("-LOADING this node has just started"));
        let ready = send(at.http, "GET /readyz HTTP/1.1\r\nhost: x\r\n\r\n");
        assert!(ready.starts_with("HTTP/1.1 503 ") && ready.contains("is opening its store"), "{ready}");
        assert!(send(at.http, "GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").starts_with("HTTP/1.1 200 "));
        drop(opening);
        let waits = TcpStream::connect(at.resp).unwrap();
        waits.set_nonblocking(true).unwrap();
        assert!(waits.peek(&mut [0]).is_err(), "later clients wait for the doors");
    }
}
