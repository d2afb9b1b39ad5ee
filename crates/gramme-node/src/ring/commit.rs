//! Commits layouts. The members of the last layout agree on the next one by single-decree Paxos ([`gramme_core::paxos`]), and the proposer
//! gossips the result with its proof. Only administrators wait for that; reads and writes never do.
//!
//! [`super::votes`] has the acceptor.

use super::stage;
use super::votes::{self, member_ids};
use crate::env::Mono;
use crate::peers::{PeerOutcome, PendingReplies, Step as Heard};
use crate::request::Committed;
use crate::ring::{Membership, strict_regions};
use crate::shard::Layer;
use gramme_core::change::{Cause, Link};
use gramme_core::gossip::{Difference, Entry, Name};
use gramme_core::limits::{COMMIT_MS, COMMIT_RETRY_MS, STAGE_MS};
use gramme_core::paxos::{Decree, Outcome, Proposal, Proposer, Request, Settled, Step, Vote, majority};
use gramme_core::strict::StrictBuckets;
use gramme_core::{Layout, LayoutHash, NodeId};
use gramme_wire::{Message, PeerReply, PeerRequest, Reconcile};
use std::collections::BTreeSet;
use std::time::Duration;

/// Commits the plan with this hash, if the staged changes still result in that plan.
pub(crate) async fn commit(node: &Membership, hash: LayoutHash) -> Result<Committed, String> {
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
pub(crate) async fn force(node: &Membership, hash: LayoutHash) -> Result<Committed, String> {
    let _guard = CommitGuard::take(node)?;
    let planned = checked_plan(node, hash)?;
    strict_regions::check_links(node, &planned).await?;
    let (decree, head) = stage::head(node);
    let votes = votes::survey(node).await;
    if votes.has_majority() {
        return Err(format!(
            "{} of {} members are reachable and can vote, which is a majority: use `gramme cluster commit`",
            votes.voting.len(),
            votes.members
        ));
    }
    let mut kept = member_ids(&head);
    kept.retain(|&id| planned.plan.last().member(id).is_some());
    let (reachable, unreachable): (Vec<NodeId>, Vec<NodeId>) =
        kept.into_iter().partition(|id| votes.voting.contains(id) || votes.abstaining.contains(id));
    if unreachable.len() > reachable.len() {
        return Err(format!(
            "the plan keeps members that are unreachable ({}): replace each, or stage its leave with --lost first, or they would continue with the old lineage",
            names(node, unreachable)
        ));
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
pub(crate) async fn abort(node: &Membership) -> Result<(), String> {
    let _guard = CommitGuard::take(node)?;
    stage::may_change(node)?;
    let layout = {
        let chain = node.chain.borrow();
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
pub(crate) async fn declare_lost(node: &Membership, lost: NodeId) -> Result<(), String> {
    let _guard = CommitGuard::take(node)?;
    let (_, head) = stage::head(node);
    let layout = head.with_lost(BTreeSet::from([lost])).map_err(|error| error.to_string())?;
    settle(node, &layout).await.map(|_| ())
}

/// Commits a layout whose only change is to have other strict buckets. `change` gets the last committed layout.
pub(super) async fn change_strict_buckets(
    node: &Membership,
    quorum: Quorum,
    change: impl AsyncFnOnce(&Layout) -> Result<StrictBuckets, String>,
) -> Result<(), String> {
    let _guard = CommitGuard::take(node)?;
    stage::may_change(node)?;
    let (decree, head) = stage::head(node);
    let layout = head.next_with_strict_buckets(change(&head).await?).map_err(|error| error.to_string())?;
    if quorum == Quorum::Voting || votes::survey(node).await.has_majority() {
        return settle(node, &layout).await.map(drop);
    }
    let members = member_ids(&head);
    if members.iter().filter(|&&member| node.reaches(member)).count() < majority(members.len()) {
        return Err("most members of the cluster are down: start them, or first remove them with `gramme cluster force-commit`".to_owned());
    }
    let decree = Decree { lineage: decree.lineage + 1, version: layout.version() };
    publish(node, &Link { decree, layout, cause: Cause::Forced { by: node.id() } }).await
}

/// Proposes a layout without changes. Returns whether the decree was still open when this began, and is settled now.
pub(super) async fn settle_open_decree(node: &Membership) -> bool {
    let Ok(_guard) = CommitGuard::take(node) else { return false };
    let Ok(layout) = stage::head(node).1.with_lost(BTreeSet::new()) else { return false };
    let Ok(mut proposer) = proposer_of(node, &layout) else { return false };
    // It does not matter whose layout is chosen.
    let _ = run_proposer(node, &mut proposer, &layout).await;
    proposer.found_open() && stage::head(node).0 >= proposer.decree()
}

/// Which majority of the members a commit needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quorum {
    Voting,
    /// It is enough that they are up. If too many have lost their votes with their disks, the commit starts a new lineage.
    Reachable,
}

/// Held while a commit runs at this node, so that no other commit can start.
struct CommitGuard(Membership);

impl CommitGuard {
    fn take(node: &Membership) -> Result<CommitGuard, String> {
        if node.ring_change.committing.replace(true) {
            return Err("this node is already committing a plan: wait for the result".to_string());
        }
        Ok(CommitGuard(node.clone()))
    }
}

impl Drop for CommitGuard {
    fn drop(&mut self) {
        self.0.ring_change.committing.set(false);
    }
}

fn checked_plan(node: &Membership, hash: LayoutHash) -> Result<crate::request::Planned, String> {
    if let Some(decree) = committed_as(node, hash) {
        return Err(format!("that plan was already committed, as {decree}: see `gramme cluster history`"));
    }
    let planned = stage::planned(node)?;
    if planned.plan.hash() != hash {
        return Err(
            "the staged changes or the current layout have changed since that plan: nothing was committed; check again with `gramme cluster plan`".to_string(),
        );
    }
    let chain = node.chain.borrow();
    let waiting = chain.line().filter(|(decree, _)| *decree > node.live().newest_decree()).count();
    if waiting + planned.plan.chain().len() > WAITING_MAX {
        return Err(format!(
            "{waiting} layouts are already committed and waiting to be applied, and the limit is {WAITING_MAX}: wait, or cancel them with `gramme cluster abort`"
        ));
    }
    Ok(planned)
}

fn committed_as(node: &Membership, hash: LayoutHash) -> Option<Decree> {
    let chain = node.chain.borrow();
    chain.line().find(|(_, layout)| layout.hash() == hash).map(|(decree, _)| decree)
}

/// Proposes `layout` as the next one, and stores the layout that the members have chosen. Fails if they have chosen
/// another.
async fn settle(node: &Membership, layout: &Layout) -> Result<Decree, String> {
    run_proposer(node, &mut proposer_of(node, layout)?, layout).await
}

fn proposer_of(node: &Membership, layout: &Layout) -> Result<Proposer, String> {
    let settled = node.chain.borrow().settled();
    if settled.hash != layout.parent() {
        return Err("another layout was committed meanwhile: this one was not; check again with `gramme cluster plan`".to_string());
    }
    let own = Proposal { hash: layout.hash(), bytes: layout.encode().into() };
    Proposer::new(settled, &member_ids(&stage::head(node).1), own, node.id(), node.env.random())
        .ok_or_else(|| "layout numbers are exhausted".to_string())
}

async fn run_proposer(node: &Membership, proposer: &mut Proposer, layout: &Layout) -> Result<Decree, String> {
    let (decree, members) = (proposer.decree(), stage::head(node).1.members().len());
    let mut abstaining = BTreeSet::new();
    match propose(node, proposer, &mut abstaining).await {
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
            let (verb, cause) = match abstaining.len() {
                0 => ("responded", String::new()),
                _ => ("voted", format!("; {} cannot vote yet, see `gramme status`", names(node, abstaining))),
            };
            Err(format!(
                "only {answered} of {members} members have {verb}, and a ring change needs {needed}: {consequence}{cause}; reads and writes do not depend on it"
            ))
        }
    }
}

fn names(node: &Membership, members: impl IntoIterator<Item = NodeId>) -> String {
    let mut names: Vec<String> = members.into_iter().map(|id| node.name_of(id)).collect();
    names.sort();
    names.join(", ")
}

/// Runs one proposal to its outcome. `abstaining` gets the members whose last answer was that they cannot vote.
async fn propose(node: &Membership, proposer: &mut Proposer, abstaining: &mut BTreeSet<NodeId>) -> Outcome {
    node.ring_change.must_restart_round.set(false);
    let env = node.env.clone();
    let end = env.now() + Duration::from_millis(COMMIT_MS);
    while env.now() < end {
        let (to, request) = proposer.requests();
        let until = (env.now() + Duration::from_millis(COMMIT_RETRY_MS)).min(end);
        let mut gather = node.routes.open(Message::NO_PARTITION, until);
        ask(node, &gather, &to, &request);
        if let Some(outcome) = collect_replies(node, proposer, abstaining, &mut gather, until).await {
            return outcome;
        }
    }
    proposer.give_up()
}

fn ask(node: &Membership, gather: &PendingReplies, to: &[NodeId], request: &Request) {
    for &member in to {
        if member == node.id() {
            let (own, request) = (gather.ask_here(member), request.clone());
            node.spawn("own vote", async move |node| own(votes::vote(&node, &request).await));
        } else {
            gather.ask(member, PeerRequest::Paxos(Box::new(request.clone())));
        }
    }
}

/// Collects the members' replies to one request. Returns `None` if the proposer must send its next request.
async fn collect_replies(
    node: &Membership,
    proposer: &mut Proposer,
    abstaining: &mut BTreeSet<NodeId>,
    gather: &mut PendingReplies,
    until: Mono,
) -> Option<Outcome> {
    let (env, mut is_outbid) = (node.env.clone(), false);
    loop {
        let (from, reply) = match gather.next(until).await {
            Heard::Outcome(from, PeerOutcome::Replied(PeerReply::Paxos(reply))) => (from, *reply),
            Heard::Outcome(from, outcome) => {
                abstaining.extend(votes::is_abstention(&outcome).then_some(from));
                continue;
            }
            // The members that could still make a majority for this ballot are down, or abstain.
            Heard::Timeout | Heard::Exhausted if is_outbid => return back_off(node, proposer).await,
            Heard::Timeout => return None,
            Heard::Exhausted => {
                // Pauses before retrying the unreachable members.
                env.sleep_until(until.min(env.now() + ASK_PAUSE)).await;
                return None;
            }
        };
        abstaining.remove(&from);
        is_outbid |= matches!(reply.vote, Vote::Outbid(_));
        if node.ring_change.must_restart_round.take() {
            return (!proposer.retry()).then(|| proposer.give_up());
        }
        match proposer.handle_reply(from, reply) {
            Step::Wait => {}
            Step::Send => return None,
            Step::BackOff => return back_off(node, proposer).await,
            Step::SendLayouts(member, settled) => send_missing_layouts(node, member, settled),
            Step::End(outcome) => return Some(outcome),
        }
    }
}

/// Waits for a random time, and begins a round with a higher ballot. Returns an outcome if there is none.
async fn back_off(node: &Membership, proposer: &mut Proposer) -> Option<Outcome> {
    let env = &node.env;
    let pause = BACKOFF_MS + env.random() % (4 * BACKOFF_MS);
    env.sleep_until(env.now() + Duration::from_millis(pause)).await;
    (!proposer.retry()).then(|| proposer.give_up())
}

/// Sends a member the layouts that it has not learned. The next request goes to that member too.
fn send_missing_layouts(node: &Membership, member: NodeId, settled: Settled) {
    let known = node.cluster.known();
    let lacks =
        |(name, _): &(&Name, &Entry)| matches!(name, Name::Layout(decree, _) if *decree > settled.decree);
    let send = known.entries().filter(lacks).map(|(name, entry)| (name.clone(), entry.clone())).collect();
    let body = PeerRequest::Reconcile(Reconcile::Entries(Difference { send, want: Vec::new() }));
    crate::ring::bucket_gossip::send_gossip(node, member, body);
}

/// Stores a link durably at this node, and gossips it.
async fn publish(node: &Membership, link: &Link) -> Result<(), String> {
    let (name, entry) = link.entry();
    let _queued = node.cluster.enqueue(name, entry);
    let change = &node.ring_change;
    change.published.set(link.decree);
    let is_known = || {
        let chain = node.chain.borrow();
        chain.layout(link.decree).is_some_and(|layout| layout.hash() == link.layout.hash()).then_some(())
    };
    let until = node.env.now() + Duration::from_millis(STAGE_MS);
    node.wait_until(until, &change.news, is_known).await.ok_or_else(|| {
        format!(
            "{} is committed, but could not be made durable here in time: check this node's disk, and run `gramme cluster history` on another node",
            link.decree
        )
    })
}

const ASK_PAUSE: Duration = Duration::from_millis(100);
const BACKOFF_MS: u64 = 40;
/// The maximum number of committed layouts to which this node has not yet begun to move.
const WAITING_MAX: usize = 64;
