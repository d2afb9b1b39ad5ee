//! Assesses the cluster's health: a one-line verdict, a state per node, and a list of problems with remedies. The inputs are each member's
//! own status (its `/v1/cluster/status`), and the queried node's view of that member.
//!
//! Invariant: only this module assesses health; `gramme status` and the dashboard just display the result. It sends no requests and reads
//! no clock.

mod backups;
mod catch_up;
mod change;
mod failures;
mod links;
mod margin;
mod memory;
mod outages;
mod overload;
mod problems;
mod quotas;
mod refusal;
mod regions;
mod revoked;
mod secret;
pub(crate) mod strict;
mod verdict;
mod votes;
mod weakness;

pub(crate) use margin::{Layouts, Requirements};
pub(crate) use refusal::Refusal;

use failures::Failures;
use gramme_api::overview::{Change, Level, NodeOverview, Overview, State, Verdict};
use gramme_api::status::{self, Health, Standing, Status, Trust};
use links::BrokenLinks;
use problems::Cluster;
use std::time::Duration;

/// A member's status, or the reason why it could not be fetched.
pub(crate) type StatusResult = Result<Status, String>;

/// A member, as the queried node describes it and as it reports itself.
struct Member<'a> {
    name: &'a str,
    described: &'a status::Member,
    status: &'a StatusResult,
    state: State,
}

fn state(described: &status::Member, result: &StatusResult) -> State {
    let status = match result {
        Ok(status) => status,
        // Peers may still reach a node whose HTTP door does not answer.
        Err(_) if described.health != Health::Down => return State::NoAnswer,
        Err(error) if refusal::problem(error).is_some() => return State::CutOff,
        Err(_) => return State::Down,
    };
    if status.store.broken.is_some() {
        State::Broken
    } else if status.store.full || memory::is_full(status) {
        State::Full
    } else if status.node.draining {
        State::Stopping
    } else if described.health == Health::Down {
        State::CutOff
    } else if status.node.standing == Standing::Unproven && !is_filling(status) {
        State::Unproven
    } else if catch_up::is_catching_up(status) {
        State::CatchingUp
    } else if described.degraded {
        State::Slow
    } else if described.health == Health::Suspect {
        State::Suspect
    } else if status.node.disk_stalls {
        State::DiskStalls
    } else if is_filling(status) {
        State::Filling
    } else {
        State::Up
    }
}

/// Returns whether the only data that a node lacks is the partitions that it is receiving in a ring change. Until those are complete, their
/// reads go to other nodes. A node that has lost its disk also fills the partitions that it has got since the first layout, but reads need
/// those now.
fn is_filling(status: &Status) -> bool {
    let is_trusted = !matches!(status.node.trust, Trust::Proving | Trust::Lost);
    status.node.filling > 0 && status.refilling.is_empty() && is_trusted
}

/// Builds the response of `/v1/cluster/overview`. `local` is the status of the queried node. `statuses` has the status of each member, in
/// the order of `local.members`. `requirements` is `None` if they could not be determined, and `timeout` is that of requests.
pub(crate) fn overview(
    local: Status,
    statuses: &[StatusResult],
    mut change: Change,
    layouts: Layouts<'_>,
    requirements: Option<Requirements>,
    timeout: Duration,
) -> Overview {
    if let Some(state) = &change.state {
        change.problems = change::problems(state, &local.members);
        change.blocked_by = change::blocked_by(state, &local.members);
    }
    let layout = change.state.as_ref().map(|state| &state.layout);
    let leaving = layout.iter().flat_map(|layout| &layout.leaving).map(|node| &*node.name).collect();
    let members = members(&local, statuses);
    let mut outages = outages::find(&members, &leaving);
    let slow = members.iter().filter(|member| member.state == State::Slow).count();
    let cluster = Cluster {
        nodes: members.len() as u64,
        copies: local.layout.n,
        is_slow: 2 * slow > members.len(),
        members: &members.iter().map(|member| member.name).collect(),
        leaving: &leaving,
        in_outage: &outages.iter().flat_map(|outage| &outage.nodes).map(String::as_str).collect(),
    };
    let slots = local.layout.n * local.layout.partitions;
    let mut nodes: Vec<NodeOverview> =
        members.iter().map(|member| node_overview(member, &cluster, slots)).collect();
    let mut failures = Failures::find(&members);
    let verdict = match layout.filter(|layout| layout.is_gone) {
        Some(layout) => {
            // Drop all problems: no member talks to a removed node, so its view of the others is meaningless.
            nodes.iter_mut().for_each(|node| node.problems.clear());
            outages.clear();
            failures = None;
            removed(&layout.name)
        }
        None => {
            let (links, summary) = (BrokenLinks::find(&members), verdict::summary(&members, &outages));
            for (node, member) in nodes.iter_mut().zip(&members) {
                node.problems.extend(links.problem(member.name));
                node.problems
                    .extend(member.status.as_ref().ok().and_then(|status| secret::problem(status, &local)));
                node.problems.extend(revoked::problem(member, &members));
            }
            let facts = verdict::Facts {
                layouts,
                members: &members,
                requirements: requirements.as_ref(),
                change: &change,
                timeout,
                is_disturbed: !links.is_empty() || failures.is_some(),
            };
            let verdict = links.lower(verdict::verdict(&facts, &summary), &summary);
            match &failures {
                Some(failures) => failures.lower(verdict, &summary),
                None => verdict,
            }
        }
    };
    let failures = failures.as_ref().map(Failures::problem);
    let regions = regions::overview(&local, &members);
    let strict = requirements
        .into_iter()
        .flat_map(|all| all.strict)
        .map(|assessed| strict::with_hidden_values(assessed.bucket, &members))
        .collect();
    let mut overview =
        Overview { verdict, problems: Vec::new(), nodes, outages, failures, change, regions, strict, local };
    backups::add(&mut overview);
    votes::add(&mut overview);
    quotas::add(&mut overview);
    Overview { problems: overview.list_problems(), ..overview }
}

fn members<'a>(local: &'a Status, statuses: &'a [StatusResult]) -> Vec<Member<'a>> {
    let member = |(described, status): (&'a status::Member, &'a StatusResult)| Member {
        name: &described.name,
        described,
        status,
        state: state(described, status),
    };
    let mut members: Vec<Member<'a>> = local.members.iter().zip(statuses).map(member).collect();
    members.sort_by_key(|member| member.name);
    members
}

fn node_overview(member: &Member<'_>, cluster: &Cluster<'_>, slots: u64) -> NodeOverview {
    NodeOverview {
        name: member.name.to_owned(),
        state: member.state.clone(),
        colour: member.state.colour(),
        share: member.described.slots as f64 / slots as f64,
        carries_per_s: None,
        problems: problems::find(member, cluster),
        in_outage: cluster.in_outage.contains(member.name),
        error: member.status.as_ref().err().cloned(),
        described: member.described.clone(),
        status: member.status.as_ref().ok().cloned(),
    }
}

/// Returns the verdict for a queried node that was removed, and therefore knows nothing about the cluster.
fn removed(name: &str) -> Verdict {
    let sentence = format!(
        "{name} was removed from this cluster and no longer sees it: query a member instead; to rejoin, it needs an empty directory and a new node.id"
    );
    Verdict { level: Level::Critical, sentence, may_fail: 0 }
}

/// Parses a test's JSON, in which missing fields get their defaults.
#[cfg(test)]
fn fixture<T: serde::de::DeserializeOwned>(json: serde_json::Value) -> T {
    T::deserialize(&json).unwrap()
}

#[cfg(test)]
mod tests;
