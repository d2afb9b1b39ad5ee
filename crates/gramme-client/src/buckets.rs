//! Bucket operations: listing, settings and removal.

use crate::client::{Client, OVERVIEW_TIMEOUT};
use crate::error::Error;
use crate::request::{KV, NodeRequest, bucket_path};
use gramme_api::settings::{BucketNames, RemovedKeys};
use hyper::Method;
use serde::Deserialize;
use serde_json::Value as Json;
use std::time::Duration;

impl Client {
    /// Returns a bucket's settings; see docs/http-operators.md.
    pub async fn bucket(&self, bucket: &str) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, bucket_path("/v1/buckets", bucket)?)).await
    }

    /// Changes the bucket settings named in `settings`, and returns all of the bucket's settings.
    pub async fn set_bucket(&self, bucket: &str, settings: &Json) -> Result<Json, Error> {
        self.put_settings(bucket_path("/v1/buckets", bucket)?, settings).await
    }

    /// Returns what [`Client::set_bucket`] would, and changes nothing.
    pub async fn preview_bucket(&self, bucket: &str, settings: &Json) -> Result<Json, Error> {
        self.put_settings(format!("{}?look=1", bucket_path("/v1/buckets", bucket)?), settings).await
    }

    /// Like [`Client::set_bucket`], for settings from a backup: any bucket may get them, even if that closes a Redis database.
    pub async fn restore_bucket(&self, bucket: &str, settings: &Json) -> Result<Json, Error> {
        self.put_settings(format!("{}?restore=1", bucket_path("/v1/buckets", bucket)?), settings).await
    }

    async fn put_settings(&self, path: String, settings: &Json) -> Result<Json, Error> {
        let mut request = NodeRequest::json(Method::PUT, path, settings)?;
        request.timeout = Some(if settings["mode"] == "lww" { SIBLINGS_TIMEOUT } else { COMMIT_TIMEOUT });
        self.json(&request).await
    }

    /// Returns the state and the replicas of each strict bucket; see docs/http-operators.md.
    pub async fn strict_buckets(&self) -> Result<Json, Error> {
        let mut request = NodeRequest::new(Method::GET, "/v1/cluster/strict".to_string());
        request.timeout = Some(OVERVIEW_TIMEOUT);
        self.json(&request).await
    }

    /// Founds a strict bucket anew from its best replica, after its majority is lost. Acknowledged writes may be lost.
    pub async fn recover_bucket(&self, bucket: &str) -> Result<Json, Error> {
        let mut request =
            NodeRequest::new(Method::POST, format!("{}/recover", bucket_path("/v1/buckets", bucket)?));
        request.timeout = Some(COMMIT_TIMEOUT);
        self.json(&request).await
    }

    /// Deletes the ordinary values under a strict bucket's name, and returns how many keys had some; see docs/strict.md.
    pub async fn remove_hidden_values(&self, bucket: &str) -> Result<u64, Error> {
        let mut request =
            NodeRequest::new(Method::POST, format!("{}/remove-hidden", bucket_path("/v1/buckets", bucket)?));
        request.timeout = Some(SCAN_TIMEOUT);
        Ok(RemovedKeys::deserialize(self.json(&request).await?).unwrap_or_default().deleted)
    }

    /// Returns the buckets that have their own settings; see docs/http-operators.md.
    pub async fn buckets(&self) -> Result<Json, Error> {
        self.json(&NodeRequest::new(Method::GET, "/v1/buckets".to_string())).await
    }

    /// Returns the names of all buckets that have values, or settings of their own.
    pub async fn bucket_names(&self) -> Result<Vec<String>, Error> {
        let mut request = NodeRequest::new(Method::GET, KV.to_string());
        request.timeout = Some(SCAN_TIMEOUT);
        Ok(BucketNames::deserialize(self.json(&request).await?).unwrap_or_default().buckets)
    }

    /// Returns the keys and bytes of each bucket; see docs/http-operators.md.
    pub async fn bucket_sizes(&self) -> Result<Json, Error> {
        let mut request = NodeRequest::new(Method::GET, "/v1/sizes".to_string());
        request.timeout = Some(SCAN_TIMEOUT);
        self.json(&request).await
    }

    /// Deletes a bucket's keys and settings, and returns the number of keys. Keys that are written concurrently remain. A failed call may
    /// have deleted some keys; call it again to delete the rest.
    pub async fn remove_bucket(&self, bucket: &str) -> Result<u64, Error> {
        let path = format!("{}/remove", bucket_path("/v1/buckets", bucket)?);
        let (mut deleted, mut after) = (0, "0".to_string());
        loop {
            let mut request = NodeRequest::new(Method::POST, format!("{path}?after={after}"));
            request.timeout = Some(SCAN_TIMEOUT);
            let removed = RemovedKeys::deserialize(self.json(&request).await?).unwrap_or_default();
            deleted += removed.deleted;
            match removed.next {
                Some(next) => after = next,
                None => return Ok(deleted),
            }
        }
    }
}

/// How long a node may take to scan all partitions, to ask all members, or to delete thousands of keys.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node may take to commit a layout. A hedged request would compete with the first.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node may take to look for siblings in all keys of a bucket.
const SIBLINGS_TIMEOUT: Duration = Duration::from_secs(600);
