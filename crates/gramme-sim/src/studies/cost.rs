//! Makes a healthy cluster of three nodes serve the same request repeatedly, so that a profiler can count the instructions of one request
//! across all nodes. `scripts/instructions.py` does that, with valgrind.

use crate::harness::cluster::{CallResult, Cluster};
use crate::workload::options::{HOUR_MS, Healer, RunOptions};
use crate::world::World;
use crate::world::log::Trace;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::hlc::Stamp;
use gramme_core::limits::{AUDIT_MS, SCRUB_MS};
use gramme_core::record::{Content, checksum};
use gramme_core::{Context, Dot, Incarnation, Key, NodeId, Record, RequestId, Sibling};
use gramme_node::request::{AdminRequest, Call, Get, Request, Response};
use gramme_wire::Put;
use std::hint::black_box;
use std::process::ExitCode;
use std::rc::Rc;

/// Serve one kind of request repeatedly, for a profiler.
///
/// Example: valgrind --tool=callgrind target/release/gramme-sim cost put --count 1000
#[derive(Args, Clone, Copy, Debug)]
pub struct CostArguments {
    /// What to do.
    kind: Kind,
    /// How many times.
    #[arg(long, default_value_t = 1000)]
    count: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Overwrite a value: N=3, W=2.
    Put,
    /// Read a value: N=3, R=2.
    Get,
    /// Overwrite a record and encode it, then decode and merge it as another replica would.
    Record,
}

/// Runs the command.
pub fn run_cli(arguments: &CostArguments) -> ExitCode {
    match arguments.kind {
        Kind::Record => change_record(arguments.count),
        kind => serve(kind, arguments.count),
    }
    ExitCode::SUCCESS
}

/// Starts three healthy nodes with one shard each. `adjust` may change their other options.
pub(super) fn start_cluster(adjust: impl FnOnce(&mut RunOptions)) -> (Rc<World>, Cluster) {
    let mut options = RunOptions::draw(0);
    (options.hosts, options.n, options.shards, options.spares, options.partitions) = (3, 3, 1, 0, 16);
    (options.begin_unproven, options.expiry_after_ms, options.cache_bytes) = (false, HOUR_MS, 1 << 20);
    (options.wall_offset_ms, options.drift_ppm) = (vec![0; 3], vec![0; 3]);
    (options.healer, options.audit_ms) = (Healer::Exchange, AUDIT_MS);
    (options.disk.read_waits_permille, options.disk.is_log) = (0, false);
    options.has_short_journals = false;
    adjust(&mut options);
    let world = options.new_world(0, 0, Trace::Off);
    let cluster = Cluster::new(world.clone(), &options);
    (0..options.hosts).for_each(|host| cluster.start(host));
    world.run_until(SETTLED_NS);
    (world, cluster)
}

/// Lets the first node of a cluster serve a request for each of a few keys in turn.
fn serve(kind: Kind, count: u64) {
    // The options of seed 0 change as more are drawn. A scrub, or more idle time between the requests, would count as their cost.
    let (world, cluster) = start_cluster(|options| {
        (options.scrub_ms, options.usual_paths) = (SCRUB_MS, true);
        (options.net.base_us, options.net.jitter_us, options.net.straggler_permille) = (100, 0, 0);
        (options.disk.sync_us, options.disk.read_us) = (500, 50);
    });
    let settings = BucketSettings { mode: Mode::Lww, ..BucketSettings::default_for(BUCKET) };
    call(&world, &cluster, AdminRequest::SetBucket(BUCKET.to_string(), settings).into());
    for at in 0..WARM {
        send_request(&world, &cluster, Kind::Put, at);
    }
    for at in 0..count {
        send_request(&world, &cluster, kind, WARM + at);
    }
    world.end();
}

fn send_request(world: &Rc<World>, cluster: &Cluster, kind: Kind, at: u64) {
    let key = Key::new(BUCKET, format!("key:{:012}", at % KEYS).as_bytes()).expect("a key");
    let request = match kind {
        Kind::Get => Request::Get(Get::new(key)),
        Kind::Put | Kind::Record => {
            let request_id = RequestId(u128::from(at) + 1);
            Request::Put(Box::new(Put::new(key, Content::Value(value()), request_id)))
        }
    };
    call(world, cluster, request);
}

fn call(world: &Rc<World>, cluster: &Cluster, request: Request) {
    let cluster = cluster.clone();
    let call = Call::new(1000, request);
    let result = world.run_for(SETTLED_NS, async move { cluster.call(0, call).await });
    let failed =
        !matches!(&result, Some(CallResult::Answered(response)) if !matches!(response, Response::Failed(_)));
    assert!(!failed, "a healthy cluster serves every request: {result:?}");
}

fn change_record(count: u64) {
    let incarnation = Incarnation(7);
    let (mut here, mut there) = (Record::new(), Record::new());
    for n in 1..=count + WARM {
        let content = Content::Value(value());
        let sibling = Sibling {
            dot: Dot::new(incarnation, n),
            checksum: checksum(&content),
            content,
            stamp: Stamp::from_ms(1_700_000_000_000 + n),
            request: RequestId(u128::from(n)),
            author: NodeId(1),
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        };
        here = here.put(&Context::from_record(&here, None), sibling);
        let sent = decode_record(&encode_record(&here)).expect("what was just encoded decodes");
        there = there.join(&sent);
    }
    black_box(there);
}

fn value() -> Bytes {
    Bytes::from_static(&[b'v'; 100])
}

/// A last-write-wins bucket, like those of Redis clients.
const BUCKET: &str = "redis";
const KEYS: u64 = 16;
/// The number of warm-up writes, which fill the lists of remembered request ids.
const WARM: u64 = 40 * KEYS;
const SETTLED_NS: u64 = 10_000_000_000;
