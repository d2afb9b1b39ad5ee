//! Waits until W nodes have each change of a commit, and resends a change to the next primary if its own is lost. An executor does this,
//! and so does any node that finishes the commit in its place.

use super::avoided::Avoided;
use crate::coordinate;
use crate::env::Mono;
use crate::probe::Probe;
use crate::request::Get;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::PROBE_AFTER;
use crate::transact::mailbox::{Mail, Mailbox};
use crate::transact::next::Next;
use crate::transact::primary::apply::{check_quorum, quorum_timeout};
use crate::transact::primary::change_id;
use crate::transact::send::{abandon, send_to_partition};
use futures_util::future::{Either, select};
use gramme_core::bucket::Level;
use gramme_core::locks::Address;
use gramme_core::{Clock, Context, Key, NodeId, Outcome, PartitionId};
use gramme_wire::transact::{Change, Commit, Ran, Receipt, TakeoverPolicy, Transact};
use gramme_wire::{Failure, Reason};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A commit in progress.
pub(in crate::transact) struct Committer {
    node: Transactor,
    /// The template for its messages, without changes.
    template: Commit,
    avoided: Avoided,
    pending: BTreeMap<Key, Sent>,
    /// The primaries whose batches are not durable yet.
    unsynced: BTreeSet<Address>,
    /// Whether a primary has not confirmed its batch, so that the replies may show values which it then loses.
    has_unconfirmed_reads: bool,
    /// The shards that may still have locks of the round when it ends.
    stragglers: BTreeSet<Address>,
    began: Mono,
    /// How long a primary may take.
    timeout: Duration,
    /// Whether this node finishes the commit for a lost executor.
    is_resumed: bool,
    /// The changes that have failed for good, in that order.
    failures: Vec<(Key, Box<Failure>)>,
    /// Whether some change has been stored, or may be.
    may_be_applied: bool,
    receipts: Receipts,
}

/// The stored changes, by key.
pub(in crate::transact) type Receipts = Vec<(Key, Receipt)>;
pub(super) type ResultsByKey = BTreeMap<Key, Result<Receipt, Box<Failure>>>;

/// A change whose primary has not replied yet.
struct Sent {
    change: Arc<Change>,
    to: NodeId,
    at: Mono,
    attempts: u32,
    /// Whether it is certain that no earlier attempt stored the change.
    is_fresh: bool,
    /// Whether the change's primary was lost.
    is_lost: bool,
}

impl Committer {
    pub(super) fn new(node: &Transactor, template: Commit, work_ms: u64, avoided: Avoided) -> Committer {
        Committer {
            node: node.clone(),
            template,
            avoided,
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            has_unconfirmed_reads: false,
            stragglers: BTreeSet::new(),
            began: Mono::default(),
            timeout: quorum_timeout(node, work_ms),
            is_resumed: false,
            failures: Vec::new(),
            may_be_applied: false,
            receipts: Vec::new(),
        }
    }

    /// Continues a commit whose executor may have sent any of its changes.
    pub(in crate::transact) fn resume(node: &Transactor, commit: &Commit) -> Committer {
        let template = Commit { changes: Vec::new(), ..*commit };
        let work_ms = commit.changes.iter().map(|change| change.put.work_ms()).sum();
        let mut committer = Committer::new(node, template, work_ms, Avoided::default());
        committer.expect(&commit.changes, BTreeSet::new());
        (committer.is_resumed, committer.may_be_applied, committer.has_unconfirmed_reads) =
            (true, true, true);
        committer.pending.values_mut().for_each(|sent| sent.is_fresh = false);
        for change in commit.changes.iter().filter(|change| node.reaches(change.primary.node)) {
            committer.resend(change, change.primary.node, TakeoverPolicy::IfFit);
        }
        committer.watch_changes(node.env.now());
        committer
    }

    /// Starts to wait for these changes, and for the batches of these primaries.
    pub(in crate::transact) fn expect(&mut self, changes: &[Arc<Change>], unsynced: BTreeSet<Address>) {
        (self.unsynced, self.began) = (unsynced, self.node.env.now());
        self.receipts.reserve(changes.len());
        for change in changes {
            let (to, at) = (change.primary.node, self.began);
            let sent = Sent { change: change.clone(), to, at, attempts: 1, is_fresh: true, is_lost: false };
            self.pending.insert(change.put.key.clone(), sent);
        }
    }

