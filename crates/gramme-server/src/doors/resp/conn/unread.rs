//! Disconnects clients that do not read their replies or messages.

use crate::doors::resp::RespShard;
use crate::doors::resp::session::Session;
use crate::doors::resp::state::clients::Client;
use crate::keys::SlowReader;
use crate::telemetry::metrics::ShardMetrics;
use gramme_core::limits::{ARRIVING_SMALL_BYTES, SUBSCRIBER_BYTES_MAX, UNREAD_CLIENT_BYTES_MAX};

/// Records how many bytes of replies are waiting for a session's client, and disconnects clients that exceed the limits.
pub(crate) fn note(shard: &RespShard, session: &mut Session, bytes: usize) {
    if bytes <= ARRIVING_SMALL_BYTES && !session.has_unread {
        return;
    }
    session.has_unread = bytes > ARRIVING_SMALL_BYTES;
    shard.keys.unread.note(&shard.metrics, session.client_entry.client().clone(), bytes);
}

/// Counts and logs the disconnection of a subscriber that has not read its messages.
pub(crate) fn report_slow_subscriber(shard: &RespShard, session: &Session) {
    shard.metrics.event("messages_unread").inc();
    let client = session.client_entry.client();
    let state = client.state();
    tracing::warn!(
        client = %client.address, name = %String::from_utf8_lossy(&state.name), user = state.user, max = SUBSCRIBER_BYTES_MAX,
        "a Redis client did not read its pub/sub messages and was disconnected: it exceeded the output buffer limit for subscribers"
    );
}

impl SlowReader for Client {
    fn id(&self) -> i64 {
        self.id
    }

    fn is_leaving(&self) -> bool {
        Client::is_leaving(self)
    }

    fn disconnect(&self, metrics: &ShardMetrics, bytes: usize, all_max: usize) {
        self.kill();
        metrics.event("answers_unread").inc();
        let state = self.state();
        tracing::warn!(
            client = %self.address, name = %String::from_utf8_lossy(&state.name), user = state.user, unread_bytes = bytes,
            client_max = UNREAD_CLIENT_BYTES_MAX, all_max,
            "a Redis client did not read its replies and was disconnected: they exceeded the output buffer limit for one client or for all clients"
        );
    }
}
