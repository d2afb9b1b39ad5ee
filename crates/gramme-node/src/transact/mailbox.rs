//! The messages and timer ticks that wait for one round.

use crate::signal::Signal;
use gramme_core::NodeId;
use gramme_core::locks::Address;
use gramme_wire::transact::Transact;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct Mailbox {
    pub(crate) mail: RefCell<VecDeque<Mail>>,
    pub(crate) signal: Signal,
    /// The number of the round's present attempt.
    pub(crate) attempt: Cell<u32>,
}

#[allow(clippy::large_enum_variant, reason = "nearly all mail is a message")]
pub(crate) enum Mail {
    Message(Address, Transact),
    Lost(NodeId),
    /// Some time has passed.
    Tick,
}

impl Mailbox {
    pub(crate) fn push(&self, mail: Mail) {
        let mut waiting = self.mail.borrow_mut();
        if !matches!((&mail, waiting.back()), (Mail::Tick, Some(Mail::Tick))) {
            waiting.push_back(mail);
        }
        drop(waiting);
        self.signal.notify();
    }

    pub(crate) async fn next(&self) -> Mail {
        self.signal.wait_for(|| self.mail.borrow_mut().pop_front()).await
    }
}
