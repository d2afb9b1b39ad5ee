//! Replicates the puts of the fast path. All that a shard stores in one wake-up form a batch, with one task, one timeout, and one message
//! to each other home.
//!
//! A batch handles only the case where every home acknowledges everything in time. Otherwise it dissolves, and each write continues as an
//! ordinary put, which knows about fallbacks and hints. That is safe because merging a record twice changes nothing.

use super::forces_slow_path;
use super::put::LocalPut;
use crate::coordinate::batch::{send_records, split_for_peers};
use crate::coordinate::put::{self, Client, PendingPut, Results, Writing};
use crate::coordinate::spread::FILL_SEATS;
use crate::coordinate::{Coordinator, OVERDUE};
use crate::env::Mono;
use crate::peers::{PeerOutcome, PendingReplies, RequestKind, Step, merge_reply};
use crate::probe::{Operation, Probe};
use crate::shard::Layer;
use gramme_core::NodeId;
use gramme_core::limits::MERGE_BATCH_BYTES_MAX;
use gramme_wire::{PeerReply, Reason};
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// The batch whose task has not run yet, so that it still takes writes.
#[derive(Default)]
pub(in crate::coordinate) struct OpenBatch {
    writes: Weak<RefCell<Vec<Write>>>,
    results: Results,
    bytes: usize,
    layout_version: u64,
}

struct Write {
    put: LocalPut,
    /// `None` once the client has its reply.
    client: Option<Client>,
}

/// Sends a put to the other homes at the end of this wake-up.
pub(super) fn replicate(node: &Coordinator, put: LocalPut) -> PendingPut {
    let (bytes, layout_version) =
        (put.key.as_bytes().len() + put.minted.sent.record.len(), put.live.layout_version());
    // A large write would hold up the others.
    let bytes = if put.is_large || bytes > SHARED_BYTES_MAX { MERGE_BATCH_BYTES_MAX } else { bytes };
    let mut open = node.open_batch.borrow_mut();
    let fits = open.layout_version == layout_version && open.bytes + bytes <= MERGE_BATCH_BYTES_MAX;
    let writes = open.writes.upgrade().filter(|_| fits).unwrap_or_else(|| {
        let writes = Rc::default();
        *open = OpenBatch { writes: Rc::downgrade(&writes), layout_version, ..OpenBatch::default() };
        spawn_batch(node, writes.clone());
        writes
    });
    let (client, pending) = open.results.add();
    open.bytes += bytes;
    writes.borrow_mut().push(Write { put, client: Some(client) });
    pending
}

fn spawn_batch(node: &Coordinator, writes: Rc<RefCell<Vec<Write>>>) {
    node.spawn("replicate", async move |node| {
        let writes = Rc::into_inner(writes).expect("only this task owns the batch").into_inner();
        let mut groups = split_for_peers(&node, writes, |write| write.put.partition).into_iter();
        let first = WriteBatch::send(&node, groups.next().expect("a batch has a write"));
        for batch in groups.map(|writes| WriteBatch::send(&node, writes)) {
            node.spawn("replicate", async move |_| batch.finish().await);
        }
        first.finish().await;
    });
}

/// Writes that have been stored locally and sent to their other homes.
struct WriteBatch {
    node: Coordinator,
    writes: Vec<Write>,
    gather: PendingReplies,
    began: Mono,
    /// The earliest deadline of a write.
    deadline: Mono,
    has_fallbacks: bool,
    is_synced: bool,
}

/// Why a batch dissolves.
enum Cause {
    /// A home's outcome holds for all writes.
    Outcome(NodeId, PeerOutcome),
    /// A deadline has passed, or too many writes linger. Only the writes that a client still waits for are sent again.
    GivenUp,
    Other,
}

impl WriteBatch {
    fn send(node: &Coordinator, writes: Vec<Write>) -> WriteBatch {
        let (first, began) = (&writes[0].put, node.env.now());
        let deadline = writes.iter().map(|write| write.put.deadline).fold(first.deadline, Mono::min);
        let gather = node.routes.open(first.partition, deadline + FILL_SEATS);
        if writes.len() == 1 {
            first.awaited().for_each(|home| gather.ask(home, first.merge_request()));
        } else {
            let copies = writes
                .iter()
                .flat_map(|Write { put, .. }| put.awaited().map(|home| (home, put.replicated())));
            send_records(node, &gather, first.live.layout_version(), copies);
        }
        gather.watch_silence(true);
        if let Some(Write { put, .. }) = writes.iter().rfind(|write| !write.put.buffered) {
            let own = gather.ask_here(node.id());
            node.store.when_durable(put.minted.batch, move |result| own(merge_reply(result)));
        }
        let has_fallbacks = first.live.members().len() > first.live.reads().n();
        WriteBatch { node: node.clone(), writes, gather, began, deadline, has_fallbacks, is_synced: false }
    }

