//! Turns deliberate faults on and off. At most one fault is on at a time, for the whole process.

use core::sync::atomic::{AtomicU16, Ordering};

/// A deliberate fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Bug {
    // every fault
}

/// All deliberate faults.
pub const ALL: &[Bug] = &[
    // every name
];

const NONE: u16 = u16::MAX;
static ACTIVE: AtomicU16 = AtomicU16::new(NONE);

/// Switches one fault on, and all others off.
pub fn plant(bug: Option<Bug>) {
    ACTIVE.store(bug.map_or(NONE, |bug| bug as u16), Ordering::Relaxed);
}

/// Whether this fault is on.
#[inline]
pub fn on(bug: Bug) -> bool {
    ACTIVE.load(Ordering::Relaxed) == bug as u16
}

/// Calls `run` with one fault on, and then switches it off.
pub fn with<T>(bug: Bug, run: impl FnOnce() -> T) -> T {
    plant(Some(bug));
    let result = run();
    plant(None);
    result
}

/// Returns the fault with this name, in upper or lower case.
pub fn named(name: &str) -> Option<Bug> {
    ALL.iter().copied().find(|bug| alloc::format!("{bug:?}").eq_ignore_ascii_case(name))
}
