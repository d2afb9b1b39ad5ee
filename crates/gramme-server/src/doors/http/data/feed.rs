//! Handles `POST /v1/feed/{bucket}`: streams the changes of a bucket as JSON lines (`docs/feed.md`).

mod lines;

use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, failed, input, ndjson};
use crate::net::Phase;
use crate::service::{FEEDS_MAX, Service, readiness};
use crate::telemetry::feeds::Progress;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Response, StatusCode};
use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered, TryStreamExt};
use gramme_api::feed::{FeedRequest, FeedStart};
use gramme_core::bucket::Level;
use gramme_core::feed::{Cursor, FeedId};
use gramme_core::gossip::user::Right;
use gramme_core::paxos::majority;
use gramme_core::{Key, PartitionId};
use gramme_node::feed::{Batch, CALL_MS, Changes, Reader};
use gramme_node::request::{self, Get, Got};
use gramme_wire::Reason;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};

pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (parts, body) = request.into_parts();
    let bucket = input::bucket_of(&parts.uri, PREFIX)?;
    input::query(&parts.uri, &[])?;
    let permit = service.feeds.clone().try_acquire_owned().map_err(|_| {
        let detail = format!("this node already streams {FEEDS_MAX} feeds: use another node, or close one");
        Problem::refused(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail)
    })?;
    let request = parse(&input::body_up_to(REQUEST_BYTES_MAX, &service, &parts.headers, body).await?.0)?;
    if service.bucket_settings(&bucket).await?.feed_s == 0 {
        return Err(Problem::bad_request(gramme_node::feed::no_feed(&bucket)));
    }
    let (chunks, received) = mpsc::channel(CHUNKS_MAX);
    let pages = Semaphore::new(PAGES_MAX);
    let progress = service.metrics.feeds.open(&bucket, service.cluster.timeouts.scale(CURRENT_FOR));
    let feed = Feed {
        service,
        bucket,
        follows: request.follow,
        is_whole: request.whole,
        whole_reads: Default::default(),
        chunks,
        pages,
        progress,
    };
    let readers = feed.readers(&request)?;
    tokio::spawn(async move {
        feed.run(readers, &parts.headers).await;
        drop(permit);
    });
    // What the partitions have sent meanwhile goes out in one write.
    let body = stream::unfold(received, async |mut received| {
        let mut ready = Vec::new();
        (received.recv_many(&mut ready, CHUNKS_MAX).await > 0)
            .then(|| (Bytes::from(ready.concat()), received))
    });
    Ok(ndjson::response(body))
}

fn parse(body: &[u8]) -> Result<FeedRequest, Problem> {
    if body.is_empty() {
        return Ok(FeedRequest::default());
    }
    serde_json::from_slice(body).map_err(|error| {
        Problem::bad_request(format!("the body is not a request such as {{\"cursors\": {{\"17\": \"...\"}}, \"follow\": true}}: {error}"))
    })
}

/// A feed that is being streamed.
struct Feed {
    service: Arc<Service>,
    bucket: String,
    follows: bool,
    is_whole: bool,
    /// Held while a large collection is read and sent.
    whole_reads: tokio::sync::Mutex<()>,
    chunks: mpsc::Sender<String>,
    /// Limits the full-sized pages that are being read or wait for the client.
    pages: Semaphore,
    progress: Arc<Progress>,
}

impl Feed {
    fn readers(&self, request: &FeedRequest) -> Result<Vec<Reader>, Problem> {
        let (count, now_ms) = (self.service.partitions(), self.service.cluster.time_ms());
        let wanted: BTreeSet<u16> = match &request.partitions {
            Some(wanted) => wanted.iter().copied().collect(),
            None => (0..count).map(|partition| partition as u16).collect(),
        };
        if let Some(unknown) =
            wanted.iter().chain(request.cursors.keys()).find(|&&partition| usize::from(partition) >= count)
        {
            return Err(Problem::bad_request(format!(
                "there is no partition {unknown}: this cluster has 0 to {}",
                count - 1
            )));
        }
        let reader = |partition: PartitionId| {
            let saved =
                request.cursors.get(&partition.0).map(|token| Cursor::from_token(token, self.id(partition)));
            let saved = saved.transpose().map_err(|fault| {
                Problem::bad_request(format!("the cursor of partition {partition} {fault}: leave it out to read that partition from the start"))
            })?;
            let reader = Reader::new(&self.bucket, partition, saved, request.from == FeedStart::Now, now_ms);
            self.report(&reader);
            Ok(reader)
        };
        wanted.into_iter().map(PartitionId).map(reader).collect()
    }

