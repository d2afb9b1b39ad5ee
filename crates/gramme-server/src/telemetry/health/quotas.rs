//! Reports the buckets that have reached their quotas. They change neither the verdict's level nor how many nodes may fail.

use super::problems::problem;
use gramme_api::overview::{Overview, Problem};
use gramme_api::status::Quota;
use gramme_text::figures::{bytes, grouped};

/// Names the buckets in the verdict. All nodes know the same usage, so only the queried one gets the problems.
pub(super) fn add(overview: &mut Overview) {
    let full = Vec::from_iter(
        overview.local.quotas.iter().filter(|quota| quota.refuses_keys || quota.refuses_bytes),
    );
    overview.verdict.sentence += &match &full[..] {
        [] => return,
        [one] => format!("; the bucket {} is at its quota", one.bucket),
        several => format!("; {} buckets are at their quotas", several.len()),
    };
    if let Some(queried) = overview.nodes.iter_mut().find(|node| node.described.is_self) {
        queried.problems.extend(full.into_iter().map(describe));
    }
}

fn describe(quota: &Quota) -> Problem {
    let (usage, refused, setting) = match quota.refuses_bytes {
        true => (
            format!("{} of {}", bytes(quota.bytes), bytes(quota.bytes_max)),
            "writes that add data",
            "bytes_max",
        ),
        false => {
            (format!("{} of {} keys", grouped(quota.keys), grouped(quota.keys_max)), "new keys", "keys_max")
        }
    };
    let bucket = &quota.bucket;
    problem(
        format!("the bucket {bucket} is at its quota with {usage}, so all nodes refuse {refused}"),
        format!("delete data, or raise the quota: gramme bucket set {bucket} {setting}=..."),
    )
}
