//! The states in which the verdict must not claim that a node may fail, although all or most nodes answer.

use super::*;
use gramme_core::bucket::{self, BucketSettings};
use gramme_node::request::Role::{self, Leader, Learner, Unreachable, Voter};
use gramme_node::request::{StrictReplica, StrictStatus, Voters};
use gramme_wire::strict::{BucketRow, Stage};

/// A cluster in which everything is well, until a test changes it.
struct Scene {
    reads: Layout,
    newest: Layout,
    /// `null` for a node that is down.
    statuses: Vec<Json>,
    described: Vec<Json>,
    strict: Vec<StrictStatus>,
    settings: Option<Vec<(String, BucketSettings)>>,
    change: Json,
}

impl Scene {
    fn new(nodes: usize, n: usize) -> Scene {
        let layout = layout_with_n(nodes, nodes, n);
        let describe = |at| json!({ "id": id(at).to_string(), "name": format!("n{at}"), "zone": format!("z{at}"), "health": "up" });
        Scene {
            reads: layout.clone(),
            newest: layout,
            statuses: vec![status_with("continuous").unwrap(); nodes],
            described: (0..nodes).map(describe).collect(),
            strict: Vec::new(),
            settings: Some(Vec::new()),
            change: json!({}),
        }
    }

    fn stop(&mut self, node: usize) {
        (self.statuses[node], self.described[node]["health"]) = (Json::Null, "down".into());
    }

    fn overview(&self) -> Json {
        let local =
            json!({ "layout": { "n": self.reads.n(), "partitions": 256 }, "members": self.described });
        let statuses =
            self.statuses.iter().map(|status| if status.is_null() { silent() } else { Ok(status.clone()) });
        let assess = |status| strict::assess(status, 64, |node| format!("n{}", node.0 - 1));
        let strict = self.strict.iter().cloned().map(assess).collect();
        let requirements = self.settings.clone().map(|settings| Requirements { strict, settings });
        let layouts = Layouts { reads: &self.reads, newest: &self.newest };
        assess_with(local, &Vec::from_iter(statuses), self.change.clone(), layouts, requirements)
    }

    /// Returns `may_fail`, the level and the sentence.
    fn verdict(&self) -> String {
        let overview = self.overview();
        format!("{} {}", overview["verdict"]["may_fail"], first_line(&overview))
    }

    fn problems(&self) -> Vec<String> {
        let Overview { problems, .. } = fixture(self.overview());
        problems.iter().map(|listed| format!("{}: {}", listed.subject, listed.problem)).collect()
    }
}

const ONE_OF_THREE: &str = "1 healthy 3 of 3 nodes up; any 1 may fail without failing a request at quorum";

/// Returns an open bucket whose replicas are at n0, n1 and so on.
fn strict_bucket(name: &str, roles: &[Role]) -> StrictStatus {
    let replica = |(at, &role)| StrictReplica { node: id(at), role, lag: Some(0), is_behind: false };
    let replicas = Vec::from_iter(roles.iter().enumerate().map(replica));
    let voters = replicas.iter().filter(|replica| matches!(replica.role, Leader | Voter));
    StrictStatus {
        name: name.to_owned(),
        state: Some(BucketRow { stage: Stage::Open, ..BucketRow::default() }),
        has_majority: true,
        has_leader: true,
        voters: vec![Voters { count: roles.len(), current: voters.map(|voter| voter.node).collect() }],
        replicas,
        region: None,
        regions: Vec::new(),
    }
}

fn with_strict(roles: [Role; 3], change: impl FnOnce(&mut StrictStatus)) -> Scene {
    let mut scene = Scene::new(3, 3);
    scene.strict.push(strict_bucket("locks", &roles));
    change(&mut scene.strict[0]);
    scene
}

#[test]
fn a_strict_bucket_needs_all_its_voters_to_be_current() {
    let all = [Leader, Voter, Voter];
    let falls_behind = |bucket: &mut StrictStatus| {
        bucket.replicas[2].is_behind = true;
        bucket.voters[0].current.pop();
    };
    let joint =
        |bucket: &mut StrictStatus| bucket.voters.push(Voters { count: 2, current: vec![id(0), id(1)] });
    let recovered = |bucket: &mut StrictStatus| bucket.voters[0].count = 1;
    let converting = |bucket: &mut StrictStatus| bucket.state = None;
    for (scene, problem) in [
        (with_strict(all, falls_behind), "it is catching up at n2"),
        (with_strict([Leader, Voter, Learner], |_| ()), "it lacks the votes of n2"),
        (with_strict([Leader, Learner, Learner], recovered), "it lacks the votes of n1, n2"),
        (with_strict(all, joint), "it is changing its voters"),
        (with_strict(all, converting), "it serves no clients until it is converted, which needs all members"),
    ] {
        assert_eq!(
            scene.verdict(),
            format!("0 degraded 3 of 3 nodes up; strict bucket locks: {problem}; no node may fail")
        );
    }
    assert_eq!(
        with_strict(all, |bucket| bucket.replicas[2].lag = Some(900)).verdict(),
        ONE_OF_THREE,
        "in flight"
    );
    let cleaning =
        with_strict(all, |bucket| bucket.state.as_mut().unwrap().stage = Stage::Cleaning(PartitionId(16)));
    assert_eq!(
        (cleaning.verdict(), &cleaning.overview()["strict"][0]["percent"]),
        (ONE_OF_THREE.to_owned(), &json!(25))
    );
}

