//! The library's part of the trip-wire: a mark on each thread that is running simulated code.
//!
//! While the mark is set, no code on the thread may read a clock, ask the system for random numbers, start a thread,
//! open a file or make a socket, because two runs of one seed would then differ. The binary defines the C functions
//! behind those calls, and they check the mark. A library cannot define them, so under `cargo test` only the hashes of
//! runs show such calls.

use std::cell::{Cell, RefCell};

/// Removes the mark, so that the caller may use the system for its report. Returns whether the mark was set.
pub fn disarm() -> bool {
    ARMED.with(|armed| armed.replace(false))
}

/// Notes a forbidden call. The run on this thread then fails, and its report names the first such call.
pub fn report(call: String) {
    TOUCHED.with(|touched| touched.borrow_mut().get_or_insert(call).len());
}

/// Returns and forgets the first forbidden call on this thread, if there was one.
pub fn take_report() -> Option<String> {
    TOUCHED.with(|touched| touched.borrow_mut().take())
}

/// Runs `work` with the mark set.
pub fn while_armed<T>(work: impl FnOnce() -> T) -> T {
    ARMED.with(|armed| armed.set(true));
    let result = work();
    ARMED.with(|armed| armed.set(false));
    result
}

/// Runs `work` without the mark. It is for calls that reach outside and keep a run reproducible all the same.
pub fn exempt<T>(work: impl FnOnce() -> T) -> T {
    let was_armed = disarm();
    let result = work();
    ARMED.with(|armed| armed.set(was_armed));
    result
}

thread_local! {
    static ARMED: Cell<bool> = const { Cell::new(false) };
    static TOUCHED: RefCell<Option<String>> = const { RefCell::new(None) };
}
