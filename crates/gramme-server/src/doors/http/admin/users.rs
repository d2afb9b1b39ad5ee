//! Handles `/v1/users`: lists, adds, changes and removes users. A token is returned only by the request that creates it, and cannot be read
//! afterwards.

pub(crate) mod replace;
pub(crate) mod restore;

use crate::doors::http::problem::{Problem, unknown};
use crate::doors::http::{admit, input};
use crate::service::user_changes::UserChangeError;
use crate::service::{Service, user_changes};
use crate::users::{Principal, grants, tokens};
use axum::Json;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use gramme_api::requests::UserChange;
use gramme_api::settings as api;
use gramme_core::gossip::user::{Grant, Right, TokenHash, User};
use serde_json::{Map, Value};
use std::sync::Arc;

/// `GET /v1/users`: returns all users sorted by name, and whether the cluster accepts clients without a token. With `?tokens=whole`,
/// includes the full token hashes, for a backup.
pub(crate) async fn all(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<api::Users>, Problem> {
    let describe = match input::query(&parts.uri, &["tokens"])?.pop() {
        None => describe,
        Some((_, value)) if value == b"whole" => {
            if let Some(who) = admit::authenticate(&service, &parts.headers) {
                service.backups.note_end(who.name());
            }
            restore::describe
        }
        Some(_) => {
            return Err(Problem::bad_request("tokens must be whole; leave it out to get only the ids"));
        }
    };
    let users = &service.cluster.users;
    let is_open = users.anonymous(service.token.as_ref()).is_some();
    let users = users.all().values().map(|known| describe(&known.name, &known.user)).collect();
    Ok(Json(api::Users { users, open: is_open }))
}

/// `GET /v1/users/{user}`.
pub(crate) async fn get(
    State(service): State<Arc<Service>>,
    Path(name): Path<String>,
    parts: Parts,
) -> Result<Json<api::User>, Problem> {
    input::query(&parts.uri, &[])?;
    let known = service.cluster.users.get(&name).ok_or_else(|| user_changes::unknown(&name))?;
    Ok(Json(describe(&known.name, &known.user)))
}

/// `GET /v1/whoami`: returns the user who sent the request. A client with `security.token`, or of an open cluster, is the administrator
/// `default`.
pub(crate) async fn whoami(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<api::User>, Problem> {
    input::query(&parts.uri, &[])?;
    let who = sender(&service, &parts)?;
    if let Principal::User(known, _) = &who {
        return Ok(Json(describe(&known.name, &known.user)));
    }
    let right = if who.is_admin() { Right::Admin } else { Right::Metrics };
    let permissions = vec![right.as_str().to_owned()];
    Ok(Json(api::User { name: who.name().to_owned(), permissions, ..api::User::default() }))
}

fn sender(service: &Service, parts: &Parts) -> Result<Principal, Problem> {
    let removed =
        || Problem::refused(StatusCode::UNAUTHORIZED, "unauthorized", "this token has just been removed");
    admit::authenticate(service, &parts.headers).ok_or_else(removed)
}

/// `POST /v1/users/{user}`: adds or changes a user as the body specifies, and returns the user. The response includes a new token if the
/// body requests one.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Json<api::User>, Problem> {
    let (parts, body) = request.into_parts();
    input::query(&parts.uri, &[])?;
    let change = parse_change(&input::object(body, EXAMPLE).await?)?;
    let new_token = change.token.then(|| tokens::generate(&name));
    let mut user = user_changes::change(&service, &sender(&service, &parts)?, &name, |before| {
        let user = apply(&change, &name, before, new_token.as_deref())?;
        let shown = describe(&name, &user);
        Ok((Some(user), shown))
    })
    .await?;
    user.token = new_token;
    Ok(Json(user))
}

/// `POST /v1/users/{user}/remove`. As with buckets, the method is not `DELETE`: deleting an unencoded key that contains `../` could
/// otherwise remove a user.
pub(crate) async fn remove(
    State(service): State<Arc<Service>>,
    Path(name): Path<String>,
    parts: Parts,
) -> Result<Json<api::RemovedUser>, Problem> {
    input::query(&parts.uri, &[])?;
    user_changes::change(&service, &sender(&service, &parts)?, &name, |before| match before {
        Some(_) => Ok((None, ())),
        None => Err(user_changes::unknown(&name)),
    })
    .await?;
    Ok(Json(api::RemovedUser { user: name, removed: true }))
}

fn parse_change(body: &Map<String, Value>) -> Result<UserChange<Grant>, Problem> {
    let mut change =
        UserChange { add: false, grant: Vec::new(), revoke: Vec::new(), token: false, remove_token: None };
    for (name, value) in body {
        let invalid = |expected: &str| Problem::bad_request(format!("{name} is {value}: use {expected}"));
        match &**name {
            "add" => change.add = value.as_bool().ok_or_else(|| invalid("true or false"))?,
            "token" => change.token = value.as_bool().ok_or_else(|| invalid("true or false"))?,
            "grant" | "revoke" => {
                let permissions = value.as_array().ok_or_else(|| invalid("a list of rights"))?;
                let parse = if name == "grant" { grants::parse } else { grants::parse_existing };
                let texts: Option<Vec<&str>> = permissions.iter().map(Value::as_str).collect();
                let texts =
                    texts.ok_or_else(|| invalid("a list of rights"))?.into_iter().flat_map(grants::expand);
                let permissions = texts.map(parse).collect::<Result<_, _>>().map_err(Problem::bad_request)?;
                *(if name == "grant" { &mut change.grant } else { &mut change.revoke }) = permissions;
            }
            "remove_token" => {
                let id = value.as_str().ok_or_else(|| invalid("the id of a token"))?;
                change.remove_token = Some(id.to_ascii_lowercase());
            }
            other => return Err(unknown("option of a user", other, &OPTIONS)),
        }
    }
    Ok(change)
}

fn apply(
    change: &UserChange<Grant>,
    name: &str,
    before: Option<User>,
    new_token: Option<&str>,
) -> Result<User, UserChangeError> {
    let mut user = match before {
        Some(_) if change.add => {
            return Err(UserChangeError::Declined(format!(
                "there is a user {name} already: change it with `gramme user grant`, `revoke` or `token add`"
            )));
        }
        None if !change.add => return Err(user_changes::unknown(name)),
        before => before.unwrap_or_default(),
    };
    for grant in &change.revoke {
        if !user.grants.remove(grant) {
            let has: Vec<String> = user.grants.iter().map(grants::text).collect();
            return Err(UserChangeError::Declined(format!(
                "{name} has no right {}: it has {}",
                grants::text(grant),
                if has.is_empty() { "none".to_owned() } else { has.join(", ") }
            )));
        }
    }
    user.grants.extend(change.grant.iter().cloned());
    if let Some(id) = &change.remove_token {
        let has_id = |hash: &&TokenHash| id.len() >= ID_DIGITS_MIN && tokens::hex(*hash).starts_with(&**id);
        let matching: Vec<TokenHash> = user.tokens.iter().filter(has_id).copied().collect();
        let [hash] = matching[..] else {
            return Err(UserChangeError::Declined(format!(
                "{name} has no single token {id}: `gramme user show {name}` shows the ids of its tokens"
            )));
        };
        user.tokens.remove(&hash);
    }
    user.tokens.extend(new_token.map(|token| tokens::hash(token.as_bytes())));
    Ok(user)
}

fn describe(name: &str, user: &User) -> api::User {
    api::User {
        name: name.to_owned(),
        disabled: user.is_off,
        permissions: user.grants.iter().map(grants::text).collect(),
        tokens: user.tokens.iter().map(tokens::id).collect(),
        token: None,
    }
}

impl From<UserChangeError> for Problem {
    fn from(error: UserChangeError) -> Problem {
        match error {
            UserChangeError::Declined(reason) => Problem::refused(StatusCode::CONFLICT, "declined", reason),
            UserChangeError::Forbidden(reason) => {
                Problem::refused(StatusCode::FORBIDDEN, "forbidden", reason)
            }
            UserChangeError::Unknown(reason) => {
                Problem::refused(StatusCode::NOT_FOUND, "unknown_user", reason)
            }
            UserChangeError::Failed(failure) => (*failure).into(),
        }
    }
}

const EXAMPLE: &str = "{\"add\": true, \"grant\": [\"read:carts\"], \"token\": true}";
const OPTIONS: [&str; 5] = ["add", "grant", "revoke", "token", "remove_token"];
/// The minimum number of hash digits that identify a token.
const ID_DIGITS_MIN: usize = 8;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use crate::damaged::samples;

    #[test]
    fn every_field_of_the_request_type_is_accepted() {
        let permissions = vec!["admin".to_owned()];
        let body = serde_json::json!(UserChange {
            add: true,
            grant: permissions.clone(),
            revoke: permissions,
            token: true,
            remove_token: Some("ab01cd23".to_owned())
        });
        assert!(body.as_object().unwrap().keys().eq(OPTIONS));
        assert!(parse_change(body.as_object().unwrap()).is_ok());
    }

    #[test]
    fn a_prefix_that_is_longer_than_any_key_can_only_be_revoked() {
        let permission = format!("read:default/{}", "a".repeat(1025));
        let change = |name: &str| parse_change(&Map::from_iter([(name.into(), [&*permission].into())]));
        assert!(change("grant").is_err());
        assert!(change("revoke").is_ok_and(|change| change.revoke.len() == 1));
    }

    #[test]
    fn damaged_bodies_are_refused_or_make_a_user_that_can_be_shown() {
        let valid = [EXAMPLE, "{\"revoke\": [\"write:carts/%FFa\"], \"remove_token\": \"AB01cd23\"}"];
        let words: [&[u8]; 8] = [b"null", b"[", b"\"", b"\\u0000", b"%", b":", b"/", b"true"];
        samples(&valid.map(|body| body.as_bytes().to_vec()), &words).damage(|input| {
            let Ok(Value::Object(object)) = serde_json::from_slice(input) else { return false };
            let Ok(change) = parse_change(&object) else { return false };
            let before = (!change.add).then(User::default);
            if let Ok(user) = apply(&change, "ada", before, Some("ada.token")) {
                assert_eq!(describe("ada", &user).tokens.len(), 1);
            }
            true
        });
    }
}
