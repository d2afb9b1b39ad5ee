//! Regions with real processes: linking a new one, and cutting and restoring the link.

use crate::local::{Local, free_ports, gramme, output_text};
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

const ALERTS: &str = include_str!("../../../../deploy/prometheus/alerts.yml");
const GRAFANA: &str = include_str!("../../../../deploy/grafana/gramme.json");

/// Repeats `observe` until its text contains all of `expected`.
pub(crate) fn wait_for(expected: &[&str], mut observe: impl FnMut() -> String) {
    let mut text = String::new();
    let waited = gramme_testing::until(|| {
        text = observe();
        expected.iter().all(|part| text.contains(part))
    });
    assert!(waited.is_ok(), "{expected:?} never appeared: {text}");
}

/// Runs a command against the node with this HTTP port, and returns all its output.
pub(crate) fn run(port: u16, line: &str) -> String {
    let mut command = gramme(&line.split(' ').collect::<Vec<_>>());
    command.env("GRAMME_TIMEOUT_FACTOR", gramme_testing::TIMEOUT_FACTOR);
    output_text(&command.env("GRAMME_NODE", format!("http://127.0.0.1:{port}")).output().unwrap())
}

/// Sends an inline Redis command to the node with this HTTP port, and returns the last line of the reply.
pub(crate) fn redis(port: u16, command: &str) -> String {
    let mut socket = TcpStream::connect(("127.0.0.1", port + 1)).unwrap();
    write!(socket, "{command}\r\n").unwrap();
    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    let first = lines.next().unwrap();
    if first.starts_with('$') && first != "$-1" { lines.next().unwrap() } else { first }
}

fn metrics(port: u16) -> String {
    http(port, "GET /metrics", "")
}

