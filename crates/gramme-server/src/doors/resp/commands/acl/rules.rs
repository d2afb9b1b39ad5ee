//! Converts between Redis ACL rules and Gramme's permissions. Redis lists a user's commands and keys separately, whereas a permission
//! combines the two. A key pattern without a command category, or the reverse, therefore cannot be stored, and is rejected.
//!
//! A key pattern refers to the bucket `default`, which is database 0. Redis has no syntax for other buckets, so they are written in
//! parentheses, as in a permission: `~(carts/u4)*` matches the keys of `carts` that begin with `u4`. [`apply`] parses everything that
//! [`text`] writes.

use crate::doors::resp::conn::permissions::CHANNELS;
use crate::keys::databases;
use crate::users::grants;
use crate::users::restrictions::has_permission_for;
use crate::users::tokens::{self, PASSWORD_BYTES_MIN};
use bytes::Bytes;
use gramme_commands::table;
use gramme_core::gossip::user::{Dangerous, Grant, Right, Scope, User};
use std::collections::BTreeSet;

/// A user's command and key rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// Whether the user may run all commands, including admin commands.
    all: bool,
    read: bool,
    write: bool,
    metrics: bool,
    backup: bool,
    no_scripts: bool,
    denied: BTreeSet<Dangerous>,
    /// The key scopes, each with its read flag and its write flag.
    keys: Vec<(Scope, bool, bool)>,
}

impl Rules {
    pub(super) fn from_user(user: &User) -> Rules {
        let mut rules = Rules::default();
        for Grant { right, scope } in &user.grants {
            match right {
                Right::Admin => rules.all = true,
                Right::Metrics => rules.metrics = true,
                Right::Backup => rules.backup = true,
                Right::NoScripts => rules.no_scripts = true,
                Right::No(command) => _ = rules.denied.insert(*command),
                Right::Read => rules.add_keys(scope.clone(), true, false),
                Right::Write => rules.add_keys(scope.clone(), false, true),
            }
        }
        if rules.all {
            rules.keys = vec![(Scope::Everything, true, true)];
        }
        rules.read = rules.keys.iter().any(|(_, read, _)| *read);
        rules.write = rules.keys.iter().any(|(_, _, write)| *write);
        rules
    }

    fn add_keys(&mut self, scope: Scope, read: bool, write: bool) {
        match self.keys.iter_mut().find(|(known, ..)| *known == scope) {
            Some((_, may_read, may_write)) => {
                (*may_read, *may_write) = (*may_read | read, *may_write | write)
            }
            None => self.keys.push((scope, read, write)),
        }
    }

    /// Lifts the restrictions on the commands of a category.
    fn allow(&mut self, category: &str) {
        let commands = in_category(category);
        self.denied.retain(|command| !commands.contains(command));
    }

    /// Returns the permissions that these rules grant, or a sentence that explains why they cannot be stored.
    fn grants(&self) -> Result<BTreeSet<Grant>, String> {
        let everything = || Scope::Everything;
        let mut keys = self.keys.iter().filter(|(scope, ..)| !self.all || !is_channel_scope(scope));
        let is_limited = keys.any(|(scope, read, write)| *scope != everything() || !read || !write);
        let mut grants = BTreeSet::new();
        grants.extend(self.no_scripts.then(|| Grant { right: Right::NoScripts, scope: everything() }));
        grants.extend(
            self.denied.iter().map(|&command| Grant { right: Right::No(command), scope: everything() }),
        );
        if self.all {
            grants.insert(Grant { right: Right::Admin, scope: everything() });
            return match self.keys.is_empty() || is_limited {
                false => Ok(grants),
                true => Err("admin commands concern the whole cluster, and need all keys: use +@read +@write for some keys, or add -@admin, or allkeys for an administrator".to_owned()),
            };
        }
        for (scope, read, write) in &self.keys {
            let (read, write) = (*read && self.read, *write && self.write);
            if !read && !write {
                return Err("key patterns have no effect without a command category: give both in one ACL SETUSER, such as ~app:* +@read +@write".to_owned());
            }
            grants.extend(read.then(|| Grant { right: Right::Read, scope: scope.clone() }));
            grants.extend(write.then(|| Grant { right: Right::Write, scope: scope.clone() }));
        }
        for (has, right) in [(self.read, Right::Read), (self.write, Right::Write)] {
            if has && grants.iter().all(|grant| grant.right != right) {
                return Err(format!(
                    "+@{} has no effect without a key pattern: give both in one ACL SETUSER, such as ~app:* +@{}",
                    right.as_str(),
                    right.as_str()
                ));
            }
        }
        grants.extend(self.metrics.then(|| Grant { right: Right::Metrics, scope: everything() }));
        grants.extend(self.backup.then(|| Grant { right: Right::Backup, scope: everything() }));
        Ok(grants)
    }

