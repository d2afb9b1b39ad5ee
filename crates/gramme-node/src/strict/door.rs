//! The door's side of a strict bucket: resends work until a leader replies. The log deduplicates the copies
//! (`docs/strict-design.md#sessions`).
//!
//! Invariant: once work that may write has been sent, only the leader's stored result can say that it was not applied.

mod session;

pub(super) use session::{Numbered, Session};

use super::draft::not_open;
use super::raft::Scoped;
use super::remote::{ask_remote, transit};
use super::{Group, ask, is_home, is_responsive, pops, scripts, status};
use crate::coordinate::within;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::shard::Layer;
use crate::shard::state::Source;
use crate::strict::Strict;
use crate::transact::Delivery;
use futures_util::StreamExt;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use gramme_core::NodeId;
use gramme_core::limits::REGION_TRANSIT_MS;
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_wire::strict::{Output, Served, StrictReply, StrictRequest, Submission, Work, WorkResult};
use gramme_wire::{Failure, Reason};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;

#[derive(Default)]
pub(super) struct Door {
    /// Locked while a session is being opened.
    session: Mutex<Option<Rc<Session>>>,
    /// The node that has served the last submission, and when. In another region, it may have relayed that.
    leader: RefCell<Option<(Source, Mono)>>,
    /// Whether the bucket has opened, and no submission has timed out since.
    is_open: Cell<bool>,
    /// Why it had not, when the leader last said so. One client asks again for all, while it holds `polling`.
    not_open: RefCell<Option<Reason>>,
    polling: Mutex<()>,
    /// What kept the leader busy at the last timeout, if anything, and when that was.
    busy: Mutex<Option<(Option<Reason>, Mono)>>,
}

#[derive(Clone, Copy)]
pub(super) struct Options {
    /// If the work may write, when its client has sent it.
    pub(super) writes: Option<Arrival>,
    /// How much longer than usual the leader may take.
    pub(super) work_ms: u64,
    pub(super) deadline: Mono,
}

impl Options {
    pub(super) fn read(deadline: Mono) -> Options {
        Options { writes: None, work_ms: 0, deadline }
    }
}

pub(super) async fn submit(
    node: &Strict,
    bucket: &str,
    work: Work,
    options: Options,
) -> Result<Output, Failure> {
    Ok(submit_popping(node, bucket, work, options).await?.0)
}

/// Like [`submit`], and also returns the delivery of what a blocking command has popped.
pub(super) async fn submit_popping(
    node: &Strict,
    bucket: &str,
    work: Work,
    options: Options,
) -> Result<(Output, Option<Delivery>), Failure> {
    let Some(group) = Group::named(node, bucket) else {
        return Err(Failure::not_applied(Reason::Strict(format!("the bucket {bucket} is not strict"))));
    };
    let node = node.clone();
    Scoped::new(&group.scope.clone(), async move {
        Sender { node: &node, group: &group, options }.submit(work).await
    })
    .await
}

/// Whether a bucket is strict, and work for it would have to wait.
pub(crate) fn is_closed(node: &Strict, bucket: &str) -> bool {
    Group::named(node, bucket).is_some_and(|group| !group.door.is_open.get())
}

pub(crate) async fn wait_until_open(node: &Strict, bucket: &str, deadline: Mono) -> Result<(), Reason> {
    let Some(group) = Group::named(node, bucket) else { return Ok(()) };
    let node = node.clone();
    Scoped::new(&group.scope.clone(), async move {
        let sender = Sender { node: &node, group: &group, options: Options::read(deadline) };
        sender.wait_for_link().await?;
        sender.wait_until_open().await
    })
    .await
}

pub(super) struct Sender<'s> {
    pub(super) node: &'s Strict,
    pub(super) group: &'s Rc<Group>,
    pub(super) options: Options,
}

