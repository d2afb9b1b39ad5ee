//! Conditional writes of typed buckets (`docs/clients.md#conditional-writes`).

use super::Bucket;
use crate::current::{Current, unchanged};
use crate::error::Error;
use crate::memory::Remember;
use crate::value::Got;
use bytes::Bytes;
use gramme_core::Outcome;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

impl<T: Serialize + DeserializeOwned> Bucket<T> {
    /// Like [`Bucket::update`]. But if the key has changed meanwhile in a strict or `lww` bucket, it reads the key and runs `change` again.
    pub async fn update_with_retries(
        &self,
        key: impl AsRef<[u8]>,
        mut change: impl FnMut(Option<T>) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let mut attempts = 0;
        loop {
            let mut is_conditional = false;
            let result = self.update_once(key.as_ref(), &mut change, &mut is_conditional).await;
            match result {
                Err(error) if is_conditional => back_off(error, &mut attempts).await?,
                result => return result,
            }
        }
    }

    /// Writes a value only if the key has none. Returns whether it did.
    pub async fn put_if_absent(&self, key: impl AsRef<[u8]>, value: &T) -> Result<bool, Error> {
        let key = key.as_ref();
        match self
            .write_if_unchanged(key, Some(self.encode(key, value)?), &Got::Missing, None, self.remember(key))
            .await
        {
            Err(error) if is_failed_condition(&error) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Writes a value only if the key has the `expected` one. Returns whether it did.
    pub async fn compare_and_set(&self, key: impl AsRef<[u8]>, expected: &T, value: &T) -> Result<bool, Error>
    where
        T: PartialEq,
    {
        let key = key.as_ref();
        self.write_if_equal(key, expected, Some(self.encode(key, value)?)).await
    }

    /// Deletes a key only if it has the `expected` value. Returns whether it did.
    pub async fn delete_if(&self, key: impl AsRef<[u8]>, expected: &T) -> Result<bool, Error>
    where
        T: PartialEq,
    {
        self.write_if_equal(key.as_ref(), expected, None).await
    }

    /// Another write of the same value causes a retry.
    async fn write_if_equal(&self, key: &[u8], expected: &T, body: Option<Bytes>) -> Result<bool, Error>
    where
        T: PartialEq,
    {
        let mut attempts = 0;
        loop {
            let current = self.client.read_current(&self.name, key, self.consistency.clone()).await?;
            if body.is_some() {
                current.refuse_collection(&self.name, key)?;
            }
            let Current { got: found, etag, .. } = current;
            if self.merged(key, &found)?.as_ref() != Some(expected) {
                return Ok(false);
            }
            match self.write_if_unchanged(key, body.clone(), &found, etag, self.remember(key)).await {
                Ok(()) => return Ok(true),
                Err(error) => back_off(error, &mut attempts).await?,
            }
        }
    }

    /// Writes a body, or deletes the key, on condition that it is still as it was found.
    pub(super) async fn write_if_unchanged(
        &self,
        key: &[u8],
        body: Option<Bytes>,
        found: &Got,
        etag: Option<String>,
        remember: Remember,
    ) -> Result<(), Error> {
        let expect = Some(unchanged(found, etag, &self.name, key)?);
        self.send(key, body, found.context().cloned(), expect, remember).await.map(drop)
    }
}

fn is_failed_condition(error: &Error) -> bool {
    error.problem == "precondition_failed" && error.outcome == Outcome::NotApplied
}

/// Pauses before the next attempt of a conditional write, or returns the error if there is to be none.
async fn back_off(error: Error, attempts: &mut u32) -> Result<(), Error> {
    *attempts += 1;
    if !is_failed_condition(&error) || *attempts >= ATTEMPTS_MAX {
        return Err(error);
    }
    let longest_us = (BACKOFF_FIRST_US << (*attempts - 1).min(16)).min(BACKOFF_US_MAX);
    tokio::time::sleep(Duration::from_micros(getrandom::u64().unwrap_or_default() % longest_us)).await;
    Ok(())
}

/// The attempts of a call whose condition keeps failing because others write the key.
const ATTEMPTS_MAX: u32 = 100;
/// The longest pause after the first of them, and after many.
const BACKOFF_FIRST_US: u64 = 2000;
const BACKOFF_US_MAX: u64 = 100_000;
