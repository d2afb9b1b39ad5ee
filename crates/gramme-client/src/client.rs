//! The client, with its key operations and cluster administration calls.

use crate::builder::Builder;
use crate::current::unchanged;
use crate::error::{Error, Kind};
use crate::exchange::Exchange;
use crate::list::{List, Listing};
use crate::problem::refusal;
use crate::request::{NodeRequest, Read, SIBLINGS_JSON, Write, key_path};
use crate::response::NodeResponse;
use crate::session::Session;
use crate::value::{self, Got, Sibling, Siblings, Via, Written, context_of, parse_read};
use bytes::Bytes;
use gramme_api::requests::{Commit, PauseTransfers};
use gramme_core::Outcome;
use hyper::header::HeaderValue;
use hyper::{Method, StatusCode};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The basic options of a client. [`Client::builder`] has more.
#[derive(Clone, Default)]
pub struct Options {
    /// The bearer token, if the cluster requires one.
    pub token: Option<String>,
    /// Whether calls are spread round-robin over the given nodes. Otherwise they all go to the first node that responds.
    pub spread: bool,
}

/// Omits the token.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("spread", &self.spread).finish_non_exhaustive()
    }
}

/// An HTTP client for one cluster. Cloning is cheap: clones share their connections and their knowledge of the nodes.
#[derive(Clone)]
pub struct Client {
    pub(crate) exchange: Arc<Exchange>,
    pub(crate) session: Session,
}

impl Client {
    /// Connects to the first of `nodes` that responds (such as `http://127.0.0.1:7400` or `https://10.0.0.1:7400`), and discovers the other
    /// members from it, so that calls survive the loss of any node. Fails if no node responds, or if the token is refused.
    pub async fn connect<S: AsRef<str>>(nodes: &[S], options: Options) -> Result<Client, Error> {
        Builder::from(options).connect(nodes).await
    }

    /// Creates a client that knows only `nodes`, and sends nothing before its first call.
    pub fn without_asking<S: AsRef<str>>(nodes: &[S], options: Options) -> Result<Client, Error> {
        Builder::from(options).without_asking(nodes)
    }

