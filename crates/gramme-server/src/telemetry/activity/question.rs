//! The questions with which a node gathers the activity of the cluster, and this node's answers. Both travel as JSON. The node that asks
//! has checked its client's permissions.

use super::logged::Matcher;
use super::{Activity, By, Filter, Logged, Measure, NodeTop, lock, slow};
use bytes::Bytes;
use gramme_api::activity::{FinishedRequests, NodeSettings};
use serde::{Deserialize, Serialize};
use serde_json::to_vec;
use std::sync::Arc;
use std::time::Instant;

#[derive(Serialize, Deserialize)]
pub(crate) enum Question {
    /// The answer is a [`NodeTop`].
    Top {
        by: By,
        sort: Measure,
        span_ms: u64,
    },
    /// The answer to this and the next is [`FinishedRequests`].
    Slow {
        filter: Filter,
        span_ms: u64,
        limit: usize,
    },
    Deletes {
        filter: Filter,
        span_ms: u64,
        limit: usize,
    },
    /// The answer is [`super::Polled`].
    Watch {
        id: u64,
        filter: Filter,
    },
    Unwatch {
        id: u64,
    },
    /// The answer is [`NodeSettings`], after the change.
    Settings(Change),
}

/// The settings to change.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Change {
    /// A valid `log.level`.
    pub(crate) log_level: Option<String>,
    pub(crate) slow_us: Option<i64>,
}

impl Activity {
    /// Returns `None` if the question is not valid.
    pub(crate) fn answer(&self, question: &[u8]) -> Option<Bytes> {
        let now_ms = self.now_ms();
        let answer = match serde_json::from_slice(question).ok()? {
            Question::Top { by, sort, span_ms } => to_vec(&self.top(by, sort, span_ms)),
            Question::Slow { filter, span_ms, limit } => {
                let since_ms = now_ms.saturating_sub(span_ms.min(slow::KEPT_MS));
                let slowest = self.slow_log().slowest(&Matcher::new(filter)?, since_ms);
                to_vec(&self.list(&slowest[..limit.min(slowest.len())], since_ms))
            }
            Question::Deletes { filter, span_ms, limit } => {
                let (matcher, deletes) = (Matcher::new(filter)?, lock(&self.deletes));
                let since_ms = now_ms.saturating_sub(span_ms);
                let found = Vec::from_iter(deletes.find(&matcher, since_ms).take(limit).cloned());
                let since_ms = since_ms.max(deletes.forgotten_ms);
                drop(deletes);
                to_vec(&self.list(&found, since_ms))
            }
            Question::Watch { id, filter } => to_vec(&self.watchers.poll(id, filter, Instant::now())?),
            Question::Unwatch { id } => {
                self.watchers.remove(id);
                to_vec(&true)
            }
            Question::Settings(change) => {
                self.change(change);
                let (log_level, slow_ms) = (self.log_level(), self.slow_us() as f64 / 1000.0);
                to_vec(&NodeSettings { node: String::new(), log_level, slow_ms })
            }
        };
        Some(answer.expect("all names in an answer are strings").into())
    }

    pub(crate) fn top(&self, by: By, sort: Measure, span_ms: u64) -> NodeTop {
        lock(&self.top).top(by, sort, span_ms, self.started_ms(), self.now_ms())
    }

    fn list(&self, requests: &[Arc<Logged>], since_ms: u64) -> FinishedRequests {
        FinishedRequests {
            requests: requests.iter().map(|request| request.describe()).collect(),
            since: gramme_text::time::iso(since_ms.max(self.started_ms())),
            missing: Vec::new(),
        }
    }
}
