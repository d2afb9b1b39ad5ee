//! Checks that a user has the permissions for a command. Restrictions bind administrators too.

use super::scope::Scope;
use crate::doors::resp::dispatch::handlers::{Handler, handler};
use crate::doors::resp::session::subscribe::subject_of;
use crate::doors::resp::tracking::INVALIDATIONS;
use crate::doors::resp::{glob, word};
use crate::keys::databases;
use crate::peers::sentinel_events;
use crate::service::Service;
use crate::users::Principal;
use crate::users::refusals::RefusalReason;
use bytes::Bytes;
use gramme_commands::table::{self, Entry, Needs};
use gramme_commands::{script, sort_prefixes};
use gramme_core::gossip::user::Dangerous;
use gramme_core::gossip::user::Right::{self, Admin, Read, Write};
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
use std::net::SocketAddr;

/// Returns the error for a command that the client may not run.
pub(crate) fn check(
    service: &Service,
    who: &Principal,
    scope: Scope,
    entry: &Entry,
    args: &[Bytes],
    address: SocketAddr,
) -> Result<(), Reply> {
    let obstacle = match restriction(who, entry, args) {
        Some(obstacle) => obstacle,
        None if who.is_admin() => return Ok(()),
        None => match missing_permission(service, who, scope, entry, args) {
            Some(missing) => format!("lacks the permission {missing}"),
            None => return Ok(()),
        },
    };
    service.refusals.log(RefusalReason::Forbidden, who.name(), address, entry.name);
    let name = who.name();
    Err(Reply::Error(format!(
        "NOPERM this user has no permissions to run the '{}' command here: {name} {obstacle}",
        entry.name
    )))
}

/// Returns why the client may not run a command with any arguments, as words that follow its name.
fn restriction(who: &Principal, entry: &Entry, args: &[Bytes]) -> Option<String> {
    let entry = if entry.name == "gramme.explain" { table::find(args.get(1)?)? } else { entry };
    if let Some(obstacle) = who.script_obstacle().filter(|_| entry.is_in_category("scripting")) {
        return Some(obstacle.to_owned());
    }
    let denied = Some(who.denied()).filter(|denied| !denied.is_empty())?;
    let command = Dangerous::parse(entry.name).filter(|command| denied.has(*command))?;
    Some(format!("has the restriction {}", command.restriction()))
}

