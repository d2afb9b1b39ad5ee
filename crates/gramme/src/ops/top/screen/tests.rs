use super::*;
use gramme_cli::api::fixture;
use serde_json::{Value as Json, json};

fn node(name: &str, colour: &str, status: Json) -> Json {
    let state = if status.is_null() { "down" } else { "up" };
    json!({
        "name": name, "state": state, "colour": colour, "share": 0.5, "says": status, "problems": [],
        "described": { "zone": "z1", "weight": 1 },
    })
}

fn node_status(uptime_ms: u64, gets: u64, puts: u64) -> Json {
    json!({
        "node": { "uptime_ms": uptime_ms, "hints": 0, "hint_oldest_ms": 0 },
        "store": { "tombstones": 3, "stored_bytes": 2 << 20 },
        "audits": { "verified_ms": 61_000, "missing": 0, "different": 0 },
        "machine": { "disk_free_bytes": 5u64 << 30, "disk_reserve_bytes": 1 << 30 },
        "memory": { "used_bytes": 420, "limit_bytes": 1000, "pressure": "normal" },
        "latency": { "get": [[400, gets], [12_400, gets / 50]], "put": [[1600, puts]] },
    })
}

fn overview(nodes: Vec<Json>) -> Json {
    json!({
        "verdict": { "level": "healthy", "sentence": "2 of 2 nodes up" },
        "nodes": nodes,
        "asked": { "cluster": "c1", "node": { "name": "n0" }, "layout": { "n": 2, "partitions": 256 } },
    })
}

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns the view after two polls of two nodes, one second apart. In between, n0 served 102 gets, and n1 served 2,040 gets and 1 put.
fn busy() -> View {
    let first = overview(vec![
        node("n0", "green", node_status(9_000, 0, 0)),
        node("n1", "green", node_status(5_000, 1_000, 9)),
    ]);
    let second = overview(vec![
        node("n0", "green", node_status(10_000, 100, 0)),
        node("n1", "green", node_status(6_000, 3_000, 10)),
    ]);
    View::next(Some(&View::next(None, fixture(&first), at(0))), fixture(&second), at(1))
}

fn load() -> Load {
    let entry = |partition: u64, reads: u64, homes: &[&str]| json!({ "partition": partition, "reads": reads, "writes": 0, "homes": homes });
    let report =
        json!({ "window_ms": 60_000, "partitions": [entry(7, 900, &["n1"]), entry(8, 100, &["n0"])] });
    Load::from_responses(vec![("http://h:0".to_string(), Ok(report))])
        .unwrap_or_else(|failure| panic!("{}", failure.message()))
}

fn text(view: &View, now: Duration, last_error: Option<&str>, columns: usize, rows: usize) -> Vec<String> {
    let load = load();
    let frame =
        Frame { view, load: Some(&load), response_time: "08:12:05", now, last_error, quit_key: Some("q") };
    let lines = screen(&frame, Size { columns, rows });
    lines.iter().map(|line| line.fitted(columns, false).trim_end().to_string()).collect()
}

#[test]
fn a_wide_terminal_shows_everything() {
    let expected = [
        "HEALTHY   2 of 2 nodes up",
        "08:12:05 UTC, 2 s ago, seen from n0; cluster c1, N=2, 256 partitions",
        "",
        "NODE  ZONE  STATE  GET/S  P50  P99  P99.9  PUT/S  P50  P99  P99.9  HINTS  TOMBSTONES   LOAD   FAIR   STORED     FREE  MEM",
        "all                2,142  0.4   12     12    1.0  1.6  1.6    1.6      0           6                4.0 MiB",
        "n0    z1    up       102  0.4   12     12      0    -    -      -      0           3  10.0%  50.0%  2.0 MiB  5.0 GiB  42%",
        "n1    z1    up     2,040  0.4   12     12    1.0  1.6  1.6    1.6      0           3  90.0%  50.0%  2.0 MiB  5.0 GiB  42%",
        "",
        "hints    none are stored",
        "refills  no node is being refilled",
        "audits   the oldest was 1 min ago",
        "load     partition 7 is the hottest: 90.0% of requests, at n1; 2 of 2 nodes are more than 15 % off their fair share of the load",
        &format!("Press q to quit. {LEGEND}"),
    ];
    assert_eq!(text(&busy(), at(3), None, 150, 40), expected);
}

#[test]
fn a_narrow_or_low_one_shows_what_tells_most_and_nothing_runs_over() {
    let view = busy();
    for (columns, rows) in [(130, 40), (80, 24), (60, 12), (40, 8), (20, 5), (1, 1)] {
        let text = text(&view, at(3), None, columns, rows);
        assert!(text.len() <= rows, "{text:#?}");
        assert!(text.iter().all(|line| line.chars().count() <= columns), "{text:#?}");
    }
    let whole = text(&view, at(3), None, 60, 24).join(" ");
    let whole: Vec<&str> = whole.split_whitespace().collect();
    assert!(
        whole.join(" ").contains("2 of 2 nodes are more than 15 % off their fair share of the load"),
        "{whole:?}"
    );
    let header = |columns: usize| {
        text(&view, at(3), None, columns, 24).into_iter().find(|line| line.starts_with("NODE")).unwrap()
    };
    let head = |columns: usize| header(columns).split_whitespace().count();
    assert_eq!([130, 80, 48, 30].map(head), [18, 11, 6, 4]);
    assert_eq!(header(30), "NODE  STATE  GET/S  PUT/S");
}

