//! Reports a node that has more requests than it can serve.

use super::problems::problem;
use gramme_api::overview::Problem;
use gramme_api::status::Status;
use gramme_text::figures::grouped;

pub(super) fn find(status: &Status) -> Option<Problem> {
    let overload = status.node.overload.as_ref()?;
    let bucket = overload.bucket.as_ref().map(|name| format!(", and most are for the bucket {name}"));
    let (delay, resource) = (grouped(overload.delay_ms), &overload.resource);
    let hardware =
        if resource == "disk" { "a faster disk or a larger storage.cache_mb" } else { "more cores" };
    Some(problem(
        format!(
            "it is overloaded: requests wait up to {delay} ms for its {resource}{}",
            bucket.unwrap_or_default()
        ),
        format!("send fewer requests, add nodes, or give it {hardware}"),
    ))
}
