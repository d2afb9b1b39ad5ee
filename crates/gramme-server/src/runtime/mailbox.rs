//! Moves work between the threads of a process. Each shard has a mailbox: a queue and a notifier. The shard's task drains the whole queue
//! at once, so a burst of messages costs one wake-up. A call from a shard's own thread bypasses the mailbox.
//!
//! Mailboxes are bounded. When one is full, a peer's message is dropped, as the network might have done, and a call is refused with
//! [`Reason::Overloaded`]. Messages that must not be lost are rare, and always accepted: sockets, the request to drain, and *facts* (state
//! updates between shards).

use crate::config::tls::Secured;
use crate::net::{ConnectionPermit, client_state};
use bytes::{Bytes, BytesMut};
use gramme_core::NodeId;
use gramme_node::request::{Call, Response};
use gramme_node::{Event, Fact};
use gramme_wire::hello::Hello;
use gramme_wire::pubsub::PubSub;
use gramme_wire::{Failure, Message, Reason};
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// A message from another thread to a shard.
#[derive(Debug)]
pub(crate) enum Envelope {
    /// A peer's message that another shard's connection has read.
    Event(Event),
    /// A client's request that another shard's connection has read. The response goes back through the channel.
    Call(Call, oneshot::Sender<Response>),
    /// A client's socket, which this shard serves.
    Client(ConnectionPermit, std::net::TcpStream),
    /// A new connection at the peer door, before its handshake.
    NewPeer(std::net::TcpStream),
    /// A peer connection whose handshake another shard has completed, for this shard to take over.
    Peer(Box<MovedConnection>),
    /// A request to refuse new calls, and to report when none is in flight and everything is durable.
    Drain(oneshot::Sender<()>),
    /// Shard 0 is now connected to a peer, or no longer is.
    Trunk { peer: NodeId, is_up: bool },
    /// Something that shard 0 sends for another shard.
    Outbound(Box<Outbound>),
}

/// What a shard sends through shard 0's connections.
#[derive(Debug)]
pub(crate) enum Outbound {
    Message(NodeId, Message),
    /// A frame for all peers that it concerns, which do not reply.
    Broadcast(PubSub),
    /// Like `Broadcast`, but the replies that arrive within `limit` go back through the channel.
    Query {
        number: u64,
        frame: PubSub,
        limit: Duration,
        replies: oneshot::Sender<Vec<PubSub>>,
    },
    /// A question about a node's activity. Its answer goes back through the channel, if it arrives within `limit`.
    Question {
        node: NodeId,
        json: Bytes,
        limit: Duration,
        answer: oneshot::Sender<Option<Bytes>>,
    },
    /// A request to report when all earlier items have had their turn to be written.
    Flush(oneshot::Sender<()>),
}

/// A peer connection that is moving from one shard to another.
#[derive(Debug)]
pub(crate) struct MovedConnection {
    pub(crate) socket: std::net::TcpStream,
    /// The TLS state that belongs to the socket, if the nodes use TLS.
    pub(crate) secured: Option<Secured>,
    /// The peer's handshake message.
    pub(crate) peer: Hello,
    /// The bytes that were read from the socket and not decoded yet.
    pub(crate) read: BytesMut,
    /// This connection's registration in the roster.
    pub(crate) registration: crate::net::roster::Registration,
    /// The secret that has authenticated the peer.
    pub(crate) secret: gramme_core::context::Secret,
}

/// Starts a call on a shard's own thread, and sends its response back.
pub(crate) type Serve = dyn Fn(Call, oneshot::Sender<Response>);

thread_local! {
    /// The shard that this thread runs, with the function that serves its calls, for as long as the shard lives.
    static LOCAL_SHARD: RefCell<Option<(usize, Weak<Serve>)>> = const { RefCell::new(None) };
}

/// Registers the current thread as the one that runs `shard`.
pub(crate) fn register_local(shard: usize, serve: &Rc<Serve>) {
    LOCAL_SHARD.set(Some((shard, Rc::downgrade(serve))));
}

fn local_server(shard: usize) -> Option<Rc<Serve>> {
    LOCAL_SHARD.with_borrow(|local| {
        local.as_ref().filter(|local| local.0 == shard).and_then(|local| local.1.upgrade())
    })
}

