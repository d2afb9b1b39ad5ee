//! Lets the tasks of one shard wait until something becomes true. All of them run on one thread, so a list of wakers
//! in a cell is enough, without locks. The code that changes the state calls [`Signal::notify`].

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// Tasks that wait for a state of this shard to change.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    waiting: RefCell<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The wakers, in the order in which their tasks registered. They are woken in the same order.
    wakers: Vec<Waker>,
    /// The addresses of the tasks in `wakers`, once there are too many for a linear search.
    known: BTreeSet<usize>,
}

impl Signal {
    /// Wakes all tasks that wait.
    pub(crate) fn notify(&self) {
        let mut wakers = std::mem::take(&mut *self.waiting.borrow_mut()).wakers;
        for waker in wakers.drain(..) {
            waker.wake();
        }
        // Reuses the allocation for the next waiters.
        let mut waiting = self.waiting.borrow_mut();
        if waiting.wakers.is_empty() && wakers.capacity() <= LINEAR_SEARCH_MAX {
            waiting.wakers = wakers;
        }
    }

    /// Registers a task to be woken at the next [`Signal::notify`].
    pub(crate) fn register(&self, cx: &Context<'_>) {
        let mut waiting = self.waiting.borrow_mut();
        let Waiting { wakers, known } = &mut *waiting;
        let address = |waker: &Waker| waker.data() as usize;
        if wakers.len() == LINEAR_SEARCH_MAX {
            known.extend(wakers.iter().map(address));
        }
        let may_be_known = wakers.len() < LINEAR_SEARCH_MAX || known.contains(&address(cx.waker()));
        if may_be_known && wakers.iter().rev().any(|waker| waker.will_wake(cx.waker())) {
            return;
        }
        if wakers.len() >= LINEAR_SEARCH_MAX {
            known.insert(address(cx.waker()));
        }
        wakers.push(cx.waker().clone());
    }

    /// Calls `check` immediately and after every notification, and resolves with the first `Some` that it returns.
    pub(crate) fn wait_for<'a, T>(
        &'a self,
        mut check: impl FnMut() -> Option<T> + 'a,
    ) -> impl Future<Output = T> + 'a {
        poll_fn(move |cx| match check() {
            Some(value) => Poll::Ready(value),
            None => {
                self.register(cx);
                Poll::Pending
            }
        })
    }

    /// Like [`Signal::wait_for`], but resolves with `None` if `timer` resolves first.
    pub(crate) async fn wait_or<T>(
        &self,
        timer: impl Future<Output = ()>,
        check: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        let (mut wait, mut timer) = (pin!(self.wait_for(check)), pin!(timer));
        poll_fn(|cx| match wait.as_mut().poll(cx) {
            Poll::Ready(value) => Poll::Ready(Some(value)),
            Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
        })
        .await
    }
}

/// Up to this many wakers, [`Signal::register`] uses a linear search.
const LINEAR_SEARCH_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn everyone_is_woken_once_however_many_there_are_and_however_often_they_ask() {
        let signal = Signal::default();
        let tasks: Vec<Arc<Woken>> = (0..100).map(|_| Arc::default()).collect();
        for _ in 0..3 {
            for task in &tasks {
                signal.register(&Context::from_waker(&Waker::from(task.clone())));
            }
        }
        signal.notify();
        signal.notify();
        assert!(tasks.iter().all(|task| task.0.load(Ordering::Relaxed) == 1));
    }
}
