//! The HTTP door's routes: for each path and method, the required permission, whether it is audited, and the handler. The door checks the
//! permission before the handler runs.

use super::admin::{
    activity, bootstrap, buckets, changes, cluster, overview, plan, records, redis, repair, restore, ring,
    snapshot, transfers, ui, upgrade, users, writes,
};
use super::data::{elements, feed, fields, kv, list};
use super::{RouterState, input};
use axum::http::{Method, Uri};
use axum::routing::{MethodRouter, delete, get, patch, post, put};
use gramme_core::gossip::user::Right;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// One method of one path.
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) needs: Needs,
    /// What the audit log records of a request, or `None` if the request does not change the cluster, buckets or users.
    pub(super) audit: Option<Audit>,
    pub(super) handler: fn() -> MethodRouter<RouterState>,
}

/// The permission that a route requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// None, not even a token. For health checks and the dashboard's files, which contain no cluster data.
    Nothing,
    User,
    All(Right),
    /// Like `All`, but `backup` suffices too, since a backup holds what the route returns.
    OrBackup(Right),
    /// This permission on the key, bucket or key prefix that the URI names.
    Keys(Right),
    /// Like `Keys`, but also needs `read`, since the response reveals the value.
    ReadAnd(Right),
    /// Any permission on any keys of the bucket that the URI names. If the user has none, the error suggests granting the given one.
    InBucket(Right),
}

/// What the audit log records of an admin command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audit {
    Path,
    /// The path, and also the body, which is a small JSON object.
    Body,
}

/// Returns a request's route, or `None` if the path or method is unknown. axum picks the handler by the same rules.
pub(super) fn find(method: &Method, uri: &Uri) -> Option<&'static Route> {
    let matches =
        |route: &&Route| route.method == method || route.method == Method::GET && method == Method::HEAD;
    at(uri.path()).iter().copied().find(matches)
}

pub(super) fn at(path: &str) -> &'static [&'static Route] {
    static PATHS: LazyLock<matchit::Router<Vec<&'static Route>>> = LazyLock::new(|| {
        let mut by_path: BTreeMap<&str, Vec<&Route>> = BTreeMap::new();
        ROUTES.iter().for_each(|route| by_path.entry(route.path).or_default().push(route));
        let mut paths = matchit::Router::new();
        for (path, routes) in by_path {
            paths.insert(path, routes).expect("axum takes the same paths");
        }
        paths
    });
    PATHS.at(path).map_or(&[], |found| found.value)
}

use Needs::{All, InBucket, Keys, Nothing, OrBackup, ReadAnd, User};
use Right::{Admin, Metrics, Read, Write};