#[derive(Default)]
struct Mailbox {
    envelopes: Mutex<Vec<Envelope>>,
    wakeup: Notify,
    closed: AtomicBool,
}

#[derive(Clone)]
pub(crate) struct Shards {
    mailboxes: Arc<[Mailbox]>,
    partitions: usize,
}

impl Shards {
    /// Makes mailboxes for `shards` shards on a ring of `partitions` partitions.
    pub(crate) fn new(shards: usize, partitions: usize) -> Shards {
        Shards { mailboxes: (0..shards).map(|_| Mailbox::default()).collect(), partitions }
    }

    pub(crate) fn count(&self) -> usize {
        self.mailboxes.len()
    }

    /// Returns the shard that owns a call's partition, or shard 0 if the call has no partition. Also fills in the call's partition, and the
    /// state of its client's connection.
    pub(crate) fn owner(&self, call: &mut Call) -> usize {
        call.client = client_state::current();
        call.partition = call.request.partition(self.partitions);
        call.partition.map_or(0, |partition| usize::from(partition.0) % self.count())
    }

    /// Sends a call to the shard that owns its partition, and returns the response.
    pub(crate) async fn call(&self, mut call: Call) -> Response {
        self.call_on(self.owner(&mut call), call).await
    }

    /// Sends a call to `shard`, and returns the response.
    pub(crate) async fn call_on(&self, shard: usize, call: Call) -> Response {
        let (sender, response) = oneshot::channel();
        let mailbox = &self.mailboxes[shard];
        let refused = |reason| Response::Failed(Box::new(Failure::not_applied(reason)));
        if mailbox.closed.load(Ordering::Acquire) {
            return refused(Reason::WrongNode);
        }
        if let Some(serve) = local_server(shard) {
            serve(call, sender);
        } else {
            let mut envelopes = mailbox.envelopes.lock().unwrap_or_else(PoisonError::into_inner);
            if envelopes.len() >= ENVELOPES_MAX {
                return refused(Reason::Overloaded);
            }
            envelopes.push(Envelope::Call(call, sender));
            drop(envelopes);
            mailbox.wakeup.notify_one();
        }
        // An error means that the shard stopped during the call, so the outcome is unknown.
        response.await.unwrap_or_else(|_| {
            let outcome = gramme_core::Outcome::MaybeApplied;
            Response::Failed(Box::new(Failure { outcome, ..Failure::not_applied(Reason::Unavailable) }))
        })
    }

    /// Delivers messages of peers. Returns how many were dropped because the mailbox was full.
    pub(crate) fn post_events(&self, shard: usize, events: &mut Vec<Event>) -> usize {
        let mailbox = &self.mailboxes[shard];
        let dropped = {
            let mut envelopes = mailbox.envelopes.lock().unwrap_or_else(PoisonError::into_inner);
            let capacity = ENVELOPES_MAX.saturating_sub(envelopes.len());
            let dropped = events.len().saturating_sub(capacity);
            envelopes.extend(events.drain(..).take(capacity).map(Envelope::Event));
            dropped
        };
        mailbox.wakeup.notify_one();
        dropped
    }

    /// Delivers a message that must not be lost.
    pub(crate) fn post(&self, shard: usize, envelope: Envelope) {
        let mailbox = &self.mailboxes[shard];
        mailbox.envelopes.lock().unwrap_or_else(PoisonError::into_inner).push(envelope);
        mailbox.wakeup.notify_one();
    }

    /// Passes something to shard 0 for sending. Returns `false` if its mailbox is half full: the other half is for its own work.
    pub(crate) fn post_outbound(&self, outbound: Outbound) -> bool {
        let (mailbox, envelope) = (&self.mailboxes[0], Envelope::Outbound(Box::new(outbound)));
        let mut envelopes = mailbox.envelopes.lock().unwrap_or_else(PoisonError::into_inner);
        if envelopes.len() >= ENVELOPES_MAX / 2 {
            return false;
        }
        envelopes.push(envelope);
        drop(envelopes);
        mailbox.wakeup.notify_one();
        true
    }