/// Returns the permission that the client lacks, in the syntax of `gramme user grant`.
fn missing_permission(
    service: &Service,
    who: &Principal,
    scope: Scope,
    entry: &Entry,
    args: &[Bytes],
) -> Option<String> {
    let check_prefix = |right: Right, bucket: &str, prefix: &[u8]| {
        (!who.may_with(right, bucket, prefix)).then(|| format!("{}:{bucket}", right.as_str()))
    };
    let check_global = |right: Right| (!who.may(right)).then(|| right.as_str().to_owned());
    let check_keys = |permissions: &[Right]| {
        if let Some(Handler::Gramme(parse)) = handler(entry) {
            // If the arguments are invalid, let the command report its own error.
            let command = parse(args, scope.bucket(), service).ok()?;
            let key = command.key();
            return permissions.iter().find_map(|right| check_prefix(*right, key.bucket(), key.key()));
        }
        let each =
            |key: &Bytes| permissions.iter().find_map(|right| check_prefix(*right, scope.bucket(), key));
        entry.keys_among(args).find_map(each)
    };
    match entry.needs {
        Needs::Nothing => None,
        Needs::Keys(permissions) => check_keys(permissions),
        Needs::Database(right) => check_prefix(right, scope.bucket(), b""),
        Needs::All(_) if entry.name == "config" && matches!(&*word(&args[1]), "set" | "resetstat") => {
            check_global(Admin)
        }
        Needs::All(right) => check_global(right),
        Needs::Arguments => match entry.name {
            "set"
                if args[3..]
                    .iter()
                    .any(|option| matches!(&*word(option), "get" | "ifeq" | "ifne" | "ifdeq" | "ifdne")) =>
            {
                check_keys(&[Read, Write])
            }
            "set" => check_keys(&[Write]),
            "keys" => check_prefix(Read, scope.bucket(), glob::prefix(&args[1])),
            "scan" => check_prefix(Read, scope.bucket(), &prefix_in(&args[2..], <[u8]>::to_vec)),
            "gramme.conflicts" => {
                let named = option(&args[2..], "bucket").map(|name| String::from_utf8_lossy(name));
                let bucket = named.as_deref().unwrap_or(scope.bucket());
                check_prefix(Read, bucket, &prefix_in(&args[2..], glob::escape_simple))
            }
            "gramme.explain" => {
                let explained = args.get(1).and_then(|name| table::find(name))?;
                let fits = explained.accepts_arity(args.len() - 1) && explained.name != entry.name;
                fits.then(|| missing_permission(service, who, scope, explained, &args[1..])).flatten()
            }
            "select" => {
                let number = word(&args[1]).parse::<usize>().ok();
                let bucket = databases::BUCKETS.get(number.filter(|&number| number > 0)?)?;
                (!who.has_access_to(bucket)).then(|| format!("{}:{bucket}", Read.as_str()))
            }
            "eval" | "evalsha" | "eval_ro" | "evalsha_ro" => {
                // If the arguments are invalid, let the command report its own error.
                let keys = script::keys_among(args).unwrap_or_default();
                let permissions = if entry.writes() { &[Read, Write][..] } else { &[Read] };
                keys.iter().find_map(|key| {
                    permissions.iter().find_map(|right| check_prefix(*right, scope.bucket(), key))
                })
            }
            "sort" | "sort_ro" => {
                let mut keys = entry.keys_among(args);
                let source = keys.next().and_then(|key| check_prefix(Read, scope.bucket(), key));
                let stored = || keys.find_map(|key| check_prefix(Write, scope.bucket(), key));
                let others =
                    || sort_prefixes(args).iter().find_map(|key| check_prefix(Read, scope.bucket(), key));
                source.or_else(stored).or_else(others)
            }
            "georadius" | "georadiusbymember" => {
                let mut rights =
                    std::iter::once(Read).chain(std::iter::repeat(Write)).zip(entry.keys_among(args));
                rights.find_map(|(right, key)| check_prefix(right, scope.bucket(), key))
            }
            "publish" | "spublish" => check_prefix(Write, CHANNELS, &args[1]),
            "subscribe" | "psubscribe" | "ssubscribe" => {
                let subject = subject_of(entry.name);
                let is_closed = args[1..].iter().any(|name| !may_subscribe(who, subject, name));
                is_closed.then(|| format!("{}:{CHANNELS}", Read.as_str()))
            }
            "pubsub" if matches!(&*word(&args[1]), "numsub" | "shardnumsub" | "help") => {
                args[2..].iter().find_map(|channel| check_prefix(Read, CHANNELS, channel))
            }
            "pubsub" => {
                check_prefix(Read, CHANNELS, args.get(2).map_or(b"", |pattern| glob::prefix(pattern)))
            }
            "cluster" if word(&args[1]) == "countkeysinslot" => check_prefix(Read, scope.bucket(), b""),
            "cluster" | "script" => None,
            "acl" if matches!(&*word(&args[1]), "whoami" | "cat" | "genpass" | "help") => None,
            "client" if !matches!(&*word(&args[1]), "list" | "kill" | "unblock") => None,
            _ => check_global(Admin),
        },
    }
}

/// Returns whether a client may subscribe to a channel, or to all that match a pattern. Sentinel events and invalidations are open to
/// every user.
pub(crate) fn may_subscribe(who: &Principal, subject: Subject, name: &[u8]) -> bool {
    let prefix = if subject == Subject::Pattern { glob::prefix(name) } else { name };
    sentinel_events::is_public(subject, name)
        || subject == Subject::Channel && name == INVALIDATIONS
        || who.may_with(Read, CHANNELS, prefix)
}

/// The pseudo-bucket under which channel permissions are granted. It holds no keys.
pub(crate) const CHANNELS: &str = "redis-channels";

/// Returns the prefix shared by all keys that the MATCH option accepts. `to_pattern` converts the option's value into a pattern.
fn prefix_in(options: &[Bytes], to_pattern: fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
    let pattern = option(options, "match").map(|pattern| to_pattern(pattern)).unwrap_or_default();
    glob::prefix(&pattern).to_vec()
}

/// Returns an option's value. If it is repeated, the last one wins, as in the commands themselves.
fn option<'a>(options: &'a [Bytes], name: &str) -> Option<&'a Bytes> {
    options.as_chunks().0.iter().rfind(|[option, _]| word(option) == name).map(|[_, value]| value)
}
