//! Two regions with four shards in each node, over a link of 10 Mbit/s and 100 ms.

use super::{SECOND_NS, SETTLE_S, on_links_between_regions, region_options, run_call};
use crate::harness::cluster::Cluster;
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::Fault;
use crate::workload::options::RegionOptions;
use crate::world::log::Trace;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::collection::{Edit, EditOp, Edits, Kind, visible};
use gramme_core::limits::{REGION_COMPARE_MS, REGION_REQUEST_MS};
use gramme_core::record::Content;
use gramme_core::ring::partition_of;
use gramme_core::{Key, RequestId};
use gramme_node::request::{AdminRequest, Get, Request, Response};
use gramme_node::rows;
use gramme_wire::{Done, Op, Put};

const BYTES_PER_S: u64 = 1_250_000;

fn start() -> Cluster {
    start_with(0, |_| {})
}

fn start_with(seed: u64, adjust: fn(&mut RegionOptions)) -> Cluster {
    let mut options = region_options(2);
    options.regions.iter_mut().for_each(adjust);
    (options.shards, options.partitions) = (4, 32);
    options.regions.iter_mut().for_each(|regions| regions.link_bytes_per_s = BYTES_PER_S);
    let world = options.new_world(seed, 0, Trace::Off);
    let cluster = Cluster::new(world.clone(), &options);
    (0..options.hosts).for_each(|host| cluster.start(host));
    world.run_until(2 * SETTLE_S * SECOND_NS);
    cluster
}

/// Writes values in the first region, and returns their keys.
fn write(cluster: &Cluster, count: u64, value_bytes: u64) -> Vec<Key> {
    let value = bytes::Bytes::from(vec![b'v'; value_bytes as usize]);
    let write_one = |number: u64| {
        let key = Key::new("photos", number.to_string().as_bytes()).expect("a valid key");
        let put = Put::new(key.clone(), Content::Value(value.clone()), RequestId((number + 1).into()));
        let response = run_call(cluster, SECOND_NS, 2 * (number as usize % 3), Request::Put(Box::new(put)));
        assert!(matches!(response, Some(Response::Done(_))));
        key
    };
    (0..count).map(write_one).collect()
}

/// Runs until the second region has all keys. Returns the time and the bytes that this took, in per cent of what their values need.
fn deliver(cluster: &Cluster, mut keys: Vec<Key>, value_bytes: u64, began: u64) -> (u64, u64) {
    let (world, bytes) = (cluster.world(), keys.len() as u64 * value_bytes);
    let has_arrived = |key: &Key| {
        let row = rows::key_row(partition_of(key, cluster.options().partitions), rows::KIND_DATA, key);
        [1, 3, 5].into_iter().any(|host| !world.with_disk(host, |disk| disk.knows_absent(&row)))
    };
    while !keys.is_empty() && world.now() - began < 100 * SECOND_NS {
        world.run_until(world.now() + SECOND_NS / 4);
        keys.retain(|key| !has_arrived(key));
    }
    let figures = (
        (world.now() - began) * BYTES_PER_S / bytes * 100 / SECOND_NS,
        world.links.borrow().carried_bytes * 100 / bytes,
    );
    assert_eq!((keys.len(), world.fatal_error()), (0, None));
    world.end();
    figures
}

/// Pages used to time out in the queue of the link, and were sent again behind the others: 80 MB delivered 5. And with the large values,
/// the second home of a partition used to pull too, while the page of the first was in that queue.
#[test]
fn a_catch_up_fills_the_link_and_sends_each_value_once() {
    for (seed, count, value_bytes) in [(0, 30, 1_000_000), (4, 30, 1_000_000), (0, 1000, 20_000)] {
        let cluster = start_with(seed, |_| {});
        on_links_between_regions(&cluster, |from, to| Fault::Cut { from, to });
        cluster.world().run_until(cluster.world().now() + 6 * SECOND_NS);
        let keys = write(&cluster, count, value_bytes);
        cluster.world().run_until(cluster.world().now() + SECOND_NS);
        on_links_between_regions(&cluster, |from, to| Fault::Mend { from, to });
        cluster.world().links.borrow_mut().carried_bytes = 0;
        let (time, bytes) = deliver(&cluster, keys, value_bytes, cluster.world().now());
        assert!(
            time <= 125 && bytes <= 120,
            "values of {value_bytes} bytes: {time} % of the time, {bytes} % of the bytes"
        );
    }
}