#[test]
fn a_strict_bucket_without_a_leader_is_critical() {
    let leaderless = with_strict([Voter; 3], |bucket| bucket.has_leader = false);
    assert_eq!(leaderless.verdict(), "0 critical 3 of 3 nodes up; the strict bucket locks has no leader");
    assert_eq!(leaderless.overview()["strict"][0]["state"], "no leader");
    let mut outvoted = with_strict([Voter, Unreachable, Learner], |bucket| bucket.has_majority = false);
    outvoted.stop(1);
    assert_eq!(outvoted.verdict(), "0 critical 2 of 3 nodes up; the strict bucket locks has no majority");
}

#[test]
fn a_node_that_is_down_and_a_voter_elsewhere_add_up() {
    let mut scene = Scene::new(5, 5);
    scene.stop(4);
    scene.strict.push(strict_bucket("locks", &[Leader, Voter, Voter, Voter, Unreachable]));
    assert_eq!(
        scene.verdict(),
        "1 degraded 4 of 5 nodes up; any 1 more may fail without failing a request at quorum"
    );
    scene.strict.push(strict_bucket("bank", &[Leader, Voter, Voter, Learner, Unreachable]));
    assert!(scene.verdict().starts_with("0 degraded 4 of 5 nodes up; requests at quorum go on, but"));
}

#[test]
fn the_node_that_is_down_leads_and_all_its_strict_buckets_are_one_line() {
    let mut scene = Scene::new(3, 3);
    scene.stop(2);
    scene.statuses[0]["store"] = json!({ "tombstones": 3, "reclaim_blocked_by": ["n2"] });
    scene.strict.extend((0..64).map(|at| strict_bucket(&format!("b{at}"), &[Leader, Voter, Unreachable])));
    let [cause, buckets, tombstones] = &scene.problems()[..] else { panic!("{:#?}", scene.problems()) };
    assert!(cause.starts_with("n2: it is down") && tombstones.starts_with("n0: it keeps 3 tombstones"));
    assert!(
        buckets.starts_with("strict buckets b0, b1, b2 and 61 more: each lacks the votes of n2"),
        "{buckets}"
    );

    scene.strict.iter_mut().for_each(|bucket| bucket.has_majority = false);
    assert!(scene.problems()[1].ends_with("run `gramme bucket recover BUCKET`"), "{:#?}", scene.problems());
    assert_eq!(
        scene.verdict(),
        "0 critical 2 of 3 nodes up; 64 strict buckets serve no clients: b0 has no majority"
    );
}

/// Returns a cluster whose n2 lacks the same writes of both peers.
fn lagging(unseen: u64, known_for_ms: u64, backlog: bool) -> Scene {
    let mut scene = Scene::new(3, 3);
    let lag = |peer| json!({ "partition": 7, "peer": peer, "unseen": unseen, "known_for_ms": known_for_ms, "backlog": backlog });
    scene.statuses[2]["behind"] = json!([lag("n0"), lag("n1")]);
    scene.statuses[2]["node"]["unseen"] = unseen.into();
    scene
}

#[test]
fn a_node_that_has_missed_writes_is_catching_up() {
    for scene in [lagging(5, 0, true), lagging(5, 16_000, false), lagging(30_000, 1100, false)] {
        assert_eq!(scene.verdict(), "0 degraded 3 of 3 nodes up; n2 is catching up; no node may fail");
        assert_eq!(scene.overview()["nodes"][2]["state"], "catching up");
    }
    let problems = lagging(30_000, 0, true).problems();
    assert!(
        problems[0].starts_with("n2: it is catching up on 30,000 writes that it has missed: wait"),
        "{problems:?}"
    );
}

#[test]
fn an_overloaded_node_names_its_resource_and_its_busiest_bucket() {
    let mut scene = Scene::new(3, 3);
    scene.statuses[1]["node"]["overload"] =
        json!({ "delay_ms": 1200, "resource": "disk", "bucket": "carts" });
    assert_eq!(scene.verdict(), "0 degraded 3 of 3 nodes up; n1 is overloaded; no node may fail");
    let cause =
        "n1: it is overloaded: requests wait up to 1,200 ms for its disk, and most are for the bucket carts";
    assert!(scene.problems()[0].starts_with(cause), "{:?}", scene.problems());
}

#[test]
fn writes_in_flight_and_those_of_a_new_home_change_nothing() {
    let mut filling = lagging(30_000, 60_000, false);
    filling.statuses[2]["node"]["filling"] = 3.into();
    for scene in [lagging(4000, 200, false), lagging(5, 4000, false), filling] {
        assert_eq!((scene.verdict(), scene.problems()), (ONE_OF_THREE.to_owned(), Vec::new()));
    }
}

