//! The cursors and horizons of the change feed.

use crate::common::{dot, key};
use gramme_core::feed::{Cursor, FeedId, Horizons};
use gramme_core::{Clock, Frontier, Incarnation, PartitionId, RegionId, Seen};

pub(crate) const FEED: FeedId<'_> =
    FeedId { region: RegionId(7), bucket: "carts", partition: PartitionId(3) };

fn seen(dots: &[(u64, u64)]) -> Seen {
    let mut seen = Seen::new();
    dots.iter().for_each(|&(incarnation, n)| _ = seen.add(dot(incarnation, n)));
    seen
}

/// A cursor in the middle of its second pass.
pub(crate) fn cursor() -> Cursor {
    let first = Cursor { group: Some(Incarnation(9)), ..Cursor::default() };
    let second = first.advance(&seen(&[(1, 1)]), None, Seen::new());
    second.advance(&seen(&[(1, 1), (1, 3)]), Some(key("ann")), seen(&[(2, 1)]))
}

pub(crate) fn horizons() -> Horizons {
    Horizons([("carts".to_owned(), Frontier::from_bases([(Incarnation(1), 300)]))].into())
}

#[test]
fn a_pass_counts_only_the_writes_from_before_its_first_page_as_delivered() {
    let (cursor, later) = (cursor(), seen(&[(1, 1), (1, 2), (1, 3)]));
    assert_eq!(cursor.done, Some(seen(&[(1, 1)])));
    let finished = cursor.advance(cursor.target(&later), None, later.clone());
    assert_eq!((finished.done, finished.pass), (Some(seen(&[(1, 1), (1, 3)])), None));
    assert_eq!(finished.shown, seen(&[(1, 1), (1, 2), (1, 3), (2, 1)]));
}

#[test]
fn a_cursor_is_valid_only_for_its_own_feed() {
    let position = gramme_core::feed::Position { current_ms: 5, mode: Some(gramme_core::bucket::Mode::Lww) };
    let token = cursor().to_token(FEED, position);
    assert_eq!(Cursor::from_token(&token, FEED), Ok((cursor(), position)));
    for other in [
        FeedId { region: RegionId(8), ..FEED },
        FeedId { bucket: "orders", ..FEED },
        FeedId { partition: PartitionId(4), ..FEED },
    ] {
        assert!(
            Cursor::from_token(&token, other).is_err_and(|fault| fault.starts_with("belongs to another"))
        );
    }
    assert!((0..token.len()).all(|length| Cursor::from_token(&token[..length], FEED).is_err()));
}

#[test]
fn only_a_bucket_with_a_feed_has_a_horizon() {
    let (mut horizons, mut clock) = (horizons(), Clock::new());
    clock.add_dot(dot(1, 301));
    assert!(!horizons.note_removal("orders", &clock));
    assert!(horizons.note_removal("carts", &clock) && !horizons.note_removal("carts", &clock));
    assert_eq!(horizons.0["carts"].base(Incarnation(1)), 301);
}

/// Regression test: the tombstone of an expiry has its value's stamp, so the retention seemed to be over when it was written.
#[test]
fn the_retention_of_an_expiry_begins_when_its_tombstone_is_written() {
    use gramme_core::{NodeId, Record, RequestId, Sibling, Stamp};
    let (set_ms, removed_ms) = (1_700_000_000_000, 1_700_086_400_000);
    let request = RequestId::for_removal(false, removed_ms, 7);
    let record = Record::with_only(Sibling::tombstone(dot(1, 1), Stamp::from_ms(set_ms), request, NodeId(1)));
    assert_eq!(gramme_core::feed::deleted_ms(&record, removed_ms + 5_000), removed_ms);
}