#[test]
fn the_fill_of_a_new_region_fills_the_link_and_sends_each_value_once() {
    let cluster = start_with(0, |regions| regions.are_linked = false);
    let (world, keys) = (cluster.world(), write(&cluster, 1000, 20_000));
    world.links.borrow_mut().carried_bytes = 0;
    for order in [AdminCommand::AddRegion { region: 1 }, AdminCommand::Commit] {
        cluster.inject(Fault::Order { host: 0, order });
        world.run_until(world.now() + SECOND_NS / 10);
    }
    // The time counts from the first data, after the regions have agreed on the link.
    let deadline = world.now() + 30 * SECOND_NS;
    while world.links.borrow().carried_bytes < 100_000 && world.now() < deadline {
        world.run_until(world.now() + SECOND_NS / 100);
    }
    let (time, bytes) = deliver(&cluster, keys, 20_000, world.now());
    assert!(time <= 125 && bytes <= 120, "{time} % of the time, {bytes} % of the bytes");
}

#[test]
fn a_burst_of_writes_is_not_sent_by_both_pushes_and_pulls() {
    let cluster = start();
    cluster.world().links.borrow_mut().carried_bytes = 0;
    let began = cluster.world().now();
    let (_, bytes) = deliver(&cluster, write(&cluster, 600, 50_000), 50_000, began);
    assert!(bytes <= 120, "{bytes} % of the bytes");
}

/// A failed audit used to leave no trace, and was repeated a day later.
#[test]
fn a_failed_audit_shows_its_error_until_a_retry_succeeds() {
    let cluster = start_with(0, |regions| regions.is_audit_daily = false);
    let world = cluster.world();
    write(&cluster, 200, 10);
    let errors_within = |seconds: u64, is_awaited: fn(&[String]) -> bool| {
        for _ in 0..2 * seconds {
            world.run_until(world.now() + SECOND_NS / 2);
            let status = run_call(&cluster, SECOND_NS, 0, AdminRequest::Repair.into());
            let Some(Response::Repair(status)) = status else { panic!("{status:?}") };
            let errors: Vec<String> =
                status.tasks.into_iter().flat_map(|task| task.errors).map(|(_, error)| error).collect();
            if is_awaited(&errors) {
                return Some(errors);
            }
        }
        None
    };
    // Greetings go on with the other nodes, so the region stays connected.
    let silent_links = || [(1, 0), (3, 0)];
    // An audit fails only if no other request has already found its remote home silent, so the links fail until one comes first.
    let errors = (0..30).find_map(|_| {
        // An audit needs the other region's frontier.
        world.run_until(world.now() + 2 * SETTLE_S * SECOND_NS);
        silent_links().into_iter().for_each(|(from, to)| cluster.inject(Fault::Cut { from, to }));
        let errors = errors_within(15, |errors| !errors.is_empty());
        silent_links().into_iter().for_each(|(from, to)| cluster.inject(Fault::Mend { from, to }));
        errors
    });
    assert!(errors.expect("an audit fails")[0].ends_with("its home does not answer"));
    errors_within(300, <[String]>::is_empty).expect("a retry succeeds");
    world.end();
}

/// The receiver used to fetch each state in several round trips, one state after another, and fell behind by seconds.
#[test]
fn the_writes_to_a_large_hash_reach_the_other_region_in_one_round_trip() {
    let cluster = start();
    let (world, key) = (cluster.world(), Key::new("users", b"names").expect("a valid key"));
    let ask = |request| {
        let began = world.now();
        let response = run_call(&cluster, 2 * SECOND_NS, 0, request);
        assert!(matches!(response, Some(Response::Done(_) | Response::Bucket(_))), "{response:?}");
        (world.now() - began) / 1_000_000
    };
    let set_fields = |fields: std::ops::Range<u64>| {
        let edit =
            |field: u64| Edit { name: field.to_string().into(), to: EditOp::Value(vec![b'v'; 100].into()) };
        let edits = Edits { kind: Kind::Hash, clears: false, list: fields.clone().map(edit).collect() };
        ask(Request::Put(Box::new(Put::with_op(key.clone(), Op::edit(edits), RequestId(fields.end.into())))))
    };
    let settings = BucketSettings { mode: Mode::Lww, regions: 1, ..BucketSettings::default_for("users") };
    ask(AdminRequest::SetBucket("users".to_owned(), settings).into());
    world.run_until(world.now() + 2 * SECOND_NS);
    set_fields(0..1000);

    let slowest_ms = (1000..1020).map(|field| set_fields(field..field + 1)).max();
    assert!(slowest_ms < Some(150), "{slowest_ms:?} ms");
    world.end();
}

