//! Requests a round's locks from the primaries, and handles their replies.

use super::{Abort, Placement, Round, keys_per_step};
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::fetch;
use crate::store::SMALL_BYTES_MAX;
use crate::store::rows::{self, KIND_DATA};
use crate::transact::Transactor;
use crate::transact::executor::state::Job;
use crate::transact::failover::deadlines::{PROBE_AFTER, unless_lost};
use crate::transact::mailbox::Mail;
use crate::transact::primary::check::latest_for_primary;
use crate::transact::primary::refusals::store_limits;
use crate::transact::send::send_to_partition;
use gramme_commands::round::Locked;
use gramme_core::collection::elements_of;
use gramme_core::limits::{BULK_FROM, RESP_COMMAND_BYTES_MAX};
use gramme_core::locks::Address;
use gramme_core::{Content, Key, NodeId, PartitionId, Record};
use gramme_wire::transact::{
    DoorCopy, Grant, Granted, Latest, Lock, Read, Run, TakeoverPolicy, Transact, Wanted,
};
use gramme_wire::{Failure, Reason};
use std::collections::BTreeMap;
use std::time::Duration;

/// A pending lock request.
pub(super) struct Request {
    partition: PartitionId,
    read: Read,
    node: NodeId,
    insist: TakeoverPolicy,
    /// When the request was sent, or the primary last reported it as waiting; `None` if it has yet to be sent.
    heard_at: Option<Mono>,
    /// How many times it has been redirected to another node.
    redirects: u32,
}

impl Round {
    /// Waits until the round holds the locks of these keys.
    pub(super) async fn lock(&mut self, keys: Vec<(Key, Read)>) -> Result<(), Abort> {
        for chunk in keys.chunks(keys_per_step(keys.len())) {
            for (key, read) in chunk {
                let partition = self.node.partition_of(key);
                let (node, insist) = self.avoided.choose_primary(&self.node, partition);
                let request = Request { partition, read: *read, node, insist, heard_at: None, redirects: 0 };
                self.attempt.requests.insert(key.clone(), request);
            }
            self.drain_mailbox().await?;
            if self.attempt.is_wounded {
                return Err(self.abort_wounded());
            }
            self.send_requests(|_| true);
            while !self.attempt.requests.is_empty() {
                let mail = self.mailbox.next().await;
                self.handle(mail).await?;
            }
            if keys.len() >= BULK_FROM {
                self.node.env.yield_now().await;
            }
        }
        Ok(())
    }

    pub(super) async fn drain_mailbox(&mut self) -> Result<(), Abort> {
        loop {
            let Some(mail) = self.mailbox.mail.borrow_mut().pop_front() else { return Ok(()) };
            self.handle(mail).await?;
        }
    }

    /// Handles a message that arrives before the commit.
    pub(super) async fn handle(&mut self, mail: Mail) -> Result<(), Abort> {
        match mail {
            Mail::Message(from, Transact::Granted(granted)) => {
                return self.handle_grants(from, granted).await;
            }
            Mail::Message(from, Transact::Moved { keys, to, .. }) => self.handle_moved(from.node, &keys, to),
            Mail::Message(_, Transact::Blocked { keys, .. }) if self.is_coalesced && !keys.is_empty() => {
                return Err(Abort::Retry);
            }
            Mail::Message(from, Transact::Blocked { keys, .. }) => return self.handle_blocked(from, &keys),
            Mail::Message(_, Transact::Claimed { tickets, .. }) => self.handle_claims(&tickets),
            // A wound is only a request: a round that needs no further lock continues.
            Mail::Message(_, Transact::Wound { .. }) if self.attempt.requests.is_empty() => {
                self.attempt.is_wounded = true
            }
            Mail::Message(_, Transact::Wound { .. }) => return Err(self.abort_wounded()),
            Mail::Message(..) => {}
            Mail::Lost(peer) if self.attempt.contacts.iter().any(|contact| contact.node == peer) => {
                return Err(Abort::Retry);
            }
            Mail::Lost(_) => {}
            Mail::Tick if self.node.env.now() >= self.deadline() || self.is_held_up() => {
                return Err(Abort::Retry);
            }
            Mail::Tick if self.jobs.iter().any(|job| is_for_strict_bucket(&self.node, job)) => {
                return Err(Abort::Retry);
            }
            Mail::Tick if self.is_too_slow() => return Err(Abort::TooSlow),
            Mail::Tick => self.watch_requests(),
        }
        Ok(())
    }

