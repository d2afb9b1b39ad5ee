//! The leader's rounds (`docs/strict-design.md#rounds`). A round runs all waiting commands on the rows as of the last applied entry, its
//! *base*, and appends the rows that they change.
//!
//! Invariant: no reply or message leaves a round before it is known to follow its base directly in the log. So nothing is ever undone, and
//! a round that has failed simply runs again.

use super::disk::page_of;
use super::execute::{self, Unfinished};
use super::queue::{Job, Placement};
use super::records::{Changes, Records};
use super::replica::Replica;
use super::sessions::{Known, Sessions};
use super::state_machine::Proposed;
use super::{handover, repair};
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::Node;
use crate::store::rows::{self, KIND_DUE};
use bytes::Bytes;
use gramme_commands::round::{Outcome, Program};
use gramme_core::Key;
use gramme_core::limits::ROW_BYTES_MAX;
use gramme_wire::pubsub::Subject;
use gramme_wire::strict::{Round, Served};
use gramme_wire::{Failure, Reason};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Runs rounds whenever this replica leads, forever.
pub(super) async fn run_loop(node: &Node, replica: &Replica) {
    let (env, queue, state_machine) = (&node.0.env, &replica.queue, &replica.parts.state_machine);
    let (mut leader, mut cleanup_at, mut handover_at) =
        (None::<Leader<'_>>, Mono::default(), Mono::default());
    loop {
        if queue.is_empty() {
            node.wait_until(cleanup_at, &queue.changed, || (!queue.is_empty()).then_some(())).await;
            // The other runs of this wake-up join the round.
            env.yield_now().await;
        }
        if !handover::is_fit(node, replica) && env.now() >= handover_at {
            handover::hand_over(node, replica).await;
            handover_at = env.now() + HANDOVER_INTERVAL;
        }
        let Some(term) = replica.consensus.leading_term() else {
            (leader, cleanup_at) = (None, env.now() + CLEANUP_INTERVAL);
            queue.clear();
            continue;
        };
        let has_succeeded =
            match leader.as_mut().filter(|leader| leader.term == term && state_machine.is_cache_current()) {
                None => {
                    leader = Leader::prepare(node, replica, term).await;
                    leader.is_some()
                }
                Some(leader) if env.now() >= cleanup_at => {
                    let (has_succeeded, has_more) = leader.clean_up().await;
                    cleanup_at = env.now() + if has_more { PAUSE } else { CLEANUP_INTERVAL };
                    has_succeeded
                }
                Some(leader) => leader.run_round(queue.take(env.now())).await,
            };
        if !has_succeeded {
            leader = None;
            env.sleep_until(env.now() + PAUSE).await;
        }
    }
}

/// What the leader keeps from round to round. It is discarded after a round that has failed.
struct Leader<'l> {
    node: &'l Node,
    replica: &'l Replica,
    term: u64,
    sessions: Sessions,
}

/// A round that has run, and is yet to be committed.
#[derive(Default)]
struct Draft {
    changes: Changes,
    /// For each job, its reply; `None` if it needs another round.
    replies: Vec<Option<Served>>,
    messages: Vec<(Subject, Bytes, Bytes)>,
}

