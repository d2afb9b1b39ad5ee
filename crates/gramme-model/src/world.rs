//! The cluster's state, its network and its disks.

use crate::case::Coverage;
use crate::door::Pending;
use crate::executor::Round;
use crate::faults::Faults;
use crate::history::{History, Time};
use crate::message::{Message, Operation, ToPrimary};
use crate::mutation::Mutation;
use crate::primary::Primary;
use crate::repair::Pull;
use crate::replica::Replica;
use crate::ring::{MAX_NODES, Node, PARTITIONS, Partition, Ring, Term, View, is_majority};
use crate::set::Set;
use crate::takeover::Candidate;
use fastrand::Rng;
use std::collections::VecDeque;
use std::fmt;

/// One partition at one node.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Place {
    pub(crate) node: Node,
    pub(crate) partition: Partition,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}/p{}", self.node, self.partition)
    }
}

/// What a node has for one partition, whether or not it is a home just now.
#[derive(Default)]
pub(crate) struct Home {
    pub(crate) replica: Replica,
    /// The replica as of the last sync. A crash falls back to it.
    pub(crate) disk: Replica,
    pub(crate) sync_ends: Option<Time>,
    /// Messages that wait for the sync.
    pub(crate) held: Vec<(Node, Message)>,
    pub(crate) view: View,
    pub(crate) candidate: Option<Candidate>,
    pub(crate) primary: Option<Box<Primary>>,
    /// A `Turn` has taken `primary` out.
    pub(crate) is_in_turn: bool,
    pub(crate) pull: Option<Pull>,
}

impl Home {
    /// The term in which it is a candidate or the primary.
    pub(crate) fn led_term(&self) -> Option<Term> {
        self.primary.as_ref().map(|it| it.term).or(self.candidate.as_ref().map(|it| it.term))
    }
}

#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) homes: [Home; PARTITIONS],
    pub(crate) pending: Vec<Pending>,
    pub(crate) rounds: Vec<Round>,
}

pub(crate) struct Envelope {
    pub(crate) from: Node,
    pub(crate) to: Place,
    pub(crate) message: Message,
}

pub(crate) struct World {
    pub(crate) mutation: Option<Mutation>,
    pub(crate) rng: Rng,
    pub(crate) now: Time,
    pub(crate) nodes: Vec<Machine>,
    pub(crate) rings: [Ring; PARTITIONS],
    pub(crate) faults: Faults,
    pub(crate) history: History,
    pub(crate) coverage: Coverage,
    pub(crate) trace: Option<Vec<String>>,
    pub(crate) pull_sessions: usize,
    /// The messages of each coming step.
    pub(crate) in_flight: VecDeque<Vec<Envelope>>,
}

impl World {
    pub(crate) fn new(seed: u64, mutation: Option<Mutation>, trace: Option<Vec<String>>) -> Self {
        let mut rng = Rng::with_seed(seed);
        let count = rng.usize(3..=MAX_NODES);
        let replicas = rng.choice([2, 3, 3, 3, 3, 3, 3, count]).expect("the array is not empty");
        let first_layout = |partition| (partition..partition + replicas).map(|node| node % count).collect();
        Self {
            mutation,
            now: 0,
            nodes: (0..count).map(|_| Machine::default()).collect(),
            rings: std::array::from_fn(|it| Ring { layouts: vec![first_layout(it)], view: View::default() }),
            faults: Faults::new(&mut rng),
            rng,
            history: History::new(),
            coverage: Coverage::default(),
            trace,
            pull_sessions: 0,
            in_flight: VecDeque::new(),
        }
    }

    pub(crate) fn mutated(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    pub(crate) fn note(&mut self, event: fmt::Arguments<'_>) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:5} {event}", self.now));
        }
    }

    pub(crate) fn one_in(&mut self, odds: u32) -> bool {
        self.rng.u32(..odds) == 0
    }

    pub(crate) fn pick(&mut self, set: Set) -> Option<usize> {
        set.iter().nth(self.rng.usize(..set.len().max(1)))
    }

    pub(crate) fn all_nodes(&self) -> Set {
        (0..self.nodes.len()).collect()
    }

    pub(crate) fn home(&self, at: Place) -> &Home {
        &self.nodes[at.node].homes[at.partition]
    }

    pub(crate) fn home_mut(&mut self, at: Place) -> &mut Home {
        &mut self.nodes[at.node].homes[at.partition]
    }

