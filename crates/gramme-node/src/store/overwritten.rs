//! The blind SETs that were recently overwritten here. Their records do not remember them, so a door that has missed the reply to one asks
//! this list before it runs the SET again (`docs/rounds.md#get-and-set`).
//!
//! Most writes add to the list, and it is read only after a failure. So it has no index.

use crate::env::Mono;
use gramme_core::RequestId;
use std::collections::VecDeque;

pub(crate) struct Overwritten {
    /// The random halves of the request ids, oldest first, in chunks. Each chunk has the time before its first id was added.
    chunks: VecDeque<(Mono, Vec<u64>)>,
}

impl Overwritten {
    pub(crate) fn new(now: Mono) -> Overwritten {
        Overwritten { chunks: VecDeque::from([(now, Vec::new())]) }
    }

    pub(crate) fn note(&mut self, request: RequestId, now: impl FnOnce() -> Mono) {
        let (_, last) = self.chunks.back_mut().expect("there is always a chunk");
        last.extend(request.is_blind_set().then_some(request.0 as u64));
        if last.len() == CHUNK_IDS {
            self.chunks.push_back((now(), Vec::with_capacity(CHUNK_IDS)));
            self.chunks.drain(..self.chunks.len().saturating_sub(CHUNKS_MAX));
        }
    }

    pub(crate) fn has(&self, request: RequestId) -> bool {
        self.chunks.iter().any(|(_, ids)| ids.contains(&(request.0 as u64)))
    }

    /// The list has every SET that was overwritten after this time.
    pub(crate) fn complete_since(&self) -> Mono {
        self.chunks[0].0
    }
}

/// Together 1 MiB, or over a second of a shard's peak.
const CHUNK_IDS: usize = 1024;
const CHUNKS_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_knows_how_far_back_it_is_complete() {
        let mut list = Overwritten::new(Mono(0));
        let last = (CHUNK_IDS * CHUNKS_MAX + 5) as u64;
        (1..=last).for_each(|n| list.note(RequestId::for_blind_set(n), || Mono(n)));
        assert_eq!(list.complete_since(), Mono(CHUNK_IDS as u64));
        let has = |n| list.has(RequestId::for_blind_set(n));
        assert_eq!([CHUNK_IDS as u64, CHUNK_IDS as u64 + 1, last].map(has), [false, true, true]);
    }
}
