mod claims;

use super::*;
use gramme_core::{Layout, NodeId, PartitionId};
use serde_json::{Value as Json, json};

type StatusResult = Result<Json, String>;

fn assess(local: Json, statuses: &[StatusResult], change: Json, layouts: Layouts<'_>) -> Json {
    assess_with(local, statuses, change, layouts, Some(Requirements::default()))
}

fn assess_with(
    local: Json,
    statuses: &[StatusResult],
    change: Json,
    layouts: Layouts<'_>,
    requirements: Option<Requirements>,
) -> Json {
    let statuses: Vec<_> = statuses.iter().map(|status| status.clone().map(fixture)).collect();
    json!(super::overview(
        fixture(local),
        &statuses,
        fixture(change),
        layouts,
        requirements,
        Duration::from_secs(1)
    ))
}

/// Returns a layout of nodes n0, n1 and so on, assigned round-robin to zones z0, z1 and so on.
fn layout(nodes: usize, zones: usize) -> Layout {
    layout_with_n(nodes, zones, 3)
}

fn layout_with_n(nodes: usize, zones: usize, n: usize) -> Layout {
    let member = |at: usize| gramme_core::Member {
        id: id(at),
        name: format!("n{at}"),
        address: format!("p:{at}"),
        http: format!("h:{at}"),
        zone: format!("z{}", at % zones),
        weight: 1,
    };
    Layout::first((0..nodes).map(member).collect(), n, 256).unwrap()
}

fn id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

/// Returns the overview of three nodes with no ring change.
fn overview(local: Json, statuses: &[StatusResult], change: Json) -> Json {
    let layout = layout(3, 3);
    assess(local, statuses, change, Layouts { reads: &layout, newest: &layout })
}

/// Returns the overview during a ring change from `reads` to `newest`, which contains all nodes. Each node that is up reports
/// `read_by_others` as its read layout.
fn overview_without(down: &[usize], reads: &Layout, newest: &Layout, read_by_others: &Layout) -> Json {
    let describe = |(at, member): (usize, &gramme_core::Member)| {
        let health = if down.contains(&at) { "down" } else { "up" };
        json!({ "id": member.id.to_string(), "name": member.name, "zone": member.zone, "health": health })
    };
    let members: Vec<Json> = newest.members().iter().enumerate().map(describe).collect();
    let status = json!({ "layout": { "hash": read_by_others.hash().to_string() } });
    let statuses: Vec<StatusResult> =
        (0..members.len()).map(|at| if down.contains(&at) { silent() } else { Ok(status.clone()) }).collect();
    let local = json!({ "layout": { "n": 3, "partitions": 256 }, "members": members });
    assess(local, &statuses, json!({}), Layouts { reads, newest })
}

fn first_line(overview: &Json) -> String {
    let verdict = &overview["verdict"];
    format!("{} {}", verdict["level"].as_str().unwrap(), verdict["sentence"].as_str().unwrap())
}

fn local_status(health: [&str; 3]) -> Json {
    let member = |at: usize| {
        json!({
            "id": id(at).to_string(), "name": format!("n{at}"), "zone": format!("z{at}"), "slots": 256,
            "http": format!("h:{at}"),
            "self": at == 0, "health": health[at], "p99_us": at * 1500,
        })
    };
    json!({
        "cluster": "c1", "version": "0.1.0", "layout": { "n": 3, "partitions": 256 },
        "members": [member(0), member(1), member(2)],
    })
}

fn status_with(standing: &str) -> StatusResult {
    Ok(json!({
        "node": { "standing": standing, "draining": false, "hints": 0, "in_flight": 2, "uptime_ms": 65_000 },
        "store": { "stored_bytes": 1_536_000, "sync_mean_us": 850, "broken": null },
    }))
}

fn silent() -> StatusResult {
    Err("it does not answer".into())
}