    /// The nodes whose state of `partition` passes `test`.
    pub(crate) fn nodes_where(&self, partition: Partition, test: impl Fn(&Home) -> bool) -> Set {
        self.all_nodes().filter(|node| test(&self.nodes[node].homes[partition]))
    }

    pub(crate) fn current_homes(&self, partition: Partition) -> Set {
        self.rings[partition].homes(self.rings[partition].view)
    }

    /// The layouts in each of which a term needs a majority.
    pub(crate) fn layouts_of(&self, partition: Partition, term: Term) -> &[Set] {
        let live = self.rings[partition].live(term.view);
        if self.mutated(Mutation::OneLayout) { &live[live.len() - 1..] } else { live }
    }

    pub(crate) fn is_quorum(&self, partition: Partition, term: Term, nodes: Set) -> bool {
        self.layouts_of(partition, term).iter().all(|&layout| {
            is_majority(nodes, layout) || self.mutated(Mutation::NoMajority) && nodes.intersects(layout)
        })
    }

    /// Returns the replica for a change, which a later sync makes durable.
    pub(crate) fn write(&mut self, at: Place) -> &mut Replica {
        if self.home(at).sync_ends.is_none() {
            self.home_mut(at).sync_ends = Some(self.now + self.sync_time());
        }
        &mut self.home_mut(at).replica
    }

    pub(crate) fn sync(&mut self, at: Place) {
        let home = self.home_mut(at);
        (home.disk, home.sync_ends) = (home.replica.clone(), None);
        let held = std::mem::take(&mut home.held);
        let promise = held.iter().find(|(to, it)| *to != at.node && matches!(it, Message::Promise(..)));
        let promised_to = promise.map(|&(to, _)| to);
        for (to, message) in held {
            self.send(at, to, message);
        }
        self.release_replies(at.node);
        self.strike_after_sync(at, promised_to);
    }

    /// Sends a message once all changes so far are on disk.
    pub(crate) fn send_after_sync(&mut self, from: Place, to: Node, message: Message) {
        let home = self.home_mut(from);
        if home.sync_ends.is_some() { home.held.push((to, message)) } else { self.send(from, to, message) }
    }

    pub(crate) fn send(&mut self, from: Place, to: Node, message: Message) {
        let to = Place { node: to, ..from };
        let Some(delay) = self.delay(from.node, to, &message) else { return };
        // A reply without an entry relies on the first send of a run arriving at most once.
        let is_first_send =
            matches!(message, Message::Primary(ToPrimary::Serve(Operation::Run(it), _)) if !it.is_resent);
        if (!is_first_send || self.mutated(Mutation::RepeatFirstSend))
            && self.happens(self.faults.odds.repeated_message)
        {
            let delay = self.duration();
            self.enqueue(delay, Envelope { from: from.node, to, message: message.clone() });
        }
        self.enqueue(delay, Envelope { from: from.node, to, message });
    }

    /// Sends to any node that considers itself the primary of `partition`, deposed or not.
    pub(crate) fn send_to_primary(&mut self, from: Node, partition: Partition, message: ToPrimary) {
        if let Some(to) =
            self.pick(self.nodes_where(partition, |home| home.primary.is_some() || home.is_in_turn))
        {
            self.send(Place { node: from, partition }, to, Message::Primary(message));
        }
    }

    fn enqueue(&mut self, delay: Time, envelope: Envelope) {
        if self.in_flight.len() <= delay {
            self.in_flight.resize_with(delay + 1, Vec::new);
        }
        self.in_flight[delay].push(envelope);
    }

    pub(crate) fn deliver_due(&mut self) {
        for envelope in self.in_flight.pop_front().unwrap_or_default() {
            match self.faults.paused_until[envelope.to.node].checked_sub(self.now + 1) {
                Some(delay) => self.enqueue(delay, envelope),
                None => self.deliver(envelope),
            }
        }
    }

    fn deliver(&mut self, Envelope { from, to, message }: Envelope) {
        self.note(format_args!("{to} from n{from}: {message:?}"));
        match message {
            Message::Home(message) => self.receive_at_home(from, to, message),
            Message::Promise(term, replica) => self.receive_promise(from, to, term, replica),
            Message::Primary(message) => self.as_primary(to, |it| it.receive(from, message)),
            Message::Executor(message) => self.receive_at_executor(from, to, message),
            Message::Reply(reply) => self.receive_reply(to.node, reply),
            Message::Repair(message) => self.receive_repair(from, to, message),
        }
    }
}
