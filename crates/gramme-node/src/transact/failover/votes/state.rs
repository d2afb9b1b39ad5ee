//! A shard's votes on proposals. The first poll decides a vote, and it never changes.

use crate::env::Mono;
use gramme_core::locks::Owner;
use gramme_wire::transact::Vote;
use std::collections::{BTreeMap, VecDeque};

/// Callers pass in the current time.
pub(crate) struct Votes {
    /// `None` for a proposal that this shard has accepted as a door, and that nobody has polled.
    by_proposal: BTreeMap<Owner, Option<Vote>>,
    in_order: VecDeque<(Mono, Owner)>,
    /// No entry that was made after this time has been forgotten.
    complete_since: Mono,
}

impl Votes {
    pub(crate) fn new(now: Mono) -> Votes {
        Votes { by_proposal: BTreeMap::new(), in_order: VecDeque::new(), complete_since: now }
    }

    pub(crate) fn complete_since(&self) -> Mono {
        self.complete_since
    }

    pub(crate) fn knows(&self, proposal: Owner) -> bool {
        self.by_proposal.contains_key(&proposal)
    }

    /// Records that this shard has granted the claims of a proposal.
    pub(crate) fn accept(&mut self, proposal: Owner, now: Mono) {
        self.entry(proposal, now);
    }

    /// Returns the vote on a proposal, which is `wanted` if possible. A door consents only to what it has accepted: otherwise it may
    /// already have sent its runs elsewhere.
    pub(crate) fn cast(&mut self, proposal: Owner, wanted: Vote, is_door: bool, now: Mono) -> Vote {
        let is_possible = !is_door || self.knows(proposal);
        *self.entry(proposal, now).get_or_insert(if is_possible { wanted } else { Vote::Abort })
    }

    fn entry(&mut self, proposal: Owner, now: Mono) -> &mut Option<Vote> {
        if self.in_order.len() > REMEMBERED_MAX
            && let Some((at, oldest)) = self.in_order.pop_front()
        {
            self.by_proposal.remove(&oldest);
            self.complete_since = at;
        }
        self.by_proposal.entry(proposal).or_insert_with(|| {
            self.in_order.push_back((now, proposal));
            None
        })
    }
}

const REMEMBERED_MAX: usize = 8_000;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::locks::Address;
    use gramme_core::{NodeId, Stamp};

    fn proposal(round: u64) -> Owner {
        Owner { age: Stamp(1), executor: Address { node: NodeId(1), shard: 0 }, round, attempt: 0 }
    }

    #[test]
    fn the_first_poll_decides() {
        let mut votes = Votes::new(Mono(0));
        for (round, first, second) in [(1, Vote::Commit, Vote::Abort), (2, Vote::Abort, Vote::Commit)] {
            assert_eq!(
                [first, second].map(|wanted| votes.cast(proposal(round), wanted, false, Mono(0))),
                [first; 2]
            );
        }
    }

    #[test]
    fn a_door_consents_only_to_what_it_had_accepted_before() {
        let mut votes = Votes::new(Mono(0));
        votes.accept(proposal(1), Mono(0));
        assert_eq!(
            [1, 2].map(|round| votes.cast(proposal(round), Vote::Commit, true, Mono(0))),
            [Vote::Commit, Vote::Abort]
        );
        votes.accept(proposal(2), Mono(0));
        assert_eq!(votes.cast(proposal(2), Vote::Commit, true, Mono(0)), Vote::Abort);
    }

    #[test]
    fn a_shard_knows_how_far_back_it_remembers() {
        let mut votes = Votes::new(Mono(0));
        (1..=REMEMBERED_MAX as u64 + 11).for_each(|round| votes.accept(proposal(round), Mono(round)));
        assert_eq!((votes.complete_since(), votes.by_proposal.len()), (Mono(10), REMEMBERED_MAX + 1));
    }
}
