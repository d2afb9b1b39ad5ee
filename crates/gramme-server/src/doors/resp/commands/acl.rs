//! ACL: shows and changes users with Redis's syntax. [`rules`] converts between ACL rules and permissions.

mod rules;

use crate::doors::resp::dispatch::handlers::ReplyFuture;
use crate::doors::resp::session::{Session, unknown_subcommand, wrong_arity};
use crate::doors::resp::{RespShard, word};
use crate::service::user_changes;
use crate::service::user_changes::UserChangeError;
use crate::users::{DEFAULT, Principal, tokens};
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_commands::table::{self};
use gramme_core::gossip::user::{Dangerous, Grant, Right, Scope, User};
use gramme_wire::resp::Reply;

/// `ACL subcommand [argument...]`.
pub(crate) fn acl<'a>(session: &'a mut Session, shard: &'a RespShard, args: &'a [Bytes]) -> ReplyFuture<'a> {
    Box::pin(async move {
        let users = &shard.service.cluster.users;
        match (&*word(&args[1]), &args[2..]) {
            ("whoami", []) => Reply::Text(session.who().map_or(DEFAULT, |who| who.name()).to_owned()),
            ("users", []) => {
                let all = users.all();
                Reply::texts([DEFAULT].into_iter().chain(all.keys().map(|name| &**name)))
            }
            ("list", []) => {
                let all = users.all();
                let line = |name: &str, user: &User| {
                    format!("user {name} {} {}", flags(name, user).join(" "), rules::text(user))
                };
                let named = all.values().map(|known| line(&known.name, &known.user));
                Reply::texts([line(DEFAULT, &default_user(shard))].into_iter().chain(named))
            }
            ("getuser", [name]) if name == DEFAULT => getuser_reply(DEFAULT, &default_user(shard)),
            ("getuser", [name]) => {
                let known = std::str::from_utf8(name).ok().and_then(|name| users.get(name));
                known.map_or(Reply::Null, |known| getuser_reply(&known.name, &known.user))
            }
            ("setuser", [name, rules @ ..]) => set_user(session, shard, name, rules).await,
            ("deluser", names @ [_, ..]) => remove_users(session, shard, names).await,
            ("cat", []) => Reply::texts(CATEGORIES),
            ("cat", [category]) if matches!(&*word(category), "admin" | "dangerous") => {
                let commands = rules::in_category(&word(category)).into_iter().map(Dangerous::command);
                Reply::texts(commands.chain(ONLY_FOR_ADMINS.split(' ')))
            }
            ("cat", [category]) if CATEGORIES.contains(&&*word(category)) => {
                let category = word(category);
                Reply::texts(
                    table::all()
                        .iter()
                        .filter(|entry| entry.is_in_category(&category))
                        .map(|entry| entry.name),
                )
            }
            ("cat", [category]) => {
                Reply::err(format_args!("Unknown category '{}'", String::from_utf8_lossy(category)))
            }
            ("genpass", []) => password(256),
            ("genpass", [bits]) => match integer(bits) {
                Ok(bits @ 1..=4096) => password(bits as usize),
                _ => Reply::err(
                    "ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
                ),
            },
            (known, _) if SUBCOMMANDS.contains(&known) => wrong_arity(&format!("acl|{known}")),
            _ => unknown_subcommand("ACL", &args[1]),
        }
    })
}

async fn set_user(session: &Session, shard: &RespShard, name: &[u8], rules: &[Bytes]) -> Reply {
    let name = String::from_utf8_lossy(name).into_owned();
    let set = user_changes::change(&shard.service, sender(session), &name, |before| {
        let user = rules::apply(before.unwrap_or(User { is_off: true, ..User::default() }), rules);
        user.map(|user| (Some(user), ())).map_err(UserChangeError::Declined)
    });
    let set = set.await;
    let shown = shard.service.cluster.users.name_for_log(&name, set.is_ok());
    log_audit(session, &format!("ACL SETUSER {shown}{}", rules::without_secrets(rules)), &set);
    match set {
        Ok(()) => Reply::Ok,
        Err(error) => refused(error),
    }
}

