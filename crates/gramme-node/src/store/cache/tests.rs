use super::*;
use gramme_core::record::checksum;
use gramme_core::{Content, Context, Dot, Incarnation, NodeId, Record, RequestId, Sibling, Stamp};

fn row(name: &str) -> Bytes {
    Bytes::copy_from_slice(name.as_bytes())
}

fn value(bytes: usize, content_type: &'static str) -> Rc<StoredRecord> {
    let content = Content::Value(Bytes::from(vec![b'x'; bytes]));
    let sibling = Sibling {
        checksum: checksum(&content),
        content,
        dot: Dot::new(Incarnation(1), 1),
        stamp: Stamp::from_ms(1_760_000_000_000),
        request: RequestId(1),
        author: NodeId(1),
        ttl_ms: 3_000,
        content_type: Bytes::from_static(content_type.as_bytes()),
        meta: Vec::new(),
    };
    Rc::new(StoredRecord::new(&Record::new().put(&Context::blind(), sibling)))
}

fn session() -> Rc<StoredRecord> {
    value(30, "")
}

#[test]
fn a_record_that_is_read_stays_and_the_others_are_evicted() {
    let mut cache = Cache::new(4000, 7);
    cache.insert(&row("used"), session());
    for n in 0..100 {
        cache.insert(&row(&format!("passing {n}")), session());
        assert_eq!(
            cache.get(&row("used")).map(|stored| stored.encoded.clone()),
            Some(session().encoded.clone())
        );
    }
    assert!(cache.get(&row("passing 0")).is_none());
}

#[test]
fn a_full_cache_stays_full_and_never_exceeds_its_size() {
    let mut cache = Cache::new(2 * SEGMENT_BYTES, 7);
    for n in 0..5000 {
        let row = row(&(n % 4000).to_string());
        cache.insert(&row, value(1000 + n % 2000, ["", "text/plain"][n % 2]));
        assert!(cache.get(&row).is_some() && cache.bytes <= cache.bytes_max);
        assert!(n < 3000 || cache.unfilled_bytes(usize::MAX) < 10_000, "after {n} rows");
    }
    let costs = cache.segments.iter().flat_map(Segment::values).map(|entry| entry.cost as usize);
    assert_eq!(cache.bytes, costs.sum());
}

/// Beside a cache of large collections this one fills only slowly, and used to displace a seventh of their keys meanwhile.
#[test]
fn memory_that_was_never_filled_counts_as_unfilled() {
    let mut cache = Cache::new(1000, 7);
    cache.insert(&[0; 200 - ENTRY_OVERHEAD_BYTES], Rc::default());
    assert_eq!([100, 600, 5000].map(|expected| cache.unfilled_bytes(expected)), [0, 400, 800]);
}

/// If the overhead is undercounted, 30-byte sessions take nearly twice the configured memory.
#[test]
fn small_records_count_as_much_as_they_take() {
    for (content_type, records_min) in [("", 3300), ("text/plain", 1000)] {
        let mut cache = Cache::new(1 << 20, 7);
        let taken = allocation_counter::measure(|| {
            for n in 1..=20_000 {
                let stored = value(30, content_type);
                // Decodes the record, as a reader would.
                assert_eq!(stored.record().siblings().len(), 1);
                cache.became_durable(&row(&format!("00dsession:{n}")), stored);
            }
        });
        let (taken, counted, records) = (taken.bytes_current as usize, cache.bytes, cache.segments[0].len());
        assert!((taken..taken * 3 / 2).contains(&counted), "{taken} bytes taken, {counted} counted");
        assert!(records >= records_min, "{records} records in 1 MiB");
    }
}

/// Otherwise a node that has served many short sessions keeps their memory even when it has no keys left.
#[test]
fn the_memory_of_removed_rows_comes_back() {
    let mut cache = Cache::new(1 << 20, 7);
    let left = allocation_counter::measure(|| {
        let rows: Vec<Bytes> = (0..40_000).map(|n| row(&format!("session {n}"))).collect();
        rows.iter().for_each(|row| cache.insert(row, Rc::default()));
        rows.iter().for_each(|row| cache.remove(row));
    });
    assert!(left.bytes_current < 50_000 && cache.bytes == 0, "{} bytes are left", left.bytes_current);
}

#[test]
fn rows_that_are_gone_take_no_memory() {
    let mut cache = Cache::new(10_000, 7);
    cache.became_durable(&row("there"), session());
    cache.became_durable(&row("gone"), Rc::default());
    assert!(cache.get(&row("there")).is_some() && cache.get(&row("gone")).is_none());
    cache.remove_all(b"th");
    assert!(cache.get(&row("there")).is_none() && cache.bytes == 0);
}

#[test]
fn a_row_too_large_to_keep_is_not_kept_and_its_older_state_goes() {
    let mut cache = Cache::new(4000, 7);
    cache.insert(&row("k"), session());
    cache.insert(&row("k"), value(1000, ""));
    assert!(cache.get(&row("k")).is_none());
}

/// A batch of writes reads its rows ahead, and each one that is evicted before its turn costs a read of its own.
#[test]
fn records_that_were_just_added_stay_while_others_are_overwritten() {
    let mut cache = Cache::new(1 << 20, 7);
    for batch in 0..200 {
        let rows = Vec::from_iter((0..128).map(|n| row(&format!("{batch}/{n}"))));
        rows.iter().for_each(|row| cache.insert(row, Rc::default()));
        for row in &rows {
            assert!(cache.get(row).is_some(), "{row:?}");
            cache.remove(row);
            cache.became_durable(row, session());
        }
    }
}
