//! The door's side of a strict bucket: resends work until a leader replies. The log deduplicates the copies
//! (`docs/strict-design.md#sessions`).
//!
//! Invariant: once work that may write has been sent, only the leader's stored result can say that it was not applied.

use super::draft::not_open;
use super::raft::Scoped;
use super::{Group, ask, is_responsive};
use crate::coordinate::within;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::shard::Node;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gramme_core::NodeId;
use gramme_wire::strict::{Output, Served, StrictReply, StrictRequest, Submission, Ticket, Work};
use gramme_wire::{Failure, Reason};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;

#[derive(Default)]
pub(super) struct Door {
    /// Locked while a session is being opened.
    session: Mutex<Option<Rc<Session>>>,
    /// The node that has served the last submission, and when.
    leader: Cell<Option<(NodeId, Mono)>>,
    /// Whether the bucket has opened.
    is_open: Cell<bool>,
    /// Why it had not, when the leader last said so. One client asks again for all, while it holds `polling`.
    not_open: RefCell<Option<Reason>>,
    polling: Mutex<()>,
}

struct Session {
    id: u64,
    last_number: Cell<u64>,
    waiting: RefCell<BTreeSet<u64>>,
    /// The leader has used the session at this time or later.
    used_at: Cell<Mono>,
    has_ended: Cell<bool>,
}

/// The number of some work in its session. Once it is dropped, the floor can pass it.
struct Numbered {
    session: Rc<Session>,
    number: u64,
}

impl Numbered {
    fn ticket(&self) -> Ticket {
        let floor = self.session.waiting.borrow().first().copied().unwrap_or(self.number);
        Ticket { session: self.session.id, number: self.number, floor }
    }
}

impl Drop for Numbered {
    fn drop(&mut self) {
        self.session.waiting.borrow_mut().remove(&self.number);
    }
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
    node: &Node,
    bucket: &str,
    work: Work,
    options: Options,
) -> Result<Output, Failure> {
    let Some(group) = Group::named(node, bucket) else {
        return Err(Failure::not_applied(Reason::Strict(format!("the bucket {bucket} is not strict"))));
    };
    let node = node.clone();
    Scoped::new(&group.env.clone(), async move {
        Sender { node: &node, group: &group, options }.submit(work).await
    })
    .await
}

struct Sender<'s> {
    node: &'s Node,
    group: &'s Group,
    options: Options,
}

