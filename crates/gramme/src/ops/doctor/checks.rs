//! The checks of `gramme doctor`. Each turns the nodes' reports into messages that say what is wrong and what to do.

use super::clocks::{self, Reading};
use super::disk::{judge_files, judge_space};
use super::{Finding, Verdict, ring};
use crate::ops::status::revoked;
use gramme_api::overview::{self, Area, ListedProblem, NodeOverview, Overview};
use gramme_api::settings::{Buckets, Quorum};
use gramme_api::status::{Colour, Health, Pressure, Status};
use gramme_cli::overview::statuses;
use gramme_core::bucket::Level;
use gramme_server::partitions::ClusterSize;
use gramme_text::figures::{bytes, counted};
use std::collections::{BTreeMap, BTreeSet};

use Verdict::{Bad, Ok as Fine, Warn};

pub(super) type CheckResults = Vec<(Verdict, String)>;

/// Runs all checks on the response from `/v1/cluster/overview`, in the order in which an operator would investigate. A check that finds
/// nothing wrong produces one line that says so.
pub(super) fn all(
    overview: &Overview,
    buckets: &Buckets,
    readings: &BTreeMap<String, Reading>,
) -> Vec<Finding> {
    let (own_status, nodes) = (&overview.local, &overview.nodes);
    let status: Vec<(&str, &Status)> =
        nodes.iter().filter_map(|node| Some((&*node.name, node.status.as_ref()?))).collect();
    let for_each_node = |check: fn(&str, &Status) -> CheckResults| -> CheckResults {
        status.iter().flat_map(|(name, status)| check(name, status)).collect()
    };
    let listed = overview.list_problems();
    let problems = |area: Area| listed.iter().filter(|listed| listed.area == area).map(problem).collect();
    let checks: [(&'static str, CheckResults, &str); 15] = [
        ("nodes", problems(Area::Nodes), "every node responds and serves requests"),
        ("homes", homes(&overview.verdict), ""),
        ("links", links(&status), "all responding nodes can reach each other"),
        ("versions", versions(&status), "all responding nodes have the same version and layout"),
        ("clocks", vec![clocks::judge(readings)], ""),
        ("syncs", for_each_node(syncs), "syncs are fast on all nodes that measured them"),
        ("space", for_each_node(space), "all disks have enough free space"),
        ("memory", memory(&status), "no node reports its memory use"),
        ("files", for_each_node(files), "the open file limit is high enough on all nodes"),
        (
            "layout",
            [partitions(overview), layout(own_status, nodes.len() as u64)].concat(),
            "replicas are spread over the available nodes and zones",
        ),
        ("ring", ring::change(&overview.change), "nothing blocks ring changes"),
        ("plan", ring::plan(&overview.change), "no staged change has warnings"),
        ("quorums", quorums(own_status, buckets), "every bucket has R + W > N"),
        ("conflicts", conflicts(nodes), "the nodes have seen no key with siblings since they started"),
        ("doors", for_each_node(doors), "no port is open to other machines without a token or TLS"),
    ];
    let regions = (!overview.regions.is_empty())
        .then(|| ("regions", problems(Area::Regions), "the links with all other regions work"));
    let strict = (!overview.strict.is_empty()).then(|| {
        ("strict", problems(Area::Strict), "every strict bucket has a leader, and all its voters are current")
    });
    let revoked = revoked::summary(overview)
        .map(|summary| ("tls", vec![(if revoked::is_uniform(overview) { Fine } else { Warn }, summary)], ""));
    checks
        .into_iter()
        .chain(revoked)
        .chain(regions)
        .chain(strict)
        .flat_map(|(check, mut results, ok_message)| {
            if results.is_empty() {
                results.push((Fine, ok_message.to_string()));
            }
            results.into_iter().map(move |(verdict, message)| Finding { check, verdict, message })
        })
        .collect()
}

/// Turns a warning of `gramme status` into a check result. Such warnings are about a node's hints, tombstones, audits or rows, for example.
fn problem(listed: &ListedProblem) -> (Verdict, String) {
    (if listed.colour == Colour::Red { Bad } else { Warn }, format!("{}: {}", listed.subject, listed.problem))
}

/// Returns the verdict of `gramme status`, which says whether every partition has a quorum of live homes.
fn homes(verdict: &overview::Verdict) -> CheckResults {
    let level = match verdict.level {
        overview::Level::Critical => Bad,
        overview::Level::Degraded => Warn,
        _ => Fine,
    };
    vec![(level, verdict.sentence.clone())]
}

/// Finds nodes that we can reach, but that cannot reach each other.
fn links(status: &[(&str, &Status)]) -> CheckResults {
    let responding: BTreeSet<&str> = status.iter().map(|(name, _)| *name).collect();
    let mut results = CheckResults::new();
    for (name, status) in status {
        for peer in &status.members {
            let other = &*peer.name;
            if peer.health == Health::Down && responding.contains(other) {
                results.push((
                    Bad,
                    format!(
                        "{name} cannot reach {other}, although both are reachable from here: check the network between them, at {}",
                        peer.peer
                    ),
                ));
            }
        }
    }
    results
}

fn versions(status: &[(&str, &Status)]) -> CheckResults {
    let group_by = |key: &dyn Fn(&Status) -> String| {
        let mut names: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        status.iter().for_each(|(name, status)| names.entry(key(status)).or_default().push(name));
        names
    };
    let describe = |names: &BTreeMap<String, Vec<&str>>, verb: &str| {
        let each: Vec<String> = names
            .iter()
            .map(|(value, names)| {
                let ending = if names.len() == 1 { "s" } else { "" };
                format!("{} {verb}{ending} {value}", names.join(", "))
            })
            .collect();
        each.join("; ")
    };
    let mut results = CheckResults::new();
    let versions = group_by(&|status| format!("v{}", status.version));
    if versions.len() > 1 {
        let message = format!("{}: upgrade them all to the same version", describe(&versions, "run"));
        results.push((Warn, message));
    }
    let layouts = group_by(&|status| format!("layout {}", status.layout.version));
    if layouts.len() > 1 {
        let message = format!(
            "{}: if this persists for over a minute, check the network between them",
            describe(&layouts, "use")
        );
        results.push((Warn, message));
    }
    results
}

fn syncs(name: &str, status: &Status) -> CheckResults {
    let us = status.node.background.sync_p99_us;
    let verdict = match us {
        0..SYNC_WARN_US => return CheckResults::new(),
        SYNC_WARN_US..SYNC_BAD_US => Warn,
        _ => Bad,
    };
    let message = format!(
        "1% of the syncs of {name} take {} ms or more, and writes wait for them: give its data directory a faster disk, or one of its own",
        us / 1000
    );
    vec![(verdict, message)]
}

fn space(name: &str, status: &Status) -> CheckResults {
    if status.store.engine == "memory" {
        let message = format!(
            "{name} keeps everything in memory and loses it when it stops: set storage.engine = \"log\" for durability"
        );
        return vec![(Warn, message)];
    }
    let machine = &status.machine;
    let (Some(free), Some(bytes)) = (machine.disk_free_bytes, machine.disk_bytes) else {
        return CheckResults::new();
    };
    let judged = judge_space(name, free, bytes, machine.disk_reserve_bytes);
    if judged.0 == Fine { CheckResults::new() } else { vec![judged] }
}

/// Reports the node that is closest to its memory limit. The `nodes` check says what to do about it.
fn memory(statuses: &[(&str, &Status)]) -> CheckResults {
    let measured =
        statuses.iter().filter_map(|(name, status)| Some((status.memory.percent()?, name, &status.memory)));
    let fullest = measured.max_by_key(|(percent, _, memory)| (memory.pressure != Pressure::Normal, *percent));
    let Some((percent, name, memory)) = fullest else { return CheckResults::new() };
    let verdict = match memory.pressure {
        Pressure::Normal => Fine,
        Pressure::High => Warn,
        _ => Bad,
    };
    let limit = bytes(memory.limit_bytes);
    let source = &memory.limit_source;
    vec![(
        verdict,
        format!("the fullest node, {name}, uses {percent}% of its limit of {limit}, which {source} sets"),
    )]
}

fn files(name: &str, status: &Status) -> CheckResults {
    let Some(max) = status.machine.files_max else { return CheckResults::new() };
    let judged = judge_files(name, Some(max));
    if judged.0 == Fine { CheckResults::new() } else { vec![judged] }
}

/// Checks whether there are enough partitions for the nodes and their shards.
fn partitions(overview: &Overview) -> CheckResults {
    let layout = &overview.local.layout;
    let shards = statuses(&overview.nodes).map(|status| status.node.shards).max().unwrap_or(1);
    let size = ClusterSize { nodes: overview.nodes.len() as u64, shards, n: layout.n };
    size.outgrows(layout.partitions).map(|warning| (Warn, warning)).into_iter().collect()
}

/// Checks whether there are enough copies, in enough zones.
fn layout(status: &Status, members: u64) -> CheckResults {
    let n = status.layout.n;
    if n == 1 {
        let alone = "N=1 keeps one copy of each key, which is lost with its disk: add two nodes, and run `gramme cluster copies 3`";
        let message = gramme_server::partitions::one_copy(n, members).unwrap_or_else(|| alone.to_owned());
        return vec![(Warn, message)];
    }
    let mut results = CheckResults::new();
    if members <= n {
        let message = format!(
            "with N={n} and {} there is no fallback for a node that is down, so it catches up when it returns: with {} or more, each write still gets {n} copies",
            counted(members, "node", "nodes"),
            counted(n + 1, "node", "nodes")
        );
        results.push((Fine, message));
    }
    let spread = &status.layout.spread;
    let (zones, in_one_zone) = (spread.zones, spread.in_one_zone);
    if zones > 1 && in_one_zone > 0 {
        let message = format!(
            "all copies of {} are in one zone, and would be lost with it: add nodes or weight in the other zones",
            counted(in_one_zone, "partition", "partitions")
        );
        results.push((Bad, message));
    }
    for (zone, partitions) in spread.majorities.iter().filter(|_| zones > 1) {
        let message = format!(
            "zone {zone} holds a majority of the replicas of {}, which cannot be read or written at quorum without it: spread nodes evenly over three zones or more",
            counted(*partitions, "partition", "partitions")
        );
        results.push((Warn, message));
    }
    if zones == 1 && members > 1 && results.is_empty() {
        let message =
            "all nodes are in one zone: name zones in the cluster file if some of them can fail together";
        results.push((Fine, message.to_string()));
    }
    results
}

/// Finds buckets in which a read may miss an acknowledged write. That is the operator's choice, so it is only informational.
fn quorums(status: &Status, buckets: &Buckets) -> CheckResults {
    let n = status.layout.n as usize;
    let level = |quorum: &Quorum| Level::parse(&quorum.to_string())?.resolve(n).ok();
    let weak = buckets.buckets.iter().filter_map(|bucket| {
        let (r, w) = (level(&bucket.r)?, level(&bucket.w)?);
        let message = format!(
            "bucket {} has R={r} and W={w} of N={n}: a read may miss a write just acknowledged, unless it sends that write's context (Gramme-Min)",
            bucket.bucket
        );
        (r + w <= n).then_some((Fine, message))
    });
    weak.collect()
}

/// Finds keys with several values. Applications resolve those, so this is only informational.
fn conflicts(nodes: &[NodeOverview]) -> CheckResults {
    let describe = |(bucket, keys): (String, u64)| {
        let keys = counted(keys, "key", "keys");
        let message =
            format!("bucket {bucket} has {keys} with several values: gramme ls {bucket} --conflicts");
        (Fine, message)
    };
    crate::ops::status::conflicts(nodes).into_iter().map(describe).collect()
}

fn doors(name: &str, status: &Status) -> CheckResults {
    let warn = |door| {
        (
            Warn,
            format!(
                "{name}: {door}: protect it, or make sure that only trusted clients can reach that address"
            ),
        )
    };
    status.machine.open_doors.iter().map(warn).collect()
}

const SYNC_WARN_US: u64 = 50_000;
const SYNC_BAD_US: u64 = 500_000;
#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::{Value as Json, json};

    fn status(index: usize) -> Json {
        let member = |other: usize| {
            json!({
                "name": format!("n{other}"), "zone": format!("z{other}"), "http": format!("h:{other}"),
                "peer": format!("p:{other}"), "self": index == other, "health": "up",
            })
        };
        json!({
            "version": "0.1.0",
            "layout": {
                "version": 1, "n": 3, "partitions": 16,
                "spread": { "zones": 4, "in_one_zone": 0, "majorities": {} },
            },
            "members": [member(0), member(1), member(2), member(3)],
            "node": {
                "name": format!("n{index}"), "standing": "continuous", "hint_bytes": 0, "hint_bytes_max": 1 << 30,
                "background": { "sync_p99_us": 900 },
            },
            "store": { "engine": "fjall", "broken": null, "tombstones": 0, "reclaim_blocked_by": [] },
            "machine": {
                "disk_bytes": 100_u64 << 30, "disk_free_bytes": 60_u64 << 30, "disk_reserve_bytes": 256 << 20,
                "files_max": 65_536, "open_doors": [],
            },
        })
    }

    /// Changes what node 1 reports, and returns the findings that are not ok.
    fn problems_after(change: impl FnOnce(&mut Json)) -> Vec<(&'static str, Verdict, String)> {
        let node = |index: usize| json!({ "name": format!("n{index}"), "state": "up", "colour": "green", "problems": [], "says": status(index) });
        let mut overview = json!({ "asked": status(0), "nodes": [node(0), node(1), node(2), node(3)] });
        change(&mut overview["nodes"][1]);
        let reading = |index: usize| (format!("n{index}"), Reading { ahead_ms: 0.0, uncertain_ms: 1.0 });
        let findings = all(&fixture(&overview), &Buckets::default(), &(0..4).map(reading).collect());
        let problems = findings.into_iter().filter(|finding| finding.verdict != Fine);
        problems.map(|finding| (finding.check, finding.verdict, finding.message)).collect()
    }

    #[test]
    fn a_cluster_that_is_well_gives_nothing_to_do() {
        assert_eq!(problems_after(|_| ()), []);
    }

    #[test]
    fn whatever_is_wrong_is_named_with_what_to_do() {
        type Change = fn(&mut Json);
        let cases: [(&str, Verdict, &str, Change); 12] = [
            ("layout", Warn, "with 16 partitions, each of 4 nodes holds only about 12, too few", |node| {
                node["says"]["node"]["shards"] = 8.into();
            }),
            ("nodes", Bad, "n1: it is down: start it again", |node| {
                node["colour"] = "red".into();
                node["says"] = Json::Null;
                node["problems"] = json!([{ "what": "it is down", "remedy": "start it again" }]);
            }),
            ("nodes", Warn, "n1: it is slow: look at its disk", |node| {
                node["problems"] = json!([{ "what": "it is slow", "remedy": "look at its disk" }]);
            }),
            (
                "links",
                Bad,
                "n1 cannot reach n2, although both are reachable from here: check the network between them, at p:2",
                |node| {
                    node["says"]["members"][2]["health"] = "down".into();
                },
            ),
            ("versions", Warn, "n0, n2, n3 run v0.1.0; n1 runs v0.2.0: upgrade", |node| {
                node["says"]["version"] = "0.2.0".into();
            }),
            ("versions", Warn, "n1 uses layout 2: if this persists", |node| {
                node["says"]["layout"]["version"] = 2.into();
            }),
            ("syncs", Warn, "syncs of n1 take 60 ms", |node| {
                node["says"]["node"]["background"]["sync_p99_us"] = 60_000.into();
            }),
            ("space", Warn, "n1 keeps everything in memory", |node| {
                node["says"]["store"]["engine"] = "memory".into();
            }),
            ("space", Bad, "n1 has 1.0 MiB of 100 GiB free", |node| {
                node["says"]["machine"]["disk_free_bytes"] = (1 << 20).into();
            }),
            ("memory", Warn, "n1, uses 80% of its limit of 100 MiB, which ulimit -d sets", |node| {
                node["says"]["memory"] = json!({
                    "used_bytes": 80 << 20, "limit_bytes": 100 << 20, "limit_source": "ulimit -d", "pressure": "high",
                });
            }),
            ("files", Warn, "n1 is limited to 1024 open files", |node| {
                node["says"]["machine"]["files_max"] = 1024.into();
            }),
            ("doors", Warn, "n1: listen.http is open: protect it", |node| {
                node["says"]["machine"]["open_doors"] = json!(["listen.http is open"]);
            }),
        ];
        for (check, verdict, expected, change) in cases {
            match &*problems_after(change) {
                [(c, v, message)] if (*c, *v) == (check, verdict) && message.contains(expected) => {}
                other => panic!("{expected}: {other:?}"),
            }
        }
    }

    #[test]
    fn layouts_that_lose_too_much_with_a_node_or_a_zone_are_told() {
        let with = |n: u64, members: u64, spread: Json| {
            layout(&fixture(&json!({ "layout": { "n": n, "spread": spread } })), members)
        };
        let spread = |zones: u64, in_one_zone: u64, majorities: Json| json!({ "zones": zones, "in_one_zone": in_one_zone, "majorities": majorities });
        for (results, verdict, expected) in [
            (with(1, 1, spread(1, 16, json!({ "a": 16 }))), Warn, "N=1 keeps one copy"),
            (with(1, 3, spread(1, 16, json!({ "a": 16 }))), Warn, "its disk: run `gramme cluster copies 3`"),
            (with(3, 3, spread(3, 0, json!({}))), Fine, "with N=3 and 3 nodes there is no fallback"),
            (with(3, 4, spread(2, 2, json!({}))), Bad, "all copies of 2 partitions are in one zone"),
            (
                with(3, 4, spread(2, 0, json!({ "a": 9 }))),
                Warn,
                "zone a holds a majority of the replicas of 9 partitions",
            ),
            (with(3, 4, spread(1, 16, json!({ "a": 16 }))), Fine, "all nodes are in one zone"),
        ] {
            assert!(
                matches!(&*results, [(v, message)] if *v == verdict && message.contains(expected)),
                "{expected}: {results:?}"
            );
        }
        assert_eq!(with(3, 4, spread(4, 0, json!({}))), []);
    }

    #[test]
    fn a_bucket_whose_reads_may_miss_writes_is_worth_a_remark() {
        let bucket = |r: Json, w: Json| json!({ "bucket": "carts", "r": r, "w": w });
        let own_status = fixture(&status(0));
        let check = |r: Json, w: Json| quorums(&own_status, &fixture(&json!({ "buckets": [bucket(r, w)] })));
        assert_eq!(check("quorum".into(), "quorum".into()), []);
        assert_eq!(check("one".into(), "all".into()), []);
        let weak = check(1.into(), "one".into());
        assert!(
            matches!(&*weak, [(Fine, message)] if message.starts_with("bucket carts has R=1 and W=1 of N=3")),
            "{weak:?}"
        );
    }
}
