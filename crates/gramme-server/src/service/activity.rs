//! Asks the nodes of the cluster what their clients are doing.

use super::Service;
use crate::runtime::mailbox::Outbound;
use crate::telemetry::activity::{self, By, Measure, Question};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_api::activity::Top;
use gramme_core::{Key, NodeId};
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::oneshot;

/// The answers of the nodes, each with its node's name, and the names of those that have not answered.
pub(crate) struct Answers<T> {
    pub(crate) given: Vec<(String, T)>,
    pub(crate) missing: Vec<String>,
}

/// Returns the nodes that may have clients.
pub(crate) fn nodes(service: &Service) -> BTreeSet<NodeId> {
    let ring = service.cluster.ring();
    let members = ring.reads.members().iter().chain(ring.newest.members());
    members.map(|member| member.id).chain([service.node()]).collect()
}

pub(crate) fn name_of(service: &Service, node: NodeId) -> String {
    if node == service.node() { service.name.clone() } else { service.cluster.name_of(node) }
}

/// Returns `None` if the node is not connected, or does not answer in time.
pub(crate) async fn ask<T: DeserializeOwned>(
    service: &Service,
    node: NodeId,
    question: &Question,
) -> Option<T> {
    let json = Bytes::from(serde_json::to_vec(question).expect("all names in a question are strings"));
    let answer = if node == service.node() {
        service.metrics.activity.answer(&json)?
    } else {
        let ((answer, answered), limit) =
            (oneshot::channel(), service.cluster.timeouts.scale(ANSWER_TIMEOUT));
        service.shards.post_outbound(Outbound::Question { node, json, limit, answer });
        answered.await.ok()??
    };
    serde_json::from_slice(&answer).ok()
}

pub(crate) async fn ask_all<T: DeserializeOwned>(service: &Service, question: &Question) -> Answers<T> {
    let ask = async |node| (name_of(service, node), ask(service, node, question).await);
    let mut all = join_all(nodes(service).into_iter().map(ask)).await;
    all.sort_by(|one, other| one.0.cmp(&other.0));
    let mut answers = Answers { given: Vec::new(), missing: Vec::new() };
    for (name, answer) in all {
        match answer {
            Some(answer) => answers.given.push((name, answer)),
            None => answers.missing.push(name),
        }
    }
    answers
}

/// Returns the cluster's largest rows, without the keys that `may_read` does not accept.
pub(crate) async fn top(
    service: &Service,
    by: By,
    sort: Measure,
    span_ms: u64,
    may_read: impl Fn(&Key) -> bool,
) -> Top {
    let Answers { given, missing } = ask_all(service, &Question::Top { by, sort, span_ms }).await;
    Top { missing, ..activity::merge(given, sort, may_read) }
}

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