/// Sends an HTTP request, and returns the whole response.
pub(crate) fn http(port: u16, request: &str, body: &str) -> String {
    let (mut socket, length) = (TcpStream::connect(("127.0.0.1", port)).unwrap(), body.len());
    let head =
        format!("{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}");
    socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn what_both_regions_wrote_during_a_cut_is_everywhere_afterwards() {
    let cluster = Local::start_regions(2);
    let (us, eu) = (cluster.port, cluster.port + 20);
    cluster.ok(0, &["put", "carts", "ann", "pen"], b"");
    wait_for(&["pen"], || run(eu, "get carts ann"));

    cluster.control(&["cut"]);
    for (node, port, item, command) in
        [(0, us, "apple", "INCRBY visits 300"), (2, eu, "melon", "INCRBY visits 45")]
    {
        cluster.ok(node, &["put", "carts", "bob", item], b"");
        assert!(redis(port, command).starts_with(':'));
    }
    wait_for(&["HEALTHY", "region eu: it has been unreachable", " writes wait"], || run(us, "status"));
    wait_for(&["gramme_region_up{region=\"us\"} 0"], || metrics(eu));

    cluster.control(&["restore"]);
    for port in [us, us + 10, eu, eu + 10] {
        wait_for(&["apple", "melon"], || run(port, "get carts bob --siblings"));
        wait_for(&["345"], || redis(port, "GET visits"));
    }
    let words = [ALERTS, GRAFANA]
        .into_iter()
        .flat_map(|text| text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let mut expected: Vec<&str> = words.filter(|word| word.starts_with("gramme_region_")).collect();
    expected.extend(["gramme_region_up{region=\"eu\"} 1", "gramme_region_sent_bytes_total{region=\"eu\"}"]);
    wait_for(&expected, || metrics(us));
}

#[test]
fn one_region_runs_the_commands_of_both_and_a_write_can_wait_for_the_other() {
    let cluster = Local::start_regions(2);
    let (us, eu) = (cluster.port, cluster.port + 20);
    wait_for(&["commands_in", "us"], || run(us, "bucket set default commands_in=us"));
    cluster.ok(0, &["bucket", "set", "orders", "regions=1"], b"");
    for port in [us + 10, eu, eu + 10] {
        wait_for(&["commands_in"], || run(port, "bucket get default"));
        wait_for(&["regions"], || run(port, "bucket get orders"));
        wait_for(&["$-1"], || redis(port, "GET tickets"));
    }
    let take_tickets = |port| std::thread::spawn(move || [(); 10].map(|()| redis(port, "INCR tickets")));
    let clients = [us, us + 10, eu, eu + 10].map(take_tickets);
    let tickets: BTreeSet<String> = clients.into_iter().flat_map(|client| client.join().unwrap()).collect();
    assert_eq!(tickets, (1..=40).map(|number| format!(":{number}")).collect());
    let response = http(us, "PUT /v1/kv/orders/first", "paid");
    assert!(response.contains("; regions=1\r\n"), "{response}");

    cluster.control(&["cut"]);
    assert!(run(eu, "get orders first").contains("paid"));
    assert!(run(us, "put orders second paid").contains("region eu has not confirmed it"));
    wait_for(&["region us: it has been unreachable"], || run(eu, "status"));
    wait_for(&["run in region us", "not_applied"], || redis(eu, "SET lock eu NX"));
    assert_eq!(redis(us, "SET lock us NX"), "+OK");

    cluster.control(&["restore"]);
    wait_for(&["paid"], || run(eu, "get orders second"));
    wait_for(&["$-1"], || redis(eu, "SET lock eu NX"));
}

#[test]
fn commands_in_names_this_region_after_its_first_node_has_left() {
    let cluster = Local::start_regions(1);
    let (eu, us) = (cluster.port + 10, cluster.port + 20);
    cluster.control(&["add"]);
    cluster.ok(0, &["cluster", "leave", "node-0"], b"");
    let plan: Json = serde_json::from_str(&cluster.ok(0, &["cluster", "plan", "--json"], b"")).unwrap();
    cluster.ok(0, &["cluster", "commit", plan["hash"].as_str().unwrap()], b"");
    wait_for(&["HEALTHY   1 of 1 node up"], || run(us, "status"));

    cluster.ok(2, &["bucket", "set", "default", "commands_in=us"], b"");
    for (port, ticket) in [(us, ":1"), (eu, ":2")] {
        wait_for(&["\"commands_in\":\"us\""], || run(port, "bucket get default --json").replace(' ', ""));
        wait_for(&[ticket], || redis(port, "INCR tickets"));
    }
}

#[test]
fn the_backup_of_a_lost_region_brings_back_what_only_it_had() {
    let (cluster, backups) = (Local::start_regions(1), tempfile::tempdir().unwrap());
    let (us, eu, backups) = (cluster.port, cluster.port + 10, backups.path().display());
    for key in ["changed", "deleted"] {
        assert_eq!(redis(us, &format!("SET {key} old")), "+OK");
        wait_for(&["old"], || redis(eu, &format!("GET {key}")));
    }
    cluster.control(&["cut"]);
    assert_eq!([redis(eu, "SET changed new"), redis(eu, "SET added new")], ["+OK", "+OK"]);
    wait_for(&["3 records"], || run(eu, &format!("backup create {backups}")));
    assert_eq!(redis(us, "DEL deleted"), ":1");
    cluster.ok(0, &["cluster", "region", "remove", "eu", "--lost"], b"");
    let plan: Json = serde_json::from_str(&cluster.ok(0, &["cluster", "plan", "--json"], b"")).unwrap();
    cluster.ok(0, &["cluster", "commit", plan["hash"].as_str().unwrap(), "--wait"], b"");

    cluster.ok(0, &["restore", &backups.to_string()], b"");
    assert_eq!(
        ["changed", "added", "deleted"].map(|key| redis(us, &format!("GET {key}"))),
        ["new", "new", "$-1"]
    );
}

/// Regression test: it took the region that had the newest backup, and so hid this one's states from `--at` too.
#[test]
fn a_restore_takes_its_own_regions_backup_although_another_has_a_newer_one() {
    let (cluster, backups) = (Local::start_regions(1), tempfile::tempdir().unwrap());
    let (us, eu, backups) = (cluster.port, cluster.port + 10, backups.path().display());
    for (port, value) in [(us, "saved"), (eu, "mistake")] {
        assert_eq!(redis(port, &format!("SET k {value}")), "+OK");
        [us, eu].into_iter().for_each(|port| wait_for(&[value], || redis(port, "GET k")));
        wait_for(&["1 record"], || run(port, &format!("backup create {backups}")));
    }
    let restored = run(us, &format!("restore {backups} --overwrite --yes"));
    assert!(restored.contains("is newer, but from another cluster or region"), "{restored}");
    assert_eq!(redis(us, "GET k"), "saved");
}

#[test]
fn commands_in_needs_the_mode_too_if_no_client_has_selected_the_database() {
    let cluster = Local::start_regions(1);
    wait_for(&["exit status: 0"], || run(cluster.port, "bucket set redis-db-1 mode=lww commands_in=us"));
    let refusal = run(cluster.port, "bucket set default mode=siblings commands_in=us");
    assert!(refusal.contains("set mode=lww too"), "{refusal}");
}

#[test]
fn the_first_select_in_one_region_keeps_the_settings_that_the_other_has_made() {
    let cluster = Local::start_regions(1);
    let (us, eu) = (cluster.port, cluster.port + 10);
    cluster.control(&["cut"]);
    wait_for(&["exit status: 0"], || run(us, "bucket set redis-db-1 mode=lww commands_in=us"));
    assert_eq!(redis(eu, "SELECT 1"), "+OK");

    cluster.control(&["restore"]);
    for port in [eu, us] {
        wait_for(&["\"commands_in\":\"us\""], || run(port, "bucket get redis-db-1 --json").replace(' ', ""));
    }
}

#[test]
fn a_script_cannot_select_a_database_whose_commands_run_in_another_region() {
    let cluster = Local::start_regions(1);
    let (us, eu) = (cluster.port, cluster.port + 10);
    wait_for(&["exit status: 0"], || run(us, "bucket set redis-db-1 mode=lww commands_in=us"));
    wait_for(&["\"commands_in\":\"us\""], || run(eu, "bucket get redis-db-1 --json").replace(' ', ""));

    let lock = "EVAL \"redis.call('select', 1) return redis.call('set', 'lock', 1, 'nx')\" 0";
    for script in [lock, "EVAL \"return redis.call('flushall')\" 0"] {
        let refusal = redis(eu, script);
        assert!(refusal.contains("run in different regions"), "{refusal}");
    }
    assert_eq!(redis(us, lock), "+OK");
}

/// Subscribes to `expired` at a node, and yields the keys that begin with `session:`.
fn expired_sessions(port: u16) -> impl Iterator<Item = String> {
    wait_for(&["+OK"], || redis(port, "CONFIG SET notify-keyspace-events Ex"));
    let mut socket = TcpStream::connect(("127.0.0.1", port + 1)).unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    socket.write_all(b"SUBSCRIBE __keyevent@0__:expired\r\n").unwrap();
    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    lines.find(|line| line == ":1").unwrap();
    lines.filter(|line| line.starts_with("session:"))
}

/// Each region used to hear only of the keys that it had replaced with a tombstone before the other did.
#[test]
fn each_region_hears_of_every_expired_key() {
    let cluster = Local::start_regions(1);
    let (us, eu) = (cluster.port, cluster.port + 10);
    let subscribers = [us, eu].map(expired_sessions);
    cluster.ok(0, &["bucket", "set", "default", "regions=1"], b"");
    let script =
        "EVAL \"for n = 1, 300 do redis.call('set', 'session:' .. n, 1, 'px', 2000 + n) end return 1\" 0";
    assert_eq!(redis(us, script), ":1");
    for keys in subscribers {
        assert_eq!(keys.take(300).collect::<BTreeSet<_>>().len(), 300);
    }
}

#[test]
fn a_region_hears_of_keys_that_expired_before_their_values_arrived() {
    let cluster = Local::start_regions(1);
    let (us, eu) = (cluster.port, cluster.port + 10);
    let [in_us, in_eu] = [us, eu].map(expired_sessions);
    cluster.control(&["cut"]);
    let script = "EVAL \"for n = 1, 100 do redis.call('set', 'session:' .. n, 1, 'px', 50) end return 1\" 0";
    assert_eq!(redis(us, script), ":1");
    let expired: BTreeSet<String> = in_us.take(100).collect();
    assert_eq!(expired.len(), 100);

    cluster.control(&["restore"]);
    assert_eq!(in_eu.take(100).collect::<BTreeSet<_>>(), expired);
}

#[test]
fn a_client_that_moves_reads_its_own_write_or_is_refused() {
    let cluster = Local::start_regions(1);
    let write = |value| {
        let done = cluster.ok(0, &["put", "carts", "ann", value, "--replace", "--json"], b"");
        serde_json::from_str::<Json>(&done).unwrap()["context"].as_str().unwrap().to_owned()
    };
    let read = |context: &str| run(cluster.port + 10, &format!("get carts ann --min={context}"));
    let first = write("pen");
    wait_for(&["pen"], || read(&first));

    cluster.control(&["cut"]);
    let second = write("ink");
    let refusal = read(&second);
    assert!(refusal.starts_with("exit status: 1") && !refusal.contains("pen\n"), "{refusal}");

    cluster.control(&["restore"]);
    wait_for(&["ink"], || read(&second));
}

#[test]
fn a_new_region_asks_to_be_linked_and_then_gets_the_old_data() {
    let cluster = Local::start(1);
    let (us, eu) = (cluster.port, free_ports(1));
    cluster.ok(0, &["put", "carts", "ann", "pen"], b"");
    // At 1 MiB per second, these take a while to arrive.
    let photos = (0..24).map(|number| format!("photo-{number}"));
    photos.clone().for_each(|key| _ = cluster.ok(0, &["put", "default", &key], &[b'x'; 400_000]));
    assert!(!run(us, "status --json").contains("\"region") && !metrics(us).contains("gramme_region"));

    let mut server = start_new_region(&cluster, eu);
    wait_for(&["region eu: it asks to be linked"], || run(us, "status"));
    wait_for(&["region us: it has not linked this region"], || run(eu, "status"));

    cluster.ok(0, &["cluster", "region", "add", "eu"], b"");
    let plan: Json = serde_json::from_str(&cluster.ok(0, &["cluster", "plan", "--json"], b"")).unwrap();
    assert!(plan["region_effects"][0].as_str().unwrap().starts_with("links region eu"), "{plan}");
    cluster.ok(0, &["cluster", "commit", plan["hash"].as_str().unwrap(), "--wait"], b"");
    wait_for(&["gramme_region_up{region=\"us\"} 1"], || metrics(eu));
    assert!(run(eu, "get carts ann").contains("pen"), "a key that has not arrived is fetched");
    assert!(photos.clone().take(4).all(|key| redis(eu, &format!("GET {key}")).len() == 400_000));
    assert_eq!(redis(eu, "GET no-such-photo"), "$-1");
    let exists = format!("EXISTS {}", photos.collect::<Vec<_>>().join(" "));
    wait_for(&[":24"], || redis(eu, &exists));
    run(eu, "put carts bob melon");
    wait_for(&["melon"], || run(us, "get carts bob"));
    server.kill().unwrap();
    server.wait().unwrap();
}

/// Starts a region `eu` with one node, which the cluster has not linked.
pub(crate) fn start_new_region(cluster: &Local, eu: u16) -> std::process::Child {
    let dir = cluster.dir.path();
    let list =
        format!("[[node]]\nname = \"e1\"\naddress = \"127.0.0.1:{}\"\nhttp = \"127.0.0.1:{eu}\"\n", eu + 2);
    std::fs::write(dir.join("eu.toml"), list).unwrap();
    let init = "cluster init --nodes eu.toml --n 1 --region eu --of us=dev --out eu";
    let output = gramme(&init.split(' ').collect::<Vec<_>>()).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
    // The server stops when its stdin closes, also if this test fails.
    let mut server = gramme(&["server", "--with-parent", "--config", "eu/e1/gramme.toml"]);
    server.env("GRAMME_REGIONS__MB_PER_S", "1");
    server.current_dir(dir).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
}
