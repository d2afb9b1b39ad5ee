//! Follows a key by long polling. A node holds each read until the key changes, and keeps no state between reads, so another node can take
//! over if it fails.

use crate::client::Client;
use crate::error::{Error, Kind};
use crate::request::{Ask, MIN, Read};
use crate::value::{Got, got_of, text};
use hyper::header::{ETAG, IF_NONE_MATCH};
use hyper::{Method, StatusCode};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The successive states of a key.
pub struct States {
    client: Client,
    ask: Ask,
    /// The ETag of the last state, which is empty if the key had no value.
    tag: Option<String>,
    pub(crate) every: Duration,
}

impl Client {
    /// Follows a key: yields its current state, and then each new one as soon as it is written. Rapid changes may be skipped.
    pub fn follow(&self, bucket: &str, key: impl AsRef<[u8]>, read: &Read) -> Result<States, Error> {
        // A session ensures that no node returns an older state.
        let client = if self.session.is_some() { self.clone() } else { self.session("") };
        Ok(States {
            client,
            ask: Ask::read(Method::GET, bucket, key.as_ref(), read)?,
            tag: None,
            every: EVERY,
        })
    }
}

impl States {
    /// Waits for the next state. Fails if no node could serve the read for ten seconds. The caller may continue after an error, and may
    /// drop the future without missing a change.
    pub async fn next(&mut self) -> Result<Got, Error> {
        let mut gives_up = None;
        loop {
            let asked = Instant::now();
            match self.read(gives_up.is_none()).await {
                Ok(Some(got)) => return Ok(got),
                Ok(None) => gives_up = None,
                Err(error) => {
                    let may_pass = matches!(error.kind(), Kind::Unreachable | Kind::Unavailable);
                    if !may_pass || Instant::now() > *gives_up.get_or_insert(Instant::now() + SILENCE) {
                        return Err(error);
                    }
                }
            }
            sleep_until(asked + self.every).await;
        }
    }

    /// Returns the key's state if it has changed.
    async fn read(&mut self, may_wait: bool) -> Result<Option<Got>, Error> {
        let mut ask = self.ask.clone();
        if let Some(tag) = self.tag.as_ref().filter(|tag| !tag.is_empty()) {
            ask = ask.header(IF_NONE_MATCH, tag)?;
        }
        if self.tag.is_some() && may_wait {
            ask = ask.hold(WAIT)?;
        }
        let answer = self.client.read(ask).await?;
        if answer.status == StatusCode::NOT_MODIFIED {
            return Ok(None);
        }
        let etag = text(&answer.headers, ETAG);
        let got = got_of(answer)?;
        // From now on the session has a later context than the caller's.
        self.ask.headers.remove(MIN);
        let tag = match got.context().filter(|_| !matches!(got, Got::Deleted(_))) {
            // A proxy may have dropped the ETag.
            Some(context) => Some(etag.unwrap_or_else(|| format!("\"{context}\""))),
            None => Some(String::new()),
        };
        let is_new = tag != self.tag;
        self.tag = tag;
        Ok(is_new.then_some(got))
    }
}

/// How long a node may wait for a change. A node that hangs delays a follower by as much.
const WAIT: Duration = Duration::from_secs(10);
/// How long a follower keeps retrying while no node can serve it.
const SILENCE: Duration = Duration::from_secs(10);
/// The polling interval if a node fails or does not hold the read.
const EVERY: Duration = Duration::from_secs(1);