impl Sender<'_> {
    async fn submit(&self, work: Work) -> Result<(Output, Option<Delivery>), Failure> {
        let (node, unsent) = (self.node, async || Err(Failure::not_applied(self.explain_timeout().await)));
        self.wait_for_link().await.map_err(Failure::not_applied)?;
        if !self.group.door.is_open.get() && !matches!(work, Work::Inspect | Work::Close) {
            self.wait_until_open().await.map_err(Failure::not_applied)?;
        }
        let Some(arrival) = self.options.writes else {
            let Some(Served::Done(result)) = self.send(|| Submission::Read(work.clone())).await else {
                return unsent().await;
            };
            return Ok((result.map_err(|failure| *failure)?, None));
        };
        let Some(numbered) = within(node, self.options.deadline, self.number()).await.flatten() else {
            return unsent().await;
        };
        if node.may_have_waited(arrival) {
            return Err(Failure::not_applied(Reason::Frozen));
        }
        let written = match &work {
            Work::Run(run) if run.is_blocking => Box::pin(pops::pop(self, numbered, &work)).await,
            _ => self.write(&numbered, &work).await.map(|result| (result, None)),
        };
        match written {
            Some((result, delivery)) => Ok((result.map_err(|failure| *failure)?, delivery)),
            None => Err(Failure::maybe_applied(self.explain_timeout().await)),
        }
    }

    /// Returns `None` if the outcome is unknown.
    pub(super) async fn write(&self, numbered: &Numbered, work: &Work) -> Option<WorkResult> {
        let (session, sent_at) = (&numbered.session, self.node.env.now());
        let Served::Done(result) = self.send(|| Submission::Write(numbered.ticket(), work.clone())).await?
        else {
            session.has_ended.set(true);
            return None;
        };
        session.used_at.update(|used_at| used_at.max(sent_at));
        Some(result)
    }

    /// Asks the replicas whether the bucket has a leader, and what that is doing. One client asks for all.
    async fn explain_timeout(&self) -> Reason {
        let (node, bucket, began) = (self.node, &self.group.bucket, self.node.env.now());
        let mut busy = self.group.door.busy.lock().await;
        if !self.group.is_retired.get()
            && busy.as_ref().is_none_or(|(_, at)| began.since(*at) > RESEND_TIMEOUT)
        {
            let (script, leader) =
                Box::pin(join(scripts::running_script(node, bucket), status::leader(node, bucket))).await;
            let slow = leader.map(|leader| {
                Reason::Strict(format!(
                    "the strict bucket {} is busy: its leader, {}, has not answered in time: try again, and see `gramme status`",
                    bucket.name,
                    node.name_of(leader)
                ))
            });
            *busy = Some((script.or(slow), node.env.now()));
        }
        let reason = busy.as_ref().and_then(|(reason, _)| reason.clone());
        reason.filter(|_| !self.group.is_retired.get()).unwrap_or_else(|| self.no_reply())
    }

    fn no_reply(&self) -> Reason {
        let name = &self.group.bucket.name;
        Reason::Strict(match self.group.bucket.region() {
            _ if self.group.is_retired.get() => {
                format!("the strict bucket {name} has just been recovered, or made ordinary: try again")
            }
            Some(region) => format!(
                "the strict bucket {name} runs in region {}, which has not answered in time: see `gramme status`",
                self.node.region_name(region)
            ),
            None => format!(
                "the strict bucket {name} needs a majority of its homes, and they have not answered in time: see `gramme status`"
            ),
        })
    }

    /// A node that has just started has yet to greet the bucket's region.
    async fn wait_for_link(&self) -> Result<(), Reason> {
        let (node, Some(region)) = (self.node, self.group.bucket.region()) else { return Ok(()) };
        let until = self.options.deadline.min(node.env.now() + Duration::from_millis(REGION_TRANSIT_MS));
        let is_linked = || node.reaches_region(region).then_some(());
        node.wait_until(until, &node.regions.news, is_linked).await.ok_or_else(|| self.no_reply())
    }

    /// No work is sent during a conversion or an outage, so that a timeout is certain to have written nothing.
    async fn wait_until_open(&self) -> Result<(), Reason> {
        let (env, door) = (&self.node.env, &self.group.door);
        let poll = async {
            let _polling = door.polling.lock().await;
            while !door.is_open.get() {
                let Some(Served::Done(Ok(Output::State(state, _)))) =
                    self.send(|| Submission::Read(Work::Inspect)).await
                else {
                    return;
                };
                door.is_open.set(state.stage.is_open());
                door.not_open.replace(Some(not_open(&self.group.bucket.name, &state)));
                if !door.is_open.get() {
                    env.sleep_until(env.now() + POLL_INTERVAL).await;
                }
            }
        };
        within(self.node, self.options.deadline, poll).await;
        let has_leader = self.has_heard_leader_lately() && !self.group.is_retired.get();
        let not_open = door.not_open.borrow().clone().filter(|_| has_leader);
        match not_open {
            _ if door.is_open.get() => Ok(()),
            Some(reason) => Err(reason),
            None => Err(self.explain_timeout().await),
        }
    }

    /// Numbers the work, and first opens a session if there is no usable one.
    async fn number(&self) -> Option<Numbered> {
        // A session that is opened while this work waits for the lock is never too old for it.
        let (env, began) = (&self.node.env, self.node.env.now());
        let mut current = self.group.door.session.lock().await;
        let idle_max = Duration::from_millis(self.node.options.upkeep.strict_session_ms / SESSION_MARGIN);
        let is_usable =
            |session: &Rc<Session>| !session.has_ended.get() && began.since(session.used_at.get()) < idle_max;
        let session = match current.clone().filter(is_usable) {
            Some(session) => session,
            None => {
                let used_at = env.now();
                let Served::Opened(id) = self.send(|| Submission::OpenSession).await? else { return None };
                current.insert(Session::new(id, used_at)).clone()
            }
        };
        Some(Session::next_number(&session))
    }

    /// Sends a submission to one node after another, and waits for all of them. Returns the first result, or `None` at the deadline.
    ///
    /// A slow leader must not get ever more copies. So no node is asked twice until it refuses or times out, and no other
    /// node is asked while the leader serves other work.
    pub(super) async fn send(&self, submission: impl Fn() -> Submission) -> Option<Served> {
        let (env, door, deadline) = (&self.node.env, &self.group.door, self.options.deadline);
        let (mut pending, mut asked, mut attempts) = (FuturesUnordered::new(), Vec::new(), 0);
        let transit = self.group.bucket.region().map(|region| transit(self.node, region));
        let work = Duration::from_millis(self.options.work_ms) + transit.unwrap_or_default();
        let (mut resend_at, mut timeout) = (env.now(), RESEND_TIMEOUT + work);
        let mut timeout_at = env.now() + timeout;
        while env.now() < deadline && !self.group.is_retired.get() {
            let now = env.now();
            if now >= timeout_at {
                (asked, timeout) = (Vec::new(), 2 * timeout);
                (resend_at, timeout_at) = (now, now + timeout);
            }
            if now >= resend_at {
                let is_served =
                    door.leader.borrow().as_ref().is_some_and(|(leader, at)| {
                        asked.contains(leader) && now.since(*at) < RESEND_AFTER / 2
                    });
                resend_at = now + if is_served { RESEND_AFTER / 2 } else { RESEND_AFTER + work };
                let may_send = |_: &Source| !is_served && (pending.is_empty() || self.may_resend());
                if let Some(target) = self.target(attempts, &asked).filter(may_send) {
                    pending.push(self.send_to(target.clone(), submission()));
                    asked.push(target);
                    attempts += 1;
                }
            }
            match within(self.node, resend_at.min(timeout_at).min(deadline), pending.next()).await {
                Some(Some((target, Some(StrictReply::Served { leader, result })))) => {
                    let leader = if let Source::Member(_) = target { leader.into() } else { target };
                    door.leader.replace(Some((leader, env.now())));
                    return Some(result);
                }
                Some(Some((refuser, _))) => {
                    asked.retain(|target| *target != refuser);
                    resend_at = resend_at.min(env.now() + RETRY_AFTER);
                }
                Some(None) => env.sleep_until(resend_at).await,
                None => {}
            }
        }
        if !self.has_heard_leader_lately() {
            door.is_open.set(false);
        }
        None
    }

    async fn send_to(&self, target: Source, submission: Submission) -> (Source, Option<StrictReply>) {
        let (node, id) = (self.node, self.group.bucket.group);
        let timeout = self.options.deadline.since(node.env.now());
        let reply = match (&target, submission) {
            (&Source::Member(peer), Submission::Read(work @ (Work::Run(_) | Work::Get(_))))
                if peer != node.id() && is_home(node, self.group) =>
            {
                let read = async move |node| read_with_vote(&node, peer, id, work, timeout).await;
                node.on_shard(node.shard_of(id.partition), read).await.flatten()
            }
            (&Source::Member(member), submission) => {
                ask(node, member, id, request(submission), timeout).await
            }
            (Source::Region(remote), submission) => {
                ask_remote(node, remote, id, request(submission), timeout).await
            }
        };
        (target, reply)
    }

    /// Without a leader, resends are what finds the next one.
    fn may_resend(&self) -> bool {
        let leader = self.group.door.leader.borrow().as_ref().map(|(leader, _)| leader.clone());
        match leader.filter(|_| self.has_heard_leader_lately()) {
            Some(Source::Member(leader)) => self.node.may_resend([leader]),
            _ => true,
        }
    }

    fn has_heard_leader_lately(&self) -> bool {
        let now = self.node.env.now();
        self.group.door.leader.borrow().as_ref().is_some_and(|(_, at)| now.since(*at) < RESEND_TIMEOUT)
    }

    /// The leader comes first. Then come the other homes, which know a new leader sooner, and may reach one that this node cannot.
    fn target(&self, attempts: usize, asked: &[Source]) -> Option<Source> {
        let (node, group) = (self.node, self.group);
        let voter = group.replica().filter(|_| group.bucket.remote.is_none());
        let known = voter.and_then(|replica| replica.consensus.leader()).map(|leader| leader.node.into());
        let leader = known.or_else(|| group.door.leader.borrow().as_ref().map(|(leader, _)| leader.clone()));
        let is_responsive =
            |target: &Source| !matches!(*target, Source::Member(peer) if !is_responsive(node, peer));
        if attempts == 0 && leader.as_ref().is_some_and(is_responsive) {
            return leader;
        }
        let homes = homes(node, &group.bucket).into_iter().filter(|home| Some(home) != leader.as_ref());
        let mut targets: Vec<Source> = leader.clone().into_iter().chain(homes).collect();
        if targets.iter().any(is_responsive) {
            targets.retain(is_responsive);
        }
        let mut in_turn = targets.iter().cycle().skip(attempts % targets.len().max(1)).take(targets.len());
        in_turn.find(|target| !asked.contains(target)).cloned()
    }
}

