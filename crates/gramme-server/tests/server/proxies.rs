//! Tests how the HTTP door works with browsers, caches and proxies.

use crate::cluster::{Cluster, ClusterConfig, ONE};

#[test]
fn no_cache_may_keep_what_another_client_can_change() {
    let flags = vec![("security.token", "correct-horse".to_owned())];
    let guarded = Cluster::start(&ClusterConfig { flags, ..ONE });
    let cluster = Cluster::start(&ONE);
    cluster.put(0, "/v1/kv/b/k", b"apples").is(204);
    for (path, status) in [
        ("/v1/kv/b/k", 200),
        ("/v1/kv/b/none", 404),
        ("/v1/kv/b", 200),
        ("/v1/buckets/b", 200),
        ("/v1/cluster/status", 200),
        ("/livez", 200),
        ("/nowhere", 404),
    ] {
        assert_eq!(cluster.get(0, path).is(status).header("cache-control"), "no-store", "{path}");
    }
    assert_eq!(guarded.get(0, "/v1/kv/b/k").is(401).header("cache-control"), "no-store");
    assert_eq!(
        cluster.get(0, "/ui").is(200).header("cache-control"),
        "no-cache",
        "a page asks whether it is new"
    );
}

#[test]
fn what_http_says_of_a_value_comes_back_with_it() {
    let cluster = Cluster::start(&ONE);
    let headers = [
        ("content-encoding", "gzip"),
        ("content-language", "de, en"),
        ("content-disposition", "attachment; filename=\"a.txt\""),
    ];
    let compressed = b"\x1f\x8b\x08packed";
    cluster.request(0, "PUT", "/v1/kv/b/k", &headers, compressed).is(204);
    let got = cluster.get(0, "/v1/kv/b/k").is(200);
    assert_eq!(got.body, compressed);
    for (name, value) in headers {
        assert_eq!(got.header(name), value);
    }
    let form = [("accept", "application/vnd.gramme.siblings+json")];
    let form = cluster.request(0, "GET", "/v1/kv/b/k", &form, b"").is(200);
    assert_eq!(form.find("content-encoding"), None, "the form itself is not packed");
    assert_eq!(form.json()["siblings"][0]["meta"]["http-content-encoding"], "gzip");

    cluster.put(0, "/v1/kv/b/plain", b"x").is(204);
    assert_eq!(cluster.get(0, "/v1/kv/b/plain").is(200).find("content-encoding"), None);
    let part =
        cluster.request(0, "PUT", "/v1/kv/b/k", &[("content-range", "bytes 0-0/9")], b"x").problem(400);
    assert_eq!(part, "partial writes are not supported: send the whole value, without Content-Range");
    assert_eq!(cluster.get(0, "/v1/kv/b/k").is(200).body, compressed);
}

#[test]
fn metadata_that_many_proxies_would_lose_is_taken_with_a_warning() {
    let cluster = Cluster::start(&ONE);
    let put =
        |name: &str, value: &str| cluster.request(0, "PUT", "/v1/kv/b/k", &[(name, value)], b"x").is(204);
    assert_eq!(put("gramme-meta-my-colour", "blue").find("gramme-warning"), None);
    let odd = put("gramme-meta-my_colour", "blue");
    assert!(odd.header("gramme-warning").ends_with("as gramme-meta-my_colour"));
    let context = odd.header("gramme-context");
    let long = "x".repeat(5000);
    let headers = [("gramme-context", context), ("gramme-meta-long", &long)];
    let large = cluster.request(0, "PUT", "/v1/kv/b/k2", &headers[1..], b"x").is(204);
    assert!(large.header("gramme-warning").contains("larger buffers"));
    assert_eq!(cluster.get(0, "/v1/kv/b/k2").is(200).header("gramme-meta-long"), long);
}

#[test]
fn a_reader_names_what_it_has_as_rfc_9110_has_it() {
    let cluster = Cluster::start(&ONE);
    cluster.put(0, "/v1/kv/b/k", b"apples").is(204);
    let tag = cluster.get(0, "/v1/kv/b/k").header("etag").to_owned();
    let other = "\"0000000000000001\"";
    let gzip_tag = format!("{}-gzip\"", tag.trim_end_matches('"'));
    let read = |conditions: &[(&str, &str)]| cluster.request(0, "GET", "/v1/kv/b/k", conditions, b"").status;
    for (name, value, status) in [
        ("if-none-match", &*tag, 304),
        ("if-none-match", &format!("W/{tag}"), 304),
        ("if-none-match", &gzip_tag, 304),
        ("if-none-match", &format!("{other}, \"of, another server\",{tag}"), 304),
        ("if-none-match", "*", 304),
        ("if-none-match", other, 200),
        ("if-none-match", "no tag", 200),
        ("if-match", &tag, 200),
        ("if-match", "*", 200),
        ("if-match", &format!("{other}, {tag}"), 200),
        ("if-match", other, 412),
    ] {
        assert_eq!(read(&[(name, value)]), status, "{name}: {value}");
    }
    assert_eq!(read(&[("if-none-match", &tag), ("if-match", other)]), 412, "If-Match is asked first");
    assert_eq!(read(&[("if-none-match", &tag), ("if-match", &tag)]), 304);

    // Preconditions are evaluated only if the response would otherwise carry a value.
    let any = [("if-none-match", "*"), ("if-match", other)];
    cluster.request(0, "GET", "/v1/kv/b/none", &any, b"").is(404);
    cluster.put(0, "/v1/kv/b/k", b"pears").is(204);
    assert_eq!(read(&any), 409);
}

