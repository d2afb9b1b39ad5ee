//! The client-facing listeners, [`http`] and [`resp`], and the code that they share.

pub(crate) mod http;
pub(crate) mod resp;

use crate::keys;
use crate::net::Door;
use crate::telemetry::memory::Budget;
use std::sync::Arc;

/// The state of both doors that all shards share.
#[derive(Clone)]
pub(crate) struct Doors {
    pub(crate) keys: Arc<keys::Shared>,
    pub(crate) redis: Arc<resp::Shared>,
    pub(crate) overview: Arc<http::Overview>,
}

impl Doors {
    pub(crate) fn new(budget: &Budget) -> Doors {
        Doors { keys: Arc::new(keys::Shared::new(budget)), redis: Arc::default(), overview: Arc::default() }
    }
}

/// Returns the error reply for a client that exceeds the connection limit.
pub(crate) fn too_many_clients(door: Door) -> Vec<u8> {
    match door {
        Door::Http => http::too_many_clients(),
        Door::Resp => b"-ERR max number of clients reached\r\n".to_vec(),
    }
}

#[cfg(test)]
mod tests;
