//! Runs a script's commands that must query other nodes, such as SCAN and PUBSUB. The script is then rerun with the replies.

use crate::doors::resp::commands::{keyspace, publish, scan};
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::session::tracking::track_key;
use crate::doors::resp::session::{cluster, command, help, server};
use crate::doors::resp::{RespShard, word};
use crate::keys::databases::{self, Closed};
use crate::telemetry::audit;
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_commands::script::{Query, scan_page, tracking};
use gramme_core::bucket::Mode;
use gramme_core::limits::{DATABASES, SCRIPT_MEMORY_BYTES_MAX};
use gramme_wire::Failure;
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;

/// Runs an encoded query, and adds its reply to those already collected for the script.
pub(in crate::doors::resp) async fn answer(
    shard: &RespShard,
    scope: Scope,
    encoded: Bytes,
    replies: &mut Vec<(Bytes, Reply)>,
) {
    let Some(mut query) = Query::decode(encoded.clone()) else {
        return replies.push((encoded, unknown()));
    };
    if query.words[0] == tracking::QUERY {
        query.words[1..].iter().for_each(|key| track_key(shard, scope.client_id, key));
        return replies.push((encoded, Reply::Ok));
    }
    // A script that loops over SCAN would rerun for every page. To avoid that, use larger pages, and prefetch as many as it has already
    // read.
    let pages = replies.iter().filter(|(earlier, _)| query.is_same_scan(earlier)).count();
    for _ in 0..pages.max(1) {
        let words = if pages > 0 { with_large_pages(&query.words) } else { query.words.clone() };
        let (encoded, mut reply) =
            (query.encode(), Box::pin(run(shard, scope, query.database.into(), &words)).await);
        let earlier: usize = replies.iter().map(|(query, reply)| query.len() + reply.size()).sum();
        if earlier + encoded.len() + reply.size() > SCRIPT_MEMORY_BYTES_MAX {
            reply = Reply::Unsupported(too_much_listed());
        }
        let next =
            scan_page(&reply).filter(|(cursor, _)| *cursor != "0").map(|(cursor, _)| cursor.to_owned());
        replies.push((encoded, reply));
        let (Some(next), Some(cursor)) = (next, query.words.get_mut(1)) else { return };
        *cursor = next.into();
    }
}

/// Returns why a script or transaction is refused if its queries' replies are too large.
pub(in crate::doors::resp) fn too_much_listed() -> String {
    let mib = SCRIPT_MEMORY_BYTES_MAX >> 20;
    format!("the listed keys take more than {mib} MiB: scan or flush outside of scripts and transactions")
}

fn with_large_pages(words: &[Bytes]) -> Vec<Bytes> {
    let count = words
        .as_chunks()
        .0
        .iter()
        .rfind(|[option, _]| word(option) == "count")
        .and_then(|[_, count]| integer(count).ok());
    [words, &["count".into(), count.unwrap_or(0).max(PAGE_KEYS).to_string().into()]].concat()
}

/// Runs one query. `database` is the one that the script has selected.
async fn run(shard: &RespShard, scope: Scope, database: usize, words: &[Bytes]) -> Reply {
    let name = word(&words[0]);
    if database != scope.database || name == "flushall" {
        if !scope.may_use_all_databases {
            return Reply::Unsupported("the user needs permission to read and write all databases".into());
        }
        if shard.node.keeps_siblings(scope.bucket()) {
            let reason = "a script can use other databases only if its own database has mode lww";
            return Reply::Unsupported(reason.into());
        }
        if shard.node.commands_region(databases::BUCKETS[database])
            != shard.node.commands_region(scope.bucket())
        {
            let reason = "the script uses databases whose commands run in different regions: give them the same commands_in";
            return Reply::Unsupported(reason.into());
        }
    }
    let scope = Scope { database, ..scope };
    let subcommand = words.get(1).map(word);
    if let Some(help) =
        help::reply(&name).filter(|_| words.len() == 2 && subcommand.as_deref() == Some("help"))
    {
        return help;
    }
    match (&*name, subcommand.as_deref()) {
        ("acl", Some("select" | "flushall")) => Reply::Boolean(scope.may_use_all_databases),
        ("acl", Some("slowlog")) => Reply::Boolean(scope.is_admin),
        ("acl", Some("pubsub")) => Reply::Boolean(scope.may_list_channels),
        ("pubsub", _) if !scope.may_list_channels => {
            Reply::Unsupported("the user needs permission to read all channels".into())
        }
        ("slowlog", _) if !scope.is_admin => Reply::Unsupported("the user needs the admin permission".into()),
        ("slowlog", Some(_)) => {
            crate::doors::resp::commands::slowlog::slowlog(&shard.metrics.activity, words)
        }
        ("select", _) => open_database(shard, scope).await,
        ("flushall", _) => open_databases(shard).await.unwrap_or_else(Reply::Failed),
        ("keys", Some(_)) => {
            if words.get(2).is_some_and(|purpose| purpose == "flush") {
                audit_flush(shard, scope);
            }
            keyspace::keys(shard, scope, words).await
        }
        ("scan", Some(_)) => scan::scan(shard, scope, words).await,
        ("dbsize", _) => keyspace::dbsize(shard, scope).await,
        ("randomkey", _) => keyspace::randomkey(shard, scope).await,
        ("info", _) => server::info(None, shard, scope, words).await,
        ("pubsub", Some(_)) => publish::pubsub(shard, words, |_, _| scope.may_read_all).await,
        ("publish" | "spublish", Some(_)) => {
            let subject = if name == "publish" { Subject::Channel } else { Subject::ShardChannel };
            Reply::Integer(shard.relay.receivers(subject, &words[1]).await as i64)
        }
        ("cluster", Some(_)) => cluster::cluster(shard, scope, words).await,
        ("command", _) => command::command(words),
        _ => unknown(),
    }
}

/// The keys are deleted later, which may still fail.
fn audit_flush(shard: &RespShard, scope: Scope) {
    let Some(client) = shard.redis.clients.find(scope.client_id) else { return };
    let (user, action) = (
        client.state().user.clone(),
        format!("FLUSHDB in a script or transaction (database {})", scope.database),
    );
    audit::log(&user, client.address, &action, "requested");
}

/// Opens a database for a script's SELECT. Replies with the TTL that the database gives to new keys.
async fn open_database(shard: &RespShard, scope: Scope) -> Reply {
    let opened = async {
        databases::open(shard, scope.database).await?;
        shard.service.bucket_settings(scope.bucket()).await.map_err(Closed::Failed)
    };
    match opened.await {
        Ok(settings) if settings.mode == Mode::Lww => Reply::Integer(settings.ttl_ms as i64),
        Err(Closed::Failed(failure)) => Reply::Failed(failure),
        Ok(_) | Err(Closed::Taken) => {
            Reply::Unsupported(format!("the bucket {} of that database keeps siblings", scope.bucket()))
        }
    }
}

/// Replies with a flag for each database: whether clients have used it.
async fn open_databases(shard: &RespShard) -> Result<Reply, Box<Failure>> {
    let mut are_open = Vec::with_capacity(DATABASES);
    for number in 0..DATABASES {
        are_open.push(Reply::Boolean(databases::is_open(&shard.service, number).await?));
    }
    Ok(Reply::Array(are_open))
}

fn unknown() -> Reply {
    Reply::Unsupported("this node does not support the command in scripts".into())
}

/// The minimum COUNT of the larger pages. They stay far below the 8,000 values that `unpack` can return.
const PAGE_KEYS: i64 = 1000;
