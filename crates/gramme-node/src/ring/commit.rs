//! Commits layouts. The members of the last layout agree on the next one by single-decree Paxos ([`gramme_core::paxos`]), and the proposer
//! gossips the result with its proof. Only administrators wait for that; reads and writes never do.
//!
//! Invariant: an acceptor makes its vote durable before it replies. An acceptor that may have lost a vote abstains until the decree in
//! question is settled.

use super::stage;
use crate::data_state::DataState;
use crate::env::Mono;
use crate::peers::{Gather, PeerOutcome, Step as Heard, refused};
use crate::probe::Probe;
use crate::request::Committed;
use crate::ring::strict_regions;
use crate::shard::Node;
use crate::store::rows::{self, KIND_ACCEPTOR};
use gramme_core::change::{Cause, Link};
use gramme_core::gossip::{Difference, Entry, Name};
use gramme_core::limits::{COMMIT_MS, COMMIT_RETRY_MS, STAGE_MS};
use gramme_core::paxos::{
    Acceptor, Ballot, Decree, Outcome, Proposal, Proposer, Request, Settled, Step, Vote, majority,
};
use gramme_core::strict::StrictBuckets;
use gramme_core::{Layout, LayoutHash, NodeId};
use gramme_wire::{Message, PeerReply, PeerRequest, Reason, Reconcile};
use std::collections::BTreeSet;
use std::time::Duration;

/// Commits the plan with this hash, if the staged changes still result in that plan.
pub(crate) async fn commit(node: &Node, hash: LayoutHash) -> Result<Committed, String> {
    let _guard = CommitGuard::take(node)?;
    let planned = checked_plan(node, hash)?;
    strict_regions::check_links(node, &planned).await?;
    let mut layouts = Vec::new();
    for layout in planned.plan.chain() {
        match settle(node, layout).await {
            Ok(decree) => layouts.push((decree, layout.hash())),
            Err(reason) if layouts.is_empty() => return Err(reason),
            Err(reason) => {
                return Err(format!(
                    "{} of the plan's {} layouts were committed and are being applied; then {reason}; the remaining changes are in the next `gramme cluster plan`",
                    layouts.len(),
                    planned.plan.chain().len()
                ));
            }
        }
    }
    Ok(Committed { layouts })
}

/// Starts a new lineage with the plan that has this hash, because a majority of the members is permanently lost.
pub(crate) async fn force(node: &Node, hash: LayoutHash) -> Result<Committed, String> {
    let _guard = CommitGuard::take(node)?;
    let planned = checked_plan(node, hash)?;
    strict_regions::check_links(node, &planned).await?;
    let (decree, head) = stage::head(node);
    let members: Vec<NodeId> = head.members().iter().map(|member| member.id).collect();
    let reachable = 1 + heads_of(node, &members).await.len();
    if reachable >= majority(head.members().len()) {
        return Err(format!(
            "{reachable} of {} members are reachable and can vote, which is a majority: use `gramme cluster commit`",
            head.members().len()
        ));
    }
    let lost: usize = planned.plan.last().removed().len().saturating_sub(head.removed().len());
    if head.members().len().saturating_sub(lost) > 2 * reachable {
        return Err(
            "the plan keeps members that are unreachable: stage the leave of each with --lost first, or they would continue with the old lineage".to_string(),
        );
    }
    let mut layouts = Vec::new();
    for layout in planned.plan.chain() {
        let decree = Decree { lineage: decree.lineage + 1, version: layout.version() };
        let cause = Cause::Forced { by: node.id() };
        publish(node, &Link { decree, layout: layout.clone(), cause }).await?;
        layouts.push((decree, layout.hash()));
    }
    Ok(Committed { layouts })
}

