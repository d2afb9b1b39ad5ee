//! The audit log: who has changed the cluster, its buckets or its users, from where, and what came of it. The lines
//! begin with `audit:` and have the target `audit`. [`crate::telemetry::logs`] also writes them to the file that `log.audit_file`
//! names.

use crate::users::Users;
use std::fmt::Display;

/// Logs an order. `what` must not have a token in it.
pub(crate) fn log(who: &str, from: impl Display, what: &str, outcome: impl Display) {
    tracing::info!(target: TARGET, who, %from, what, %outcome, "audit: an order");
}

/// Returns the name of a user as the log may show it. People also type a token in the place of a name, so a name that no
/// user has is left out.
pub(crate) fn shown<'n>(users: &Users, name: &'n str, is_done: bool) -> &'n str {
    if is_done || users.get(name).is_some() { name } else { "(no such user)" }
}

pub(crate) const TARGET: &str = "audit";