async fn remove_users(session: &Session, shard: &RespShard, names: &[Bytes]) -> Reply {
    let mut removed = 0;
    for name in names {
        let name = String::from_utf8_lossy(name);
        if name == DEFAULT {
            return Reply::err("The 'default' user cannot be removed");
        }
        let is_there = user_changes::change(&shard.service, sender(session), &name, |before| {
            Ok((None, before.is_some()))
        })
        .await;
        let shown = shard.service.cluster.users.name_for_log(&name, matches!(is_there, Ok(true)));
        log_audit(session, &format!("ACL DELUSER {shown}"), &is_there);
        match is_there {
            Ok(is_there) => removed += i64::from(is_there),
            Err(error) => return refused(error.after_others(removed > 0)),
        }
    }
    Reply::Integer(removed)
}

fn sender(session: &Session) -> &Principal {
    session.who().expect("ACL runs only after a client has authenticated")
}

/// Records an admin command in the audit log.
fn log_audit<T>(session: &Session, action: &str, result: &Result<T, UserChangeError>) {
    let outcome = match result {
        Ok(_) => "done",
        Err(UserChangeError::Failed(_)) => "failed, perhaps in part",
        Err(_) => "refused",
    };
    session.log_audit(action, outcome);
}

fn refused(error: UserChangeError) -> Reply {
    match error {
        UserChangeError::Declined(reason) | UserChangeError::Unknown(reason) => Reply::err(reason),
        UserChangeError::Forbidden(reason) => Reply::Error(format!("NOPERM {reason}")),
        UserChangeError::Failed(failure) => Reply::Failed(failure),
    }
}

/// Returns the `default` user: the holder of `security.token`, or anyone while the cluster is open.
fn default_user(shard: &RespShard) -> User {
    let service = &shard.service;
    let grants = [Grant { right: Right::Admin, scope: Scope::Everything }].into();
    let is_off = service.token.is_none() && service.cluster.users.anonymous(None).is_none();
    let tokens = service.token.iter().map(|token| tokens::hash(token.reveal().as_bytes())).collect();
    User { is_off, tokens, grants }
}

/// Returns the `on`, `off` and `nopass` flags. A named user without a password cannot log in, so it never has `nopass`.
fn flags(name: &str, user: &User) -> Vec<&'static str> {
    match user.is_off {
        true => vec!["off"],
        false if name == DEFAULT && user.tokens.is_empty() => vec!["on", "nopass"],
        false => vec!["on"],
    }
}

fn getuser_reply(name: &str, user: &User) -> Reply {
    let text = |text: String| Reply::Text(text);
    let rules = rules::Rules::from_user(user);
    let flags = flags(name, user);
    let pair = |name: &str, value: Reply| (Reply::Text(name.to_owned()), value);
    Reply::Map(vec![
        pair("flags", Reply::Set(flags.into_iter().map(|flag| text(flag.to_owned())).collect())),
        pair("passwords", Reply::texts(user.tokens.iter().map(|hash| tokens::hex(hash)))),
        pair("commands", text(rules.commands())),
        pair("keys", text(rules.keys())),
        pair("channels", text(String::new())),
        pair("selectors", Reply::Array(Vec::new())),
    ])
}

/// `ACL GENPASS`: returns `bits` random bits as hexadecimal digits.
fn password(bits: usize) -> Reply {
    let digits = bits.div_ceil(4);
    let mut random = vec![0; digits.div_ceil(2)];
    getrandom::fill(&mut random)
        .expect("the operating system must supply random numbers, or passwords would be unsafe");
    let mut text = tokens::hex(&random);
    text.truncate(digits);
    Reply::Text(text)
}

const SUBCOMMANDS: [&str; 8] = ["whoami", "users", "list", "getuser", "setuser", "deluser", "cat", "genpass"];
/// The commands of `@admin` and `@dangerous` that have no restriction, because they need the permission `admin`.
const ONLY_FOR_ADMINS: &str = "acl|deluser acl|getuser acl|list acl|setuser acl|users client|kill client|list client|unblock monitor slowlog";
const CATEGORIES: [&str; 19] = [
    "read",
    "write",
    "fast",
    "slow",
    "keyspace",
    "string",
    "bitmap",
    "hyperloglog",
    "hash",
    "set",
    "sortedset",
    "list",
    "stream",
    "connection",
    "transaction",
    "pubsub",
    "scripting",
    "admin",
    "dangerous",
];