/// Cancels ring changes, by committing a return to the layout that reads use.
pub(crate) async fn abort(node: &Node) -> Result<(), String> {
    let _guard = CommitGuard::take(node)?;
    stage::may_change(node)?;
    let layout = {
        let chain = node.0.ring_change.chain.borrow();
        let (decree, head) = chain.head();
        let reads = node.live().reads_decree();
        let base = chain.layout(reads).filter(|_| reads != decree).ok_or(
            "nothing is under way, so there is no ring change to abort: every node already reads from the latest layout, or is about to",
        )?;
        // The other nodes have continued without the lost member, so it may not come back with its old data.
        let later = chain.line().filter(|(decree, _)| *decree > reads).flat_map(|(_, layout)| layout.lost());
        if let Some(lost) = later.copied().find_map(|lost| base.member(lost)) {
            return Err(format!(
                "the ring change in progress declares {} permanently lost, which cannot be undone: let it finish, then change the ring again",
                lost.name
            ));
        }
        head.revert_to(base)
    };
    settle(node, &layout).await.map(|_| ())
}

/// Declares a removed node permanently lost, so that no node waits for it to hand over its data. No replica moves, so this needs no plan
/// and is committed immediately.
pub(crate) async fn declare_lost(node: &Node, lost: NodeId) -> Result<(), String> {
    let _guard = CommitGuard::take(node)?;
    let (_, head) = stage::head(node);
    let layout = head.with_lost(BTreeSet::from([lost])).map_err(|error| error.to_string())?;
    settle(node, &layout).await.map(|_| ())
}

/// Commits a layout whose only change is to have other strict buckets. `change` gets the last committed layout.
pub(super) async fn change_strict_buckets(
    node: &Node,
    quorum: Quorum,
    change: impl AsyncFnOnce(&Layout) -> Result<StrictBuckets, String>,
) -> Result<(), String> {
    let _guard = CommitGuard::take(node)?;
    stage::may_change(node)?;
    let (decree, head) = stage::head(node);
    let layout = head.next_with_strict_buckets(change(&head).await?).map_err(|error| error.to_string())?;
    let members: Vec<NodeId> = head.members().iter().map(|member| member.id).collect();
    let needed = majority(members.len());
    let may_vote = usize::from(node.0.ring_change.acceptor.borrow().is_some());
    if quorum == Quorum::Voting || may_vote + heads_of(node, &members).await.len() >= needed {
        return settle(node, &layout).await.map(drop);
    }
    if members.iter().filter(|&&member| node.reaches(member)).count() < needed {
        return Err("most members of the cluster are down: start them, or first remove them with `gramme cluster force-commit`".to_owned());
    }
    let decree = Decree { lineage: decree.lineage + 1, version: layout.version() };
    publish(node, &Link { decree, layout, cause: Cause::Forced { by: node.id() } }).await
}

/// Which majority of the members a commit needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    Voting,
    /// It is enough that they are up. If too many have lost their votes with their disks, the commit starts a new lineage.
    Reachable,
}

/// Held while a commit runs at this node, so that no other commit can start.
struct CommitGuard(Node);

impl CommitGuard {
    fn take(node: &Node) -> Result<CommitGuard, String> {
        if node.0.ring_change.committing.replace(true) {
            return Err("this node is already committing a plan: wait for the result".to_string());
        }
        Ok(CommitGuard(node.clone()))
    }
}

impl Drop for CommitGuard {
    fn drop(&mut self) {
        self.0.0.ring_change.committing.set(false);
    }
}

fn checked_plan(node: &Node, hash: LayoutHash) -> Result<crate::request::Planned, String> {
    if let Some(decree) = committed_as(node, hash) {
        return Err(format!("that plan was already committed, as {decree}: see `gramme cluster history`"));
    }
    let planned = stage::planned(node)?;
    if planned.plan.hash() != hash {
        return Err(
            "the staged changes or the current layout have changed since that plan: nothing was committed; check again with `gramme cluster plan`".to_string(),
        );
    }
    let chain = node.0.ring_change.chain.borrow();
    let waiting = chain.line().filter(|(decree, _)| *decree > node.live().newest_decree()).count();
    if waiting + planned.plan.chain().len() > WAITING_MAX {
        return Err(format!(
            "{waiting} layouts are already committed and waiting to be applied, and the limit is {WAITING_MAX}: wait, or cancel them with `gramme cluster abort`"
        ));
    }
    Ok(planned)
}

