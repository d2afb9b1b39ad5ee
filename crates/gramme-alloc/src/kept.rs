//! The freed blocks that a thread keeps, one list for each class of sizes. A block that another thread has allocated may be
//! kept too: mimalloc frees a block on any thread.

use crate::{free, usage};
use std::cell::Cell;
use std::ptr::null_mut;

/// The sizes of one class: up to 16 bytes, then up to 32, and so on to 1 KiB.
const STEP: usize = 16;
const CLASSES: usize = 64;
/// The most bytes that a thread keeps of one class, so 2 MiB of all of them.
const KEPT_BYTES_MAX: usize = 32 << 10;

/// The kept blocks of one class. Each begins with the address of the next.
#[derive(Clone, Copy)]
struct List {
    first: *mut u8,
    bytes: usize,
}

/// The list of a thread that keeps no blocks, because it has freed none yet or because it ends. It counts as full, so
/// [`keep`] need not ask about the thread.
const CLOSED: List = List { first: null_mut(), bytes: KEPT_BYTES_MAX };

thread_local! {
    // The first two have no destructor, so they can be used for as long as the thread runs.
    static LISTS: [Cell<List>; CLASSES] = const { [const { Cell::new(CLOSED) }; CLASSES] };
    /// Whether the thread has freed a block.
    static HAS_FREED: Cell<bool> = const { Cell::new(false) };
    static END: End = const { End };
}

/// Frees what the thread has kept when the thread ends.
struct End;

impl Drop for End {
    fn drop(&mut self) {
        for class in 0..CLASSES {
            while let Some(block) = take(class) {
                // SAFETY: nobody uses a kept block.
                unsafe { free(block, size_of(class)) }
            }
        }
        LISTS.with(|lists| lists.iter().for_each(|list| list.set(CLOSED)));
        usage::set_batching(false);
    }
}

/// The class of a layout; `None` if blocks of its size or alignment are not kept.
#[inline]
pub(crate) fn class_of(size: usize, align: usize) -> Option<usize> {
    let class = size.wrapping_sub(1) / STEP;
    (class < CLASSES && align <= STEP).then_some(class)
}

#[inline]
pub(crate) fn size_of(class: usize) -> usize {
    (class + 1) * STEP
}

/// Takes the block that was kept last.
#[inline]
pub(crate) fn take(class: usize) -> Option<*mut u8> {
    LISTS.with(|lists| {
        let List { first, bytes } = lists[class].get();
        if first.is_null() {
            return None;
        }
        // SAFETY: `keep` has written the address of the next block there, and nobody has used the block since.
        let next = unsafe { first.cast::<*mut u8>().read() };
        lists[class].set(List { first: next, bytes: bytes - size_of(class) });
        Some(first)
    })
}

/// Keeps a freed block of a class, or gives it back to mimalloc if the thread has enough of them.
///
/// # Safety
///
/// The block has the size of the class, comes from mimalloc, and nobody uses it any more.
#[inline]
pub(crate) unsafe fn keep(class: usize, block: *mut u8) {
    LISTS.with(|lists| {
        let List { first, bytes } = lists[class].get();
        if bytes >= KEPT_BYTES_MAX {
            // SAFETY: as the caller promises.
            return unsafe { keep_or_free(class, block) };
        }
        // SAFETY: the block has at least 16 bytes, is aligned for an address, and belongs to this list now.
        unsafe { block.cast::<*mut u8>().write(first) };
        lists[class].set(List { first: block, bytes: bytes + size_of(class) });
    });
}

/// Keeps the block if it is the first that the thread frees, and else gives it back to mimalloc.
///
/// # Safety
///
/// See [`keep`].
#[cold]
unsafe fn keep_or_free(class: usize, block: *mut u8) {
    // SAFETY: as the caller promises.
    unsafe {
        if !HAS_FREED.replace(true) && opens_lists() {
            keep(class, block)
        } else {
            free(block, size_of(class))
        }
    }
}

/// Opens the lists of this thread; `false` if the thread ends already.
fn opens_lists() -> bool {
    // To note what happens at the thread's end, the standard library may allocate and free. The lists are closed until then.
    let is_noted = END.try_with(|_| ()).is_ok();
    if is_noted {
        LISTS.with(|lists| lists.iter().for_each(|list| list.set(List { bytes: 0, ..CLOSED })));
        usage::set_batching(true);
    }
    is_noted
}
