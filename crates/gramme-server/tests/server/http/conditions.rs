//! Tests of conditional writes.

use crate::cluster::{Cluster, ONE};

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
