//! Handles `/v1/kv/{bucket}/{key}`: reads, writes or deletes a key, adds to its counter, or changes its expiry.

use super::conditions::{Conditions, KeyState};
use super::exact::{self, ExactSibling};
use super::output::{self, Form};
use super::waiting::{Wait, Waited};
use super::{attributes, elements, expiry};
use crate::doors::http::admit::{admit, may_read};
use crate::doors::http::input::Consistency;
use crate::doors::http::problem::Problem;
use crate::doors::http::{ResponseKind, browsers, input};
use crate::keys;
use crate::service::Service;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Response, StatusCode};
use axum::response::IntoResponse;
use bytes::Bytes;
use gramme_core::bucket::{Level, Mode};
use gramme_core::collection::{self, elements_of};
use gramme_core::limits::CONDITION_ATTEMPTS_MAX;
use gramme_core::{Context, Key, Record, RequestId, View, counter};
use gramme_node::request::{self, Got};
use gramme_wire::{Done, Failure, Op, Put, Reason};
use std::sync::Arc;

/// Handles `GET` and `HEAD`.
pub(crate) async fn get(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    let key = input::key_of(&parts.uri, PREFIX)?;
    let form = match (exact::is_requested(&parts.headers)?, input::flag(&parts.headers, "gramme-summary")?) {
        (false, false) => Form::from_accept(&parts.headers),
        (true, false) => Form::Exact,
        (false, true) => Form::Summary,
        (true, true) => {
            return Err(Problem::bad_request("a summary is not exact: send Gramme-Summary or Gramme-Exact"));
        }
    };
    let consistency = input::consistency(&service, &parts.headers)?;
    let min = input::context(&service, &parts.headers, "gramme-min", &key)?;
    let explain = input::flag(&parts.headers, "gramme-explain")?;
    let Some(mut wait) = Wait::from_headers(&parts.headers) else {
        let got = read(&service, &key, consistency, min, explain).await?;
        return Ok(read_response(&service, &key, got, form, &parts.headers));
    };
    let request = Request::from_parts(parts, ());
    let long_poll = async {
        loop {
            let got = read(&service, &key, consistency, min.clone(), explain).await?;
            if !wait.should_wait(&service, &got) {
                return Ok::<_, Problem>(read_response(&service, &key, got, form, request.headers()));
            }
            wait.for_change(&service, &key, got).await;
            // The user may have lost permission in the meantime.
            admit(&service, &request)?;
        }
    };
    // Boxed, to keep the future small for other reads.
    let mut response = Box::pin(long_poll).await.into_response();
    output::put(response.headers_mut(), "preference-applied", &format!("wait={}", wait.seconds));
    response.extensions_mut().insert(Waited(wait.waited));
    Ok(response)
}

/// Handles `PUT`.
pub(crate) async fn put(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (parts, body) = request.into_parts();
    let write = Write::parse(&service, &parts)?;
    if exact::is_requested(&parts.headers)? {
        return Box::pin(exact::put(&service, write, &parts.headers, body)).await;
    }
    let content_type = input::content_type(&parts.headers)?;
    let meta = attributes::read(&parts.headers)?;
    let ttl_ms = input::ttl_ms(&parts.headers)?;
    let (value, _permit) = input::value(&service, &parts.headers, body).await?;
    let context = write.context.clone();
    let warning = attributes::warning(&meta);
    let put = write.put(Op::Set(value), content_type, meta, ttl_ms, context);
    let mut response = execute(&service, &write, put).await?;
    if let Some(warning) = warning {
        output::put(response.headers_mut(), "gramme-warning", &warning);
    }
    Ok(response)
}

/// Handles `DELETE`. Without a context, reads the key first and deletes the versions that it read.
pub(crate) async fn delete(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    let write = Write::parse(&service, &parts)?;
    let mut context = write.context.clone();
    if context.is_none() && write.conditions.is_empty() && !service.requires_context(&write.key).await? {
        let mut got = read(&service, &write.key, write.consistency, None, write.explain).await?;
        if got.is_nothing_to_delete(write.request) {
            if !may_read(&service, &parts.headers, &write.key) {
                hide_checksums(&mut got.context);
            }
            return Ok(read_response(&service, &write.key, got, Form::Plain, &parts.headers));
        }
        context = Some(got.context);
    }
    let put = write.put(Op::Delete { collection: None }, Bytes::new(), Vec::new(), None, context);
    execute(&service, &write, put).await
}

