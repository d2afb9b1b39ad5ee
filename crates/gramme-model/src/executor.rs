//! An executor: it runs a command on the values that it is given, and takes a round through its locks to its entries.

use crate::history::{Execution, Kind};
use crate::ledger::Change;
use crate::message::{Confirmation, Grant, Message, Operation, Reply, Request, ToExecutor, ToPrimary};
use crate::mutation::Mutation;
use crate::replica::{Attempt, Version, Versions};
use crate::ring::{Key, Node, Partition, keys_of};
use crate::set::Set;
use crate::world::{Place, World};
use std::rc::Rc;

/// Timestamps per step.
const RESOLUTION: usize = 1000;

pub(crate) struct Round {
    attempt: Attempt,
    request: Request,
    /// The door's, for the lock in the anchor, whose primary is the executor itself.
    confirmation: Option<Confirmation>,
    values: Versions,
    grants: Vec<(Place, Grant)>,
    /// It locks them in ascending order, which stands in for wound-wait.
    unlocked: Set,
    unconfirmed: Set,
}

impl World {
    pub(crate) fn timestamp(&self) -> usize {
        self.now * RESOLUTION
    }

    /// Returns the writes, or `None` if the attempt needs no entry.
    pub(crate) fn execute(
        &mut self,
        attempt: Attempt,
        request: Request,
        values: &Versions,
    ) -> Option<Vec<(Key, Version)>> {
        let call = &self.history.calls[request.run.number];
        let (command, began) = (call.command, call.began);
        let slow_clock = self.timestamp().saturating_sub(self.rng.usize(..100) * RESOLUTION);
        let version = |old: Version| match (command.kind, self.mutation) {
            (Kind::PlainSet, Some(Mutation::TrustClock)) => Version::blind(slow_clock, attempt),
            (Kind::PlainSet, _) => Version::blind(slow_clock.max(old.time + 1), attempt),
            (_, Some(Mutation::FreshTimestamp)) => {
                Version::blind(self.timestamp().max(old.time + 1), attempt)
            }
            _ => old.successor(attempt),
        };
        let writes: Vec<_> =
            command.writes_given(values).iter().map(|key| (key, version(values[key]))).collect();
        let reads = command.reads().iter().map(|key| (key, values[key])).collect();
        self.note(format_args!(
            "attempt {attempt} of run {} reads {reads:?}, writes {writes:?}",
            request.run.number
        ));
        let run = Some(request.run.number);
        self.history.executions[attempt] = Some(Execution { run, began, reads, writes: writes.clone() });
        // Another copy of a resent run may find that it has to write. Only an entry keeps it from doing so.
        (!writes.is_empty() || command.may_write() && request.is_resent).then_some(writes)
    }

    pub(crate) fn start_round(&mut self, node: Node, request: Request, confirmation: Option<Confirmation>) {
        let unlocked = self.history.calls[request.run.number].command.partitions();
        let (attempt, values) = (self.history.new_attempt(), Versions::default());
        let (grants, unconfirmed) = (Vec::new(), unlocked);
        self.advance(node, Round { attempt, request, confirmation, values, grants, unlocked, unconfirmed });
    }

    pub(crate) fn receive_at_executor(&mut self, from: Node, at: Place, message: ToExecutor) {
        let (ToExecutor::Granted(attempt, ..) | ToExecutor::Confirmed(attempt)) = message;
        let rounds = &mut self.nodes[at.node].rounds;
        let Some(index) = rounds.iter().position(|round| round.attempt == attempt) else { return };
        match message {
            ToExecutor::Granted(_, grant, values) if rounds[index].unlocked.contains(at.partition) => {
                let mut round = rounds.swap_remove(index);
                keys_of(at.partition).iter().for_each(|key| round.values[key] = values.0[key]);
                round.grants.push((Place { node: from, ..at }, grant));
                round.unlocked = round.unlocked.without(at.partition);
                self.advance(at.node, round);
            }
            ToExecutor::Granted(..) => {}
            ToExecutor::Confirmed(_) => {
                rounds[index].unconfirmed = rounds[index].unconfirmed.without(at.partition);
                if rounds[index].unconfirmed.len() == 0 {
                    let round = rounds.swap_remove(index);
                    self.reply_to_read(at.node, &round);
                }
            }
        }
    }

    fn advance(&mut self, node: Node, round: Round) {
        let command = self.history.calls[round.request.run.number].command;
        if let Some(partition) = round.unlocked.iter().next() {
            let lock = Operation::Lock(round.attempt, command.keys & keys_of(partition));
            let own = self.confirmation(Place { node, partition });
            let confirmation = if partition == command.anchor { round.confirmation } else { own };
            self.send_to_primary(node, partition, ToPrimary::Serve(lock, confirmation));
        } else if let Some(writes) = self.execute(round.attempt, round.request, &round.values) {
            // The primaries decide the round, and the anchor's replies. The executor is done.
            return self.propose(node, &round, &writes);
        } else if self.mutated(Mutation::NoConfirmationOfReads) {
            return self.reply_to_read(node, &round);
        } else {
            for &(primary, grant) in &round.grants {
                let at = Place { node, ..primary };
                let confirm =
                    ToPrimary::Serve(Operation::Confirm(round.attempt, grant), self.confirmation(at));
                self.send(at, primary.node, Message::Primary(confirm));
            }
        }
        self.nodes[node].rounds.push(round);
    }

    fn propose(&mut self, node: Node, round: &Round, writes: &[(Key, Version)]) {
        let Request { run, floor, .. } = round.request;
        let command = self.history.calls[run.number].command;
        let writes_in = |partition: Partition| -> Vec<_> {
            writes.iter().copied().filter(|&(key, _)| keys_of(partition).contains(key)).collect()
        };
        let mut grants = round.grants.clone();
        if self.mutated(Mutation::NoEntryForReadKeys) {
            grants.retain(|(it, _)| it.partition == command.anchor || !writes_in(it.partition).is_empty());
        }
        let participants: Vec<_> =
            grants.iter().map(|(primary, grant)| (primary.partition, grant.term)).collect();
        for (primary, grant) in grants {
            let change = Change {
                attempt: round.attempt,
                keys: command.keys & keys_of(primary.partition),
                writes: writes_in(primary.partition),
                participants: participants.clone(),
                run: (primary.partition == command.anchor).then_some((run, floor)),
            };
            let propose = Message::Primary(ToPrimary::Propose(Rc::new(change), grant));
            self.send(Place { node, ..primary }, primary.node, propose);
        }
    }

    fn reply_to_read(&mut self, node: Node, round: &Round) {
        let (run, attempt) = (round.request.run, round.attempt);
        let at = Place { node, partition: self.history.calls[run.number].command.anchor };
        self.send(at, run.door, Message::Reply(Reply { run, attempt, is_logged: false, awaits: None }));
    }
}
