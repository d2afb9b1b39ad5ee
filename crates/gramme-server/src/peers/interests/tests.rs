//! Tests when a subscription waits for other nodes, and how long its slot stays in the filter.

use super::*;
use crate::peers::connection::Connection;
use futures_util::FutureExt;
use gramme_core::NodeId;
use std::pin::pin;
use std::rc::Rc;
use tokio::task::LocalSet;
use tokio::time::Instant;

async fn declare(interests: &Arc<Interests>, channel: &'static str) -> Vec<Interest> {
    interests.declare(Subject::Channel, &[Bytes::from(channel)]).await
}

fn version(interests: &Interests) -> u64 {
    interests.latest.borrow().version
}

fn slots(channel: &str) -> Vec<Slot> {
    Slot::of_message(Subject::Channel, channel.as_bytes())
}

#[tokio::test(start_paused = true)]
async fn a_subscription_waits_until_every_watcher_has_applied_it_or_is_gone() {
    let interests = Interests::new();
    let (mut first, second) = (interests.watch(1), interests.watch(2));
    let (mut news, mut again) = (pin!(declare(&interests, "news")), pin!(declare(&interests, "news")));
    assert!(news.as_mut().now_or_never().is_none());
    assert!(again.as_mut().now_or_never().is_none(), "the slot is in the filter, but not yet applied");
    assert!(declare(&interests, "+switch-master").now_or_never().is_some(), "no other node sends these");
    let _newcomer = interests.watch(3);
    first.record_applied(version(&interests));
    assert!(news.as_mut().now_or_never().is_none());
    drop(second);
    assert!(news.now_or_never().is_some() && again.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_frozen_watcher_delays_subscriptions_once_until_it_replies_again() {
    let (interests, began) = (Interests::new(), Instant::now());
    let mut frozen = interests.watch(1);
    declare(&interests, "first").await;
    declare(&interests, "second").await;
    assert_eq!(began.elapsed(), APPLY_TIMEOUT);
    frozen.record_applied(version(&interests));
    assert!(declare(&interests, "third").now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_slot_is_withdrawn_only_after_a_whole_interval_without_use() {
    let interests = Interests::new();
    let is_announced = |channel| interests.latest.borrow().filter.contains_any(&slots(channel));
    let _lasting = declare(&interests, "lasting").await;
    declare(&interests, "brief").await;
    let announced = version(&interests);
    for _ in 0..3 {
        declare(&interests, "brief").await;
        interests.sweep();
    }
    assert!(is_announced("brief") && version(&interests) == announced);
    interests.sweep();
    assert!(!is_announced("brief") && is_announced("lasting"));
}

#[tokio::test(start_paused = true)]
async fn an_announcement_is_repeated_until_it_is_acknowledged() {
    let (interests, connection) =
        (Interests::new(), Rc::new(Connection::new(1, NodeId(1), Default::default())));
    let test = async {
        let queued_after = async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            connection.waiting_bytes()
        };
        connection.interests.start_announcing(&connection, &interests);
        let frame_bytes = queued_after(1).await;
        assert!(frame_bytes > 0);
        assert_eq!(queued_after(2).await, 2 * frame_bytes);
        connection.interests.record_acknowledgement(version(&interests));
        assert_eq!(queued_after(60).await, 2 * frame_bytes);
        connection.interests.stop();
        queued_after(1).await;
        assert!(interests.lock().watchers.is_empty() && Rc::strong_count(&connection) == 1);
    };
    LocalSet::new().run_until(test).await;
}

#[test]
fn a_peer_gets_everything_until_it_has_sent_a_filter() {
    let connection = Connection::new(2, NodeId(2), Default::default());
    assert!(connection.interests.peer_wants(&connection, &slots("news")) && connection.waiting_bytes() > 0);
    connection.interests.set_peer_filter(&[]);
    assert!(!connection.interests.peer_wants(&connection, &slots("news")));
}
