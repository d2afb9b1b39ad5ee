//! A candidate: it collects promises, and adopts the most advanced log among them.

use crate::case::Case;
use crate::message::{Message, ToHome};
use crate::mutation::Mutation;
use crate::primary::Primary;
use crate::replica::{Replica, Standing};
use crate::ring::{Node, Term, is_majority};
use crate::set::Set;
use crate::world::{Place, World};
use std::rc::Rc;

pub(crate) struct Candidate {
    pub(crate) term: Term,
    promises: Vec<(Node, Rc<Replica>)>,
}

impl Candidate {
    pub(crate) fn has_promise(&self, node: Node) -> bool {
        self.promises.iter().any(|&(from, _)| from == node)
    }

    fn promised(&self, test: impl Fn(&Replica) -> bool) -> Set {
        self.promises.iter().filter(|(_, replica)| test(replica)).map(|&(from, _)| from).collect()
    }
}

impl World {
    /// Any home may start a term at any time. Only liveness needs a failure detector, and here that sees the whole cluster.
    pub(crate) fn consider_takeover(&mut self, at: Place) {
        let (ring, home) = (&self.rings[at.partition], self.home(at));
        if home.replica.standing == Standing::Lost || !ring.homes(home.view).contains(at.node) {
            return;
        }

        let promised = |node| self.home(Place { node, ..at }).replica.promised;
        let highest = self
            .current_homes(at.partition)
            .iter()
            .map(promised)
            .max_by_key(|&it| self.rank(it))
            .unwrap_or_default();
        let is_led = highest.view == ring.view
            && self.home(Place { node: highest.owner, ..at }).led_term() == Some(highest);
        let is_suspect = home.primary.is_none() && self.is_silent(highest.owner, at);
        if (!is_led || is_suspect) && self.happens(self.faults.odds.takeover)
            || self.happens(self.faults.odds.needless_takeover)
        {
            self.start_term(at);
        }
        self.send_recover(at);
    }

    pub(crate) fn start_term(&mut self, at: Place) {
        let home = self.home(at);
        let term = Term { view: home.view, number: home.replica.promised.number + 1, owner: at.node };
        self.note(format_args!("{at} starts term {term:?}"));
        self.promise(at, term);
        self.home_mut(at).candidate = Some(Candidate { term, promises: Vec::new() });
        self.strike_before_takeover(at);
    }

    fn send_recover(&mut self, at: Place) {
        let Some(candidate) = &self.home(at).candidate else { return };
        let term = candidate.term;
        for to in self.rings[at.partition].homes(term.view).filter(|node| !candidate.has_promise(node)).iter()
        {
            let recover = Message::Home(ToHome::Recover(term));
            if self.mutated(Mutation::RecoverBeforeSync) {
                self.send(at, to, recover);
            } else {
                self.send_after_sync(at, to, recover);
            }
        }
    }

    pub(crate) fn receive_promise(&mut self, from: Node, at: Place, term: Term, replica: Rc<Replica>) {
        let Some(mut candidate) = self.home_mut(at).candidate.take_if(|it| it.term == term) else { return };
        candidate.promises.push((from, replica));
        let (all, voters) =
            (candidate.promised(|_| true), candidate.promised(|it| it.standing == Standing::Votes));
        let has_voters = self.is_quorum(at.partition, term, voters);
        let is_enough = |&layout: &Set| is_majority(voters, layout) || all.includes(layout);
        if has_voters
            || self.layouts_of(at.partition, term).iter().all(is_enough)
                && !self.mutated(Mutation::AlwaysNeedVoters)
        {
            self.coverage.note(Case::QuorumOfAllHomes, !has_voters);
            self.adopt(at, &candidate);
        } else {
            self.home_mut(at).candidate = Some(candidate);
        }
    }

    fn adopt(&mut self, at: Place, Candidate { term, promises }: &Candidate) {
        let ignores_terms = self.mutated(Mutation::AdoptOldEntries);
        let rank = |log: &Replica| {
            (if ignores_terms { Term::default() } else { self.rank(log.installed) }, log.end())
        };
        let (source, best) = promises.iter().max_by_key(|(_, log)| rank(log)).expect("a quorum is not empty");
        let is_far_behind = self.home(at).replica.is_far_behind(best);
        self.note(format_args!("{at} adopts the log of n{source} for term {term:?}"));
        self.coverage.note(Case::Takeover, true);
        self.coverage.note(Case::JointTerm, term.view.is_joint());
        self.coverage.note(Case::PrimaryFarBehind, is_far_behind);
        if is_far_behind && !self.mutated(Mutation::ServeStaleRecords) {
            self.write(at).merge_all(&best.versions());
        }
        self.write(at).install(*term, best);
        self.acknowledge(at);
        let home = self.home_mut(at);
        home.primary = Some(Box::new(Primary::new(&home.replica)));
        self.strike_before_entry(at);
        self.as_primary(at, |primary| primary.resend());
    }
}
