//! Prepares the bucket that a file is imported into.

use gramme_api::requests::BucketChange;
use gramme_api::settings::Bucket;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Listing};
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use serde_json::json;

/// If the bucket belongs to a Redis database and is still empty, sets it to `lww`, as the first SELECT would. Otherwise SELECT would later
/// refuse the bucket for having keys in mode `siblings`. Fails if the file has collections and the bucket cannot hold them.
pub(super) async fn prepare(client: &Client, bucket: &str, has_collections: bool) -> Result<(), Failure> {
    let database = BUCKETS_OF_DATABASES.iter().position(|name| *name == bucket).filter(|number| *number > 0);
    if database.is_none() && !has_collections {
        return Ok(());
    }
    if parse::<Bucket>(&client.bucket(bucket).await?)?.is_lww() {
        return Ok(());
    }
    if let Some(number) = database
        && client.list(bucket, Listing::default())?.next().await?.is_none()
    {
        return match client.set_bucket(bucket, &json!(BucketChange::lww())).await {
            Ok(_) => Ok(()),
            Err(error) if error.status() == Some(FORBIDDEN) => Err(Failure::failed(format!(
                "bucket {bucket} is not yet a Redis database, and this user may not change its mode: send SELECT {number} with a Redis client, then import again; nothing was stored"
            ))),
            Err(error) => Err(error.into()),
        };
    }
    if has_collections {
        return Err(Failure::failed(format!(
            "the file has collections, which need mode lww, and bucket {bucket} keeps siblings: run `gramme bucket set {bucket} mode=lww`, or import into another bucket; nothing was stored"
        )));
    }
    Ok(())
}

const FORBIDDEN: u16 = 403;