    pub(super) fn commands(&self) -> String {
        let is_denied = |category: &&str| !self.all && in_category(category).is_subset(&self.denied);
        let category = ["dangerous", "admin"].into_iter().find(is_denied);
        let is_all = self.all || self.read && self.write && category.is_some();
        let words = [
            (is_all, "+@all"),
            (!is_all, "-@all"),
            (!is_all && self.read, "+@read"),
            (!is_all && self.write, "+@write"),
            (!self.all && self.metrics, "+@metrics"),
            (!self.all && self.backup, "+@backup"),
            (self.no_scripts, "-@scripting"),
        ];
        let words = words.into_iter().filter(|(has, _)| *has).map(|(_, word)| word.to_owned());
        let covered = category.map(in_category).unwrap_or_default();
        let others = self.denied.difference(&covered).map(|command| format!("-{}", command.command()));
        words
            .chain(category.map(|category| format!("-@{category}")))
            .chain(others)
            .collect::<Vec<_>>()
            .join(" ")
    }

    pub(super) fn keys(&self) -> String {
        let rule = |(scope, read, write): &(Scope, bool, bool)| {
            let sign = match (read, write) {
                (true, true) => "~",
                (true, false) => "%R~",
                _ => "%W~",
            };
            format!("{sign}{}*", pattern(scope))
        };
        self.keys.iter().map(rule).collect::<Vec<_>>().join(" ")
    }
}

/// Renders a scope as a pattern without its trailing `*`. [`keys`] parses it back.
fn pattern(scope: &Scope) -> String {
    if let Scope::Keys(bucket, prefix) = scope
        && let Ok(plain) = std::str::from_utf8(prefix)
        && bucket == databases::BUCKETS[0]
        && !plain.starts_with('(')
        && !plain.contains(|c: char| c.is_whitespace() || c.is_control() || GLOB.contains(c))
    {
        return plain.to_owned();
    }
    let permission = grants::text(&Grant { right: Right::Read, scope: scope.clone() });
    permission.split_once(':').map(|(_, keys)| format!("({keys})")).unwrap_or_default()
}

