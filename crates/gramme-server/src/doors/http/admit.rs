//! Authenticates and authorizes HTTP requests, and writes the audit log.

use super::problem::Problem;
use super::routes::{self, Audit, Needs, Route};
use super::{STALL_TIMEOUT, hosts, input, is_health_check};
use crate::config::settings::Token;
use crate::net::caller::{self, Caller};
use crate::service::{Service, node_auth};
use crate::telemetry::audit;
use crate::telemetry::health::Refusal;
use crate::users::refusals::RefusalReason;
use crate::users::{Credentials, Principal, Users};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, Response, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::gossip::user::{Dangerous, Right};
use gramme_wire::{Failure, Reason};
use std::sync::Arc;

/// Rejects a request that the client is not allowed to make, or that has unknown `Gramme-` headers.
pub(super) fn admit<B>(service: &Service, request: &axum::http::Request<B>) -> Result<(), Problem> {
    admit_as(service, request, &mut None)
}

/// Like [`admit`]. Also says `who` has sent the request, even if it is rejected.
pub(super) fn admit_as<B>(
    service: &Service,
    request: &axum::http::Request<B>,
    who: &mut Option<Principal>,
) -> Result<(), Problem> {
    reject_cross_site(request)?;
    *who = service.cluster.users.anonymous(service.token.as_ref());
    if who.is_some() {
        if !is_health_check(request.uri().path()) {
            hosts::check(service, request.headers())?;
        }
    } else if !is_open(request.uri().path()) {
        *who = authenticate(service, request.headers());
        match who {
            Some(who) if who.is_admin() && who.denied().is_empty() => {}
            Some(who) => authorize(service, who, request.method(), request.uri())?,
            None => return Err(unauthorized(service, request)),
        }
    }
    input::check_headers(request.headers())
}

/// Returns the sender of a request that has been admitted.
pub(super) fn current_user(service: &Service, headers: &HeaderMap) -> Result<Principal, Problem> {
    let revoked = || Problem::refused(StatusCode::FORBIDDEN, "forbidden", "the token is no longer valid");
    authenticate(service, headers).ok_or_else(revoked)
}

/// Rejects a GET whose parameters need a further permission.
pub(super) fn require(service: &Service, who: &Principal, right: Right, uri: &Uri) -> Result<(), Problem> {
    if who.may(right) {
        return Ok(());
    }
    service.refusals.log(RefusalReason::Forbidden, who.name(), Caller, format_args!("GET {}", uri.path()));
    Err(forbidden(who, right, None, Needs::All(right)))
}

/// CSRF protection: rejects a write that a page from another site triggered. Browsers send forms without a preflight, so otherwise any page
/// could delete a bucket in a cluster that needs no token.
fn reject_cross_site<B>(request: &axum::http::Request<B>) -> Result<(), Problem> {
    if request.method().is_safe() || !is_cross_site(request.headers()) {
        return Ok(());
    }
    let detail = "cross-site requests from a browser may not change data: send changes from a program, or from a page of the same site";
    Err(Problem::refused(StatusCode::FORBIDDEN, "forbidden", detail))
}

/// Whether a page from another site sent this request. Browsers send `Sec-Fetch-Site` only over HTTPS and to loopback addresses; elsewhere
/// `Origin` must match the requested host. A proxy may have rewritten that host, so a request with `Gramme-` headers also counts as
/// same-site. A browser would send such headers cross-site only after a CORS preflight, which no node allows.
fn is_cross_site(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "cross-site";
    }
    let host_in =
        |name: &str| Some(Uri::try_from(headers.get(name)?.as_bytes()).ok()?.host()?.to_ascii_lowercase());
    let is_own = |origin: String| {
        ["host", "x-forwarded-host"].into_iter().filter_map(host_in).any(|host| host == origin)
    };
    headers.contains_key(header::ORIGIN)
        && !host_in("origin").is_some_and(is_own)
        && !headers.keys().any(|name| name.as_str().starts_with("gramme-"))
}

/// Whether the client of a request may read a key.
pub(super) fn may_read(service: &Service, headers: &HeaderMap, key: &Key) -> bool {
    authenticate(service, headers).is_some_and(|who| who.may_with(Right::Read, key.bucket(), key.key()))
}

/// Identifies the sender of a request. Returns `None` if the headers have no valid credentials.
pub(super) fn authenticate(service: &Service, headers: &HeaderMap) -> Option<Principal> {
    let is_peer = || check_proofs(service, headers)?.ok().map(|()| Principal::Node);
    authenticate_among(&service.cluster.users, service.token.as_ref(), headers).or_else(is_peer)
}

/// Returns the result of the proof of membership that comes closest to being valid, or `None` if the headers have none.
fn check_proofs(service: &Service, headers: &HeaderMap) -> Option<Result<(), Refusal>> {
    let proofs = headers.get_all(node_auth::HEADER).iter();
    proofs.map(|proof| node_auth::check(&service.cluster, proof.as_bytes())).min()
}

