//! Conditional writes: the coordinator reads the homes, checks the condition, and then overwrites what it read.
//!
//! All conditional writes of a key go to its first reachable home, which checks them one at a time. In a safe bucket it does so in its term
//! as the primary. In an eventual bucket, the condition may hold for two writers at two coordinators while nodes disagree about which home
//! is the first. Both writes are then kept, as siblings.

use crate::coordinate::get::get_as_primary;
use crate::coordinate::{Coordinator, get, within};
use crate::env::Mono;
use crate::request::{Get, Got};
use gramme_core::bucket::Level;
use gramme_core::{NodeId, Outcome, PartitionId, Record};
use gramme_wire::{Expect, Failure, Put, Reason};
use std::pin::pin;

/// Reads the key and checks the put's condition, if it has one. If enough homes are reachable, only their replies count. If the read finds
/// an earlier attempt at this put, the check passes, and the coordinator adopts that attempt.
pub(crate) async fn check(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    is_in_term: bool,
    deadline: Mono,
) -> Result<Got, Failure> {
    let settings = node.settings(put.key.bucket());
    let live = node.live();
    let n = live.reads().n();
    let homes = live.reads().homes(partition).iter().filter(|&&home| node.is_reachable(home)).count();
    let r = settings.r.resolve(n).unwrap_or(n).max(n / 2 + 1);
    let needs_majority = is_in_term && live.has_fallbacks();
    let read = Get {
        key: put.key.clone(),
        r: Some(Level::Count(r as u8)),
        pr: r.min(homes).max(if needs_majority { node.majority(partition) } else { 0 }) as u8,
        min: None,
        explain: put.explain,
    };
    let reading = async {
        match is_in_term && !node.members_ahead(partition).is_empty() {
            true => Box::pin(get_as_primary(node, partition, read, deadline)).await,
            false => get(node, partition, read, deadline).await,
        }
    };
    let mut reading = pin!(async {
        if needs_majority { Box::pin(node.unless_minority(partition, reading)).await } else { reading.await }
    });
    let is_isolated = || {
        let is_unheard = |&home: &NodeId| home == node.id() || node.is_silent(home);
        n > 1 && live.reads().homes(partition).iter().all(is_unheard)
    };
    let halfway = deadline - deadline.since(node.env.now()) / 2;
    let result = match within(node, halfway, reading.as_mut()).await {
        Some(result) => result,
        // Its client cannot hedge such a write, and needs the rest of its time to try another node.
        None if !put.op.is_repeatable() && is_isolated() => Err(Failure::not_applied(Reason::Unavailable)),
        None => reading.await,
    };
    let got = result.map_err(|failure| Failure { outcome: Outcome::NotApplied, ..failure })?;
    if is_in_term && put.expect.is_some() && has_rival(put, &got.record) {
        return Err(Failure::maybe_applied(Reason::ConditionFailed));
    }
    let holds = put.find_in(&got.record).is_some() || is_met(put, &got);
    if holds { Ok(got) } else { Err(Failure::not_applied(Reason::ConditionFailed)) }
}

/// Whether a record has an earlier attempt at a put, beside a write that has not seen it. A deposed primary may have stored that attempt,
/// and its successor the other write, with the same condition.
fn has_rival(put: &Put, record: &Record) -> bool {
    record.sibling_of(put.request).is_some()
        && record.siblings().iter().any(|sibling| sibling.request != put.request)
}

