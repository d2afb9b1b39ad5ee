//! Tests of `/v1/elements`, which pages through collections and changes single elements, and of the summary of a collection.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::{HttpResponse, Redis};
use serde_json::{Value, json};

fn page(cluster: &Cluster, node: usize, key_and_query: &str) -> Value {
    cluster.get(node, &format!("/v1/elements/default/{key_and_query}")).is(200).json()
}

/// Returns one member of each element of a page.
fn column(page: &Value, member: &str) -> Value {
    page["elements"].as_array().unwrap().iter().map(|element| element[member].clone()).collect()
}

fn id(cluster: &Cluster, key: &str, index: usize) -> Value {
    page(cluster, 0, key)["elements"][index]["id"].clone()
}

fn change(
    cluster: &Cluster,
    node: usize,
    key: &str,
    headers: &[(&str, &str)],
    change: Value,
) -> HttpResponse {
    cluster.request(
        node,
        "POST",
        &format!("/v1/elements/default/{key}"),
        headers,
        change.to_string().as_bytes(),
    )
}

#[test]
pub(crate) fn a_large_sorted_set_is_paged_reversed_searched_and_summarised() {
    let cluster = Cluster::start(&THREE);
    let members: String = (1..2000).map(|score| format!(" {score} Player-{score}")).collect();
    assert_eq!(Redis::connect(cluster.resp(0)).call(&format!("ZADD board -inf last{members}")), ":2000");

    let first = page(&cluster, 1, "board");
    assert_eq!(
        (&first["type"], &first["count"], &first["found"]),
        (&json!("zset"), &json!(2000), &json!(2000))
    );
    assert_eq!(first["elements"].as_array().unwrap().len(), 100);
    assert_eq!(column(&page(&cluster, 1, "board?limit=2"), "value"), json!(["-inf", "1"]));
    assert_eq!(column(&page(&cluster, 2, "board?reverse=1&offset=1&limit=2"), "index"), json!([1998, 1997]));
    assert_eq!(column(&page(&cluster, 2, "board?offset=18446744073709551615"), "index"), json!([]));
    let found = page(&cluster, 2, "board?search=pLAYER-199&reverse=1&offset=9&limit=5");
    assert_eq!((&found["found"], column(&found, "name")), (&json!(11), json!(["Player-1990", "Player-199"])));

    let summary = cluster.request(1, "GET", "/v1/kv/default/board", &[("gramme-summary", "1")], b"").is(200);
    let text: Value = serde_json::from_str(summary.json()["siblings"][0]["text"].as_str().unwrap()).unwrap();
    assert_eq!((summary.header("gramme-type"), &text["count"]), ("zset", &json!(2000)));
    assert!(summary.text().len() < 1000, "{}", summary.text());
}

#[test]
fn a_page_of_large_values_ends_early() {
    let cluster = Cluster::start(&ONE);
    let item = vec![b'x'; 200_000];
    Redis::connect(cluster.resp(0)).call_raw(&[b"RPUSH", b"blobs", &item, &item, &item]);
    assert_eq!(column(&page(&cluster, 0, "blobs"), "index"), json!([0, 1]));
    assert_eq!(column(&page(&cluster, 0, "blobs?offset=2"), "index"), json!([2]));
}

#[test]
fn named_elements_are_added_renamed_and_removed_but_never_overwritten_unseen() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for (kind, value) in [("hash", json!("v")), ("set", Value::Null), ("zset", json!("1.5"))] {
        let send = |old: Value, name: &str| {
            change(
                &cluster,
                0,
                kind,
                &[],
                json!({ "type": kind, "old": old, "new": { "name": name, "value": value } }),
            )
        };
        send(Value::Null, "a").is(204);
        send(Value::Null, "b").is(204);
        assert!(send(Value::Null, "a").problem(412).contains("exists"));
        let a = id(&cluster, kind, 0);
        assert!(send(a.clone(), "b").problem(412).contains("exists"));
        send(a.clone(), "c").is(204);
        assert!(send(a, "d").problem(412).contains("has changed or is gone"));
        change(&cluster, 0, kind, &[], json!({ "type": kind, "old": id(&cluster, kind, 0) })).is(204);
    }
    transcript(&mut redis, &[("HGETALL hash", "[c v]"), ("SMEMBERS set", "[c]"), ("ZSCORE zset c", "1.5")]);

    let seen = id(&cluster, "zset", 0);
    redis.call("ZINCRBY zset 1 c");
    change(&cluster, 0, "zset", &[], json!({ "type": "zset", "old": seen })).problem(412);
    change(&cluster, 0, "zset", &[], json!({ "type": "zset", "old": id(&cluster, "zset", 0) })).is(204);
    assert_eq!(redis.call("EXISTS zset"), ":0");
}

