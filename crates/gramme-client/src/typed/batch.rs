//! The calls of a typed bucket for several keys, for a key's TTL, and for the events of its feed.

use super::Bucket;
use crate::error::{Error, Kind};
use crate::feed::Event;
use crate::request::{NodeRequest, Read};
use crate::value::{ContextToken, sibling, text};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use gramme_core::Outcome;
use hyper::Method;
use hyper::header::HeaderName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use std::time::{Duration, SystemTime};

impl<T: Serialize + DeserializeOwned> Bucket<T> {
    /// Returns the value of each key, in order. It reads several at a time, and fails if one read does.
    pub async fn get_many<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<T>>, Error> {
        let reads = stream::iter(keys).map(|key| async move {
            let got = self.read(key.as_ref()).await?;
            Ok::<_, Error>((self.merged(key.as_ref(), &got)?, key, got.context().cloned()))
        });
        let all: Vec<_> = reads.buffered(CALLS_MAX).try_collect().await?;
        let values = all.into_iter().map(|(value, key, context)| {
            self.hand_out(key.as_ref(), context.as_ref());
            value
        });
        Ok(values.collect())
    }

    /// Puts several values at a time. It is not atomic: if it fails, any of them may have been written.
    pub async fn put_many<K: AsRef<[u8]>>(
        &self,
        values: impl IntoIterator<Item = (K, T)>,
    ) -> Result<(), Error> {
        // Reads that end during this call must not count.
        let all: Vec<_> =
            values.into_iter().map(|(key, value)| (self.known(key.as_ref()), key, value)).collect();
        write_many(all.into_iter().map(|(own, key, value)| async move {
            self.put_over(key.as_ref(), self.encode(key.as_ref(), &value)?, own).await
        }))
        .await
    }

    /// Like [`Bucket::put_many`], but does a [`Bucket::replace`] for each key.
    pub async fn replace_many<K: AsRef<[u8]>>(
        &self,
        values: impl IntoIterator<Item = (K, T)>,
    ) -> Result<(), Error> {
        write_many(values.into_iter().map(|(key, value)| async move { self.replace(key, &value).await }))
            .await
    }

    /// Returns how long a key's value has left; `None` if it is missing, does not expire, or has siblings.
    pub async fn get_ttl(&self, key: impl AsRef<[u8]>) -> Result<Option<Duration>, Error> {
        let read = Read { consistency: self.consistency.clone(), ..Read::default() };
        let response =
            self.client.read(NodeRequest::read(Method::HEAD, &self.name, key.as_ref(), &read)?).await?;
        if ![200, 404, 409].contains(&response.status.as_u16()) {
            return Err(crate::problem::refusal(&response).for_read());
        }
        let at_ms = text(&response.headers, EXPIRES).and_then(|time| gramme_text::time::parse_iso(&time));
        let expires = at_ms.map(|at_ms| SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms));
        Ok(expires.map(|at| at.duration_since(SystemTime::now()).unwrap_or_default()))
    }

    /// Returns the value that an event of the bucket's feed gives its key, as [`Bucket::get`] would. That is `None` unless it is a put.
    pub fn value_in(&self, event: &Event) -> Result<Option<T>, Error> {
        let Event::Put { key, line, .. } = event else { return Ok(None) };
        let unreadable = |reason: &str| {
            let detail = format!("the put of {} {reason}", self.display_key(key));
            Error::new(Kind::NotUnderstood, detail, Outcome::NotApplied, None)
        };
        let line: Json = serde_json::from_slice(line).map_err(|_| unreadable("is not JSON"))?;
        let values = line["values"]
            .as_array()
            .ok_or_else(|| unreadable("omits a large collection: ask for `whole`"))?;
        match &values[..] {
            [only] if only["elements"] != Json::Null => {
                self.decode(key, only["elements"].to_string().as_bytes()).map(Some)
            }
            _ => {
                let siblings = values.iter().map(sibling).collect::<Option<Vec<_>>>();
                self.join(
                    key,
                    &ContextToken::new(""),
                    &siblings.ok_or_else(|| unreadable("has a malformed value"))?,
                )
            }
        }
    }
}

/// The error has no write to resend, since that of one key would not complete the others.
async fn write_many(
    writes: impl Iterator<Item = impl Future<Output = Result<(), Error>>>,
) -> Result<(), Error> {
    let result = stream::iter(writes).buffer_unordered(CALLS_MAX).try_collect().await;
    result.map_err(|error| Error { outcome: Outcome::MaybeApplied, failed_write: None, ..error })
}

/// How many calls run at the same time.
const CALLS_MAX: usize = 16;
const EXPIRES: HeaderName = HeaderName::from_static("gramme-expires");