#[test]
fn the_verdict_says_what_may_still_fail() {
    let up = || status_with("continuous");
    for (health, statuses, level, prefix) in [
        (["up"; 3], [up(), up(), up()], "healthy", "3 of 3 nodes up; any 1 may fail without"),
        (
            ["up", "up", "down"],
            [up(), up(), silent()],
            "degraded",
            "2 of 3 nodes up; requests at quorum go on, but no further",
        ),
        (
            ["up"; 3],
            [up(), status_with("unproven"), up()],
            "degraded",
            "3 of 3 nodes up; reads do not count 1 of them yet; requests at quorum go on",
        ),
        (
            ["up", "up", "down"],
            [status_with("unproven"), status_with("unproven"), silent()],
            "critical",
            "2 of 3 nodes up; reads do not count 2 of them yet: too few for a quorum, so reads",
        ),
        (
            ["up", "down", "down"],
            [up(), silent(), silent()],
            "critical",
            "1 of 3 nodes up; too few for a quorum",
        ),
        (["up", "suspect", "up"], [up(), up(), up()], "healthy", "3 of 3"),
    ] {
        let overview = overview(local_status(health), &statuses, json!({}));
        assert_eq!(overview["verdict"]["level"], level);
        let sentence = overview["verdict"]["sentence"].as_str().unwrap();
        assert!(sentence.starts_with(prefix), "{sentence}");
        let nodes = overview["nodes"].as_array().unwrap();
        let is_problem = nodes.iter().any(|node| node["problems"][0].is_object());
        assert_eq!(is_problem, level != "healthy", "{overview:#}");
    }
}

#[test]
fn a_node_that_was_removed_says_so_instead_of_judging_the_others() {
    let statuses = [status_with("continuous"), status_with("continuous"), silent()];
    let change = json!({ "layout": { "name": "n0", "is_gone": true } });
    let overview = overview(local_status(["up", "down", "down"]), &statuses, change);
    let sentence = overview["verdict"]["sentence"].as_str().unwrap();
    assert!(sentence.starts_with("n0 was removed from this cluster"), "{sentence}");
    let nodes = overview["nodes"].as_array().unwrap();
    assert!(nodes.iter().all(|node| node["problems"] == json!([])), "{overview:#}");
}

#[test]
fn most_nodes_cannot_be_slower_than_their_neighbours() {
    let up = || status_with("continuous");
    let first_problem = |slow: usize| {
        let mut local = local_status(["up"; 3]);
        (0..slow).for_each(|at| local["members"][at]["degraded"] = true.into());
        let overview = overview(local, &[up(), up(), up()], json!({}));
        overview["nodes"][0]["problems"][0]["what"].as_str().unwrap().to_owned()
    };
    assert!(first_problem(1).contains("slower than its neighbours"), "{}", first_problem(1));
    assert!(first_problem(2).contains("slower than usual, as most nodes do"), "{}", first_problem(2));
}

#[test]
fn a_node_that_refuses_the_proof_is_not_taken_for_down() {
    for (health, refusal, state, remedy) in [
        ("down", Refusal::Secret, "cut off", "latest cluster file"),
        ("down", Refusal::Clock, "cut off", "time service"),
        ("up", Refusal::Clock, "no answer", "time service"),
        ("down", Refusal::OtherNode, "down", "start it again"),
    ] {
        let statuses = [status_with("continuous"), status_with("continuous"), Err(refusal.reason().into())];
        let overview = overview(local_status(["up", "up", health]), &statuses, json!({}));
        let node = &overview["nodes"][2];
        assert_eq!(node["state"], state);
        assert!(node["problems"][0]["remedy"].as_str().unwrap().contains(remedy), "{node}");
    }
}

#[test]
fn every_node_has_a_state_a_colour_and_its_share() {
    let overview = overview(
        local_status(["up", "down", "up"]),
        &[status_with("continuous"), status_with("continuous"), Err("it answers with status 401".into())],
        json!({}),
    );
    let nodes = overview["nodes"].as_array().unwrap();
    let column = |key: &str| nodes.iter().map(|node| node[key].as_str()).collect::<Vec<_>>();
    assert_eq!(column("state"), [Some("up"), Some("cut off"), Some("no answer")]);
    assert_eq!(column("colour"), [Some("green"), Some("red"), Some("yellow")]);
    assert_eq!(column("error"), [None, None, Some("it answers with status 401")]);
    assert!(nodes.iter().all(|node| (node["share"].as_f64().unwrap() - 1.0 / 3.0).abs() < 1e-9));
    let silent_problem = nodes[2]["problems"][0]["what"].as_str().unwrap();
    assert!(silent_problem.contains("h:2") && silent_problem.contains("status 401"), "{silent_problem}");
}