#[test]
fn a_field_keeps_its_ttl_when_its_value_or_name_changes() {
    let cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[("HSETEX codes PXAT 4102444800123 FIELDS 1 a 1", ":1"), ("HSET codes z 1", ":1")],
    );
    for (node, name) in ["a", "b", "c"].into_iter().enumerate() {
        let new = json!({ "name": name, "value": "2" });
        change(
            &cluster,
            node,
            "codes",
            &[],
            json!({ "type": "hash", "old": id(&cluster, "codes", 0), "new": new }),
        )
        .is(204);
        assert_eq!(column(&page(&cluster, 0, "codes"), "expires"), json!(["2100-01-01T00:00:00.123Z", null]));
    }
    transcript(&mut redis, &[("HGETALL codes", "[c 2 z 1]")]);
}

#[test]
fn a_list_item_keeps_its_id_while_its_index_changes() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let send = |old: Value, new: Value| {
        change(&cluster, 0, "jobs", &[], json!({ "type": "list", "old": old, "new": new }))
    };
    redis.call("RPUSH jobs same same same");
    let [first, second] = [0, 1].map(|index| id(&cluster, "jobs", index));
    redis.call("LPOP jobs");
    send(first, Value::Null).problem(412);
    send(second, json!({ "value": "edited" })).is(204);
    send(Value::Null, json!({ "value": "head", "first": true })).is(204);
    send(Value::Null, json!({ "value": "tail" })).is(204);
    assert_eq!(redis.call("LRANGE jobs 0 -1"), "[head edited same tail]");
}

#[test]
fn a_stream_shows_only_its_entries_and_keeps_its_groups_and_counters() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for command in
        ["XADD log 1-1 kind login", "XGROUP CREATE log mail 0", "XREADGROUP GROUP mail ann STREAMS log >"]
    {
        redis.call(command);
    }
    let first = page(&cluster, 0, "log");
    assert_eq!(
        (column(&first, "name"), column(&first, "fields")),
        (json!(["1-1"]), json!([["kind", "login"]]))
    );
    let replace =
        json!({ "type": "stream", "old": id(&cluster, "log", 0), "new": { "fields": ["kind", "logout"] } });
    change(&cluster, 0, "log", &[], replace).is(204);
    assert_eq!(column(&page(&cluster, 0, "log?search=out"), "index"), json!([0]));
    let info = redis.call("XINFO STREAM log");
    assert!(
        info.contains("length :1") && info.contains("max-deleted-entry-id 1-1 entries-added :2"),
        "{info}"
    );

    let summary = cluster.request(0, "GET", "/v1/kv/default/log", &[("gramme-summary", "1")], b"").json();
    let summary: Value = serde_json::from_str(summary["siblings"][0]["text"].as_str().unwrap()).unwrap();
    assert_eq!(
        summary["groups"],
        json!([{ "name": "mail", "consumers": 1, "pending": 1, "last_delivered_id": "1-1" }])
    );
    assert!(redis.call("XREADGROUP GROUP mail ann STREAMS log >").contains("logout"));
}

#[test]
fn bytes_that_are_not_utf8_travel_as_base64() {
    let cluster = Cluster::start(&ONE);
    let new = json!({ "name": "/w==", "value": "AA==", "encoding": "base64" });
    change(&cluster, 0, "raw", &[], json!({ "type": "hash", "new": new })).is(204);
    assert_eq!(Redis::connect(cluster.resp(0)).call_raw(&[b"HSTRLEN", b"raw", b"\xff"]), ":1");
    let found = page(&cluster, 0, "raw?search=%ff");
    assert_eq!((column(&found, "name"), column(&found, "encoding")), (json!(["/w=="]), json!(["base64"])));
}

