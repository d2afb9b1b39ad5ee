//! Takes a transaction to its end: asks its partitions whether their entries are chosen, has all of them applied or none, and then has
//! them removed. The executor does this, and so do a door or a home that have lost it. All of them come to the same decision.

use super::prepare::{Entries, Unsent};
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::Transactor;
use crate::transact::executor::avoided::Avoided;
use crate::transact::executor::committer::Receipts;
use crate::transact::failover::deadlines::{PROBE_AFTER, TICK};
use crate::transact::mailbox::{Mail, Mailbox};
use crate::transact::send::{send, send_to_partition};
use gramme_core::locks::Address;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::transact::{
    Applied, Change, EntryState, LedgerMessage, Question, Step, TakeoverPolicy, Transact, Transaction,
};
use gramme_wire::{Failure, Reason};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(in crate::transact) enum Outcome {
    Committed(Vec<(PartitionId, Applied)>),
    /// The transaction will never take effect, so its commands can run again.
    Aborted,
    /// It takes effect whole or not at all.
    InDoubt(Reason),
}

pub(in crate::transact) struct Resolver {
    node: Transactor,
    transaction: Arc<Transaction>,
    /// The number of the mailbox that gets the answers.
    poll: u64,
    /// Only the executor has any. Until they are sent, the transaction cannot be committed.
    unsent: Vec<Unsent>,
    /// The executor has passed the barrier, so snapshots wait for it.
    is_executor: bool,
    step: Step,
    parts: BTreeMap<PartitionId, Part>,
    avoided: Avoided,
    inquiry: Option<Inquiry>,
}

/// A question to all homes. A primary remembers the entries that it has removed, but its successor does not.
struct Inquiry {
    unanswered: BTreeSet<(NodeId, PartitionId)>,
    until: Mono,
}

/// What is known of one partition's entry.
struct Part {
    state: Option<EntryState>,
    /// Whether the entry waits for its step. A question would abort the transaction.
    is_unsent: bool,
    primary: NodeId,
    insist: TakeoverPolicy,
    /// `None` if the question has yet to be sent.
    asked_at: Option<Mono>,
    /// When the search for the primary last began at the first home.
    searched_at: Mono,
    /// How often it has been redirected since the last tick.
    redirects: u32,
}

impl Resolver {
    pub(in crate::transact) fn new(node: &Transactor, transaction: Arc<Transaction>, poll: u64) -> Resolver {
        let avoided = Avoided::default();
        let part = |&partition: &PartitionId| {
            let (primary, insist) = avoided.choose_primary(node, partition);
            (
                partition,
                Part {
                    state: None,
                    is_unsent: false,
                    primary,
                    insist,
                    asked_at: None,
                    searched_at: node.env.now(),
                    redirects: 0,
                },
            )
        };
        let is_known = |partition: &&PartitionId| usize::from(partition.0) < node.live().partitions();
        let parts = transaction.partitions.iter().filter(is_known).map(part).collect();
        Resolver {
            node: node.clone(),
            transaction,
            poll,
            unsent: Vec::new(),
            is_executor: false,
            step: Step::Vote,
            parts,
            avoided,
            inquiry: None,
        }
    }

    /// Begins to send a primary the entries for the locks that it has granted. It answers as if it had been asked.
    pub(in crate::transact) fn prepare(&mut self, to: Address, grant: u64, entries: Entries) {
        for (partition, _) in &entries {
            self.parts.entry(*partition).and_modify(|part| part.is_unsent = true);
        }
        self.is_executor = true;
        self.unsent.push(Unsent::new(to, grant, entries));
        self.send_steps();
    }

    /// Sends the next step to each primary whose last one is chosen.
    fn send_steps(&mut self) {
        let (node, parts) = (&self.node, &mut self.parts);
        self.unsent.retain_mut(|unsent| {
            if unsent.awaited.iter().all(|partition| parts[partition].state.is_some()) {
                let is_sent = unsent.send_step(node);
                for partition in &unsent.awaited {
                    let part = parts.get_mut(partition).expect("each entry has its part");
                    part.is_unsent = false;
                    if is_sent {
                        (part.primary, part.asked_at) = (unsent.primary.node, Some(node.env.now()));
                    }
                }
            }
            !unsent.is_empty()
        });
    }

    pub(in crate::transact) async fn run(mut self, mailbox: &Mailbox) -> Outcome {
        let began = self.node.env.now();
        loop {
            if let Some(outcome) = self.advance() {
                return outcome;
            }
            self.send_steps();
            self.ask();
            match mailbox.next().await {
                Mail::Message(from, Transact::Ledger(LedgerMessage::Answer { states, .. })) => {
                    states.into_iter().for_each(|(partition, state)| self.note(from.node, partition, state))
                }
                Mail::Message(..) => {}
                Mail::Lost(_) | Mail::Tick => {
                    match self.reason_to_give_up(self.node.env.now().since(began)) {
                        Some(_) if !self.unsent.is_empty() => return self.abort(),
                        Some(reason) => {
                            self.node.barrier.note_failover();
                            return Outcome::InDoubt(reason);
                        }
                        None => self.watch(),
                    }
                }
            }
        }
    }

