//! Does the work of one round on the rows as of its base, without any effect. Reads come first, then Redis commands, then puts.

use super::execute::{self, Unfinished};
use super::queue::{Job, Placement, Task};
use super::records::{Changes, Records};
use super::replica::Replica;
use super::sessions::{Known, Sessions};
use super::{direct, repair};
use crate::probe::Probe;
use crate::strict::Strict;
use gramme_commands::round::{Executed, Finished, Outcome, Program, route};
use gramme_commands::script::KillSwitch;
use gramme_core::Key;
use gramme_core::limits::ROW_BYTES_MAX;
use gramme_core::paxos::majority;
use gramme_wire::strict::{BucketRow, Output, Served, Stage, Work, WorkResult};
use gramme_wire::transact::Receipt;
use gramme_wire::{Failure, Reason};

/// A round that has run, and is yet to be committed.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) changes: Changes,
    /// For each job, its reply; `None` if it needs another round.
    pub(super) replies: Vec<Option<Served>>,
}

/// What a round starts from.
pub(super) struct Base<'b> {
    pub(super) node: &'b Strict,
    pub(super) replica: &'b Replica,
    pub(super) term: u64,
    /// The index of the last applied entry.
    pub(super) index: u64,
    pub(super) voters: usize,
    pub(super) state: &'b BucketRow,
    pub(super) sessions: &'b Sessions,
    pub(super) recent: &'b super::feed::RecentRows,
}

