//! Makes mimalloc the allocator of every program that links this crate, and caches freed blocks.
//!
//! mimalloc reuses a freed block only after all others in its page, and by then the block has left the CPU cache. A request allocates and
//! frees many small blocks, so each thread caches some freed blocks of each size, and reuses the most recent one first. Measured
//! with 128 clients, in 32 alternating turns, that saved 8 % of a request's CPU time with the engine `memory`, and 9 % with `log`.
//!
//! The `mimalloc` crate would spare us the unsafe code, but it requests an aligned block every time. For most sizes, mimalloc 3 then uses a
//! larger block than necessary, and is slower. An ordinary block is sufficiently aligned for nearly all types, so this crate requests an
//! aligned block only when it has to.
//!
//! The crate also counts the bytes in use ([`allocated_bytes`]), which a node needs to enforce its memory limit.
//!
//! Unsafe code is needed because [`GlobalAlloc`] is an unsafe trait, mimalloc's functions are foreign, and a cached block holds the address
//! of the next one.
#![allow(unsafe_code, reason = "see the crate's documentation")]

mod cache;
mod system;
mod usage;

pub use system::{release_free_pages, save_address_space};
pub use usage::allocated_bytes;

use libmimalloc_sys as mi;
use std::alloc::{GlobalAlloc, Layout};

#[global_allocator]
static ALLOCATOR: Mimalloc = Mimalloc;

struct Mimalloc;

/// Whether every block of this size already has this alignment: blocks begin at multiples of 8, and those of 16 bytes or more at multiples
/// of 16.
const fn is_naturally_aligned(size: usize, align: usize) -> bool {
    align <= 8 || (align == 16 && size >= 16)
}

// SAFETY: mimalloc returns null or a block of at least `size` bytes that belongs to the caller until it is freed, and it never unwinds. The
// block is aligned because of `is_naturally_aligned`, or because mimalloc was asked to align it. All blocks of a class have the size of
// that class, so each fits every layout in it.
unsafe impl GlobalAlloc for Mimalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        // SAFETY: any size is allowed, and `align` is a power of two.
        let block = unsafe {
            match cache::class_of(size, align) {
                Some(class) => match cache::take(class) {
                    Some(block) => return block,
                    None => mi::mi_malloc(cache::size_of(class)),
                },
                None if is_naturally_aligned(size, align) => mi::mi_malloc(size),
                None => mi::mi_malloc_aligned(size, align),
            }
        };
        usage::allocated(block, size)
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let (size, align) = (layout.size(), layout.align());
        // SAFETY: as in `alloc`.
        let block = unsafe {
            match cache::class_of(size, align) {
                Some(class) => mi::mi_zalloc(cache::size_of(class)),
                None if is_naturally_aligned(size, align) => mi::mi_zalloc(size),
                None => mi::mi_zalloc_aligned(size, align),
            }
        };
        usage::allocated(block, size)
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller got the block from this allocator and does not use it any more.
        unsafe {
            match cache::class_of(layout.size(), layout.align()) {
                Some(class) => cache::keep(class, block),
                None => free(block, layout.size()),
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let align = layout.align();
        let class = cache::class_of(size, align);
        if class.is_some() && class == cache::class_of(layout.size(), align) {
            return block;
        }
        // SAFETY: the caller got the block from this allocator; the rest is as in `alloc`.
        let moved = unsafe {
            match class {
                Some(class) => mi::mi_realloc(block.cast(), cache::size_of(class)),
                None if is_naturally_aligned(size, align) => mi::mi_realloc(block.cast(), size),
                None => mi::mi_realloc_aligned(block.cast(), size, align),
            }
        };
        if !moved.is_null() {
            usage::freed(layout.size());
        }
        usage::allocated(moved, size)
    }
}

/// Returns a block that was allocated with this size to mimalloc.
///
/// # Safety
///
/// The block comes from mimalloc, and is no longer in use.
#[inline]
unsafe fn free(block: *mut u8, size: usize) {
    usage::freed(size);
    // SAFETY: as the caller promises.
    unsafe { mi::mi_free(block.cast()) }
}

#[cfg(test)]
mod tests;
