//! Counts the bytes that the program has allocated from mimalloc and not freed.
//!
//! The resident set size cannot replace this count: it hardly falls when small blocks are freed, although they can be reused. Each thread
//! adds up its own changes and publishes them in steps, so threads rarely write to the shared counter.

use std::cell::Cell;
use std::sync::atomic::AtomicIsize;
use std::sync::atomic::Ordering::Relaxed;

/// A thread publishes its changes once they add up to this size, so the count is off by less than this per thread.
const STEP_BYTES: usize = 64 << 10;
/// mimalloc rounds larger blocks up to a multiple of `SLICE_BYTES` instead of to a size class.
const CLASS_BYTES_MAX: usize = 80 << 10;
const SLICE_BYTES: usize = 64 << 10;

static ALLOCATED: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    // These have no destructor, so they can be used for as long as the thread runs.
    static UNPUBLISHED: Cell<isize> = const { Cell::new(0) };
    static STEP: Cell<usize> = const { Cell::new(0) };
}

/// Returns how many bytes of the heap are in use, including what the allocator rounds up. Costs one atomic load.
pub fn allocated_bytes() -> u64 {
    u64::try_from(ALLOCATED.load(Relaxed)).unwrap_or(0)
}

/// Counts a block that mimalloc has handed out, unless it is null. Returns the block.
#[inline]
pub(crate) fn allocated(block: *mut std::ffi::c_void, size: usize) -> *mut u8 {
    if !block.is_null() {
        add(block_bytes(size) as isize);
    }
    block.cast()
}

#[inline]
pub(crate) fn freed(size: usize) {
    add(-(block_bytes(size) as isize));
}

/// Sets whether this thread batches its changes. A thread that turns batching on must turn it off before it exits.
pub(crate) fn set_batching(is_on: bool) {
    STEP.set(if is_on { STEP_BYTES } else { 0 });
    add(0);
}

#[inline]
fn add(bytes: isize) {
    let sum = UNPUBLISHED.get() + bytes;
    if sum.unsigned_abs() < STEP.get() {
        return UNPUBLISHED.set(sum);
    }
    UNPUBLISHED.set(0);
    ALLOCATED.fetch_add(sum, Relaxed);
}

/// The size of the block that mimalloc uses for a request: it has four size classes for each power of two.
#[inline]
pub(crate) fn block_bytes(size: usize) -> usize {
    let step = match size {
        ..=128 => 16,
        129..=CLASS_BYTES_MAX => size.next_power_of_two() / 8,
        _ => SLICE_BYTES,
    };
    (size + step - 1) & !(step - 1)
}
