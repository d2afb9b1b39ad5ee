//! Fetches the ring in the background; see `ring.rs`.

use crate::address::is_of_use;
use crate::answer::Answer;
use crate::exchange::{Ended, Exchange};
use crate::patience::wait;
use crate::problem::is_transient;
use crate::request::{Ask, NODE};
use crate::value::text;
use hyper::header::{ETAG, IF_NONE_MATCH};
use hyper::{Method, StatusCode};
use std::sync::Arc;
use std::time::Instant;

impl Exchange {
    /// Fetches the ring from a random node. Then contacts all unverified members, to check that their addresses lead to them.
    pub(crate) async fn learn(self: &Arc<Self>) {
        let teller = self.teller();
        let known = self.ring().tag.clone();
        let answer = self.ask_for_ring(&teller, known.as_deref()).await;
        let Some(answer) = answer.filter(|answer| !is_transient(answer)) else {
            self.failed(&teller);
            return;
        };
        if answer.status != StatusCode::NOT_MODIFIED {
            let told = serde_json::from_slice(&answer.body).unwrap_or_default();
            let base_of = |http: &str| self.base_of(http).ok().filter(|base| is_of_use(base, &teller));
            self.ring().learn(&told, text(&answer.headers, ETAG), base_of);
            let members = self.ring().bases();
            self.nodes().forget_all_but(&members);
        }
        self.meet(&teller, &answer);
        let (strangers, tag) = {
            let ring = self.ring();
            (ring.strangers(), ring.tag.clone())
        };
        let asked = strangers.into_iter().map(|base| {
            let (exchange, tag) = (self.clone(), tag.clone());
            tokio::spawn(async move {
                if let Some(answer) = exchange.ask_for_ring(&base, tag.as_deref()).await {
                    exchange.meet(&base, &answer);
                }
            })
        });
        // `collect` starts all requests before awaiting the first.
        for answer in asked.collect::<Vec<_>>() {
            let _ = answer.await;
        }
    }

    /// Returns a random member, or the first healthy node if no member is known. Members are preferred because a node that has left the
    /// cluster would keep reporting an old ring.
    fn teller(&self) -> String {
        let members = self.ring().met();
        let mut nodes = self.nodes().order(Instant::now(), &members);
        let among = nodes.iter().take_while(|node| members.contains(node)).count().max(1);
        nodes.swap_remove(getrandom::u64().unwrap_or_default() as usize % among)
    }

    fn meet(&self, base: &str, answer: &Answer) {
        let Some(id) = text(&answer.headers, NODE) else { return };
        self.ring().meet(base, &id);
        if self.ring().base_of(&id) == Some(base) {
            self.nodes().add_member(base);
        }
    }

    async fn ask_for_ring(&self, node: &str, tag: Option<&str>) -> Option<Answer> {
        let mut ask = Ask::new(Method::GET, RING.to_string());
        if let Some(tag) = tag {
            ask = ask.header(IF_NONE_MATCH, tag).ok()?;
        }
        match self.attempt_once(node, &ask, false, wait(&ask)).await {
            Ended::Answered(answer) => Some(answer),
            Ended::NotSent(_) | Ended::Lost(_) => None,
        }
    }
}

const RING: &str = "/v1/cluster/ring";