impl Sender<'_> {
    async fn submit(&self, work: Work) -> Result<Output, Failure> {
        let (node, unsent) = (self.node, || Failure::not_applied(self.no_reply()));
        if !self.group.door.is_open.get() && !matches!(work, Work::Inspect | Work::Close) {
            self.wait_until_open().await.map_err(Failure::not_applied)?;
        }
        let Some(arrival) = self.options.writes else {
            let Some(Served::Done(result)) = self.send(|| Submission::Read(work.clone())).await else {
                return Err(unsent());
            };
            return result.map_err(|failure| *failure);
        };
        let numbered =
            within(node, self.options.deadline, self.number()).await.flatten().ok_or_else(unsent)?;
        if node.may_have_waited(arrival) {
            return Err(Failure::not_applied(Reason::Frozen));
        }
        let sent_at = node.0.env.now();
        match self.send(|| Submission::Write(numbered.ticket(), work.clone())).await {
            Some(Served::Done(result)) => {
                numbered.session.used_at.update(|used_at| used_at.max(sent_at));
                result.map_err(|failure| *failure)
            }
            other => {
                numbered.session.has_ended.update(|has_ended| has_ended || other.is_some());
                Err(Failure::maybe_applied(self.no_reply()))
            }
        }
    }

    fn no_reply(&self) -> Reason {
        let name = &self.group.bucket.name;
        Reason::Strict(match self.group.is_retired.get() {
            true => format!("the strict bucket {name} has just been recovered, or made eventual: try again"),
            false => format!(
                "the strict bucket {name} needs a majority of its homes, and they have not answered in time: see `gramme status`"
            ),
        })
    }

    /// No work is sent during a conversion, so that a timeout is certain to have written nothing.
    async fn wait_until_open(&self) -> Result<(), Reason> {
        let (env, door) = (&self.node.0.env, &self.group.door);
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
        let has_leader = door.leader.get().is_some_and(|(_, at)| env.now().since(at) < PATIENCE)
            && !self.group.is_retired.get();
        let reason =
            || door.not_open.borrow().clone().filter(|_| has_leader).unwrap_or_else(|| self.no_reply());
        if door.is_open.get() { Ok(()) } else { Err(reason()) }
    }

    /// Numbers the work, and first opens a session if there is no usable one.
    async fn number(&self) -> Option<Numbered> {
        let (env, mut current) = (&self.node.0.env, self.group.door.session.lock().await);
        let idle_max = Duration::from_millis(self.node.0.options.upkeep.strict_session_ms / SESSION_MARGIN);
        let is_usable = |session: &Rc<Session>| {
            !session.has_ended.get() && env.now().since(session.used_at.get()) < idle_max
        };
        let session = match current.clone().filter(is_usable) {
            Some(session) => session,
            None => {
                let used_at = Cell::new(env.now());
                let Served::Opened(id) = self.send(|| Submission::OpenSession).await? else { return None };
                let (last_number, waiting, has_ended) = Default::default();
                current.insert(Rc::new(Session { id, last_number, waiting, used_at, has_ended })).clone()
            }
        };
        let number = session.last_number.get() + 1;
        session.last_number.set(number);
        session.waiting.borrow_mut().insert(number);
        Some(Numbered { session, number })
    }

    /// Sends a submission to one node after another, and waits for all of them. Returns the first result, or `None` at the deadline.
    ///
    /// A slow leader must not get ever more copies. So no node is asked twice until it refuses or the door's patience ends, and no other
    /// node is asked while the leader serves other work.
    async fn send(&self, submission: impl Fn() -> Submission) -> Option<Served> {
        let (env, door, deadline) = (&self.node.0.env, &self.group.door, self.options.deadline);
        let (mut pending, mut asked, mut attempts) = (FuturesUnordered::new(), Vec::new(), 0);
        let work = Duration::from_millis(self.options.work_ms);
        let (mut resend_at, mut patience) = (env.now(), PATIENCE + work);
        let mut patient_until = env.now() + patience;
        while env.now() < deadline && !self.group.is_retired.get() {
            let now = env.now();
            if now >= patient_until {
                (asked, patience) = (Vec::new(), 2 * patience);
                (resend_at, patient_until) = (now, now + patience);
            }
            if now >= resend_at {
                let is_served = door
                    .leader
                    .get()
                    .is_some_and(|(leader, at)| asked.contains(&leader) && now.since(at) < RESEND_AFTER / 2);
                resend_at = now + if is_served { RESEND_AFTER / 2 } else { RESEND_AFTER + work };
                if let Some(target) = self.target(attempts, &asked).filter(|_| !is_served) {
                    pending.push(self.send_to(target, submission()));
                    asked.push(target);
                    attempts += 1;
                }
            }
            match within(self.node, resend_at.min(patient_until).min(deadline), pending.next()).await {
                Some(Some((_, Some(StrictReply::Served { leader, result })))) => {
                    door.leader.set(Some((leader, env.now())));
                    return Some(result);
                }
                Some(Some((refuser, _))) => {
                    asked.retain(|&target| target != refuser);
                    resend_at = resend_at.min(env.now() + RETRY_AFTER);
                }
                Some(None) => env.sleep_until(resend_at).await,
                None => {}
            }
        }
        None
    }

    async fn send_to(&self, target: NodeId, submission: Submission) -> (NodeId, Option<StrictReply>) {
        let (request, timeout) = (
            StrictRequest::Submit { submission, may_relay: true },
            self.options.deadline.since(self.node.0.env.now()),
        );
        (target, ask(self.node, target, self.group.bucket.group, request, timeout).await)
    }

    /// The leader comes first. Then come the other homes, which know a new leader sooner, and may reach one that this node cannot.
    fn target(&self, attempts: usize, asked: &[NodeId]) -> Option<NodeId> {
        let (node, group) = (self.node, self.group);
        let known = group.replica().and_then(|replica| replica.consensus.leader()).map(|leader| leader.node);
        let leader = known.or(group.door.leader.get().map(|(leader, _)| leader));
        let is_responsive = |&peer: &NodeId| is_responsive(node, peer);
        if let Some(leader) = leader.filter(|leader| attempts == 0 && is_responsive(leader)) {
            return Some(leader);
        }
        let mut homes = node.live().homes(node.strict_placement(&group.bucket.name));
        // The founder of a recovered group need not be a home.
        homes.extend(
            group
                .bucket
                .founders
                .first()
                .map(|founder| founder.node)
                .filter(|founder| group.bucket.is_recovered && !homes.contains(founder)),
        );
        let mut targets: Vec<NodeId> =
            leader.into_iter().chain(homes.into_iter().filter(|&home| Some(home) != leader)).collect();
        if targets.iter().any(is_responsive) {
            targets.retain(is_responsive);
        }
        let mut in_turn = targets.iter().cycle().skip(attempts % targets.len().max(1)).take(targets.len());
        in_turn.find(|target| !asked.contains(target)).copied()
    }
}

/// How long a door waits for a reply before it asks another node too, and how long after a refusal.
const RESEND_AFTER: Duration = Duration::from_millis(150);
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// How long it waits before it asks the same nodes again. The time doubles with each turn.
const PATIENCE: Duration = Duration::from_millis(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A door replaces an idle session this many times sooner than the leader ends it.
const SESSION_MARGIN: u64 = 10;
