//! Tries every route without a token, with a wrong one, and as a user who lacks only the required permission. The routes come from the
//! router's own table, so a new route without a permission check fails here.

use super::routes::{Needs, ROUTES, Route};
use crate::doors::tests::{ADMIN, http, node, without};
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
        // The console checks each command.
        let changes_nothing =
            route.method.is_safe() || ["/v1/cluster/snapshot", "/v1/redis"].contains(&route.path);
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

#[test]
fn the_console_runs_commands_within_the_users_permissions_and_never_waits() {
    let node = node();
    let run = |token: &str, commands: &str| {
        let (status, response) = http(node.addresses.http, "POST", "/v1/redis", Some(token), commands);
        assert_eq!(status, 200, "{response}");
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    };
    assert_eq!(
        run(ADMIN, "MULTI\nRPUSH jobs 'a b' c\nEXEC\nLPOP jobs"),
        "+OK\r\n+QUEUED\r\n*1\r\n:2\r\n$3\r\na b\r\n"
    );
    assert_eq!(run(&node.tokens["no-writer"], "LLEN jobs"), ":1\r\n");
    for (user, command) in
        [("no-writer", "DEL jobs"), ("archivist", "LLEN jobs"), ("no-administrator", "SLOWLOG GET")]
    {
        assert!(run(&node.tokens[user], command).starts_with("-NOPERM"), "{command}");
    }
    assert!(run(ADMIN, "BLPOP nothing 0\nDEL jobs").contains("does not wait"));
    for (query, commands) in
        [("", "DEL jobs\nMULTI"), ("", "DEL jobs\nSELECT 1"), ("?database=16", "DEL jobs")]
    {
        assert_eq!(
            http(node.addresses.http, "POST", &format!("/v1/redis{query}"), Some(ADMIN), commands).0,
            400
        );
    }
    let (_, moved) =
        http(node.addresses.http, "POST", "/v1/redis?database=1", Some(ADMIN), "DEL jobs\nSELECT 2");
    assert!(moved.contains("gramme-database: 2\r\n") && moved.ends_with(":0\r\n+OK\r\n"), "{moved}");
    assert_eq!(run(ADMIN, "BLPOP jobs 0\nLLEN jobs"), "*2\r\n$4\r\njobs\r\n$1\r\nc\r\n:0\r\n");
    assert_eq!(run(ADMIN, "LLEN jobs"), ":0\r\n");
}