    /// Returns a builder with more options, such as the CA that signed the nodes' certificates.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Adds the nodes that another node has reported.
    pub(crate) fn add_nodes<'n>(&self, reported: impl IntoIterator<Item = &'n Json>) {
        for http in reported.into_iter().filter_map(|node| node["http"].as_str()) {
            if let Ok(base) = self.exchange.base_url(http) {
                self.exchange.nodes().add(base);
            }
        }
    }

    /// Discovers the members from the first node that responds. That node may not be a member itself, because it was removed or has only
    /// asked to join. In that case the client moves it to the end of its list, and queries the next node.
    pub(crate) async fn find_members(&self) -> Result<(), Error> {
        let request = NodeRequest::new(Method::GET, STATUS.to_string());
        let mut response = self.exchange.call(&request).await?;
        let mut outside = BTreeSet::new();
        loop {
            let node = response.node.clone();
            let status = parse_json(response)?;
            self.add_nodes(status["members"].as_array().into_iter().flatten());
            if !is_outside(&status) || !outside.insert(node.clone()) {
                return Ok(());
            }
            self.exchange.nodes().mark_outside(&node);
            // If no member responds, this node is better than none.
            let Ok(next) = self.exchange.call(&request).await else { return Ok(()) };
            response = next;
        }
    }

    /// Fetches the ring now, rather than in the background during the first calls. Has no effect if [`Builder::direct`] was set to `false`.
    pub async fn learn_ring(&self) {
        if self.exchange.ring().is_enabled {
            self.exchange.refresh_ring().await;
        }
    }

    /// Returns the addresses of the nodes that reported being non-members when the client connected.
    pub fn outside(&self) -> Vec<String> {
        self.exchange.nodes().outside()
    }

    /// Returns the addresses of all known nodes, starting with those that the caller gave.
    pub fn nodes(&self) -> Vec<String> {
        self.exchange.nodes().all()
    }

    /// Reads a key.
    pub async fn get(&self, bucket: &str, key: impl AsRef<[u8]>) -> Result<Got, Error> {
        Ok(self.get_with(bucket, key, &Read::default()).await?.0)
    }

    /// Reads a key with options, and also returns details of how the read was served.
    pub async fn get_with(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        read: &Read,
    ) -> Result<(Got, Via), Error> {
        let response = self.read(NodeRequest::read(Method::GET, bucket, key.as_ref(), read)?).await?;
        let via = Via::from_response(&response);
        Ok((parse_read(response)?, via))
    }

    /// Returns every sibling of a key with its id, time and coordinator, even if there is only one. A deleted key has only tombstones.
    /// Returns `None` if the key was never written.
    pub async fn siblings(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        read: &Read,
    ) -> Result<Option<Siblings>, Error> {
        let request = NodeRequest::read(Method::GET, bucket, key.as_ref(), read)?.accept(SIBLINGS_JSON);
        let response = self.read(request).await?;
        let siblings = match response.status {
            StatusCode::OK | StatusCode::CONFLICT => value::siblings(&response).map(Some),
            StatusCode::NOT_FOUND => Ok(value::siblings(&response).ok()),
            _ => Err(refusal(&response)),
        };
        siblings.map_err(Error::for_read)
    }

    /// Writes a key without the context of an earlier read; see [`Write::context`].
    pub async fn put(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<Written, Error> {
        self.put_with(bucket, key, value, &Write::default()).await
    }

    /// Writes a key with options.
    pub async fn put_with(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        write: &Write,
    ) -> Result<Written, Error> {
        self.put_with_meta(bucket, key, value, write, &BTreeMap::new()).await
    }

    /// Writes a key with metadata: names and values that reads return together with the value.
    pub async fn put_with_meta(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        write: &Write,
        meta: &BTreeMap<String, String>,
    ) -> Result<Written, Error> {
        let request =
            NodeRequest::write(Method::PUT, bucket, key.as_ref(), write, value.into())?.meta(meta)?;
        written(self.write(request).await?)
    }

    /// Deletes a key, or returns `None` if there was nothing to delete. With a context, it deletes exactly what the caller has read.
    /// Without one, the node reads the key first and deletes what it finds.
    pub async fn delete(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        write: &Write,
    ) -> Result<Option<Written>, Error> {
        let request = NodeRequest::write(Method::DELETE, bucket, key.as_ref(), write, Bytes::new())?;
        let response = self.write(request).await?;
        if response.status == StatusCode::NOT_FOUND { Ok(None) } else { written(response).map(Some) }
    }

    /// Adds to the counter at a key of an `lww` bucket, and returns the new value. A missing counter counts as 0. Additions on different
    /// sides of a network partition each count once.
    ///
    /// The client does not retry an addition that may have been applied, unless [`Write::request`] gives it a request id. Nodes remember
    /// those ids for 30 minutes, up to 200 per key. [`Write::ttl_seconds`] applies only if this addition creates the counter.
    pub async fn add(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        by: i64,
        write: &Write,
    ) -> Result<i64, Error> {
        let response = self.write(NodeRequest::add(bucket, key.as_ref(), by, write)?).await?;
        if response.status == StatusCode::ACCEPTED {
            let detail = "the addition counts, but its sum is unknown until a majority of the key's nodes is back: do not repeat it";
            return Err(Error::new(Kind::Refused, detail, Outcome::Applied, Some(response.status)));
        }
        let number = std::str::from_utf8(&response.body).ok().and_then(|text| text.parse().ok());
        number.ok_or_else(|| Error::not_understood(&response.node, "it is no number"))
    }

    /// Reads a key, calls `f` to merge its siblings (none, one or several) into one value, and writes that with their context. If another
    /// client writes concurrently, the next `update` resolves the new siblings. In a strict or `lww` bucket, this call then fails with
    /// status 412 instead.
    pub async fn update(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        f: impl FnOnce(&[Sibling]) -> Bytes,
    ) -> Result<Written, Error> {
        let key = key.as_ref();
        let current = self.read_current(bucket, key, None).await?;
        current.refuse_collection(bucket, key)?;
        let got = current.got;
        let expect =
            (current.is_lww == Some(true)).then(|| unchanged(&got, current.etag, bucket, key)).transpose()?;
        let context = got.context().cloned();
        let (versions, content_type) = match got {
            Got::Siblings(several) => {
                let content_type = several.siblings.first().map(|sibling| sibling.content_type.clone());
                (
                    several.siblings.into_iter().filter(|sibling| sibling.bytes.is_some()).collect(),
                    content_type,
                )
            }
            Got::One(value) => (vec![value::to_sibling(&value)], Some(value.content_type)),
            Got::Deleted(_) | Got::Missing => (Vec::new(), None),
        };
        let write = Write { context, content_type, expect, ..Write::default() };
        self.put_with(bucket, key, f(&versions), &write).await
    }

    /// Lists the keys of a bucket, each once, in ring order. One node streams them; if it fails, another continues.
    pub fn list(&self, bucket: &str, listing: Listing) -> Result<List, Error> {
        List::new(self.exchange.clone(), bucket, listing)
    }

    /// Returns one node's view of the cluster; see docs/http-operators.md.
    pub async fn status(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, STATUS.to_string())).await
    }

    /// Returns the health of the cluster, which one node collects from all the others; see docs/http-operators.md.
    pub async fn overview(&self) -> Result<Json, Error> {
        let mut request = NodeRequest::new(Method::GET, OVERVIEW.to_string());
        // The node may take longer than usual, because it waits for unresponsive members.
        request.timeout = Some(OVERVIEW_TIMEOUT);
        self.json(&request).await
    }

    /// Like [`Client::overview`], but without each member's view of its healthy peers, so it is much smaller in a large cluster.
    pub async fn compact_overview(&self) -> Result<Json, Error> {
        self.json(&NodeRequest { timeout: Some(OVERVIEW_TIMEOUT), ..compact(OVERVIEW) }).await
    }

    /// Like [`Client::status_of`], but without the members that are up.
    pub async fn compact_status_of(&self, node: &str) -> Result<Json, Error> {
        parse_json(self.exchange.call_at(&self.exchange.base_url(node)?, &compact(STATUS)).await?)
    }

    /// Returns the status of `node`, which is one of [`Client::nodes`].
    pub async fn status_of(&self, node: &str) -> Result<Json, Error> {
        let request = NodeRequest::new(Method::GET, STATUS.to_string());
        parse_json(self.exchange.call_at(&self.exchange.base_url(node)?, &request).await?)
    }

    /// Queries every known node for its status. Returns each node's address with its status or error.
    pub async fn statuses(&self) -> Vec<(String, Result<Json, Error>)> {
        self.broadcast(NodeRequest::new(Method::GET, STATUS.to_string())).await
    }

    /// Makes every known node start a new cluster without the members that have never run. Returns the same as [`Client::statuses`].
    pub async fn bootstrap(&self) -> Vec<(String, Result<Json, Error>)> {
        self.broadcast(NodeRequest::new(Method::POST, "/v1/cluster/bootstrap".to_string())).await
    }

    /// Queries every known node for its clients' recent requests per partition; see docs/http-operators.md.
    pub async fn loads(&self) -> Vec<(String, Result<Json, Error>)> {
        self.broadcast(NodeRequest::new(Method::GET, LOAD.to_string())).await
    }

    /// Queries every known node for how its replicas compare with those of the other homes; see docs/http-operators.md.
    pub async fn repairs(&self) -> Vec<(String, Result<Json, Error>)> {
        self.broadcast(NodeRequest::new(Method::GET, REPAIR.to_string())).await
    }

    /// Makes every known node audit all of its partitions. Does not wait, and returns the same as [`Client::repairs`].
    pub async fn repair_now(&self) -> Vec<(String, Result<Json, Error>)> {
        self.broadcast(NodeRequest::new(Method::POST, format!("{REPAIR}/now"))).await
    }

    /// Makes every known node scrub a bucket, or all its data. Does not wait, and returns the same as [`Client::repairs`].
    pub async fn repair_verify(&self, bucket: Option<&str>) -> Vec<(String, Result<Json, Error>)> {
        let query = bucket
            .map(|bucket| format!("?bucket={}", crate::request::encoded(bucket.as_bytes())))
            .unwrap_or_default();
        self.broadcast(NodeRequest::new(Method::POST, format!("{REPAIR}/verify{query}"))).await
    }

    /// Returns one node's view of the ring: the layouts, each node's progress, the staged changes, and the nodes that ask to join. See
    /// docs/http-ring.md.
    pub async fn layout(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, LAYOUT.to_string())).await
    }

    /// Like [`Client::layout`], for every known node. First discovers the nodes that are joining or leaving.
    pub async fn layouts(&self) -> Vec<(String, Result<Json, Error>)> {
        self.discover_nodes(&PARTICIPANTS).await;
        self.broadcast(NodeRequest::new(Method::GET, LAYOUT.to_string())).await
    }

    /// Like [`Client::layout`], for the given `node`.
    pub async fn layout_of(&self, node: &str) -> Result<Json, Error> {
        let request = NodeRequest::new(Method::GET, LAYOUT.to_string());
        parse_json(self.exchange.call_at(&self.exchange.base_url(node)?, &request).await?)
    }

    /// Returns all layouts that the cluster has had, oldest first; see docs/http-ring.md.
    pub async fn history(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, "/v1/cluster/history".to_string())).await
    }

    /// Stages a ring change; see docs/http-ring.md. Returns the same as [`Client::layout`].
    pub async fn stage(&self, change: &Json) -> Result<Json, Error> {
        let mut request = NodeRequest::json(Method::POST, STAGED.to_string(), change)?;
        if change["lost"] == true {
            // If the node was already removed, this change is committed at once.
            request.timeout = Some(COMMIT_TIMEOUT);
        }
        self.json(&request).await
    }

    /// Discards all staged changes. Returns the same as [`Client::layout`].
    pub async fn unstage(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::DELETE, STAGED.to_string())).await
    }

    /// Returns what committing the staged changes would do; see docs/http-ring.md.
    pub async fn plan(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, "/v1/cluster/plan".to_string())).await
    }

    /// Commits the plan that has this hash, and returns its layouts. `force` begins a new lineage. It is only for a
    /// cluster that has lost a majority of its members for good.
    pub async fn commit(&self, hash: &str, force: bool) -> Result<Json, Error> {
        let mut request = NodeRequest::json(
            Method::POST,
            "/v1/cluster/commit".to_string(),
            &json!(Commit { hash: hash.to_owned(), force }),
        )?;
        // The longer timeout also delays hedging. A hedged request would make two nodes compete to commit the same plan.
        request.timeout = Some(COMMIT_TIMEOUT);
        self.json(&request).await
    }

    /// Aborts the ring change, by committing a return to the layout that reads still use. Returns the same as [`Client::layout`].
    pub async fn abort(&self) -> Result<Json, Error> {
        let mut request = NodeRequest::new(Method::POST, "/v1/cluster/abort".to_string());
        request.timeout = Some(COMMIT_TIMEOUT);
        self.json(&request).await
    }

    /// Queries every node for the data that it is receiving or handing over in a ring change; see docs/http-ring.md.
    pub async fn transfers(&self) -> Vec<(String, Result<Json, Error>)> {
        self.discover_nodes(&PARTICIPANTS).await;
        self.broadcast(NodeRequest::new(Method::GET, TRANSFERS.to_string())).await
    }

    /// Makes every node pause or resume its transfers. This includes the nodes that ask to join: an administrator may
    /// have paused a node that was about to join. Returns the same as [`Client::transfers`].
    pub async fn pause_transfers(&self, paused: bool) -> Result<Vec<(String, Result<Json, Error>)>, Error> {
        self.discover_nodes(&ALL).await;
        let request =
            NodeRequest::json(Method::POST, TRANSFERS.to_string(), &json!(PauseTransfers { paused }))?;
        Ok(self.broadcast(request).await)
    }

    /// Fetches the layout, and adds the nodes in its named `lists` to the known nodes. This finds joining and leaving nodes, which the
    /// member list omits. If the request fails, the client keeps using the nodes that it already knows.
    async fn discover_nodes(&self, lists: &[&str]) {
        let Ok(layout) = self.layout().await else { return };
        self.add_nodes(lists.iter().flat_map(|list| layout[*list].as_array().into_iter().flatten()));
    }

    async fn broadcast(&self, request: NodeRequest) -> Vec<(String, Result<Json, Error>)> {
        let request = Arc::new(request);
        let tasks = self.nodes().into_iter().map(|node| {
            let (exchange, request) = (self.exchange.clone(), request.clone());
            tokio::spawn(async move {
                let status = exchange.call_at(&node, &request).await.and_then(parse_json);
                (node, status)
            })
        });
        let mut statuses = Vec::new();
        // `collect` starts all requests before awaiting the first. A task that panicked is omitted.
        for task in tasks.collect::<Vec<_>>() {
            statuses.extend(task.await.ok());
        }
        statuses
    }

    /// Returns the homes of a key and what each of them stores; see docs/http-operators.md.
    pub async fn ring(&self, bucket: &str, key: impl AsRef<[u8]>) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, key_path("/v1/ring", bucket, key.as_ref())?)).await
    }

    pub(crate) async fn json(&self, request: &NodeRequest) -> Result<Json, Error> {
        parse_json(self.exchange.call(request).await?)
    }
}

