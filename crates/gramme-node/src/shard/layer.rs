//! The handles of a shard's layers. Each has private state, and dereferences to the handle below it. So a layer can use all those below,
//! and none above.

use crate::env::{Fact, ShardTask};
use crate::shard::Shard;
use gramme_wire::{Failure, Reason};
use std::task::{Context, Waker};
use tokio::sync::oneshot;

/// Defines a handle, and the state behind it, whose field `below` has the handle of the next layer.
macro_rules! layer {
    ($(#[$doc:meta])* pub struct $handle:ident($state:ident { below: $below:ty, $($fields:tt)* });) => {
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $handle(std::rc::Rc<$state>);

        pub struct $state {
            below: $below,
            $($fields)*
        }

        impl std::ops::Deref for $handle {
            type Target = $state;

            fn deref(&self) -> &$state {
                &self.0
            }
        }

        impl std::ops::Deref for $state {
            type Target = $below;

            fn deref(&self) -> &$below {
                &self.below
            }
        }

        impl $crate::shard::Layer for $handle {
            fn shard(&self) -> &$crate::shard::Shard {
                self
            }
        }
    };
}
pub(crate) use layer;

/// A handle. Its tasks get a clone of it.
pub(crate) trait Layer: Clone + 'static {
    fn shard(&self) -> &Shard;

    /// Runs this work on a task of its own, in the background.
    fn spawn(&self, name: &'static str, work: impl AsyncFnOnce(Self) + 'static) {
        let node = self.clone();
        self.shard().env.spawn(name, async move { work(node).await });
    }

    /// Runs a request on a task of its own and resolves with its result.
    async fn task<T: 'static>(
        &self,
        name: &'static str,
        work: impl AsyncFnOnce(&Self) -> Result<T, Failure> + 'static,
    ) -> Result<T, Failure> {
        let (sender, receiver) = oneshot::channel();
        self.shard().enter();
        self.spawn(name, async move |node| {
            // This fails if the client has disconnected. Then nobody needs the result.
            let _ = sender.send(work(&node).await);
            node.shard().leave();
        });
        receiver.await.unwrap_or_else(|_| Err(Failure::not_applied(Reason::Unavailable)))
    }

    /// Runs work on a shard of this node, which may be this one. Returns `None` if that shard stops first.
    async fn on_shard<T: Send + 'static>(
        &self,
        shard: usize,
        work: impl AsyncFnOnce(Self) -> T + Send + 'static,
    ) -> Option<T> {
        if shard == self.shard().options.shard {
            return Some(work(self.clone()).await);
        }
        let (sender, receiver) = oneshot::channel();
        let start = |node: &Self| {
            now_or_later(node, "for another shard", async |node| _ = sender.send(work(node).await))
        };
        self.shard().env.notify_shard(shard, Fact::Task(ShardTask::new(start)));
        receiver.await.ok()
    }
}

impl Layer for Shard {
    fn shard(&self) -> &Shard {
        self
    }
}

/// Starts work inline, and moves it to its own task only if it has to wait.
pub(crate) fn now_or_later<L: Layer>(node: &L, name: &'static str, work: impl AsyncFnOnce(L) + 'static) {
    let (server, shard) = (node.clone(), node.shard());
    let mut work = Box::pin(async move { work(server).await });
    let ready = work.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
    if !ready {
        shard.tasks.served.set(shard.tasks.served.get() + 1);
        // The first poll used a no-op waker. The new task polls the work again, which registers its real waker.
        shard.spawn(name, async move |shard| {
            work.await;
            shard.tasks.served.set(shard.tasks.served.get() - 1);
        });
    }
}
