use super::*;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The count belongs to the whole process, so the tests that read it take turns. The others allocate only a few megabytes.
fn lock_count() -> MutexGuard<'static, ()> {
    static COUNT: Mutex<()> = Mutex::new(());
    COUNT.lock().unwrap_or_else(PoisonError::into_inner)
}

fn is_aligned(block: *mut u8, align: usize) -> bool {
    !block.is_null() && block.addr().is_multiple_of(align)
}

#[test]
fn every_block_is_aligned_and_keeps_its_bytes_when_it_grows() {
    for align in (0..=8).map(|power| 1 << power) {
        let blocks: Vec<(*mut u8, Layout)> = (1..3000)
            .map(|size| {
                let layout = Layout::from_size_align(size, align).expect("a small layout");
                // SAFETY: the layout's size is non-zero, and all accesses stay within the block.
                unsafe {
                    let block =
                        if size % 2 == 0 { ALLOCATOR.alloc(layout) } else { ALLOCATOR.alloc_zeroed(layout) };
                    assert!(is_aligned(block, align), "{size} bytes, alignment {align}");
                    assert!(size % 2 == 0 || (0..size).all(|at| *block.add(at) == 0));
                    block.write_bytes(size as u8, size);
                    (block, layout)
                }
            })
            .collect();
        for (block, layout) in blocks {
            let grown = layout.size() + layout.size() % 100;
            // SAFETY: the block was allocated with `layout`, and is freed with the layout that it has after `realloc`.
            unsafe {
                let moved = ALLOCATOR.realloc(block, layout, grown);
                assert!(is_aligned(moved, align), "{grown} bytes, alignment {align}");
                assert!((0..layout.size()).all(|at| *moved.add(at) == layout.size() as u8));
                ALLOCATOR.dealloc(moved, Layout::from_size_align(grown, align).expect("a small layout"));
            }
        }
    }
}

fn layout(size: usize) -> Layout {
    Layout::from_size_align(size, 8).expect("a small layout")
}

#[test]
fn the_block_that_was_freed_last_is_handed_out_first() {
    // SAFETY: each block is freed once, with a layout of the same size class.
    unsafe {
        let blocks = [(); 3].map(|()| ALLOCATOR.alloc(layout(100)));
        blocks.iter().for_each(|&block| ALLOCATOR.dealloc(block, layout(100)));
        let again = [112, 97, 105].map(|size| ALLOCATOR.alloc(layout(size)));
        assert_eq!(again, [blocks[2], blocks[1], blocks[0]]);
        again.iter().for_each(|&block| ALLOCATOR.dealloc(block, layout(100)));
    }
}

/// A thread must free its cached blocks when it exits, or they would leak.
#[test]
fn a_thread_that_ends_frees_what_it_kept() {
    let _count = lock_count();
    let before = allocated_bytes();
    for _ in 0..300 {
        // 2 MB in blocks of every size that the thread cache holds.
        let boxes: Vec<Vec<u8>> = (0..4000).map(|n| vec![1; 1 + n * 37 % 1024]).collect();
        std::thread::spawn(move || drop(boxes)).join().expect("it ends");
    }
    let grown = allocated_bytes().saturating_sub(before);
    assert!(grown < 50 << 20, "{grown} bytes more after 300 threads that each freed 2 MB");
}

#[test]
fn a_block_counts_as_much_as_mimalloc_takes_for_it() {
    unsafe extern "C" {
        safe fn mi_good_size(size: usize) -> usize;
    }
    for size in (1..=4096).map(|n| n * 16).chain([70_000, 80 << 10]) {
        assert_eq!(usage::block_bytes(size), mi_good_size(size), "{size} bytes");
        assert_eq!(usage::block_bytes(size - 15), usage::block_bytes(size), "a kept block serves both sizes");
    }
    // A larger block has a page of its own, which consists of slices.
    for size in [(80 << 10) + 1, 200_000, 512 << 10] {
        assert!(mi_good_size(size) < size + (4 << 10), "{size} bytes have no class");
        assert_eq!(usage::block_bytes(size), size.next_multiple_of(64 << 10));
    }
}

/// The count is rounded to GiB because concurrent tests allocate a few megabytes. Only the start of each block is written.
#[test]
fn the_count_follows_blocks_that_are_allocated_grown_and_freed() {
    let _count = lock_count();
    let gib = || (allocated_bytes() + (1 << 29)) >> 30;
    let mut blocks: Vec<Vec<u8>> = (0..64).map(|_| Vec::with_capacity(16)).collect();
    assert_eq!(gib(), 0);
    blocks.iter_mut().for_each(|block| block.reserve_exact(16 << 20));
    assert_eq!(gib(), 1);
    std::thread::spawn(move || drop(blocks)).join().expect("it ends");
    assert_eq!(gib(), 0);
}

/// mimalloc's page map has a part for each 512 MiB of addresses that it has ever used. This fails without the options of `build.rs`.
#[test]
fn without_arenas_addresses_are_reused() {
    let _count = lock_count();
    // SAFETY: the option only decides where later blocks come from.
    let use_arenas =
        |is_on: bool| unsafe { mi::mi_option_set_enabled(mi::mi_option_disallow_arena_alloc, !is_on) };
    use_arenas(false);
    let part = |_| {
        let block = std::hint::black_box(Vec::<u8>::with_capacity(4 << 20));
        block.as_ptr().addr() >> 29
    };
    let parts = std::collections::BTreeSet::from_iter((0..5000).map(part));
    use_arenas(true);
    assert!(parts.len() <= 8, "{} parts", parts.len());
}
