//! The HTTP door. `docs/http.md` is its user documentation.
//!
//! A connection stays on one shard's thread, and its requests go to the shards that own their keys. Every error is
//! `application/problem+json`. Unknown paths, parameters and `Gramme-` headers are rejected, never ignored.

pub(crate) mod admin;
mod admit;
mod browsers;
pub(crate) mod data;
mod hang_up;
mod head;
mod hosts;
mod input;
mod methods;
mod ndjson;
mod problem;
mod record;
mod routes;

use crate::config::tls::{ClientStream, Negotiated};
use crate::doors::resp::console::Console;
use crate::keys::{ShardHandle, lookalikes};
use crate::net::memory_limit::STALL_TIMEOUT;
use crate::net::throttling::is_retransmission;
use crate::net::{ConnectionPermit, Phase, client_state, connection_limit};
use crate::service::{Service, failure_of};
pub(crate) use admin::overview::Overview;
use admit::{admit, admit_as};

use axum::Router;
use axum::body::Body;
use axum::extract::FromRef;
use axum::http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse;
use gramme_core::Outcome;
use gramme_node::request;
use hang_up::WatchedSocket;
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use problem::Problem;
use record::Record;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use tokio::net::TcpStream;

/// The result of a request, for metrics that need more than the HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponseKind {
    Ok,
    NotFound,
    Siblings,
    Failed(Outcome),
}

/// What route handlers can extract with `State`.
#[derive(Clone)]
struct RouterState {
    service: Arc<Service>,
    overview: Arc<Overview>,
    console: Console,
}

impl FromRef<RouterState> for Arc<Service> {
    fn from_ref(state: &RouterState) -> Self {
        state.service.clone()
    }
}

impl FromRef<RouterState> for Arc<Overview> {
    fn from_ref(state: &RouterState) -> Self {
        state.overview.clone()
    }
}

impl FromRef<RouterState> for Console {
    fn from_ref(state: &RouterState) -> Self {
        state.console.clone()
    }
}

/// Builds the router from [`routes`].
pub(crate) fn router(service: Arc<Service>, overview: Arc<Overview>, console: Console) -> Router {
    let add = |router: Router<RouterState>, route: &'static routes::Route| {
        let handler = (route.handler)();
        let handler = match route.audit {
            Some(_) => handler.route_layer(from_fn_with_state((service.clone(), route), admit::audited)),
            None => handler,
        };
        router.route(route.path, handler)
    };
    routes::ROUTES
        .iter()
        .fold(Router::new(), add)
        .fallback(async || Problem::unknown_path())
        .method_not_allowed_fallback(methods::refuse)
        .with_state(RouterState { service: service.clone(), overview, console })
}

