//! Restores the settings of buckets, before any key. They replace the defaults, including those that SELECT stores, but never settings that
//! an administrator has made in this cluster.

use super::keys::unless_refused;
use super::selection::Selection;
use crate::manifest::Manifest;
use gramme_api::regions::{Link, Region};
use gramme_api::settings::Buckets;
use gramme_api::status::Status;
use gramme_api::strict::{StrictBuckets, StrictState};
use gramme_cli::api::parse;
use gramme_cli::conversion::follow_conversion;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Kind, Listing};
use gramme_core::bucket::{BUCKETS_OF_DATABASES, BucketSettings, Mode};
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What has happened to the saved settings, or would happen in a dry run.
#[derive(Debug, Default)]
pub(super) struct RestoredSettings {
    /// The buckets that have got settings.
    pub(super) restored: Vec<String>,
    pub(super) skipped: Vec<SkippedSetting>,
    /// The buckets whose settings the cluster has refused. Their keys are not restored.
    pub(super) refused: Vec<RefusedBucket>,
    /// The buckets that are strict now.
    pub(super) strict: BTreeSet<String>,
}

/// A saved setting that differs from the bucket's present one.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct SkippedSetting {
    pub(super) bucket: String,
    pub(super) setting: String,
    pub(super) saved: Json,
    pub(super) current: Json,
}

#[derive(Debug, Serialize)]
pub(super) struct RefusedBucket {
    pub(super) bucket: String,
    pub(super) reason: String,
}

impl RestoredSettings {
    pub(super) fn is_refused(&self, bucket: &str) -> bool {
        self.refused.iter().any(|refused| refused.bucket == bucket)
    }

    /// The buckets that were strict, and now have their keys without being so.
    pub(super) fn no_longer_strict(&self) -> impl Iterator<Item = &str> {
        let dropped = self
            .skipped
            .iter()
            .filter(|skipped| skipped.setting == "consistency" && skipped.saved == "strict");
        dropped.map(|skipped| &*skipped.bucket).filter(|bucket| !self.is_refused(bucket))
    }
}

/// The present modes of the buckets that have settings.
pub(super) struct Modes(BTreeMap<String, Mode>);

impl Modes {
    pub(super) async fn read(client: &Client) -> Result<Modes, Failure> {
        let Buckets::<Json> { buckets, .. } = parse(&client.buckets().await?)?;
        let mode =
            |settings: &Json| Some((name_of(settings).to_owned(), Mode::parse(settings["mode"].as_str()?)?));
        Ok(Modes(buckets.iter().filter_map(mode).collect()))
    }

    pub(super) fn of(&self, bucket: &str) -> Mode {
        self.0.get(bucket).copied().unwrap_or_else(|| BucketSettings::default_for(bucket).mode)
    }
}

pub(super) struct Restorer<'r> {
    pub(super) client: &'r Client,
    pub(super) status: &'r Status,
    /// Whether the backup is from another cluster.
    pub(super) is_foreign: bool,
    pub(super) is_dry_run: bool,
    pub(super) is_quiet: bool,
}

