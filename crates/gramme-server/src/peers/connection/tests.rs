use super::*;
use bytes::Bytes;
use futures_util::FutureExt;
use gramme_core::Key;

fn ping() -> Message {
    Message {
        correlation: 1,
        partition: Message::NO_PARTITION,
        remaining_us: 1,
        sent_ns: 1,
        body: Body::Request(PeerRequest::Ping),
    }
}

/// Polls as many times as a writer can yield, plus once more.
fn after_all_yields<T>(work: impl Future<Output = T>) -> Option<T> {
    let mut work = std::pin::pin!(work);
    (0..(POLLS_MAX + 1) * (YIELDS_MAX + 1)).find_map(|_| work.as_mut().now_or_never())
}

#[test]
fn what_was_queued_before_the_writer_came_leaves_together() {
    let connection = Connection::new(1, NodeId(1), Default::default());
    let mut taken = Outgoing::new();
    assert!(connection.take(&mut taken).now_or_never().is_none(), "nothing is queued");
    for _ in 0..10 {
        assert!(connection.queue(&ping()));
    }
    assert_eq!(after_all_yields(connection.take(&mut taken)), Some(true));
    let mut bytes = BytesMut::from(taken.copy_to_bytes(taken.remaining()));
    let mut frames = FrameReader::new();
    let count = std::iter::from_fn(|| frames.next(&mut bytes).unwrap()).count();
    assert_eq!((count, bytes.len()), (10, 0));
}

#[test]
fn the_messages_of_rounds_do_not_wait_for_further_requests() {
    let check = Message { body: PeerRequest::Check { keys: Vec::new() }.into(), ..ping() };
    let polls_for = |message: &Message| {
        let (connection, mut taken) = (Connection::new(1, NodeId(1), Default::default()), Outgoing::new());
        assert!(connection.queue(&ping()) && connection.queue(message));
        let mut taking = std::pin::pin!(connection.take(&mut taken));
        (1..).find(|_| taking.as_mut().now_or_never().is_some())
    };
    assert!(polls_for(&check) < polls_for(&ping()));
}

#[test]
fn a_peer_that_does_not_read_fills_its_queue_and_no_more() {
    let connection = Connection::new(1, NodeId(1), Default::default());
    let queued = (0..).take_while(|_| connection.queue(&ping())).count();
    assert_eq!(queued, PEER_QUEUE_MESSAGES_MAX);

    let connection = Connection::new(2, NodeId(1), Default::default());
    let record = Bytes::from(vec![0; 16 << 20]);
    let body = PeerRequest::merge(Key::new("b", b"k").unwrap(), record, None, Default::default());
    let large = Message { body: body.into(), ..ping() };
    let queued = (0..).take_while(|_| connection.queue(&large)).count();
    assert_eq!(queued, PEER_QUEUE_BYTES_MAX.div_ceil(16 << 20));
    let mut taken = Outgoing::new();
    assert_eq!(after_all_yields(connection.take(&mut taken)), Some(true));
    assert!(!connection.queue(&large), "what is being written still counts");
}

#[test]
fn what_clients_publish_leaves_room_for_writes() {
    let frame = PubSub::Received { number: 1, clients: 1 };
    let connection = Connection::new(2, NodeId(1), Default::default());
    let queued = (0..).take_while(|_| connection.queue_pubsub(&frame)).count();
    assert_eq!(queued, PUBSUB_QUEUE_FRAMES_MAX);
    assert!(connection.queue(&ping()));
}

#[test]
fn a_closed_connection_takes_nothing() {
    let connection = Connection::new(1, NodeId(1), Default::default());
    connection.close();
    assert!(!connection.queue(&ping()));
    assert_eq!(connection.take(&mut Outgoing::new()).now_or_never(), Some(false));
    assert!(connection.severed().now_or_never().is_none(), "what is on its way here still arrives");
    connection.sever();
    assert!(connection.severed().now_or_never().is_some());
}

#[test]
fn a_finishing_connection_sends_what_it_has_and_takes_no_more() {
    let (connection, mut taken) = (Connection::new(1, NodeId(1), Origin::default()), Outgoing::new());
    assert!(connection.queue(&ping()));
    connection.finish();
    assert!(!connection.queue(&ping()));
    assert_eq!(connection.take(&mut taken).now_or_never(), Some(true));
    assert!(taken.has_remaining());
    assert_eq!(connection.take(&mut Outgoing::new()).now_or_never(), Some(false));
}