/// Serves one client until it disconnects, or until this node drains and the current request is done. A plaintext client that must use TLS
/// can only make health checks.
pub(crate) async fn serve(
    shard: ShardHandle,
    router: Router,
    (socket, address): (TcpStream, SocketAddr),
    permit: ConnectionPermit,
) {
    let service = shard.service.clone();
    let mut phase = service.phase.clone();
    let (mut socket, must_use_tls) = match permit.negotiate(socket, &phase).await {
        Some(Negotiated::Stream(socket)) => (socket, false),
        Some(Negotiated::Forbidden(socket)) => (socket.into(), true),
        None => return,
    };
    let may_be_retransmitted = permit.may_be_retransmitted();
    if may_be_retransmitted {
        tokio::select! {
            is_stale = Box::pin(begins_with_retransmitted_write(&socket, &service)) => if is_stale {
                client_state::note_departure();
            },
            () = phase.wait_for(Phase::is_stopping) => return,
            () = permit.evicted() => return,
        }
    }
    let tower = TowerToHyperService::new(router);
    let connection = Rc::new(record::Connection { shard, address, request_count: 0.into() });
    let handler = service_fn(move |request: Request<Incoming>| {
        let (mut record, request) = Record::begin(connection.clone(), request);
        let in_browser = browsers::is_navigation(request.headers());
        let admitted = match must_use_tls && !is_health_check(request.uri().path()) {
            true => Err(Problem::tls_required()),
            false if may_be_retransmitted && !request.method().is_safe() && client_state::has_left() => {
                Err(Problem::overloaded())
            }
            false => admit_as(&service, &request, &mut record.who),
        };
        record.is_admitted = admitted.is_ok();
        let lookalike = lookalike_in(request.uri())
            .map(|(bucket, is_for_settings)| (service.clone(), bucket.to_owned(), is_for_settings));
        let mut admitted = admitted.map(|()| tower.call(request));
        async move {
            if let Some((service, bucket, is_for_settings)) = lookalike.filter(|_| admitted.is_ok())
                && let Some(refusal) = Box::pin(lookalikes::refusal(&service, &bucket, is_for_settings)).await
            {
                admitted = Err(Problem::refused(StatusCode::BAD_REQUEST, "no_such_database", refusal));
            }
            let mut response = match admitted {
                Ok(pending) => pending.await.unwrap_or_else(|never: Infallible| match never {}),
                Err(problem) => problem.into_response(),
            };
            // Forbid caching by default. A cache would return a stale value with its stale context, even for a request with different
            // headers.
            response.headers_mut().entry(header::CACHE_CONTROL).or_insert(NO_STORE);
            if in_browser {
                browsers::show(&mut response);
            }
            let response = record.end(response);
            // An error ends the connection. Sending to a closed socket costs more than all else that a dropped request takes.
            if client_state::is_cancelled() { Err("the client has left") } else { Ok(response) }
        }
    });
    let watched = WatchedSocket::new(&mut socket);
    let (stream, timer) = head::with_timer(&watched);
    let served = async {
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(timer)
            .half_close(true)
            .serve_connection(TokioIo::new(stream), handler);
        let mut connection = std::pin::pin!(connection);
        tokio::select! {
            ended = connection.as_mut() => ended,
            () = phase.wait_for(Phase::is_stopping) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
            () = permit.evicted() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    let ended = tokio::select! {
        biased;
        ended = served => ended,
        () = watched.until_reset() => return,
    };
    if let Err(e) = ended {
        tracing::debug!("an HTTP connection was interrupted: {e}");
    }
    if must_use_tls {
        // The client may still be sending the body of a request that was refused.
        connection_limit::drain_input(&mut socket).await;
    }
    drop(permit);
}

/// Waits for a connection's first request, and returns whether it may write although its client has left long ago.
async fn begins_with_retransmitted_write(socket: &ClientStream, service: &Service) -> bool {
    let ClientStream::Plain(plain) = socket else { return false };
    let mut method = [0; 4];
    plain.peek(&mut method).await.is_ok()
        && !matches!(&method, b"GET " | b"HEAD")
        && is_retransmission(socket, service.cluster.timeouts).await
}

/// Returns the response for a client that exceeds the connection limit.
pub(crate) fn too_many_clients() -> Vec<u8> {
    Problem::too_many_clients().to_raw_response()
}

/// What a node is doing before it serves.
#[derive(Clone, Copy)]
pub(crate) enum Startup {
    Opening,
    /// It has no data, and looks for its cluster.
    Waiting,
}

/// The type of problem by which a node says that it has no data, and looks for its cluster.
pub const WAITING: &str = "waiting";

/// Returns the raw response for a client that connects while the store is opening. Liveness checks succeed, and everything else gets an
/// error.
pub(crate) fn while_opening(request: &[u8], startup: Startup) -> Vec<u8> {
    if request.starts_with(b"GET /livez") || request.starts_with(b"HEAD /livez") {
        return b"HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\nconnection: close\r\ncontent-length: 3\r\n\r\nok\n".to_vec();
    }
    match startup {
        Startup::Opening => Problem::opening(),
        Startup::Waiting => Problem::waiting(),
    }
    .to_raw_response()
}

/// Returns whether a path is a health check. Load balancers and supervisors may request these without a token or TLS, as the responses
/// reveal nothing secret.
fn is_health_check(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz")
}

/// Returns the bucket that a request names, if it only looks like that of a Redis database, and whether the request is for its
/// settings. Its removal and a restore are exempt.
fn lookalike_in(uri: &Uri) -> Option<(&str, bool)> {
    let (kind, rest) = uri.path().strip_prefix("/v1/")?.split_once('/')?;
    let bucket = match kind {
        "kv" | "elements" | "feed" => rest.split('/').next()?,
        "buckets" if uri.query() != Some("restore=1") => rest,
        _ => return None,
    };
    lookalikes::advice(bucket).map(|_| (bucket, kind == "buckets"))
}

/// Converts an unexpected response from a shard into a problem.
fn failed(response: request::Response) -> Problem {
    match response {
        request::Response::Declined(reason) => Problem::refused(StatusCode::CONFLICT, "declined", reason),
        other => (*failure_of(other)).into(),
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response<Body> {
        let mut response = self.response();
        response.extensions_mut().insert(ResponseKind::Failed(self.outcome()));
        response
    }
}

/// The default `Cache-Control` of all responses.
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

#[cfg(test)]
mod damaged;
#[cfg(test)]
mod tests;