    fn abort_wounded(&self) -> Abort {
        self.node.env.probe(Probe::RoundWounded);
        Abort::Retry
    }

    /// Sends the unsent requests that `is_due` selects, in one message per shard.
    fn send_requests(&mut self, is_due: impl Fn(&Request) -> bool) {
        let (node, now, deadline) = (self.node.clone(), self.node.env.now(), self.deadline());
        let mut messages: BTreeMap<(Address, TakeoverPolicy), (PartitionId, Vec<Wanted>)> = BTreeMap::new();
        let is_checked = |request: &Request| {
            request.node != node.id() && request.read != Read::Nothing && request.heard_at.is_none()
        };
        let checked = self.attempt.requests.iter().filter(|(_, request)| is_checked(request));
        node.store.prefetch(checked.map(|(key, request)| (request.partition, key)));
        let mut requests = std::mem::take(&mut self.attempt.requests);
        for (key, request) in
            requests.iter_mut().filter(|(_, request)| request.heard_at.is_none() && is_due(request))
        {
            request.heard_at = Some(now);
            let is_remote = request.node != node.id() && request.read == Read::Value;
            let base = is_remote
                .then(|| node.store.base(&rows::key_row(request.partition, KIND_DATA, key)))
                .flatten();
            let latest = match request.node == node.id() {
                true if self.owner.attempt == 0 => {
                    shared_door_copy(&node, key, self.jobs_queued_at(key)).unwrap_or(Latest::Unknown)
                }
                true => Latest::Unknown,
                false if request.read == Read::Nothing => Latest::Unknown,
                false => latest_for_primary(&node, request.node, request.partition, key),
            };
            let to = Address { node: request.node, shard: node.shard_of(request.partition) as u8 };
            let (_, keys) = messages.entry((to, request.insist)).or_insert((request.partition, Vec::new()));
            keys.push(Wanted {
                partition: request.partition,
                key: key.clone(),
                read: request.read,
                base: base.map(|elements| elements.checksum()),
                latest,
            });
        }
        self.attempt.requests = requests;
        let Some(run) = self.jobs.first().map(|job| job.program.run().clone()) else { return };
        for ((to, insist), (partition, keys)) in messages {
            self.attempt.contacts.insert(to);
            let (owner, exclusive, bytes_max) =
                (self.owner, self.attempt.is_exclusive, value_bytes_max(&run) as u64);
            let lock = Lock {
                owner,
                exclusive,
                is_slow: self.placement != Placement::Shard,
                insist,
                r: run.r,
                w: run.w,
                bytes_max,
                keys,
                returned_doors: self.returned_doors(now),
            };
            if !send_to_partition(&node, to.node, partition, Transact::Lock(lock), deadline) {
                // The next tick sends them elsewhere.
                self.avoided.add(to.node);
                let unsent = self.attempt.requests.iter().filter(|(_, request)| request.node == to.node);
                for key in unsent.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                    self.redirect(&key, to.node, None);
                }
            }
        }
    }

    /// Returns the doors that a primary may still count as lost, although this node has regained them.
    fn returned_doors(&self, now: Mono) -> Vec<(NodeId, u64)> {
        let (node, reach) = (&self.node, self.node.reach.borrow());
        let doors = self.jobs.iter().map(|job| job.door.node);
        let with_age = |door: NodeId| Some((door, reach.just_returned(door, now)?.as_millis() as u64));
        let mut returned = Vec::from_iter(doors.filter_map(with_age).filter(|&(door, _)| node.reaches(door)));
        returned.sort_unstable();
        returned.dedup();
        returned
    }

    fn handle_moved(&mut self, from: NodeId, keys: &[Key], to: Option<NodeId>) {
        if to.is_none() {
            self.avoided.add(from);
        }
        keys.iter().for_each(|key| self.redirect(key, from, to));
        // During a ring change, two nodes may briefly redirect to each other.
        self.send_requests(|request| request.redirects <= QUICK_REDIRECTS_MAX);
    }

    fn redirect(&mut self, key: &Key, from: NodeId, to: Option<NodeId>) {
        let Some(request) = self.attempt.requests.get(key).filter(|request| request.node == from) else {
            return;
        };
        let now = self.node.env.now();
        // This node may have just started and not be connected to the primary yet. Until it is, retry at every tick.
        let awaits_connection =
            to.is_some_and(|to| !self.node.reaches(to) && !self.node.reach.borrow().has_settled(to, now));
        let redirects = match to {
            _ if awaits_connection => QUICK_REDIRECTS_MAX + 1,
            // That node may just have returned, and the request must be free to follow once it is in reach.
            Some(to) if !self.node.reaches(to) => request.redirects.min(QUICK_REDIRECTS_MAX) + 1,
            _ => request.redirects + 1,
        };
        let (node, insist) = match to {
            None => self.avoided.choose_primary(&self.node, request.partition),
            Some(_) if awaits_connection => (from, request.insist),
            Some(to) if to == from => (from, request.insist),
            Some(to)
                if self.node.reaches(to)
                    && !self.avoided.contains(to)
                    && request.redirects < REDIRECTS_MAX =>
            {
                (to, TakeoverPolicy::No)
            }
            // Insist that `from` take over. This keeps the partition writeable when only the executor cannot reach its first home.
            Some(_) => (from, TakeoverPolicy::IfFit),
        };
        if let Some(request) = self.attempt.requests.get_mut(key) {
            *request = Request { node, insist, heard_at: None, redirects, ..*request };
        }
    }

    /// Probes the primaries that have not replied, and resends requests that may have been lost.
    fn watch_requests(&mut self) {
        let now = self.node.env.now();
        let may_resend = !self.node.reach.borrow().is_busy(now);
        for request in self.attempt.requests.values_mut() {
            let waited = request.heard_at.map_or(Duration::ZERO, |at| now.since(at));
            if waited >= PROBE_AFTER {
                self.node.probe(request.node);
            }
            request
                .heard_at
                .take_if(|_| waited >= RESEND_AFTER && may_resend && request.node != self.node.id());
        }
        self.send_requests(|_| true);
    }

    /// Splits off the jobs that need none of these blocked keys, so that they can continue.
    fn handle_blocked(&mut self, from: Address, keys: &[Key]) -> Result<(), Abort> {
        let now = self.node.env.now();
        self.attempt.contacts.insert(from);
        self.attempt.has_waited = true;
        let waiting = self.attempt.requests.values_mut().filter(|request| request.node == from.node);
        waiting.for_each(|request| request.heard_at = request.heard_at.map(|_| now));
        if keys.is_empty() {
            return Ok(());
        }
        let is_blocked = |key: &Key| keys.binary_search(key).is_ok();
        if self.queues.first().is_some_and(|(name, ..)| !name.as_ref().is_some_and(is_blocked)) {
            self.leave_queue();
        }
        let needs_blocked_key = |job: &Job| job.program.keys().any(|(key, _)| is_blocked(key));
        if self.jobs.iter().all(needs_blocked_key) || !self.jobs.iter().any(needs_blocked_key) {
            return Ok(());
        }
        let others = self.jobs.extract_if(.., |job| !needs_blocked_key(job)).collect();
        self.split_off(others, Placement::Shard);
        Err(Abort::Retry)
    }

    async fn handle_grants(&mut self, from: Address, granted: Granted) -> Result<(), Abort> {
        let attempt = &mut self.attempt;
        attempt.contacts.insert(from);
        let first = attempt.grants.entry(from).or_insert(granted.number);
        *first = granted.number.min(*first);
        attempt.grant_messages += 1;
        attempt.now_ms = attempt.now_ms.max(granted.now_ms);
        self.node.observe(granted.clock);
        if granted.batch > 0 {
            let batch = attempt.unsynced.entry(from).or_default();
            *batch = granted.batch.max(*batch);
        }
        if granted.is_too_large {
            return Err(Abort::TooLarge);
        }
        let (own, now) = (self.node.store.capacity(), self.node.env.now());
        let w = self.jobs.first().and_then(|job| job.program.run().w);
        for (key, mut grant) in granted.grants {
            let Some(request) = self.attempt.requests.remove(&key) else { continue };
            if let Ok(received) = &mut grant
                && let Err(reason) = self.fetch_elements(from.node, request.partition, &key, received).await
            {
                if !self.node.reaches(from.node) {
                    return Err(Abort::Retry);
                }
                grant = Err(Box::new(Failure::not_applied(reason)));
            }
            if let Ok(Grant { value: Some(value), .. }) = &grant
                && let Content::Value(bytes) = &value.content
            {
                self.attempt.value_bytes += bytes.len();
            }
            let limits = store_limits(
                &self.node,
                (request.partition, &key),
                (from.node, grant.as_ref().ok()),
                w,
                own,
                now,
            );
            self.attempt
                .locks
                .insert(key, Locked { partition: request.partition, primary: from, grant, limits });
        }
        let bytes_max = self.jobs.first().map_or(usize::MAX, |job| value_bytes_max(job.program.run()));
        if self.attempt.value_bytes > bytes_max && self.attempt.locks.len() > 1 {
            return Err(Abort::TooLarge);
        }
        if self.attempt.value_bytes <= SMALL_BYTES_MAX {
            return Ok(());
        }
        // Values from other nodes have not passed this node's read budget.
        let (granted, limits) = (&self.node.executor.granted_bytes, self.node.env.memory().limits);
        self.attempt.hold = None;
        if from.node != self.node.id() && granted.get() > limits.round_bytes() / self.node.options.shards {
            return Err(Abort::Crowded);
        }
        self.attempt.hold = Some(granted.add(self.attempt.value_bytes));
        Ok(())
    }

    /// Fills in the elements of a large collection that arrived as a summary: from the cache and the delta, or else from the primary.
    async fn fetch_elements(
        &self,
        primary: NodeId,
        partition: PartitionId,
        key: &Key,
        grant: &mut Grant,
    ) -> Result<(), Reason> {
        let is_summary = |value: &mut gramme_core::Sibling| {
            elements_of(value).is_some_and(|elements| elements.is_summary())
        };
        let Some(value) = grant.value.take_if(|value| grant.read == Read::Value && is_summary(value)) else {
            return Ok(());
        };
        let (node, mut record) = (&self.node, Record::with_only(value));
        let fetching = fetch::complete(node, primary, partition, key, &mut record, &grant.changes, |_| true);
        unless_lost(node, primary, self.deadline(), fetching).await.unwrap_or(Err(Reason::Unavailable))?;
        let row = rows::key_row(partition, KIND_DATA, key);
        record.large_collections().for_each(|elements| node.store.borrow(&row, elements));
        grant.value = record.siblings().first().cloned();
        Ok(())
    }
}

