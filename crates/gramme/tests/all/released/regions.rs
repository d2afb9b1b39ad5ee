//! Opens the two regions of each release, which were stopped during a network partition, and restores their backups.

use super::data::{assert_replies, level, redis_replies, relocate, rewrite, unpack};
use super::raw_http::send;
use crate::local::{Local, output_text};
use crate::regions::wait_for;
use serde_json::Value as Json;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::path::Path;

const US: Range<u16> = 0..3;
const EU: Range<u16> = 3..6;
/// The first port of the regions when they were recorded.
const OLD_PORT: u16 = 29_600;

#[test]
fn the_regions_of_release_fcea4cc0_catch_up_and_are_upgraded_together() {
    let cluster = reunite("fcea4cc0", |cluster| {
        let refusal = output_text(&cluster.run(0, &["cluster", "upgrade", "--yes"], b""));
        assert!(refusal.contains("region eu is unreachable"), "{refusal}");
    });
    assert_eq!([level(&cluster, US.start), level(&cluster, EU.start)], [3, 3]);
    cluster.ok(0, &["cluster", "upgrade", "--yes"], b"");
    wait_for(&[&LEVEL.to_string()], || level(&cluster, EU.start).to_string());
}

#[test]
fn the_regions_of_release_25fa660e_catch_up() {
    let cluster = reunite("25fa660e", |cluster| {
        assert_eq!([level(cluster, US.start), level(cluster, EU.start)], [4, 4]);
    });
    let cache = send(&cluster.address(EU.start), "GET /v1/buckets/redis-db-5", &[], b"").json();
    assert_eq!(cache["evict"], "lru", "{cache}");
}

/// Starts a release's regions, calls `while_cut`, and then connects them and waits until each has the other's keys.
fn reunite(release: &str, while_cut: impl FnOnce(&Local)) -> Local {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let (old_proxy, new_proxy) =
        (format!("127.0.0.1:{}", OLD_PORT + 3), proxy.local_addr().unwrap().to_string());
    let cluster = Local::start_on(EU.end, |dir, port| {
        unpack(&format!("{release}/regions.tar.gz"), dir);
        let dev = dir.join("dev");
        std::fs::rename(dir.join("data"), &dev).unwrap();
        for node in 0..EU.end {
            rewrite(&dev.join(format!("node-{node}/gramme.toml")), |text| {
                text.replace(&old_proxy, &new_proxy)
            });
        }
        [US, EU].into_iter().for_each(|nodes| relocate(&dev, nodes, port));
    });
    let expected = expected(cluster.dir.path());
    assert_replies(&cluster, US, &expected["us"]);
    assert_replies(&cluster, EU, &expected["eu"]);
    while_cut(&cluster);

    let port = cluster.port;
    std::thread::spawn(move || {
        for dialer in proxy.incoming().flatten() {
            std::thread::spawn(move || tunnel(&dialer, port));
        }
    });
    for (region, other) in [("us", EU.start), ("eu", US.start)] {
        for (commands, replies) in expected[region].as_object().unwrap() {
            wait_for(&[replies.as_str().unwrap()], || redis_replies(port + 10 * other + 1, commands));
        }
    }
    cluster
}

#[test]
fn an_incremental_backup_of_release_fcea4cc0_is_restored_into_a_new_cluster() {
    assert_restores("fcea4cc0");
}

#[test]
fn an_incremental_backup_of_release_25fa660e_is_restored_into_a_new_cluster() {
    assert_restores("25fa660e");
}

fn assert_restores(release: &str) {
    let cluster = Local::start(1);
    let dir = cluster.dir.path();
    unpack(&format!("{release}/regions.tar.gz"), dir);
    cluster.ok(0, &["restore", dir.join("backups").to_str().unwrap(), "--anew"], b"");
    assert_replies(&cluster, 0..1, &expected(dir)["us"]);
}

pub(super) fn expected(dir: &Path) -> Json {
    serde_json::from_slice(&std::fs::read(dir.join("expected.json")).unwrap()).unwrap()
}

/// Serves a CONNECT request for a node's old or new peer address. Both regions have moved, so neither knows where the other is.
fn tunnel(mut dialer: &TcpStream, port: u16) -> io::Result<()> {
    let mut reader = BufReader::new(dialer);
    let head: String =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let is_target = |first: u16, offset: u16| head.contains(&format!(":{} ", first + offset));
    let find = |first| (0..EU.end).map(|node| 10 * node + 2).find(|&offset| is_target(first, offset));
    let offset = find(port).or_else(|| find(OLD_PORT)).ok_or(io::ErrorKind::NotFound)?;
    let acceptor = TcpStream::connect(("127.0.0.1", port + offset))?;
    dialer.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    std::thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut reader, &mut &acceptor).and(acceptor.shutdown(Shutdown::Both)));
        io::copy(&mut &acceptor, &mut dialer).and(dialer.shutdown(Shutdown::Both))
    })
}
