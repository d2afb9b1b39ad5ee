//! Errors as `application/problem+json`: a message, whether a retry can help, and the outcome of the write.

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use gramme_api::problem as api;
use gramme_core::bucket::Level;
use gramme_core::context::BadContext;
use gramme_core::id::BadKey;
use gramme_core::{Layout, Outcome};
use gramme_text::options;
use gramme_wire::{Failure, Reason};
use serde_json::json;

/// An error response.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    /// The last part of the problem's `type` URN.
    kind: &'static str,
    failure: Box<Failure>,
    detail: String,
}

impl Problem {
    pub(crate) fn bad_request(detail: impl Into<String>) -> Problem {
        Problem::refused(StatusCode::BAD_REQUEST, "invalid", detail)
    }

    /// A request that was rejected before it had any effect.
    pub(crate) fn refused(status: StatusCode, kind: &'static str, detail: impl Into<String>) -> Problem {
        let detail = detail.into();
        Problem {
            status,
            kind,
            failure: Box::new(Failure::not_applied(Reason::Invalid(detail.clone()))),
            detail,
        }
    }

    /// A change that some nodes have not confirmed. Another node would fare no better, so it is not `retryable`.
    pub(crate) fn done_in_part(detail: String) -> Problem {
        let failure = Box::new(Failure::maybe_applied(Reason::Invalid(detail.clone())));
        Problem { status: StatusCode::SERVICE_UNAVAILABLE, kind: "unavailable", failure, detail }
    }

    /// The path does not exist.
    pub(crate) fn unknown_path() -> Problem {
        Problem::refused(
            StatusCode::NOT_FOUND,
            "unknown_path",
            "there is nothing at this path: keys are at /v1/kv/BUCKET/KEY or /v1/kv/BUCKET?key=KEY, the dashboard is at /ui, and docs/http.md links to all other paths",
        )
    }

    /// The request needs a key that has a value.
    pub(crate) fn no_value() -> Problem {
        Problem::refused(StatusCode::NOT_FOUND, "not_found", "the key has no value")
    }

    /// Other clients changed the key during every attempt to write it.
    pub(crate) fn contended() -> Problem {
        let detail = "other clients keep changing the key: try again, or use a Redis command, which waits for its turn";
        Problem { kind: "contended", detail: detail.to_owned(), ..Problem::overloaded() }
    }

    /// A client on another machine uses plaintext, although TLS is required.
    pub(crate) fn tls_required() -> Problem {
        let detail = "this node requires TLS for remote clients: use https:// instead of http://";
        Problem::refused(StatusCode::UPGRADE_REQUIRED, "tls_required", detail)
    }

    /// This node is at capacity.
    pub(crate) fn overloaded() -> Problem {
        Failure::not_applied(Reason::Overloaded).into()
    }

    /// The client stalled in the middle of its request.
    pub(crate) fn client_timeout() -> Problem {
        let detail = "timed out waiting for the rest of the body: send the request again";
        Problem {
            status: StatusCode::REQUEST_TIMEOUT,
            kind: "silent",
            detail: detail.to_owned(),
            ..Problem::overloaded()
        }
    }

    /// The door has reached its connection limit.
    pub(crate) fn too_many_clients() -> Problem {
        let detail = "this node has reached its limit of HTTP clients: try again later, or use another node";
        Problem { detail: detail.to_owned(), ..Problem::overloaded() }
    }

    /// The store is still opening, or the node has yet to learn the time.
    pub(crate) fn opening() -> Problem {
        let detail = "this node has just started and is opening its store or looking for its peers: try again soon, or use another node";
        Problem {
            status: StatusCode::SERVICE_UNAVAILABLE,
            kind: "opening",
            detail: detail.to_owned(),
            ..Problem::overloaded()
        }
    }

    pub(crate) fn waiting() -> Problem {
        let detail = "this node has no data yet, and waits for the other nodes: its log says for which";
        Problem { kind: super::WAITING, detail: detail.to_owned(), ..Problem::opening() }
    }

    /// Returns a complete raw HTTP response, for a client whose request is not read.
    pub(crate) fn to_raw_response(&self) -> Vec<u8> {
        let body = format!("{:#}\n", self.json());
        let head = format!(
            "HTTP/1.1 {}\r\ncontent-type: application/problem+json\r\nretry-after: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            self.status,
            body.len()
        );
        (head + &body).into_bytes()
    }