    fn id(&self, partition: PartitionId) -> FeedId<'_> {
        FeedId { region: self.service.region_id(), bucket: &self.bucket, partition }
    }

    /// Streams all partitions. The last line says why the feed has ended.
    async fn run(&self, readers: Vec<Reader>, headers: &HeaderMap) {
        let partitions: FuturesUnordered<_> =
            readers.into_iter().map(|reader| self.stream_partition(reader)).collect();
        let mut phase = self.service.phase.clone();
        let result = tokio::select! {
            result = partitions.try_collect::<()>() => result,
            problem = self.report_status(headers) => Err(problem),
            () = phase.wait_for(Phase::is_stopping) => {
                Err(Problem::refused(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "this node is stopping: continue at another"))
            }
            () = self.chunks.closed() => return,
        };
        let last = result.map_or_else(
            |problem| json!({ "type": "problem", "problem": problem.json() }),
            |()| json!({ "type": "end" }),
        );
        _ = timeout(STATUS_INTERVAL, self.send(format!("{last}\n"))).await;
    }

    async fn stream_partition(&self, mut reader: Reader) -> Result<(), Problem> {
        let (cluster, mut failing_since) = (&self.service.cluster, None);
        let mut has_keys = !reader.is_new();
        while self.follows || !reader.is_current() {
            let page = if reader.is_current() { None } else { self.pages.acquire().await.ok() };
            let call = request::Request::Feed(Box::new(reader.next_call(cluster.time_ms())));
            let response = self.service.call(CALL_MS, call).await;
            let must_pause = !matches!(&response, request::Response::Fed(fed) if fed.is_progress());
            match response {
                request::Response::Fed(fed) => {
                    failing_since = None;
                    if let Some(batch) = reader.on_response(*fed, cluster.time_ms()) {
                        let is_gap = std::mem::replace(&mut has_keys, true) && batch.is_reset;
                        self.service.metrics.feeds.count(&self.bucket, batch.changes.entries.len(), is_gap);
                        self.send_batch(&reader, batch).await?;
                    }
                }
                request::Response::Failed(failure)
                    if !matches!(failure.reason, Reason::Invalid(_))
                        && failing_since.get_or_insert_with(Instant::now).elapsed()
                            < cluster.timeouts.scale(GIVE_UP_AFTER) =>
                {
                    reader.on_failure();
                }
                other => return Err(failed(other)),
            }
            self.report(&reader);
            if must_pause {
                drop(page);
                sleep(RETRY_PAUSE).await;
            }
        }
        self.progress.finish(reader.partition());
        Ok(())
    }

    fn report(&self, reader: &Reader) {
        let lag_ms = self.service.cluster.time_ms().saturating_sub(reader.position().current_ms);
        self.progress
            .report(reader.partition(), (!reader.is_current()).then(|| Duration::from_millis(lag_ms)));
    }

    async fn send_batch(&self, reader: &Reader, Batch { is_reset, changes }: Batch) -> Result<(), Problem> {
        let (Changes { entries, cursor, mode, now_ms }, partition) = (changes, reader.partition());
        let mut chunk = if is_reset { lines::reset(partition) } else { String::new() };
        for (key, record) in entries {
            if self.is_whole && record.summaries().next().is_some() {
                let _only = self.whole_reads.lock().await;
                chunk += &self.whole_line(partition, key).await?;
                self.send(std::mem::take(&mut chunk)).await?;
            } else {
                chunk += &lines::change(partition, &key, record, mode, now_ms);
            }
        }
        let token = cursor.to_token(self.id(partition), reader.position());
        self.send(chunk + &lines::cursor(partition, &token, reader.is_current())).await
    }

    /// Reads a large collection from a majority of its homes, one of which has the state that the feed has reported.
    async fn whole_line(&self, partition: PartitionId, name: Bytes) -> Result<String, Problem> {
        let (key, homes) = (Key::new(&self.bucket, &name)?, majority(self.service.layout().n()));
        let get = Get { r: Some(Level::Quorum), pr: homes as u8, ..Get::new(key) };
        let Got { record, mode, now_ms, .. } =
            match self.service.call(WHOLE_READ_MS, request::Request::Get(get)).await {
                request::Response::Got(got) => *got,
                other => return Err(failed(other)),
            };
        let render = move || lines::change(partition, &name, record, mode, now_ms);
        tokio::task::spawn_blocking(render).await.map_err(|_| Problem::overloaded())
    }

    /// Sends the lag once a second, which also shows that the node is alive. Returns once the feed must end.
    async fn report_status(&self, headers: &HeaderMap) -> Problem {
        loop {
            sleep(STATUS_INTERVAL).await;
            let user = admit::authenticate(&self.service, headers);
            if !user.is_some_and(|user| user.may_with(Right::Read, &self.bucket, b"")) {
                return Problem::refused(
                    StatusCode::FORBIDDEN,
                    "forbidden",
                    "the user may no longer read this bucket",
                );
            }
            if readiness::evaluate(&self.service).await.reachable < majority(self.service.layout().n()) {
                let detail =
                    "this node cannot reach a majority of any partition's homes: continue at another";
                return Problem::refused(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail);
            }
            let (behind, lag) = self.progress.lag();
            let lag_ms = lag.as_millis() as u64;
            if let Err(problem) = self
                .send(format!("{}\n", json!({ "type": "status", "behind": behind, "lag_ms": lag_ms })))
                .await
            {
                return problem;
            }
        }
    }

    async fn send(&self, chunk: String) -> Result<(), Problem> {
        self.chunks.send_timeout(chunk, UNREAD_TIMEOUT).await.map_err(|_| Problem::client_timeout())
    }
}

pub(crate) const PREFIX: &str = "/v1/feed/";
const REQUEST_BYTES_MAX: usize = 16 << 20;
const WHOLE_READ_MS: u64 = 10_000;
const PAGES_MAX: usize = 4;
/// How many pages may wait for a slow client.
const CHUNKS_MAX: usize = 8;
const UNREAD_TIMEOUT: Duration = Duration::from_secs(60);
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// A home says every two seconds that nothing is new.
const CURRENT_FOR: Duration = Duration::from_millis(2_500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// If a partition fails for this long, the feed ends, so that its consumer tries another node.
const GIVE_UP_AFTER: Duration = Duration::from_secs(5);
