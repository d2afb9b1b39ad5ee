//! Describes a request that has its response, for the metrics, `gramme top`, the slow log, the watchers and the audit log.

use super::admin::buckets;
use super::data::waiting::Waited;
use super::data::{elements, feed, kv};
use super::{ResponseKind, admit, input, routes};
use crate::keys::ShardHandle;
use crate::net::{Door, client_state};
use crate::telemetry::activity::{Details, Finished, Sender, http_command};
use crate::telemetry::metrics::{Op, RequestResult};
use crate::users::Principal;
use axum::body::{Body, HttpBody};
use axum::http::{HeaderValue, Method, Request, Response, Uri, header};
use bytes::Bytes;
use gramme_core::{Key, Outcome};
use gramme_wire::transact::Waits;
use http_body_util::{BodyExt, Either};
use hyper::body::Incoming;
use std::cell::{Cell, OnceCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// What the requests of a connection share.
pub(super) struct Connection {
    pub(super) shard: ShardHandle,
    pub(super) address: SocketAddr,
    pub(super) request_count: Cell<u64>,
}

/// A request in progress. It is recorded when this is dropped.
pub(super) struct Record {
    connection: Rc<Connection>,
    started: Instant,
    op: Op,
    method: Method,
    uri: Uri,
    agent: Option<HeaderValue>,
    /// `None` if the request has no valid credentials, or needs none.
    pub(super) who: Option<Principal>,
    pub(super) is_admitted: bool,
    /// The length of the body, if the request gives it. Otherwise the bytes are counted.
    announced_bytes: u64,
    counted_bytes: Option<Arc<AtomicU64>>,
    /// The result, and the time until the head of the response. `None` while the handler runs.
    ending: Option<(RequestResult, Duration)>,
    sent_bytes: u64,
    words: OnceCell<[Bytes; 2]>,
}

impl Record {
    pub(super) fn begin(connection: Rc<Connection>, request: Request<Incoming>) -> (Record, Request<Body>) {
        client_state::clear_waits();
        let announced_bytes = request.body().size_hint().exact();
        let record = Record {
            connection,
            started: Instant::now(),
            op: op_of(request.method(), request.uri()),
            method: request.method().clone(),
            uri: request.uri().clone(),
            agent: request.headers().get(header::USER_AGENT).cloned(),
            who: None,
            is_admitted: false,
            announced_bytes: announced_bytes.unwrap_or_default(),
            counted_bytes: announced_bytes.is_none().then(Arc::default),
            ending: None,
            sent_bytes: 0,
            words: OnceCell::new(),
        };
        let request = request.map(|body| match record.counted_bytes.clone() {
            Some(counted) => Body::new(body.inspect_frame(move |frame| {
                counted.fetch_add(frame.data_ref().map_or(0, Bytes::len) as u64, Relaxed);
            })),
            None => Body::new(body),
        });
        (record, request)
    }

    /// Records the request at once, or a listing when it has been sent.
    pub(super) fn end(
        mut self,
        response: Response<Body>,
    ) -> Response<impl HttpBody<Data = Bytes, Error = axum::BoxError>> {
        let waited = response.extensions().get::<Waited>().map(|waited| waited.0).unwrap_or_default();
        self.ending = Some((result_of(&response), self.started.elapsed().saturating_sub(waited)));
        let length = response.body().size_hint().exact();
        self.sent_bytes = length.unwrap_or_default();
        if length.is_some() || self.op != Op::List {
            return response.map(Either::Left);
        }
        response.map(|body| Either::Right(body.inspect_frame(move |frame| self.count_sent(frame.data_ref()))))
    }

    fn count_sent(&mut self, data: Option<&Bytes>) {
        self.sent_bytes += data.map_or(0, Bytes::len) as u64;
    }

    /// Returns the bucket whose keys the request is about. Only an admitted client can name one, or anybody could fill the labels.
    fn bucket(&self) -> Option<&str> {
        let path = self.is_admitted.then(|| self.uri.path())?;
        let rest = [kv::PREFIX, elements::PREFIX, feed::PREFIX]
            .into_iter()
            .find_map(|prefix| path.strip_prefix(prefix))?;
        rest.split('/').next().filter(|bucket| gramme_core::id::check_bucket(bucket).is_ok())
    }

    fn audit_deletes(&self, result: RequestResult) {
        if !self.is_admitted || !matches!(result, RequestResult::Ok | RequestResult::MaybeApplied) {
            return;
        }
        let ShardHandle { node, metrics, .. } = &self.connection.shard;
        if self.op == Op::Delete && self.bucket().is_none_or(|bucket| node.audits_deletes(bucket)) {
            self.visit_keys(&mut |bucket, key| {
                if let (true, Ok(key)) = (node.audits_deletes(bucket), Key::new(bucket, key)) {
                    metrics.activity.note_delete((&self.sender(), Door::Http), b"DELETE", &key, result);
                }
            });
        } else if self.op == Op::Other
            && self.method == Method::POST
            && let Some(rest) = self.uri.path().strip_prefix(buckets::PREFIX)
            && let Some(bucket) = rest.strip_suffix("/remove")
        {
            metrics.activity.note_flush((&self.sender(), Door::Http), "bucket rm", Some(bucket), result);
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        // A write goes on after its client has left.
        let Some((result, took)) = self.ending else {
            return self.audit_deletes(RequestResult::MaybeApplied);
        };
        let body_bytes = match &self.counted_bytes {
            Some(counted) => counted.load(Relaxed),
            // The body of a refused request may never have been sent.
            None if result == RequestResult::Refused => 0,
            None => self.announced_bytes,
        };
        let target = self.uri.path_and_query().map_or("", |target| target.as_str());
        self.connection.shard.metrics.request(&Finished {
            door: Door::Http,
            op: self.op,
            result,
            command: http_command(self.op, self.method.as_str()),
            bucket: self.bucket(),
            received_bytes: target.len() as u64 + body_bytes.min(BODY_BYTES_MAX),
            sent_bytes: self.sent_bytes,
            ended: self.started + took,
            took,
            is_from_client: self.op != Op::Other
                || !matches!(self.who, Some(Principal::Node)) && !admit::is_open(self.uri.path()),
            is_logged: self.op != Op::Other,
            details: self,
        });
        self.audit_deletes(result);
        self.connection.request_count.update(|count| count + 1);
    }
}

impl Details for Record {
    fn sender(&self) -> Sender<'_> {
        Sender {
            user: self.who.as_ref().map(Principal::name),
            address: self.connection.address,
            name: Bytes::new(),
            library: self
                .agent
                .as_ref()
                .map(|agent| Bytes::copy_from_slice(agent.as_bytes()))
                .unwrap_or_default(),
            earlier_requests: self.connection.request_count.get(),
        }
    }

    fn visit_keys(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        if self.is_admitted
            && matches!(self.op, Op::Get | Op::Put | Op::Delete)
            && let Ok((bucket, key)) = routes::keys_in(&self.uri)
            && !key.is_empty()
        {
            visit(&bucket, &key);
        }
    }

    fn words(&self) -> &[Bytes] {
        self.words.get_or_init(|| {
            [
                self.method.to_string().into(),
                self.uri.path_and_query().map(ToString::to_string).unwrap_or_default().into(),
            ]
        })
    }

    fn waits(&self) -> Waits {
        client_state::waits()
    }
}

fn op_of(method: &Method, uri: &Uri) -> Op {
    if uri.path().starts_with(elements::PREFIX) {
        return if method == Method::POST { Op::Put } else { Op::Get };
    }
    let Some(rest) = uri.path().strip_prefix(kv::PREFIX) else { return Op::Other };
    match *method {
        Method::PUT | Method::POST | Method::PATCH => Op::Put,
        Method::DELETE => Op::Delete,
        _ if rest.contains('/') || input::names_key(uri) => Op::Get,
        _ => Op::List,
    }
}

fn result_of(response: &Response<Body>) -> RequestResult {
    let status = response.status();
    match response.extensions().get::<ResponseKind>() {
        Some(ResponseKind::Ok) => RequestResult::Ok,
        Some(ResponseKind::NotFound) => RequestResult::NotFound,
        Some(ResponseKind::Siblings) => RequestResult::Siblings,
        Some(ResponseKind::Failed(Outcome::MaybeApplied | Outcome::Applied)) => RequestResult::MaybeApplied,
        _ if status.is_server_error() => RequestResult::NotApplied,
        _ if status.is_client_error() => RequestResult::Refused,
        _ => RequestResult::Ok,
    }
}

/// A GET may announce a body of any length, which nobody reads.
const BODY_BYTES_MAX: u64 = 1 << 32;
