//! Asks a bucket's leader what keeps it busy, and kills its scripts. A slow script blocks the whole bucket, as in Redis.

use super::remote::ask_remote;
use super::{Group, ask, describe_timeout, is_responsive};
use crate::shard::state::Source;
use crate::strict::Strict;
use futures_util::future::join_all;
use gramme_core::strict::StrictBucket;
use gramme_wire::Reason;
use gramme_wire::strict::{StrictReply, StrictRequest};

/// Aborts the script that the bucket's leader runs. Returns whether there was one.
pub(crate) async fn kill_script(node: &Strict, bucket: &str) -> bool {
    let Some(group) = Group::named(node, bucket) else { return false };
    ask_leaders(node, &group.bucket, true).await.iter().any(|(_, running_ms)| running_ms.is_some())
}

/// Explains a timeout, if the bucket has a leader that runs a script.
pub(super) async fn running_script(node: &Strict, bucket: &StrictBucket) -> Option<Reason> {
    let replies = ask_leaders(node, bucket, false).await;
    let (leader, running_ms) =
        replies.into_iter().find_map(|(leader, running_ms)| Some((leader, running_ms?)))?;
    let leader = match leader {
        Source::Member(member) => node.name_of(member),
        Source::Region(remote) => format!("a node of region {}", node.region_name(remote.region)),
    };
    Some(Reason::Strict(format!(
        "the strict bucket {} is busy: its leader, {leader}, has run a script for {running_ms} ms: wait, or end it with SCRIPT KILL",
        bucket.name
    )))
}

/// Returns the homes that believe that they lead, each with the time for which it has run a script.
async fn ask_leaders(node: &Strict, bucket: &StrictBucket, kill: bool) -> Vec<(Source, Option<u64>)> {
    let ask = async |home: Source| {
        let (request, timeout) = (StrictRequest::Script { kill }, describe_timeout(node));
        let reply = match &home {
            &Source::Member(member) if !is_responsive(node, member) => return None,
            &Source::Member(member) => ask(node, member, bucket.group, request, timeout).await?,
            Source::Region(remote) => ask_remote(node, remote, bucket.group, request, timeout).await?,
        };
        if let StrictReply::Script { running_ms } = reply { Some((home, running_ms)) } else { None }
    };
    join_all(super::door::homes(node, bucket).into_iter().map(ask)).await.into_iter().flatten().collect()
}
