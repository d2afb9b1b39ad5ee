//! Typed buckets, whose values are stored as JSON. If two clients write a key concurrently, the nodes keep both values until a client
//! merges them. So the merge function belongs to the bucket, and a program defines it once.

mod batch;
mod conditional;
mod put;

use crate::client::Client;
use crate::current::{Current, display_key};
use crate::error::{Error, Kind};
use crate::follow::States;
use crate::list::{List, Listing};
use crate::memory::Remember;
use crate::request::{NodeRequest, Read};
use crate::value::{ContextToken, Got, Sibling, Siblings, context_of, to_sibling};
use bytes::Bytes;
use gramme_core::Outcome;
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

/// A bucket whose values have the type `T`.
///
/// ```no_run
/// # async fn example() -> Result<(), gramme_client::Error> {
/// use gramme_client::{Bucket, Client, Options};
/// use std::collections::BTreeSet;
///
/// let db = Client::connect(&["http://127.0.0.1:7400"], Options::default()).await?;
/// let tags: Bucket<BTreeSet<String>> = Bucket::new(&db, "tags").merge(|a, b| &a | &b);
/// tags.update("ann", |seen| {
///     let mut seen = seen.unwrap_or_default();
///     seen.insert("pen".to_string());
///     Some(seen)
/// })
/// .await?;
/// println!("{:?}", tags.get("ann").await?);
/// # Ok(()) }
/// ```
pub struct Bucket<T> {
    client: Client,
    name: String,
    merge: Option<Merge<T>>,
    ttl: Option<u64>,
    consistency: Option<String>,
}

type Merge<T> = Arc<dyn Fn(T, T) -> T + Send + Sync>;

impl<T: Serialize + DeserializeOwned> Bucket<T> {
    /// Returns the bucket with this name. Buckets do not need to be created.
    pub fn new(client: &Client, name: &str) -> Bucket<T> {
        Bucket { client: client.clone(), name: name.to_string(), merge: None, ttl: None, consistency: None }
    }

    /// Sets the function that merges two values into one that contains both. Clients merge in any order, and may merge the same value
    /// twice, so it must be commutative, associative and idempotent.
    pub fn merge(mut self, merge: impl Fn(T, T) -> T + Send + Sync + 'static) -> Bucket<T> {
        self.merge = Some(Arc::new(merge));
        self
    }

    /// Sets the TTL of values in seconds; 0 means no expiry. The default is the bucket's setting.
    pub fn ttl(mut self, seconds: u64) -> Bucket<T> {
        self.ttl = Some(seconds);
        self
    }