#[test]
fn of_many_nodes_those_that_are_not_well_are_listed_first() {
    let nodes = (0..40).map(|number| match number {
        37 => node("n37", "red", Json::Null),
        _ => node(&format!("n{number:02}"), "green", node_status(9_000, 0, 0)),
    });
    let mut response = overview(nodes.collect());
    response["nodes"][37]["problems"] = json!([{ "what": "it is down", "remedy": "start it again" }]);
    let screen = text(&View::next(None, fixture(&response), at(0)), at(12), None, 80, 24);
    let lines = screen.join("\n");
    assert_eq!(screen.len(), 24, "{lines}");
    assert!(lines.contains("n37   down >12 s"), "{lines}");
    assert!(lines.contains("more nodes\n") && lines.contains("n37: it is down: start it again"), "{lines}");
    assert!(lines.contains("hints    none"), "{lines}");
}

#[test]
fn thirty_nodes_on_80_by_24_are_in_natural_order_and_nothing_is_cut() {
    let mut names: Vec<String> = (0..30).map(|number| format!("node-{number}")).collect();
    names.sort();
    let mut response =
        overview(names.iter().map(|name| node(name, "green", node_status(9_000, 0, 0))).collect());
    response["asked"]["cluster"] = "6c4683f0089bc78ab15d814fc27a7978".into();
    let screen = text(&View::next(None, fixture(&response), at(0)), at(0), None, 80, 24);
    assert!(screen[7].starts_with("node-2 "), "{screen:#?}");
    assert!(screen.iter().all(|line| !line.ends_with('…')), "{screen:#?}");
    assert_eq!(screen[22..].join(" "), format!("Press q to quit. {LEGEND}"));
    assert!(screen[21].ends_with("load"), "{screen:#?}");
}

#[test]
fn the_stored_total_includes_nodes_that_do_not_fit_on_the_screen() {
    let nodes = (0..40).map(|number| node(&format!("n{number:02}"), "green", node_status(9_000, 0, 0)));
    let view = View::next(None, fixture(&overview(nodes.collect())), at(0));
    let screen = text(&view, at(0), None, 160, 24);
    assert!(screen.iter().any(|line| line.ends_with("more nodes")), "{screen:#?}");
    let totals = screen.iter().find(|line| line.starts_with("all ")).unwrap();
    assert!(totals.ends_with(&bytes(80 << 20)), "{totals}");
}

#[test]
fn without_an_answer_the_last_one_stays_with_its_age() {
    let screen = text(&busy(), at(31), Some("http://h:0: no answer within 3000 ms"), 130, 40);
    assert_eq!(screen[0], "SILENT    no answer for 30 s: http://h:0: no answer within 3000 ms");
    assert!(screen[1].starts_with("the data below is from 08:12:05 UTC, seen from n0"), "{}", screen[1]);
    assert!(screen[6].starts_with("n1"), "{}", screen[6]);
}

#[test]
fn what_is_wrong_leaves_room_for_what_is_going_on() {
    let mut response =
        overview(vec![node("n0", "green", node_status(9_000, 0, 0)), node("n1", "red", Json::Null)]);
    let remedy = "start it again, and it fetches what it missed from the others; if its disk is lost, start it with an empty directory, and it is refilled";
    response["nodes"][1]["problems"] = json!([{ "what": "it is down", "remedy": remedy }]);
    response["verdict"] = json!({
        "level": "degraded",
        "sentence": "1 of 2 nodes up; requests at quorum go on, but no further node may fail",
    });
    let screen = text(&View::next(None, fixture(&response), at(0)), at(0), None, 60, 16);
    let expected =
        ["DEGRADED  1 of 2 nodes up; requests at quorum go on, but no", "          further node may fail"];
    assert_eq!(screen[..2], expected, "what may fail is read to its end");
    assert_eq!(screen[10], "n1: it is down: start it again, and it fetches what it", "{screen:#?}");
    assert!(screen[11].starts_with("… `gramme status`") && screen[12].starts_with("hints"), "{screen:#?}");
    assert_eq!(screen[15..], ["Press q to quit."], "{screen:#?}");
}

#[test]
fn a_ring_that_changes_says_how_far_it_is_and_what_it_waits_for() {
    let mut response = overview(vec![node("n0", "green", node_status(9_000, 0, 0))]);
    let number = |version: u64| json!({ "version": version, "lineage": 0 });
    response["change"] = json!({
        "layout": {
            "changing": true, "reads": number(4), "target": number(5), "head": number(5), "waiting": 0, "is_member": true,
            "awaited": [{ "name": "n3" }], "staged": [], "asking": [], "leaving": [],
        },
        "transfers": [{ "name": "n4", "arrived": 48, "coming": 16, "handing_over": 0, "bytes_per_s": 2 << 20 }],
        "problems": [{ "what": "n3 is down", "remedy": "start it again" }],
    });
    let screen = text(&View::next(None, fixture(&response), at(0)), at(0), None, 100, 30).join("\n");
    assert!(
        screen.contains(
            "ring     layout 4 -> 5 [#########...] 48 of 64 partitions received, 2.0 MiB/s, waiting for n3"
        ),
        "{screen}"
    );
    assert!(screen.contains("the ring: n3 is down: start it again"), "{screen}");
}

#[test]
fn latencies_and_names_are_short() {
    assert_eq!([850, 9_949, 9_950, 1_234_567].map(|us| millis(us).1), ["0.8", "9.9", "10", "1,235"]);
    assert_eq!(truncate("a-node-with-a-name-that-is-long").chars().count(), NAME_MAX);
}
