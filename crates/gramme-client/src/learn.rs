//! Fetches the ring in the background; see `ring.rs`.

use crate::address::is_usable;
use crate::exchange::{AttemptResult, Exchange};
use crate::problem::is_transient;
use crate::request::{NODE, NodeRequest};
use crate::response::NodeResponse;
use crate::timeouts::attempt_timeout;
use crate::value::text;
use hyper::header::{ETAG, IF_NONE_MATCH};
use hyper::{Method, StatusCode};
use std::sync::Arc;
use std::time::Instant;

impl Exchange {
    /// Works in the background, so that no call waits for the ring.
    pub(crate) fn refresh_ring_if_due(self: &Arc<Self>) {
        if self.ring().is_due(Instant::now()) {
            let exchange = self.clone();
            tokio::spawn(async move { exchange.refresh_ring().await });
        }
    }

    /// Fetches the ring from a random node. Then contacts each unverified member, to check that the node at its address really is that
    /// member.
    pub(crate) async fn refresh_ring(self: &Arc<Self>) {
        let source = self.ring_source();
        let known = self.ring().tag.clone();
        let response = self.fetch_ring(&source, known.as_deref()).await;
        let Some(response) = response.filter(|response| !is_transient(response)) else {
            self.failed(&source);
            return;
        };
        if response.status != StatusCode::NOT_MODIFIED {
            let json = serde_json::from_slice(&response.body).unwrap_or_default();
            let base_url = |http: &str| self.base_url(http).ok().filter(|base| is_usable(base, &source));
            self.ring().update(&json, text(&response.headers, ETAG), base_url);
            let members = self.ring().bases();
            self.nodes().forget_all_but(&members);
        }
        self.verify(&source, &response);
        let (unverified, tag) = {
            let ring = self.ring();
            (ring.unverified(), ring.tag.clone())
        };
        let tasks = unverified.into_iter().map(|base| {
            let (exchange, tag) = (self.clone(), tag.clone());
            tokio::spawn(async move {
                if let Some(response) = exchange.fetch_ring(&base, tag.as_deref()).await {
                    exchange.verify(&base, &response);
                }
            })
        });
        // `collect` starts all requests before awaiting the first.
        for task in tasks.collect::<Vec<_>>() {
            let _ = task.await;
        }
    }

    /// Returns a random member, or the first healthy node if no member is known. Members are preferred because a node that has left the
    /// cluster would keep reporting an old ring.
    fn ring_source(&self) -> String {
        let members = self.ring().verified();
        let mut nodes = self.nodes().order(Instant::now(), &members);
        let among = nodes.iter().take_while(|node| members.contains(node)).count().max(1);
        nodes.swap_remove(getrandom::u64().unwrap_or_default() as usize % among)
    }

    fn verify(&self, base: &str, response: &NodeResponse) {
        let Some(id) = text(&response.headers, NODE) else { return };
        self.ring().verify(base, &id);
        if self.ring().address_of(&id) == Some(base) {
            self.nodes().add_member(base);
        }
    }

    async fn fetch_ring(&self, node: &str, tag: Option<&str>) -> Option<NodeResponse> {
        let mut request = NodeRequest::new(Method::GET, RING.to_string());
        if let Some(tag) = tag {
            request = request.header(IF_NONE_MATCH, tag).ok()?;
        }
        match self.attempt_once(node, &request, false, attempt_timeout(&request)).await {
            AttemptResult::Answered(response) => Some(response),
            AttemptResult::NotSent(_) | AttemptResult::Lost(_) => None,
        }
    }
}

const RING: &str = "/v1/cluster/ring";
