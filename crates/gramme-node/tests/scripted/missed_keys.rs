//! Tests the lists of the keys that an absent node misses.

use crate::world::*;
use gramme_core::codec::encode_record;
use gramme_core::limits::RECENT_DOTS_MAX;
use gramme_node::{Memory, MemoryLimits, rows};

/// They used to grow for as long as the node was away, and took the memory of a cache.
#[test]
fn the_lists_are_dropped_once_they_outgrow_their_memory() {
    let harness = Harness::at_home();
    let limits = MemoryLimits { limit_bytes: 64 << 20, ceiling_bytes: 128 << 20 };
    harness.world.memory.set(Memory { limits, ..Memory::UNLIMITED });
    harness.world.disk.set_memory_per_row(600 << 10);
    harness.lose(&[harness.list[2]]);
    let mut numbers = 1..;
    let mut rows_after = |writes: usize| {
        let write = |n| (harness.list[1], n, merge(&format!("k{n}"), encode_record(&foreign(77, n, "v"))));
        for _ in 0..writes.div_ceil(200) {
            harness.receive_together(numbers.by_ref().take(200).map(write));
            harness.take_sent();
        }
        harness.pass_ms(600);
        harness.world.disk.rows(&rows::node_row(rows::KIND_MISSED, &[])).len()
    };
    assert_eq!([2, 1, 1].map(|quarters| rows_after(quarters * RECENT_DOTS_MAX / 4)), [1, 0, 0]);
}
