//! Commands that wait until a key has something for them, such as BLPOP. The command runs again each time that one of its keys has
//! changed, and the client's later commands wait behind it.

use super::ShardHandle;
use super::command::Command;
use super::slow::Began;
use crate::peers::Delivery;
use bytes::Bytes;
use futures_util::future::select_all;
use gramme_wire::resp::Reply;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

/// A command whose client waits.
pub(super) struct Waiting {
    pub(super) command: Command,
    /// The words of the command, to check its permissions again.
    pub(super) args: Vec<Bytes>,
    pub(super) began: Began,
    /// The answer if nothing comes.
    nothing: Reply,
    /// `None` to wait for ever.
    end: Option<tokio::time::Instant>,
    arrivals: Vec<Arc<Notify>>,
    _blocked: Arc<()>,
}

impl Waiting {
    /// Returns what the client waits for, if the command has found nothing and may wait.
    pub(super) fn begin(
        shard: &ShardHandle,
        command: Command,
        args: Vec<Bytes>,
        began: Began,
        nothing: Reply,
    ) -> Waiting {
        let arrivals = &shard.service.redis.arrivals;
        let arrivals = command.keys().map(|key| arrivals.of(shard, key)).collect();
        let patience = command.patience().flatten();
        let end = patience.and_then(|patience| tokio::time::Instant::now().checked_add(patience));
        let blocked = shard.service.redis.blocked.clone();
        Waiting { command, args, began, nothing, end, arrivals, _blocked: blocked }
    }

    /// Resolves when the command should run again, or its time is over. The caller may drop this and call it again.
    pub(super) async fn due(&self) {
        let changes = select_all(self.arrivals.iter().map(|changed| Box::pin(changed.notified())));
        match self.end {
            None => _ = changes.await,
            Some(end) => tokio::select! {
                _ = changes => {}
                () = tokio::time::sleep_until(end) => {}
            },
        }
    }

    /// Runs the command again. Returns its answer and what is on its way to the client with it, or `None` if the client still waits.
    pub(super) async fn again(&mut self, shard: &ShardHandle) -> Option<(Reply, Vec<Delivery>)> {
        self.began.at = Instant::now();
        let (answer, deliveries) = self.command.run_waiting(shard).await;
        if answer != self.nothing {
            self.wake_next();
            return Some((answer, deliveries));
        }
        let is_over = self.end.is_some_and(|end| tokio::time::Instant::now() >= end);
        // Redis answers this whatever the command would have found.
        is_over.then_some((Reply::NoArray, Vec::new()))
    }

    /// Wakes the next client in line, since the keys may have more than this one has taken.
    pub(super) fn wake_next(&self) {
        self.arrivals.iter().for_each(|changed| changed.notify_one());
    }
}
