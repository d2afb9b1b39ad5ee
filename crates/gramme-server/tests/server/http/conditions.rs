//! Tests of conditional writes.

use crate::cluster::{Cluster, ONE};
use gramme_testing::{Redis, until};

#[test]
fn a_read_tells_the_mode_by_which_a_client_decides_whether_its_update_needs_a_condition() {
    let cluster = Cluster::start(&ONE);
    assert_eq!(cluster.get(0, "/v1/kv/b/k").is(404).header("gramme-mode"), "siblings");
    cluster.put(0, "/v1/kv/default/k", b"v").is(204);
    assert_eq!(cluster.get(0, "/v1/kv/default/k").is(200).header("gramme-mode"), "lww");
}

/// Checks the table in docs/http.md, row by row.
#[test]
fn conditional_writes_do_what_the_table_says() {
    let cluster = Cluster::start(&ONE);
    let stale = "\"0000000000000001\"";
    // The key's state, and whether a write succeeds with: If-None-Match *, If-Match *, If-Match current and stale, If-None-Match current
    // and stale.
    let table = [
        ("absent", [true, false, false, false, true, true]),
        ("tombstone", [true, false, true, false, false, true]),
        ("value", [false, true, true, false, false, true]),
        ("siblings", [false, true, true, false, false, true]),
    ];
    for (state, succeeds) in table {
        for (column, succeeds) in succeeds.into_iter().enumerate() {
            let path = format!("/v1/kv/b/{state}-{column}");
            let puts = match state {
                "absent" => 0,
                "siblings" => 2,
                _ => 1,
            };
            (0..puts).for_each(|_| _ = cluster.put(0, &path, b"before").is(204));
            if state == "tombstone" {
                cluster.request(0, "DELETE", &path, &[], b"").is(204);
            }
            let current = cluster.get(0, &path).find("etag").unwrap_or("\"0000000000000002\"").to_owned();
            let condition = [
                ("if-none-match", "*"),
                ("if-match", "*"),
                ("if-match", &*current),
                ("if-match", stale),
                ("if-none-match", &*current),
                ("if-none-match", stale),
            ][column];
            let response = cluster.request(0, "PUT", &path, &[condition], b"after");
            let name = format!("{state}, {}: {}", condition.0, condition.1);
            if succeeds {
                let response = response.is(204);
                assert_eq!(response.header("gramme-siblings"), "1", "{name}");
                let got = cluster.get(0, &path).is(200);
                assert_eq!(got.text(), "after", "{name}");
                assert_eq!(response.header("etag"), got.header("etag"), "{name}");
            } else {
                let shown = ["etag", "gramme-context"].map(|header| response.find(header).is_some());
                assert_eq!(shown, [state != "absent"; 2], "{name}");
                let detail = response.problem(412);
                assert!(detail.starts_with("the key does not meet the condition"), "{name}: {detail}");
            }
        }
    }
}

#[test]
fn a_conditional_write_sent_again_under_its_name_is_no_failed_condition() {
    let cluster = Cluster::start(&ONE);
    let once = [("if-none-match", "*"), ("idempotency-key", "first order of ann")];
    cluster.request(0, "PUT", "/v1/kv/b/k", &once, b"x").is(204);
    cluster.request(0, "PUT", "/v1/kv/b/k", &once, b"x").is(204);
    let another = [("if-none-match", "*"), ("idempotency-key", "second order of ann")];
    cluster.request(0, "PUT", "/v1/kv/b/k", &another, b"x").problem(412);
    let etag = cluster.get(0, "/v1/kv/b/k").header("etag").to_owned();
    cluster.request(0, "DELETE", "/v1/kv/b/k", &[("if-match", "\"0000000000000001\"")], b"").problem(412);
    cluster.request(0, "DELETE", "/v1/kv/b/k", &[("if-match", &etag)], b"").is(204);
    cluster.get(0, "/v1/kv/b/k").is(404);
    cluster.request(0, "DELETE", "/v1/kv/b/k", &[("if-match", "*")], b"").problem(412);
}

/// Regression test: a client that renewed a session with `If-Match` used to bring it back after its expiry.
#[test]
fn the_etag_of_an_expired_value_matches_no_more() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let ttl = [("gramme-ttl", "1")];
    let written = ["default", "sessions"].map(|bucket| {
        let path = format!("/v1/kv/{bucket}/s1");
        (bucket, cluster.request(0, "PUT", &path, &ttl, b"ada").is(204).header("etag").to_owned(), path)
    });
    for (bucket, old, path) in written {
        until(|| cluster.get(0, &path).status == 404).unwrap();
        let current = cluster.get(0, &path).header("etag").to_owned();
        let list = format!("{old}, \"0000000000000001\"");
        for (method, query) in [("PUT", ""), ("DELETE", ""), ("POST", "?ttl=60")] {
            for tags in [&old, &list] {
                let refused =
                    cluster.request(0, method, &format!("{path}{query}"), &[("if-match", tags)], b"");
                assert_eq!(refused.is(412).header("etag"), current, "{method} {path} {tags}");
            }
        }
        let options = format!("BUCKET {bucket} IFMATCH {}", old.trim_matches('"'));
        assert_eq!(redis.call(&format!("GRAMME.PUT s1 ada {options}")), "(nil)");
        assert_eq!(redis.call(&format!("GRAMME.DEL s1 {options}")), "(nil)");
        assert!(redis.call(&format!("GRAMME.GET s1 BUCKET {bucket}")).contains(current.trim_matches('"')));
        if bucket == "default" {
            cluster.request(0, "POST", &format!("{path}?add=1"), &[("if-match", &old)], b"").problem(412);
            cluster.request(0, "PATCH", &path, &[("if-match", &old)], br#"{"a": "1"}"#).problem(412);
        }
        cluster.request(0, "PUT", &path, &[("if-none-match", &current)], b"bob").problem(412);
        cluster.get(0, &path).is(404);
        cluster.request(0, "PUT", &path, &[("if-match", &current)], b"bob").is(204);
        assert_eq!(cluster.get(0, &path).is(200).text(), "bob");
    }
}
