//! Stages the ring changes that administrators request, and computes what committing them would do. A staged change is stored durably and
//! gossiped. If a change is declined, for example because it names an unknown node, nothing is staged and the error says why.

use crate::request::{ChangeRequest, Health, Planned};
use crate::ring::{Membership, cluster_gossip, commit, copies, region_changes, share};
use gramme_core::gossip::{Entry, Name, NodeFact};
use gramme_core::layout::plan::{self, BadPlan, min_zones};
use gramme_core::layout::staged::{CLUSTER, Change, Staged};
use gramme_core::{Layout, Member, NodeId, Stamp};
use gramme_wire::Versions;
use std::sync::Arc;

/// Stages a change. Declaring an already removed node lost is committed immediately instead, since no data moves.
pub(crate) async fn stage(node: &Membership, request: &ChangeRequest) -> Result<(), String> {
    may_change(node)?;
    let (_, head) = head(node);
    if let Some(lost) = removed_and_lost(node, &head, request)? {
        return commit::declare_lost(node, lost).await;
    }
    let (about, change) = change_of(node, &head, request)?;
    let mut all = staged(node, &head);
    let stamp = node.stamp_after(all.latest());
    all.stage(&head, about, change, stamp, node.id()).map_err(|error| error.to_string())?;
    publish(node, &all, stamp).await
}

/// Discards all staged changes.
pub(crate) async fn unstage(node: &Membership) -> Result<(), String> {
    may_change(node)?;
    let (_, head) = head(node);
    let mut all = staged(node, &head);
    let stamp = node.stamp_after(all.latest());
    all.clear(&head, stamp, node.id()).map_err(|error| error.to_string())?;
    publish(node, &all, stamp).await
}

/// Computes what a commit of all staged changes would do.
pub(crate) fn planned(node: &Membership) -> Result<Planned, String> {
    may_change(node)?;
    let (after, head) = head(node);
    let plan = plan::plan(&head, &staged(node, &head)).map_err(|error| match error {
        BadPlan::Nothing => {
            "nothing is staged, and the ring is balanced: stage a change first, such as `gramme cluster join NODE`".to_string()
        }
        error => error.to_string(),
    })?;
    let live_homes_kept = plan.live_homes_kept(|id| is_up(node, id));
    let zones = (min_zones(&head), min_zones(plan.last()));
    let mut bucket_warnings = copies::bucket_warnings(&node.buckets.borrow(), head.n(), plan.last().n());
    let staged = staged(node, &head);
    let is_requested = staged.pending(&head).any(|(_, change, _)| matches!(change, Change::Copies(_)));
    if plan.last().n() < head.n() && !is_requested {
        bucket_warnings.push(format!(
            "too few members are left, so N falls to {}: add nodes soon, and stage `gramme cluster copies {}` with their joins",
            plan.last().n(),
            head.n()
        ));
    }
    let region_effects = region_changes::effects(node, head.regions(), plan.last().regions());
    Ok(Planned { plan, after, live_homes_kept, zones, bucket_warnings, region_effects })
}

/// The last committed layout, on which the next commit builds.
pub(crate) fn head(node: &Membership) -> (gramme_core::paxos::Decree, Arc<Layout>) {
    let chain = node.chain.borrow();
    let (decree, layout) = chain.head();
    (decree, layout.clone())
}

/// All staged changes that this node knows.
pub(crate) fn staged(node: &Membership, head: &Layout) -> Staged {
    let mut all = Staged::new();
    for (name, entry) in node.cluster.known().entries() {
        if matches!(name, Name::Staged(_))
            && let Ok(decoded) = Staged::decode(&entry.bytes)
        {
            all.merge(&decoded);
        }
    }
    all.forget(head);
    all
}

/// Returns an error if this node may not change the ring.
pub(crate) fn may_change(node: &Membership) -> Result<(), String> {
    let chain = node.chain.borrow();
    if let Some(decree) = chain.contradiction() {
        return Err(format!(
            "two layouts are known for {decree}, which must never happen: the ring cannot change until an administrator has investigated, see `gramme cluster history`"
        ));
    }
    let head = chain.head().1;
    if head.removed().contains(&node.id()) || node.cluster.rejected.get() {
        return Err("this node was removed from the cluster: ask a member".to_string());
    }
    if head.member(node.id()).is_none() {
        return Err("this node is not a member yet, it has only asked to join: ask a member".to_string());
    }
    Ok(())
}

/// Durably stores the staged changes that have this stamp, and shares them with the members that can be reached.
async fn publish(node: &Membership, all: &Staged, stamp: Stamp) -> Result<(), String> {
    let fresh = all.singles().filter(|(_, single)| single.single() == Some((stamp, node.id())));
    let entry = |single: Staged| Entry { stamp, tie: node.id().0, bytes: single.encode().into() };
    let entries: Vec<(Name, Entry)> =
        fresh.map(|(key, single)| (Name::Staged(key.into()), entry(single))).collect();
    cluster_gossip::publish(node, entries.clone()).await?;
    // Staging must work without a majority, which is how a forced commit begins. A commit names its plan by hash, so it does not depend on
    // which changes a node has heard of.
    if share::is_majority(node, |member| node.reaches(member)) {
        _ = share::to_members(node, Versions { entries, ..Versions::default() }).await;
    }
    Ok(())
}