    /// Sends a fact to every shard but `except`.
    pub(crate) fn broadcast(&self, fact: &Fact, except: Option<usize>) {
        for shard in (0..self.count()).filter(|&shard| Some(shard) != except) {
            self.post(shard, Envelope::Event(Event::Fact(fact.clone())));
        }
    }

    /// Waits for messages in the mailbox of `shard`, and moves them all into `envelopes`.
    pub(crate) async fn collect(&self, shard: usize, envelopes: &mut Vec<Envelope>) {
        let mailbox = &self.mailboxes[shard];
        loop {
            std::mem::swap(envelopes, &mut *mailbox.envelopes.lock().unwrap_or_else(PoisonError::into_inner));
            if !envelopes.is_empty() {
                return;
            }
            mailbox.wakeup.notified().await;
        }
    }

    /// Closes the mailbox of a shard that is stopping. Later calls are refused, and queued calls get an error.
    pub(crate) fn close(&self, shard: usize) {
        let mailbox = &self.mailboxes[shard];
        mailbox.closed.store(true, Ordering::Release);
        mailbox.envelopes.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

/// The queue length at which a mailbox refuses messages and calls: the same as for one peer's queue. If a shard cannot take a message
/// within a few milliseconds, the reply would be too late to help.
const ENVELOPES_MAX: usize = gramme_core::limits::PEER_QUEUE_MESSAGES_MAX;

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use gramme_node::request::AdminRequest;

    fn status() -> Call {
        Call::new(1, AdminRequest::Status.into())
    }

    fn reason(response: Option<Response>) -> Option<Reason> {
        if let Some(Response::Failed(failure)) = response { Some(failure.reason) } else { None }
    }

    #[test]
    fn a_full_mailbox_refuses_calls_drops_messages_and_takes_facts() {
        let shards = Shards::new(1, 4);
        let message = || Event::PeerUp(NodeId(1));
        let mut events = vec![message(); ENVELOPES_MAX + 3];
        assert_eq!(shards.post_events(0, &mut events), 3);
        assert!(events.is_empty());
        assert_eq!(reason(shards.call(status()).now_or_never()), Some(Reason::Overloaded));
        shards.broadcast(&Fact::Directory(gramme_node::DataState::Complete), None);
        let mut envelopes = Vec::new();
        shards.collect(0, &mut envelopes).now_or_never().unwrap();
        assert_eq!(envelopes.len(), ENVELOPES_MAX + 1);
        assert!(matches!(envelopes.last(), Some(Envelope::Event(Event::Fact(_)))));
    }

    #[test]
    fn a_call_to_a_shard_that_ends_is_answered_all_the_same() {
        let shards = Shards::new(1, 4);
        let mut waiting = std::pin::pin!(shards.call(status()));
        assert!(waiting.as_mut().now_or_never().is_none());
        shards.close(0);
        assert_eq!(reason(waiting.now_or_never()), Some(Reason::Unavailable));
        assert_eq!(reason(shards.call(status()).now_or_never()), Some(Reason::WrongNode));
    }

    #[test]
    fn a_shard_serves_its_own_calls_without_a_letter() {
        let shards = Shards::new(2, 4);
        let serve: Rc<Serve> = Rc::new(|_, sender| _ = sender.send(Response::Buckets(Vec::new())));
        register_local(1, &serve);
        let response = shards.call_on(1, status()).now_or_never();
        assert!(matches!(response, Some(Response::Buckets(_))), "{response:?}");
        assert!(
            shards.call_on(0, status()).now_or_never().is_none(),
            "the other one has a thread of its own"
        );
        drop(serve);
        assert!(shards.call_on(1, status()).now_or_never().is_none(), "it has ended");
    }

    #[test]
    fn a_fact_reaches_every_shard_but_its_own() {
        let shards = Shards::new(3, 4);
        shards.broadcast(&Fact::Directory(gramme_node::DataState::Complete), Some(1));
        let arrived = |shard| shards.collect(shard, &mut Vec::new()).now_or_never().is_some();
        assert_eq!([0, 1, 2].map(arrived), [true, false, true]);
    }
}
