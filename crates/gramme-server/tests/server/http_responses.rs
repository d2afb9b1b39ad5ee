//! Tests the HTTP door's responses to people who explore it with curl or a browser.

use crate::cluster::{Cluster, ClusterConfig, ONE};
use gramme_testing::Redis;

const BROWSER: (&str, &str) = ("accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8");

#[test]
fn a_method_that_a_path_does_not_take_is_answered_with_the_one_that_was_meant() {
    let cluster = Cluster::start(&ONE);
    for (method, path, meant) in [
        ("POST", "/v1/kv/carts/u42", "this path does not accept POST: use PUT to write a key"),
        ("POST", "/v1/kv/carts?key=u42", "use PUT to write a key"),
        ("POST", "/v1/buckets/carts", "use PUT to change a bucket's settings"),
        ("DELETE", "/v1/buckets/carts", "POST to /v1/buckets/BUCKET/remove deletes"),
        ("PATCH", "/v1/users/ann", "use POST to add or change a user"),
        ("GET", "/v1/buckets/carts/remove", "this path accepts POST, not GET"),
        ("PUT", "/v1/cluster/staged", "this path accepts POST and DELETE, not PUT"),
    ] {
        let detail = cluster.request(0, method, path, &[], b"pen").problem(405);
        assert!(detail.contains(meant), "{method} {path}: {detail}");
    }
}