    /// Overrides the bucket's settings, such as `r=one; w=all`; see docs/http.md.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Bucket<T> {
        self.consistency = Some(consistency.into());
        self
    }

    /// Returns the value of a key. Merges siblings, but does not write the result back. Without a merge function, siblings cause an error
    /// that contains them; see [`Error::siblings`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<T>, Error> {
        let key = key.as_ref();
        self.value_of(key, &self.read(key).await?)
    }

    /// Reads a value, passes it to `change`, and writes and returns the result. If `change` returns `None`, nothing is written, and the key
    /// keeps its value.
    ///
    /// `change` runs once. In a bucket of mode `siblings`, concurrent updates are all kept, and the next read merges them. In a strict or
    /// `lww` bucket the write is conditional, and fails with status 412 if the key has changed meanwhile: use
    /// [`Bucket::update_with_retries`] there.
    pub async fn update(
        &self,
        key: impl AsRef<[u8]>,
        change: impl FnOnce(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        self.update_once(key.as_ref(), change, &mut false).await
    }

    /// Sets `is_conditional` if only a condition keeps this update from overwriting a concurrent one.
    async fn update_once(
        &self,
        key: &[u8],
        change: impl FnOnce(Option<T>) -> Option<T>,
        is_conditional: &mut bool,
    ) -> Result<Option<T>, Error> {
        let rules = self.client.rules(&self.name).await?;
        self.check_mode(rules.is_lww)?;
        let current = self.client.read_current(&self.name, key, self.consistency.clone()).await?;
        // The rules may be some seconds old.
        self.check_mode(current.is_lww == Some(true))?;
        *is_conditional = self.merge.is_none() && current.is_lww.unwrap_or(!rules.keeps_siblings);
        current.refuse_collection(&self.name, key)?;
        let Current { got: found, etag, .. } = current;
        let Some(value) = change(self.merged(key, &found)?) else { return self.merged(key, &found) };
        let body = self.encode(key, &value)?;
        let remember = Remember::Update(self.client.session.memory.clone(), self.slot(key));
        if *is_conditional {
            return self
                .write_if_unchanged(key, Some(body), &found, etag, remember)
                .await
                .map(|()| Some(value));
        }
        match self.write_merging(key, body, found.context().cloned(), remember).await? {
            Some(merged) => self.decode(key, &merged).map(Some),
            None => Ok(Some(value)),
        }
    }

    /// Deletes a key, and returns whether it had a value. A concurrently written value survives.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let key = key.as_ref();
        let mut context = None;
        if self.client.session.is_some() || self.client.rules(&self.name).await?.requires_context {
            let (current, has_value) = self.head(key).await?;
            if !has_value {
                return Ok(false);
            }
            context = current;
        }
        self.send(key, None, context, None, self.remember(key)).await
    }

    /// Iterates over the keys that begin with `prefix` and their values, each once and in ring order. If a node fails, another continues.
    pub fn items(&self, prefix: impl AsRef<[u8]>) -> Result<Items<T>, Error> {
        let prefix = Bytes::copy_from_slice(prefix.as_ref());
        let listing = Listing { prefix, values: true, ..Listing::default() };
        Ok(Items { list: self.client.list(&self.name, listing)?, bucket: self.clone() })
    }

    /// Follows a key: yields its value, and then each new one as soon as it is written. Rapid changes may be skipped.
    pub fn follow(&self, key: impl AsRef<[u8]>) -> Result<Follow<T>, Error> {
        let read = Read { consistency: self.consistency.clone(), ..Read::default() };
        let key = key.as_ref().to_vec();
        Ok(Follow { states: self.client.follow(&self.name, &key, &read)?, key, bucket: self.clone() })
    }

    async fn read(&self, key: &[u8]) -> Result<Got, Error> {
        Ok(self.client.read_current(&self.name, key, self.consistency.clone()).await?.got)
    }

    fn check_mode(&self, is_lww: bool) -> Result<(), Error> {
        if self.merge.is_none() || !is_lww {
            return Ok(());
        }
        let name = &self.name;
        Err(Error::argument(format!(
            "the bucket {name} keeps only the last value (mode=lww), so its merge function has nothing to merge: type `gramme bucket set {name} mode=siblings`, or give no merge function"
        )))
    }

    /// Returns the key's current context, and whether it has a value.
    async fn head(&self, key: &[u8]) -> Result<(Option<ContextToken>, bool), Error> {
        let read = Read { consistency: self.consistency.clone(), ..Read::default() };
        let response = self.client.read(NodeRequest::read(Method::HEAD, &self.name, key, &read)?).await?;
        match response.status.as_u16() {
            404 => Ok((context_of(&response).ok(), false)),
            200 | 409 => Ok((Some(context_of(&response).map_err(Error::for_read)?), true)),
            _ => Err(crate::problem::refusal(&response).for_read()),
        }
    }

    /// Returns the value for the caller, who has then seen it.
    fn value_of(&self, key: &[u8], got: &Got) -> Result<Option<T>, Error> {
        self.merged(key, got).inspect(|_| self.hand_out(key, got.context()))
    }

    /// Merges the result of a read into one value.
    fn merged(&self, key: &[u8], got: &Got) -> Result<Option<T>, Error> {
        match got {
            Got::Missing | Got::Deleted(_) => Ok(None),
            Got::One(value) => self.join(key, &value.context, &[to_sibling(value)]),
            Got::Siblings(several) => self.join(key, &several.context, &several.siblings),
        }
    }

    fn join(&self, key: &[u8], context: &ContextToken, siblings: &[Sibling]) -> Result<Option<T>, Error> {
        let mut bodies: Vec<&Bytes> = Vec::new();
        for body in siblings.iter().filter_map(|sibling| sibling.bytes.as_ref()) {
            // Identical values do not conflict.
            if !bodies.contains(&body) {
                bodies.push(body);
            }
        }
        if let (None, 2..) = (&self.merge, bodies.len()) {
            let detail = format!(
                "{} has {} values: give its bucket a merge function, or choose a value and call Bucket::resolve. If the last value should win, write with Bucket::replace, or type `gramme bucket set {} mode=lww`",
                self.display_key(key),
                bodies.len(),
                self.name
            );
            let siblings = Siblings { context: context.clone(), siblings: siblings.to_vec() };
            let error = Error::new(Kind::Refused, detail, Outcome::NotApplied, None);
            return Err(Error { siblings: Some(Arc::new(siblings)), ..error });
        }
        let mut merged = None;
        for body in bodies {
            let value = self.decode(key, body)?;
            merged = Some(match (merged, &self.merge) {
                (Some(before), Some(merge)) => merge(before, value),
                _ => value,
            });
        }
        Ok(merged)
    }

    fn encode(&self, key: &[u8], value: &T) -> Result<Bytes, Error> {
        serde_json::to_vec(value).map(Bytes::from).map_err(|error| {
            Error::argument(format!(
                "the value of {} cannot be written as JSON: {error}",
                self.display_key(key)
            ))
        })
    }

    fn decode(&self, key: &[u8], body: &[u8]) -> Result<T, Error> {
        serde_json::from_slice(body).map_err(|error| {
            let shown = String::from_utf8_lossy(&body[..body.len().min(SHOWN_BYTES)]).into_owned();
            let detail = format!(
                "{} holds {shown:?}, which is no JSON of the bucket's type ({error}): read its bytes with Client::get",
                self.display_key(key)
            );
            Error::new(Kind::NotUnderstood, detail, Outcome::NotApplied, None)
        })
    }

    fn display_key(&self, key: &[u8]) -> String {
        display_key(&self.name, key)
    }
}