fn committed_as(node: &Node, hash: LayoutHash) -> Option<Decree> {
    let chain = node.0.ring_change.chain.borrow();
    chain.line().find(|(_, layout)| layout.hash() == hash).map(|(decree, _)| decree)
}

/// Proposes `layout` as the next one, and stores the layout that the members have chosen. Fails if they have chosen
/// another.
async fn settle(node: &Node, layout: &Layout) -> Result<Decree, String> {
    let settled = node.0.ring_change.chain.borrow().settled();
    let members: Vec<NodeId> = stage::head(node).1.members().iter().map(|member| member.id).collect();
    if settled.hash != layout.parent() {
        return Err("another layout was committed meanwhile: this one was not; check again with `gramme cluster plan`".to_string());
    }
    let own = Proposal { hash: layout.hash(), bytes: layout.encode().into() };
    let proposer = Proposer::new(settled, &members, own, node.id(), node.0.env.random())
        .ok_or("layout numbers are exhausted")?;
    let decree = proposer.decree();
    match propose(node, proposer).await {
        Outcome::Chosen(certificate) => {
            publish(node, &Link { decree, layout: layout.clone(), cause: Cause::Chosen(certificate) })
                .await?;
            Ok(decree)
        }
        Outcome::AnotherWasChosen { proposal, certificate } => {
            let layout = Layout::decode(&proposal.bytes).map_err(|_| {
                format!(
                    "the value chosen for {decree} is not a valid layout: an administrator must investigate"
                )
            })?;
            publish(node, &Link { decree, layout, cause: Cause::Chosen(certificate) }).await?;
            Err(format!(
                "another administrator's plan was committed first, as {decree}: this one was not; check again with `gramme cluster plan`"
            ))
        }
        Outcome::Settled(other) => Err(format!(
            "another plan was committed first, as {}, which this node has yet to learn: this one was not; check again with `gramme cluster plan`",
            other.decree
        )),
        Outcome::OtherParent(from, other) => Err(format!(
            "{} has a different layout for {}, which must never happen: nothing was committed; investigate with `gramme cluster history` on both nodes",
            node.name_of(from),
            other.decree
        )),
        Outcome::NoQuorum { answered, needed, may_come } => {
            let consequence = match may_come {
                true => "it may still be committed once they are back, if somebody commits then",
                false => "nothing was committed",
            };
            Err(format!(
                "only {answered} of {} members have responded, and a ring change needs {needed}: {consequence}; reads and writes do not depend on it",
                members.len()
            ))
        }
    }
}

/// Runs one proposal to its outcome.
async fn propose(node: &Node, mut proposer: Proposer) -> Outcome {
    let env = node.0.env.clone();
    let end = env.now() + Duration::from_millis(COMMIT_MS);
    while env.now() < end {
        let (to, request) = proposer.requests();
        let until = (env.now() + Duration::from_millis(COMMIT_RETRY_MS)).min(end);
        let mut gather = node.0.routes.open(Message::NO_PARTITION, until);
        ask(node, &gather, &to, &request);
        if let Some(outcome) = collect_replies(node, &mut proposer, &mut gather, until).await {
            return outcome;
        }
    }
    proposer.give_up()
}

fn ask(node: &Node, gather: &Gather, to: &[NodeId], request: &Request) {
    for &member in to {
        if member == node.id() {
            let (own, request) = (gather.ask_here(member), request.clone());
            node.spawn("own vote", async move |node| own(vote(&node, &request).await));
        } else {
            gather.ask(member, PeerRequest::Paxos(Box::new(request.clone())));
        }
    }
}

