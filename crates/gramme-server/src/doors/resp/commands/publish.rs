//! PUBLISH, SPUBLISH and PUBSUB, which span the subscribers of all nodes.

use crate::doors::resp::session::{unknown_subcommand, wrong_arity};
use crate::doors::resp::{RespShard, word};
use crate::peers::sentinel_events;
use bytes::Bytes;
use gramme_core::notifications::channel_key;
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;

/// `PUBLISH channel message` and `SPUBLISH channel message`.
pub(crate) struct Publish {
    subject: Subject,
    channel: Bytes,
    message: Bytes,
}

impl Publish {
    pub(crate) fn parse(args: &[Bytes]) -> Result<Publish, Reply> {
        if sentinel_events::is_reserved(&args[1]) {
            return Err(Reply::err(
                "this channel is reserved for sentinel events, so clients cannot publish to it: choose another name",
            ));
        }
        let is_sharded = args[0].eq_ignore_ascii_case(b"spublish");
        let subject = if is_sharded { Subject::ShardChannel } else { Subject::Channel };
        Ok(Publish { subject, channel: args[1].clone(), message: args[2].clone() })
    }

    /// Sends the message before the first await, so that messages published in one batch stay in order.
    pub(crate) async fn run(&self, shard: &RespShard) -> Reply {
        Reply::Integer(shard.relay.publish(self.subject, &self.channel, &self.message).await as i64)
    }
}

/// `PUBSUB subcommand [argument...]`. A keyspace channel appears to have no subscribers unless `may_read` accepts its bucket and key.
pub(crate) async fn pubsub(
    shard: &RespShard,
    args: &[Bytes],
    may_read: impl Fn(&str, &[u8]) -> bool,
) -> Reply {
    let is_visible = |name: &Bytes| channel_key(name).is_none_or(|(bucket, key)| may_read(bucket, key));
    let relay = &shard.relay;
    let subcommand = &*word(&args[1]);
    let subject = if subcommand.starts_with("shard") { Subject::ShardChannel } else { Subject::Channel };
    match (subcommand, &args[2..]) {
        ("channels" | "shardchannels", pattern @ ([] | [_])) => {
            let pattern = pattern.first().cloned().unwrap_or(Bytes::from_static(b"*"));
            let names = relay.list(subject, pattern).await;
            Reply::values(names.into_keys().filter(is_visible))
        }
        ("numsub" | "shardnumsub", names) => {
            let counts = relay.count(subject, names).await;
            let pair = |name: &Bytes| {
                let count = counts.get(name).filter(|_| is_visible(name)).copied().unwrap_or_default();
                [Reply::Value(name.clone()), Reply::Integer(count as i64)]
            };
            Reply::Array(names.iter().flat_map(pair).collect())
        }
        ("numpat", []) => {
            let patterns = relay.list(Subject::Pattern, Bytes::from_static(b"*")).await;
            Reply::Integer(patterns.len() as i64)
        }
        ("channels" | "shardchannels" | "numpat", _) => wrong_arity(&format!("pubsub|{subcommand}")),
        _ => unknown_subcommand("PUBSUB", &args[1]),
    }
}
