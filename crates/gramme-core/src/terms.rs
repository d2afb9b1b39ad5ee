//! Decides which node is the primary of a partition (`docs/rounds.md#primaries`).
//!
//! A node becomes the primary by starting a term that every reachable member accepts. It needs no majority, so each side of a network
//! partition has its own primary. Only the term of its ledger needs one, and is stored.

use crate::id::NodeId;
use crate::seen::Seen;
use alloc::collections::{BTreeMap, BTreeSet};

/// Terms are ordered by their numbers, and then by their nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    pub number: u64,
    pub node: NodeId,
    /// The number of the layout that the node used for reads when it started the term.
    pub layout: u64,
}

/// What one node knows of a partition's primary.
#[derive(Clone, Debug, Default)]
pub struct Primacy {
    /// The highest term that this node has heard of.
    term: Term,
    role: Role,
    /// The last term in which this node was the primary.
    served: Term,
    /// The first of this node's latest terms, if it knows of no other node's since, and all are of one layout.
    ledger_term: Option<Term>,
    /// The highest term that is known to have started while this node was lost.
    deposed_by: Term,
    /// What each member had seen, as a home or in its hints, when it accepted this node's term. An entry is removed once this node has
    /// seen all those writes.
    catch_up_to: BTreeMap<NodeId, Seen>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Other,
    /// This node has started the term, and these members have accepted it.
    Candidate(BTreeSet<NodeId>),
    Primary,
}

impl Primacy {
    pub fn term(&self) -> Term {
        self.term
    }

    /// Whether this node may grant locks. A term ends when the node switches its reads to another layout.
    pub fn is_primary(&self, layout: u64) -> bool {
        self.role == Role::Primary && self.term.layout == layout
    }

    pub fn is_candidate(&self) -> bool {
        matches!(self.role, Role::Candidate(_))
    }

    /// Starts a new term with this node as the candidate. Rounds of the last one may still read, so `catch_up_to` stays until it serves.
    pub fn start_term(&mut self, me: NodeId, layout: u64) {
        let term = Term { number: self.term.number + 1, node: me, layout };
        (self.term, self.role) = (term, Role::Candidate(BTreeSet::new()));
        self.ledger_term = self.ledger_term.filter(|first| first.layout == layout).or(Some(term));
    }

    /// The term in which this node leads the partition's ledger. A primary that only succeeds itself keeps it, and so saves two syncs.
    pub fn ledger_term(&self, layout: u64) -> Option<Term> {
        self.ledger_term.filter(|term| term.layout == layout)
    }

    /// Stops serving, and has the next term recover the ledger anew.
    pub fn give_up_ledger(&mut self) {
        self.ledger_term = None;
        self.role = Role::Other;
    }

    /// Whether this node is a candidate, and this member has yet to accept its term.
    pub fn awaits(&self, member: NodeId) -> bool {
        matches!(&self.role, Role::Candidate(accepted) if !accepted.contains(&member))
    }

    /// Records that a member has accepted a term. `seen` is its seen clock for the partition, if it is a home or has hints.
    pub fn accepted_by(&mut self, member: NodeId, term: Term, seen: Option<&Seen>) {
        if let Role::Candidate(accepted) = &mut self.role
            && term == self.term
        {
            accepted.insert(member);
            self.catch_up_to.remove(&member);
            self.catch_up_to.extend(seen.map(|seen| (member, seen.clone())));
        }
    }

    /// Makes a candidate the primary if all these members have accepted its term. Returns whether it did.
    pub fn try_to_serve(&mut self, reachable: &[NodeId]) -> bool {
        let is_accepted = self.is_candidate() && !reachable.iter().any(|&member| self.awaits(member));
        if let (true, Role::Candidate(accepted)) = (is_accepted, &self.role) {
            self.catch_up_to.retain(|member, _| accepted.contains(member));
            (self.role, self.served) = (Role::Primary, self.term);
        }
        is_accepted
    }

    /// Adopts another node's term, and stops serving. Returns `false`, and changes nothing, if this node knows a higher one.
    pub fn follow(&mut self, term: Term) -> bool {
        let is_current = term >= self.term;
        if is_current {
            // Rounds that hold locks here may still read, so `catch_up_to` stays.
            (self.term, self.role, self.ledger_term) = (term, Role::Other, None);
        }
        is_current
    }

    /// Records that a term has started without this node, so nobody has waited for its locks and writes. Returns whether that is news,
    /// and ends a term in which this node has served.
    pub fn depose(&mut self, by: Term) -> bool {
        let was_valid = self.served.number > 0 && self.is_valid(self.served);
        self.deposed_by = self.deposed_by.max(by);
        if by > self.term {
            self.follow(by);
        }
        was_valid && !self.is_valid(self.served)
    }