impl<T> Clone for Bucket<T> {
    fn clone(&self) -> Bucket<T> {
        Bucket {
            client: self.client.clone(),
            name: self.name.clone(),
            merge: self.merge.clone(),
            ttl: self.ttl,
            consistency: self.consistency.clone(),
        }
    }
}

/// An async iterator over a bucket's keys and values.
pub struct Items<T> {
    list: List,
    bucket: Bucket<T>,
}

impl<T: Serialize + DeserializeOwned> Items<T> {
    /// Returns the next key and its value, or `None` after the last.
    pub async fn next(&mut self) -> Result<Option<(Bytes, T)>, Error> {
        while let Some(entry) = self.list.next().await? {
            let context = entry.context.clone().unwrap_or_else(|| ContextToken::new(""));
            if let Some(value) = self.bucket.join(&entry.key, &context, &entry.values)? {
                self.bucket.hand_out(&entry.key, entry.context.as_ref());
                return Ok(Some((entry.key, value)));
            }
        }
        Ok(None)
    }
}

/// The successive values of a key.
pub struct Follow<T> {
    states: States,
    key: Vec<u8>,
    bucket: Bucket<T>,
}

impl<T: Serialize + DeserializeOwned> Follow<T> {
    /// Sets the polling interval that is used if a node fails or does not wait for changes. The default is one second.
    pub fn every(mut self, every: Duration) -> Follow<T> {
        self.states.every = every;
        self
    }

    /// Waits for the next value; see [`States::next`]. `None` means that the key has no value now, not that the stream has ended.
    pub async fn next(&mut self) -> Result<Option<T>, Error> {
        let got = self.states.next().await?;
        self.bucket.value_of(&self.key, &got)
    }
}

/// How much of a value an error shows.
const SHOWN_BYTES: usize = 20;
