//! Assesses the links with other regions, from the views of all nodes. Each region serves its clients alone, so these problems never lower
//! the verdict.

use super::Member;
use super::problems::problem;
use gramme_api::overview::Problem;
use gramme_api::regions::{Link, Region, RegionOverview, State};
use gramme_api::status::Status;
use gramme_core::limits::REGION_SILENCE_MS;
use gramme_text::figures::{counted, span};

/// A node's name, and its view of a region.
type View<'a> = (&'a str, &'a Region);

/// Returns the regions that the queried node knows.
pub(super) fn overview(local: &Status, members: &[Member<'_>]) -> Vec<RegionOverview> {
    let assess_region = |own: &Region| {
        let views = members.iter().filter_map(|member| {
            let regions = &member.status.as_ref().ok()?.regions;
            Some((member.name, regions.iter().find(|region| region.id == own.id)?))
        });
        assess(own, &views.collect::<Vec<_>>(), &local.regions)
    };
    local.regions.iter().map(assess_region).collect()
}

/// `own` is the queried node's view of the region, and `known` its view of all regions.
fn assess(own: &Region, views: &[View<'_>], known: &[Region]) -> RegionOverview {
    let region = combine(own, views);
    let state = state(&region);
    let mut problems: Vec<Problem> = state_problem(&region, &state, known).into_iter().collect();
    if region.link == Link::Linked && region.reachable {
        problems.extend(nodes_without_contact(views));
        problems.extend(lag(&region).filter(|_| state == State::Up));
        problems.extend(clocks(&region));
        problems.extend(region.waits_for.as_deref().map(waits_for));
        let is_reported = |third: &String| known.iter().any(|region| region.name == *third);
        problems.extend(
            region.third_regions.iter().filter(|third| !is_reported(third)).map(|third| third_region(third)),
        );
    }
    RegionOverview { region, colour: state.colour(), state, problems }
}

/// Adds up the counts. The rest comes from the node with the shortest round trip, whose clock reading is also the most precise.
fn combine(own: &Region, views: &[View<'_>]) -> Region {
    let all = || views.iter().map(|(_, view)| *view);
    let nearest = all().filter(|view| view.reachable).min_by_key(|view| view.round_trip_us).unwrap_or(own);
    let sum = |count: fn(&Region) -> u64| all().map(count).sum();
    // The median ignores a node that has just restarted, and one that lost its connection long before the others.
    let mut durations: Vec<u64> =
        all().filter(|view| view.reachable == nearest.reachable).map(|view| view.unchanged_ms).collect();
    durations.sort_unstable();
    Region {
        link: own.link.clone(),
        unchanged_ms: durations.get(durations.len() / 2).copied().unwrap_or(own.unchanged_ms),
        lag_ms: all().map(|view| view.lag_ms).max().unwrap_or(0),
        outgoing_writes: sum(|view| view.outgoing_writes),
        incoming_writes: sum(|view| view.incoming_writes),
        waiting_tombstones: sum(|view| view.waiting_tombstones),
        filling_partitions: sum(|view| view.filling_partitions),
        waits_for: all().find_map(|view| view.waits_for.clone()),
        sent_bytes: sum(|view| view.sent_bytes),
        ..nearest.clone()
    }
}

fn state(region: &Region) -> State {
    match region.link {
        Link::Asking => State::Asking,
        Link::Parked => State::Parked,
        _ if region.refusal.is_some() => State::Refusing,
        _ if !region.reachable && region.unchanged_ms < REGION_SILENCE_MS => State::Connecting,
        _ if !region.reachable => State::Unreachable,
        _ if !region.has_linked => State::NotLinked,
        _ if region.filling_partitions > 0 => State::Filling,
        _ if region.outgoing_writes > 0 || region.incoming_writes > 0 => State::CatchingUp,
        _ => State::Up,
    }
}

fn state_problem(region: &Region, state: &State, known: &[Region]) -> Option<Problem> {
    let (name, parked) = (&region.name, known.iter().find(|other| other.link == Link::Parked));
    Some(match state {
        State::Up | State::Connecting | State::Unknown(_) => return None,
        State::Asking => problem("it asks to be linked", format!("gramme cluster region add {name}")),
        State::Parked if region.reachable => problem(
            "it is parked, so no writes are exchanged, but it answers",
            format!("link it again with gramme cluster region return {name}"),
        ),
        State::Parked => problem(
            "it is parked, so no writes are exchanged",
            format!(
                "once it is back, gramme cluster region return {name}; if it is gone for good, gramme cluster region remove {name} --lost"
            ),
        ),
        State::Refusing => problem(
            format!("it refuses this region, because {}", region.refusal.as_ref()?),
            "no writes are exchanged until that is resolved",
        ),
        State::Unreachable => unreachable(region),
        State::NotLinked => problem(
            format!("it has not linked this region yet, or has parked it{}", backlog(region)),
            format!(
                "gramme status in region {name} shows the command that links it; if this region is new, send it no clients yet"
            ),
        ),
        State::Filling => problem(
            format!(
                "this region is still comparing and fetching its data, in {}",
                counted(region.filling_partitions, "partition", "partitions")
            ),
            "wait; if this region is new, send it no clients yet",
        ),
        State::CatchingUp if region.outgoing_writes == 0 => return None,
        State::CatchingUp => problem(
            format!(
                "it is still fetching {} from this region",
                counted(region.outgoing_writes, "write", "writes")
            ),
            match parked {
                Some(parked) => format!(
                    "gramme status there shows whether it waits for the parked region {}",
                    parked.name
                ),
                None => "wait; if it is new, send no clients there yet".to_string(),
            },
        ),
    })
}

fn unreachable(region: &Region) -> Problem {
    let (name, since) = (&region.name, span(region.unchanged_ms / 1000));
    let error = region.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
    let filling =
        if region.filling_partitions > 0 { "; this region has not fetched all its data yet" } else { "" };
    problem(
        format!("it has been unreachable for {since}{error}{}{filling}", backlog(region)),
        format!(
            "check its nodes and the network; it catches up by itself once it is back. If it will be away for days, gramme cluster region park {name}"
        ),
    )
}

/// Returns a clause about what waits for the region, or nothing.
fn backlog(region: &Region) -> String {
    let writes = counted(region.outgoing_writes, "write", "writes");
    let tombstones = counted(region.waiting_tombstones, "tombstone", "tombstones");
    match (region.outgoing_writes, region.waiting_tombstones) {
        (0, 0) => String::new(),
        (1, 0) => format!("; {writes} waits for it"),
        (0, 1) => format!("; {tombstones} waits for it"),
        (_, 0) => format!("; {writes} wait for it"),
        (0, _) => format!("; {tombstones} wait for it"),
        _ => format!("; {writes} and {tombstones} wait for it"),
    }
}

/// Finds nodes that cannot reach a region although others have done so for a while.
fn nodes_without_contact(views: &[View<'_>]) -> Option<Problem> {
    let settled = |reachable| {
        views.iter().filter(move |(_, view)| view.reachable == reachable && view.unchanged_ms > CONTACT_MS)
    };
    settled(true).next()?;
    let mut cut_off = settled(false);
    let (name, view) = cut_off.next()?;
    let others = match cut_off.count() as u64 {
        0 => String::new(),
        count => format!(" and {}", counted(count, "other node", "other nodes")),
    };
    let error = view.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
    Some(problem(
        format!("{name}{others} cannot reach it{error}"),
        "let every node reach the peer ports of all nodes there",
    ))
}

fn lag(region: &Region) -> Option<Problem> {
    (region.lag_ms > LAG_MS).then(|| {
        problem(
            format!("some writes have waited {} for its confirmation", span(region.lag_ms / 1000)),
            "check the bandwidth of the link, and gramme status there",
        )
    })
}

fn clocks(region: &Region) -> Option<Problem> {
    let ahead_ms = region.clock_ahead_ms?;
    // A reading can be off by up to half of the round trip.
    let certain_ms = ahead_ms.unsigned_abs().saturating_sub(region.round_trip_us? / 2000);
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    (certain_ms > CLOCKS_MS).then(|| {
        problem(
            format!(
                "its clocks are about {} ms {direction} this region's, so an earlier write can win over a later one in lww buckets",
                ahead_ms.unsigned_abs()
            ),
            "run a time service (chrony, ntpd) in both regions",
        )
    })
}

fn waits_for(third: &str) -> Problem {
    problem(
        format!("tombstones stay, because it has forgotten deletes that region {third} may have missed"),
        format!("link {third} here and start all its nodes, or remove it"),
    )
}

fn third_region(name: &str) -> Problem {
    problem(
        format!("it has linked region {name}, and this region has not"),
        format!("each region must be linked with every other: gramme cluster region add {name}"),
    )
}

/// How long the nodes' views of a region may differ before that is a problem.
const CONTACT_MS: u64 = 15_000;
const LAG_MS: u64 = 30_000;
/// How far the clocks of two regions may be apart.
const CLOCKS_MS: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::health::fixture;
    use serde_json::{Value as Json, json};

    /// Assesses a region from one view for each node. Each is given as its difference from a healthy link.
    fn assessed(differences: &[Json]) -> RegionOverview {
        let view = |difference: &Json| {
            let mut view = json!({
                "name": "eu", "link": "linked", "reachable": true, "has_linked": true, "unchanged_ms": 7_200_000,
                "round_trip_us": 100_000, "clock_ahead_ms": 0,
            });
            view.as_object_mut().unwrap().extend(difference.as_object().unwrap().clone());
            fixture(view)
        };
        let regions: Vec<Region> = differences.iter().map(view).collect();
        let views: Vec<View<'_>> = ["n1", "n2", "n3"].into_iter().zip(&regions).collect();
        assess(&regions[0], &views, &regions[..1])
    }

    #[test]
    fn each_state_of_a_link_says_what_to_do() {
        for (difference, state, words) in [
            (
                json!({ "link": "asking", "reachable": false }),
                State::Asking,
                "it asks to be linked: gramme cluster region add eu",
            ),
            (
                json!({ "link": "parked" }),
                State::Parked,
                "it answers: link it again with gramme cluster region return eu",
            ),
            (json!({ "link": "parked", "reachable": false }), State::Parked, "region remove eu --lost"),
            (
                json!({ "refusal": "it has removed this region" }),
                State::Refusing,
                "because it has removed this region",
            ),
            (json!({ "has_linked": false }), State::NotLinked, "it has not linked this region yet"),
            (
                json!({ "filling_partitions": 9 }),
                State::Filling,
                "in 9 partitions: wait; if this region is new",
            ),
            (
                json!({ "outgoing_writes": 5 }),
                State::CatchingUp,
                "5 writes from this region: wait; if it is new",
            ),
            (json!({ "waits_for": "ap" }), State::Up, "region ap may have missed: link ap here"),
            (json!({ "lag_ms": 61_000 }), State::Up, "some writes have waited 1 min"),
            (json!({ "clock_ahead_ms": -151 }), State::Up, "about 151 ms behind"),
            (json!({ "third_regions": ["ap"] }), State::Up, "gramme cluster region add ap"),
        ] {
            let region = assessed(&[difference]);
            assert_eq!((&region.state, region.problems.len()), (&state, 1), "{region:?}");
            assert!(region.problems[0].to_string().contains(words), "{region:?}");
        }
    }

    #[test]
    fn a_healthy_link_and_a_node_that_has_just_started_are_no_problem() {
        let starting = json!({ "reachable": false, "unchanged_ms": 900 });
        for views in
            [vec![json!({ "clock_ahead_ms": 140 })], vec![starting.clone()], vec![starting, json!({})]]
        {
            assert_eq!(assessed(&views).problems, []);
        }
    }

    #[test]
    fn an_unreachable_region_is_told_with_the_backlog_of_all_nodes() {
        let view = |unchanged_ms: u64| {
            json!({
                "reachable": false, "unchanged_ms": unchanged_ms, "outgoing_writes": 400, "waiting_tombstones": 1,
                "errors": ["10.1.0.1:7402: timed out"],
            })
        };
        let region = assessed(&[view(500), view(7_200_000), view(7_200_000)]);
        let expected = "it has been unreachable for 2 h (10.1.0.1:7402: timed out); 1,200 writes and 3 tombstones wait for it";
        assert_eq!((region.state, &*region.problems[0].what), (State::Unreachable, expected));
    }

    #[test]
    fn a_node_that_alone_cannot_reach_a_region_is_named() {
        let region = assessed(&[json!({ "reachable": false }), json!({}), json!({})]);
        assert_eq!((region.state, &*region.problems[0].what), (State::Up, "n1 cannot reach it"));
    }
}
