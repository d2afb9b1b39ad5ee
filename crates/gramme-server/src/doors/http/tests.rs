//! Tries every route without a token, with a wrong one, and as a user who lacks only the required permission. The routes come from the
//! router's own table, so a new route without a permission check fails here.

use super::routes::{Needs, ROUTES, Route};
use crate::doors::tests::{http, node, without};
use gramme_core::gossip::user::Right::{Admin, Read};

/// Returns the users who each lack just one of a route's permissions.
fn lesser(route: &Route) -> Vec<&'static str> {
    match route.needs {
        Needs::Nothing | Needs::User => Vec::new(),
        Needs::All(right) | Needs::Keys(right) => vec![without(right)],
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
        let path = if path.ends_with("/b/") || path == "/v1/ring/b" { path + "?key=k" } else { path };
        let ask = |token: Option<&str>| http(node.addresses.http, route.method.as_str(), &path, token, "").0;
        let what = format!("{} {}", route.method, route.path);
        if route.needs == Needs::Nothing {
            assert_ne!(ask(None), 401, "{what}");
            continue;
        }
        assert_eq!(ask(None), 401, "{what}");
        for wrong in ["wrong-horse", "no-reader.wrong", "nobody.wrong"] {
            assert_eq!(ask(Some(wrong)), 401, "{what}");
        }
        for user in lesser(route) {
            assert_eq!(ask(Some(&node.tokens[user])), 403, "{what} by {user}");
        }
        for user in node
            .tokens
            .keys()
            .filter(|user| **user != "shopkeeper" && route.order.is_none() && !lesser(route).contains(user))
        {
            let is_enough = route.needs != Needs::All(Admin);
            assert_eq!(ask(Some(&node.tokens[user])) != 403, is_enough, "{what} by {user}");
        }
    }
}
