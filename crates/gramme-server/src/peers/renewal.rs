//! Replaces a connection whose secret is being rotated out, or whose certificate has been replaced.
//!
//! Each side keeps sending on the old connection until it has another one itself, and only then shuts down its direction. So no message is
//! lost and no peer counts as disconnected, whichever node retires the secret first and whichever is slower to take up the new connection.

use super::Links;
use super::connection::Connection;
use super::keyring::RETIRED_MAX;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

#[derive(Clone)]
pub(super) struct Renewal {
    pub(super) links: Rc<Links>,
    pub(super) connection: Rc<Connection>,
    /// Releases the task that has dialled the connection, so that it dials again. `None` if the peer has dialled.
    pub(super) redial: Option<Rc<Notify>>,
}

impl Renewal {
    /// Ends the connection once it is `retired`, even if the peer does not cooperate.
    pub(super) async fn close_after(self, retired: impl Future<Output = ()>) {
        retired.await;
        let deadline = sleep(RETIRED_MAX);
        self.await_replacement().await;
        self.connection.finish();
        deadline.await;
        self.connection.sever();
    }

    /// Asks for a new connection, and waits until there is one, or the old one takes no more messages.
    pub(super) async fn await_replacement(&self) {
        let Renewal { links, connection, redial } = self;
        connection.is_retired.set(true);
        redial.iter().for_each(|redial| redial.notify_one());
        links.wake_dialer(connection.peer);
        let replaced = async {
            while connection.is_open() && !links.has_replacement(connection.peer) {
                sleep(POLL_INTERVAL).await;
            }
        };
        // A peer that does not know the new secret gets no replacement.
        let _ = timeout(RETIRED_MAX - FLUSH_TIME, replaced).await;
    }
}

/// The time that is left for the last messages on a connection without a replacement.
const FLUSH_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
