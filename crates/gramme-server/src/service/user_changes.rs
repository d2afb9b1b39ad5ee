//! Adds, changes and removes users, for both doors. A node applies one change at a time, so that concurrent changes to a user cannot
//! overwrite each other.

use crate::service::{Service, failure_of, majority, multi_write_failure};
use crate::users::restrictions::{evaded, is_unrestricted_admin};
use crate::users::{DEFAULT, Principal};
use gramme_core::gossip::user::User;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{AdminRequest, Response};
use gramme_wire::{Failure, Topic};

/// How often a change is derived from a user whom other nodes keep changing.
const ATTEMPTS_MAX: usize = 8;

/// Why a user was not changed.
pub(crate) enum UserChangeError {
    /// The change is not allowed, for the given reason.
    Declined(String),
    /// The client's restrictions forbid the change.
    Forbidden(String),
    /// There is no such user.
    Unknown(String),
    /// The request failed.
    Failed(Box<Failure>),
}

impl UserChangeError {
    /// Adjusts the error of one change in a request that may have made others.
    pub(crate) fn after_others(self, has_changed: bool) -> UserChangeError {
        match self {
            UserChangeError::Failed(failure) => {
                UserChangeError::Failed(multi_write_failure(failure, has_changed))
            }
            other => other,
        }
    }
}

/// Changes a user at a majority. `change` receives the current user and returns the new one, plus a result for the caller. In both
/// its argument and its result, `None` means that the user does not exist.
pub(crate) async fn change<T>(
    service: &Service,
    who: &Principal,
    name: &str,
    change: impl Fn(Option<User>) -> Result<(Option<User>, T), UserChangeError>,
) -> Result<T, UserChangeError> {
    if name == DEFAULT {
        return Err(UserChangeError::Declined(
            "the user `default` is the client that presents security.token: change that in the settings of the nodes"
                .to_owned(),
        ));
    }
    let catch_up = || majority::catch_up(service, Topic::User(name.to_owned()));
    let current = || service.cluster.users.get(name).map(|known| User::clone(&known.user));
    catch_up().await.map_err(UserChangeError::Failed)?;
    let _guard = service.user_changes.lock().await;
    let mut attempts = 1..ATTEMPTS_MAX;
    loop {
        let before = current();
        let (after, result) = change(before.clone())?;
        if after == before {
            // The user may be like this only since a change that has not reached a majority.
            return catch_up().await.map(|()| result).map_err(UserChangeError::Failed);
        }
        check_restrictions(service, who, before.as_ref(), after.as_ref())?;
        check_administrator(service, name, after.as_ref()).map_err(UserChangeError::Declined)?;
        let request = AdminRequest::SetUser {
            name: name.to_owned(),
            before: before.clone().map(Box::new),
            after: after.map(Box::new),
        };
        match service.call(REQUEST_MS, request.into()).await {
            Response::Published => return Ok(result),
            Response::Declined(_) if current() != before && attempts.next().is_some() => {}
            Response::Declined(reason) => return Err(UserChangeError::Declined(reason)),
            other => return Err(UserChangeError::Failed(failure_of(other))),
        }
    }
}

/// Returns the error for a user that does not exist.
pub(crate) fn unknown(name: &str) -> UserChangeError {
    UserChangeError::Unknown(format!("there is no user {name}: `gramme user list` shows all"))
}

/// Refuses a change by which an administrator would evade its restrictions. Concurrent changes can leave a cluster with only restricted
/// administrators, and these may then lift them.
fn check_restrictions(
    service: &Service,
    who: &Principal,
    before: Option<&User>,
    after: Option<&User>,
) -> Result<(), UserChangeError> {
    let users = service.cluster.users.all();
    let has_superior =
        service.token.is_some() || users.values().any(|known| is_unrestricted_admin(&known.user));
    match evaded(who.denied(), before, after).filter(|_| has_superior) {
        None => Ok(()),
        Some(command) => Err(UserChangeError::Forbidden(format!(
            "{} has the restriction {}, so it can manage only users who cannot run {} either: ask an administrator without it",
            who.name(),
            command.restriction(),
            command.command().to_uppercase()
        ))),
    }
}

/// Refuses a change that would lock out or restrict all administrators.
fn check_administrator(service: &Service, name: &str, after: Option<&User>) -> Result<(), String> {
    let others = service.cluster.users.all();
    let has_other = others.values().any(|known| known.name != name && is_unrestricted_admin(&known.user));
    if service.token.is_some() || after.is_some_and(is_unrestricted_admin) || has_other {
        return Ok(());
    }
    Err(match others.is_empty() {
        true => format!(
            "this node has no security.token, so the first user must be an administrator without restrictions, or nobody could add another: begin with `gramme user add NAME admin`, then add {name}"
        ),
        false => format!(
            "{name} is the last administrator without restrictions, and this node has no security.token: add another administrator first"
        ),
    })
}
