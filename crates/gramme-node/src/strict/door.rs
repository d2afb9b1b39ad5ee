//! The door's side of a run in a strict bucket: resends it until a leader replies. The log deduplicates the copies
//! (`docs/strict-design.md#sessions`).
//!
//! Invariant: once a run that may write has been sent, only the leader's stored result can say that it was not applied.

use super::{Group, ask, serve};
use crate::coordinate::within;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::shard::Node;
use crate::transact::allowed_ms;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gramme_commands::round::route;
use gramme_core::NodeId;
use gramme_core::limits::elements_ms;
use gramme_wire::strict::{Served, StrictReply, StrictRequest, Submission, Ticket};
use gramme_wire::transact::{Ran, Run};
use gramme_wire::{Failure, Reason};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

#[derive(Default)]
pub(super) struct Door {
    /// Locked while a session is being opened.
    session: Mutex<Option<Rc<Session>>>,
    /// The node that has served the last submission.
    leader: Cell<Option<NodeId>>,
}

struct Session {
    id: u64,
    last_number: Cell<u64>,
    waiting: RefCell<BTreeSet<u64>>,
    /// The leader has used the session at this time or later.
    used_at: Cell<Mono>,
    has_ended: Cell<bool>,
}

/// A run's number in its session. Once it is dropped, the floor can pass it.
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

pub(super) async fn submit(
    node: &Node,
    group: &Group,
    mut run: Run,
    arrival: Arrival,
) -> Result<Ran, Failure> {
    let _in_flight = node.track_in_flight();
    run.seed = node.0.env.random();
    let (route, (words, bytes)) = (route(&run), run.size());
    let work_ms = elements_ms(words, bytes as u64);
    let deadline = node.0.env.now() + Duration::from_millis(allowed_ms(node, &route, work_ms));
    let sender =
        Sender { node, group, deadline, resend_after: RESEND_AFTER + Duration::from_millis(work_ms) };
    let (run, unavailable) = (Arc::new(run), Failure::not_applied(Reason::Unavailable));
    // Even a script that only reads may publish.
    if !route.writes && !route.has_scripts {
        let Some(Served::Ran(result)) = sender.send(|| Submission::Read(run.clone())).await else {
            return Err(unavailable);
        };
        return result.map_err(|failure| *failure);
    }
    let numbered = within(node, deadline, sender.number()).await.flatten().ok_or(unavailable)?;
    if node.may_have_waited(arrival) {
        return Err(Failure::not_applied(Reason::Frozen));
    }
    let sent_at = node.0.env.now();
    match sender.send(|| Submission::Write(numbered.ticket(), run.clone())).await {
        Some(Served::Ran(result)) => {
            numbered.session.used_at.update(|used_at| used_at.max(sent_at));
            result.map_err(|failure| *failure)
        }
        other => {
            numbered.session.has_ended.update(|has_ended| has_ended || other.is_some());
            Err(Failure::maybe_applied(Reason::Unavailable))
        }
    }
}

struct Sender<'s> {
    node: &'s Node,
    group: &'s Group,
    deadline: Mono,
    resend_after: Duration,
}

impl Sender<'_> {
    /// Numbers a run, and first opens a session if there is no usable one.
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
    async fn send(&self, submission: impl Fn() -> Submission) -> Option<Served> {
        let (env, mut pending, mut attempts) = (&self.node.0.env, FuturesUnordered::new(), 0);
        let mut resend_at = env.now();
        while env.now() < self.deadline {
            if env.now() >= resend_at {
                pending.push(self.send_to(self.target(attempts), submission()));
                (attempts, resend_at) = (attempts + 1, env.now() + self.resend_after);
            }
            match within(self.node, resend_at.min(self.deadline), pending.next()).await {
                Some(Some(Some(StrictReply::Served { leader, result }))) => {
                    self.group.door.leader.set(Some(leader));
                    return Some(result);
                }
                Some(Some(_)) => resend_at = resend_at.min(env.now() + RETRY_AFTER),
                Some(None) => env.sleep_until(resend_at).await,
                None => {}
            }
        }
        None
    }

    async fn send_to(&self, target: NodeId, submission: Submission) -> Option<StrictReply> {
        if target == self.node.id() {
            return serve::submit(self.node, &*self.group.replica()?, submission, true, self.deadline).await;
        }
        let (request, timeout) = (
            StrictRequest::Submit { submission, may_relay: true },
            self.deadline.since(self.node.0.env.now()),
        );
        ask(self.node, target, self.group.bucket.partition(), request, timeout).await
    }

    /// The leader comes first. Then come the other homes, which know a new leader sooner, and may reach one that this node cannot.
    fn target(&self, attempts: usize) -> NodeId {
        let (node, group) = (self.node, self.group);
        let known = group.replica().and_then(|replica| replica.consensus.leader()).map(|leader| leader.node);
        let leader = known.or(group.door.leader.get());
        let is_responsive = |&peer: &NodeId| node.reaches(peer) && !node.is_silent(peer);
        if let Some(leader) = leader.filter(|leader| attempts == 0 && is_responsive(leader)) {
            return leader;
        }
        let homes = node
            .live()
            .homes(group.bucket.ring_partition(node))
            .into_iter()
            .filter(|&home| Some(home) != leader);
        let mut targets: Vec<NodeId> = leader.into_iter().chain(homes).collect();
        if targets.iter().any(is_responsive) {
            targets.retain(is_responsive);
        }
        targets[attempts % targets.len()]
    }
}

/// How long a door waits for a reply before it asks another node too, and how long after a refusal.
const RESEND_AFTER: Duration = Duration::from_millis(150);
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// A door replaces an idle session this many times sooner than the leader ends it.
const SESSION_MARGIN: u64 = 10;