/// Handles `POST` with `?add=5`: adds to the key's counter, and returns the sum as text. With `?ttl=60`, changes its expiry instead.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    let (key, given) = input::key_and_params(&parts.uri, PREFIX, &POST_PARAMETERS)?;
    let Some((name, argument)) = given.first() else {
        let detail =
            "this path does not accept POST: use PUT to write a key, or ?add=1 to increment a counter";
        let problem = Problem::refused(StatusCode::METHOD_NOT_ALLOWED, "unknown_method", detail);
        let mut response = problem.into_response();
        output::put(response.headers_mut(), "allow", "GET,HEAD,PUT,DELETE,PATCH");
        return Ok(response);
    };
    if given.len() > 1 {
        return Err(Problem::bad_request("add and ttl cannot be combined: send two requests"));
    }
    if name == expiry::TTL {
        return Box::pin(expiry::set(&service, &Write::for_key(&service, &parts, key)?, argument)).await;
    }
    let by = counter::parse_integer(argument).ok_or_else(|| {
        let by = String::from_utf8_lossy(argument);
        Problem::bad_request(format!("add is {by:?}: use a 64-bit integer, such as 1 or -5"))
    })?;
    let write = Write::for_key(&service, &parts, key)?;
    if service.bucket_settings(write.key.bucket()).await?.mode != Mode::Lww {
        let bucket = write.key.bucket();
        return Err(Problem::bad_request(format!(
            "the bucket {bucket} keeps siblings, and counters need mode lww: use the bucket default, or run `gramme bucket set {bucket} mode=lww`"
        )));
    }
    let ttl_ms = input::ttl_ms(&parts.headers)?;
    let named = parts.headers.contains_key("idempotency-key");
    let op = Op::Add { by, named, sets_ttl: false, expected_sum: None };
    let put = write.put(op, Bytes::new(), Vec::new(), ttl_ms, None);
    execute(&service, &write, put).await
}

/// The parts that all writes have in common.
pub(crate) struct Write {
    pub(crate) key: Key,
    pub(crate) consistency: Consistency,
    pub(crate) context: Option<Context>,
    request: RequestId,
    retry: bool,
    buffered: Option<bool>,
    pub(super) conditions: Conditions,
    /// Whether the write has conditions, and its client lacks permission to read the key. A failed condition must then not reveal the
    /// values' checksums.
    is_write_only: bool,
    explain: bool,
}

impl Write {
    fn parse(service: &Service, parts: &Parts) -> Result<Write, Problem> {
        Write::for_key(service, parts, input::key_of(&parts.uri, PREFIX)?)
    }

    pub(crate) fn for_key(service: &Service, parts: &Parts, key: Key) -> Result<Write, Problem> {
        let conditions = Conditions::for_write(&parts.headers)?;
        Ok(Write {
            consistency: input::consistency(service, &parts.headers)?,
            context: input::context(service, &parts.headers, "gramme-context", &key)?,
            request: input::request_id(&parts.headers)?,
            retry: input::flag(&parts.headers, "gramme-retry")?,
            buffered: input::buffered(&parts.headers)?,
            is_write_only: !conditions.is_empty() && !may_read(service, &parts.headers, &key),
            conditions,
            explain: input::flag(&parts.headers, "gramme-explain")?,
            key,
        })
    }

    /// Returns `None` if the key does not meet the put's condition.
    async fn send(&self, service: &Service, put: Put) -> Result<Option<Done>, Box<Failure>> {
        let Consistency { timeout_ms, regions, .. } = self.consistency;
        keys::unless_condition_failed(keys::put_in_regions(service, timeout_ms, put, regions).await)
    }

    /// Reads the key from a majority, as a write must that depends on its state.
    async fn read_quorum(&self, service: &Service) -> Result<Got, Problem> {
        read(service, &self.key, Consistency { r: Some(Level::Quorum), ..self.consistency }, None, false)
            .await
    }

