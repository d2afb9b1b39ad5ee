//! A door's session, which numbers the work that may write (`docs/strict-design.md#sessions`).

use crate::env::Mono;
use crate::strict::pops::{CONFIRMING_ABOVE, Pops};
use gramme_wire::strict::Ticket;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

pub(in crate::strict) struct Session {
    id: u64,
    last_number: Cell<u64>,
    waiting: RefCell<BTreeSet<u64>>,
    /// The leader has used the session at this time or later.
    pub(super) used_at: Cell<Mono>,
    pub(super) has_ended: Cell<bool>,
    pub(in crate::strict) pops: Pops,
}

impl Session {
    pub(super) fn new(id: u64, used_at: Mono) -> Rc<Session> {
        let (last_number, used_at) = (Cell::new(CONFIRMING_ABOVE), Cell::new(used_at));
        let (waiting, has_ended, pops) = Default::default();
        Rc::new(Session { id, last_number, waiting, used_at, has_ended, pops })
    }

    pub(in crate::strict) fn next_number(session: &Rc<Session>) -> Numbered {
        let number = session.last_number.get() + 1;
        session.last_number.set(number);
        session.waiting.borrow_mut().insert(number);
        Numbered { session: session.clone(), number }
    }

    /// The lowest number that the door waits for, or will.
    pub(in crate::strict) fn floor(&self) -> u64 {
        self.waiting.borrow().first().copied().unwrap_or(self.last_number.get() + 1)
    }
}

/// The number of some work in its session. Once it is dropped, the floor can pass it.
pub(in crate::strict) struct Numbered {
    pub(in crate::strict) session: Rc<Session>,
    pub(in crate::strict) number: u64,
}

impl Numbered {
    pub(in crate::strict) fn ticket(&self) -> Ticket {
        Ticket { session: self.session.id, number: self.number, floor: self.session.floor() }
    }
}

impl Drop for Numbered {
    fn drop(&mut self) {
        self.session.waiting.borrow_mut().remove(&self.number);
        self.session.pops.changed.notify();
    }
}