/// Collects the members' replies to one request. Returns `None` if the proposer must send its next request.
async fn collect_replies(
    node: &Node,
    proposer: &mut Proposer,
    gather: &mut Gather,
    until: Mono,
) -> Option<Outcome> {
    let env = node.0.env.clone();
    loop {
        let (from, reply) = match gather.next(until).await {
            Heard::Outcome(from, PeerOutcome::Replied(PeerReply::Paxos(reply))) => (from, *reply),
            Heard::Outcome(..) => continue,
            Heard::Timeout => return None,
            Heard::Exhausted => {
                // Pauses before retrying the unreachable members.
                env.sleep_until(until.min(env.now() + ASK_PAUSE)).await;
                return None;
            }
        };
        match proposer.handle_reply(from, reply) {
            Step::Wait => {}
            Step::Send => return None,
            Step::BackOff => {
                let pause = BACKOFF_MS + env.random() % (4 * BACKOFF_MS);
                env.sleep_until(env.now() + Duration::from_millis(pause)).await;
                return (!proposer.retry()).then(|| proposer.give_up());
            }
            Step::SendLayouts(member, settled) => send_missing_layouts(node, member, settled),
            Step::End(outcome) => return Some(outcome),
        }
    }
}

/// Sends a member the layouts that it has not learned. The next request goes to that member too.
fn send_missing_layouts(node: &Node, member: NodeId, settled: Settled) {
    let known = node.0.cluster.known();
    let lacks =
        |(name, _): &(&Name, &Entry)| matches!(name, Name::Layout(decree, _) if *decree > settled.decree);
    let send = known.entries().filter(lacks).map(|(name, entry)| (name.clone(), entry.clone())).collect();
    let body = PeerRequest::Reconcile(Reconcile::Entries(Difference { send, want: Vec::new() }));
    crate::ring::bucket_gossip::send_gossip(node, member, body);
}

/// Stores a link durably at this node, and gossips it.
async fn publish(node: &Node, link: &Link) -> Result<(), String> {
    let (name, entry) = link.entry();
    let _queued = node.0.cluster.enqueue(name, entry);
    let change = &node.0.ring_change;
    let is_known = || {
        let chain = change.chain.borrow();
        chain.layout(link.decree).is_some_and(|layout| layout.hash() == link.layout.hash()).then_some(())
    };
    let until = node.0.env.now() + Duration::from_millis(STAGE_MS);
    node.wait_until(until, &change.news, is_known).await.ok_or_else(|| {
        format!(
            "{} is committed, but could not be made durable here in time: check this node's disk, and run `gramme cluster history` on another node",
            link.decree
        )
    })
}

/// Handles a Paxos request as an acceptor. Local and remote requests go to the same acceptor.
pub(crate) async fn vote(node: &Node, request: &Request) -> PeerReply {
    if node.0.options.shard != 0 || !is_proposable(request) {
        return refused(Reason::Invalid("this layout cannot be committed".to_string()));
    }
    // A member that has not heard from all others may have lost its disk without knowing it yet, so it does not vote.
    if node.0.directory.get() != DataState::Complete {
        return refused(Reason::Unavailable);
    }
    let vote_result = node.0.ring_change.acceptor.borrow_mut().as_mut().map(|acceptor| {
        let output = acceptor.handle(request);
        (output.reply, output.changed.then(|| acceptor.encode()))
    });
    let Some((reply, state)) = vote_result else { return refused(Reason::Unavailable) };
    node.0.env.probe(Probe::Voted);
    let persisted = match state
        .map(|state| node.0.store.append_raw([(rows::node_row(KIND_ACCEPTOR, &[]), state.into())]))
    {
        Some(Err(cause)) => Err(cause),
        _ => node.0.store.wait_all().await,
    };
    match persisted {
        Ok(()) => PeerReply::Paxos(Box::new(reply)),
        // The vote may or may not be on disk, so this member abstains for the rest of this decree.
        Err(cause) => {
            *node.0.ring_change.acceptor.borrow_mut() = None;
            refused(crate::store::disk(cause))
        }
    }
}

/// Whether the proposed bytes are the layout that the proposal names.
fn is_proposable(request: &Request) -> bool {
    let Request::Accept { decree, parent, proposal, .. } = request else { return true };
    Layout::decode(&proposal.bytes).is_ok_and(|layout| {
        layout.hash() == proposal.hash && layout.parent() == *parent && layout.version() == decree.version
    })
}