/// Identifies the sender of a request among `users`, or as the holder of the configured `token`.
pub(super) fn authenticate_among(
    users: &Users,
    token: Option<&Token>,
    headers: &HeaderMap,
) -> Option<Principal> {
    if let Some(anyone) = users.anonymous(token) {
        return Some(anyone);
    }
    headers.get(header::AUTHORIZATION).and_then(|value| {
        let (scheme, given) =
            value.as_bytes().split_at_checked(value.as_bytes().iter().position(|b| *b == b' ')? + 1)?;
        if scheme.eq_ignore_ascii_case(b"bearer ") {
            return users.identify(token, Credentials::Token(given));
        }
        let pair = scheme.eq_ignore_ascii_case(b"basic ").then(|| STANDARD.decode(given).ok())??;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        users.identify(token, Credentials::Pair(&pair[..colon], &pair[colon + 1..]))
    })
}

/// Returns whether a path needs no token. [`routes`] has the same paths; a test compares them.
pub(super) fn is_open(path: &str) -> bool {
    matches!(path, "/" | "/livez" | "/readyz" | "/ui") || path.starts_with("/ui/")
}

fn unauthorized<B>(service: &Service, request: &axum::http::Request<B>) -> Problem {
    let request_line = format_args!("{} {}", request.method(), request.uri().path());
    service.refusals.log(RefusalReason::Unauthenticated, "nobody", Caller, request_line);
    let detail = match check_proofs(service, request.headers()) {
        Some(Err(refusal)) => refusal.reason(),
        _ if request.headers().contains_key(header::AUTHORIZATION) => {
            "no user has this token: ask an administrator, or see `gramme user ls`"
        }
        _ => "this node needs a token: send it as `Authorization: Bearer TOKEN`",
    };
    Problem::refused(StatusCode::UNAUTHORIZED, "unauthorized", detail)
}

/// Rejects a request for which the client lacks permission. Requests that match no route are left to the router.
fn authorize(service: &Service, who: &Principal, method: &Method, uri: &Uri) -> Result<(), Problem> {
    let Some(route) = routes::find(method, uri) else { return Ok(()) };
    let log = || {
        service.refusals.log(
            RefusalReason::Forbidden,
            who.name(),
            Caller,
            format_args!("{method} {}", uri.path()),
        )
    };
    if let Some(command) = acts_like(route).iter().find(|command| who.denied().has(**command)) {
        log();
        let detail = format!("{} has the restriction {}", who.name(), command.restriction());
        return Err(Problem::refused(StatusCode::FORBIDDEN, "forbidden", detail));
    }
    let (right, keys) = match route.needs {
        Needs::Nothing | Needs::User => return Ok(()),
        Needs::All(right) if who.may(right) => return Ok(()),
        Needs::OrBackup(right) if who.may(right) || who.may(Right::Backup) => return Ok(()),
        Needs::All(right) | Needs::OrBackup(right) => (right, None),
        Needs::Keys(right) | Needs::ReadAnd(right) => {
            let (bucket, prefix) = routes::keys_in(uri)?;
            let read = matches!(route.needs, Needs::ReadAnd(_)).then_some(Right::Read);
            match [right].into_iter().chain(read).find(|&right| !who.may_with(right, &bucket, &prefix)) {
                Some(missing) => (missing, Some(bucket)),
                None => return Ok(()),
            }
        }
        Needs::InBucket(right) => {
            let (bucket, _) = routes::keys_in(uri)?;
            if who.has_access_to(&bucket) {
                return Ok(());
            }
            (right, Some(bucket))
        }
    };
    log();
    Err(forbidden(who, right, keys.as_deref(), route.needs))
}

/// Returns the Redis commands whose restrictions also deny a route.
fn acts_like(route: &Route) -> &'static [Dangerous] {
    match (route.method.as_str(), route.path) {
        ("PUT", "/v1/buckets/{bucket}" | "/v1/cluster/settings") => &[Dangerous::Config],
        (_, "/v1/buckets/{bucket}/remove") => &[Dangerous::FlushDb, Dangerous::FlushAll, Dangerous::Config],
        (_, "/v1/buckets/{bucket}/remove-hidden") => &[Dangerous::FlushDb, Dangerous::FlushAll],
        ("POST", "/v1/cluster/records") => &[Dangerous::Restore],
        _ => &[],
    }
}

