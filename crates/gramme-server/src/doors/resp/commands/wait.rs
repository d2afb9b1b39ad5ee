//! WAIT and WAITAOF: how many nodes have confirmed all writes of a connection (`docs/redis.md#wait`).
//!
//! The first copy of a write stands for Redis's master, and the others for its replicas.

use crate::doors::resp::{RespShard, word};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use gramme_commands::numbers::integer;
use gramme_wire::resp::Reply;
use gramme_wire::transact::Receipt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A WAIT or WAITAOF.
pub(crate) struct AwaitedCopies {
    /// How many copies the client wants, including the first.
    wanted: u8,
    counted: Counted,
    /// The deadline, or `None` to wait forever.
    deadline: Option<Instant>,
    /// When to query the homes again, and the pause after that.
    next: Instant,
    pause: Duration,
    _blocked: Arc<()>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Counted {
    All,
    Durable,
    /// WAITAOF in a cluster that keeps nothing on disk.
    Nothing,
}

impl AwaitedCopies {
    /// Reads `WAIT numreplicas timeout` or `WAITAOF numlocal numreplicas timeout`.
    fn parse(shard: &RespShard, args: &[Bytes]) -> Result<AwaitedCopies, Reply> {
        let (counted, copies) = match &*word(&args[0]) {
            "wait" => (Counted::All, integer(&args[1])?.saturating_add(1)),
            _ => parse_waitaof(shard, args)?,
        };
        let timeout_ms = gramme_commands::numbers::timeout_ms(&args[args.len() - 1])?;
        if timeout_ms + shard.service.cluster.time_ms() > i64::MAX as u64 {
            return Err(Reply::err("timeout is out of range"));
        }
        let now = Instant::now();
        Ok(AwaitedCopies {
            wanted: copies.clamp(0, u8::MAX.into()) as u8,
            counted,
            deadline: now.checked_add(Duration::from_millis(timeout_ms)).filter(|_| timeout_ms > 0),
            next: now,
            pause: PAUSE_MIN,
            _blocked: shard.redis.blocked.clone(),
        })
    }

    /// Returns the reply based on what is known now.
    pub(crate) fn reply(&self, shard: &RespShard) -> Reply {
        let copies = i64::from(self.copies(shard));
        let replicas = Reply::Integer((copies - 1).max(0));
        match self.counted {
            Counted::All => replicas,
            Counted::Durable | Counted::Nothing => {
                Reply::Array(vec![Reply::Integer(copies.min(1)), replicas])
            }
        }
    }

    /// Returns the reply if the client need not wait any longer.
    fn finished(&self, shard: &RespShard) -> Option<Reply> {
        let is_over = self.deadline.is_some_and(|end| Instant::now() >= end);
        (is_over || self.copies(shard) >= self.wanted).then(|| self.reply(shard))
    }

    pub(crate) async fn due(&self) {
        tokio::time::sleep_until(self.deadline.map_or(self.next, |end| end.min(self.next))).await;
    }

    /// Queries the homes about the writes that have too few copies. Returns `None` if the client must keep waiting.
    pub(crate) async fn retry(&mut self, shard: &RespShard) -> Option<Reply> {
        let is_lacking =
            |receipt: &Receipt| self.count(receipt) < self.wanted.min(shard.node.layout().n() as u8);
        let lacking = shard.receipts.borrow().to_confirm().into_iter().filter(is_lacking).collect::<Vec<_>>();
        let confirming = stream::iter(lacking)
            .for_each_concurrent(CONCURRENT_QUERIES, |receipt| shard.confirm(receipt, self.wanted));
        let limit = Instant::now() + shard.service.cluster.timeouts.request();
        // On timeout, whatever has been confirmed so far counts.
        let _ = tokio::time::timeout_at(self.deadline.map_or(limit, |end| end.min(limit)), confirming).await;
        (self.next, self.pause) = (Instant::now() + self.pause, (2 * self.pause).min(PAUSE_MAX));
        self.finished(shard)
    }

    fn copies(&self, shard: &RespShard) -> u8 {
        shard.receipts.borrow().fewest(|receipt| self.count(receipt))
    }

    fn count(&self, receipt: &Receipt) -> u8 {
        match self.counted {
            Counted::All => receipt.copies,
            Counted::Durable => receipt.durable,
            Counted::Nothing => 0,
        }
    }
}

/// Returns the reply to WAIT or WAITAOF, or what the client must wait for.
pub(crate) async fn start(shard: &RespShard, args: &[Bytes]) -> Result<Reply, Box<AwaitedCopies>> {
    let awaited = match AwaitedCopies::parse(shard, args) {
        Ok(awaited) => awaited,
        Err(refusal) => return Ok(refusal),
    };
    let blank = shard.receipts.borrow_mut().blank_if_unwritten();
    if let Some(blank) = blank {
        let _ = tokio::time::timeout(PAUSE_MAX, shard.confirm(blank, u8::MAX)).await;
    }
    awaited.finished(shard).ok_or_else(|| Box::new(awaited))
}

/// WAIT or WAITAOF in a transaction, where they do not block.
pub(crate) fn without_waiting(shard: &RespShard, args: &[Bytes]) -> Reply {
    AwaitedCopies::parse(shard, args).map_or_else(|refusal| refusal, |awaited| awaited.reply(shard))
}

fn parse_waitaof(shard: &RespShard, args: &[Bytes]) -> Result<(Counted, i64), Reply> {
    let local = integer(&args[1])?;
    if !(0..=1).contains(&local) {
        return Err(Reply::err("value is out of range, value must between 0 and 1"));
    }
    let replicas = integer(&args[2]).ok().filter(|&count| count >= 0);
    let replicas = replicas.ok_or_else(|| Reply::err("value is out of range, must be positive"))?;
    let copies = if replicas > 0 { replicas.saturating_add(1) } else { local };
    match shard.service.store.name() {
        "memory" if local > 0 => {
            Err(Reply::err("WAITAOF cannot be used when numlocal is set but appendonly is disabled."))
        }
        "memory" => Ok((Counted::Nothing, copies)),
        _ => Ok((Counted::Durable, copies)),
    }
}

const CONCURRENT_QUERIES: usize = 64;
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
