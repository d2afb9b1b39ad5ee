//! Random numbers from the operating system, fetched in blocks. Every id that Gramme generates needs 64 or 128 bits that are unique across
//! all processes.

use gramme_core::RequestId;
use std::cell::RefCell;

/// A block of random words, refilled when it is used up.
#[derive(Default)]
pub(crate) struct Random {
    words: RefCell<Vec<u64>>,
}

impl Random {
    /// Returns 64 random bits.
    pub(crate) fn word(&self) -> u64 {
        let mut words = self.words.borrow_mut();
        if let Some(word) = words.pop() {
            return word;
        }
        let mut block = [0u8; WORDS * 8];
        getrandom::fill(&mut block)
            .expect("the operating system must supply random numbers, or ids would be unsafe");
        words.extend(block.as_chunks().0.iter().copied().map(u64::from_be_bytes));
        words.pop().unwrap_or_default()
    }

    /// Returns a request id for a write whose client did not supply one.
    pub(crate) fn request_id(&self) -> RequestId {
        RequestId(u128::from(self.word()) << 64 | u128::from(self.word()))
    }
}

thread_local! {
    static THREAD_RANDOM: Random = Random::default();
}

/// Returns 64 random bits, for callers that have no [`Random`] of their own.
pub(crate) fn word() -> u64 {
    THREAD_RANDOM.with(Random::word)
}

/// Returns a request id, for callers that have no [`Random`] of their own.
pub(crate) fn request_id() -> RequestId {
    THREAD_RANDOM.with(Random::request_id)
}

const WORDS: usize = 64;
