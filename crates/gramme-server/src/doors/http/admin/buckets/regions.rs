//! Parses and describes the bucket options `regions` and `commands_in`.

use crate::doors::http::problem::Problem;
use gramme_api::settings::Quorum;
use gramme_core::bucket::{ALL_REGIONS, BUCKETS_OF_DATABASES};
use gramme_core::limits::REGIONS_MAX;
use gramme_core::{Layout, RegionId};
use serde_json::Value;

pub(super) fn parse_count(value: &Value) -> Result<u8, Problem> {
    match value.as_u64().or_else(|| value.as_str()?.parse().ok()) {
        _ if value == "all" => Ok(ALL_REGIONS),
        Some(count) if count < REGIONS_MAX as u64 => Ok(count as u8),
        _ => {
            Err(Problem::bad_request(format!("regions is {value}: use 0 to {}, or \"all\"", REGIONS_MAX - 1)))
        }
    }
}

pub(super) fn describe_count(count: u8) -> Option<Quorum> {
    match count {
        0 => None,
        ALL_REGIONS => Some(Quorum::Named("all".to_owned())),
        count => Some(Quorum::Count(count.into())),
    }
}

pub(super) fn parse_commands_in(
    layout: &Layout,
    own_region: RegionId,
    bucket: &str,
    value: &Value,
) -> Result<Option<RegionId>, Problem> {
    if value.is_null() || value == "" {
        return Ok(None);
    }
    let refuse = |advice: String| Problem::bad_request(format!("commands_in is {value}, but {advice}"));
    if !BUCKETS_OF_DATABASES.contains(&bucket) {
        return Err(refuse(format!(
            "{bucket} is not a Redis database: use default, or redis-db-1 to redis-db-15"
        )));
    }
    let regions = layout.regions();
    if regions.is_empty() {
        return Err(refuse(
            "this cluster has no regions: link one first, or leave the option out".to_owned(),
        ));
    }
    let others = regions.current().map(|region| (region.id, region.name.as_str()));
    let known: Vec<(RegionId, &str)> =
        [(own_region, regions.name.as_str())].into_iter().chain(others).collect();
    // A region whose name consists of digits may arrive as a number.
    let name = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let names = || known.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
    let found = known.iter().find(|(_, known)| *known == name);
    found
        .map(|(id, _)| Some(*id))
        .ok_or_else(|| refuse(format!("there is no such region: use {}, or null", names())))
}

/// Returns a region's name, or its id if the layout does not have it.
pub(super) fn name_of(layout: &Layout, own_region: RegionId, region: RegionId) -> String {
    match layout.regions().get(region) {
        Some(other) => other.name.clone(),
        None if region == own_region => layout.regions().name.clone(),
        None => region.to_string(),
    }
}
