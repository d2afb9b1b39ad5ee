//! Serves the dashboard at `/ui`: one page and its assets, embedded in the binary. The page uses this node's JSON endpoints like any other
//! client. It only displays the cluster's health, which [`crate::telemetry::health`] evaluates.
//!
//! Invariant: the page needs no external files, and its content security policy forbids loading any.

use crate::doors::http::problem::Problem;
use crate::doors::http::{browsers, input};
use axum::body::Body;
use axum::extract::Path;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Response, StatusCode, header};

/// `GET /ui`.
pub(crate) async fn page(parts: Parts) -> Result<Response<Body>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(embedded("text/html; charset=utf-8", include_str!("ui/index.html")))
}

/// `GET /`: redirects browsers to the dashboard.
pub(crate) async fn from_root(parts: Parts) -> Result<Response<Body>, Problem> {
    if !browsers::is_navigation(&parts.headers) {
        return Err(Problem::unknown_path());
    }
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::FOUND;
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("ui"));
    Ok(response)
}

/// `GET /ui/`: redirects to `/ui`, since the page's links are relative to that path.
pub(crate) async fn to_page() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("../ui"));
    response
}

/// `GET /ui/{file}`: returns a dashboard asset, or one of the single-file client libraries.
pub(crate) async fn file(Path(name): Path<String>, parts: Parts) -> Result<Response<Body>, Problem> {
    input::query(&parts.uri, &[])?;
    match FILES.iter().find(|(known, _)| *known == name) {
        Some((name, text)) => {
            let media = match name.rsplit_once('.') {
                Some((_, "css")) => "text/css",
                Some((_, "py")) => "text/x-python; charset=utf-8",
                Some((_, "mts")) => "text/x-typescript; charset=utf-8",
                _ => "text/javascript",
            };
            Ok(embedded(media, text))
        }
        None => Err(Problem::refused(
            StatusCode::NOT_FOUND,
            "unknown_path",
            "the dashboard has no such file: it is at /ui",
        )),
    }
}

fn embedded(media: &'static str, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media));
    // The files change between releases, so browsers must revalidate them every time.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    for (name, value) in HEADERS {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "no-referrer"),
];

const FILES: &[(&str, &str)] = &[
    ("style.css", include_str!("ui/style.css")),
    ("data.css", include_str!("ui/data.css")),
    ("main.js", include_str!("ui/main.js")),
    ("activity.js", include_str!("ui/activity.js")),
    ("model.js", include_str!("ui/model.js")),
    ("ring.js", include_str!("ui/ring.js")),
    ("latency.js", include_str!("ui/latency.js")),
    ("panels.js", include_str!("ui/panels.js")),
    ("change.js", include_str!("ui/change.js")),
    ("plan.js", include_str!("ui/plan.js")),
    ("changing.js", include_str!("ui/changing.js")),
    ("write.js", include_str!("ui/write.js")),
    ("session.js", include_str!("ui/session.js")),
    ("address.js", include_str!("ui/address.js")),
    ("attributes.js", include_str!("ui/attributes.js")),
    ("commands.js", include_str!("ui/commands.js")),
    ("replies.js", include_str!("ui/replies.js")),
    ("data.js", include_str!("ui/data.js")),
    ("differ.js", include_str!("ui/differ.js")),
    ("drafts.js", include_str!("ui/drafts.js")),
    ("editor.js", include_str!("ui/editor.js")),
    ("entry.js", include_str!("ui/entry.js")),
    ("backups.js", include_str!("ui/backups.js")),
    ("feeds.js", include_str!("ui/feeds.js")),
    ("quotas.js", include_str!("ui/quotas.js")),
    ("follow.js", include_str!("ui/follow.js")),
    ("json.js", include_str!("ui/json.js")),
    ("login.js", include_str!("ui/login.js")),
    ("merging.js", include_str!("ui/merging.js")),
    ("plain.js", include_str!("ui/plain.js")),
    ("shapes.js", include_str!("ui/shapes.js")),
    ("store.js", include_str!("ui/store.js")),
    ("value.js", include_str!("ui/value.js")),
    ("verdict.js", include_str!("ui/verdict.js")),
    ("why.js", include_str!("ui/why.js")),
    ("bucket-mode.js", include_str!("ui/bucket-mode.js")),
    ("chart.js", include_str!("ui/chart.js")),
    ("collection.js", include_str!("ui/collection.js")),
    ("controls.js", include_str!("ui/controls.js")),
    ("element-inputs.js", include_str!("ui/element-inputs.js")),
    ("elements.js", include_str!("ui/elements.js")),
    ("forms.js", include_str!("ui/forms.js")),
    ("nodes.js", include_str!("ui/nodes.js")),
    ("note.js", include_str!("ui/note.js")),
    ("regions.js", include_str!("ui/regions.js")),
    ("strict.js", include_str!("ui/strict.js")),
    ("cards.js", include_str!("ui/cards.js")),
    ("requests.js", include_str!("ui/requests.js")),
    ("svg.js", include_str!("ui/svg.js")),
    ("user.js", include_str!("ui/user.js")),
    ("gramme.py", include_str!("../../../../../../clients/python/gramme/__init__.py")),
    ("gramme.mjs", include_str!("../../../../../../clients/js/gramme.mjs")),
    ("gramme.d.mts", include_str!("../../../../../../clients/js/gramme.d.mts")),
];