impl<'l> Leader<'l> {
    /// Waits until all entries of earlier leaders are applied. Only then are rows exact that have come from a copy.
    async fn prepare(node: &'l Node, replica: &'l Replica, term: u64) -> Option<Leader<'l>> {
        replica.consensus.read_index().await?;
        replica.parts.state_machine.refresh_cache().await;
        let sessions = Sessions::load(&replica.parts.disk, node.0.env.now()).await.ok()?;
        Some(Leader { node, replica, term, sessions })
    }

    /// Returns `false` if the round has failed. Its jobs are then back in the queue.
    async fn run_round(&mut self, jobs: Vec<Job>) -> bool {
        let base = self.replica.parts.state_machine.applied_index();
        let mut jobs = self.deduplicate(jobs);
        if jobs.is_empty() {
            return true;
        }
        let Draft { changes, mut replies, messages } = match self.draft(base, &mut jobs).await {
            Ok(draft) => draft,
            Err(reason) if jobs.len() == 1 => {
                let refusal = Served::Ran(Err(Box::new(Failure::not_applied(reason))));
                Draft { replies: vec![Some(refusal)], ..Draft::default() }
            }
            Err(_) => {
                jobs.iter_mut().for_each(|job| job.placement = Placement::Alone);
                Draft { replies: vec![None; jobs.len()], ..Draft::default() }
            }
        };
        let has_replies = replies.iter().any(Option::is_some);
        let changes = self.with_sessions(changes, base, &jobs, &replies);
        let has_succeeded = !has_replies || self.commit(base, changes).await;
        if has_succeeded {
            messages
                .iter()
                .for_each(|(subject, channel, message)| self.node.0.env.publish(*subject, channel, message));
        } else {
            replies.fill(None);
        }
        let unfinished = jobs.into_iter().zip(replies).filter_map(|(job, reply)| match reply {
            Some(reply) => job.reply.send(reply).ok().and(None),
            None => Some(job),
        });
        self.replica.queue.requeue(Vec::from_iter(unfinished).into_iter());
        has_succeeded
    }

    /// Returns the jobs that need this round. A second copy of a run waits for the next one, and so does a second new session.
    fn deduplicate(&self, jobs: Vec<Job>) -> Vec<Job> {
        let (mut now, mut later, mut tickets) = (Vec::with_capacity(jobs.len()), Vec::new(), BTreeSet::new());
        for job in jobs {
            let is_read = job.program.is_some() && job.ticket.is_none();
            match job.ticket.map(|ticket| self.sessions.look_up(ticket)) {
                Some(Known::Ran(result)) => {
                    self.node.0.env.probe(Probe::StrictRunResent);
                    _ = job.reply.send(Served::Ran(result.clone()));
                }
                Some(Known::BelowFloor) => {}
                _ if is_read || tickets.insert(job.ticket.map(|ticket| (ticket.session, ticket.number))) => {
                    now.push(job)
                }
                _ => later.push(job),
            }
        }
        self.replica.queue.requeue(later.into_iter());
        now
    }

    /// Runs the jobs. Moves those that need a thread there.
    async fn draft(&self, base: u64, jobs: &mut [Job]) -> Result<Draft, Reason> {
        let (mut replies, mut positions, mut programs) =
            (vec![None; jobs.len()], Vec::new(), Vec::<&Program>::new());
        for (position, job) in jobs.iter().enumerate() {
            match (&job.program, job.ticket.map(|ticket| self.sessions.look_up(ticket))) {
                (None, _) => replies[position] = Some(Served::Opened(base + 1)),
                // A deposed leader may lack a new session, so even this reply waits for the round.
                (_, Some(Known::NoSession)) => replies[position] = Some(Served::UnknownSession),
                (Some(program), _) => {
                    positions.push(position);
                    programs.push(program);
                }
            }
        }
        let mut records = Records::new(self.node, &self.replica.bucket);
        let executed = match jobs[0].placement {
            Placement::Thread => execute::on_thread(self.node, &mut records, &programs).await,
            Placement::Shared | Placement::Alone => {
                execute::on_shard(self.node, &mut records, &programs).await
            }
        };
        if !records.damaged.is_empty() && jobs.iter().any(|job| job.repairs < REPAIRS_MAX) {
            let is_repaired = self.repair(&records.damaged).await.is_some();
            jobs.iter_mut().for_each(|job| {
                job.repairs = if is_repaired { job.repairs.saturating_add(1) } else { REPAIRS_MAX }
            });
            return Ok(Draft { replies, ..Draft::default() });
        }
        let executed = match executed {
            Ok(executed) => executed,
            Err(Unfinished::Failed(reason)) => return Err(reason),
            Err(Unfinished::Searching(searching)) => {
                searching.into_iter().for_each(|nth| self.move_to_thread(&mut jobs[positions[nth]]));
                return Ok(Draft { replies, ..Draft::default() });
            }
        };
        let changes = records.change(base + 1, executed.changes)?;
        let mut bytes = changes.bytes();
        for (position, outcome) in positions.into_iter().zip(executed.outcomes) {
            match outcome {
                Outcome::Finished(finished) => {
                    let stored = finished.result.iter().filter(|_| jobs[position].ticket.is_some());
                    bytes += stored.flat_map(|ran| &ran.replies).map(|reply| reply.size()).sum::<usize>();
                    replies[position] = Some(Served::Ran(finished.result));
                }
                Outcome::Deferred => {}
                Outcome::Slow => self.move_to_thread(&mut jobs[position]),
            }
        }
        if bytes > ENTRY_BYTES_MAX {
            let mib = ENTRY_BYTES_MAX >> 20;
            return Err(Reason::Invalid(format!(
                "the writes and their replies exceed {mib} MiB, the limit of a strict database: change less at once"
            )));
        }
        Ok(Draft { changes, replies, messages: executed.messages })
    }

    async fn repair(&self, damaged: &[Bytes]) -> Option<()> {
        for row in damaged {
            repair::repair_record(self.node, self.replica, row).await?;
        }
        Some(())
    }

    fn move_to_thread(&self, job: &mut Job) {
        self.node.0.env.probe(Probe::RoundOnThread);
        job.placement = Placement::Thread;
    }

    /// Adds the result of every run that may write, even if it has changed nothing. Otherwise a late copy of a failed SET NX could take
    /// the lock.
    fn with_sessions(
        &mut self,
        mut changes: Changes,
        base: u64,
        jobs: &[Job],
        replies: &[Option<Served>],
    ) -> Changes {
        let (now, mut results) = (self.node.0.env.now(), Vec::new());
        for (job, reply) in jobs.iter().zip(replies) {
            match (job.ticket, reply) {
                (_, Some(Served::Opened(session))) => {
                    changes.other_rows.extend(self.sessions.open(*session, now))
                }
                (Some(ticket), Some(Served::Ran(result))) => results.push((ticket, result.clone())),
                _ => {}
            }
        }
        changes.other_rows.extend(self.sessions.record(base + 1, results, now));
        changes
    }

    /// Returns whether the round has taken effect directly after `base`. One without changes needs no entry.
    async fn commit(&self, base: u64, Changes { records, mut other_rows }: Changes) -> bool {
        let Replica { consensus, parts, .. } = self.replica;
        let has_succeeded = if records.is_empty() && other_rows.is_empty() {
            consensus.read_index().await == Some(base)
        } else {
            let (rows, records): (Vec<Bytes>, Vec<_>) = records.into_iter().unzip();
            let values =
                records.iter().map(|stored| Some(stored.encoded.clone()).filter(|value| !value.is_empty()));
            other_rows.extend(rows.into_iter().zip(values));
            let round = Arc::new(Round { base, rows: other_rows });
            parts.state_machine.propose(Proposed { round: round.clone(), records });
            consensus.write(round).await
        };
        if !has_succeeded {
            self.node.0.env.probe(Probe::StrictRoundFailed);
        }
        has_succeeded
    }

    /// Ends idle sessions, and removes expired values and old tombstones that no command has met. Returns whether that has succeeded, and
    /// whether more is due.
    async fn clean_up(&mut self) -> (bool, bool) {
        let (disk, base) = (&self.replica.parts.disk, self.replica.parts.state_machine.applied_index());
        let mut records = Records::new(self.node, &self.replica.bucket);
        let Ok(page) = disk.scan(page_of(disk.row(KIND_DUE, &[]), None)).await else { return (true, false) };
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
        let mut changes =
            records.change(base + 1, Default::default()).expect("only a command's change can fail");
        let idle = Duration::from_millis(self.node.0.options.upkeep.strict_session_ms);
        changes.other_rows.extend(self.sessions.end_idle(self.node.0.env.now(), idle));
        let has_succeeded = changes.bytes() == 0 || self.commit(base, changes).await;
        self.repair(&records.damaged).await;
        (has_succeeded, has_more)
    }
}

/// An entry is one row. The rest of that limit is for the encoding, which takes a few bytes for each row and reply.
const ENTRY_BYTES_MAX: usize = ROW_BYTES_MAX / 4 * 3;
/// After this many repairs, a command fails if one of its keys is still damaged.
const REPAIRS_MAX: u8 = 5;
/// The time between two attempts of an unfit leader to hand over. It serves as well as it can meanwhile.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(1);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// About how many bytes of values one round of cleanup reads.
const CLEANUP_BYTES: usize = 1 << 20;
/// The pause after a failure, and between two rounds of cleanup while more is due.
const PAUSE: Duration = Duration::from_millis(5);