#[test]
fn a_node_that_fills_for_a_new_layout_serves_as_it_should() {
    let with = |filling: u64, refilling: Json, trust: &str| {
        let status = Ok(fixture(json!({
            "node": { "standing": "unproven", "filling": filling, "trust": trust }, "refilling": refilling,
        })));
        state(&fixture(json!({ "health": "up" })), &status).to_string()
    };
    assert_eq!(with(3, json!([]), "continuous"), "filling");
    assert_eq!(with(0, json!([]), "continuous"), "unproven", "it has just started");
    assert_eq!(with(3, json!([{ "partition": 1 }]), "continuous"), "unproven", "it lost something besides");
    assert_eq!(with(3, json!([]), "proving"), "unproven", "it knows nobody yet");
    assert_eq!(with(3, json!([]), "lost"), "unproven", "it has lost its disk after a ring change");
}

#[test]
fn a_zone_of_three_may_fail_and_is_then_one_problem() {
    let layout = layout(30, 3);
    let without = |down: &[usize]| overview_without(down, &layout, &layout, &layout);
    assert_eq!(
        first_line(&without(&[])),
        "healthy 30 of 30 nodes up; any 1 may fail without failing a request at quorum, and so may a whole zone"
    );
    assert_eq!(
        first_line(&without(&[1, 4])),
        "degraded 28 of 30 nodes up; every key has at least 2 of 3 homes; requests at quorum go on, but only nodes of zone z1 may still fail"
    );
    assert_eq!(without(&[1, 4, 7])["outages"][0]["nodes"], json!(["n1", "n4", "n7"]));

    let mut down: Vec<usize> = (1..30).step_by(3).collect();
    let overview = without(&down);
    assert_eq!(
        first_line(&overview),
        "degraded zone z1 is down (10 nodes); every key has 2 of 3 homes; requests at quorum go on, but no further node may fail"
    );
    let [outage] = &overview["outages"].as_array().unwrap()[..] else { panic!("{overview:#}") };
    assert_eq!((&outage["zone"], outage["nodes"].as_array().unwrap().len()), (&json!("z1"), 10));
    for node in overview["nodes"].as_array().unwrap() {
        let is_down = node["state"] == "down";
        assert_eq!((node["in_outage"] == true, node["problems"][0].is_object()), (is_down, is_down));
    }

    down.push(2);
    let expected = format!(
        "critical 19 of 30 nodes up; zone z1 is down (10 nodes); {} % of the keys lack a majority of their homes ({} of 256 partitions)",
        (100 * layout.slots_of(id(2))).div_ceil(256),
        layout.slots_of(id(2))
    );
    assert!(first_line(&without(&down)).starts_with(&expected), "{}", first_line(&without(&down)));
}

#[test]
fn a_cluster_of_one_or_two_zones_does_not_promise_that_a_zone_may_fail() {
    for zones in [1, 2] {
        let layout = layout(6, zones);
        let verdict = first_line(&overview_without(&[], &layout, &layout, &layout));
        assert_eq!(verdict, "healthy 6 of 6 nodes up; any 1 may fail without failing a request at quorum");
    }
}

#[test]
fn the_verdict_is_critical_exactly_if_a_partition_has_no_quorum_of_homes() {
    for zones in [1, 2, 3, 6] {
        let layout = layout(6, zones);
        for mask in 0..64_usize {
            let down: Vec<usize> = (0..6).filter(|at| (mask >> at) & 1 == 1).collect();
            let lacks_quorum = |partition| {
                down.iter().filter(|&&at| layout.is_home(PartitionId(partition), id(at))).count() >= 2
            };
            let verdict = first_line(&overview_without(&down, &layout, &layout, &layout));
            assert_eq!(verdict.starts_with("critical"), (0..256).any(lacks_quorum), "{down:?}: {verdict}");
        }
    }
}

#[test]
fn joining_nodes_count_as_homes_only_once_a_node_reads_from_them() {
    let (before, after) = (layout(3, 3), layout(5, 5));
    assert_eq!(
        first_line(&overview_without(&[3, 4], &before, &after, &before)),
        "degraded 3 of 5 nodes up; every key has 3 of 3 homes; requests at quorum go on, but no further node may fail"
    );
    assert!(first_line(&overview_without(&[3, 4], &before, &after, &after)).starts_with("critical"));
    let verdict = first_line(&overview_without(&[1, 2], &before, &after, &before));
    assert!(verdict.contains("100 % of the keys lack a majority of their homes"), "{verdict}");
}