#[rustfmt::skip]
pub(super) static ROUTES: &[Route] = &[
    row(Method::GET, "/", Nothing, None, || get(ui::from_root)),
    row(Method::GET, "/livez", Nothing, None, || get(cluster::livez)),
    row(Method::GET, "/readyz", Nothing, None, || get(cluster::readyz)),
    row(Method::GET, "/ui", Nothing, None, || get(ui::page)),
    row(Method::GET, "/ui/", Nothing, None, || get(ui::to_page)),
    row(Method::GET, "/ui/{file}", Nothing, None, || get(ui::file)),

    row(Method::GET, "/v1/kv/{bucket}", Keys(Read), None, || get(list::list)),
    row(Method::PUT, "/v1/kv/{bucket}", Keys(Write), None, || put(kv::put)),
    row(Method::DELETE, "/v1/kv/{bucket}", Keys(Write), None, || delete(kv::delete)),
    row(Method::POST, "/v1/kv/{bucket}", ReadAnd(Write), None, || post(kv::post)),
    row(Method::PATCH, "/v1/kv/{bucket}", Keys(Write), None, || patch(fields::patch)),
    row(Method::GET, "/v1/kv/{bucket}/", Keys(Read), None, || get(kv::get)),
    row(Method::PUT, "/v1/kv/{bucket}/", Keys(Write), None, || put(kv::put)),
    row(Method::DELETE, "/v1/kv/{bucket}/", Keys(Write), None, || delete(kv::delete)),
    row(Method::POST, "/v1/kv/{bucket}/", ReadAnd(Write), None, || post(kv::post)),
    row(Method::PATCH, "/v1/kv/{bucket}/", Keys(Write), None, || patch(fields::patch)),
    row(Method::GET, "/v1/kv/{bucket}/{*key}", Keys(Read), None, || get(kv::get)),
    row(Method::PUT, "/v1/kv/{bucket}/{*key}", Keys(Write), None, || put(kv::put)),
    row(Method::DELETE, "/v1/kv/{bucket}/{*key}", Keys(Write), None, || delete(kv::delete)),
    row(Method::POST, "/v1/kv/{bucket}/{*key}", ReadAnd(Write), None, || post(kv::post)),
    row(Method::PATCH, "/v1/kv/{bucket}/{*key}", Keys(Write), None, || patch(fields::patch)),
    row(Method::GET, "/v1/elements/{bucket}", Keys(Read), None, || get(elements::get)),
    row(Method::POST, "/v1/elements/{bucket}", ReadAnd(Write), None, || post(elements::post)),
    row(Method::GET, "/v1/elements/{bucket}/{*key}", Keys(Read), None, || get(elements::get)),
    row(Method::POST, "/v1/elements/{bucket}/{*key}", ReadAnd(Write), None, || post(elements::post)),
    row(Method::POST, "/v1/feed/{bucket}", Keys(Read), None, || post(feed::post)),
    row(Method::GET, "/v1/ring/{bucket}", Keys(Read), None, || get(cluster::ring)),
    row(Method::GET, "/v1/ring/{bucket}/{*key}", Keys(Read), None, || get(cluster::ring)),

    row(Method::GET, "/v1/kv", All(Read), None, || get(buckets::names)),
    row(Method::GET, "/v1/sizes", User, None, || get(overview::sizes::for_cluster)),
    row(Method::GET, "/v1/buckets", OrBackup(Read), None, || get(buckets::all)),
    row(Method::GET, "/v1/buckets/{bucket}", InBucket(Read), None, || get(buckets::get)),
    row(Method::PUT, "/v1/buckets/{bucket}", All(Admin), Some(Audit::Body), || put(buckets::put)),
    row(Method::POST, "/v1/buckets/{bucket}/remove", All(Admin), Some(Audit::Path), || post(buckets::remove)),
    row(Method::POST, "/v1/buckets/{bucket}/remove-hidden", All(Admin), Some(Audit::Path), || post(buckets::strict::remove_hidden)),
    row(Method::POST, "/v1/buckets/{bucket}/recover", All(Admin), Some(Audit::Path), || post(buckets::strict::recover)),

    row(Method::GET, "/metrics", All(Metrics), None, || get(cluster::metrics)),
    row(Method::GET, "/v1/cluster/status", User, None, || get(cluster::status)),
    row(Method::GET, "/v1/cluster/ring", User, None, || get(ring::ring)),
    row(Method::GET, "/v1/cluster/overview", All(Metrics), None, || get(overview::overview)),
    row(Method::GET, "/v1/cluster/overview/latency", All(Metrics), None, || get(overview::latency::for_cluster)),
    row(Method::GET, "/v1/cluster/latency", All(Metrics), None, || get(overview::latency::for_node)),
    row(Method::GET, "/v1/cluster/sizes", All(Metrics), None, || get(overview::sizes::for_node)),
    row(Method::GET, "/v1/cluster/layout", All(Metrics), None, || get(changes::layout)),
    row(Method::GET, "/v1/cluster/history", All(Metrics), None, || get(changes::history)),
    row(Method::GET, "/v1/cluster/plan", All(Metrics), None, || get(plan::plan)),
    row(Method::GET, "/v1/cluster/transfers", All(Metrics), None, || get(transfers::get)),
    row(Method::GET, "/v1/cluster/load", All(Metrics), None, || get(cluster::load)),
    row(Method::GET, "/v1/cluster/repair", All(Metrics), None, || get(repair::status)),
    row(Method::GET, "/v1/cluster/upgrade", All(Metrics), None, || get(upgrade::get)),
    row(Method::GET, "/v1/cluster/strict", All(Metrics), None, || get(buckets::strict::all)),
    row(Method::GET, "/v1/cluster/top", All(Metrics), None, || get(activity::top)),
    row(Method::GET, "/v1/cluster/slow", All(Admin), None, || get(activity::slow)),
    row(Method::GET, "/v1/cluster/deletes", All(Admin), None, || get(activity::deletes)),
    row(Method::GET, "/v1/cluster/monitor", All(Admin), Some(Audit::Path), || get(activity::monitor::get)),
    row(Method::GET, "/v1/cluster/settings", All(Metrics), None, || get(activity::settings)),

    row(Method::PUT, "/v1/cluster/settings", All(Admin), Some(Audit::Body), || put(activity::change_settings)),
    row(Method::POST, "/v1/cluster/staged", All(Admin), Some(Audit::Body), || post(changes::stage)),
    row(Method::DELETE, "/v1/cluster/staged", All(Admin), Some(Audit::Path), || delete(changes::unstage)),
    row(Method::POST, "/v1/cluster/commit", All(Admin), Some(Audit::Body), || post(changes::commit)),
    row(Method::POST, "/v1/cluster/abort", All(Admin), Some(Audit::Path), || post(changes::abort)),
    row(Method::POST, "/v1/cluster/bootstrap", All(Admin), Some(Audit::Path), || post(bootstrap::post)),
    row(Method::POST, "/v1/cluster/upgrade", All(Admin), Some(Audit::Path), || post(upgrade::post)),
    row(Method::POST, "/v1/cluster/transfers", All(Admin), Some(Audit::Body), || post(transfers::post)),
    row(Method::POST, "/v1/cluster/repair/now", All(Admin), Some(Audit::Path), || post(repair::now)),
    row(Method::POST, "/v1/cluster/repair/verify", All(Admin), Some(Audit::Path), || post(repair::verify)),
    row(Method::POST, "/v1/cluster/snapshot", OrBackup(Admin), None, || post(snapshot::take)),
    row(Method::DELETE, "/v1/cluster/snapshot", OrBackup(Admin), None, || delete(snapshot::close)),
    row(Method::GET, "/v1/cluster/records", OrBackup(Admin), None, || get(records::get)),
    row(Method::POST, "/v1/cluster/records", All(Admin), Some(Audit::Path), || post(restore::post)),
    row(Method::GET, "/v1/cluster/writes", OrBackup(Admin), None, || get(writes::get)),
    row(Method::POST, "/v1/cluster/writes", All(Admin), Some(Audit::Path), || post(writes::post)),

    row(Method::POST, "/v1/redis", User, None, || post(redis::run)),
    row(Method::GET, "/v1/redis/slow", All(Admin), None, || get(redis::slowest)),

    row(Method::GET, "/v1/whoami", User, None, || get(users::whoami)),
    row(Method::GET, "/v1/users", OrBackup(Admin), None, || get(users::all)),
    row(Method::POST, "/v1/users", All(Admin), Some(Audit::Path), || post(users::restore::post)),
    row(Method::GET, "/v1/users/{user}", All(Admin), None, || get(users::get)),
    row(Method::POST, "/v1/users/{user}", All(Admin), Some(Audit::Body), || post(users::post)),
    row(Method::PUT, "/v1/users/{user}", All(Admin), Some(Audit::Body), || put(users::replace::put)),
    row(Method::POST, "/v1/users/{user}/remove", All(Admin), Some(Audit::Path), || post(users::remove)),
];