/// Discards the acceptor's state, because this member's disk was lost. The member abstains until all decrees on which it may have voted are
/// settled.
pub(crate) fn forget(node: &Node) {
    *node.0.ring_change.acceptor.borrow_mut() = None;
    node.0.ring_change.silent_until.set(None);
    // If the store refuses this, it cannot store votes either, so the member does not vote.
    let _ = node.0.store.append_raw([(rows::node_row(KIND_ACCEPTOR, &[]), FORGOT.into())]);
}

/// Determines the first decree on which a member that has lost its votes may vote again.
///
/// A lost vote mattered only if a majority voted on the same decree, and each of those voters knew that all earlier decrees were settled.
/// Any majority of the other members includes one such voter. So if D is the highest settled decree that such a majority knows, the
/// member's last vote was at most for D + 1.
pub(crate) async fn recover_loop(node: Node) {
    let env = node.0.env.clone();
    loop {
        env.sleep_until(env.now() + Duration::from_millis(COMMIT_MS)).await;
        let change = &node.0.ring_change;
        if change.acceptor.borrow().is_some() {
            continue;
        }
        if change.silent_until.get().is_none() {
            let (_, head) = stage::head(&node);
            let members: Vec<NodeId> = head.members().iter().map(|member| member.id).collect();
            if members == [node.id()] {
                // Nobody else has voted, so no other layout can be settled.
                change.silent_until.set(Some(change.chain.borrow().settled().decree));
            } else {
                let heads = heads_of(&node, &members).await;
                if heads.len() >= majority(members.len()) || heads.len() + 1 == members.len() {
                    change.silent_until.set(heads.into_iter().max().and_then(Decree::next));
                }
            }
        }
        let settled = change.chain.borrow().settled();
        learn(&node, settled);
    }
}

/// Asks the other members for the last decree that they know to be settled. Only members that may vote report one.
async fn heads_of(node: &Node, members: &[NodeId]) -> Vec<Decree> {
    let until = node.0.env.now() + Duration::from_millis(COMMIT_RETRY_MS);
    let others: Vec<NodeId> = members.iter().copied().filter(|&id| id != node.id()).collect();
    // If an acceptor is asked about a decree that was settled long ago, it answers with the last one that it
    // knows to be settled.
    let (decree, parent) = (Decree::default(), LayoutHash::default());
    let prepare = Request::Prepare { decree, parent, ballot: Ballot::default() };
    let body = PeerRequest::Paxos(Box::new(prepare));
    let mut gather = node.0.routes.fan_out(&others, Message::NO_PARTITION, body, until);
    let mut heads = Vec::new();
    while let Heard::Outcome(_, outcome) = gather.next(until).await {
        if let PeerOutcome::Replied(PeerReply::Paxos(reply)) = outcome
            && let Vote::Settled(settled) = reply.vote
        {
            heads.push(settled.decree);
        }
    }
    heads
}

/// Tells this member's acceptor which decree is settled. If the acceptor was lost, creates a new one as soon as all decrees on which the
/// member may have voted are settled.
pub(crate) fn learn(node: &Node, settled: Settled) {
    let mut acceptor = node.0.ring_change.acceptor.borrow_mut();
    let may_begin = node.0.ring_change.silent_until.get().is_some_and(|until| settled.decree >= until);
    match acceptor.as_mut() {
        // If there is a contradiction, the chain of layouts raises the alarm.
        Some(acceptor) => _ = acceptor.settle(settled),
        None if may_begin => *acceptor = Some(Acceptor::new(settled)),
        None => return,
    }
    if let Some(acceptor) = acceptor.as_ref() {
        // If the disk loses this row, the chain of layouts still shows what is settled.
        let _ = node.0.store.append_raw([(rows::node_row(KIND_ACCEPTOR, &[]), acceptor.encode().into())]);
    }
}

/// Stored in place of an acceptor that has lost its votes. These bytes deliberately fail to decode.
const FORGOT: &[u8] = b"forgot";
const ASK_PAUSE: Duration = Duration::from_millis(100);
const BACKOFF_MS: u64 = 40;
/// The maximum number of committed layouts to which this node has not yet begun to move.
const WAITING_MAX: usize = 64;