    /// Replies to each client once W nodes have its write, and then waits for the other homes.
    async fn finish(mut self) {
        let node = self.node.clone();
        let timeouts = self.awaited().map(|home| node.detector.borrow().fallback_after(home));
        let (mut late_at, mut permit) = (self.began + timeouts.min().unwrap_or(OVERDUE), None);
        loop {
            let has_clients = self.reply_to_clients();
            if !self.gather.is_waiting() {
                return assert!(!has_clients, "a write that all its homes have has its quorum");
            }
            if !has_clients && permit.is_none() {
                permit = node.linger(self.writes.len());
                if permit.is_none() {
                    return self.dissolve(Cause::GivenUp);
                }
            }
            match self.gather.next(late_at.min(self.deadline)).await {
                Step::Outcome(home, PeerOutcome::Replied(PeerReply::Merge)) => self.acknowledge(home),
                Step::Outcome(home, outcome) => {
                    let applies_to_all = self.writes.len() == 1 || !may_be_about_one_record(&outcome);
                    return self.dissolve(if applies_to_all {
                        Cause::Outcome(home, outcome)
                    } else {
                        Cause::Other
                    });
                }
                _ if node.env.now() >= self.deadline => return self.dissolve(Cause::GivenUp),
                _ if self.should_dissolve(has_clients) => return self.dissolve(Cause::Other),
                _ => {
                    late_at = Some(self.began + OVERDUE)
                        .filter(|&at| at > node.env.now())
                        .unwrap_or(node.env.now() + OVERDUE)
                }
            }
            if forces_slow_path(&node) {
                return self.dissolve(Cause::Other);
            }
        }
    }

    /// The other homes that have not replied.
    fn awaited(&self) -> impl Iterator<Item = NodeId> + use<> {
        let me = self.node.id();
        self.gather.awaited().into_iter().filter(move |&home| home != me)
    }

    fn acknowledge(&mut self, home: NodeId) {
        self.is_synced |= home == self.node.id();
        let asked = self.writes.iter_mut().flat_map(|write| write.put.asked.iter_mut().flatten());
        asked.filter(|asked| asked.peer == home).for_each(|asked| asked.has_record = true);
    }

    fn has_quorum(&self, put: &LocalPut) -> bool {
        (self.is_synced || put.buffered) && 1 + put.acknowledged() >= put.need
    }

    /// Returns whether any client still waits.
    fn reply_to_clients(&mut self) -> bool {
        let (node, mut has_clients) = (self.node.clone(), false);
        let took = node.env.now().since(self.began);
        for position in 0..self.writes.len() {
            let has_quorum = self.has_quorum(&self.writes[position].put);
            let Write { put, client } = &mut self.writes[position];
            if let Some(client) = client.take_if(|_| has_quorum) {
                node.coordinated(Operation::Put, took, true);
                client.reply(Ok(put.done(node.id())));
            }
            has_clients |= client.is_some();
        }
        has_clients
    }

    /// Called when a reply is late. Single puts help if there are fallbacks, if a relay may reach a silent home, or if the other homes can
    /// do without this node's disk.
    fn should_dissolve(&self, has_clients: bool) -> bool {
        let node = &self.node;
        node.detect_silence();
        let is_overdue = node.env.now() >= self.began + OVERDUE;
        let helps = self.has_fallbacks && (has_clients || is_overdue) && self.awaited().next().is_some()
            || has_clients
                && (is_overdue && !self.is_synced || self.awaited().any(|home| node.is_silent(home)));
        // Busy homes would get every record twice.
        helps && (self.writes.len() == 1 || node.may_resend_many(self.writes.len(), self.awaited()))
    }

    /// Continues each write in a task of its own.
    fn dissolve(self, cause: Cause) {
        let WriteBatch { node, writes, gather, began, has_fallbacks, .. } = self;
        // A single write keeps its pending requests.
        let mut pending = (writes.len() == 1).then_some(gather);
        let to_continue = writes.into_iter().filter(|write| write.client.is_some() || has_fallbacks);
        for (position, Write { put, client }) in to_continue.enumerate() {
            if position == 0 && pending.is_none() {
                node.env.probe(Probe::BatchDissolved);
            }
            let gather =
                pending.take().unwrap_or_else(|| node.routes.open(put.partition, put.deadline + FILL_SEATS));
            let is_waited_for = client.is_some() && node.env.now() < put.deadline;
            for home in put.awaited().filter(|&home| !gather.has_asked(home)) {
                let outcome = match &cause {
                    Cause::Outcome(from, outcome) if *from == home => outcome.clone(),
                    Cause::GivenUp if !is_waited_for => PeerOutcome::Lost,
                    _ => continue,
                };
                gather.add_asked(home, RequestKind::Merge, began, Some(outcome));
            }
            put::spawn(&node, Writing::resume(&node, put, gather, began), began, client);
        }
    }
}

/// Whether a home may have taken the other records of a batch, or would take them singly.
fn may_be_about_one_record(outcome: &PeerOutcome) -> bool {
    match outcome {
        PeerOutcome::Replied(PeerReply::Refused { failure }) => failure.reason != Reason::Overloaded,
        outcome => matches!(outcome, PeerOutcome::Replied(_)),
    }
}

/// A larger record travels alone.
const SHARED_BYTES_MAX: usize = MERGE_BATCH_BYTES_MAX / 16;