#[test]
fn a_bucket_that_wants_a_context_says_how_a_new_key_is_made() {
    let cluster = Cluster::start(&ONE);
    cluster.put(0, "/v1/buckets/strict", br#"{"require_context": true}"#).is(200);
    let refused = cluster.put(0, "/v1/kv/strict/new", b"x").problem(428);
    assert!(refused.contains("create a new key with If-None-Match: *"), "{refused}");
    cluster.request(0, "PUT", "/v1/kv/strict/new", &[("if-none-match", "*")], b"x").is(204);
}

/// Guards against CSRF: otherwise any web page could delete a visitor's bucket with a self-submitting form.
#[test]
fn pages_of_other_sites_change_nothing() {
    let cluster = Cluster::start(&ONE);
    let from = |site: &str, path: &str| cluster.request(0, "POST", path, &[("sec-fetch-site", site)], b"");
    for path in ["/v1/buckets/carts/remove", "/v1/kv/default/hits?add=1"] {
        let refused = from("cross-site", path).problem(403);
        assert!(refused.contains("cross-site requests"), "{path}: {refused}");
    }
    for (site, sum) in [("same-origin", "1"), ("same-site", "2"), ("none", "3")] {
        assert_eq!(from(site, "/v1/kv/default/hits?add=1").is(200).text(), sum);
    }
    let read = cluster.request(0, "GET", "/v1/kv/default/hits", &[("sec-fetch-site", "cross-site")], b"");
    assert_eq!(read.is(200).text(), "3", "a link may lead here");

    // Over plain HTTP, a browser sends only `Origin`. The test client sends `Host: localhost`.
    let add = |headers: &[(&str, &str)]| {
        cluster.request(0, "POST", "/v1/kv/default/hits?add=1", headers, b"").status
    };
    for origin in ["http://other.example", "http://localhost.other.example", "null"] {
        assert_eq!(add(&[("origin", origin)]), 403, "{origin}");
    }
    assert_eq!(add(&[("origin", "http://localhost:7400")]), 200);
    for through_a_proxy in [("x-forwarded-host", "proxy.example"), ("gramme-retry", "0")] {
        assert_eq!(add(&[("origin", "http://proxy.example"), through_a_proxy]), 200);
    }
}

/// Guards against DNS rebinding, after which a page's requests are same-origin.
#[test]
fn a_node_without_a_token_refuses_foreign_host_names() {
    let cluster =
        Cluster::start(&ClusterConfig { flags: vec![("security.hosts", "db.example".into())], ..ONE });
    let get = |host: &str, path: &str| cluster.request(0, "GET", path, &[("host", host)], b"");
    for own in ["localhost", "app.LOCALHOST:1", "127.0.0.1:7400", "10.0.0.4", "[::1]:7400", "DB.example.:80"]
    {
        assert_eq!(get(own, "/v1/kv").status, 200, "{own}");
    }
    for foreign in
        ["shop.invalid:7400", "shop", "localhost.shop.invalid", "127.0.0.1.shop.invalid", "a.db.example"]
    {
        assert!(get(foreign, "/v1/kv").problem(403).contains("security.hosts"), "{foreign}");
        assert_eq!([get(foreign, "/ui").status, get(foreign, "/livez").status], [403, 200], "{foreign}");
    }
    let bearer = format!("Bearer {}", crate::users::add(&cluster, "", "ada", &["admin"]));
    cluster.request(0, "GET", "/v1/kv", &[("host", "shop.invalid"), ("authorization", &bearer)], b"").is(200);
    assert!(get("shop.invalid", "/readyz?verbose").text().contains("ring: member\n"));
}

/// `If-None-Match` also applies to the 409 response that lists the siblings.
#[test]
fn a_key_with_several_values_is_sent_once_to_a_client_that_has_them() {
    let cluster = Cluster::start(&ONE);
    for value in ["pen", "ink"] {
        cluster.put(0, "/v1/kv/carts/ann", value.as_bytes()).is(204);
    }
    let both = cluster.get(0, "/v1/kv/carts/ann").is(409);
    let tag = both.header("etag").to_owned();
    assert!(
        cluster
            .request(0, "GET", "/v1/kv/carts/ann", &[("if-none-match", &tag)], b"")
            .is(304)
            .text()
            .is_empty()
    );
    cluster.put(0, "/v1/kv/carts/ann", b"cap").is(204);
    cluster.request(0, "GET", "/v1/kv/carts/ann", &[("if-none-match", &tag)], b"").is(409);
}

#[test]
fn the_keys_with_several_values_can_be_listed_alone() {
    let cluster = Cluster::start(&ONE);
    for key in ["a", "b", "c", "c", "d", "e", "e"] {
        cluster.put(0, &format!("/v1/kv/carts/{key}"), b"x").is(204);
    }
    let list = |query: &str| cluster.get(0, &format!("/v1/kv/carts?{query}")).is(200).text();
    let conflicts = list("conflicts=1");
    assert_eq!(conflicts.lines().count(), 2, "{conflicts}");
    assert!(conflicts.contains(r#""key":"c","siblings":2"#) && conflicts.contains(r#""key":"e""#));
    assert_eq!(list("conflicts=1&limit=1").lines().count(), 1, "it counts what is listed");
    assert_eq!(list("conflicts=0").lines().count(), 5);
    let refused = cluster.get(0, "/v1/kv/carts?conflicts=yes").problem(400);
    assert_eq!(refused, "conflicts is \"yes\": use 1 or 0");
}

#[test]
fn a_browser_shows_text_in_place_of_saving_it_and_programs_get_the_type_that_was_stored() {
    let cluster = Cluster::start(&ONE);
    const FORM: &str = "application/x-www-form-urlencoded";
    cluster.request(0, "PUT", "/v1/kv/b/curl", &[("content-type", FORM)], b"pen").is(204);
    cluster.put(0, "/v1/kv/b/untyped", "ä\n".as_bytes()).is(204);
    cluster.put(0, "/v1/kv/b/bytes", b"\x89PNG\r\n\x1a\n").is(204);
    cluster.request(0, "PUT", "/v1/kv/b/typed", &[("content-type", "text/csv")], b"a,b").is(204);
    for (path, shown, given) in [
        ("/v1/kv/b/curl", "text/plain; charset=utf-8", FORM),
        ("/v1/kv/b/untyped", "text/plain; charset=utf-8", "application/octet-stream"),
        ("/v1/kv/b/bytes", "application/octet-stream", "application/octet-stream"),
        ("/v1/kv/b/typed", "text/csv", "text/csv"),
        ("/v1/kv/b", "text/plain; charset=utf-8", "application/x-ndjson"),
    ] {
        assert_eq!(cluster.request(0, "GET", path, &[BROWSER], b"").header("content-type"), shown, "{path}");
        assert_eq!(cluster.get(0, path).header("content-type"), given, "{path}");
    }
    let metrics = cluster.request(0, "GET", "/metrics", &[BROWSER], b"").is(200);
    assert!(metrics.header("content-type").starts_with("text/plain"), "{}", metrics.header("content-type"));
}

#[test]
fn a_stored_page_runs_no_script_where_the_dashboard_keeps_its_token() {
    let cluster = Cluster::start(&ONE);
    let page = b"<script>steal(sessionStorage)</script>";
    cluster.request(0, "PUT", "/v1/kv/b/page", &[("content-type", "text/html")], page).is(204);
    cluster.request(0, "PUT", "/v1/kv/b/page", &[("content-type", "text/html")], page).is(204);
    cluster.request(0, "PUT", "/v1/kv/b/one", &[("content-type", "text/html")], page).is(204);
    for path in ["/v1/kv/b/one", "/v1/kv/b/page", "/v1/kv/b/none", "/v1/kv/b?values=1"] {
        let response = cluster.request(0, "GET", path, &[BROWSER], b"");
        assert_eq!(response.header("content-security-policy"), "sandbox; script-src 'none'", "{path}");
        assert_eq!(response.header("x-content-type-options"), "nosniff", "{path}");
    }
}

#[test]
fn mistakes_have_their_documented_problem_types() {
    let cluster = Cluster::start(&ONE);
    for (method, path, headers, body, status, kind) in [
        ("PUT", "/v1/kv/carts/k", &[("gramme-context", "x")][..], "x", 400, "bad_context"),
        ("GET", "/v1/kvs/carts/k", &[], "", 404, "unknown_path"),
        ("POST", "/v1/kv/carts/k", &[], "", 405, "unknown_method"),
        ("PUT", "/v1/buckets/few", &[], r#"{"n": 3}"#, 400, "n_is_per_cluster"),
    ] {
        let problem = cluster.request(0, method, path, headers, body.as_bytes()).is(status).json();
        assert_eq!(problem["type"], format!("urn:gramme:problem:{kind}"));
    }
}

#[test]
fn both_doors_take_quorums_of_homes() {
    let cluster = Cluster::start(&ONE);
    let reply = Redis::connect(cluster.resp(0)).call("GRAMME.PUT k x BUCKET carts W one PW 1");
    assert!(reply.contains("context"), "{reply}");
    let quorum = [("gramme-consistency", "r=quorum; pr=1; timeout=20000ms")];
    assert_eq!(cluster.request(0, "GET", "/v1/kv/carts/k", &quorum, b"").is(200).text(), "x");
}
