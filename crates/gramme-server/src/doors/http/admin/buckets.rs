//! Handles `/v1/buckets`: bucket settings, names and removal.

mod mode;
mod regions;
pub(crate) mod strict;

use crate::doors::http::problem::{Problem, level, level_problem, unknown};
use crate::doors::http::{failed, input};
use crate::keys::{Cursor, buckets};
use crate::service::{Service, majority};
use axum::Json;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use gramme_api::settings::{Bucket, BucketNames, Buckets, Quorum, RemovedKeys};
use gramme_core::bucket::{BucketSettings, Consistency, Evict, Level, Mode, SETTINGS, SHARES_MAX};
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Layout, RegionId};
use gramme_node::request;
use gramme_node::request::AdminRequest;
use gramme_text::units::Unit;
use gramme_wire::Topic;
use serde_json::{Map, Value};
use std::sync::Arc;

/// `GET /v1/buckets/{bucket}`: returns the bucket's effective settings.
pub(crate) async fn get(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Bucket>, Problem> {
    let bucket = input::bucket_of(&parts.uri, PREFIX)?;
    input::query(&parts.uri, &[])?;
    let settings = request_settings(&service, request::Request::Bucket(bucket.clone())).await?;
    Ok(Json(describe_with_consistency(&service, &bucket, &settings)))
}

/// `GET /v1/buckets`: lists the buckets that have their own settings.
pub(crate) async fn all(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Buckets>, Problem> {
    input::query(&parts.uri, &[])?;
    let all = match service.call(REQUEST_MS, AdminRequest::Buckets.into()).await {
        request::Response::Buckets(all) => all,
        other => return Err(failed(other)),
    };
    let configured = match service.call(REQUEST_MS, AdminRequest::ConfiguredBuckets.into()).await {
        request::Response::ConfiguredBuckets(names) => names,
        other => return Err(failed(other)),
    };
    let ring = service.cluster.ring();
    let groups = ring
        .strict
        .all()
        .iter()
        .map(|bucket| (bucket.name.clone(), format!("{:016x}", bucket.group.incarnation.0)));
    Ok(Json(Buckets {
        buckets: all
            .iter()
            .map(|(name, settings)| describe_with_consistency(&service, name, settings))
            .collect(),
        configured,
        groups: groups.collect(),
    }))
}

/// `GET /v1/kv`: lists the names of all buckets.
pub(crate) async fn names(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<BucketNames>, Problem> {
    input::query(&parts.uri, &[])?;
    let buckets = buckets::buckets(&service).await?;
    Ok(Json(BucketNames { buckets }))
}

/// `POST /v1/buckets/{bucket}/remove`: deletes a bucket's keys and settings, a limited number of keys per call.
///
/// The method is not `DELETE` because a client might put a key such as `../../buckets/carts` into a path without encoding it. Deleting that
/// key would then delete the bucket.
pub(crate) async fn remove(
    State(service): State<Arc<Service>>,
    Path(bucket): Path<String>,
    parts: Parts,
) -> Result<Json<RemovedKeys>, Problem> {
    gramme_core::id::check_bucket(&bucket)?;
    let given = input::query(&parts.uri, &["after"])?.pop();
    let from = given.map_or(b"0".to_vec(), |(_, text)| text);
    let from = Cursor::parse(&from, service.partitions()).ok_or_else(|| {
        Problem::bad_request("after is not a valid cursor: pass the value of next from the previous response")
    })?;
    majority::catch_up(&service, Topic::Bucket(bucket.clone())).await?;
    let removed = buckets::remove(&service, &bucket, from).await?;
    Ok(Json(RemovedKeys { deleted: removed.keys as u64, next: removed.next.map(|next| next.text()) }))
}

/// `PUT /v1/buckets/{bucket}`: changes the options in the body, and returns all options. With `?look=1` nothing changes.
pub(crate) async fn put(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<Bucket>, Problem> {
    let (parts, body) = request.into_parts();
    let bucket = input::bucket_of(&parts.uri, PREFIX)?;
    let query = input::query(&parts.uri, &["restore", "look"])?;
    let [is_restore, is_dry_run] =
        ["restore", "look"].map(|flag| query.iter().any(|(name, value)| name == flag && value == b"1"));
    let mut wanted = input::object(body, "{\"r\": \"one\", \"mode\": \"lww\"}").await?;
    majority::catch_up(&service, Topic::Bucket(bucket.clone())).await?;
    // This may read every key, so the settings are read after it.
    mode::settle(&service, &bucket, &mut wanted, is_restore).await?;
    let (names_consistency, is_strict) = (
        wanted.contains_key("consistency"),
        wanted.get("consistency").is_some_and(|value| value == "strict"),
    );
    let before = request_settings(&service, request::Request::Bucket(bucket.clone())).await?;
    let settings = changed(before, &bucket, &wanted, &service.layout(), service.region_id())?;
    if is_strict {
        strict::check(&service, &bucket, &settings).await?;
    }
    if is_dry_run {
        let shown = describe(&service.layout(), service.region_id(), &bucket, &settings);
        let will_be_strict = is_strict || !names_consistency && service.is_strict(&bucket);
        let consistency = if will_be_strict { Some("strict".to_owned()) } else { shown.consistency.clone() };
        return Ok(Json(Bucket { consistency, ..shown }));
    }
    // A strict bucket overrules these, and keeps the values that it has shown when it is converted back.
    let converts = is_strict || names_consistency && service.is_strict(&bucket);
    let overruled = if converts { &["mode", "buffered", "evict", "commands_in"][..] } else { &[] };
    let names =
        SETTINGS.into_iter().filter(|name| wanted.contains_key(*name) || overruled.contains(name)).collect();
    if is_strict {
        strict::convert(&service, &bucket).await?;
    } else if names_consistency {
        strict::convert_back(&service, &bucket).await?;
    }
    let settings =
        request_settings(&service, AdminRequest::ChangeBucket(bucket.clone(), settings, names).into())
            .await?;
    Ok(Json(describe_with_consistency(&service, &bucket, &settings)))
}

/// Returns the settings with the options in `wanted` changed.
fn changed(
    mut settings: BucketSettings,
    bucket: &str,
    wanted: &Map<String, Value>,
    layout: &Layout,
    own_region: RegionId,
) -> Result<BucketSettings, Problem> {
    for (option, value) in wanted {
        set(layout, own_region, &mut settings, bucket, option, value)?;
    }
    settings.check(layout.n()).map_err(Problem::bad_request)?;
    Ok(settings)
}

fn set(
    layout: &Layout,
    own_region: RegionId,
    settings: &mut BucketSettings,
    bucket: &str,
    option: &str,
    value: &Value,
) -> Result<(), Problem> {
    let integer = |unit: &str| {
        value
            .as_u64()
            .ok_or_else(|| Problem::bad_request(format!("{option} is {value}: use a whole number of {unit}")))
    };
    let quantity = |unit: Unit, zero: &str| {
        let parsed = value.as_u64().or_else(|| unit.parse(value.as_str()?));
        parsed
            .ok_or_else(|| Problem::bad_request(format!("{option} is {value}: use {}{zero}", unit.advice())))
    };
    match option {
        "r" => settings.r = parse_level(layout, option, value)?,
        "w" => settings.w = parse_level(layout, option, value)?,
        "mode" => {
            let mode = value.as_str().and_then(Mode::parse);
            settings.mode = mode.ok_or_else(|| {
                Problem::bad_request(format!("mode is {value}: use \"siblings\" or \"lww\""))
            })?;
        }
        "consistency" => {
            settings.consistency = match value.as_str() {
                // Strictness is in the layout. This setting applies until the conversion has begun.
                Some("safe" | "strict") => Consistency::Safe,
                Some("eventual") => Consistency::Eventual,
                _ => {
                    return Err(Problem::bad_request(format!(
                        "consistency is {value}: use \"safe\", \"strict\" or \"eventual\""
                    )));
                }
            };
        }
        "require_context" => {
            settings.require_context = value.as_bool().ok_or_else(|| {
                Problem::bad_request(format!("require_context is {value}: use true or false"))
            })?;
        }
        "buffered" => {
            settings.buffered = value
                .as_bool()
                .ok_or_else(|| Problem::bad_request(format!("buffered is {value}: use true or false")))?;
        }
        "evict" => {
            let evict = Evict::ALL.into_iter().find(|evict| value.as_str() == Some(evict.as_str()));
            settings.evict = evict.ok_or_else(|| {
                Problem::bad_request(format!("evict is {value}: use \"lru\", \"volatile-lru\" or \"none\""))
            })?;
        }
        "audit" => {
            let known = ["none", "deletes"].into_iter().find(|known| value == known);
            let unknown = || Problem::bad_request(format!("audit is {value}: use \"deletes\" or \"none\""));
            settings.audits_deletes = known.ok_or_else(unknown)? == "deletes";
        }
        "ttl" => {
            let ms = quantity(Unit::Seconds, ", or 0 for ever")?.checked_mul(1000);
            settings.ttl_ms =
                ms.ok_or_else(|| Problem::bad_request(format!("ttl is {value}: that is too large")))?;
        }
        "feed" => {
            let seconds =
                quantity(Unit::Seconds, ", for which deletes are kept, or 0 for no feed")?.try_into();
            settings.feed_s =
                seconds.map_err(|_| Problem::bad_request(format!("feed is {value}: that is too large")))?;
        }
        "value_bytes_max" => settings.value_bytes_max = quantity(Unit::Bytes, "")?,
        "siblings_max" => settings.siblings_max = integer("siblings")?,
        "bytes_max" => settings.bytes_max = quantity(Unit::Bytes, ", or 0 for no quota")?,
        "keys_max" => settings.keys_max = integer("keys, or 0 for no quota")?,
        "shares" => {
            let shares = value.as_u64().and_then(|shares| shares.try_into().ok());
            settings.shares = shares
                .ok_or_else(|| Problem::bad_request(format!("shares is {value}: use 1 to {SHARES_MAX}")))?;
        }
        "regions" => settings.regions = regions::parse_count(value)?,
        "commands_in" => {
            settings.commands_in = regions::parse_commands_in(layout, own_region, bucket, value)?
        }
        "bucket" if value.as_str() == Some(bucket) => {}
        "n" => {
            return Err(Problem::refused(
                StatusCode::BAD_REQUEST,
                "n_is_per_cluster",
                format!(
                    "n is one number for the whole cluster, here {}, because all keys of a partition share its homes and what those have seen: it is set with `gramme cluster init --n`, and changed with `gramme cluster copies`",
                    layout.n()
                ),
            ));
        }
        other => return Err(unknown("bucket option", other, &OPTIONS)),
    }
    Ok(())
}

fn parse_level(layout: &Layout, option: &str, value: &Value) -> Result<Level, Problem> {
    match value {
        Value::String(text) => level(option, text, layout),
        Value::Number(number) => level(option, &number.to_string(), layout),
        other => Err(level_problem(option, &other.to_string())),
    }
}

async fn request_settings(service: &Service, request: request::Request) -> Result<BucketSettings, Problem> {
    match service.call(REQUEST_MS, request).await {
        request::Response::Bucket(settings) => Ok(settings),
        other => Err(failed(other)),
    }
}

fn describe_with_consistency(service: &Service, bucket: &str, settings: &BucketSettings) -> Bucket {
    let described = describe(&service.layout(), service.region_id(), bucket, settings);
    if service.is_strict(bucket) {
        Bucket { consistency: Some("strict".to_owned()), ..described }
    } else {
        described
    }
}

fn describe(layout: &Layout, own_region: RegionId, bucket: &str, settings: &BucketSettings) -> Bucket {
    let level = |level: Level| match level {
        Level::Count(count) => Quorum::Count(count.into()),
        word => Quorum::Named(word.to_string()),
    };
    Bucket {
        bucket: bucket.to_owned(),
        r: level(settings.r),
        w: level(settings.w),
        mode: settings.mode.as_str().to_owned(),
        require_context: settings.require_context,
        buffered: settings.buffered,
        ttl: settings.ttl_ms / 1000,
        value_bytes_max: settings.value_bytes_max,
        siblings_max: settings.siblings_max,
        evict: (settings.evict != Evict::None).then(|| settings.evict.as_str().to_owned()),
        regions: regions::describe_count(settings.regions),
        commands_in: settings.commands_in.map(|region| regions::name_of(layout, own_region, region)),
        feed: (settings.feed_s > 0).then_some(settings.feed_s.into()),
        bytes_max: (settings.bytes_max > 0).then_some(settings.bytes_max),
        keys_max: (settings.keys_max > 0).then_some(settings.keys_max),
        shares: (settings.shares != 1).then_some(settings.shares.into()),
        consistency: (settings.consistency == Consistency::Eventual).then(|| "eventual".to_owned()),
        audit: settings.audits_deletes.then(|| "deletes".to_owned()),
    }
}

pub(crate) const PREFIX: &str = "/v1/buckets/";
const OPTIONS: [&str; 17] = [
    "r",
    "w",
    "mode",
    "require_context",
    "buffered",
    "ttl",
    "value_bytes_max",
    "siblings_max",
    "evict",
    "regions",
    "commands_in",
    "feed",
    "bytes_max",
    "keys_max",
    "shares",
    "consistency",
    "audit",
];

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use crate::config::cluster_file::ClusterFile;
    use crate::damaged::samples;
    use gramme_api::requests::BucketChange;
    use serde_json::json;

    #[test]
    fn the_request_type_has_every_option() {
        let body = json!(BucketChange {
            r: Some(Quorum::Count(1)),
            w: Some(Quorum::default()),
            mode: Some("lww".to_owned()),
            require_context: Some(false),
            buffered: Some(true),
            ttl: Some(60),
            value_bytes_max: Some(1024),
            siblings_max: Some(8),
            evict: Some("lru".to_owned()),
            regions: Some(Quorum::Count(1)),
            commands_in: Some("us".to_owned()),
            feed: Some(60),
            bytes_max: Some(1 << 30),
            keys_max: Some(1000),
            shares: Some(2),
            consistency: Some("strict".to_owned()),
            audit: Some("deletes".to_owned()),
        });
        assert!(body.as_object().unwrap().keys().eq(OPTIONS));
        assert!(OPTIONS.iter().all(|option| SETTINGS.contains(option)));
    }

    #[test]
    fn damaged_settings_are_refused_or_mean_what_is_shown() {
        let file = include_bytes!("../../../../tests/golden/cluster-1.gramme");
        let layout = ClusterFile::decode(file).unwrap().layout;
        let region = layout.region_id();
        let valid = [
            r#"{"r": "one", "w": 2, "mode": "lww", "ttl": 3600, "buffered": true, "evict": "lru", "keys_max": 9, "shares": 2, "audit": "deletes"}"#,
            r#"{"bucket": "b", "require_context": false, "value_bytes_max": 1024, "siblings_max": 8, "regions": "all", "consistency": "eventual"}"#,
        ];
        let words: [&[u8]; 7] = [b"null", b"\"", b"-1", b"0", b"18446744073709551615", b"1e400", b"\"all\""];
        samples(&valid.map(|body| body.as_bytes().to_vec()), &words).damage(|input| {
            let Ok(Value::Object(wanted)) = serde_json::from_slice(input) else { return false };
            let Ok(settings) = changed(BucketSettings::default_for("b"), "b", &wanted, &layout, region)
            else {
                return false;
            };
            let shown = json!(describe(&layout, region, "b", &settings));
            let again =
                changed(BucketSettings::default_for("b"), "b", shown.as_object().unwrap(), &layout, region);
            assert_eq!(again.unwrap(), settings);
            true
        });
    }
}