/// The nodes that may lead a bucket.
pub(super) fn homes(node: &Strict, bucket: &StrictBucket) -> Vec<Source> {
    let placement = node.strict_placement(&bucket.name);
    if let Some(region) = bucket.region() {
        return node.remote_homes(region, placement).into_iter().map(Source::Region).collect();
    }
    let mut homes: Vec<NodeId> = node.live().homes(placement);
    // The founder of a recovered group need not be a home.
    let founder = bucket.recovery.and(bucket.founders.first()).map(|founder| founder.node);
    homes.extend(founder.filter(|founder| !homes.contains(founder)));
    homes.into_iter().map(Source::Member).collect()
}

/// Runs on the shard of this node's replica.
async fn read_with_vote(
    node: &Strict,
    peer: NodeId,
    id: GroupId,
    work: Work,
    timeout: Duration,
) -> Option<StrictReply> {
    let own = Group::find(node, id).and_then(|group| group.replica()).map(|own| own.parts.log.replica());
    let submission = match own.and_then(|own| Some((own.id, own.vote?))) {
        Some((follower, vote)) => Submission::ReadWithVote(follower, vote, work),
        None => Submission::Read(work),
    };
    ask(node, peer, id, request(submission), timeout).await
}

fn request(submission: Submission) -> StrictRequest {
    StrictRequest::Submit { submission, may_relay: true }
}

/// How long a door waits for a reply before it asks another node too, and how long after a refusal.
const RESEND_AFTER: Duration = Duration::from_millis(150);
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// How long it waits before it asks the same nodes again. The time doubles with each turn.
const RESEND_TIMEOUT: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A door replaces an idle session this many times sooner than the leader ends it.
const SESSION_MARGIN: u64 = 10;
