//! CONFIG GET, SET and RESETSTAT.

use super::{unknown_subcommand, wrong_arity};
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::state::stats::InfoStats;
use crate::doors::resp::{RespShard, word};
use crate::service::{Service, failure_of, majority, multi_write_failure};
use crate::telemetry::activity::Change;
use bytes::Bytes;
use gramme_commands::glob::Pattern;
use gramme_commands::numbers::integer;
use gramme_core::bucket::{BucketSettings, Evict};
use gramme_core::limits::{DATABASES, PATTERN_BYTES_MAX, REQUEST_MS, SLOW_COMMANDS_MAX, VALUE_BYTES_MAX};
use gramme_core::notifications::Flags;
use gramme_node::request::{AdminRequest, Response};
use gramme_wire::resp::Reply;
use gramme_wire::{Failure, Topic};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

/// This node's values of [`ENCODINGS`]. They have no effect, and are only shown by CONFIG GET.
pub(in crate::doors::resp) struct Encodings([AtomicI64; ENCODINGS.len()]);

impl Default for Encodings {
    fn default() -> Encodings {
        Encodings(ENCODINGS.map(|(_, default, _)| AtomicI64::new(default)))
    }
}

/// `CONFIG GET pattern...` and `CONFIG SET name value...`.
pub(in crate::doors::resp) async fn config(shard: &RespShard, scope: Scope, args: &[Bytes]) -> Reply {
    let result = match (&*word(&args[1]), &args[2..]) {
        ("get", []) => Err(wrong_arity("config|get")),
        ("get", patterns) => get(shard, patterns, eviction_policy(&shard.service, scope).await),
        ("set", [] | [_]) => Err(wrong_arity("config|set")),
        ("set", pairs) => set(shard, scope, pairs).await,
        ("resetstat", []) => {
            InfoStats::reset(shard);
            Ok(Reply::Ok)
        }
        ("resetstat", _) => Err(wrong_arity("config|resetstat")),
        _ => Err(unknown_subcommand("CONFIG", &args[1])),
    };
    result.unwrap_or_else(|refusal| refusal)
}

fn get(shard: &RespShard, patterns: &[Bytes], evict: Evict) -> Result<Reply, Reply> {
    // Limit the total size, because a parsed pattern takes many times the memory of its text.
    if patterns.len() > 1
        && patterns.iter().map(Bytes::len).sum::<usize>().max(patterns.len()) > PATTERN_BYTES_MAX
    {
        return Err(Reply::err(format_args!(
            "the patterns exceed {PATTERN_BYTES_MAX} bytes in total: send fewer"
        )));
    }
    let read = |pattern: &Bytes| Pattern::parse(word(pattern).as_bytes());
    let patterns = patterns.iter().map(read).collect::<Result<Vec<Pattern>, Reply>>()?;
    let is_wanted = |name: &str| patterns.iter().any(|pattern| pattern.matches(name.as_bytes()));
    let wanted = parameters(shard, evict).into_iter().filter(|(name, _)| is_wanted(name));
    Ok(Reply::Map(wanted.map(|(name, value)| (Reply::Text(name.into()), Reply::Text(value))).collect()))
}

/// Returns the parameters that tools ask for, with the values that describe this node best.
fn parameters(shard: &RespShard, evict: Evict) -> Vec<(&'static str, String)> {
    let service = &*shard.service;
    let mut all = vec![
        ("save", String::new()),
        ("appendonly", "yes".into()),
        (POLICY, evict.redis_name().into()),
        ("timeout", "0".into()),
        ("replica-read-only", "no".into()),
        (NOTIFICATIONS, service.cluster.channels.notifications().flags.to_string()),
        ("databases", DATABASES.to_string()),
        ("maxmemory", service.memory.limits().limit_bytes.to_string()),
        ("proto-max-bulk-len", VALUE_BYTES_MAX.to_string()),
        (SLOWER_THAN, service.metrics.activity.slow_us().to_string()),
        ("loglevel", redis_log_level(service.metrics.activity.log_level())),
        ("slowlog-max-len", SLOW_COMMANDS_MAX.to_string()),
    ];
    for ((names, ..), value) in ENCODINGS.iter().zip(&shard.redis.encodings.0) {
        all.extend(names.iter().map(|name| (*name, value.load(Relaxed).to_string())));
    }
    all
}