/// Renders a user's passwords and permissions as rules.
pub(super) fn text(user: &User) -> String {
    let rules = Rules::from_user(user);
    let tokens = user.tokens.iter().map(|hash| format!("#{}", tokens::hex(hash)));
    let all = tokens.chain([rules.keys(), rules.commands()]);
    all.filter(|rule| !rule.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Renders rules for the audit log, each preceded by a space. Omits passwords and their hashes, and any word that is not a rule, since that
/// may be a password with its `>` missing.
pub(super) fn without_secrets(given: &[Bytes]) -> String {
    let rules = given.iter().map(|rule| String::from_utf8_lossy(rule));
    let shown = rules.filter(|rule| {
        rule.starts_with(['~', '%', '&', '+', '-']) || WORDS.contains(&&*rule.to_ascii_lowercase())
    });
    let mut text: String = shown.map(|rule| format!(" {rule}")).collect();
    if text.len() > LOGGED_BYTES_MAX {
        text.truncate(text.floor_char_boundary(LOGGED_BYTES_MAX));
        text.push_str("...");
    }
    text
}

/// Applies rules to a user, in order. The error is a message for the client.
pub(super) fn apply(mut user: User, given: &[Bytes]) -> Result<User, String> {
    let mut rules = Rules::from_user(&user);
    let (before, mut named) = (rules.clone(), BTreeSet::new());
    for rule in given {
        let lower = String::from_utf8_lossy(rule).to_ascii_lowercase();
        match &*lower {
            "on" => user.is_off = false,
            "off" => user.is_off = true,
            "resetpass" => user.tokens.clear(),
            "reset" => (user, rules) = (User { is_off: true, ..User::default() }, Rules::default()),
            "nopass" => {
                return Err("nopass would let anyone log in as this user: give the user a password, such as one from ACL GENPASS".to_owned());
            }
            "allkeys" | "~*" => rules.add_keys(Scope::Everything, true, true),
            "resetkeys" => rules.keys.clear(),
            "allcommands" | "+@all" => {
                (rules.all, rules.read, rules.write, rules.no_scripts) = (true, true, true, false);
                rules.denied.clear();
            }
            "nocommands" | "-@all" => {
                rules = Rules {
                    keys: rules.keys,
                    no_scripts: rules.no_scripts,
                    denied: rules.denied,
                    ..Rules::default()
                };
            }
            "+@read" => {
                rules.read = true;
                rules.allow("read");
            }
            "+@write" => {
                rules.write = true;
                rules.allow("write");
            }
            "+@admin" | "+@dangerous" if !(rules.read && rules.write) => {
                return Err(format!(
                    "{lower} makes the user an administrator, who can read and write all keys: use allkeys +@all"
                ));
            }
            "+@admin" | "+@dangerous" => {
                rules.all = true;
                rules.allow(&lower[2..]);
            }
            "-@admin" | "-@dangerous" => {
                rules.all = false;
                rules.denied.extend(in_category(&lower[2..]));
            }
            _ if let Some(command) = lower.strip_prefix('-').and_then(Dangerous::parse) => {
                rules.denied.insert(command);
                named.remove(&command);
            }
            _ if let Some(command) = lower.strip_prefix('+').and_then(Dangerous::parse) => {
                rules.denied.remove(&command);
                named.insert(command);
            }
            "+@metrics" => rules.metrics = true,
            "+@backup" => rules.backup = true,
            "+@scripting" => rules.no_scripts = false,
            "-@scripting" => rules.no_scripts = true,
            "-@backup" if !rules.all => rules.backup = false,
            "-@read" if !rules.all => rules.read = false,
            "-@write" if !rules.all => rules.write = false,
            "-@metrics" if !rules.all => rules.metrics = false,
            "allchannels" => rules.add_keys(channels(b"*")?, true, true),
            "resetchannels" => rules.keys.retain(|(scope, ..)| !is_channel_scope(scope)),
            _ => match &rule[..] {
                [b'>', password @ ..] if password.len() < PASSWORD_BYTES_MIN => {
                    return Err(format!(
                        "a password needs at least {PASSWORD_BYTES_MIN} characters, because it is stored with a fast hash that is safe only for random passwords: generate one with ACL GENPASS"
                    ));
                }
                [b'>', password @ ..] => _ = user.tokens.insert(tokens::hash(password)),
                [b'<', password @ ..] if user.tokens.remove(&tokens::hash(password)) => {}
                [b'#', hash @ ..] => match tokens::unhex(hash) {
                    Some(hash) => _ = user.tokens.insert(hash),
                    None => return Err("a password hash must have exactly 64 hexadecimal digits".to_owned()),
                },
                [b'!', hash @ ..] if tokens::unhex(hash).is_some_and(|hash| user.tokens.remove(&hash)) => {}
                [b'<' | b'!', ..] => return Err("the user has no such password".to_owned()),
                [b'&', pattern @ ..] => rules.add_keys(channels(pattern)?, true, true),
                [b'~', pattern @ ..] => rules.add_keys(keys(pattern)?, true, true),
                [b'%', access @ ..] => {
                    let end = access.iter().position(|byte| *byte == b'~').ok_or_else(|| unknown(rule))?;
                    let (read, write) = match &access[..end].to_ascii_uppercase()[..] {
                        b"R" => (true, false),
                        b"W" => (false, true),
                        b"RW" | b"WR" => (true, true),
                        _ => return Err(unknown(rule)),
                    };
                    rules.add_keys(keys(&access[end + 1..])?, read, write);
                }
                _ => return Err(unknown(rule)),
            },
        }
    }
    if rules != before {
        user.grants = rules.grants()?;
    }
    match named.difference(&rules.denied).find(|command| !has_permission_for(&user, **command)) {
        Some(command) => Err(format!(
            "+{} only lifts a restriction, and this user lacks the permission for that command: give it the keys and the category too",
            command.command()
        )),
        None => Ok(user),
    }
}

/// Returns the commands with a restriction that Redis puts into a category.
pub(super) fn in_category(category: &str) -> BTreeSet<Dangerous> {
    let is_in = |command: &Dangerous| match category {
        "dangerous" => true,
        "admin" => matches!(command, Dangerous::Config | Dangerous::Latency | Dangerous::Role),
        _ => table::find(command.command().as_bytes()).is_some_and(|entry| entry.is_in_category(category)),
    };
    Dangerous::ALL.into_iter().filter(is_in).collect()
}

/// Parses a channel pattern.
fn channels(pattern: &[u8]) -> Result<Scope, String> {
    match pattern {
        b"*" => Ok(Scope::Bucket(CHANNELS.to_owned())),
        [prefix @ .., b'*'] if !prefix.iter().any(|byte| GLOB.as_bytes().contains(byte)) => {
            grants::check_prefix(prefix)?;
            Ok(Scope::Keys(CHANNELS.to_owned(), Bytes::copy_from_slice(prefix)))
        }
        _ => Err(format!(
            "permissions apply to channel prefixes, and the pattern {} is not a prefix: write it as PREFIX*",
            String::from_utf8_lossy(pattern)
        )),
    }
}

fn is_channel_scope(scope: &Scope) -> bool {
    matches!(scope, Scope::Bucket(bucket) | Scope::Keys(bucket, _) if bucket == CHANNELS)
}

fn keys(pattern: &[u8]) -> Result<Scope, String> {
    match pattern {
        b"*" => Ok(Scope::Everything),
        [b'(', named @ .., b')', b'*'] => {
            let permission = format!("{}:{}", Right::Read.as_str(), String::from_utf8_lossy(named));
            grants::parse(&permission).map(|grant| grant.scope)
        }
        [b'(', ..] => Err(format!(
            "a pattern that begins with a parenthesis names a bucket, and {} does not: write it as (BUCKET)* or (BUCKET/PREFIX)*",
            String::from_utf8_lossy(pattern)
        )),
        [prefix @ .., b'*'] if !prefix.iter().any(|byte| GLOB.as_bytes().contains(byte)) => {
            grants::check_prefix(prefix)?;
            Ok(Scope::Keys(databases::BUCKETS[0].to_owned(), Bytes::copy_from_slice(prefix)))
        }
        _ => Err(format!(
            "permissions apply to key prefixes, and the pattern {} is not a prefix: write it as PREFIX*",
            String::from_utf8_lossy(pattern)
        )),
    }
}

fn unknown(rule: &[u8]) -> String {
    format!(
        "the rule '{}' is not supported: use on, off, >PASSWORD, #HASH, ~PREFIX*, %R~PREFIX*, %W~PREFIX*, allkeys, &PREFIX*, allchannels, +@read, +@write, +@all, -@scripting, -@admin, -@dangerous, - or + before one of {}, and reset, resetkeys, resetpass or -@all to start over",
        String::from_utf8_lossy(&rule[..rule.len().min(SHOWN_BYTES_MAX)]),
        Dangerous::ALL.map(Dangerous::command).join(" ")
    )
}

/// The special characters of a glob pattern.
const GLOB: &str = "*?[\\";
const WORDS: [&str; 11] = [
    "on",
    "off",
    "reset",
    "resetpass",
    "nopass",
    "allkeys",
    "resetkeys",
    "allcommands",
    "nocommands",
    "allchannels",
    "resetchannels",
];
/// The maximum number of bytes of a rule that an error quotes.
const SHOWN_BYTES_MAX: usize = 64;
/// The maximum number of bytes of rules in an audit log entry.
const LOGGED_BYTES_MAX: usize = 1 << 10;

#[cfg(test)]
mod tests;
