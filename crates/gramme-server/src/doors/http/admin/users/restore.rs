//! Handles `POST /v1/users`, which restores the users of a backup. Users that exist, or that were removed, are left unchanged.
//!
//! A cluster with no token and no users is open to everyone until its first user is added. It therefore accepts the restore only from a
//! client that is an administrator in the backup; anyone else would be locked out partway through.

use super::{grants, sender};
use crate::doors::http::admit::authenticate_among;
use crate::doors::http::{Problem, input};
use crate::service::{Service, user_changes};
use crate::users::restrictions::is_unrestricted_admin;
use crate::users::{Users, tokens};
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use gramme_api::requests::restore_users::{Body, SavedUser};
use gramme_api::settings as api;
use gramme_core::gossip::user::{User, is_user_name};
use gramme_core::limits::{USER_GRANTS_MAX, USER_TOKENS_MAX};
use gramme_node::Accounts;
use std::sync::Arc;

/// Renders a user with the full hashes of its tokens.
pub(super) fn describe(name: &str, user: &User) -> api::User {
    api::User {
        name: name.to_owned(),
        disabled: user.is_off,
        permissions: user.grants.iter().map(grants::text).collect(),
        tokens: user.tokens.iter().map(|hash| tokens::hex(hash)).collect(),
        token: None,
    }
}

/// Adds the users in the body that are new to this cluster. Returns the names that were added, and those that were skipped. With
/// `?look=1` it adds none.
pub(in crate::doors::http) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<api::RestoredUsers>, Problem> {
    let (parts, body) = request.into_parts();
    let is_dry_run = input::is_dry_run(&parts.uri)?;
    let (body, _permit) = input::value(&service, &parts.headers, body).await?;
    let body: Body = serde_json::from_slice(&body)
        .map_err(|e| Problem::bad_request(format!("the body is not a backup's list of users: {e}")))?;
    let mut users =
        body.users.iter().map(parse_user).collect::<Result<Vec<_>, _>>().map_err(Problem::bad_request)?;
    if service.cluster.users.anonymous(service.token.as_ref()).is_some() {
        check_no_lockout(&users, &parts.headers)?;
    }
    // An open cluster's first user must be an administrator.
    users.sort_by_key(|(_, user)| !is_unrestricted_admin(user));
    let (who, mut added, mut kept) = (sender(&service, &parts)?, Vec::new(), Vec::new());
    for (name, user) in users {
        let is_new = user_changes::change(&service, &who, &name, |before| match before {
            None if !service.cluster.users.was_removed(&name) => {
                Ok(((!is_dry_run).then(|| user.clone()), true))
            }
            before => Ok((before, false)),
        });
        let is_new = is_new.await.map_err(|error| error.after_others(!added.is_empty()))?;
        let names = if is_new { &mut added } else { &mut kept };
        names.push(name);
    }
    Ok(Json(api::RestoredUsers { added, kept }))
}

pub(super) fn parse_user(saved: &SavedUser) -> Result<(String, User), String> {
    let name = &saved.user;
    if !is_user_name(name) {
        return Err(format!("{name:?} is no name for a user"));
    }
    if saved.tokens.len() > USER_TOKENS_MAX || saved.rights.len() > USER_GRANTS_MAX {
        return Err(format!("{name} has more than {USER_TOKENS_MAX} tokens or {USER_GRANTS_MAX} rights"));
    }
    let hash = |text: &String| {
        tokens::unhex(text.as_bytes())
            .ok_or_else(|| format!("a token of {name} is not a hexadecimal SHA-256"))
    };
    let user = User {
        is_off: saved.off,
        tokens: saved.tokens.iter().map(hash).collect::<Result<_, _>>()?,
        grants: saved.rights.iter().map(|right| grants::parse_existing(right)).collect::<Result<_, _>>()?,
    };
    Ok((name.clone(), user))
}

/// Fails unless the client is an administrator among `users`.
fn check_no_lockout(users: &[(String, User)], headers: &HeaderMap) -> Result<(), Problem> {
    if users.is_empty() {
        return Ok(());
    }
    let restored = Users::default();
    let known = users.iter().map(|(name, user)| (name.clone(), Arc::new(user.clone()))).collect();
    restored.set(Accounts { users: known, ..Accounts::default() });
    if authenticate_among(&restored, None, headers).is_some_and(|user| user.is_admin()) {
        return Ok(());
    }
    let admins: Vec<&str> = users
        .iter()
        .filter(|(_, user)| is_unrestricted_admin(user))
        .map(|(name, _)| &**name)
        .take(NAMES_MAX)
        .collect();
    let theirs = match admins.is_empty() {
        true => String::new(),
        false => format!("give the token of an administrator of the backup ({}), or ", admins.join(", ")),
    };
    Err(Problem::refused(
        StatusCode::CONFLICT,
        "declined",
        format!(
            "this cluster lets everybody in, and with the users of the backup it would lock you out: {theirs}add an administrator with `gramme user add NAME admin`, and use that one's token"
        ),
    ))
}

/// The maximum number of administrators that the error lists.
const NAMES_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::damaged::samples;
    use serde_json::json;

    /// ACL SETUSER used to accept such a prefix, and then none of the backup's users could be restored.
    #[test]
    fn a_user_whose_prefix_is_longer_than_any_key_is_restored() {
        let rights = [format!("read:default/{}", "a".repeat(2000))];
        let saved = json!({ "user": "shop", "off": false, "rights": rights, "tokens": [] });
        let (name, user) = parse_user(&serde_json::from_value(saved).unwrap()).unwrap();
        assert_eq!(describe(&name, &user).permissions, rights);
    }

    #[test]
    fn damaged_users_of_a_backup_are_refused_or_come_back_as_they_are_shown() {
        let hash = "ab".repeat(32);
        let valid = [format!(
            r#"{{"users": [{{"user": "ada", "off": false, "rights": ["admin"], "tokens": ["{hash}"]}},
                {{"user": "shop", "off": true, "rights": ["read:carts/u%FF", "write:b"], "tokens": []}}]}}"#
        )];
        let words: [&[u8]; 8] = [b"null", b"\"", b"[", b"{", b",", b"true", b"%", b"\\u0000"];
        let read = |body: &[u8]| -> Option<Vec<(String, User)>> {
            let body: Body = serde_json::from_slice(body).ok()?;
            body.users.iter().map(|saved| parse_user(saved).ok()).collect()
        };
        samples(&valid.map(String::into_bytes), &words).damage(|input| {
            let Some(users) = read(input) else { return false };
            let shown: Vec<api::User> = users.iter().map(|(name, user)| describe(name, user)).collect();
            assert_eq!(read(json!({ "users": shown }).to_string().as_bytes()), Some(users));
            true
        });
    }
}