fn forbidden(who: &Principal, permission: Right, bucket: Option<&str>, needs: Needs) -> Problem {
    let (name, right) = (who.name(), permission.as_str());
    let grant = bucket.map_or_else(|| right.to_owned(), |bucket| format!("{right}:{bucket}"));
    let alternative =
        if matches!(needs, Needs::OrBackup(_)) { "; to create backups, `backup` is enough" } else { "" };
    if let Some(bucket) = bucket
        && let prefixes @ [_, ..] = &who.prefixes_in(bucket, permission)[..]
    {
        let detail = format!(
            "{name} has the permission {grant} only for keys that begin with {}: an administrator can add a prefix with `gramme user grant {name} {grant}/PREFIX`",
            prefixes.join(" or ")
        );
        return Problem::refused(StatusCode::FORBIDDEN, "forbidden", detail);
    }
    Problem::refused(
        StatusCode::FORBIDDEN,
        "forbidden",
        format!(
            "{name} lacks the permission {grant}: an administrator can grant it with `gramme user grant {name} {grant}`{alternative}"
        ),
    )
}

/// Runs an admin command, and records its user and outcome in the audit log. It has a task of its own, since a client that disconnects
/// could otherwise cancel it between the change and the log entry.
pub(super) async fn audited(
    State((service, route)): State<(Arc<Service>, &'static Route)>,
    request: Request,
    next: Next,
) -> Response<Body> {
    let command = tokio::spawn(caller::inherit(run_audited(service, route, request, next)));
    command
        .await
        .unwrap_or_else(|_| Problem::from(Failure::maybe_applied(Reason::Unavailable)).into_response())
}

async fn run_audited(
    service: Arc<Service>,
    route: &'static Route,
    request: Request,
    next: Next,
) -> Response<Body> {
    let who = authenticate(&service, request.headers());
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let mut logged_body = String::new();
    let (parts, body) = request.into_parts();
    let body = if route.audit == Some(Audit::Body) {
        let read = axum::body::to_bytes(body, input::OBJECT_BYTES_MAX);
        let Ok(read) = tokio::time::timeout(STALL_TIMEOUT, read).await else {
            return Problem::client_timeout().into_response();
        };
        // An oversized body becomes an empty one, which the handler rejects.
        let read: Bytes = read.unwrap_or_default();
        let has_tokens = method == Method::PUT && route.path.contains("{user}");
        let shown = if has_tokens { without_tokens(&read).into() } else { read.clone() };
        logged_body = format!(" {}", String::from_utf8_lossy(&shown[..shown.len().min(LOGGED_BYTES_MAX)]));
        Body::from(read)
    } else {
        body
    };
    let response = next.run(Request::from_parts(parts, body)).await;
    let status = response.status();
    let target = target_for_log(&service.cluster.users, route, &uri, status.is_success());
    // Users sometimes pass a full token instead of its id, and it must not be logged.
    if !status.is_success() && logged_body.contains("remove_token") {
        logged_body.clear();
    }
    let action = format!("{method} {target}{logged_body}");
    let outcome = match status {
        _ if status.is_success() => "done".to_owned(),
        _ if status.is_server_error() => format!("failed, perhaps in part, status {status}"),
        _ => format!("refused, status {status}"),
    };
    audit::log(who.as_ref().map_or("nobody", Principal::name), Caller, &action, outcome);
    response
}

/// Returns an admin command's target in a form that is safe for the audit log.
fn target_for_log(users: &Users, route: &Route, uri: &Uri, is_done: bool) -> String {
    let named = route.path.split_once("{user}").and_then(|(before, _)| uri.path().strip_prefix(before));
    let Some(named) = named else { return uri.to_string() };
    let (name, rest) = named.split_at(named.find('/').unwrap_or(named.len()));
    let query = if input::is_dry_run(uri).unwrap_or(false) { "?look=1" } else { "" };
    format!("/v1/users/{}{rest}{query}", users.name_for_log(name, is_done))
}

/// Returns the body that replaces a user, with only the number of its tokens.
fn without_tokens(body: &[u8]) -> String {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    serde_json::json!({ "rights": body["rights"], "tokens": body["tokens"].as_array().map(Vec::len) })
        .to_string()
}

/// The maximum number of body bytes in an audit log entry.
const LOGGED_BYTES_MAX: usize = 1 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_routes_that_need_nothing_are_open() {
        for route in routes::ROUTES {
            assert_eq!(is_open(route.path), route.needs == Needs::Nothing, "{} {}", route.method, route.path);
        }
    }

    #[test]
    fn each_route_is_found_by_a_path_of_its_own() {
        for route in routes::ROUTES {
            let path = route.path.replace("{bucket}", "b").replace("{*key}", "k/%2F").replace("{file}", "f");
            let uri: Uri = path.replace("{user}", "u").parse().expect("a path");
            let found = routes::find(&route.method, &uri).expect("it is there");
            assert_eq!((&found.method, found.path), (&route.method, route.path));
        }
        assert!(routes::find(&Method::PUT, &Uri::from_static("/metrics")).is_none());
        assert!(routes::find(&Method::HEAD, &Uri::from_static("/metrics")).is_some());
    }
}