    /// Sends a shard its part of the commit for the first time.
    pub(in crate::transact) fn send(
        &mut self,
        to: Address,
        changes: Vec<Arc<Change>>,
        is_last: bool,
        batch: u64,
    ) {
        let commit = Transact::Commit(Commit { changes, is_last, batch, ..self.template });
        if !send_to_partition(
            &self.node,
            to.node,
            PartitionId(to.shard.into()),
            commit,
            self.began + self.timeout,
        ) {
            self.stragglers.insert(to);
            let unsent = self.pending.iter().filter(|(_, sent)| sent.change.primary == to);
            for key in unsent.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                self.handle_failure(
                    &key,
                    Retry::AvoidPrimary,
                    Box::new(Failure::not_applied(Reason::Unavailable)),
                );
            }
        }
    }

    /// Waits until the expected changes have succeeded or failed.
    pub(in crate::transact) async fn wait(&mut self, mailbox: &Mailbox) {
        while !self.pending.is_empty() {
            self.handle(mailbox.next().await);
        }
    }

    /// Waits for the expected batches. If a primary's disk is slow, it is enough that other homes have synced what the round has read.
    pub(super) async fn wait_for_batches(&mut self, mailbox: &Mailbox, unsynced_reads: &[(Key, Clock)]) {
        while !self.unsynced.is_empty()
            && self.node.env.now().since(self.began) < self.node.timeouts().silence()
        {
            self.handle(mailbox.next().await);
        }
        if self.unsynced.is_empty() {
            return;
        }
        let node = self.node.clone();
        let synced_at_primaries = async {
            while !self.unsynced.is_empty() {
                self.handle(mailbox.next().await);
            }
        };
        let synced_elsewhere = Box::pin(are_durable(&node, unsynced_reads));
        if let Either::Right((false, waiting)) = select(Box::pin(synced_at_primaries), synced_elsewhere).await
        {
            waiting.await;
        }
    }

    /// Returns the result. `unsynced_reads` are the keys that the round has read before their primaries had synced them.
    pub(in crate::transact) async fn finish(
        &mut self,
        unsynced_reads: &[(Key, Clock)],
    ) -> Result<Receipts, Next> {
        self.stragglers.iter().for_each(|&shard| abandon(&self.node, shard, self.template.owner));
        let outcome = if self.may_be_applied { Outcome::MaybeApplied } else { Outcome::NotApplied };
        if let Some((_, failure)) = self.failures.last() {
            return Err(Failure { outcome, ..(**failure).clone() }.into());
        }
        // A round that has stored nothing can simply run again.
        if self.has_unconfirmed_reads
            && !(self.may_be_applied && Box::pin(are_durable(&self.node, unsynced_reads)).await)
        {
            return Err(Next::Retry(outcome));
        }
        Ok(std::mem::take(&mut self.receipts))
    }

    /// Returns the result of each change, after [`Committer::finish`] has failed.
    pub(super) fn into_results_by_key(self) -> ResultsByKey {
        let failures = self.failures.into_iter().map(|(key, failure)| (key, Err(failure)));
        // A late reply can confirm a change that has failed at another primary.
        failures.chain(self.receipts.into_iter().map(|(key, receipt)| (key, Ok(receipt)))).collect()
    }

    fn handle(&mut self, mail: Mail) {
        match mail {
            Mail::Message(from, Transact::Committed { results, .. }) => {
                if results.is_empty() {
                    self.unsynced.remove(&from);
                }
                for (key, result) in results {
                    match result {
                        Ok(receipt) => {
                            self.may_be_applied |= self.pending.remove(&key).is_some();
                            self.receipts.push((key, receipt));
                        }
                        Err(failure) if self.pending.get(&key).is_some_and(|sent| sent.to == from.node) => {
                            self.handle_failure(&key, Retry::after(&failure), failure)
                        }
                        Err(_) => {}
                    }
                }
                // A primary that works in steps gets a whole timeout for each.
                let now = self.node.env.now();
                if now.since(self.began) >= PROBE_AFTER {
                    let unfinished = self.pending.values_mut().filter(|sent| sent.change.primary == from);
                    unfinished.filter(|sent| sent.attempts == 1).for_each(|sent| sent.at = now);
                }
            }
            Mail::Message(from, Transact::Granted(_)) => _ = self.stragglers.insert(from),
            Mail::Message(..) => {}
            Mail::Lost(peer) => {
                self.pending.values_mut().for_each(|sent| sent.is_lost |= sent.to == peer);
                self.give_up_batches(|primary| primary == peer);
                self.watch_changes(self.node.env.now());
            }
            Mail::Tick => self.watch_changes(self.node.env.now()),
        }
    }

    fn give_up_batches(&mut self, is_given_up: impl Fn(NodeId) -> bool) {
        self.has_unconfirmed_reads |=
            self.unsynced.extract_if(.., |primary| is_given_up(primary.node)).count() > 0;
    }

    fn watch_changes(&mut self, now: Mono) {
        let (node, timeout) = (self.node.clone(), self.timeout + self.node.timeouts().reply_grace());
        let mut due = Vec::new();
        for (key, sent) in &mut self.pending {
            if now.since(sent.at) >= PROBE_AFTER {
                node.probe(sent.to);
            }
            sent.is_lost |= !node.reaches(sent.to);
            // Without a quorum, it may be this node that is cut off.
            if sent.is_lost && check_quorum(&node, &sent.change).is_ok() {
                due.push((key.clone(), Retry::Resend));
            } else if now.since(sent.at) >= timeout {
                // A primary that is still reachable has probably missed the commit, and is asked once more. It holds the round's locks, so
                // the next home could not take over.
                let is_asked_again = sent.attempts == 1 && !sent.is_lost;
                self.stragglers.extend(is_asked_again.then_some(sent.change.primary));
                due.push((key.clone(), if is_asked_again { Retry::Resend } else { Retry::AvoidPrimary }));
            }
        }
        due.into_iter().for_each(|(key, retry)| {
            self.handle_failure(&key, retry, Box::new(Failure::maybe_applied(Reason::Unavailable)))
        });
        if now.since(self.began) >= PROBE_AFTER {
            self.unsynced.iter().for_each(|primary| node.probe(primary.node));
        }
        let is_overdue = now.since(self.began) >= timeout;
        self.give_up_batches(|primary| is_overdue || !node.reaches(primary));
    }

    /// Resends a failed change, if another attempt may succeed. Otherwise fails the commit.
    fn handle_failure(&mut self, key: &Key, retry: Retry, mut failure: Box<Failure>) {
        let Some(mut sent) = self.pending.remove(key) else { return };
        let is_refused = failure.outcome == Outcome::NotApplied;
        if retry == Retry::AvoidPrimary {
            self.avoided.add(sent.to);
        }
        let (to, insist) = self.avoided.choose_primary(&self.node, sent.change.partition);
        sent.is_fresh &= is_refused;
        self.may_be_applied |= !sent.is_fresh;
        if !sent.is_fresh {
            self.node.barrier.note_failover();
        }
        let is_safe = sent.is_fresh || change_id::may_resend(&sent.change);
        let is_too_late = self.is_resumed && is_past_horizon(&self.node, &self.template);
        let may_retry = retry != Retry::Never && sent.attempts < ATTEMPTS_MAX && is_safe && !is_too_late;
        if may_retry && self.resend(&sent.change, to, insist.max(TakeoverPolicy::IfFit)) {
            let (at, attempts) = (self.node.env.now(), sent.attempts + 1);
            self.pending.insert(key.clone(), Sent { to, at, attempts, is_lost: false, ..sent });
            return;
        }
        if matches!(failure.reason, Reason::WrongNode | Reason::Locked | Reason::ConditionFailed) {
            failure.reason = Reason::Unavailable;
        }
        failure.outcome = if sent.is_fresh { Outcome::NotApplied } else { Outcome::MaybeApplied };
        self.failures.push((key.clone(), failure));
    }

    fn resend(&self, change: &Arc<Change>, to: NodeId, insist: TakeoverPolicy) -> bool {
        self.node.barrier.note_failover();
        let again = Commit { changes: vec![change.clone()], again: Some(insist), ..self.template };
        self.node.env.probe(Probe::ChangeSentAgain);
        send_to_partition(
            &self.node,
            to,
            change.partition,
            Transact::Commit(again),
            self.node.env.now() + self.timeout,
        )
    }
}

