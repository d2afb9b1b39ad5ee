//! The leader's rounds (`docs/strict-design.md#rounds`). A round runs all waiting commands on the rows as of the last applied entry, its
//! *base*, and appends the rows that they change.
//!
//! Invariant: no reply or message leaves a round before it is known to follow its base directly in the log. So nothing is ever undone, and
//! a round that has failed simply runs again.

mod votes;

use super::disk::page_of;
use super::draft::{Base, Draft};
use super::feed::RecentRows;
use super::queue::{Job, Placement, Task};
use super::records::{Changes, Records};
use super::replica::Replica;
use super::sessions::{Known, Sessions};
use super::state_machine::Proposed;
use super::{handover, pops, repair, time};
use crate::env::Mono;
use crate::probe::Probe;
use crate::store::rows::{self, KIND_DUE, KIND_STRICT_BUCKET};
use crate::strict::Strict;
use crate::transact::announce_work;
use crate::transact::door::regions::publish_in_all_regions;
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::limits::elements_ms;
use gramme_core::quota::Usage;
use gramme_wire::strict::{BucketRow, Output, Round, RowValue, Served};
use gramme_wire::transact::Waits;
use gramme_wire::{Failure, Reason};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Runs rounds whenever this replica leads, forever.
pub(super) async fn run_loop(node: &Strict, replica: &Replica) {
    let (env, queue, state_machine) = (&node.env, &replica.queue, &replica.parts.state_machine);
    let (mut leader, mut cleanup_at, mut handovers) =
        (None::<Leader<'_>>, Mono::default(), handover::Attempts::default());
    loop {
        let state = leader.as_ref().filter(|leader| !leader.is_stale).map(|leader| &leader.state);
        replica.usage.set(state.map(|state| Usage { keys: state.keys, bytes: state.bytes }));
        if queue.is_empty() {
            node.wait_until(cleanup_at, &queue.changed, || (!queue.is_empty()).then_some(())).await;
            // The other runs of this wake-up join the round.
            env.yield_now().await;
        }
        let may_rebalance = || !leader.as_ref().is_some_and(Leader::waits_for_silent_door);
        handovers.try_if_due(node, replica, may_rebalance).await;
        let Some(term) = replica.consensus.leading_term() else {
            (leader, cleanup_at) = (None, env.now() + CLEANUP_INTERVAL);
            queue.clear();
            continue;
        };
        leader.take_if(|leader| leader.term != term);
        let has_succeeded =
            match leader.as_mut().filter(|leader| !leader.is_stale && state_machine.is_cache_current()) {
                None => match Leader::prepare(node, replica, term, leader.as_ref()).await {
                    Some(prepared) => {
                        leader = Some(prepared);
                        true
                    }
                    None => false,
                },
                Some(leader) if env.now() >= cleanup_at => {
                    let (has_succeeded, has_more) = leader.clean_up().await;
                    let has_succeeded = has_succeeded && leader.withdraw_abandoned_pops().await;
                    cleanup_at = env.now() + if has_more { PAUSE } else { CLEANUP_INTERVAL };
                    has_succeeded
                }
                Some(leader) => leader.run_round(queue.take(env.now())).await,
            };
        if !has_succeeded {
            leader.iter_mut().for_each(|leader| leader.is_stale = true);
            env.sleep_until(env.now() + PAUSE).await;
        }
    }
}

/// What the leader keeps from round to round.
struct Leader<'l> {
    node: &'l Strict,
    replica: &'l Replica,
    term: u64,
    /// A round has failed, so the sessions and the state must be loaded again.
    is_stale: bool,
    sessions: Sessions,
    state: BucketRow,
    recent: RecentRows,
    /// The last entry of the expiry queue that was checked for a tombstone to remove early.
    released: Option<Bytes>,
    pops_checked_at: Mono,
}

