//! Handles `PUT /v1/users/{user}`, which gives a user exactly the permissions and tokens in the body, in one change.

use super::restore::parse_user;
use super::{describe, grants, sender};
use crate::doors::http::{Problem, input};
use crate::service::{Service, user_changes};
use axum::Json;
use axum::extract::{Path, Request, State};
use gramme_api::requests::restore_users::SavedUser;
use gramme_api::settings as api;
use gramme_core::gossip::user::User;
use serde::Deserialize;
use std::sync::Arc;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    rights: Vec<String>,
    /// SHA-256 hashes. Without them, the user keeps its tokens.
    tokens: Option<Vec<String>>,
}

/// Returns the user. One that is missing is added, and one that is off stays so. With `?look=1` nothing changes.
pub(in crate::doors::http) async fn put(
    State(service): State<Arc<Service>>,
    Path(name): Path<String>,
    request: Request,
) -> Result<Json<api::User>, Problem> {
    let (parts, body) = request.into_parts();
    let is_dry_run = input::is_dry_run(&parts.uri)?;
    let Body { rights, tokens } = serde_json::from_value(input::object(body, EXAMPLE).await?.into())
        .map_err(|_| Problem::bad_request(format!("the body is not a user: send one like {EXAMPLE}")))?;
    let rights = Vec::from_iter(rights.iter().flat_map(|text| grants::expand(text)).map(str::to_owned));
    rights.iter().try_for_each(|text| grants::parse(text).map(drop)).map_err(Problem::bad_request)?;
    let keeps_tokens = tokens.is_none();
    let saved = SavedUser { user: name, off: false, rights, tokens: tokens.unwrap_or_default() };
    let (name, wanted) = parse_user(&saved).map_err(Problem::bad_request)?;
    let user = user_changes::change(&service, &sender(&service, &parts)?, &name, |before| {
        let old = before.clone().unwrap_or_default();
        let tokens = if keeps_tokens { old.tokens } else { wanted.tokens.clone() };
        let user = User { is_off: old.is_off, tokens, grants: wanted.grants.clone() };
        let shown = describe(&name, &user);
        Ok((if is_dry_run { before } else { Some(user) }, shown))
    })
    .await?;
    Ok(Json(user))
}

const EXAMPLE: &str = "{\"rights\": [\"read:carts\"], \"tokens\": [\"A SHA-256 HASH\"]}";
