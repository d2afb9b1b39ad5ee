//! The handlers of the commands that the door runs itself: those with `Run::Door` in the command table.

use crate::doors::resp::commands::{
    acl, conflicts, flush, gramme, keyspace, publish, scan, script, slowlog, transaction,
};
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::session::{Session as Client, cluster, sentinel, server};
use crate::doors::resp::{RespShard, session};
use crate::service::Service;
use bytes::Bytes;
use gramme_commands::table::Entry;
use gramme_core::gossip::user::Right;
use gramme_wire::resp::Reply;
use std::pin::Pin;

pub(crate) enum Handler {
    /// Runs on the siblings of a key in any bucket. The function also gets the connection's bucket, as the default.
    Gramme(fn(&[Bytes], &'static str, &Service) -> Result<gramme::Command, Reply>),
    /// Runs on the state of the connection.
    Session(fn(&mut Client, &RespShard, &[Bytes]) -> Reply),
    /// Like `Session`, but async.
    Connection(for<'a> fn(&'a mut Client, &'a RespShard, &'a [Bytes]) -> ReplyFuture<'a>),
    /// Runs on a whole bucket or on the node.
    Server(for<'a> fn(&'a RespShard, Scope, &'a [Bytes]) -> ReplyFuture<'a>),
    /// Sends a message to the subscribers of a channel.
    Publish,
    /// Runs the command given as its arguments, and includes the steps taken in the reply.
    Explain,
}

/// The reply of an async handler.
pub(crate) type ReplyFuture<'a> = Pin<Box<dyn Future<Output = Reply> + 'a>>;

/// Returns `None` for key commands and scripts.
pub(crate) fn handler(entry: &Entry) -> Option<Handler> {
    use Handler::{Connection, Explain, Gramme, Publish, Server, Session};
    Some(match entry.name {
        "flushdb" => Server(|shard, scope, args| Box::pin(flush::flushdb(shard, scope, args))),
        "flushall" => Server(|shard, _, args| Box::pin(flush::flushall(shard, args))),
        "scan" => Server(|shard, scope, args| Box::pin(scan::scan(shard, scope, args))),
        "keys" => Server(|shard, scope, args| Box::pin(keyspace::keys(shard, scope, args))),
        "randomkey" => Server(|shard, scope, _| Box::pin(keyspace::randomkey(shard, scope))),
        "dbsize" => Server(|shard, scope, _| Box::pin(keyspace::dbsize(shard, scope))),
        "multi" => Session(Client::multi),
        "exec" => Connection(transaction::exec),
        "discard" => Session(Client::discard),
        "watch" => Connection(transaction::watch),
        "unwatch" => Session(Client::unwatch),
        "script" => Connection(script::script),
        "ping" => Connection(session::ping),
        "echo" => Session(Client::echo),
        "quit" => Session(Client::quit),
        "reset" => Session(Client::reset),
        "auth" => Session(Client::auth),
        "acl" => Connection(acl::acl),
        "select" => Connection(session::select),
        "hello" => Session(Client::hello),
        "client" => Connection(session::client::client),
        "command" => Session(|_, _, args| session::command::command(args)),
        "config" => Server(|shard, scope, args| Box::pin(session::config::config(shard, scope, args))),
        "info" => Connection(|session, shard, args| {
            Box::pin(server::info(Some(session), shard, session.scope, args))
        }),
        "slowlog" => Session(|_, shard, args| slowlog::slowlog(&shard.metrics.activity, args)),
        "latency" => Session(|_, shard, args| slowlog::latency(&shard.metrics.activity, args)),
        "time" => Session(|_, shard, _| server::time(&shard.service)),
        "sentinel" => Server(|shard, _, args| Box::pin(sentinel::sentinel(shard, args))),
        "cluster" => Server(|shard, scope, args| Box::pin(cluster::cluster(shard, scope, args))),
        "readonly" | "readwrite" | "asking" => {
            Session(|_, shard, _| cluster::refusal(&shard.service).unwrap_or(Reply::Ok))
        }
        "wait" | "waitaof" => {
            Session(|_, shard, args| crate::doors::resp::commands::wait::without_waiting(shard, args))
        }
        "monitor" => Session(Client::monitor),
        "role" => Session(Client::role),
        "publish" | "spublish" => Publish,
        "subscribe" | "psubscribe" | "ssubscribe" => {
            Connection(|session, _, args| Box::pin(session.subscribe(args)))
        }
        "unsubscribe" | "punsubscribe" | "sunsubscribe" => Session(Client::unsubscribe),
        "pubsub" => Connection(|session, shard, args| {
            let who = session.who();
            let may_read =
                move |bucket: &str, key: &[u8]| who.is_some_and(|who| who.may_with(Right::Read, bucket, key));
            Box::pin(publish::pubsub(shard, args, may_read))
        }),
        "gramme.get" => Gramme(gramme::get),
        "gramme.put" => Gramme(gramme::put),
        "gramme.resolve" => Gramme(gramme::resolve),
        "gramme.del" => Gramme(gramme::delete),
        "gramme.conflicts" => {
            Server(|shard, scope, args| Box::pin(conflicts::run(&shard.service, scope, args)))
        }
        "gramme.buckets" => Server(|shard, _, _| Box::pin(server::buckets(&shard.service))),
        "gramme.explain" => Explain,
        "gramme.consistency" => Session(Client::consistency),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use gramme_commands::table::{self, Run};

    #[test]
    fn the_door_has_a_handler_for_exactly_its_own_commands() {
        for entry in table::all() {
            assert_eq!(super::handler(entry).is_some(), matches!(entry.run, Run::Door), "{}", entry.name);
        }
    }
}