#[test]
pub(crate) fn a_retry_at_another_node_adds_nothing_and_a_condition_guards_a_new_key() {
    let cluster = Cluster::start(&THREE);
    let push = json!({ "type": "list", "new": { "value": "job" } });
    for node in 0..3 {
        let headers = [("idempotency-key", "once"), ("if-none-match", "*"), ("gramme-ttl", "600")];
        change(&cluster, node, "jobs", &headers, push.clone()).is(204);
    }
    change(&cluster, 1, "jobs", &[("if-none-match", "*")], push).problem(412);
    let mut redis = Redis::connect(cluster.resp(2));
    transcript(&mut redis, &[("LLEN jobs", ":1"), ("PERSIST jobs", ":1")]);
}

/// Regression test: the marks of the additions counted towards the size of the key's siblings.
#[test]
fn a_bucket_of_small_values_can_overwrite_a_collection_that_had_many_additions() {
    let cluster = Cluster::start(&ONE);
    cluster.put(0, "/v1/buckets/default", br#"{"value_bytes_max": 50}"#).is(200);
    for member in 0..40 {
        change(&cluster, 0, "tags", &[], json!({ "type": "set", "new": { "name": member.to_string() } }))
            .is(204);
    }
    cluster.request(0, "DELETE", "/v1/kv/default/tags", &[], b"").is(204);
    cluster.put(0, "/v1/kv/default/tags", b"none").is(204);
}

#[test]
pub(crate) fn edits_at_all_nodes_and_redis_increments_lose_no_update() {
    let mut cluster = Cluster::start(&THREE);
    Redis::connect(cluster.resp(0)).call("HSET stock pens 0");
    cluster.stop(2);
    cluster.restart(2);
    cluster.wait_connected(&[0, 1, 2]);
    let cluster = &cluster;
    std::thread::scope(|scope| {
        for node in 0..3 {
            scope.spawn(move || {
                let mut added = 0;
                while added < 10 {
                    let seen = page(cluster, node, "stock")["elements"][0].clone();
                    let pens = seen["value"].as_str().unwrap().parse::<u32>().unwrap() + 1;
                    let new = json!({ "name": "pens", "value": pens.to_string() });
                    let response = change(
                        cluster,
                        node,
                        "stock",
                        &[],
                        json!({ "type": "hash", "old": seen["id"], "new": new }),
                    );
                    match response.status {
                        204 => added += 1,
                        _ => assert_eq!(response.json()["outcome"], "not_applied"),
                    }
                }
            });
        }
        let mut redis = Redis::connect(cluster.resp(1));
        (0..20).for_each(|_| assert!(redis.call("HINCRBY stock pens 1").starts_with(':')));
    });
    assert_eq!(Redis::connect(cluster.resp(2)).call("HGET stock pens"), "50");
}

#[test]
fn bad_requests_are_refused_with_advice_and_change_nothing() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    redis.call("SET text v");
    for (query, advice) in [
        ("text", "holds a string"),
        ("k?limit=1001", "1 to 1000"),
        ("k?offset=-1", "0 or more"),
        ("k?reverse=x", "1 or 0"),
    ] {
        assert!(
            cluster.get(0, &format!("/v1/elements/default/{query}")).problem(400).contains(advice),
            "{query}"
        );
    }
    for (body, advice) in [
        (json!("pen"), "not a change"),
        (json!({ "type": "tree" }), "use hash, set"),
        (json!({ "type": "set" }), "give old, new or both"),
        (json!({ "type": "set", "old": "3" }), "not an element's id"),
        (json!({ "type": "hash", "new": { "name": "a" } }), "a name and a value"),
        (json!({ "type": "zset", "new": { "name": "a", "value": "nan" } }), "not a number"),
        (json!({ "type": "stream", "new": { "fields": ["a"] } }), "alternating"),
        (json!({ "type": "set", "new": { "name": "!", "encoding": "base64" } }), "invalid base64"),
    ] {
        let refusal = change(&cluster, 0, "k", &[], body).problem(400);
        assert!(refusal.contains(advice), "{refusal}");
    }
    let add = |name: String| json!({ "type": "set", "new": { "name": name } });
    change(&cluster, 0, "k", &[], add("x".repeat(2 << 20))).problem(413);
    assert!(
        change(&cluster, 0, "text", &[], add("a".into())).problem(412).contains("holds a string, not a set")
    );
    let in_siblings =
        cluster.request(0, "POST", "/v1/elements/carts?key=k", &[], add("a".into()).to_string().as_bytes());
    assert!(in_siblings.problem(400).contains("mode=lww"));
    cluster.get(0, "/v1/elements/default/k").problem(404);
}
