//! Handles `/v1/cluster/top`, `slow`, `deletes` and `settings`, which gather what the clients of all nodes are doing
//! (`docs/http-operators.md#clients-and-their-requests`).

pub(in crate::doors::http) mod monitor;

use crate::config::settings::log_filter;
use crate::doors::http::problem::{Problem, unknown};
use crate::doors::http::{admit, input};
use crate::service::Service;
use crate::service::activity::{self, Answers};
use crate::telemetry::activity::{By, Change, Filter, Measure, Question, TOP_SPAN_MAX};
use axum::Json;
use axum::extract::{Request, State};
use axum::http::Uri;
use axum::http::request::Parts;
use gramme_api::activity::{ClusterSettings, FinishedRequest, FinishedRequests, NodeSettings, Top};
use gramme_core::gossip::user::Right;
use gramme_core::limits::SLOW_MS_MAX;
use gramme_text::units::Unit;
use std::cmp::Reverse;
use std::sync::Arc;

/// `GET /v1/cluster/top`. A user sees only the keys that it may read, and only an administrator sees users and clients.
pub(crate) async fn top(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Top>, Problem> {
    let query = Query::parse(&parts.uri, &["by", "sort", "last", "limit"])?;
    let by = query.one_of(
        "by",
        [("bucket", By::Bucket), ("user", By::User), ("client", By::Client), ("key", By::Key)],
    )?;
    let sort = query.one_of(
        "sort",
        [("requests", Measure::Requests), ("bytes", Measure::Bytes), ("time", Measure::Time)],
    )?;
    let (span_ms, limit) = (query.span_ms(30, TOP_SPAN_MAX.as_secs())?, query.limit()?);
    let who = admit::current_user(&service, &parts.headers)?;
    if matches!(by, By::User | By::Client) {
        admit::require(&service, &who, Right::Admin, &parts.uri)?;
    }
    let mut top =
        activity::top(&service, by, sort, span_ms, |key| who.may_with(Right::Read, key.bucket(), key.key()))
            .await;
    top.rows.truncate(limit);
    Ok(Json(top))
}

/// `GET /v1/cluster/slow`.
pub(crate) async fn slow(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<FinishedRequests>, Problem> {
    let query = Query::parse(&parts.uri, &LIST_PARAMETERS)?;
    let (filter, span_ms, limit) = (query.filter()?, query.span_ms(300, 900)?, query.limit()?);
    let mut slow = gather(&service, Question::Slow { filter, span_ms, limit }).await;
    slow.requests.sort_by_key(|request| Reverse(request.took_us));
    slow.requests.truncate(limit);
    Ok(Json(slow))
}

/// `GET /v1/cluster/deletes`.
pub(crate) async fn deletes(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<FinishedRequests>, Problem> {
    let query = Query::parse(&parts.uri, &LIST_PARAMETERS)?;
    let (filter, span_ms, limit) = (query.filter()?, query.span_ms(YEAR_S, YEAR_S)?, query.limit()?);
    let mut deletes = gather(&service, Question::Deletes { filter, span_ms, limit }).await;
    deletes.requests.sort_by(|one, other| other.time.cmp(&one.time));
    deletes.requests.truncate(limit);
    Ok(Json(deletes))
}

async fn gather(service: &Service, question: Question) -> FinishedRequests {
    let Answers::<FinishedRequests> { given, missing } = activity::ask_all(service, &question).await;
    let mut all = FinishedRequests { missing, ..FinishedRequests::default() };
    for (node, FinishedRequests { requests, since, .. }) in given {
        all.requests
            .extend(requests.into_iter().map(|request| FinishedRequest { node: node.clone(), ..request }));
        all.since = since.max(all.since);
    }
    all
}

/// `GET /v1/cluster/settings`.
pub(crate) async fn settings(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<ClusterSettings>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(change_all(&service, Change::default()).await))
}

/// `PUT /v1/cluster/settings`: changes the settings of all running nodes, until they stop.
pub(crate) async fn change_settings(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<ClusterSettings>, Problem> {
    input::query(request.uri(), &[])?;
    let mut change = Change::default();
    for (name, value) in input::object(request.into_body(), "{\"log.slow_ms\": 20}").await? {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        match &*name {
            "log.level" => {
                log_filter::check(&text)
                    .map_err(|reason| Problem::bad_request(format!("{name} {reason}")))?;
                change.log_level = Some(text);
            }
            "log.slow_ms" => {
                let ms = Unit::Milliseconds.parse(&text).filter(|&ms| ms <= SLOW_MS_MAX.into());
                let invalid = || format!("{name} is {value}: use {}, up to 1h", Unit::Milliseconds.advice());
                change.slow_us = Some(1000 * ms.ok_or_else(|| Problem::bad_request(invalid()))? as i64);
            }
            _ => {
                return Err(unknown(
                    "setting that changes without a restart",
                    &name,
                    &["log.level", "log.slow_ms"],
                ));
            }
        }
    }
    let changed = change_all(&service, change).await;
    if changed.missing.is_empty() {
        return Ok(Json(changed));
    }
    let missing = changed.missing.join(", ");
    Err(Problem::done_in_part(format!(
        "there was no answer from {missing}, but the other nodes have the new settings: see `gramme status`"
    )))
}

async fn change_all(service: &Service, change: Change) -> ClusterSettings {
    let Answers { given, missing } = activity::ask_all(service, &Question::Settings(change)).await;
    ClusterSettings {
        nodes: given.into_iter().map(|(node, settings)| NodeSettings { node, ..settings }).collect(),
        missing,
    }
}

struct Query(Vec<(String, Vec<u8>)>);

impl Query {
    fn parse(uri: &Uri, known: &[&str]) -> Result<Query, Problem> {
        input::query(uri, known).map(Query)
    }

    fn bytes(&self, name: &str) -> Option<&Vec<u8>> {
        self.0.iter().find_map(|(given, value)| (given == name).then_some(value))
    }

    fn text(&self, name: &str) -> Option<String> {
        self.bytes(name).map(|value| String::from_utf8_lossy(value).into_owned())
    }

    /// The first choice is the default.
    fn one_of<T: Copy, const N: usize>(&self, name: &str, choices: [(&str, T); N]) -> Result<T, Problem> {
        let Some(text) = self.text(name) else { return Ok(choices[0].1) };
        let found = choices.iter().find_map(|(word, choice)| (*word == text).then_some(*choice));
        found.ok_or_else(|| unknown(&format!("value of {name}"), &text, &choices.map(|(word, _)| word)))
    }

    fn span_ms(&self, default_s: u64, max_s: u64) -> Result<u64, Problem> {
        let Some(text) = self.text("last") else { return Ok(1000 * default_s) };
        let seconds = Unit::Seconds.parse(&text).filter(|seconds| (1..=max_s).contains(seconds));
        let invalid = || Problem::bad_request(format!("last is {text:?}: use a time from 1s to {max_s}s"));
        Ok(1000 * seconds.ok_or_else(invalid)?)
    }

    fn limit(&self) -> Result<usize, Problem> {
        let Some(text) = self.text("limit") else { return Ok(20) };
        let limit = text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
        limit.ok_or_else(|| Problem::bad_request(format!("limit is {text:?}: use 1 to {LIMIT_MAX}")))
    }

    fn filter(&self) -> Result<Filter, Problem> {
        let filter =
            Filter { bucket: self.text("bucket"), key: self.bytes("key").cloned(), user: self.text("user") };
        filter.bucket.as_deref().map(gramme_core::id::check_bucket).transpose()?;
        if filter.key.as_ref().is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
            return Err(Problem::bad_request(format!(
                "the key pattern has more than {PATTERN_BYTES_MAX} bytes: end it with *"
            )));
        }
        Ok(filter)
    }
}

const LIST_PARAMETERS: [&str; 5] = ["bucket", "key", "user", "last", "limit"];
const LIMIT_MAX: usize = 100;
const YEAR_S: u64 = 365 * 24 * 3600;
/// Every watched request is matched against the pattern.
const PATTERN_BYTES_MAX: usize = 1024;