/// Returns a request for the compact form of a report.
fn compact(path: &str) -> NodeRequest {
    let mut request = NodeRequest::new(Method::GET, path.to_string());
    request.headers.insert("prefer", HeaderValue::from_static("return=minimal"));
    request
}

fn parse_json(response: NodeResponse) -> Result<Json, Error> {
    if !response.status.is_success() {
        return Err(refusal(&response));
    }
    serde_json::from_slice(&response.body).map_err(|e| Error::not_understood(&response.node, e))
}

/// Returns whether the node that sent this status is missing from its own member list. Returns false if the `self` field is absent, as it
/// is for users without the `metrics` permission.
fn is_outside(status: &Json) -> bool {
    let members = status["members"].as_array().map_or(&[][..], Vec::as_slice);
    !members.is_empty() && members.iter().all(|member| member["self"] == false)
}

fn written(response: NodeResponse) -> Result<Written, Error> {
    Ok(Written { context: context_of(&response)?, via: Via::from_response(&response) })
}

pub(crate) const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a commit may take: members sync before they reply, and a plan may have several layouts.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);
const OVERVIEW: &str = "/v1/cluster/overview";
const STATUS: &str = "/v1/cluster/status";
const LOAD: &str = "/v1/cluster/load";
const LAYOUT: &str = "/v1/cluster/layout";
const STAGED: &str = "/v1/cluster/staged";
const TRANSFERS: &str = "/v1/cluster/transfers";
const REPAIR: &str = "/v1/cluster/repair";
/// The lists of nodes that take part in a ring change: members, and removed nodes that still hand over data.
const PARTICIPANTS: [&str; 2] = ["progress", "leaving"];
const ALL: [&str; 3] = ["progress", "leaving", "asking"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_of_options_omits_the_token() {
        let options = Options { token: Some("secret".to_owned()), spread: true };
        assert_eq!(format!("{options:?}"), "Options { spread: true, .. }");
    }
}
