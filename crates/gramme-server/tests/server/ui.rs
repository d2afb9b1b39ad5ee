//! Tests of the dashboard: its files, its security headers, and that the endpoints provide the fields that it reads. The binary's
//! `pages.rs` tests it in a browser.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::users::{add, request_as};
use serde_json::{Value as Json, json};

const SCRIPTS: [&str; 40] = [
    "main.js",
    "model.js",
    "ring.js",
    "latency.js",
    "panels.js",
    "session.js",
    "change.js",
    "plan.js",
    "changing.js",
    "write.js",
    "address.js",
    "attributes.js",
    "data.js",
    "differ.js",
    "editor.js",
    "entry.js",
    "follow.js",
    "json.js",
    "login.js",
    "merging.js",
    "plain.js",
    "shapes.js",
    "store.js",
    "value.js",
    "why.js",
    "chart.js",
    "collection.js",
    "controls.js",
    "element-inputs.js",
    "elements.js",
    "forms.js",
    "nodes.js",
    "requests.js",
    "svg.js",
    "regions.js",
    "bucket-mode.js",
    "note.js",
    "user.js",
    "drafts.js",
    "verdict.js",
];

#[test]
fn the_page_and_its_files_come_with_a_policy_that_lets_nothing_else_in() {
    let cluster = Cluster::start(&ONE);
    let page = cluster.get(0, "/ui").is(200);
    assert_eq!(page.header("content-type"), "text/html; charset=utf-8");
    let files = SCRIPTS.map(|name| (name, "text/javascript"));
    for (name, media) in files.into_iter().chain([("style.css", "text/css"), ("data.css", "text/css")]) {
        let file = cluster.get(0, &format!("/ui/{name}")).is(200);
        assert_eq!(file.header("content-type"), media);
        let policy = file.header("content-security-policy");
        assert_eq!(policy, page.header("content-security-policy"));
        assert!(policy.starts_with("default-src 'none'; script-src 'self'; style-src 'self'"), "{policy}");
        assert!(!policy.contains("unsafe") && policy.contains("frame-ancestors 'none'"), "{policy}");
        assert_eq!(file.header("x-content-type-options"), "nosniff");
        // The only URL in the files is the SVG namespace.
        let text = file.text().replace("http://www.w3.org/2000/svg", "");
        assert!(!text.contains("://"), "{name} names another place");
    }
    let text = page.text();
    assert!(!text.contains("://") && !text.contains("style=") && !text.contains("onclick"), "{text}");
    assert_eq!(cluster.get(0, "/ui/").is(308).header("location"), "../ui");
    assert!(cluster.get(0, "/ui/secrets.js").problem(404).contains("it is at /ui"));
    assert!(cluster.get(0, "/ui?x=1").problem(400).contains("takes none"));
}

#[test]
fn no_two_elements_of_the_page_have_the_same_id() {
    let page = Cluster::start(&ONE).get(0, "/ui").is(200).text();
    let mut ids = Vec::from_iter(page.split(" id=\"").skip(1).filter_map(|rest| rest.split('"').next()));
    ids.sort_unstable();
    assert!(ids.len() > 50);
    assert_eq!(ids.windows(2).find(|pair| pair[0] == pair[1]), None);
}

#[test]
fn a_node_hands_out_each_client_as_one_file() {
    let cluster = Cluster::start(&ONE);
    for (name, media, text) in [
        (
            "gramme.py",
            "text/x-python; charset=utf-8",
            include_str!("../../../../clients/python/gramme/__init__.py"),
        ),
        ("gramme.mjs", "text/javascript", include_str!("../../../../clients/js/gramme.mjs")),
        (
            "gramme.d.mts",
            "text/x-typescript; charset=utf-8",
            include_str!("../../../../clients/js/gramme.d.mts"),
        ),
    ] {
        let client = cluster.get(0, &format!("/ui/{name}")).is(200);
        assert_eq!(client.header("content-type"), media);
        assert_eq!(client.text(), text);
    }
}

#[test]
fn the_page_is_open_and_what_it_asks_for_is_not() {
    let flags = vec![("security.token", "correct-horse".to_owned())];
    let cluster = Cluster::start(&ClusterConfig { flags, ..THREE });
    for path in ["/ui", "/ui/", "/ui/main.js", "/ui/style.css"] {
        assert!([200, 308].contains(&cluster.get(0, path).status), "{path}");
    }
    for path in ["/v1/cluster/overview", "/v1/cluster/ring"] {
        cluster.get(0, path).problem(401);
    }
    let bearer = [("authorization", "Bearer correct-horse")];
    gramme_testing::until(|| {
        let overview = cluster.request(0, "GET", "/v1/cluster/overview", &bearer, b"").is(200).json();
        overview["nodes"].as_array().unwrap().iter().all(|node| node["says"]["node"]["name"] == node["name"])
    })
    .expect("the token that came with the settings opens the other nodes' doors");
}

