//! Clients that drop jobs into the keys of a database with siblings, by SETs in transactions. Nobody reads and replaces them, so each
//! acknowledged job must end up as a sibling. Other clients read the same keys, and so share their rounds.

use super::JobClients;
use crate::harness::cluster::CallResult;
use futures_util::future::try_join_all;
use gramme_core::bucket::{BUCKETS_OF_DATABASES, BucketSettings, Mode};
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Key, Outcome};
use gramme_node::request::{AdminRequest, Call, Get, Request, Response};
use gramme_wire::Reason;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingOptions {
    /// The host that fails. It has no clients.
    pub victim: usize,
    pub siblings_max: u64,
}

pub(super) async fn run(clients: &JobClients, options: &SiblingOptions) -> Result<(), String> {
    let settings = BucketSettings {
        mode: Mode::Siblings,
        siblings_max: options.siblings_max,
        ..BucketSettings::default_for(BUCKET)
    };
    clients.sleep_until(BEGIN_MS / 2).await;
    call(clients, options, AdminRequest::SetBucket(BUCKET.to_owned(), settings).into()).await?;
    clients.sleep_until(BEGIN_MS).await;
    try_join_all((0..CLIENTS).map(|client| produce(clients, options, client))).await?;
    clients.sleep_until(READ_MS).await;
    for number in 0..KEYS {
        let key = Key::new(BUCKET, format!("inbox/{number}").as_bytes()).expect("the key is valid");
        let Response::Got(got) = call(clients, options, Request::Get(Get::new(key))).await? else {
            return Err("a get returned no record".to_owned());
        };
        let values = got.record.siblings().iter().filter_map(|sibling| sibling.live_value(got.now_ms));
        let jobs = values.filter_map(|value| String::from_utf8_lossy(value).parse::<u64>().ok());
        clients.history.borrow_mut().found.extend(jobs);
    }
    Ok(())
}

async fn produce(clients: &JobClients, options: &SiblingOptions, client: u64) -> Result<(), String> {
    for request in 0..REQUESTS {
        let (job, key) = (2 * (client * REQUESTS + request), clients.below(KEYS));
        let (line, count) = match clients.below(3) {
            0 => (format!("GET inbox/{key}"), 0),
            1 => (format!("SET inbox/{key} {job}"), 1),
            _ => (format!("MSET inbox/{key} {job} inbox/{} {}", (key + 1) % KEYS, job + 1), 2),
        };
        match clients.transact(survivor(clients, options), DATABASE, &[&line]).await {
            Ok(_) => clients.history.borrow_mut().pushed.extend(job..job + count),
            Err(failure)
                if failure.outcome == Outcome::NotApplied
                    && matches!(failure.reason, Reason::TooManySiblings(_)) => {}
            Err(failure) => return Err(format!("{line}: {failure}")),
        }
    }
    Ok(())
}

fn survivor(clients: &JobClients, options: &SiblingOptions) -> usize {
    let hosts = clients.cluster.options().hosts;
    (options.victim + 1 + clients.below(hosts - 1)) % hosts
}

async fn call(clients: &JobClients, options: &SiblingOptions, request: Request) -> Result<Response, String> {
    let (host, call) = (survivor(clients, options), Call::new(REQUEST_MS, request));
    match clients.cluster.call(host, call).await {
        CallResult::Answered(Response::Failed(failure)) => Err(failure.to_string()),
        CallResult::Answered(response) => Ok(response),
        _ => Err(format!("host {host} did not reply")),
    }
}

pub const BEGIN_MS: u64 = 4_000;
/// By then the fault is over, and its hints are handed off.
pub const READ_MS: u64 = 16_000;
const CLIENTS: u64 = 6;
const REQUESTS: u64 = 15;
const KEYS: usize = 4;
const DATABASE: u8 = 1;
const BUCKET: &str = BUCKETS_OF_DATABASES[DATABASE as usize];
