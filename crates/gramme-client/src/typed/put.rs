//! The unconditional writes of typed buckets (`docs/clients.md#put-and-replace`).

use super::Bucket;
use crate::error::Error;
use crate::memory::{Caller, Known, Remember, Slot};
use crate::request::{Expected, NodeRequest, Write, encoded};
use crate::value::ContextToken;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

impl<T: Serialize + DeserializeOwned> Bucket<T> {
    /// Writes a value. In a bucket of mode `siblings` it replaces only what this task, or this session, has read or written, and is kept
    /// beside all other values.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: &T) -> Result<(), Error> {
        let key = key.as_ref();
        self.put_over(key, self.encode(key, value)?, self.known(key)).await
    }

    /// Writes a value that replaces all of the key's current values, including those that this client has never read.
    pub async fn replace(&self, key: impl AsRef<[u8]>, value: &T) -> Result<(), Error> {
        let key = key.as_ref();
        self.replace_with(key, self.encode(key, value)?).await
    }

    /// Writes a value that replaces what was read with this context, such as that of [`Error::siblings`].
    pub async fn resolve(
        &self,
        key: impl AsRef<[u8]>,
        value: &T,
        context: &ContextToken,
    ) -> Result<(), Error> {
        let key = key.as_ref();
        self.write(key, self.encode(key, value)?, Some(context.clone()), self.remember(key)).await
    }

    /// `own` is what was known when the call began. Reads that have ended since then are those of other futures.
    pub(super) async fn put_over(&self, key: &[u8], body: Bytes, own: Option<Known>) -> Result<(), Error> {
        if self.client.rules(&self.name).await?.is_lww {
            return self.replace_with(key, body).await;
        }
        let known = own.unwrap_or_else(|| self.client.session.memory.shared(self.slot(key).1));
        loop {
            let taken = known.take();
            let context = taken.clone().map(ContextToken::new);
            match self.write_merging(key, body.clone(), context, Remember::Put(known.clone())).await {
                Ok(_) => return Ok(()),
                // The context is of another cluster, or of an old secret.
                Err(error) if taken.is_some() && error.problem == "bad_context" => {}
                Err(error) => {
                    known.leave(taken.as_deref(), false);
                    return Err(error);
                }
            }
        }
    }

    async fn replace_with(&self, key: &[u8], body: Bytes) -> Result<(), Error> {
        let rules = self.client.rules(&self.name).await?;
        // A plain `lww` bucket needs no context, because the node replaces whatever it finds.
        let context = if rules.is_lww && !rules.requires_context { None } else { self.head(key).await?.0 };
        self.write(key, body, context, self.remember(key)).await
    }

    /// Writes a body. If the key takes no further sibling, the body is merged with those that are there, and the result is returned.
    pub(super) async fn write_merging(
        &self,
        key: &[u8],
        mut body: Bytes,
        mut context: Option<ContextToken>,
        mut remember: Remember,
    ) -> Result<Option<Bytes>, Error> {
        let mut merges = 0;
        loop {
            // The caller has not seen the values that are merged in, so only the first attempt is remembered.
            let error = match self.write(key, body.clone(), context, std::mem::take(&mut remember)).await {
                Ok(()) => return Ok((merges > 0).then_some(body)),
                Err(error) => error,
            };
            // Concurrent writers have hit the key's sibling limit, or have created the key first.
            let is_crowded = matches!(&*error.problem, "too_many_siblings" | "precondition_failed");
            let Some(merge) = self.merge.as_ref().filter(|_| is_crowded && merges < MERGES_MAX) else {
                return Err(error);
            };
            merges += 1;
            let found = self.read(key).await?;
            context = found.context().cloned();
            if let Some(other) = self.merged(key, &found)? {
                body = self.encode(key, &merge(self.decode(key, &body)?, other))?;
            }
        }
    }

    async fn write(
        &self,
        key: &[u8],
        body: Bytes,
        context: Option<ContextToken>,
        remember: Remember,
    ) -> Result<(), Error> {
        let is_new = context.is_none() && self.client.rules(&self.name).await?.requires_context;
        self.send(key, Some(body), context, is_new.then_some(Expected::Absent), remember).await.map(drop)
    }

    /// Writes a body, or deletes the key. Returns false if there was nothing to delete.
    pub(super) async fn send(
        &self,
        key: &[u8],
        body: Option<Bytes>,
        context: Option<ContextToken>,
        expect: Option<Expected>,
        remember: Remember,
    ) -> Result<bool, Error> {
        let write = Write {
            context,
            content_type: body.as_ref().map(|_| "application/json".to_string()),
            ttl_seconds: self.ttl.filter(|_| body.is_some()),
            consistency: self.consistency.clone(),
            expect,
            ..Write::default()
        };
        let method = if body.is_some() { Method::PUT } else { Method::DELETE };
        let request = NodeRequest::write(method, &self.name, key, &write, body.unwrap_or_default())?;
        let response = self.client.write(NodeRequest { remember, ..request }).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(false);
        }
        crate::value::context_of(&response).map(|_| true)
    }

    /// Notes that the caller has seen what this context covers, so that its put may replace that.
    pub(super) fn hand_out(&self, key: &[u8], context: Option<&ContextToken>) {
        self.client.session.memory.note(self.slot(key), context.map(ContextToken::as_str), true);
    }

    pub(super) fn known(&self, key: &[u8]) -> Option<Known> {
        self.client.session.memory.find(&self.slot(key))
    }

    pub(super) fn remember(&self, key: &[u8]) -> Remember {
        Remember::Write(self.client.session.memory.clone(), self.slot(key))
    }

    pub(super) fn slot(&self, key: &[u8]) -> Slot {
        let caller = if self.client.session.is_some() { Caller::Anyone } else { Caller::current() };
        (caller, format!("{}/{}", self.name, encoded(key)))
    }
}

/// How many times one write is merged with concurrent writes before it gives up.
const MERGES_MAX: usize = 10;
