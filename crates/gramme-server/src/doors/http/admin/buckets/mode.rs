//! Decides the mode that a change of settings gives a bucket. A change must neither hide siblings nor close a Redis database.

use crate::doors::http::failed;
use crate::doors::http::problem::Problem;
use crate::keys::{buckets, databases, siblings};
use crate::service::Service;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_node::request::Response;
use serde_json::{Map, Value};

/// Checks a change of a bucket's mode, and adds `mode` to the `wanted` options if the change needs one. A restore must bring back any
/// bucket as it was, so it may close a database.
pub(super) async fn settle(
    service: &Service,
    bucket: &str,
    wanted: &mut Map<String, Value>,
    is_restore: bool,
) -> Result<(), Problem> {
    let before = service.bucket_settings(bucket).await?;
    let named = wanted.get("mode").and_then(Value::as_str).and_then(Mode::parse);
    let is_unused_database = databases::is_unused(service, bucket).await?;
    if named == Some(Mode::Siblings) {
        // Database 0 needs no SELECT, and works in either mode.
        let number = databases::BUCKETS.iter().position(|name| *name == bucket).filter(|&number| number > 0);
        return match number.filter(|_| !is_restore && (is_unused_database || before.mode == Mode::Lww)) {
            Some(number) => Err(Problem::bad_request(format!(
                "{bucket} is the Redis database {number}, which SELECT refuses in the mode siblings: keep siblings in default, or in a bucket of another name"
            ))),
            None => Ok(()),
        };
    }
    if before.mode == Mode::Lww {
        return Ok(());
    }
    if is_unused_database {
        wanted.entry("mode").or_insert_with(|| Mode::Lww.as_str().into());
    } else if named == Some(Mode::Lww) {
        refuse_hiding(service, bucket, &before).await?;
    } else if wanted.get("consistency").is_some_and(|consistency| consistency == "strict") {
        if buckets::has_keys(service, bucket).await? {
            return Err(Problem::bad_request(format!(
                "the bucket {bucket} keeps siblings, and a strict bucket would keep only the last written of each key: reconcile them (`gramme ls {bucket} --conflicts`), and then add mode=lww"
            )));
        }
        // The bucket's own R may have been too low to find its keys.
        refuse_hiding(service, bucket, &before).await?;
        wanted.entry("mode").or_insert_with(|| Mode::Lww.as_str().into());
    }
    Ok(())
}

async fn refuse_hiding(service: &Service, bucket: &str, settings: &BucketSettings) -> Result<(), Problem> {
    let refusal = siblings::find_hidden(service, bucket, settings).await?;
    refusal.map_or(Ok(()), |refusal| Err(failed(Response::Declined(refusal))))
}