    /// The last term in which this node was the primary.
    pub fn served(&self) -> Term {
        self.served
    }

    /// Whether a write that this node began in this term may still be acknowledged.
    pub fn is_valid(&self, term: Term) -> bool {
        term >= self.deposed_by
    }

    /// Stops serving, because another node may have started a term meanwhile. Returns whether this node was the primary.
    pub fn resign(&mut self) -> bool {
        let was_primary = self.role == Role::Primary;
        if was_primary {
            self.role = Role::Other;
        }
        was_primary
    }

    /// Whether this node has all the writes of earlier terms. Only then may it overwrite a key without reading the other homes: a write
    /// replaces only the increments and elements that its coordinator has.
    pub fn has_caught_up(&mut self, has_seen: impl Fn(&Seen) -> bool) -> bool {
        if !self.catch_up_to.is_empty() {
            self.catch_up_to.retain(|_, target| !has_seen(target));
        }
        self.catch_up_to.is_empty()
    }

    /// The members that had writes which this node lacked at the last call of [`Primacy::has_caught_up`].
    pub fn members_ahead(&self) -> impl Iterator<Item = NodeId> {
        self.catch_up_to.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Dot, Incarnation};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    #[test]
    fn a_candidate_serves_once_all_members_in_reach_have_accepted_its_term() {
        let mut primacy = Primacy::default();
        primacy.start_term(A, 7);
        primacy.accepted_by(B, primacy.term(), None);
        primacy.accepted_by(C, Term { number: 0, ..primacy.term() }, None);
        assert!(!primacy.try_to_serve(&[B, C]), "C has answered for an earlier term");
        assert!(primacy.try_to_serve(&[B]));
        assert!(primacy.is_primary(7) && !primacy.is_primary(8));
    }

    #[test]
    fn of_two_candidates_only_the_one_with_the_higher_term_goes_on() {
        let (mut a, mut b) = (Primacy::default(), Primacy::default());
        a.start_term(A, 1);
        b.start_term(B, 1);
        let (of_a, of_b) = (a.term(), b.term());
        assert!(!b.follow(of_a) && a.follow(of_b));
        assert!(b.is_candidate() && !a.try_to_serve(&[]));
        a.start_term(A, 1);
        assert!(b.follow(a.term()));
    }

    #[test]
    fn only_a_term_that_left_the_primary_out_invalidates_its_writes() {
        let mut primacy = Primacy::default();
        primacy.start_term(NodeId(1), 0);
        primacy.try_to_serve(&[]);
        let (first, next) = (primacy.served(), Term { number: 2, node: NodeId(2), layout: 0 });
        assert!(primacy.follow(next) && primacy.is_valid(first), "a handover waits for the writes");
        assert!(primacy.depose(next) && !primacy.depose(next));
        primacy.start_term(NodeId(1), 0);
        primacy.try_to_serve(&[]);
        assert!(!primacy.depose(next) && primacy.is_primary(0), "a late notice");
        assert!(primacy.is_valid(primacy.served()) && !primacy.is_valid(first));
    }

    #[test]
    fn a_primary_keeps_its_ledger_until_another_node_or_layout_comes_between() {
        let mut primacy = Primacy::default();
        primacy.start_term(A, 1);
        let first = primacy.term();
        primacy.resign();
        primacy.start_term(A, 1);
        assert_eq!([1, 2].map(|layout| primacy.ledger_term(layout)), [Some(first), None]);
        primacy.follow(Term { number: 3, node: B, layout: 1 });
        assert_eq!(primacy.ledger_term(1), None);
        primacy.start_term(A, 1);
        primacy.start_term(A, 2);
        assert_eq!(primacy.ledger_term(2), Some(primacy.term()));
    }

    #[test]
    fn a_primary_has_caught_up_once_it_has_seen_what_the_other_homes_had() {
        let (mut primacy, mut theirs) = (Primacy::default(), Seen::default());
        theirs.add(Dot::new(Incarnation(9), 1));
        primacy.start_term(A, 1);
        primacy.accepted_by(B, primacy.term(), Some(&theirs));
        assert!(!primacy.has_caught_up(|target| Seen::default().contains(target)));
        assert!(primacy.has_caught_up(|target| theirs.contains(target)));
    }

    /// Regression test: a round that got its lock just then trusted this node's copy, and missed an acknowledged write.
    #[test]
    fn a_primary_that_is_behind_stays_so_while_it_starts_another_term() {
        let mut primacy = Primacy::default();
        primacy.start_term(A, 1);
        primacy.accepted_by(B, primacy.term(), Some(&Seen::default()));
        primacy.try_to_serve(&[B]);
        primacy.start_term(A, 1);
        assert!(!primacy.has_caught_up(|_| false));
        assert!(primacy.try_to_serve(&[]) && primacy.has_caught_up(|_| false), "B is lost");
    }
}
