//! The channels of openraft's runtime. All but the watch channel are tokio's. That one wakes its receivers in a random order, so a seed of
//! the simulator would not replay.

use crate::signal::Signal;
use openraft::async_runtime::{self as runtime, watch};
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use tokio::sync::{mpsc, oneshot};

pub(super) struct Channels;

/// Lets this crate implement the library's traits for a type of tokio.
#[derive(Clone)]
pub(super) struct Tokio<T>(T);

pub(super) type Mutex<T> = Tokio<tokio::sync::Mutex<T>>;

impl<T: 'static> runtime::Mutex<T> for Mutex<T> {
    type Guard<'a> = tokio::sync::MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        Tokio(value.into())
    }

    fn lock(&self) -> impl Future<Output = Self::Guard<'_>> {
        self.0.lock()
    }
}

impl runtime::Oneshot for Channels {
    type Sender<T> = Tokio<oneshot::Sender<T>>;
    type Receiver<T> = oneshot::Receiver<T>;
    type ReceiverError = oneshot::error::RecvError;

    fn channel<T>() -> (Self::Sender<T>, Self::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (Tokio(sender), receiver)
    }
}

impl<T> runtime::OneshotSender<T> for Tokio<oneshot::Sender<T>> {
    fn send(self, value: T) -> Result<(), T> {
        self.0.send(value)
    }
}

impl runtime::Mpsc for Channels {
    type Sender<T> = Tokio<mpsc::Sender<T>>;
    type Receiver<T> = Tokio<mpsc::Receiver<T>>;
    type WeakSender<T> = Tokio<mpsc::WeakSender<T>>;

    fn channel<T>(capacity: usize) -> (Self::Sender<T>, Self::Receiver<T>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (Tokio(sender), Tokio(receiver))
    }
}

impl<T> runtime::MpscSender<Channels, T> for Tokio<mpsc::Sender<T>> {
    async fn send(&self, value: T) -> Result<(), runtime::SendError<T>> {
        self.0.send(value).await.map_err(|error| runtime::SendError(error.0))
    }

    fn downgrade(&self) -> Tokio<mpsc::WeakSender<T>> {
        Tokio(self.0.downgrade())
    }
}

impl<T> runtime::MpscWeakSender<Channels, T> for Tokio<mpsc::WeakSender<T>> {
    fn upgrade(&self) -> Option<Tokio<mpsc::Sender<T>>> {
        self.0.upgrade().map(Tokio)
    }
}

impl<T> runtime::MpscReceiver<T> for Tokio<mpsc::Receiver<T>> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> {
        self.0.recv()
    }

    fn try_recv(&mut self) -> Result<T, runtime::TryRecvError> {
        self.0.try_recv().map_err(|error| match error {
            mpsc::error::TryRecvError::Empty => runtime::TryRecvError::Empty,
            mpsc::error::TryRecvError::Disconnected => runtime::TryRecvError::Disconnected,
        })
    }
}

struct Watched<T> {
    value: RefCell<T>,
    version: Cell<u64>,
    senders: Cell<usize>,
    changed: Signal,
}

pub(super) struct WatchSender<T>(Rc<Watched<T>>);

pub(super) struct WatchReceiver<T> {
    watched: Rc<Watched<T>>,
    seen_version: u64,
}

impl runtime::Watch for Channels {
    type Sender<T> = WatchSender<T>;
    type Receiver<T> = WatchReceiver<T>;
    type Ref<'a, T: 'a> = Ref<'a, T>;

    fn channel<T>(value: T) -> (WatchSender<T>, WatchReceiver<T>) {
        let watched = Rc::new(Watched {
            value: value.into(),
            version: 0.into(),
            senders: 1.into(),
            changed: Signal::default(),
        });
        (WatchSender(watched.clone()), WatchReceiver { watched, seen_version: 0 })
    }
}

impl<T> runtime::WatchSender<Channels, T> for WatchSender<T> {
    fn send(&self, value: T) -> Result<(), watch::SendError<T>> {
        let has_receivers = Rc::strong_count(&self.0) > self.0.senders.get();
        if !has_receivers {
            return Err(watch::SendError(value));
        }
        self.send_if_modified(|current| {
            *current = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let is_modified = modify(&mut self.0.value.borrow_mut());
        if is_modified {
            self.0.version.set(self.0.version.get() + 1);
            self.0.changed.notify();
        }
        is_modified
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.0.value.borrow()
    }

    fn subscribe(&self) -> WatchReceiver<T> {
        WatchReceiver { watched: self.0.clone(), seen_version: self.0.version.get() }
    }
}

impl<T> Clone for WatchSender<T> {
    fn clone(&self) -> Self {
        self.0.senders.set(self.0.senders.get() + 1);
        WatchSender(self.0.clone())
    }
}

impl<T> Drop for WatchSender<T> {
    fn drop(&mut self) {
        self.0.senders.set(self.0.senders.get() - 1);
        if self.0.senders.get() == 0 {
            self.0.changed.notify();
        }
    }
}

impl<T> runtime::WatchReceiver<Channels, T> for WatchReceiver<T> {
    async fn changed(&mut self) -> Result<(), watch::RecvError> {
        let (watched, seen_version) = (&self.watched, self.seen_version);
        let outcome = || match watched.version.get() {
            version if version != seen_version => Some(Ok(version)),
            _ => (watched.senders.get() == 0).then_some(Err(watch::RecvError(()))),
        };
        self.seen_version = watched.changed.wait_for(outcome).await?;
        Ok(())
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.watched.value.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.seen_version = self.watched.version.get();
        self.watched.value.borrow()
    }
}

impl<T> Clone for WatchReceiver<T> {
    fn clone(&self) -> Self {
        WatchReceiver { watched: self.watched.clone(), seen_version: self.seen_version }
    }
}