/// Whether what was read satisfies the put's condition, if it has one.
pub(crate) fn is_met(put: &Put, got: &Got) -> bool {
    let has_tag = |tag| !got.record.siblings().is_empty() && got.etag() == tag;
    put.expect.is_none_or(|expect| match expect {
        Expect::Absent => !got.record.has_visible_value(got.mode, got.now_ms),
        Expect::Present => got.record.has_visible_value(got.mode, got.now_ms),
        Expect::Tag(tag) => has_tag(tag),
        Expect::NotTag(tag) => !has_tag(tag),
        Expect::Elements(expected) => put.finds_elements(expected, &got.record, got.now_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use gramme_core::bucket::Mode;
    use gramme_core::record::checksum;
    use gramme_core::{Content, Context, Dot, Incarnation, Key, RequestId, Sibling, Stamp};

    fn expecting(expect: Expect) -> Put {
        let put = Put::new(Key::new("b", b"k").expect("a sound key"), Content::Tombstone, RequestId(9));
        Put { expect: Some(expect), ..put }
    }

    fn read(record: &Record, mode: Mode, now_ms: u64) -> Got {
        let context = Context::from_record(record, None);
        Got { record: record.clone(), mode, now_ms, context, acks: Default::default(), explain: Vec::new() }
    }

    fn satisfies(record: &Record, expect: Expect, now_ms: u64) -> bool {
        is_met(&expecting(expect), &read(record, Mode::Siblings, now_ms))
    }

    /// Returns a record whose only value expires after 5 ms.
    fn expiring() -> Record {
        let sibling = written(1, Content::Value(Bytes::from_static(b"v"))).siblings()[0].clone();
        Record::new().put(&Context::blind(), Sibling { ttl_ms: 5, ..sibling })
    }

    fn written(incarnation: u64, content: Content) -> Record {
        let sibling = Sibling {
            dot: Dot::new(Incarnation(incarnation), 1),
            checksum: checksum(&content),
            content,
            stamp: Stamp::from_ms(1),
            request: RequestId(u128::from(incarnation)),
            author: NodeId(1),
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        };
        Record::new().put(&Context::blind(), sibling)
    }

    #[test]
    fn the_whole_matrix() {
        let value = written(1, Content::Value(Bytes::from_static(b"v")));
        let other = written(2, Content::Value(Bytes::from_static(b"w")));
        let tombstone = written(3, Content::Tombstone);
        let siblings = value.join(&other);
        let stale = 0x5e1f;
        // Absent, present, the current tag, a stale tag, not the current tag, not a stale tag.
        for (record, holds) in [
            (Record::new(), [true, false, false, false, true, true]),
            (tombstone, [true, false, true, false, false, true]),
            (value, [false, true, true, false, false, true]),
            (siblings, [false, true, true, false, false, true]),
        ] {
            let current = record.tag();
            let conditions = [
                Expect::Absent,
                Expect::Present,
                Expect::Tag(current),
                Expect::Tag(stale),
                Expect::NotTag(current),
                Expect::NotTag(stale),
            ];
            assert_eq!(conditions.map(|expect| satisfies(&record, expect, 10)), holds, "{record:?}");
        }
    }

    /// Otherwise `restore --anew` would skip such a key, although every read says that it has no value.
    #[test]
    fn a_value_that_a_later_delete_hides_is_absent() {
        let mut delete = written(2, Content::Tombstone).siblings()[0].clone();
        delete.stamp = Stamp::from_ms(2);
        let both = written(1, Content::Value(Bytes::from_static(b"v"))).put(&Context::blind(), delete);
        let put = expecting(Expect::Absent);
        assert_eq!(
            [Mode::Lww, Mode::Siblings].map(|mode| is_met(&put, &read(&both, mode, 10))),
            [true, false]
        );
    }

    #[test]
    fn what_has_expired_is_absent() {
        assert!(!satisfies(&expiring(), Expect::Absent, 5));
        assert!(satisfies(&expiring(), Expect::Absent, 100));
    }

    #[test]
    fn a_tag_ends_when_any_of_its_values_expires() {
        let lasting = written(2, Content::Value(Bytes::from_static(b"w")));
        for record in [expiring(), expiring().join(&lasting)] {
            let [before, after] = [5, 100].map(|now_ms| read(&record, Mode::Siblings, now_ms).etag());
            assert_eq!(before, record.tag());
            let conditions =
                [Expect::Tag(before), Expect::NotTag(before), Expect::Tag(after), Expect::NotTag(after)];
            assert_eq!(conditions.map(|expect| satisfies(&record, expect, 5)), [true, false, false, true]);
            assert_eq!(conditions.map(|expect| satisfies(&record, expect, 100)), [false, true, true, false]);
        }
    }
}