#[test]
fn writes_that_only_an_unreachable_node_has_name_that_node() {
    let mut scene = lagging(5, 65_000, true);
    scene.stop(1);
    scene.statuses[2]["behind"].as_array_mut().unwrap().remove(0);
    scene.statuses[2]["members"] = json!([scene.described[1]]);
    let problems = scene.problems();
    assert!(problems[1].starts_with("n2: for 1 min it has lacked writes that n1 has"), "{problems:?}");
}

#[test]
fn a_node_that_cannot_make_up_for_another_leaves_no_margin() {
    type Change = fn(&mut Scene);
    let cases: [(&str, Change); 8] = [
        ("n1 has damaged rows", |scene| scene.statuses[1]["store"]["damaged_rows"] = 1.into()),
        ("n1 is too slow", |scene| scene.statuses[1]["node"]["disk_stall_ms"] = 1200.into()),
        ("n1 is too slow", |scene| {
            (scene.described[1]["degraded"], scene.described[1]["p99_us"]) = (true.into(), 600_000.into());
        }),
        ("n1 is still connecting", |scene| {
            scene.statuses[1]["node"]["uptime_ms"] = 300.into();
            scene.statuses[2]["members"] = json!([{ "id": id(1).to_string(), "health": "down" }]);
        }),
        ("2 of 3 nodes up", |scene| scene.statuses[1]["node"]["draining"] = true.into()),
        ("reads do not count 1", |scene| scene.statuses[1]["node"]["standing"] = "unproven".into()),
        ("does not use layout 9 yet", |scene| scene.statuses[1]["layout"] = json!({ "version": 9 })),
        ("the state of the buckets is unknown", |scene| scene.settings = None),
    ];
    for (cause, change) in cases {
        let mut scene = Scene::new(3, 3);
        change(&mut scene);
        assert!(
            scene.verdict().starts_with("0 degraded") && scene.verdict().contains(cause),
            "{}",
            scene.verdict()
        );
    }
    let mut hiccup = Scene::new(3, 3);
    hiccup.statuses[1]["node"]["disk_stall_ms"] = 80.into();
    assert_eq!(hiccup.verdict(), ONE_OF_THREE);
}

#[test]
fn full_nodes_and_broken_links_use_up_the_margin_of_a_larger_n() {
    let mut scene = Scene::new(5, 5);
    scene.stop(4);
    scene.statuses[3]["store"]["full"] = true.into();
    assert!(
        scene.verdict().starts_with("0 degraded 4 of 5 nodes up; 1 is full; requests at quorum go on, but")
    );
    scene.statuses[3] = status_with("continuous").unwrap();
    scene.statuses[3]["members"] = json!([{ "id": id(1).to_string(), "health": "down" }]);
    assert!(scene.verdict().contains("no further node may fail; the link between"), "{}", scene.verdict());
}

#[test]
fn a_cluster_that_is_set_up_without_a_margin_is_healthy_and_says_why_none_may_fail() {
    for n in [1, 2] {
        assert!(Scene::new(n, n).verdict().starts_with("0 healthy"));
        assert!(
            Scene::new(3, n)
                .verdict()
                .contains(&format!("with N={n} no node may fail without failing requests"))
        );
        assert_eq!(Scene::new(3, n).verdict().contains("run `gramme cluster copies 3`"), n == 1);
    }
    let all = |nodes| {
        let settings = BucketSettings { w: bucket::Level::All, ..BucketSettings::default_for("carts") };
        Scene { settings: Some(vec![("carts".to_owned(), settings)]), ..Scene::new(nodes, 3) }
    };
    assert_eq!(
        all(3).verdict(),
        "0 healthy 3 of 3 nodes up; with w=all in bucket carts, no node may fail without failing requests"
    );
    assert!(all(4).verdict().starts_with("1 healthy"), "a fallback counts");
    let strict = Scene { strict: vec![strict_bucket("carts", &[Leader, Voter, Voter])], ..all(3) };
    assert_eq!(strict.verdict(), ONE_OF_THREE, "a strict bucket ignores w");
}

#[test]
fn each_layout_of_a_ring_change_has_its_own_quorum() {
    let mut growing = Scene { reads: layout_with_n(3, 3, 3), ..Scene::new(4, 4) };
    growing.stop(3);
    assert!(growing.verdict().starts_with("0 degraded"), "{}", growing.verdict());
    let shrinking = Scene { newest: layout_with_n(4, 4, 3), ..Scene::new(4, 4) };
    assert!(shrinking.verdict().starts_with("1 healthy"), "{}", shrinking.verdict());
}

#[test]
fn a_former_home_counts_until_the_ring_change_has_finished() {
    let awaited = json!([{ "node": "09", "name": "n8" }]);
    let mut scene =
        Scene { change: json!({ "layout": { "changing": true, "awaited": awaited } }), ..Scene::new(3, 3) };
    assert_eq!(scene.verdict(), ONE_OF_THREE);
    scene.change["transfers"] = json!([{ "node": "09", "name": "n8", "error": "connection refused" }]);
    assert_eq!(
        scene.verdict(),
        "0 degraded 3 of 3 nodes up; the ring change has not finished; no node may fail"
    );
}
