//! Reads a feed in batches, and keeps its cursors in a file.

use gramme_api::text_file;
use gramme_cli::failure::Failure;
use gramme_cli::output::{grouped, remark};
use gramme_client::{Client, Event, Feed, FeedRequest, FeedStart, Kind};
use gramme_files::Replacement;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

pub(crate) struct Consumer {
    feed: Feed,
    follows: bool,
    is_quiet: bool,
    cursors: CursorFile,
    /// The cursors of the batch that has yet to be applied.
    unsaved: BTreeMap<u16, String>,
    /// When the lag was last reported, unless the consumer has caught up since.
    lag_reported: Option<Instant>,
}

/// The cursors of a consumer, as a JSON object by partition. Without a path, they are only in memory.
#[derive(Clone, Default)]
pub(crate) struct CursorFile {
    path: Option<PathBuf>,
    /// `None` until the first save.
    saved: Option<BTreeMap<u16, String>>,
}

impl CursorFile {
    pub(crate) fn open(path: Option<&Path>) -> Result<CursorFile, Failure> {
        let Some(path) = path else { return Ok(CursorFile::default()) };
        let saved = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(Failure::io("cannot read", path, &error)),
            Ok(json) => Some(serde_json::from_str(&text_file::decode(&json)).map_err(|_| {
                Failure::failed(format!(
                    "{} is not a cursor file: name another, or remove it to start over",
                    path.display()
                ))
            })?),
        };
        Ok(CursorFile { path: Some(path.to_owned()), saved })
    }

    pub(crate) fn is_new(&self) -> bool {
        self.saved.is_none()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.saved.as_ref().is_none_or(BTreeMap::is_empty)
    }

    pub(crate) fn has(&self, partition: u16) -> bool {
        self.saved.as_ref().is_some_and(|saved| saved.contains_key(&partition))
    }

    /// Changes the cursors, and replaces the file atomically.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut BTreeMap<u16, String>)) -> Result<(), Failure> {
        let saved = self.saved.get_or_insert_default();
        change(saved);
        let Some(path) = &self.path else { return Ok(()) };
        replace_file(path, &serde_json::to_vec(saved).map_err(std::io::Error::from)?)
    }
}

/// Replaces a file atomically and durably: after a crash, a cursor that a reset has discarded must not return.
pub(crate) fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    Replacement::begin(path)
        .and_then(|file| file.commit_with(bytes))
        .map_err(|error| Failure::io("cannot write", path, &error))
}

impl Consumer {
    pub(crate) fn new(
        client: &Client,
        bucket: &str,
        mut request: FeedRequest,
        cursors: CursorFile,
        is_quiet: bool,
    ) -> Result<Consumer, Failure> {
        // A partition that lacks its cursor in a saved file is starting over.
        if let Some(saved) = &cursors.saved {
            (request.cursors, request.from) = (saved.clone(), FeedStart::Start);
        }
        let follows = request.follow;
        Ok(Consumer {
            feed: client.feed(bucket, request)?,
            follows,
            is_quiet,
            cursors,
            unsaved: BTreeMap::new(),
            lag_reported: None,
        })
    }

    /// Returns the next resets and changes, or `None` at the end of the feed. Call [`Consumer::save`] once they are applied.
    pub(crate) async fn next_batch(&mut self) -> Result<Option<Vec<Event>>, Failure> {
        let (mut batch, mut bytes, mut began) = (Vec::new(), 0, None::<Instant>);
        while bytes < BATCH_BYTES_MAX && began.is_none_or(|began| began.elapsed() < BATCH_TIME_MAX) {
            let next = match began {
                Some(_) => timeout(BATCH_PAUSE, self.feed.next()).await.unwrap_or(Ok(None)),
                None => self.feed.next().await,
            };
            match next {
                Ok(None) => break,
                Ok(Some(Event::Status { behind, lag })) => {
                    self.report_lag(behind, lag);
                    continue;
                }
                Ok(Some(Event::Cursor { partition, cursor, .. })) => {
                    _ = self.unsaved.insert(partition, cursor)
                }
                Ok(Some(event)) => {
                    if let Event::Reset { partition, .. } = event {
                        self.unsaved.remove(&partition);
                    }
                    bytes += line_of(&event).len();
                    batch.push(event);
                }
                Err(error) if self.follows && error.kind() == Kind::Unavailable => {
                    remark(&format!("{error}: trying again"));
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            began.get_or_insert_with(Instant::now);
        }
        self.discard_reset_cursors(&batch)?;
        Ok(began.map(|_| batch))
    }

    fn discard_reset_cursors(&mut self, batch: &[Event]) -> Result<(), Failure> {
        let resets = batch.iter().filter_map(|event| {
            if let Event::Reset { partition, .. } = event { Some(partition) } else { None }
        });
        let outdated = Vec::from_iter(resets.filter(|&&partition| self.cursors.has(partition)));
        if outdated.is_empty() {
            Ok(())
        } else {
            self.cursors.change(|saved| saved.retain(|partition, _| !outdated.contains(&partition)))
        }
    }

    pub(crate) fn save(&mut self) -> Result<(), Failure> {
        if self.unsaved.is_empty() {
            Ok(())
        } else {
            self.cursors.change(|saved| saved.append(&mut self.unsaved))
        }
    }

    pub(crate) fn cursors(&self) -> &CursorFile {
        &self.cursors
    }

    fn report_lag(&mut self, behind: u64, lag: Duration) {
        if self.is_quiet {
            return;
        }
        if behind == 0 && self.lag_reported.take().is_some() {
            remark("caught up");
        } else if lag >= LAG_REPORTED_FROM
            && self.lag_reported.is_none_or(|at| at.elapsed() >= LAG_REPORTED_FROM)
        {
            remark(&format!("{} s behind in {behind} of the partitions", grouped(lag.as_secs())));
            self.lag_reported = Some(Instant::now());
        }
    }
}

/// Returns the JSON line of a reset or a change.
pub(crate) fn line_of(event: &Event) -> &[u8] {
    match event {
        Event::Reset { line, .. } | Event::Put { line, .. } | Event::Delete { line, .. } => line,
        Event::Cursor { .. } | Event::Status { .. } => &[],
    }
}

/// A batch ends after a pause in the feed, or at one of these limits.
const BATCH_PAUSE: Duration = Duration::from_millis(30);
const BATCH_TIME_MAX: Duration = Duration::from_millis(250);
const BATCH_BYTES_MAX: usize = 4 << 20;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const LAG_REPORTED_FROM: Duration = Duration::from_secs(3);