impl Base<'_> {
    /// Runs the jobs. Changes the placement of those that need another kind of round.
    pub(super) async fn draft(&self, jobs: &mut [Job]) -> Result<Draft, Reason> {
        let replies =
            jobs.iter().enumerate().map(|(position, job)| self.immediate_reply(job, position)).collect();
        let mut draft = Draft { replies, ..Draft::default() };
        if let ([job], [None]) = (&*jobs, &draft.replies[..])
            && let Some(changes) = self.change_stage(&job.task)
        {
            let changes = changes?;
            let state = BucketRow { stage: changes.stage.clone().unwrap_or_default(), ..self.state.clone() };
            return Ok(Draft {
                changes,
                replies: vec![Some(Served::Done(Ok(Output::State(state, self.index + 1))))],
            });
        }
        let (immediate, mut records) =
            (draft.replies.clone(), Records::new(self.node, &self.replica.bucket, self.state));
        self.read(&mut records, jobs, &mut draft.replies).await?;
        let (positions, executed) = self.execute(&mut records, jobs, &draft.replies).await;
        if !records.damaged.is_empty() && jobs.iter().any(|job| job.repairs < REPAIRS_MAX) {
            // A disk that keeps failing should leave the lead to another.
            if jobs.iter().any(|job| job.repairs > 0) {
                self.replica.parts.disk.has_damaged_rows.set(true);
            }
            let is_repaired =
                repair::repair_records(self.node, self.replica, &records.damaged).await.is_some();
            jobs.iter_mut().for_each(|job| {
                job.repairs = if is_repaired { job.repairs.saturating_add(1) } else { REPAIRS_MAX }
            });
            return Ok(Draft { replies: immediate, ..draft });
        }
        let Executed { outcomes, changes, events, messages, .. } = match executed {
            Ok(executed) => executed,
            Err(Unfinished::Failed(reason)) => return Err(reason),
            Err(Unfinished::Searching(searching)) => {
                searching.into_iter().for_each(|nth| self.move_to_thread(&mut jobs[positions[nth]]));
                return Ok(Draft { replies: immediate, ..draft });
            }
        };
        let is_shared = jobs.iter().filter(|job| job.ticket.is_some()).count() > 1;
        for (position, outcome) in positions.into_iter().zip(outcomes) {
            match outcome {
                Outcome::Finished(finished) => {
                    draft.replies[position] = Some(Served::Done(self.output_of(finished, is_shared)))
                }
                Outcome::Deferred => {}
                Outcome::Slow => self.move_to_thread(&mut jobs[position]),
            }
        }
        let by_commands: Vec<bool> =
            jobs.iter().map(|job| job.task.key().is_some_and(|key| changes.contains_key(key))).collect();
        records.stage_changes(changes, events, self.index + 1).await?;
        for ((job, reply), is_changed) in jobs.iter_mut().zip(&mut draft.replies).zip(by_commands) {
            match &job.task {
                // A round writes a key once, so that each put has its own ETag.
                Task::Direct(Work::Put(_)) if reply.is_none() && is_changed => {
                    job.placement = Placement::WithoutRuns
                }
                Task::Direct(Work::Put(put)) if reply.is_none() && !records.is_written(&put.key) => {
                    *reply = Some(Served::Done(direct::put(&mut records, put, self.index + 1)))
                }
                _ => {}
            }
        }
        draft.changes = records.into_changes(self.index + 1).await;
        draft.changes.messages.extend(messages);
        check_size(jobs, &draft).map(|()| draft)
    }

    /// Returns the reply to a job that needs no records. Even that waits for the round, since a deposed leader may be wrong.
    fn immediate_reply(&self, job: &Job, position: usize) -> Option<Served> {
        Some(Served::Done(match &job.task {
            Task::OpenSession => return Some(Served::Opened(Sessions::new_id(self.index + 1, position))),
            _ if job.ticket.is_some_and(|ticket| self.sessions.look_up(ticket) == Known::NoSession) => {
                return Some(Served::UnknownSession);
            }
            _ if !job.is_put_back
                && let Some(Known::Undelivered(result)) =
                    job.ticket.map(|ticket| self.sessions.look_up(ticket)) =>
            {
                result.clone()
            }
            Task::Direct(Work::Inspect) => Ok(Output::State(self.state.clone(), self.index)),
            Task::Direct(Work::Close) | Task::Convert(_) => return None,
            _ if !self.state.stage.is_open() => {
                Err(Box::new(Failure::not_applied(not_open(&self.replica.bucket.name, self.state))))
            }
            Task::Direct(Work::Confirm(index)) => {
                let has_entry = |voter: &_| self.replica.consensus.matched_index(*voter) >= Some(*index);
                Ok(Output::Number(
                    self.replica.consensus.voters().into_iter().filter(has_entry).count() as u64
                ))
            }
            Task::Run(_) | Task::Direct(_) => return None,
        }))
    }

    /// Returns the changes of a task that moves the bucket to another stage. Such a task has a round of its own.
    fn change_stage(&self, task: &Task) -> Option<Result<Changes, Reason>> {
        let (name, BucketRow { stage, keys, .. }) = (&self.replica.bucket.name, self.state);
        Some(match task {
            Task::Convert(step) if (step.term, &step.from) == (self.term, stage) => Ok(step.changes()),
            Task::Convert(_) => Err(Reason::Stale),
            Task::Direct(Work::Close) if stage.is_open() && *keys > 0 => Err(Reason::Invalid(format!(
                "only an empty strict bucket can become ordinary again, and {name} has {keys} keys: export them, delete them, convert the bucket and import them"
            ))),
            Task::Direct(Work::Close) if matches!(stage, Stage::Cleaning(_)) => Err(Reason::Strict(format!(
                "the conversion of {name} is still removing its former records: try again once `gramme status` shows it as open"
            ))),
            Task::Direct(Work::Close) => Ok(Changes { stage: Some(Stage::Closed), ..Changes::default() }),
            _ => return None,
        })
    }

    /// Loads the keys of all work but commands, and replies to its reads.
    async fn read(
        &self,
        records: &mut Records<'_>,
        jobs: &[Job],
        replies: &mut [Option<Served>],
    ) -> Result<(), Reason> {
        let open = jobs.iter().zip(replies.iter()).filter(|(_, reply)| reply.is_none());
        let keys: Vec<&Key> = open.filter_map(|(job, _)| job.task.key()).collect();
        records.load(&keys).await?;
        for (job, reply) in jobs.iter().zip(replies).filter(|(_, reply)| reply.is_none()) {
            *reply = Some(Served::Done(match &job.task {
                Task::Direct(Work::Get(key)) => direct::get(records, key).await,
                Task::Direct(Work::Watch(key, _)) => {
                    records.stored(key).map(|stored| Output::Number(stored.record().tag()))
                }
                Task::Direct(Work::List(listing)) => {
                    direct::list(records, &self.replica.parts.disk, listing).await
                }
                Task::Direct(Work::Feed(request)) => match self.feed_page(request).await {
                    Ok(reply) => Ok(Output::Feed(Box::new(reply))),
                    Err(reason) => Err(Box::new(Failure::not_applied(reason))),
                },
                _ => continue,
            }));
        }
        Ok(())
    }

    /// Runs the commands. Also returns the positions of their jobs.
    async fn execute(
        &self,
        records: &mut Records<'_>,
        jobs: &[Job],
        replies: &[Option<Served>],
    ) -> (Vec<usize>, Result<Executed, Unfinished>) {
        let runs = jobs.iter().enumerate().filter_map(|(position, job)| match &job.task {
            Task::Run(program) if replies[position].is_none() => Some((position, program)),
            _ => None,
        });
        let (positions, programs): (Vec<usize>, Vec<&Program>) = runs.unzip();
        let executed = match jobs[0].placement {
            _ if programs.is_empty() => Ok(Executed::default()),
            Placement::Thread => {
                let (running, switch) = (&self.replica.queue.running_script, jobs[0].kill_switch.clone());
                running.replace(switch.clone().map(|switch| (self.node.env.now(), switch)));
                let executed = execute::on_thread(self.node, records, &programs, switch).await;
                running.take();
                executed
            }
            _ => execute::on_shard(self.node, records, &programs).await,
        };
        (positions, executed)
    }

    fn output_of(&self, Finished { result, writers, taken, .. }: Finished, is_shared: bool) -> WorkResult {
        let mut ran = result?;
        if !writers.is_empty() {
            let (group, index, copies) =
                (self.replica.bucket.group, self.index + 1, majority(self.voters) as u8);
            ran.is_shared = is_shared;
            ran.receipts.push(Receipt {
                partition: group.partition,
                incarnation: group.incarnation,
                first: index,
                last: index,
                copies,
                durable: copies,
            });
        }
        Ok(Output::Ran(ran, taken))
    }

    fn move_to_thread(&self, job: &mut Job) {
        self.node.env.probe(Probe::RoundOnThread);
        job.placement = Placement::Thread;
        let has_scripts = matches!(&job.task, Task::Run(program) if route(program.run()).has_scripts);
        job.kill_switch = has_scripts.then(KillSwitch::default);
    }
}

