//! The client's errors, classified by what the caller can do about them. Every error says whether the write may have been applied anyway,
//! so that a program can decide whether to resend it.

use crate::resend::FailedWrite;
use crate::value::Siblings;
use gramme_core::Outcome;
use hyper::StatusCode;
use std::fmt;
use std::sync::Arc;

/// A failed call. `Display` gives a one-sentence explanation.
#[derive(Clone, Debug)]
pub struct Error {
    pub(crate) kind: Kind,
    pub(crate) detail: String,
    pub(crate) outcome: Outcome,
    pub(crate) status: Option<u16>,
    /// The problem type that the node reported; see `problem.rs`.
    pub(crate) problem: String,
    /// The write, if it may be resent.
    pub(crate) failed_write: Option<Arc<FailedWrite>>,
    /// The siblings of a key that was expected to have one value.
    pub(crate) siblings: Option<Arc<Siblings>>,
}

/// The kinds of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// No known node was reachable, so nothing was sent.
    Unreachable,
    /// The nodes closed the connection, timed out, or were temporarily unable to serve the request.
    Unavailable,
    /// A node refused the request, and any other node would too: the request is invalid, or its precondition failed.
    Refused,
    /// A response could not be parsed. Most likely the address is not that of a Gramme node.
    NotUnderstood,
    /// An argument is invalid. Nothing was sent.
    Argument,
}

impl Error {
    /// Returns the kind of this error.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns whether a failed write may have been applied. Reads return `not_applied`.
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Returns the HTTP status, if a node responded.
    pub fn status(&self) -> Option<u16> {
        self.status
    }

    /// Returns the type of problem that the node reported, such as `unsuitable`. It is empty if no node responded.
    pub fn problem_type(&self) -> &str {
        &self.problem
    }

    /// Returns whether the same call may succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self.kind, Kind::Unreachable | Kind::Unavailable)
    }

    /// Returns the siblings of a key, if it has several and its [`crate::Bucket`] has no merge function. Use [`crate::Bucket::resolve`] to
    /// replace them.
    pub fn siblings(&self) -> Option<&Siblings> {
        self.siblings.as_deref()
    }

    pub(crate) fn new(
        kind: Kind,
        detail: impl Into<String>,
        outcome: Outcome,
        status: Option<StatusCode>,
    ) -> Error {
        let status = status.map(|status| status.as_u16());
        Error {
            kind,
            detail: detail.into(),
            outcome,
            status,
            problem: String::new(),
            failed_write: None,
            siblings: None,
        }
    }

    /// Sets the outcome to `NotApplied`, because reads write nothing.
    pub(crate) fn for_read(self) -> Error {
        Error { outcome: Outcome::NotApplied, ..self }
    }

    pub(crate) fn argument(detail: impl Into<String>) -> Error {
        Error::new(Kind::Argument, detail, Outcome::NotApplied, None)
    }

    pub(crate) fn not_understood(node: &str, what: impl fmt::Display) -> Error {
        let detail =
            format!("the answer of {node} was not understood ({what}): is it a Gramme node of this release?");
        Error::new(Kind::NotUnderstood, detail, Outcome::MaybeApplied, None)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for Error {}
