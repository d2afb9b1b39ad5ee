//! The state of a shard's work for the `expired` notification ([`crate::transact`], `expire`).

use std::cell::Cell;

#[derive(Default)]
pub(crate) struct Expiring {
    /// Whether the event was enabled at the last check.
    pub(crate) is_wanted: Cell<bool>,
    /// Whether a task reads timers from the disk.
    pub(crate) is_loading: Cell<bool>,
    /// Whether a task replaces expired values.
    pub(crate) is_tombstoning: Cell<bool>,
}
