//! The audit log: who has changed the cluster, its buckets or its users, from where, and what came of it. The lines
//! begin with `audit:` and have the target `audit`. [`crate::telemetry::logs`] also writes them to the file that `log.audit_file`
//! names.

use std::fmt::Display;

/// Logs an order. `what` must not have a token in it.
pub(crate) fn log(who: &str, from: impl Display, what: &str, outcome: impl Display) {
    tracing::info!(target: TARGET, who, %from, what, %outcome, "audit: an order");
}

pub(crate) const TARGET: &str = "audit";