    /// Takes the next step if the answers allow it. Returns the outcome once there is one.
    fn advance(&mut self) -> Option<Outcome> {
        let states = || self.parts.values().map(|part| part.state.as_ref());
        if self.step == Step::Vote {
            let is_committed = states().any(|state| matches!(state, Some(EntryState::Applied(_))))
                || states().all(|state| state == Some(&EntryState::Chosen));
            if !is_committed {
                let is_missing = states().any(|state| state == Some(&EntryState::Missing))
                    || !self.unsent.is_empty() && states().any(|state| state == Some(&EntryState::Forgotten));
                return match is_missing {
                    true => Some(self.abort()),
                    false if states().all(|state| state.is_some()) => self.inquire().then(|| self.forget()),
                    false => None,
                };
            }
            self.step = Step::Commit;
            self.parts.values_mut().for_each(|part| part.asked_at = None);
        }
        self.parts.values().all(|part| part.is_done(Step::Commit)).then(|| self.forget())
    }

    /// Asks every home before the outcome counts as unknown. Returns whether all have answered, or have had the time to.
    fn inquire(&mut self) -> bool {
        let (node, poll, &Transaction { owner, stamp, .. }) = (&self.node, self.poll, &*self.transaction);
        let inquiry = self.inquiry.get_or_insert_with(|| {
            let homes_of =
                |&partition| node.live().homes(partition).into_iter().map(move |home| (home, partition));
            let unanswered = BTreeSet::from_iter(
                self.parts.keys().flat_map(homes_of).filter(|(home, _)| node.reaches(*home)),
            );
            for of_home in Vec::from_iter(&unanswered).chunk_by(|one, other| one.0 == other.0) {
                let (step, insist) = (Step::Vote, TakeoverPolicy::No);
                let partitions = of_home.iter().map(|(_, partition)| *partition).collect();
                send_question(node, of_home[0].0, Question { poll, owner, stamp, step, insist, partitions });
            }
            Inquiry { unanswered, until: node.env.now() + ASK_AGAIN_AFTER }
        });
        inquiry.unanswered.is_empty() || node.env.now() >= inquiry.until
    }

    fn abort(&mut self) -> Outcome {
        self.node.env.probe(Probe::TransactionAborted);
        self.step = Step::Abort;
        self.questions().into_iter().for_each(|(to, question)| send_question(&self.node, to, question));
        for Unsent { primary, .. } in &self.unsent {
            send(&self.node, *primary, Transact::Release { owner: self.transaction.owner });
        }
        Outcome::Aborted
    }

    /// The entries stay for a moment. If this node dies before its reply has left, a door then still finds them.
    fn forget(&mut self) -> Outcome {
        let is_committed = std::mem::replace(&mut self.step, Step::Forget) == Step::Commit;
        let questions = self.questions();
        self.node.spawn("remove entries", async move |node| {
            node.env.sleep_until(node.env.now() + TICK).await;
            questions.into_iter().for_each(|(to, question)| send_question(&node, to, question));
        });
        if !is_committed {
            return Outcome::InDoubt(Reason::Unavailable);
        }
        let result = |(partition, part): (PartitionId, Part)| match part.state {
            Some(EntryState::Applied(applied)) => (partition, applied),
            // Another node has seen all entries applied.
            Some(EntryState::Forgotten) if !self.node.has_regions() => (partition, Ok(Vec::new())),
            _ => (partition, Err(Box::new(Failure::maybe_applied(Reason::Unavailable)))),
        };
        Outcome::Committed(std::mem::take(&mut self.parts).into_iter().map(result).collect())
    }

    fn ask(&mut self) {
        for (to, question) in self.questions() {
            send_question(&self.node, to, question);
        }
    }

    /// Returns the questions that are due, one for each shard.
    fn questions(&mut self) -> Vec<(NodeId, Question)> {
        let (step, now) = (self.step, self.node.env.now());
        let mut due: BTreeMap<_, Vec<PartitionId>> = BTreeMap::new();
        for (&partition, part) in self.parts.iter_mut().filter(|(_, part)| !part.is_unsent) {
            let is_due = part.asked_at.is_none() && part.redirects <= REDIRECTS_MAX && !part.is_done(step);
            if is_due || matches!(step, Step::Forget | Step::Abort) {
                part.asked_at = Some(now);
                due.entry((part.primary, self.node.shard_of(partition), part.insist))
                    .or_default()
                    .push(partition);
            }
        }
        let (poll, &Transaction { owner, stamp, .. }) = (self.poll, &*self.transaction);
        let question =
            |((to, _, insist), partitions)| (to, Question { poll, owner, stamp, step, insist, partitions });
        due.into_iter().map(question).collect()
    }