impl Restorer<'_> {
    /// Returns once the buckets that are becoming strict serve clients.
    pub(super) async fn restore(
        &self,
        backup: &Manifest,
        selection: &Selection,
    ) -> Result<RestoredSettings, Failure> {
        let present: Buckets<Json> = parse(&self.client.buckets().await?)?;
        let mut result = RestoredSettings {
            strict: present.buckets.iter().filter_map(strict_name).collect(),
            ..Default::default()
        };
        let saved = &self.selected(backup, selection, &present).await?;
        for saved in saved {
            let name = name_of(saved);
            let mut current = present.buckets.iter().find(|current| name_of(current) == name).cloned();
            let wanted = fitted(saved, self.status);
            let may_yield =
                |current: &Json| is_automatic(&present, current) && !differences(&wanted, current).is_empty();
            // It would evict keys that the other cluster has never had.
            let is_foreign_cache = self.is_foreign && wanted["evict"].is_string();
            if current.as_ref().is_none_or(may_yield) && !(is_foreign_cache && self.has_keys(name).await?) {
                match self.apply(&wanted).await {
                    Ok(applied) => {
                        result.strict.extend(strict_name(&applied));
                        result.restored.push(name.to_owned());
                        current = Some(applied);
                    }
                    Err(failure) => result.refused.push(RefusedBucket {
                        bucket: name.to_owned(),
                        reason: failure.message().to_owned(),
                    }),
                }
            }
            result.skipped.extend(differences(saved, &current.unwrap_or_else(|| defaults(name, false))));
        }
        if !self.is_dry_run && !result.strict.is_empty() {
            self.follow_earlier_conversions(saved).await?;
        }
        Ok(result)
    }

    /// Returns the saved settings of the selected buckets, under the names that they get. `--into` gives them only to a new bucket.
    async fn selected(
        &self,
        backup: &Manifest,
        selection: &Selection,
        present: &Buckets<Json>,
    ) -> Result<Vec<Json>, Failure> {
        let mut saved = backup.buckets.clone();
        saved.retain(|saved| !name_of(saved).is_empty() && selection.has_bucket(name_of(saved)));
        let Some((into, source)) = selection.into.as_ref().zip(selection.buckets.first()) else {
            return Ok(saved);
        };
        // Clients use database 0 without a SELECT, which would give it settings.
        let has_settings =
            into == BUCKETS_OF_DATABASES[0] || present.buckets.iter().any(|current| name_of(current) == into);
        if has_settings || self.has_keys(into).await? {
            return Ok(Vec::new());
        }
        // The defaults depend on the bucket's name.
        let mut settings = saved.pop().unwrap_or_else(|| defaults(source, false));
        settings["bucket"] = into.clone().into();
        if BUCKETS_OF_DATABASES.contains(&into.as_str()) {
            settings["mode"] = Mode::Lww.as_str().into();
        }
        Ok(vec![settings])
    }

    async fn has_keys(&self, bucket: &str) -> Result<bool, Failure> {
        Ok(self.client.list(bucket, Listing::default())?.next().await.or_else(unless_refused)?.is_some())
    }

    /// Returns the bucket's new settings.
    async fn apply(&self, wanted: &Json) -> Result<Json, Failure> {
        if self.is_dry_run {
            return Ok(wanted.clone());
        }
        let mut attempt = 1;
        let applied = loop {
            match self.client.restore_bucket(name_of(wanted), wanted).await {
                // A cluster that has just started declines a conversion until its members have found each other.
                Err(error)
                    if attempt < ATTEMPTS_MAX
                        && (error.kind() != Kind::Refused || error.status() == Some(DECLINED)) => {}
                result => break result?,
            }
            tokio::time::sleep(PAUSE).await;
            attempt += 1;
        };
        if let Some(name) = strict_name(wanted) {
            follow_conversion(self.client, &name, self.is_quiet).await?;
        }
        Ok(applied)
    }

    /// Waits for the conversions that an interrupted restore has left running.
    async fn follow_earlier_conversions(&self, saved: &[Json]) -> Result<(), Failure> {
        let StrictBuckets { buckets } = parse(&self.client.strict_buckets().await?)?;
        for bucket in
            buckets.iter().filter(|bucket| saved.iter().any(|saved| name_of(saved) == bucket.bucket))
        {
            if matches!(bucket.state, StrictState::Waiting | StrictState::Copying) {
                follow_conversion(self.client, &bucket.bucket, self.is_quiet).await?;
            }
        }
        Ok(())
    }
}

pub(super) fn name_of(settings: &Json) -> &str {
    settings["bucket"].as_str().unwrap_or_default()
}

/// Returns the name of a bucket, if it is strict.
pub(super) fn strict_name(settings: &Json) -> Option<String> {
    (settings["consistency"] == "strict").then(|| name_of(settings).to_owned())
}