#[test]
fn every_user_may_ask_for_the_own_name_and_permissions() {
    let cluster = Cluster::start(&ONE);
    let whoami = |token: &str| {
        let user = request_as(&cluster, 0, token, "GET", "/v1/whoami", &Json::Null).is(200).json();
        json!([user["user"], user["rights"]])
    };
    assert_eq!(whoami(""), json!(["default", ["admin"]]));
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:carts/shop-"]);
    assert_eq!(whoami(&shop), json!(["shop", ["read:carts/shop-"]]));
    cluster.get(0, "/v1/whoami").problem(401);
}

/// Returns the response fields that a script reads, which appear as paths such as 'says.node.hints'.
fn paths_read(text: &str) -> impl Iterator<Item = &str> {
    text.split('\'').filter(|word| {
        ["says.", "described."].iter().any(|root| word.starts_with(root)) && !word.contains(' ')
    })
}

#[test]
fn every_field_that_the_page_reads_is_in_the_answer() {
    let mut cluster = Cluster::start(&THREE);
    cluster.put(0, "/v1/kv/b/k", b"one").is(204);
    cluster.put(1, "/v1/kv/b/k", b"two").is(204);
    cluster.get(0, "/v1/kv/b/k").is(409);
    let overview = cluster.get(0, "/v1/cluster/overview").is(200).json();
    let mut read = 0;
    for script in SCRIPTS {
        let text = cluster.get(0, &format!("/ui/{script}")).text();
        for path in paths_read(&text) {
            let pointer = format!("/{}", path.replace('.', "/"));
            assert!(overview["nodes"][0].pointer(&pointer).is_some(), "{script} reads {path}: {overview:#}");
            read += 1;
        }
    }
    assert!(read > 15, "the page reads {read} fields by a path");
    for operation in ["get", "put"] {
        let counts = overview["nodes"][0]["says"]["latency"][operation].as_array().unwrap();
        assert_eq!(counts.iter().map(|pair| pair[1].as_u64().unwrap()).sum::<u64>(), 1, "{counts:?}");
    }
    assert_eq!(overview["nodes"][0]["says"]["conflicts"]["shown"], 1);
    let has = |json: &Json, keys: &[&str]| {
        keys.iter().for_each(|key| assert!(json.get(key).is_some(), "{key} is missing in {json:#}"));
    };
    has(&overview["verdict"], &["level", "sentence"]);
    has(&overview["nodes"][0], &["name", "state", "colour", "share", "problems", "described", "says"]);
    let change = &overview["change"];
    has(change, &["layout", "transfers", "plan", "history", "problems"]);
    let ring = [
        "reads", "target", "head", "waiting", "changing", "awaited", "progress", "staged", "asking",
        "leaving",
    ];
    has(&change["layout"], &ring);
    has(&change["layout"]["progress"][0], &["adopted", "filled", "reads", "emptied"]);
    has(
        &change["history"][0],
        &["version", "lineage", "hash", "members", "came", "went", "moved", "back_to"],
    );
    assert_eq!((&change["plan"], &change["problems"]), (&Json::Null, &Json::Array(Vec::new())));
    has(&overview["asked"], &["cluster", "version", "node", "layout"]);
    has(&overview["asked"]["layout"], &["version", "hash", "n", "partitions"]);

    let ring = cluster.get(0, "/v1/cluster/ring").is(200).json();
    has(&ring, &["version", "n", "partitions", "members", "homes"]);
    assert_eq!(ring["hash"], overview["asked"]["layout"]["hash"]);
    has(&ring["members"][0], &["name", "zone", "weight", "slots", "fair"]);
    assert_eq!(ring["homes"].as_array().unwrap().len(), 16);
    assert!(ring["homes"].as_array().unwrap().iter().all(|homes| homes.as_array().unwrap().len() == 3));
    assert_eq!((&ring["members"][0]["slots"], &ring["members"][0]["fair"]), (&16.into(), &16.0.into()));

    cluster.stop(2);
    let mut last = Json::Null;
    let result = gramme_testing::until(|| {
        last = cluster.get(0, "/v1/cluster/overview").is(200).json();
        last["nodes"][2]["state"] == "down"
    });
    assert_eq!(result, Ok(()), "{last:#}");
    assert_eq!((&last["verdict"]["level"], &last["nodes"][2]["says"]), (&"degraded".into(), &Json::Null));
    has(&last["nodes"][2]["problems"][0], &["what", "remedy"]);
}

