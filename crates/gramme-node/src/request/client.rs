//! What a door knows about the client of a request.

use crate::env::Mono;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use tokio::sync::Notify;

/// The state of a client's connection. The default is that of a client which never leaves.
#[derive(Clone, Debug, Default)]
pub struct ClientState {
    /// When the client's socket was last drained, if known. The request arrived after that.
    pub emptied: Option<Mono>,
    pub departure: Option<Departure>,
}

/// Tells the requests of one connection that its client has closed it, or at least its sending half. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Departure(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    has_left: AtomicBool,
    is_cancelled: AtomicBool,
    left: Notify,
}

impl Departure {
    /// Reports that the client has left.
    pub fn report(&self) {
        if !self.0.has_left.swap(true, SeqCst) {
            self.0.left.notify_waiters();
        }
    }

    pub fn has_left(&self) -> bool {
        self.0.has_left.load(SeqCst)
    }

    /// Resolves once the client has left.
    pub async fn wait(&self) {
        let left = self.0.left.notified();
        if !self.has_left() {
            left.await;
        }
    }

    /// Records that a request was dropped because its client had left. The rest of its pipeline must not run either.
    pub(crate) fn cancel(&self) {
        self.0.is_cancelled.store(true, SeqCst);
    }

    /// Whether a request was dropped because its client had left.
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(SeqCst)
    }
}