/// Whether no administrator has made a listed bucket's settings.
fn is_automatic(present: &Buckets<Json>, current: &Json) -> bool {
    !present.configured.iter().any(|configured| configured == name_of(current))
}

/// Returns the saved settings without what this cluster cannot have: a quorum above its N, and an unknown region.
fn fitted(saved: &Json, status: &Status) -> Json {
    let mut fitted = saved.clone();
    for quorum in ["r", "w"] {
        if saved[quorum].as_u64().is_some_and(|count| count > status.layout.n) {
            fitted[quorum] = json!("all");
        }
    }
    if let Some(name) = saved["commands_in"].as_str() {
        let is_named = |region: &Region| region.name == name && region.link != Link::Asking;
        if status.region != name && !status.regions.iter().any(is_named) {
            fitted["commands_in"] = Json::Null;
        }
    }
    fitted
}

/// Returns the saved settings that differ from the current ones.
fn differences(saved: &Json, current: &Json) -> Vec<SkippedSetting> {
    let names = [saved, current].into_iter().filter_map(Json::as_object).flat_map(|settings| settings.keys());
    let setting = |name: &String| {
        let [saved_value, current] =
            [saved, current].map(|settings| settings.get(name).cloned().unwrap_or_else(|| omitted(name)));
        SkippedSetting {
            bucket: name_of(saved).to_owned(),
            setting: name.clone(),
            saved: saved_value,
            current,
        }
    };
    BTreeSet::from_iter(names)
        .into_iter()
        .map(setting)
        .filter(|setting| setting.saved != setting.current)
        .collect()
}

/// The value of a setting that the API leaves out.
fn omitted(setting: &str) -> Json {
    match setting {
        "consistency" => json!("safe"),
        "evict" | "audit" => json!("none"),
        "feed" | "regions" | "bytes_max" | "keys_max" => json!(0),
        "shares" => json!(1),
        _ => Json::Null,
    }
}

/// The settings of a bucket that has none, or those that SELECT gives it.
fn defaults(bucket: &str, is_selected: bool) -> Json {
    let settings = BucketSettings::default_for(bucket);
    json!({
        "bucket": bucket,
        "r": settings.r.to_string(),
        "w": settings.w.to_string(),
        "mode": if is_selected { "lww" } else { settings.mode.as_str() },
        "require_context": settings.require_context,
        "buffered": settings.buffered,
        "ttl": settings.ttl_ms / 1000,
        "value_bytes_max": settings.value_bytes_max,
        "siblings_max": settings.siblings_max,
    })
}

const ATTEMPTS_MAX: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
/// The HTTP status of an operation that the cluster's state does not allow.
const DECLINED: u16 = 409;

#[cfg(test)]
mod tests {
    use super::*;

    fn with(mut settings: Json, name: &str, value: Json) -> Json {
        settings[name] = value;
        settings
    }

    #[test]
    fn only_settings_that_nobody_has_chosen_yield() {
        let selected = defaults("redis-db-1", true);
        let listed = |configured: &[&str]| Buckets::<Json> {
            configured: configured.iter().map(ToString::to_string).collect(),
            ..Buckets::default()
        };
        assert!(is_automatic(&listed(&[]), &selected));
        assert!(!is_automatic(&listed(&["redis-db-1"]), &selected), "somebody has set it back");
    }

    #[test]
    fn what_does_not_fit_a_smaller_cluster_is_adapted_and_named() {
        let saved = with(with(defaults("default", true), "w", json!(4)), "commands_in", json!("us"));
        let mut status = Status::default();
        status.layout.n = 3;
        let skipped = differences(&saved, &fitted(&saved, &status));
        let skipped = skipped.iter().map(|skipped| (&*skipped.setting, skipped.current.to_string()));
        assert!(skipped.eq([("commands_in", "null".to_owned()), ("w", "\"all\"".to_owned())]));
    }
}