const fn row(
    method: Method,
    path: &'static str,
    needs: Needs,
    audit: Option<Audit>,
    handler: fn() -> MethodRouter<RouterState>,
) -> Route {
    Route { method, path, needs, audit, handler }
}

/// Returns the bucket and the key prefix that a URI refers to.
pub(super) fn keys_in(uri: &Uri) -> Result<(String, Vec<u8>), super::Problem> {
    let path = uri.path();
    if let Some(rest) = path.strip_prefix(super::data::kv::PREFIX)
        && !rest.contains('/')
        && !input::names_key(uri)
    {
        let bucket = input::bucket_of(uri, super::data::kv::PREFIX)?;
        let params = input::query(uri, &list::PARAMETERS)?;
        let prefix = params.into_iter().find_map(|(name, value)| (name == "prefix").then_some(value));
        return Ok((bucket, prefix.unwrap_or_default()));
    }
    if let Some(prefix) = [buckets::PREFIX, feed::PREFIX].into_iter().find(|prefix| path.starts_with(prefix))
    {
        return Ok((input::bucket_of(uri, prefix)?, Vec::new()));
    }
    let (prefix, parameters): (&str, &[&str]) = match path {
        _ if path.starts_with(cluster::RING) => (cluster::RING, &[]),
        _ if path.starts_with(elements::PREFIX) => (elements::PREFIX, &elements::PARAMETERS),
        _ => (kv::PREFIX, &kv::POST_PARAMETERS),
    };
    let (key, _) = input::key_and_params(uri, prefix, parameters)?;
    Ok((key.bucket().to_owned(), key.key().to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::collections::BTreeSet;

    #[test]
    fn openapi_describes_every_route_and_whether_it_needs_a_token() {
        let openapi: Value =
            serde_json::from_str(include_str!("../../../../gramme-api/openapi.json")).unwrap();
        let mut described = BTreeSet::new();
        for (path, operations) in openapi["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                described.insert((path.clone(), method.to_uppercase(), operation.get("security").is_some()));
            }
        }
        // The routes with a trailing slash only redirect, or refuse an empty key.
        let routes = ROUTES.iter().filter(|route| route.path == "/" || !route.path.ends_with('/'));
        let served: BTreeSet<_> = routes
            .map(|route| (route.path.replace('*', ""), route.method.to_string(), route.needs == Nothing))
            .collect();
        assert_eq!(served.symmetric_difference(&described).next(), None);
    }
}
