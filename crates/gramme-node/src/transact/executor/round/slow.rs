//! Shortens the pipelines of a round whose keys take too long to read.
//!
//! A primary reads a record to delete it, and also to overwrite it if the node is full. Those bytes reach no executor, so they do not count
//! toward the limit on a round's values. A pipeline on many large values would miss its deadline, and so would each retry of it.

use super::Round;

impl Round {
    /// Whether this attempt has waited for its locks for a quarter of its time, and a shorter one is possible.
    pub(super) fn is_too_slow(&self) -> bool {
        let began = self.attempt.began;
        let wait_max = (self.deadline().since(began) / 4).max(self.node.timeouts().request());
        !self.attempt.requests.is_empty()
            && self.node.env.now().since(began) >= wait_max
            && self.jobs.iter().any(|job| job.program.first_part(PARTS).is_some())
    }

    pub(super) fn shorten_pipelines(&mut self) {
        for job in &mut self.jobs {
            if let Some(part) = job.program.first_part(PARTS) {
                job.program = part;
            }
        }
    }
}

/// How much shorter the next attempt is. There is time for only a few attempts, so halving would not do.
const PARTS: usize = 8;
