//! Opens the two regions of each release, which were stopped during a network partition, and restores their backups.

use super::data::{assert_replies, expected, redis_replies, relocate, rewrite, unpack};
use super::raw_http::send;
use crate::local::Local;
use crate::regions::wait_for;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;

const US: Range<u16> = 0..3;
const EU: Range<u16> = 3..6;
/// The first port of the regions when they were recorded.
const OLD_PORT: u16 = 29_600;

#[test]
fn the_regions_of_release_fcea4cc0_catch_up() {
    assert_reunite("fcea4cc0");
}

#[test]
fn the_regions_of_release_25fa660e_catch_up() {
    assert_reunite("25fa660e");
}

#[test]
fn the_regions_of_release_1f02bb40_catch_up() {
    assert_reunite("1f02bb40");
}

/// Starts a release's regions, connects them, and waits until each has the other's keys.
fn assert_reunite(release: &str) {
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
    let cache = send(&cluster.address(EU.start), "GET /v1/buckets/redis-db-5", &[], b"").json();
    assert_eq!(cache["evict"], "lru", "{cache}");
}

#[test]
fn an_incremental_backup_of_release_fcea4cc0_is_restored_into_a_new_cluster() {
    assert_restores("fcea4cc0");
}

#[test]
fn an_incremental_backup_of_release_25fa660e_is_restored_into_a_new_cluster() {
    assert_restores("25fa660e");
}

#[test]
fn an_incremental_backup_of_release_1f02bb40_is_restored_into_a_new_cluster() {
    assert_restores("1f02bb40");
}

fn assert_restores(release: &str) {
    let cluster = Local::start(1);
    let dir = cluster.dir.path();
    unpack(&format!("{release}/regions.tar.gz"), dir);
    cluster.ok(0, &["restore", dir.join("backups").to_str().unwrap(), "--anew"], b"");
    assert_replies(&cluster, 0..1, &expected(dir)["us"]);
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
