//! Prepares the bucket that a file is imported into.

use gramme_api::requests::BucketChange;
use gramme_api::settings::{Bucket, Buckets};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Listing};
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use serde_json::json;

pub(super) struct Target<'a> {
    pub(super) client: &'a Client,
    bucket: &'a str,
    is_lww: bool,
    /// Whether the bucket had neither keys nor settings before the import, which may then choose its mode.
    is_new: bool,
}

impl<'a> Target<'a> {
    /// If the bucket belongs to a Redis database and is still empty, sets it to `lww`, as the first SELECT would. Otherwise SELECT would
    /// later refuse the bucket for having keys in mode `siblings`.
    pub(super) async fn open(
        client: &'a Client,
        bucket: &'a str,
        has_entries: bool,
    ) -> Result<Target<'a>, Failure> {
        let mut target = Target { client, bucket, is_lww: false, is_new: false };
        let database =
            BUCKETS_OF_DATABASES.iter().position(|name| *name == bucket).filter(|number| *number > 0);
        if database.is_none() && !has_entries {
            return Ok(target);
        }
        target.is_lww = parse::<Bucket>(&client.bucket(bucket).await?)?.is_lww();
        if target.is_lww {
            return Ok(target);
        }
        let is_empty =
            async || client.list(bucket, Listing::default())?.next().await.map(|first| first.is_none());
        match database {
            Some(number) if is_empty().await? => {
                if !target.set_lww().await? {
                    return Err(Failure::failed(format!(
                        "bucket {bucket} is not yet a Redis database, and this user may not change its mode: send SELECT {number} with a Redis client, then import again; nothing was stored"
                    )));
                }
            }
            Some(_) => {}
            None => match client.buckets().await {
                Err(error) if error.status() == Some(FORBIDDEN) => {}
                all => {
                    target.is_new = !parse::<Buckets>(&all?)?.configured.iter().any(|name| name == bucket)
                        && is_empty().await?
                }
            },
        }
        Ok(target)
    }

    /// Gives a new bucket the mode `lww`, if the user may.
    pub(super) async fn prefer_lww(&mut self) -> Result<(), Failure> {
        if std::mem::take(&mut self.is_new) { self.set_lww().await.map(drop) } else { Ok(()) }
    }

    /// Makes sure that the bucket can hold collections.
    pub(super) async fn allow_collections(&mut self) -> Result<(), String> {
        self.prefer_lww().await.map_err(|failure| failure.message().to_owned())?;
        if self.is_lww {
            return Ok(());
        }
        let bucket = self.bucket;
        Err(format!(
            "it has collections, which need mode lww, and bucket {bucket} keeps siblings: run `gramme bucket set {bucket} mode=lww`, or import into another bucket"
        ))
    }

    /// Returns false if the user lacks the permission.
    async fn set_lww(&mut self) -> Result<bool, Failure> {
        self.is_lww = match self.client.set_bucket(self.bucket, &json!(BucketChange::lww())).await {
            Err(error) if error.status() == Some(FORBIDDEN) => false,
            result => result.map(|_| true)?,
        };
        Ok(self.is_lww)
    }
}

const FORBIDDEN: u16 = 403;