/// The door asks for the confirmations of a run's keys one batch after another. A key that had expired and was reclaimed by then used to
/// fail the run, as if the other region were away.
#[test]
fn a_write_whose_tombstone_is_reclaimed_counts_as_confirmed_by_the_other_region() {
    let cluster = start();
    let (world, key) = (cluster.world(), Key::new("users", b"session").expect("a valid key"));
    let ask = |request| run_call(&cluster, 2 * SECOND_NS, 0, request);
    let settings = BucketSettings { mode: Mode::Lww, regions: 1, ..BucketSettings::default_for("users") };
    ask(AdminRequest::SetBucket("users".to_owned(), settings).into());
    world.run_until(world.now() + 2 * SECOND_NS);
    let write = |put| match ask(Request::Put(Box::new(put))) {
        Some(Response::Done(done)) => done,
        other => panic!("{other:?}"),
    };
    let Done { dot, context, .. } =
        *write(Put::new(key.clone(), Content::Value("open".into()), RequestId(1)));
    write(Put { context: Some(context), ..Put::new(key.clone(), Content::Tombstone, RequestId(2)) });

    world.run_until(world.now() + 90 * SECOND_NS);
    let read = ask(Request::Get(Get::new(key.clone())));
    assert!(matches!(&read, Some(Response::Got(got)) if got.record.is_empty()), "{read:?}");
    let response = ask(Request::Replicate(key.clone(), dot));
    assert!(matches!(response, Some(Response::Replicated)), "{response:?}");
    world.end();
}

/// A region counts as unreachable only after 4 s. By then a busy hash had dropped the marks of the first additions of the cut.
#[test]
fn a_removed_field_from_the_first_moment_of_a_cut_does_not_return_with_its_retry() {
    let cluster = start();
    let (world, key) = (cluster.world(), Key::new("users", b"cart").expect("a valid key"));
    let settings = BucketSettings { mode: Mode::Lww, ..BucketSettings::default_for("users") };
    run_call(&cluster, SECOND_NS, 0, AdminRequest::SetBucket("users".to_owned(), settings).into());
    world.run_until(world.now() + 2 * SECOND_NS);
    let edit = |host: usize, request: u128, name: &'static str, to: EditOp| {
        let edits = Edits { kind: Kind::Hash, clears: false, list: vec![Edit { name: name.into(), to }] };
        let put = Put { retry: host == 1, ..Put::with_op(key.clone(), Op::edit(edits), RequestId(request)) };
        let response = run_call(&cluster, SECOND_NS, host, Request::Put(Box::new(put)));
        assert!(matches!(response, Some(Response::Done(_))), "{response:?}");
    };

    on_links_between_regions(&cluster, |from, to| Fault::Cut { from, to });
    let cut_at = world.now();
    [0, 1].into_iter().for_each(|host| edit(host, 1, "pen", EditOp::Value("1".into())));
    edit(0, 2, "pen", EditOp::Remove);
    (3..600).for_each(|request| edit(0, request, "ink", EditOp::Value("1".into())));
    assert!(world.now() - cut_at < 3 * SECOND_NS, "the additions took {} ns", world.now() - cut_at);
    on_links_between_regions(&cluster, |from, to| Fault::Mend { from, to });
    // A comparison that began during the cut times out, and a pull needs two more.
    world.run_until(world.now() + (REGION_REQUEST_MS + 3 * REGION_COMPARE_MS) * 1_000_000);

    for host in [0, 1] {
        let read = run_call(&cluster, SECOND_NS, host, Request::Get(Get::new(key.clone())));
        let Some(Response::Got(got)) = read else { panic!("{read:?}") };
        let fields = visible(&got.record, 0).expect("the hash exists");
        assert_eq!(Vec::from_iter(fields.names()), ["ink"]);
    }
    world.end();
}
