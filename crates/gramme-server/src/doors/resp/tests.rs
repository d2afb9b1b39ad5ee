//! Tries every command without a password, with a wrong one, and as a user who lacks only the required permission. The commands come from
//! the door's own table, so a new command without a permission check fails here.

use crate::doors::tests::{ADMIN, http, node, redis, without};
use gramme_commands::table::{self, Entry, Needs};
use gramme_core::gossip::user::Right;

/// Commands whose permission depends on their arguments, each with a user who may not run it.
const BY_ARGUMENTS: [(&str, &str); 42] = [
    ("config resetstat", "no-administrator"),
    ("georadius k 0 0 1 m", "no-reader"),
    ("georadius k 0 0 1 m store v", "no-writer"),
    ("georadiusbymember k a 1 m storedist v", "no-writer"),
    ("acl list", "no-administrator"),
    ("acl setuser no-reader allkeys +@all", "no-administrator"),
    ("client list", "no-administrator"),
    ("client kill type normal", "no-administrator"),
    ("client unblock 1", "no-administrator"),
    ("config set notify-keyspace-events KEA", "no-administrator"),
    ("config get *", "shopkeeper"),
    ("set k v", "no-writer"),
    ("set k v ifeq guess", "no-reader"),
    ("set k v ex 9 get", "no-reader"),
    ("scan 0", "no-reader"),
    ("scan 0 match a*", "no-reader"),
    ("keys *", "no-reader"),
    ("gramme.conflicts 0", "no-reader"),
    ("gramme.conflicts 0 bucket b", "shopkeeper"),
    ("gramme.explain get k", "no-reader"),
    ("gramme.explain set k v", "no-writer"),
    ("gramme.put k v bucket b", "shopkeeper"),
    ("select 3", "shopkeeper"),
    ("cluster countkeysinslot 1", "no-reader"),
    ("eval x 1 k", "no-writer"),
    ("eval x 1 k", "no-reader"),
    ("evalsha x 1 k", "no-writer"),
    ("eval_ro x 1 k", "no-reader"),
    ("evalsha_ro x 1 k", "no-reader"),
    ("script load x", "archivist"),
    ("eval x 0", "archivist"),
    ("sort k", "no-reader"),
    ("sort k store v", "no-writer"),
    ("sort k by w*", "no-reader"),
    ("sort_ro k", "no-reader"),
    ("publish news hello", "no-writer"),
    ("spublish news hello", "no-writer"),
    ("subscribe news", "no-reader"),
    ("psubscribe n*", "no-reader"),
    ("ssubscribe news", "no-reader"),
    ("pubsub channels", "no-reader"),
    ("pubsub numsub news", "shopkeeper"),
];

#[test]
fn every_command_is_closed_to_those_who_lack_its_right() {
    let node = node();
    let at = node.addresses.resp;
    let by = |user: &str, command: &str| redis(at, &[&format!("AUTH {user} {}", node.tokens[user]), command]);
    let (_, written) = http(node.addresses.http, "PUT", "/v1/kv/default/k", Some(ADMIN), "v");
    let context = written.lines().find_map(|line| line.strip_prefix("gramme-context: ")).expect("a context");
    for entry in table::all().iter().filter(|entry| !entry.needs_no_auth()) {
        let command = line(entry, context);
        for before in [&[][..], &["AUTH no-reader wrong"]] {
            let refused = redis(at, &[before, &[&command]].concat());
            assert!(refused.ends_with("NOAUTH Authentication required."), "{command}: {refused}");
        }
        let permissions: &[Right] = match &entry.needs {
            Needs::Nothing => &[],
            Needs::Keys(permissions) => permissions,
            Needs::Database(right) | Needs::All(right) => &[*right],
            Needs::Arguments => {
                let is_tried = |(tried, _): &(&str, &str)| tried.split(' ').next() == Some(entry.name);
                assert!(BY_ARGUMENTS.iter().any(is_tried), "add {command} to BY_ARGUMENTS");
                continue;
            }
        };
        for right in permissions {
            let refused = by(without(*right), &command);
            assert!(refused.starts_with("-NOPERM"), "{command} without {right:?}: {refused}");
        }
        if !permissions.is_empty() {
            assert!(by("archivist", &command).starts_with("-NOPERM"), "{command} with the permission backup");
        } else {
            let reply = by("shopkeeper", &command);
            assert!(!reply.starts_with("-NO"), "{command}: {reply}");
        }
    }
    for (command, user) in BY_ARGUMENTS {
        let refused = by(user, command);
        assert!(refused.starts_with("-NOPERM"), "{command} by {user}: {refused}");
    }
    for command in [
        "acl whoami",
        "client id",
        "cluster slots",
        "subscribe +switch-master",
        "select 0",
        "gramme.get k bucket carts",
        "gramme.conflicts 0 bucket carts",
    ] {
        let reply = by("shopkeeper", command);
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

/// Returns a command with as many arguments as it needs.
fn line(entry: &Entry, context: &str) -> String {
    match entry.name {
        "gramme.resolve" => format!("gramme.resolve k context {context} v"),
        "object" => "object encoding k".to_owned(),
        "memory" => "memory usage k".to_owned(),
        "xinfo" => "xinfo stream k".to_owned(),
        "xread" => "xread streams k 0".to_owned(),
        "xgroup" => "xgroup destroy k g".to_owned(),
        "xreadgroup" => "xreadgroup group g c streams k 0".to_owned(),
        "sintercard" | "zdiff" | "zinter" | "zintercard" | "zmpop" | "zunion" => {
            format!("{} 1 k min", entry.name)
        }
        "zdiffstore" | "zinterstore" | "zunionstore" => format!("{} k 1 k", entry.name),
        "msetex" => "msetex 1 k v".to_owned(),
        "lmpop" => "lmpop 1 k left".to_owned(),
        "blmpop" | "bzmpop" => format!("{} 1 1 k min", entry.name),
        name => {
            let args = (1..9).find(|&args| entry.accepts_arity(args)).expect("a command takes few arguments");
            name.to_owned() + &" k".repeat(args - 1)
        }
    }
}
