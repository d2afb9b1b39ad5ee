//! Handles `/v1/cluster/bootstrap`.

use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::peers::founding;
use crate::service::Service;
use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use gramme_api::status::Status;
use gramme_node::request::Response;
use std::sync::Arc;

/// `POST`: makes this node start a new cluster without the members that have never run, and returns its status.
pub(crate) async fn post(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Status>, Problem> {
    input::query(&parts.uri, &[])?;
    if !founding::bootstrap(&service.cluster, &service.shards).await {
        let reason = "this node goes on waiting, since it needs a majority of the members, and each one that has ever run: start them";
        return Err(failed(Response::Declined(reason.to_owned())));
    }
    Ok(Json(super::cluster::local_status(&service).await))
}