/// Returns the latest write of a queue's key, if the doors of all jobs are homes that have reported the same one. Each job needs a report
/// of its own, because a report shows only the writes that were acknowledged before it.
fn shared_door_copy(node: &Transactor, key: &Key, jobs: &[Job]) -> Option<Latest> {
    let DoorCopy(latest) = jobs.first().map(|job| job.door_copy).filter(|&copy| copy != DoorCopy::UNKNOWN)?;
    let (live, partition) = (node.live.borrow(), node.partition_of(key));
    let agrees = |job: &Job| job.door_copy.0 == latest && live.reads().is_home(partition, job.door.node);
    jobs.iter().all(agrees).then_some(latest)
}

/// Returns the limit on the total size of the strings that a round reads.
pub(super) fn value_bytes_max(run: &Run) -> usize {
    RESP_COMMAND_BYTES_MAX.min(run.buffer_bytes_max as usize)
}

/// Whether this node has taken a job for an ordinary one, because it had started on an empty or old directory. Its peers ignore the job's
/// requests for locks.
pub(super) fn is_for_strict_bucket(node: &Transactor, job: &Job) -> bool {
    let live = node.live.borrow();
    !live.strict_buckets().is_empty()
        && job.program.run().commands.iter().any(|command| live.is_strict_everywhere(command.bucket()))
}

const RESEND_AFTER: Duration = Duration::from_millis(400);
/// How many redirects a request follows immediately. Each further one waits for a tick.
const QUICK_REDIRECTS_MAX: u32 = 3;
/// After this many redirects, the executor insists that the node take over.
const REDIRECTS_MAX: u32 = 16;