    /// Returns a random number that is the same for all attempts, so that they give a new list item the same name.
    pub(super) fn seed(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.request.0.to_le_bytes())
    }

    /// Whether a record has an earlier attempt with this write's request id.
    pub(super) fn is_in(&self, record: &Record) -> bool {
        record.sibling_of(self.request).is_some()
            || record.spent().iter().any(|spent| spent.request == self.request)
    }

    pub(crate) fn put(
        &self,
        op: Op,
        content_type: Bytes,
        meta: Vec<(Bytes, Bytes)>,
        ttl_ms: Option<u64>,
        context: Option<Context>,
    ) -> Put {
        Put {
            content_type,
            meta,
            ttl_ms,
            context,
            w: self.consistency.w,
            pw: self.consistency.pw,
            retry: self.retry,
            buffered: self.buffered,
            expect: self.conditions.single(),
            explain: self.explain,
            ..Put::with_op(self.key.clone(), op, self.request)
        }
    }
}

pub(super) async fn read(
    service: &Service,
    key: &Key,
    consistency: Consistency,
    min: Option<Context>,
    explain: bool,
) -> Result<Got, Problem> {
    let Consistency { r, pr, timeout_ms, .. } = consistency;
    let get = request::Get { key: key.clone(), r, pr, min, explain };
    Ok(keys::get(service, timeout_ms, get).await?)
}

pub(crate) async fn execute(service: &Service, write: &Write, put: Put) -> Result<Response<Body>, Problem> {
    if write.conditions.is_empty() || put.expect.is_some() {
        let builds_on_value = matches!(put.op, Op::Add { .. } | Op::Edit { .. });
        return match write.send(service, put).await? {
            Some(done) if builds_on_value && done.lacks_majority => {
                Ok((StatusCode::ACCEPTED, write_response(service, write, &done)).into_response())
            }
            Some(done) => Ok(write_response(service, write, &done)),
            None => Ok(precondition_failed(service, write).await),
        };
    }
    // The coordinator cannot check these conditions alone. So they are checked here, and it checks that the key has not changed since.
    let if_unchanged =
        |got: &Got| Ok(Put { expect: Some(KeyState::from_read(got).exactly()), ..put.clone() });
    read_modify_write(service, write, |record| put.find_in(record).is_some(), if_unchanged).await
}

/// Reads the key, and sends the put that `prepare` derives from it. Starts again if the put's condition fails because another client wrote
/// in between. The client's conditions do not apply if the record `has_earlier_attempt`, which may itself have broken them.
pub(super) async fn read_modify_write(
    service: &Service,
    write: &Write,
    has_earlier_attempt: impl Fn(&Record) -> bool,
    prepare: impl Fn(&Got) -> Result<Put, Problem>,
) -> Result<Response<Body>, Problem> {
    for _ in 0..CONDITION_ATTEMPTS_MAX {
        let got = write.read_quorum(service).await?;
        if !write.conditions.hold(KeyState::from_read(&got)) && !has_earlier_attempt(&got.record) {
            return Ok(precondition_failed(service, write).await);
        }
        if let Some(done) = write.send(service, prepare(&got)?).await? {
            return Ok(write_response(service, write, &done));
        }
    }
    Err(Problem::contended())
}

/// Builds the response for a failed condition. It includes the key's ETag and context, so that the writer can decide again.
async fn precondition_failed(service: &Service, write: &Write) -> Response<Body> {
    let mut response = Problem::from(Failure::not_applied(Reason::ConditionFailed)).into_response();
    // If the key cannot be read, the response has no ETag or context.
    let Ok(mut got) = read(service, &write.key, write.consistency, None, false).await else {
        return response;
    };
    if write.is_write_only {
        hide_checksums(&mut got.context);
    }
    if got.record.view(got.mode, got.now_ms) != View::Missing {
        let headers = response.headers_mut();
        output::put(headers, "etag", &output::etag(got.etag()));
        output::put(headers, "gramme-context", &output::token(service, &got.context, &write.key));
    }
    response
}

/// Removes the checksums of the values from a context, since a short value can be guessed from its checksum. The context still
/// replaces the same values.
fn hide_checksums(context: &mut Context) {
    context.requests.clear();
}

