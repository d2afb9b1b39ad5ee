//! The exchange of filters on one peer connection, in both directions.

use super::filter::{Filter, Slot};
use super::{Announcement, Interests, Watcher};
use crate::peers::connection::Connection;
use gramme_wire::pubsub::PubSub;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::timeout;

#[derive(Default)]
pub(in crate::peers) struct Exchange {
    /// Whether this node has asked for the peer's filter.
    has_asked: Cell<bool>,
    /// The peer's filter. Without one, the peer gets every message.
    filter: RefCell<Option<Filter>>,
    /// Exists once the peer has asked for this node's filter.
    announcer: OnceCell<Announcer>,
}

struct Announcer {
    task: AbortHandle,
    /// The last version that the peer has acknowledged.
    acknowledged: watch::Sender<u64>,
}

impl Exchange {
    /// Returns whether the peer may have a subscriber in one of these slots. The first call asks for the peer's filter, so a connection
    /// that carries no published messages causes no announcements.
    pub(in crate::peers) fn peer_wants(&self, connection: &Connection, slots: &[Slot]) -> bool {
        if !self.has_asked.get() {
            self.has_asked.set(connection.queue_pubsub(&PubSub::WatchInterests { number: 0 }));
        }
        self.filter.borrow().as_ref().is_none_or(|filter| filter.contains_any(slots))
    }

    pub(in crate::peers) fn set_peer_filter(&self, bitmap: &[u8]) {
        self.filter.replace(Filter::decode(bitmap));
    }

    pub(super) fn peer_filter(&self) -> Option<Filter> {
        self.filter.borrow().clone()
    }

    /// Sends this node's filter to the peer, now and whenever it changes, until [`Exchange::stop`].
    pub(in crate::peers) fn start_announcing(&self, connection: &Rc<Connection>, interests: &Arc<Interests>) {
        self.announcer.get_or_init(|| {
            let (acknowledged, acknowledgements) = watch::channel(0);
            let watcher = interests.watch(connection.number);
            let task = spawn_local(announce_loop(connection.clone(), watcher, acknowledgements));
            Announcer { task: task.abort_handle(), acknowledged }
        });
    }

    pub(in crate::peers) fn record_acknowledgement(&self, version: u64) {
        if let Some(announcer) = self.announcer.get() {
            announcer.acknowledged.send_replace(version);
        }
    }

    /// Ends the announcements, because the connection has ended.
    pub(in crate::peers) fn stop(&self) {
        if let Some(announcer) = self.announcer.get() {
            announcer.task.abort();
        }
    }
}

/// Keeps one announcement in flight, so that the changes during a round trip share the next one. Sends again if no acknowledgement comes,
/// since a full queue drops frames.
async fn announce_loop(
    connection: Rc<Connection>,
    mut watcher: Watcher,
    mut acknowledgements: watch::Receiver<u64>,
) {
    let mut latest = watcher.interests.latest.subscribe();
    loop {
        let Announcement { version, filter } = latest.borrow_and_update().clone();
        connection.queue_pubsub(&PubSub::Interests { number: version, filter: filter.encode() });
        let acknowledged = acknowledgements.wait_for(|&acknowledged| acknowledged >= version);
        if timeout(RESEND_INTERVAL, acknowledged).await.is_err() {
            continue;
        }
        watcher.record_applied(version);
        if latest.changed().await.is_err() {
            return;
        }
    }
}

const RESEND_INTERVAL: Duration = Duration::from_secs(2);
