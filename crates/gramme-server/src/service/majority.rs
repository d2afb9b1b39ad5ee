//! The first step of every change of users or settings.

use crate::service::{Service, failure_of};
use crate::users::UserEntry;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{AdminRequest, Response};
use gramme_wire::{Failure, Reason, Topic};
use std::sync::Arc;

/// Learns what a majority of the members knows about a topic, so that a change builds on all earlier ones.
///
/// Fails if an administrator has lost access meanwhile. That may be the client, whom this node has admitted while it was cut off.
pub(crate) async fn catch_up(service: &Service, topic: Topic) -> Result<(), Box<Failure>> {
    let users = &service.cluster.users;
    let is_open = || users.anonymous(service.token.as_ref()).is_some();
    let (before, was_open) = (users.all(), is_open());
    match service.call(REQUEST_MS, AdminRequest::CatchUp(topic).into()).await {
        Response::Published => {}
        other => return Err(failure_of(other)),
    }
    let keeps_access = |admin: &Arc<UserEntry>| {
        let (old, new) = (&admin.user, users.get(&admin.name).map(|known| known.user.clone()));
        new.is_some_and(|new| {
            new.is_admin() && new.tokens.is_superset(&old.tokens) && new.denied() == old.denied()
        })
    };
    if was_open && !is_open() || !before.values().filter(|known| known.user.is_admin()).all(keeps_access) {
        return Err(Box::new(Failure::not_applied(Reason::AdminsChanged)));
    }
    Ok(())
}