#[test]
fn one_node_tells_the_past_latencies_of_all_that_answer() {
    let mut cluster = Cluster::start(&THREE);
    cluster.put(1, "/v1/kv/b/k", b"one").is(204);
    cluster.stop(2);
    let mut history = Json::Null;
    let result = gramme_testing::until(|| {
        history = cluster.get(0, "/v1/cluster/overview/latency").is(200).json();
        history["nodes"][1]["looks"].as_array().is_some_and(|snapshots| snapshots.len() > 1)
    });
    assert_eq!((result, &history["nodes"][2]), (Ok(()), &Json::Null), "{history:#}");
    let current = |node: usize| history["nodes"][node]["looks"].as_array().unwrap().last().unwrap();
    let has_puts = |node: usize| current(node)["put"][0].is_array();
    assert_eq!((&current(1)["ms_ago"], has_puts(0), has_puts(1)), (&0.into(), false, true), "{history:#}");
}

/// Regression test: the dashboard and `gramme ring` used to show a collection as a tombstone.
#[test]
fn homes_say_that_they_hold_a_collection() {
    let cluster = Cluster::start(&ONE);
    for bytes in [1, 20_000] {
        let fields = format!(r#"{{"pen": "{}"}}"#, "x".repeat(bytes));
        cluster.request(0, "PATCH", "/v1/kv/default/cart", &[], fields.as_bytes()).is(204);
        let sibling =
            &cluster.get(0, "/v1/ring/default/cart").is(200).json()["homes"][0]["holds"]["siblings"][0];
        assert_eq!((&sibling["deleted"], &sibling["bytes"]), (&false.into(), &(bytes + 23).into()));
    }
}

#[test]
fn a_listing_with_details_has_types_and_expiries_but_no_values() {
    let cluster = Cluster::start(&ONE);
    cluster.request(0, "PATCH", "/v1/kv/default/cart", &[], br#"{"pen": "1"}"#).is(204);
    cluster.request(0, "PUT", "/v1/kv/default/session", &[("gramme-ttl", "3600")], b"x").is(204);
    let line = |query: &str| -> Json {
        serde_json::from_str(&cluster.get(0, &format!("/v1/kv/default?{query}")).is(200).text()).unwrap()
    };
    let (cart, session) = (line("prefix=cart&details=1"), line("prefix=session&details=1"));
    assert_eq!((&cart["type"], cart.get("expires"), cart.get("values")), (&"hash".into(), None, None));
    assert_eq!((session.get("type"), session["expires"].is_string()), (None, true));
    assert_eq!(line("prefix=cart").get("type"), None);
}

#[test]
fn failed_requests_for_data_change_the_verdict() {
    let mut cluster = Cluster::start(&THREE);
    cluster.put(0, "/v1/kv/b/k", b"one").is(204);
    cluster.stop(2);
    for _ in 0..10 {
        cluster
            .request(0, "GET", "/v1/kv/b/k", &[("gramme-consistency", "r=all; timeout=20ms")], b"")
            .is(503);
    }
    let overview = cluster.get(0, "/v1/cluster/overview").is(200).json();
    let sentence = overview["verdict"]["sentence"].as_str().unwrap();
    assert!(sentence.ends_with("% of requests failed in the last 30 s"), "{sentence}");
    assert_eq!(overview["asked"]["latency"]["requests"], json!({ "total": 11, "failed": 10 }));
}

#[test]
fn the_compact_overview_has_the_same_size_for_each_node_in_a_larger_cluster() {
    let bytes_per_node = |nodes: usize| {
        let cluster = Cluster::start(&ClusterConfig { nodes, shards: &[1], ..THREE });
        cluster.put(0, "/v1/kv/b/k", b"one").is(204);
        let mut compact = Json::Null;
        gramme_testing::until(|| {
            let prefer = [("prefer", "return=minimal")];
            compact = cluster.request(0, "GET", "/v1/cluster/overview", &prefer, b"").is(200).json();
            compact["nodes"]
                .as_array()
                .unwrap()
                .iter()
                .all(|node| node["says"]["members"] == Json::Array(Vec::new()))
        })
        .expect("all nodes respond, and see each other as up");
        let carrying = compact["nodes"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|node| node["carries_per_s"].as_f64().unwrap() > 0.0);
        assert_eq!(carrying.count(), 3, "the key's homes");
        let full = cluster.get(0, "/v1/cluster/overview").is(200).json();
        assert_eq!(full["nodes"][0]["says"]["members"].as_array().unwrap().len(), nodes);
        compact.to_string().len() / nodes
    };
    let (small, large) = (bytes_per_node(3), bytes_per_node(8));
    assert!(large <= small + small / 10, "{small} and {large} bytes for each node");
}