fn write_response(service: &Service, write: &Write, done: &Done) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    if let Some(number) = done.number {
        response = number.to_string().into_response();
    }
    let headers = response.headers_mut();
    output::put(headers, "gramme-context", &output::token(service, &done.context, &write.key));
    output::put(headers, "gramme-siblings", &done.siblings.to_string());
    output::put_acks(headers, done.acks, done.regions, done.buffered, &done.explain);
    // Send an ETag only if the key has no siblings, since the tag would cover all of them.
    if done.siblings == 1 && done.dot.n > 0 {
        output::put(headers, "etag", &output::etag_of_one(done.dot));
    }
    output::put(headers, "gramme-node", &done.coordinator.to_string());
    output::put(headers, "gramme-request-id", &write.request.to_string());
    response
}

fn read_response(
    service: &Service,
    key: &Key,
    mut got: Got,
    form: Form,
    request_headers: &HeaderMap,
) -> Response<Body> {
    let now_ms = got.now_ms;
    let kind = got.record.values(now_ms).find_map(elements_of).map(|elements| elements.kind());
    let warning = match form {
        Form::Exact => None,
        Form::Summary => {
            collection::render(&mut got.record, elements::summary);
            None
        }
        _ => exact::replace_with_view(&mut got.record),
    };
    let view = got.record.view(got.mode, now_ms);
    let values = output::visible_values(&got.record, got.mode, now_ms);
    // A key that was never written has no context.
    let context = (view != View::Missing).then(|| output::token(service, &got.context, key));
    let etag = output::etag(got.etag());
    let status = match values.len() {
        0 => StatusCode::NOT_FOUND,
        1 => StatusCode::OK,
        _ if form == Form::Plain => StatusCode::CONFLICT,
        _ => StatusCode::OK,
    };
    let conditions = match status {
        StatusCode::OK => Conditions::for_read(request_headers),
        StatusCode::CONFLICT => Conditions::for_conflict(request_headers),
        _ => Conditions::default(),
    };
    let state = KeyState::from_read(&got);
    let plain_json = |sibling| output::sibling_json(sibling, now_ms);
    let mut response = match (form, &values[..]) {
        _ if !conditions.matches(state) => Problem::refused(
            StatusCode::PRECONDITION_FAILED,
            "precondition_failed",
            "the key's ETag does not match If-Match: read it without a condition",
        )
        .response(),
        _ if !conditions.none_matches(state) => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            response
        }
        (Form::Json | Form::Summary, _) => {
            output::json_form(&got.record, context.clone(), plain_json, status)
        }
        (Form::Exact, _) => output::json_form(
            &got.record,
            context.clone(),
            |sibling| ExactSibling::new(sibling, now_ms),
            status,
        ),
        (_, []) => {
            let deleted = if view == View::Missing {
                "nothing is stored under this key"
            } else {
                "the key was deleted, or has expired"
            };
            Problem::refused(status, "not_found", deleted).response()
        }
        (_, [value]) => {
            let mut response = output::single_value(value, now_ms);
            if browsers::is_navigation(request_headers) {
                browsers::show_value(response.headers_mut(), value.live_value(now_ms).map_or(&[], |v| v));
            }
            response
        }
        (Form::Plain, _) => output::json_form(&got.record, context.clone(), plain_json, status),
        (Form::Multipart, values) => output::multipart(values, now_ms, status),
    };
    let response_kind = match values.len() {
        0 => ResponseKind::NotFound,
        1 => ResponseKind::Ok,
        _ => ResponseKind::Siblings,
    };
    response.extensions_mut().insert(response_kind);
    let headers = response.headers_mut();
    if let Some(context) = &context {
        output::put(headers, "gramme-context", context);
    }
    if view != View::Missing {
        output::put(headers, "etag", &etag);
    }
    if let Some(kind) = kind {
        output::put(headers, "gramme-type", kind.name());
    }
    if let Some(warning) = warning {
        output::put(headers, "gramme-warning", warning);
    }
    browsers::sandbox(headers);
    output::put(headers, "vary", "accept");
    output::put(headers, "gramme-mode", got.mode.as_str());
    output::put(headers, "gramme-siblings", &values.len().to_string());
    output::put_acks(headers, got.acks, 0, false, &got.explain);
    output::put(headers, "gramme-node", &service.node().to_string());
    response
}

pub(crate) const PREFIX: &str = "/v1/kv/";
/// The query parameters of a `POST`, which has one of them.
pub(crate) const POST_PARAMETERS: [&str; 2] = ["add", expiry::TTL];
