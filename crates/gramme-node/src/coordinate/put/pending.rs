//! Passes the results of puts from the tasks that finish them to their clients. The puts of a batch share one allocation.

use crate::store::BatchId;
use gramme_core::Dot;
use gramme_wire::{Done, Failure};
use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Poll, Waker};

#[derive(Clone, Default)]
pub(in crate::coordinate) struct Results(Rc<RefCell<Vec<Slot>>>);

#[derive(Default)]
struct Slot {
    result: Option<Result<Done, Failure>>,
    waker: Option<Waker>,
}

/// Where the result of one put goes.
pub(in crate::coordinate) struct Client(Results, usize);

/// A put that another task finishes, even if this is dropped.
pub(in crate::coordinate) struct PendingPut {
    client: Client,
    /// The write's dot and local batch, if this node's copy and that of any other home make a durable quorum.
    pub first_copy: Option<(Dot, BatchId)>,
    /// The size of the record that it has replaced.
    pub replaced_bytes: usize,
}

impl Results {
    pub(crate) fn add(&self) -> (Client, PendingPut) {
        let position = self.0.borrow().len();
        self.0.borrow_mut().push(Slot::default());
        (
            Client(self.clone(), position),
            PendingPut { client: Client(self.clone(), position), first_copy: None, replaced_bytes: 0 },
        )
    }
}

impl Client {
    pub(crate) fn reply(self, result: Result<Done, Failure>) {
        let slot =
            std::mem::replace(&mut self.0.0.borrow_mut()[self.1], Slot { result: Some(result), waker: None });
        slot.waker.into_iter().for_each(Waker::wake);
    }
}

impl PendingPut {
    pub(crate) async fn finish(self) -> Result<Done, Failure> {
        let Client(results, position) = self.client;
        std::future::poll_fn(|cx| {
            let slot = &mut results.0.borrow_mut()[position];
            slot.waker = slot.result.is_none().then(|| cx.waker().clone());
            slot.result.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
