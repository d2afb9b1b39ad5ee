//! Limits the keys of a command or transaction by the node's memory. It is atomic, so its round holds all their locks and changes at once.

use gramme_wire::Failure;

/// Refuses more keys than fit. `buffer_bytes_max` is the node's limit on one buffer, which is an eighth of its memory.
pub fn check_key_count(keys: usize, buffer_bytes_max: usize) -> Result<(), Box<Failure>> {
    let max = buffer_bytes_max / KEY_MEMORY_BYTES * BUFFERS;
    if keys <= max {
        return Ok(());
    }
    Err(Box::new(Failure::invalid(format_args!(
        "the node's memory allows {max} keys in one command or transaction, but this one has {keys}: use fewer at once"
    ))))
}

/// What a key takes from its lock until its commit, besides its value.
const KEY_MEMORY_BYTES: usize = 2 << 10;
const BUFFERS: usize = 3;
