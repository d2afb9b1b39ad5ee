//! Calls that manage users, and that follow an upgrade.

use crate::client::Client;
use crate::error::Error;
use crate::request::NodeRequest;
use gramme_api::requests::restore_users;
use gramme_core::gossip::user::is_user_name;
use hyper::Method;
use serde_json::Value as Json;
use std::time::Duration;

impl Client {
    /// Returns all users; see docs/http-operators.md.
    pub async fn users(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, USERS.to_string())).await
    }

    /// Returns all users with their full token hashes, for a backup; see docs/http-operators.md.
    pub async fn users_to_save(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, format!("{USERS}?tokens=whole"))).await
    }

    /// Restores users from a list that [`Client::users_to_save`] returned. Users that the cluster has, or has removed, are left unchanged.
    /// Returns the names of the added and the unchanged ones; see docs/http-operators.md.
    pub async fn restore_users(&self, users: &[Json]) -> Result<Json, Error> {
        self.post_users(USERS.to_owned(), users).await
    }

    /// Returns what [`Client::restore_users`] would, and changes nothing.
    pub async fn preview_users(&self, users: &[Json]) -> Result<Json, Error> {
        self.post_users(format!("{USERS}?look=1"), users).await
    }

    async fn post_users(&self, path: String, users: &[Json]) -> Result<Json, Error> {
        let body = serde_json::json!(restore_users::Body { users: users.iter().collect() });
        self.json(&with_long_timeout(NodeRequest::json(Method::POST, path, &body)?)).await
    }

    /// Returns a user.
    pub async fn user(&self, name: &str) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, path(name)?)).await
    }

    /// Adds or changes a user, and returns the user; see docs/http-operators.md. If the change requests a token, the response includes it.
    pub async fn change_user(&self, name: &str, change: &Json) -> Result<Json, Error> {
        self.json(&with_long_timeout(NodeRequest::json(Method::POST, path(name)?, change)?)).await
    }

    /// Gives a user exactly these `rights` and `tokens`, and returns the user; see docs/http-operators.md.
    pub async fn set_user(&self, name: &str, user: &Json) -> Result<Json, Error> {
        self.json(&with_long_timeout(NodeRequest::json(Method::PUT, path(name)?, user)?)).await
    }

    /// Returns what [`Client::set_user`] would, and changes nothing.
    pub async fn preview_user(&self, name: &str, user: &Json) -> Result<Json, Error> {
        self.json(&with_long_timeout(NodeRequest::json(Method::PUT, path(name)? + "?look=1", user)?)).await
    }

    /// Removes a user.
    pub async fn remove_user(&self, name: &str) -> Result<Json, Error> {
        self.json(&with_long_timeout(NodeRequest::new(Method::POST, path(name)? + "/remove"))).await
    }

    /// Returns which release each member runs, and whether it has migrated its data; see docs/http-operators.md.
    pub async fn upgrade_status(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, UPGRADE.to_string())).await
    }

    /// Like [`Client::upgrade_status`], but fails unless every member has migrated its data.
    pub async fn upgrade(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::POST, UPGRADE.to_string())).await
    }
}

/// Sets a long timeout, so that the client does not hedge. Otherwise two nodes could make the same change, and each add a token.
fn with_long_timeout(mut request: NodeRequest) -> NodeRequest {
    request.timeout = Some(CHANGE_TIMEOUT);
    request
}

fn path(name: &str) -> Result<String, Error> {
    match is_user_name(name) {
        true => Ok(format!("{USERS}/{name}")),
        false => Err(Error::argument(format!(
            "{name:?} is no name for a user: use letters, digits and the characters - _ . @"
        ))),
    }
}

const USERS: &str = "/v1/users";
const UPGRADE: &str = "/v1/cluster/upgrade";
/// How long a node may take to store a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