/// Where a change goes after an attempt has failed.
#[derive(Clone, Copy, PartialEq)]
enum Retry {
    /// To the node that is the primary by now, which may be the same.
    Resend,
    AvoidPrimary,
    Never,
}

impl Retry {
    fn after(failure: &Failure) -> Retry {
        match &failure.reason {
            // The other homes have the write, so it is the primary's own disk that has timed out.
            Reason::Unavailable if failure.needed > 0 && failure.acks.total() >= failure.needed => {
                Retry::AvoidPrimary
            }
            Reason::Unavailable | Reason::Minority if failure.outcome != Outcome::NotApplied => Retry::Never,
            Reason::Unavailable | Reason::Locked | Reason::Stale => Retry::Resend,
            reason if reason.retryable() => Retry::AvoidPrimary,
            _ => Retry::Never,
        }
    }
}

/// Whether a commit is too old to be resent. Its keys may since have been deleted and the tombstones reclaimed, and then the fence could
/// not stop it. This goes by the system clock, since the monotonic clock may stop while a virtual machine is paused.
pub(in crate::transact) fn is_past_horizon(node: &Transactor, commit: &Commit) -> bool {
    node.env.time_ms() >= commit.stamp.ms() + node.timeouts().resend_horizon().as_millis() as u64
}

/// Whether some home has each of these states on disk.
async fn are_durable(node: &Transactor, reads: &[(Key, Clock)]) -> bool {
    let deadline = node.env.now() + node.timeouts().request();
    for (key, clock) in reads {
        let min = Some(Context { clock: clock.clone(), ..Context::blind() });
        let get = Get { r: Some(Level::One), min, ..Get::new(key.clone()) };
        if coordinate::get(node, node.partition_of(key), get, deadline).await.is_err() {
            return false;
        }
    }
    true
}

/// Adds a stored change to the result of a run that may have made it.
pub(in crate::transact) fn add_receipt(node: &Transactor, ran: &mut Ran, (key, receipt): &(Key, Receipt)) {
    receipt.add_to(&mut ran.receipts);
    if node.has_regions() && node.regions_needed(key, None) > 0 {
        ran.unconfirmed.push((key.clone(), receipt.last_dot()));
    }
}

/// How often one change is sent at most.
const ATTEMPTS_MAX: u32 = 4;