/// If the request declares a removed node lost, and other nodes still wait for its handover, returns that node's id.
fn removed_and_lost(
    node: &Membership,
    head: &Layout,
    request: &ChangeRequest,
) -> Result<Option<NodeId>, String> {
    let ChangeRequest::Leave { node: name, lost: true } = request else { return Ok(None) };
    let id = find_node(node, head, name)?;
    if !head.removed().contains(&id) {
        return Ok(None);
    }
    let change = &node.ring_change;
    if change.decommissioned.borrow().contains(&id) || node.chain.borrow().lost_nodes().contains(&id) {
        return Err(format!("{name} was already removed from this cluster, and no node waits for it"));
    }
    if is_up(node, id) {
        return Err(format!(
            "{name} was removed but is still up: it hands over its data automatically, and can be stopped once `gramme status` no longer lists it"
        ));
    }
    Ok(Some(id))
}

fn change_of(node: &Membership, head: &Layout, request: &ChangeRequest) -> Result<(NodeId, Change), String> {
    Ok(match request {
        ChangeRequest::Join { node: name, weight, zone } => {
            let new = newcomer(node, head, name, weight.unwrap_or(1), zone.as_deref())?;
            (new.id, Change::Join(new))
        }
        ChangeRequest::Leave { node: name, lost } => {
            let id = find_member(node, head, name)?;
            if *lost && is_up(node, id) {
                return Err(format!(
                    "{name} is up, so it is not lost: stage its leave without --lost, and it hands over its data"
                ));
            }
            (id, if *lost { Change::Lost } else { Change::Leave })
        }
        ChangeRequest::Replace { old, new, force } => {
            let id = find_member(node, head, old)?;
            let up = is_up(node, id);
            if up && !force {
                return Err(format!(
                    "{old} is up, and a node that is up need not be replaced: stage its leave and a join instead, or add --force to have {new} take its place and {old} hand over its data"
                ));
            }
            let weight = head.member(id).map_or(1, |member| member.weight);
            let zone = head.member(id).map(|member| member.zone.clone());
            let new = newcomer(node, head, new, weight, zone.as_deref())?;
            (id, if up { Change::Replace(new) } else { Change::ReplaceLost(new) })
        }
        ChangeRequest::Weight { node: name, weight } => {
            (find_node(node, head, name)?, Change::Weight(*weight))
        }
        ChangeRequest::Zone { node: name, zone } => {
            (find_node(node, head, name)?, Change::Zone(zone.clone()))
        }
        ChangeRequest::Copies { n } => (CLUSTER, Change::Copies(*n)),
        ChangeRequest::Region { region, change } => region_changes::change_of(node, head, region, *change)?,
    })
}

/// Whether this node considers a member up or suspect, as opposed to down.
fn is_up(node: &Membership, id: NodeId) -> bool {
    node.health(id) != Health::Down
}

/// Returns the node that is to join, with the name and addresses that it has published.
fn newcomer(
    node: &Membership,
    head: &Layout,
    name: &str,
    weight: u32,
    zone: Option<&str>,
) -> Result<Member, String> {
    let id = find_node(node, head, name)?;
    if let Some(member) = head.member(id) {
        return Err(format!("{} is already a member of this cluster", member.name));
    }
    let fact = fact_of(node, id).ok_or_else(|| unknown_node_error(node, head, name))?;
    Ok(Member {
        id,
        name: fact.name,
        address: fact.address,
        http: fact.http,
        zone: zone.map_or(fact.zone, str::to_string),
        weight,
    })
}

fn fact_of(node: &Membership, id: NodeId) -> Option<NodeFact> {
    let known = node.cluster.known();
    known.get(&Name::Node(id)).and_then(|entry| NodeFact::read(entry).ok())
}

fn find_member(node: &Membership, head: &Layout, name: &str) -> Result<NodeId, String> {
    let id = find_node(node, head, name)?;
    match head.member(id) {
        Some(_) => Ok(id),
        None if head.removed().contains(&id) => Err(format!(
            "{name} was already removed from this cluster, and other nodes have taken over its data: `gramme cluster join NODE` adds a node, and `gramme cluster leave {name} --lost` declares {name} permanently lost"
        )),
        None => Err(format!("{name} is not a member of this cluster: it has only asked to join")),
    }
}

/// Finds a node by its id or name: first among the members, then among the other nodes that are known.
fn find_node(node: &Membership, head: &Layout, query: &str) -> Result<NodeId, String> {
    let members = head.members().iter().map(|member| (member.id, member.name.clone()));
    let known = node.nodes_known();
    let others = known.iter().map(|known| (known.node, known.fact.name.clone()));
    let others = others.filter(|(id, _)| head.member(*id).is_none());
    let matches = |(id, name): &(NodeId, String)| name == query || id.to_string() == query;
    let candidates: Vec<(NodeId, String)> = members.filter(matches).collect();
    let candidates = if candidates.is_empty() { others.filter(matches).collect() } else { candidates };
    match candidates[..] {
        [(id, _)] => Ok(id),
        [] => Err(unknown_node_error(node, head, query)),
        _ => {
            let ids: Vec<String> = candidates.iter().map(|(id, _)| id.to_string()).collect();
            Err(format!(
                "{} nodes are called {query}: name one by its id, {}",
                candidates.len(),
                ids.join(" or ")
            ))
        }
    }
}

fn unknown_node_error(node: &Membership, head: &Layout, name: &str) -> String {
    let members: Vec<&str> = head.members().iter().map(|member| member.name.as_str()).collect();
    let joining: Vec<String> =
        super::status::joining(node, head).into_iter().map(|known| known.fact.name).collect();
    let joining = match joining.is_empty() {
        true => "no node is asking to join: start one with `gramme server --join SEED`".to_string(),
        false => format!("asking to join: {}", joining.join(", ")),
    };
    format!("no node is called {name}: members are {}; {joining}", members.join(", "))
}