    fn note(&mut self, from: NodeId, partition: PartitionId, state: EntryState) {
        self.inquiry.iter_mut().for_each(|inquiry| _ = inquiry.unanswered.remove(&(from, partition)));
        let is_news = |part: &&mut Part| {
            !part.is_done(Step::Commit)
                || matches!((&part.state, &state), (Some(EntryState::Forgotten), EntryState::Applied(_)))
        };
        let Some(part) = self.parts.get_mut(&partition).filter(is_news) else { return };
        let EntryState::Moved(to) = state else { return part.state = Some(state) };
        if from != part.primary {
            return;
        }
        (part.primary, part.insist) = match to {
            Some(to) if self.node.reaches(to) && !self.avoided.contains(to) => (to, TakeoverPolicy::No),
            Some(_) => (from, TakeoverPolicy::IfFit),
            None => {
                self.avoided.add(from);
                self.avoided.choose_primary(&self.node, partition)
            }
        };
        (part.asked_at, part.redirects) = (None, part.redirects + 1);
    }

    /// Probes the primaries that have not answered, and asks again if one is lost or its answer may be.
    fn watch(&mut self) {
        let (node, now) = (&self.node, self.node.env.now());
        for (&partition, part) in
            self.parts.iter_mut().filter(|(_, part)| !part.is_done(self.step) && !part.is_unsent)
        {
            let waited = part.asked_at.map_or(Duration::ZERO, |at| now.since(at));
            if waited >= PROBE_AFTER {
                node.probe(part.primary);
            }
            if !node.reaches(part.primary) || waited >= ASK_AGAIN_AFTER && node.may_resend([part.primary]) {
                if !self.is_executor || !node.reaches(part.primary) {
                    node.barrier.note_failover();
                }
                part.asked_at = None;
                // A takeover can outlast a question. If the search began anew meanwhile, another node would take over in turn.
                let is_taking_over = part.insist != TakeoverPolicy::No
                    && node.reaches(part.primary)
                    && now.since(part.searched_at) < node.timeouts().request();
                if !is_taking_over {
                    (self.avoided, part.searched_at) = (Avoided::default(), now);
                    (part.primary, part.insist) = self.avoided.choose_primary(node, partition);
                }
            }
            part.redirects = 0;
        }
    }

    fn reason_to_give_up(&self, waited: Duration) -> Option<Reason> {
        let (node, mut parts) = (&self.node, self.parts.iter());
        if waited >= node.timeouts().vote()
            && parts.any(|(&partition, part)| !part.is_done(self.step) && !node.reaches_majority(partition))
        {
            return Some(Reason::Minority);
        }
        let work = 4 * self.transaction.work() + node.extra_time();
        (waited >= node.timeouts().commit_wait() + work).then_some(Reason::Unavailable)
    }
}

impl Part {
    fn is_done(&self, step: Step) -> bool {
        self.state.as_ref().is_some_and(|state| step == Step::Vote || *state != EntryState::Chosen)
    }
}

impl Outcome {
    /// Pairs the receipts of a committed transaction with its changes. Returns `None` if it was aborted.
    pub(in crate::transact) fn into_receipts(
        self,
        node: &Transactor,
        changes: &[Arc<Change>],
    ) -> Option<Result<Receipts, Box<Failure>>> {
        let in_doubt =
            |failure| Some(Err(Box::new(Failure { outcome: gramme_core::Outcome::MaybeApplied, ..failure })));
        let mut by_partition = BTreeMap::new();
        match self {
            Outcome::Aborted => return None,
            Outcome::InDoubt(reason) => return in_doubt(Failure::maybe_applied(reason)),
            Outcome::Committed(results) => {
                for (partition, result) in results {
                    match result {
                        Ok(receipts) => _ = by_partition.insert(partition, receipts.into_iter()),
                        Err(failure) => return in_doubt(*failure),
                    }
                }
            }
        }
        let with_receipt = |change: &Arc<Change>| {
            let receipt = by_partition.get_mut(&change.partition).and_then(Iterator::next);
            (change.put.key.clone(), receipt.unwrap_or_else(|| super::apply::unknown_receipt(node, change)))
        };
        Some(Ok(changes.iter().map(with_receipt).collect()))
    }
}

fn send_question(node: &Transactor, to: NodeId, question: Question) {
    let (partition, deadline) = (question.partitions[0], node.env.now() + node.timeouts().request());
    send_to_partition(node, to, partition, LedgerMessage::Ask(question).into(), deadline);
}

pub(super) const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// During a ring change two nodes may briefly redirect to each other. After this many redirects, a question waits for a tick.
const REDIRECTS_MAX: u32 = 3;