#[test]
fn a_writer_behind_a_proxy_that_packs_answers_can_compare_and_set() {
    let cluster = Cluster::start(&ONE);
    let other = "\"0000000000000001\"";
    let date = "Sat, 21 Nov 2026 08:00:00 GMT";
    for (number, conditions) in [
        &[("if-match", "W/TAG")][..],
        &[("if-match", "PACKED")],
        &[("if-match", "\"0000000000000001\", TAG")],
        &[("if-match", "TAG"), ("if-none-match", other)],
        &[("if-match", "TAG"), ("if-unmodified-since", date)],
        &[("if-none-match", "\"0000000000000001\", \"0000000000000002\"")],
    ]
    .into_iter()
    .enumerate()
    {
        let path = format!("/v1/kv/b/{number}");
        cluster.put(0, &path, b"before").is(204);
        let tag = cluster.get(0, &path).header("etag").to_owned();
        let gzip_tag = format!("{}-gzip\"", tag.trim_end_matches('"'));
        let filled =
            conditions.iter().map(|(_, text)| text.replace("TAG", &tag).replace("PACKED", &gzip_tag));
        let filled: Vec<String> = filled.collect();
        let lines: Vec<(&str, &str)> =
            conditions.iter().zip(&filled).map(|((name, _), value)| (*name, &**value)).collect();
        cluster.request(0, "PUT", &path, &lines, b"after").is(204);
        assert_eq!(cluster.get(0, &path).is(200).text(), "after", "{lines:?}");
        if lines[0].0 == "if-match" {
            cluster.request(0, "PUT", &path, &lines, b"late").problem(412);
        }
    }
    let put = |lines: &[(&str, &str)]| cluster.request(0, "PUT", "/v1/kv/b/0", lines, b"no");
    put(&[("if-match", "\"of another server\"")]).problem(412);
    put(&[("if-match", "*"), ("if-none-match", "*")]).problem(412);
    put(&[("if-match", "*"), ("if-match", other)]).problem(400);
    let detail = put(&[("if-match", "0000000000000001")]).problem(400);
    assert!(detail.starts_with("if-match is 0000000000000001: use * or ETags returned by reads"), "{detail}");
    let detail = put(&[("if-unmodified-since", date)]).problem(400);
    assert!(detail.contains("use If-Match with an ETag"), "{detail}");
    assert_eq!(cluster.get(0, "/v1/kv/b/0").text(), "after");

    let once = [("if-match", "\"0000000000000001\""), ("if-none-match", other), ("idempotency-key", "once")];
    put(&once).problem(412);
    let once = [("if-none-match", "\"0000000000000001\", \"0000000000000002\""), ("idempotency-key", "once")];
    let first = put(&once).is(204);
    let again = put(&once).is(204);
    assert_eq!(first.header("etag"), again.header("etag"), "a write sent again is one write");
}

#[test]
fn keys_that_clients_would_take_out_of_a_path_stand_in_the_query() {
    let cluster = Cluster::start(&ONE);
    for (written, read) in [
        ("/v1/kv/b?key=..", "/v1/kv/b/.."),
        ("/v1/kv/b?key=.", "/v1/kv/b/%2E"),
        ("/v1/kv/b?key=drafts/../report", "/v1/kv/b/drafts%2F..%2Freport"),
        ("/v1/kv/b?key=a//b", "/v1/kv/b/a//b"),
        ("/v1/kv/b/?key=%FF%00+%2B", "/v1/kv/b/%FF%00%20+"),
    ] {
        cluster.put(0, written, written.as_bytes()).is(204);
        for path in [written, read] {
            assert_eq!(cluster.get(0, path).is(200).text(), written, "{path}");
        }
        cluster.get(0, &written.replace("/kv/", "/ring/").replace("/?", "?")).is(200);
        cluster.request(0, "DELETE", written, &[], b"").is(204);
        cluster.get(0, read).is(404);
    }
    // What remains of `..` and `../b` after a client has normalized the path.
    for path in ["/v1/kv/b/", "/v1/kv/b"] {
        let detail = cluster.put(0, path, b"x").problem(400);
        assert!(detail.ends_with("so pass such keys as ?key=.."), "{detail}");
    }
    assert!(cluster.put(0, "/v1/kv/", b"x").problem(404).contains("/v1/kv/BUCKET?key=KEY"));
    cluster.put(0, "/v1/kv/b?key=", b"x").problem(400);
    cluster.put(0, "/v1/kv/b/k?key=k", b"x").problem(400);
}

#[test]
fn the_root_leads_a_browser_to_the_dashboard() {
    let flags = vec![("security.token", "correct-horse".to_owned())];
    for cluster in [Cluster::start(&ONE), Cluster::start(&ClusterConfig { flags, ..ONE })] {
        let browser = [("accept", "text/html,application/xhtml+xml,*/*;q=0.8")];
        assert_eq!(cluster.request(0, "GET", "/", &browser, b"").is(302).header("location"), "ui");
        assert!(cluster.get(0, "/").problem(404).contains("the dashboard is at /ui"));
    }
}