/// Sets all parameters or none.
async fn set(shard: &RespShard, scope: Scope, pairs: &[Bytes]) -> Result<Reply, Reply> {
    let service = &*shard.service;
    if !pairs.len().is_multiple_of(2) {
        return Err(Reply::err("syntax error"));
    }
    let (mut names, mut encodings, mut flags, mut evict) = (BTreeSet::new(), Vec::new(), None, None);
    let mut change = Change::default();
    for pair in pairs.as_chunks::<2>().0 {
        let (name, value) = (word(&pair[0]), &pair[1]);
        let refuse = |reason: &dyn Display| failed(&String::from_utf8_lossy(&pair[0]), reason);
        match (&*name, ENCODINGS.iter().position(|(names, ..)| names.contains(&&*name))) {
            _ if names.contains(&name) => return Err(refuse(&"duplicate parameter")),
            (_, Some(position)) => {
                encodings
                    .push((position, ENCODINGS[position].2.parse(value).map_err(|reason| refuse(&reason))?));
            }
            (NOTIFICATIONS, _) => {
                let bad_letter = || refuse(&"Invalid event class character. Use 'Ag$lshzxeKEtmdn'.");
                flags = Some(Flags::parse(value).ok_or_else(bad_letter)?);
            }
            (POLICY, _) => {
                let known = Evict::ALL.into_iter().find(|evict| evict.redis_name() == word(value));
                let unknown = || {
                    refuse(&"argument(s) must be one of the following: volatile-lru, allkeys-lru, noeviction")
                };
                evict = Some(known.ok_or_else(unknown)?);
            }
            (SLOWER_THAN, _) => {
                change.slow_us =
                    Some(Values::Between(-1, i64::MAX).parse(value).map_err(|reason| refuse(&reason))?);
            }
            ("loglevel", _) => {
                let known = LOG_LEVELS.into_iter().find(|(name, _)| *name == word(value));
                let unknown = || {
                    refuse(
                        &"argument(s) must be one of the following: debug, verbose, notice, warning, nothing",
                    )
                };
                change.log_level = Some(known.ok_or_else(unknown)?.1.to_owned());
            }
            ("maxmemory", _) => {
                return Err(refuse(
                    &"can't set immutable config: set storage.memory_mb and restart the node",
                ));
            }
            _ => return Err(refuse(&"can't set immutable config")),
        }
        names.insert(name);
    }
    if let Some(evict) = evict {
        set_eviction_policy(shard, scope, evict).await?;
    }
    if let Some(flags) = flags {
        let set = set_notifications(service, flags).await;
        set.map_err(|failure| Reply::Failed(multi_write_failure(failure, evict.is_some())))?;
    }
    encodings
        .into_iter()
        .for_each(|(position, value)| shard.redis.encodings.0[position].store(value, Relaxed));
    service.metrics.activity.change(change);
    Ok(Reply::Ok)
}

fn redis_log_level(level: String) -> String {
    LOG_LEVELS.into_iter().find(|(_, ours)| *ours == level).map_or(level, |(name, _)| name.to_owned())
}

/// Returns the eviction policy of the connection's database.
pub(super) async fn eviction_policy(service: &Service, scope: Scope) -> Evict {
    service.bucket_settings(scope.bucket()).await.map_or(Evict::None, |settings| settings.evict)
}

