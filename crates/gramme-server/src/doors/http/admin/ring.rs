//! Handles `/v1/cluster/ring`: the homes of every partition. Clients route their requests by it, so any user may call it. They poll it
//! every few seconds, and the ETag saves resending an unchanged body.

use super::cluster;
use crate::doors::http::data::conditions::{Conditions, KeyState};
use crate::doors::http::data::output;
use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, input};
use crate::service::Service;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{Response, StatusCode};
use gramme_api::ring::{MemberShare, Ring, RingMember};
use gramme_core::gossip::user::Right;
use gramme_core::{Layout, Member, PartitionId};
use md5::{Digest, Md5};
use std::sync::Arc;

/// `GET /v1/cluster/ring`. Without the `metrics` permission, returns only what a client needs to find a key's homes.
pub(crate) async fn ring(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    input::query(&parts.uri, &[])?;
    let layout = service.layout();
    let is_detailed =
        admit::authenticate(&service, &parts.headers).is_some_and(|user| user.may(Right::Metrics));
    let members = layout.members().iter().map(|member| {
        let (http, resp) = cluster::doors_of(&service, member);
        RingMember {
            id: member.id.to_string(),
            share: is_detailed.then(|| share_of(&layout, member)),
            http,
            resp,
        }
    });
    let ring = Ring {
        version: layout.version(),
        partitions: layout.partitions(),
        hash: is_detailed.then(|| layout.hash().to_string()),
        n: is_detailed.then(|| layout.n()),
        members: members.collect(),
        homes: homes_of(&layout),
    };

    let text = serde_json::to_string(&ring).expect("responses have only string keys");
    let tag = tag_of(&text);
    let is_known = !Conditions::for_read(&parts.headers).none_matches(KeyState::tagged(tag));
    let mut response = Response::new(if is_known { Body::empty() } else { Body::from(text) });
    if is_known {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    output::put(headers, "content-type", "application/json");
    output::put(headers, "etag", &format!("\"{tag:016x}\""));
    output::put(headers, "gramme-node", &service.node().to_string());
    Ok(response)
}

/// Describes a member, including how many partitions it stores, and its fair share by weight.
fn share_of(layout: &Layout, member: &Member) -> MemberShare {
    let slots = (layout.n() * layout.partitions()) as f64;
    let weights: u64 = layout.members().iter().map(|member| u64::from(member.weight)).sum();
    // A member can be a home of a partition only once.
    let fair = (slots * f64::from(member.weight) / weights as f64).min(layout.partitions() as f64);
    MemberShare {
        name: member.name.clone(),
        zone: member.zone.clone(),
        weight: member.weight,
        slots: layout.slots_of(member.id),
        fair,
    }
}

/// Returns the homes of each partition, as indexes into the member list.
fn homes_of(layout: &Layout) -> Vec<Vec<usize>> {
    let index_of = |id| layout.members().binary_search_by_key(id, |member| member.id).ok();
    let home_indexes =
        |at| layout.homes(PartitionId(at as u16)).iter().filter_map(index_of).collect::<Vec<_>>();
    (0..layout.partitions()).map(home_indexes).collect()
}

fn tag_of(text: &str) -> u64 {
    let digest: [u8; 16] = Md5::digest(text.as_bytes()).into();
    (u128::from_be_bytes(digest) >> 64) as u64
}