    /// Returns the outcome of the write.
    pub(crate) fn outcome(&self) -> Outcome {
        self.failure.outcome
    }

    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }

    /// Returns the problem as a JSON object: a response body, or the last line of an interrupted listing.
    pub(crate) fn json(&self) -> serde_json::Value {
        json!(self.body())
    }

    pub(crate) fn body(&self) -> api::Problem {
        let Failure { reason, outcome, acks, needed, explain, .. } = &*self.failure;
        api::Problem {
            kind: format!("urn:gramme:problem:{}", self.kind),
            title: self.status.canonical_reason().unwrap_or("Problem").to_owned(),
            status: self.status.as_u16(),
            detail: self.detail.clone(),
            retryable: reason.retryable(),
            outcome: outcome.as_str().to_owned(),
            acks: (*needed > 0).then(|| api::Acks {
                total: acks.total(),
                homes: acks.homes,
                fallbacks: acks.fallbacks,
                needed: *needed,
            }),
            unproven: if let Reason::Unproven(nodes) = reason { Some(*nodes) } else { None },
            explain: explain.clone(),
        }
    }

    /// Returns the HTTP response.
    pub(crate) fn response(&self) -> Response<Body> {
        let mut text = serde_json::to_vec_pretty(&self.json()).unwrap_or_default();
        text.push(b'\n');
        let mut response = Response::new(Body::from(text));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.status == StatusCode::UPGRADE_REQUIRED {
            headers.insert(header::UPGRADE, HeaderValue::from_static("TLS/1.2"));
            headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade, close"));
        }
        response
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        let status = match failure.reason {
            Reason::TooManySiblings(_) | Reason::SiblingsTooLarge(_) => StatusCode::CONFLICT,
            Reason::ContextRequired => StatusCode::PRECONDITION_REQUIRED,
            Reason::ConditionFailed => StatusCode::PRECONDITION_FAILED,
            Reason::ValueTooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Reason::Invalid(_) | Reason::WrongType | Reason::NoSum(_) => StatusCode::BAD_REQUEST,
            Reason::OutOfMemory(_) | Reason::Quota(_) => StatusCode::INSUFFICIENT_STORAGE,
            Reason::Damaged => StatusCode::INTERNAL_SERVER_ERROR,
            Reason::Locked
            | Reason::Region(_)
            | Reason::Strict(_)
            | Reason::NoMajority
            | Reason::AdminsChanged
            | Reason::Minority
            | Reason::Unavailable
            | Reason::Stale
            | Reason::Overloaded
            | Reason::Frozen
            | Reason::TooLate
            | Reason::Disk(_)
            | Reason::WrongNode
            | Reason::HintsFull
            | Reason::Void
            | Reason::StaleLayout
            | Reason::Unproven(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Problem {
            status,
            kind: failure.reason.as_str(),
            detail: failure.to_string(),
            failure: Box::new(failure),
        }
    }
}

impl From<Box<Failure>> for Problem {
    fn from(failure: Box<Failure>) -> Problem {
        (*failure).into()
    }
}

impl From<BadKey> for Problem {
    fn from(bad: BadKey) -> Problem {
        Problem::refused(StatusCode::BAD_REQUEST, "bad_key", bad.to_string())
    }
}

impl From<BadContext> for Problem {
    fn from(bad: BadContext) -> Problem {
        Problem::refused(StatusCode::BAD_REQUEST, "bad_context", bad.to_string())
    }
}

/// Builds the problem for an unknown word. It suggests the closest known word, or lists them all.
pub(crate) fn unknown(kind: &str, word: &str, known: &[&str]) -> Problem {
    Problem::bad_request(options::unknown(kind, word, known))
}

/// Builds the problem for an invalid consistency level.
pub(crate) fn level_problem(name: &str, text: &str) -> Problem {
    Problem::bad_request(options::bad_level(name, text))
}

/// Parses a consistency level, and checks that the cluster has that many replicas.
pub(crate) fn level(name: &str, text: &str, layout: &Layout) -> Result<Level, Problem> {
    options::level(name, text, layout).map_err(Problem::bad_request)
}