fn check_size(jobs: &[Job], draft: &Draft) -> Result<(), Reason> {
    let stored = jobs.iter().zip(&draft.replies).filter(|(job, _)| job.ticket.is_some());
    let reply_bytes = stored.map(|(_, reply)| match reply {
        Some(Served::Done(Ok(Output::Ran(ran, taken)))) => {
            ran.replies.iter().map(|reply| reply.size()).sum::<usize>()
                + taken.as_ref().map_or(0, |taken| taken.bytes())
        }
        _ => 0,
    });
    if draft.changes.bytes() + reply_bytes.sum::<usize>() <= ENTRY_BYTES_MAX {
        return Ok(());
    }
    let mib = ENTRY_BYTES_MAX >> 20;
    Err(Reason::Invalid(format!(
        "the writes and their replies exceed {mib} MiB, the limit of a strict bucket: change less at once"
    )))
}

/// Why a bucket at this stage serves no clients.
pub(super) fn not_open(name: &str, state: &BucketRow) -> Reason {
    match state.stage {
        Stage::Closed => Reason::Strict(format!("the bucket {name} is becoming ordinary again: try again")),
        _ => being_converted(name),
    }
}

pub(crate) fn being_converted(name: &str) -> Reason {
    Reason::Strict(format!(
        "the bucket {name} is being converted to a strict one: try again, and see `gramme status` for the progress"
    ))
}

/// An entry is one row. The rest of that limit is for the encoding, which takes a few bytes for each row and reply.
const ENTRY_BYTES_MAX: usize = ROW_BYTES_MAX / 4 * 3;
/// After this many repairs, a command fails if one of its keys is still damaged.
const REPAIRS_MAX: u8 = 20;
