//! The bandwidth of the links between regions. Each direction sends its bulk messages in order, and small ones overtake them.

use gramme_wire::Message;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Links {
    /// The bandwidth of each direction, or 0 for no limit.
    pub bytes_per_s: u64,
    /// The bytes that have been sent between regions, in all directions.
    pub carried_bytes: u64,
    /// For each sending and receiving region: until when the link is busy with small messages, and with all messages.
    busy_until: BTreeMap<(usize, usize), (u64, u64)>,
    /// For each sending and receiving host: when its last bulk message has been transmitted.
    bulk_until: BTreeMap<(usize, usize), u64>,
}

impl Links {
    /// Queues a frame. Returns after how many nanoseconds it has been transmitted. Host h is in region h modulo `regions`.
    pub(super) fn transmit(
        &mut self,
        (from, to): (usize, usize),
        regions: usize,
        message: &Message,
        bytes: usize,
        now: u64,
    ) -> u64 {
        if self.bytes_per_s == 0 || from % regions == to % regions {
            return 0;
        }
        self.carried_bytes += bytes as u64;
        let takes = bytes as u64 * 1_000_000_000 / self.bytes_per_s;
        let (small, all) = self.busy_until.entry((from % regions, to % regions)).or_default();
        *all = now.max(*all) + takes;
        if message.body.is_bulk() {
            self.bulk_until.insert((from, to), *all);
            return *all - now;
        }
        *small = now.max(*small) + takes;
        *small - now
    }

    /// Returns a counter that grows while bulk messages from one host to another are queued. TCP would give each a share of the link.
    pub(super) fn bulk_progress(&self, from: usize, to: usize, now: u64) -> u64 {
        self.bulk_until.get(&(from, to)).map_or(0, |&until| until.min(now))
    }
}