#[test]
fn nodes_that_answer_only_as_peers_keep_their_quorum() {
    let mut local = local_status(["up"; 3]);
    (1..3).for_each(|at| local["members"][at]["connected"] = true.into());
    let verdict = first_line(&overview(local, &[status_with("continuous"), silent(), silent()], json!({})));
    assert!(verdict.starts_with("degraded 3 of 3 nodes up; no answer over HTTP from 2 of them"), "{verdict}");
}

#[test]
fn full_memory_shows_in_the_state_the_problems_and_the_verdict() {
    let with = |used_mib: u64, pressure: &str| {
        let mut status = status_with("continuous").unwrap();
        status["memory"] = json!({
            "used_bytes": used_mib << 20, "resident_bytes": 130 << 20, "limit_bytes": 100 << 20, "full_bytes": 90 << 20,
            "limit_source": "the cgroup's limit", "pressure": pressure,
        });
        Ok(status)
    };
    let judge = |statuses: [StatusResult; 3]| overview(local_status(["up"; 3]), &statuses, json!({}));
    let what = |overview: &Json, node: usize| overview["nodes"][node]["problems"][0]["what"].clone();

    let low = judge([status_with("continuous"), with(10, "normal"), with(80, "high")]);
    assert!(first_line(&low).starts_with("healthy"));
    assert_eq!([what(&low, 0), what(&low, 1)], [Json::Null, Json::Null]);
    assert_eq!(
        what(&low, 2),
        "its memory is low (80 MiB of 100 MiB); at 90 MiB it refuses writes that need more"
    );

    let one = judge([status_with("continuous"), with(10, "normal"), with(91, "full")]);
    assert_eq!(
        first_line(&one),
        "degraded 3 of 3 nodes up; 1 is full: the other nodes take the writes that need more space; no node may fail"
    );
    assert_eq!(one["nodes"][2]["state"], "full");
    assert_eq!(
        what(&one, 2),
        "its memory is full (91 MiB of 100 MiB), so it coordinates only reads and deletes"
    );

    let two = judge([status_with("continuous"), with(50, "critical"), with(97, "critical")]);
    assert!(first_line(&two).starts_with("critical 3 of 3 nodes up; 2 are full: writes"));
    assert!(
        what(&two, 1).to_string().contains("fragmented (50 MiB of 100 MiB in use, but 130 MiB resident)")
    );
}

#[test]
fn failing_requests_lower_the_verdict_although_all_nodes_are_up() {
    let with = |requests: u64, failed: u64| {
        let mut failing = status_with("continuous").unwrap();
        failing["recent"] = json!({ "requests": requests, "failed": failed });
        let statuses = [status_with("continuous"), Ok(failing), status_with("continuous")];
        overview(local_status(["up"; 3]), &statuses, json!({}))
    };
    for few in [with(9, 9), with(3000, 29)] {
        assert_eq!((&few["verdict"]["level"], few.get("failures")), (&json!("healthy"), None));
    }
    let many = with(3000, 421);
    assert_eq!(first_line(&many), "degraded 3 of 3 nodes up, but 14 % of requests failed in the last 30 s");
    assert_eq!(many["failures"]["what"], "421 of 3,000 failed in the last 30 s, at n1");
    assert_eq!(with(3000, 1500)["verdict"]["level"], "critical");
}

#[test]
fn a_broken_link_between_running_nodes_is_named() {
    // Returns the overview at n0, if n2 has this view of n1.
    let with_view = |health: &str, relay: Option<&str>, n1: StatusResult| {
        let mut n2 = status_with("continuous").unwrap();
        n2["members"] = json!([{ "id": id(1).to_string(), "health": health, "relayed_by": relay }]);
        let local = local_status(["up", if n1.is_ok() { "up" } else { "down" }, "up"]);
        overview(local, &[status_with("continuous"), n1, Ok(n2)], json!({}))
    };
    for (health, relay, problem) in [
        ("down", None, "its link to n2 is broken"),
        ("up", Some("n0"), "its link to n2 (relayed by n0) is broken"),
    ] {
        let overview = with_view(health, relay, status_with("continuous"));
        assert_eq!(
            first_line(&overview),
            "degraded 3 of 3 nodes up, but the link between n1 and n2 is broken"
        );
        assert!(overview["nodes"][1].to_string().contains(problem), "{overview:#}");
    }
    let starting = Ok(json!({ "node": { "standing": "continuous", "uptime_ms": 50 } }));
    for (health, n1) in [("suspect", status_with("continuous")), ("down", silent()), ("down", starting)] {
        assert!(!with_view(health, None, n1).to_string().contains("link"));
    }
}
