//! Sends a client what waits in its [inbox](crate::doors::resp::state::inbox).

use super::Session;
use crate::doors::resp::RespShard;
use bytes::Buf;
use gramme_wire::Outgoing;
use gramme_wire::resp::{Replies, Reply, Version};

impl Session {
    /// Whether anything in the inbox could be sent. Another connection may redirect its invalidations to this one at any time.
    pub(in crate::doors::resp) fn takes_pushes(&self) -> bool {
        self.tracker.is_some()
            || self.monitoring.is_some()
            || self.version == Version::Resp3
            || self.has_subscriptions()
    }

    /// Moves the inbox into the output buffer, unless the client has much to read already.
    pub(in crate::doors::resp) fn take_pushes(&mut self, shard: &RespShard, out: &mut Outgoing) {
        if out.remaining() > AHEAD_BYTES {
            return;
        }
        let Some(mut waiting) = self.client_entry.client().inbox.take() else { return };
        let invalidations = self.invalidations(shard, &mut waiting);
        if self.monitoring.is_some() && !self.scope.is_admin {
            return self.client_entry.client().kill();
        }
        let lines = waiting
            .monitored
            .iter()
            .filter(|_| self.monitoring.is_some())
            .map(|line| Reply::Status(line.to_string()));
        for message in invalidations.into_iter().chain(lines) {
            message.write(&mut Replies::new(self.version, out));
        }
    }
}

const AHEAD_BYTES: usize = 1 << 20;
