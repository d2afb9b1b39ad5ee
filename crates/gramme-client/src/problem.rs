//! Parses a node's error responses.

use crate::error::{Error, Kind};
use crate::response::NodeResponse;
use gramme_core::Outcome;
use hyper::StatusCode;
use serde_json::Value as Json;

/// The problem document (RFC 9457) that a node sends when a request fails.
pub(crate) struct Problem {
    pub(crate) detail: String,
    pub(crate) outcome: Outcome,
    pub(crate) retryable: bool,
    /// The kind of problem, such as `unsuitable`; docs/http.md lists all.
    pub(crate) kind: String,
}

impl Problem {
    pub(crate) fn from_response(response: &NodeResponse) -> Problem {
        Problem::from_json(response.status, &serde_json::from_slice(&response.body).unwrap_or(Json::Null))
    }

    /// Returns whether the node accepts no requests at all, and so has not started this one.
    pub(crate) fn serves_nobody(&self) -> bool {
        self.outcome == Outcome::NotApplied && self.kind == "unsuitable"
    }

    pub(crate) fn from_json(status: StatusCode, json: &Json) -> Problem {
        let text = json["detail"].as_str().or(json["title"].as_str()).map(str::to_string);
        let outcome = match json["outcome"].as_str() {
            Some("not_applied") => Outcome::NotApplied,
            Some("applied") => Outcome::Applied,
            Some(_) => Outcome::MaybeApplied,
            // A node that refuses without `outcome` has not begun any work.
            None if status.is_client_error() => Outcome::NotApplied,
            None => Outcome::MaybeApplied,
        };
        Problem {
            detail: text.unwrap_or_else(|| format!("answered {status}")),
            outcome,
            kind: json["type"]
                .as_str()
                .and_then(|text| text.rsplit(':').next())
                .unwrap_or_default()
                .to_string(),
            retryable: json["retryable"].as_bool().unwrap_or(
                status == StatusCode::SERVICE_UNAVAILABLE || status == StatusCode::TOO_MANY_REQUESTS,
            ),
        }
    }
}

/// Builds the error for a failed response that is not worth retrying at another node.
pub(crate) fn refusal(response: &NodeResponse) -> Error {
    let problem = Problem::from_response(response);
    // The first attempt may have applied the write, although the second was refused.
    let outcome = if response.retried { problem.outcome.max(Outcome::MaybeApplied) } else { problem.outcome };
    let is_unavailable = response.status.is_server_error() && problem.kind != "quota_reached";
    let kind = if is_unavailable { Kind::Unavailable } else { Kind::Refused };
    Error { problem: problem.kind, ..Error::new(kind, problem.detail, outcome, Some(response.status)) }
}

/// Returns whether a node has declined an administrator's request only because it is not a member.
pub(crate) fn needs_member(response: &NodeResponse) -> bool {
    response.status == StatusCode::CONFLICT
        && Problem::from_response(response).detail.ends_with("ask a member")
}

/// Returns whether another node may serve what this one could not.
pub(crate) fn is_transient(response: &NodeResponse) -> bool {
    let failing = response.status.is_server_error() || response.status == StatusCode::TOO_MANY_REQUESTS;
    failing && Problem::from_response(response).retryable
}
