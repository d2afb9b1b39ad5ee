//! FLUSHDB and FLUSHALL. They work partition by partition (`docs/protocol/deletes.md#flushes`).

use crate::doors::resp::RespShard;
use crate::doors::resp::conn::scope::Scope;
use crate::keys::{buckets, databases};
use crate::service::multi_write_failure;
use bytes::Bytes;
use gramme_commands::are_flush_options;
use gramme_core::limits::DATABASES;
use gramme_wire::Failure;
use gramme_wire::resp::Reply;
use std::cell::Cell;

/// `FLUSHDB [ASYNC | SYNC]`.
pub(crate) async fn flushdb(shard: &RespShard, scope: Scope, args: &[Bytes]) -> Reply {
    flush(shard, scope.database..scope.database + 1, args).await
}

/// `FLUSHALL [ASYNC | SYNC]`.
pub(crate) async fn flushall(shard: &RespShard, args: &[Bytes]) -> Reply {
    flush(shard, 0..DATABASES, args).await
}

async fn flush(shard: &RespShard, databases: std::ops::Range<usize>, args: &[Bytes]) -> Reply {
    if !are_flush_options(&args[1..]) {
        return Reply::err("syntax error");
    }
    let deleted = Cell::new(0);
    for number in databases {
        if let Err(failure) = clear(shard, number, &deleted).await {
            return match deleted.get() {
                // Deletes may have been in flight on other partitions.
                0 => Reply::Failed(multi_write_failure(failure, true)),
                keys => Reply::err(format_args!(
                    "{keys} keys were deleted and others were not, so send it again: {failure} (outcome=maybe_applied)"
                )),
            };
        }
    }
    Reply::Ok
}

async fn clear(shard: &RespShard, number: usize, deleted: &Cell<usize>) -> Result<(), Box<Failure>> {
    let service = &*shard.service;
    let note = |cleared: &buckets::Cleared| {
        deleted.set(deleted.get() + cleared.keys);
        shard.note_receipts(cleared.receipts.iter().copied());
    };
    if number == 0 || databases::is_open(service, number).await? {
        buckets::clear(service, databases::BUCKETS[number], &note).await?;
    }
    Ok(())
}