impl<'l> Leader<'l> {
    /// Waits until all entries of earlier leaders are applied. Only then are rows exact that have come from a copy.
    ///
    /// Any round may make this necessary again, by failing or by being too large to stay in memory. So timers go on from `previous`.
    async fn prepare(
        node: &'l Strict,
        replica: &'l Replica,
        term: u64,
        previous: Option<&Self>,
    ) -> Option<Leader<'l>> {
        time::wait_after_start(node).await;
        replica.consensus.read_index().await?;
        replica.parts.state_machine.refresh_cache().await;
        let mut sessions = Sessions::load(&replica.parts.disk, node.env.now()).await.ok()?;
        if let Some(previous) = previous {
            sessions.copy_idle_times(&previous.sessions);
        }
        let state = replica.parts.disk.get(KIND_STRICT_BUCKET).await.ok()?.unwrap_or_default();
        let recent = RecentRows::new(replica.parts.state_machine.applied_index());
        Some(Leader {
            node,
            replica,
            term,
            is_stale: false,
            sessions,
            state,
            recent,
            released: None,
            pops_checked_at: previous.map_or(node.env.now(), |previous| previous.pops_checked_at),
        })
    }

    /// Returns `false` if the round has failed. Its jobs are then back in the queue.
    async fn run_round(&mut self, jobs: Vec<Job>) -> bool {
        let base = self.replica.parts.state_machine.applied_index();
        let mut jobs = self.deduplicate(jobs);
        if jobs.is_empty() {
            return true;
        }
        let Leader { node, replica, term, ref sessions, ref state, ref recent, .. } = *self;
        let drafting = Base {
            node,
            replica,
            term,
            index: base,
            voters: replica.consensus.voter_count(),
            state,
            sessions,
            recent,
        };
        let began = node.env.now();
        let Draft { changes, mut replies } = match drafting.draft(&mut jobs).await {
            Ok(draft) => draft,
            // The door resends the rest of a pipeline that is too large.
            Err(Reason::Invalid(_))
                if let [Job { task: Task::Run(program), .. }] = &mut jobs[..]
                    && let Some(half) = program.first_part(2) =>
            {
                *program = half;
                Draft { replies: vec![None], ..Draft::default() }
            }
            Err(reason) if jobs.len() == 1 => {
                let refusal = Served::Done(Err(Box::new(Failure::not_applied(reason))));
                Draft { replies: vec![Some(refusal)], ..Draft::default() }
            }
            Err(_) => {
                jobs.iter_mut().for_each(|job| job.placement = Placement::Alone);
                Draft { replies: vec![None; jobs.len()], ..Draft::default() }
            }
        };
        let (drafted, writes) = (node.env.now(), !changes.records.is_empty());
        let withdrawn = pops::complete_withdrawals(&mut jobs, &mut replies);
        let has_replies = replies.iter().any(Option::is_some);
        let changes = self.with_sessions(changes, base, &jobs, &replies);
        let has_succeeded = !has_replies || self.commit(base, changes, &jobs).await;
        if has_succeeded {
            withdrawn.into_iter().for_each(|probe| node.env.probe(probe));
        } else {
            replies.fill(None);
        }
        let now = node.env.now();
        let waits =
            Waits { run_us: Waits::us(drafted.since(began)), ..node.disk_and_peers(drafted, now, writes) };
        let unfinished = jobs.into_iter().zip(replies).filter_map(|(job, reply)| match reply {
            Some(mut reply) => {
                if let Served::Done(Ok(Output::Ran(ran, _))) = &mut reply {
                    ran.waits = node.waits_to_send(job.arrived, now, waits);
                }
                job.reply.send(reply).ok().and(None)
            }
            None => Some(job),
        });
        self.replica.queue.requeue(Vec::from_iter(unfinished).into_iter());
        has_succeeded
    }

    /// Returns the jobs that need this round. A second copy of a run waits for the next one.
    fn deduplicate(&self, jobs: Vec<Job>) -> Vec<Job> {
        let (mut now, mut later, mut tickets) = (Vec::with_capacity(jobs.len()), Vec::new(), BTreeSet::new());
        for mut job in jobs {
            pops::prepare_withdrawal(&mut job, &self.sessions);
            match job.ticket.map(|ticket| self.sessions.look_up(ticket)) {
                Some(Known::Ran(result)) => {
                    self.node.env.probe(Probe::StrictRunResent);
                    _ = job.reply.send(Served::Done(result.clone()));
                }
                Some(Known::BelowFloor) => {}
                _ if job.ticket.is_none_or(|ticket| tickets.insert((ticket.session, ticket.number))) => {
                    now.push(job)
                }
                _ => later.push(job),
            }
        }
        self.replica.queue.requeue(later.into_iter());
        now
    }

    /// Adds the result of all work that may write, even if it has changed nothing. Otherwise a late copy of a failed SET NX could take
    /// the lock.
    fn with_sessions(
        &mut self,
        mut changes: Changes,
        base: u64,
        jobs: &[Job],
        replies: &[Option<Served>],
    ) -> Changes {
        let (now, mut results) = (self.node.env.now(), Vec::new());
        for (job, reply) in jobs.iter().zip(replies) {
            match (job.ticket, reply) {
                (_, Some(Served::Opened(session))) => {
                    changes.other_rows.extend(self.sessions.open(*session, base + 1, now))
                }
                (Some(ticket), Some(Served::Done(result))) => results.push((ticket, result.clone())),
                _ => {}
            }
        }
        changes.other_rows.extend(self.sessions.record(base + 1, results, now));
        changes
    }

    /// Returns whether the round has taken effect directly after `base`. One without changes needs no entry.
    async fn commit(&mut self, base: u64, mut changes: Changes, jobs: &[Job]) -> bool {
        let (node, Replica { consensus, parts, .. }) = (self.node, self.replica);
        changes.other_rows.extend(self.change_state(&changes));
        let elements = changes.other_rows.len() + changes.removed_elements / REMOVALS_PER_WRITE;
        announce_work(node, elements_ms(elements, changes.bytes() as u64)).await;
        let Changes { removed_prefixes, records, mut other_rows, messages, .. } = changes;
        let has_succeeded = if removed_prefixes.is_empty() && records.is_empty() && other_rows.is_empty() {
            self.is_confirmed_by_doors(base, jobs) || consensus.read_index().await == Some(base)
        } else {
            // Nobody waits for a job whose deadline has passed.
            let deadlines = jobs.iter().map(|job| job.deadline).filter(|&deadline| deadline > node.env.now());
            let deadline = deadlines.min().unwrap_or(Mono(u64::MAX));
            let _write = node.barrier.enter(deadline).await;
            let (rows, records): (Vec<Bytes>, Vec<_>) = records.into_iter().unzip();
            match node.settings(&self.replica.bucket.name).feed_s {
                0 => self.recent = RecentRows::new(base + 1),
                _ => self.recent.add(base + 1, rows.iter().cloned()),
            }
            let values =
                records.iter().map(|stored| Some(stored.encoded.clone()).filter(|value| !value.is_empty()));
            other_rows.extend(rows.into_iter().zip(values));
            let round = Arc::new(Round { base, removed_prefixes, rows: other_rows });
            parts.state_machine.propose(Proposed { round: round.clone(), records });
            consensus.write(round).await
        };
        if has_succeeded {
            publish_in_all_regions(node, &messages);
        } else {
            node.env.probe(Probe::StrictRoundFailed);
        }
        has_succeeded
    }

    /// Returns the bucket's row, if the changes alter it.
    fn change_state(
        &mut self,
        Changes { stage, removed, added, horizon, .. }: &Changes,
    ) -> Option<(Bytes, Option<Bytes>)> {
        // After a recovery from a damaged replica, the sums may be too low.
        let state = BucketRow {
            stage: stage.as_ref().unwrap_or(&self.state.stage).clone(),
            keys: (self.state.keys + added.keys).saturating_sub(removed.keys),
            bytes: (self.state.bytes + added.bytes).saturating_sub(removed.bytes),
            horizon: horizon
                .filter(|new| {
                    new.incarnation != self.state.horizon.incarnation || new.n > self.state.horizon.n
                })
                .unwrap_or(self.state.horizon),
        };
        let has_changed = std::mem::replace(&mut self.state, state) != self.state;
        has_changed.then(|| (self.replica.parts.disk.row(KIND_STRICT_BUCKET, &[]), Some(self.state.encode())))
    }

    /// Puts back what was popped for doors that have gone silent. Their silence is counted in checks, so that a leader which was paused
    /// or busy does not blame them.
    async fn withdraw_abandoned_pops(&mut self) -> bool {
        let (now, queue) = (self.node.env.now(), &self.replica.queue);
        if now.since(self.pops_checked_at) < CLEANUP_INTERVAL {
            return true;
        }
        self.pops_checked_at = now;
        let abandoned = self.sessions.abandoned_pops(self.silent_checks_max());
        let abandoned = abandoned.into_iter().filter(|pop| !queue.has_jobs_of(pop.session));
        let mut jobs = Vec::from_iter(abandoned.map(Job::withdrawal));
        while !jobs.is_empty() {
            self.node.env.probe(Probe::DeliveryTakenOver);
            let together = pops::take_round(&mut jobs, &self.sessions);
            if !self.run_round(together).await {
                return false;
            }
        }
        true
    }

    /// Whether a successor would have to begin the wait for an undelivered pop anew.
    fn waits_for_silent_door(&self) -> bool {
        self.sessions.has_pops_to_wait_for(self.silent_checks_max())
    }

    fn silent_checks_max(&self) -> u32 {
        pops::SILENT_CHECKS_MAX * self.node.timeouts().factor()
    }

    /// Ends idle sessions, and removes expired values and old tombstones that no command has met. Returns whether that has succeeded, and
    /// whether more is due.
    async fn clean_up(&mut self) -> (bool, bool) {
        let (disk, base) = (&self.replica.parts.disk, self.replica.parts.state_machine.applied_index());
        let mut records = Records::new(self.node, &self.replica.bucket, &self.state);
        let page = match self.state.stage.is_open() {
            true => disk.scan(page_of(disk.row(KIND_DUE, &[]), None)).await.unwrap_or_default(),
            false => Default::default(),
        };
        let (now_ms, entries) =
            (records.now_ms, page.rows.iter().filter_map(|(row, _)| rows::parse_due_row(row)));
        let due: Vec<Key> =
            entries.take_while(|(at_s, _)| u64::from(*at_s) * 1000 <= now_ms).map(|(_, key)| key).collect();
        let mut has_more = page.more && due.len() == page.rows.len();
        for key in &due {
            if records.bytes() >= CLEANUP_BYTES || records.load(&[key]).await.is_err() {
                has_more = true;
                break;
            }
        }
        if records.releases_tombstones && !has_more && self.state.stage.is_open() {
            let page =
                disk.scan(page_of(disk.row(KIND_DUE, &[]), self.released.take())).await.unwrap_or_default();
            for (row, _) in page.rows {
                let Some((_, key)) = rows::parse_due_row(&row) else { continue };
                if records.bytes() >= CLEANUP_BYTES || records.load(&[&key]).await.is_err() {
                    break;
                }
                self.released = Some(row);
            }
        }
        let damaged = std::mem::take(&mut records.damaged);
        let mut changes = records.into_changes(base + 1).await;
        let idle = Duration::from_millis(self.node.options.upkeep.strict_session_ms);
        changes.other_rows.extend(self.sessions.end_idle(self.node.env.now(), idle));
        let has_succeeded = changes.bytes() == 0 || self.commit(base, changes, &[]).await;
        repair::repair_records(self.node, self.replica, &damaged).await;
        (has_succeeded, has_more)
    }
}

const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// About how many bytes of values one round of cleanup reads.
const CLEANUP_BYTES: usize = 1 << 20;
/// Removing so many elements by their prefix blocks a shard about as long as writing one.
const REMOVALS_PER_WRITE: usize = 10;
/// The pause after a failure, and between two rounds of cleanup while more is due.
const PAUSE: Duration = Duration::from_millis(5);
