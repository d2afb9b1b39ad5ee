//! Tries every route without a token, with a wrong one, and as a user who lacks only the required permission. The routes come from the
//! router's own table, so a new route without a permission check fails here.

use super::routes::{Needs, ROUTES, Route};
use crate::doors::tests::{http, node, without};
use gramme_core::gossip::user::Right::{Admin, Read};

/// Returns the users who each lack just one of a route's permissions.
fn underprivileged_users(route: &Route) -> Vec<&'static str> {
    match route.needs {
        Needs::Nothing | Needs::User => Vec::new(),
        Needs::All(right) | Needs::OrBackup(right) | Needs::Keys(right) => vec![without(right)],
        Needs::ReadAnd(right) => vec![without(right), without(Read)],
        Needs::InBucket(_) => vec!["shopkeeper"],
    }
}

#[test]
fn every_route_is_closed_to_those_who_lack_its_right() {
    let node = node();
    for route in ROUTES {
        let path = route.path.replace("{bucket}", "b").replace("{*key}", "k").replace("{user}", "no-reader");
        let path = path.replace("{file}", "main.js");
        let needs_key = path.ends_with("/b/") || ["/v1/ring/b", "/v1/elements/b"].contains(&&*path);
        let path = if needs_key { path + "?key=k" } else { path };
        let status =
            |token: Option<&str>| http(node.addresses.http, route.method.as_str(), &path, token, "").0;
        let label = format!("{} {}", route.method, route.path);
        if route.needs == Needs::Nothing {
            assert_ne!(status(None), 401, "{label}");
            continue;
        }
        assert_eq!(status(None), 401, "{label}");
        for wrong in ["wrong-horse", "no-reader.wrong", "nobody.wrong"] {
            assert_eq!(status(Some(wrong)), 401, "{label}");
        }
        for user in underprivileged_users(route) {
            assert_eq!(status(Some(&node.tokens[user])), 403, "{label} by {user}");
        }
        let is_for_backups = matches!(route.needs, Needs::User | Needs::OrBackup(_));
        assert_eq!(status(Some(&node.tokens["archivist"])) != 403, is_for_backups, "{label}");
        let changes_nothing = route.method.is_safe() || route.path == "/v1/cluster/snapshot";
        assert!(!is_for_backups || changes_nothing, "{label}");
        for user in node.tokens.keys().filter(|user| {
            !["shopkeeper", "archivist"].contains(*user)
                && route.audit.is_none()
                && !underprivileged_users(route).contains(user)
        }) {
            let is_enough = !matches!(route.needs, Needs::All(Admin) | Needs::OrBackup(Admin));
            assert_eq!(status(Some(&node.tokens[user])) != 403, is_enough, "{label} by {user}");
        }
    }
}