async fn set_eviction_policy(shard: &RespShard, scope: Scope, evict: Evict) -> Result<(), Reply> {
    let (service, bucket) = (&*shard.service, scope.bucket());
    // The bucket of a database that could not be opened may hold another application's data.
    if scope.is_closed {
        return Err(failed(POLICY, &"the database could not be opened: SELECT it again"));
    }
    majority::catch_up(service, Topic::Bucket(bucket.to_owned())).await.map_err(Reply::Failed)?;
    let settings = BucketSettings { evict, ..service.bucket_settings(bucket).await.map_err(Reply::Failed)? };
    match service
        .call(REQUEST_MS, AdminRequest::ChangeBucket(bucket.to_owned(), settings, vec!["evict"]).into())
        .await
    {
        Response::Bucket(_) => Ok(()),
        other => Err(Reply::Failed(failure_of(other))),
    }
}

async fn set_notifications(service: &Service, flags: Flags) -> Result<(), Box<Failure>> {
    majority::catch_up(service, Topic::Notifications).await?;
    match service.call(REQUEST_MS, AdminRequest::SetNotifications(flags).into()).await {
        Response::Published => Ok(()),
        other => Err(failure_of(other)),
    }
}

fn failed(name: &str, reason: &dyn Display) -> Reply {
    Reply::err(format_args!("CONFIG SET failed (possibly related to argument '{name}') - {reason}"))
}

/// The values that a parameter accepts.
#[derive(Clone, Copy)]
enum Values {
    Between(i64, i64),
    /// A number of bytes, perhaps with a unit.
    Memory,
}

impl Values {
    fn parse(self, text: &Bytes) -> Result<i64, String> {
        match self {
            Values::Between(min, max) => match integer(text) {
                Ok(number) if (min..=max).contains(&number) => Ok(number),
                Ok(_) => Err(format!("argument must be between {min} and {max} inclusive")),
                Err(_) => Err("argument couldn't be parsed into an integer".into()),
            },
            Values::Memory => {
                let text = word(text);
                let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
                let factor = gramme_text::units::redis_size_unit(unit);
                let bytes = digits
                    .parse::<i64>()
                    .ok()
                    .zip(factor)
                    .and_then(|(count, factor)| count.checked_mul(factor as i64));
                bytes.ok_or_else(|| "argument must be a memory value".into())
            }
        }
    }
}

/// Redis's log levels, each with its `log.level`.
const LOG_LEVELS: [(&str, &str); 5] =
    [("debug", "debug"), ("verbose", "verbose"), ("notice", "info"), ("warning", "warn"), ("nothing", "off")];
const SLOWER_THAN: &str = "slowlog-log-slower-than";
const POLICY: &str = "maxmemory-policy";
const NOTIFICATIONS: &str = "notify-keyspace-events";
const COUNT: Values = Values::Between(0, i64::MAX);
/// The parameters that tune Redis's in-memory encodings: their names, defaults and valid values.
const ENCODINGS: [(&[&str], i64, Values); 12] = [
    (&["hash-max-listpack-entries", "hash-max-ziplist-entries"], 512, COUNT),
    (&["hash-max-listpack-value", "hash-max-ziplist-value"], 64, Values::Memory),
    (
        &["list-max-listpack-size", "list-max-ziplist-size"],
        -2,
        Values::Between(i32::MIN as i64, i32::MAX as i64),
    ),
    (&["list-compress-depth"], 0, Values::Between(0, i32::MAX as i64)),
    (&["set-max-intset-entries"], 512, COUNT),
    (&["set-max-listpack-entries"], 128, COUNT),
    (&["set-max-listpack-value"], 64, COUNT),
    (&["zset-max-listpack-entries", "zset-max-ziplist-entries"], 128, COUNT),
    (&["zset-max-listpack-value", "zset-max-ziplist-value"], 64, Values::Memory),
    (&["stream-node-max-entries"], 100, COUNT),
    (&["stream-node-max-bytes"], 4096, Values::Memory),
    (&["hll-sparse-max-bytes"], 3000, Values::Memory),
];
