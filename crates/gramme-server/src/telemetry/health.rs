//! Assesses the cluster's health: a one-line verdict, a state per node, and a list of problems with remedies. The inputs are each member's
//! own status (its `/v1/cluster/status`), and the queried node's view of that member.
//!
//! Invariant: only this module assesses health; `gramme status` and the dashboard just display the result. It sends no requests and reads
//! no clock.

mod change;
mod memory;
mod outages;
mod problems;
mod verdict;

pub(crate) use verdict::Layouts;

use outages::Outage;
use problems::{Cluster, Problem};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// A member's status, or the reason why it could not be fetched.
pub(crate) type StatusResult = Result<Json, String>;

/// A member, as the queried node describes it and as it reports itself.
struct Member<'a> {
    name: &'a str,
    described: &'a Json,
    status: &'a StatusResult,
    state: State,
}

impl<'a> Member<'a> {
    fn zone(&self) -> &'a str {
        self.described["zone"].as_str().unwrap_or_default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Up,
    /// The member is receiving partitions in a ring change, and does not serve reads for them yet.
    Filling,
    Suspect,
    Slow,
    DiskStalls,
    Full,
    Unproven,
    Stopping,
    NoAnswer,
    CutOff,
    Broken,
    Down,
}

impl State {
    fn from_status(described: &Json, result: &StatusResult) -> State {
        let Ok(status) = result else {
            // Peers may still reach a node whose HTTP door does not answer.
            return if described["health"] == "down" { State::Down } else { State::NoAnswer };
        };
        if status["store"]["broken"].is_string() {
            State::Broken
        } else if status["store"]["full"] == true || memory::is_full(status) {
            State::Full
        } else if status["node"]["draining"] == true {
            State::Stopping
        } else if described["health"] == "down" {
            State::CutOff
        } else if status["node"]["standing"] == "unproven" && !is_filling(status) {
            State::Unproven
        } else if described["degraded"] == true {
            State::Slow
        } else if described["health"] == "suspect" {
            State::Suspect
        } else if status["node"]["disk_stalls"] == true {
            State::DiskStalls
        } else if is_filling(status) {
            State::Filling
        } else {
            State::Up
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            State::Up => "up",
            State::Filling => "filling",
            State::Suspect => "suspect",
            State::Slow => "slow",
            State::DiskStalls => "disk stalls",
            State::Full => "full",
            State::Unproven => "unproven",
            State::Stopping => "stopping",
            State::NoAnswer => "no answer",
            State::CutOff => "cut off",
            State::Broken => "broken",
            State::Down => "down",
        }
    }

    /// Returns green if the member serves normally, yellow if it serves partly or soon will, and red if it does not serve.
    fn colour(self) -> &'static str {
        match self {
            State::Up | State::Filling => "green",
            State::Down | State::CutOff | State::Broken => "red",
            _ => "yellow",
        }
    }

    /// Returns whether the member counts towards quorums.
    fn serves(self) -> bool {
        matches!(
            self,
            State::Up | State::Filling | State::Slow | State::DiskStalls | State::Suspect | State::Full
        )
    }
}

/// Returns whether a node lacks only the partitions that it is receiving in a ring change. Until they are complete, reads go to other
/// nodes.
fn is_filling(status: &Json) -> bool {
    status["node"]["filling"].as_u64().is_some_and(|partitions| partitions > 0)
        && status["refilling"].as_array().is_some_and(Vec::is_empty)
        && status["node"]["trust"] != "proving"
}

/// Builds the response of `/v1/cluster/overview`. `local` is the status of the queried node. `statuses` has the status of each member, in
/// the order of `local["members"]`. `change` describes the ring change.
pub(crate) fn overview(
    local: Json,
    statuses: &[StatusResult],
    mut change: Json,
    layouts: Layouts<'_>,
) -> Json {
    let described = local["members"].as_array().map_or(&[][..], Vec::as_slice);
    change["problems"] = change::problems(&change, described).iter().map(Problem::json).collect();
    change["held_up_by"] = change::blocked_by(&change, described).into_iter().collect();
    let (verdict, nodes, outages) = {
        let members = members(&local, statuses);
        let leaving = change::names_of(&change["layout"]["leaving"]);
        let mut outages = outages::find(&members, &leaving);
        let in_outage = outages.iter().flat_map(|outage| outage.nodes.iter().copied()).collect();
        let mut nodes: Vec<Json> =
            members.iter().map(|member| node_json(&local, &members, member, &leaving, &in_outage)).collect();
        let removed = removed(&change["layout"]);
        if removed.is_some() {
            // Drops all problems: nobody talks to a removed node, so its view of the others is meaningless.
            nodes.iter_mut().for_each(|node| node["problems"] = json!([]));
            outages.clear();
        }
        let verdict = removed.unwrap_or_else(|| verdict::verdict(layouts, &members, &outages));
        (verdict, nodes, outages.iter().map(Outage::json).collect::<Vec<_>>())
    };
    let (level, sentence) = verdict;
    json!({
        "verdict": { "level": level, "sentence": sentence },
        "nodes": nodes,
        "outages": outages,
        "change": change,
        "asked": local,
    })
}

fn members<'a>(local: &'a Json, statuses: &'a [StatusResult]) -> Vec<Member<'a>> {
    let described = local["members"].as_array().into_iter().flatten();
    let mut members: Vec<Member<'a>> = described
        .zip(statuses)
        .map(|(described, status)| Member {
            name: described["name"].as_str().unwrap_or_default(),
            described,
            status,
            state: State::from_status(described, status),
        })
        .collect();
    members.sort_by_key(|member| member.name);
    members
}

fn node_json(
    local: &Json,
    members: &[Member<'_>],
    member: &Member<'_>,
    leaving: &BTreeSet<&str>,
    in_outage: &BTreeSet<&str>,
) -> Json {
    let layout_number = |key: &str| local["layout"][key].as_f64().unwrap_or(1.0);
    let slots = member.described["slots"].as_f64().unwrap_or(0.0);
    let slow = members.iter().filter(|member| member.state == State::Slow).count();
    let cluster = Cluster {
        nodes: members.len() as u64,
        copies: layout_number("n") as u64,
        is_slow: 2 * slow > members.len(),
        leaving,
        in_outage,
    };
    let problems: Vec<Json> = problems::find(member, &cluster).iter().map(Problem::json).collect();
    json!({
        "name": member.name,
        "state": member.state.as_str(),
        "colour": member.state.colour(),
        "share": slots / (layout_number("n") * layout_number("partitions")),
        "problems": problems,
        "in_outage": in_outage.contains(member.name),
        "error": member.status.as_ref().err(),
        "described": member.described,
        "says": member.status.as_ref().ok(),
    })
}

/// Returns the verdict for a queried node that was removed, and therefore knows nothing about the cluster.
fn removed(layout: &Json) -> Option<(&'static str, String)> {
    let name = layout["name"].as_str().filter(|_| layout["is_gone"] == true)?;
    Some((
        "critical",
        format!(
            "{name} was removed from this cluster and sees nothing of it any more: ask a member; to come back it needs an empty directory and a new node.id"
        ),
    ))
}

#[cfg(test)]
mod tests;
