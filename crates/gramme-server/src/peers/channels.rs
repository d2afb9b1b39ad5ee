//! The pub/sub subscriptions of this node's clients, shared by all shards.
//!
//! Each subscriber has a message queue, which its connection drains as fast as the client reads. If the queue grows too large, the client
//! is disconnected, so it knows that it has missed messages.

use super::sentinel_events;
use crate::users::Principal;
use bytes::Bytes;
use gramme_commands::glob::Pattern;
use gramme_core::gossip::user::Right;
use gramme_core::limits::{
    CHANNEL_BYTES_MAX, SUBSCRIBER_BYTES_MAX, SUBSCRIBERS_BYTES_MAX, SUBSCRIPTIONS_BYTES_MAX,
};
use gramme_core::notifications::{Notifications, revealed_key};
use gramme_wire::outgoing::SHARED_BYTES_MIN;
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::sync::Notify;

/// All subscriptions of this node's clients.
#[derive(Default)]
pub(crate) struct Channels {
    subscriptions: Mutex<Subscriptions>,
    /// The total size of the messages that are queued for subscribers.
    queued_bytes: Arc<AtomicUsize>,
    /// The memory that this node can spare for subscriptions. Queued messages may use the same amount again.
    affordable_bytes: OnceLock<usize>,
    /// The keyspace notification setting, encoded as bits.
    notifications: AtomicU64,
}

#[derive(Default)]
struct Subscriptions {
    /// The names to which clients have subscribed, for each subject.
    names: [BTreeMap<Bytes, Subscribed>; 3],
    /// How many bytes all subscriptions take.
    bytes: usize,
}

struct Subscribed {
    pattern: Option<Pattern>,
    clients: BTreeMap<i64, Arc<Subscriber>>,
}

impl Channels {
    /// Lowers the limits of subscriptions and of waiting messages to `bytes` each. Only the first call counts.
    pub(crate) fn limit_memory(&self, bytes: usize) {
        self.affordable_bytes.get_or_init(|| bytes);
    }

    pub(crate) fn notifications(&self) -> Notifications {
        Notifications::from_bits(self.notifications.load(Relaxed))
    }

    pub(crate) fn set_notifications(&self, setting: Notifications) {
        self.notifications.store(setting.to_bits(), Relaxed);
    }

    fn affordable(&self, bytes_max: usize) -> usize {
        self.affordable_bytes.get().map_or(bytes_max, |&bytes| bytes.min(bytes_max))
    }

    /// Adds a subscription. Returns the error for the client if a limit is exceeded.
    pub(crate) fn subscribe(
        &self,
        subject: Subject,
        name: &Bytes,
        client: &Arc<Subscriber>,
    ) -> Result<(), Reply> {
        if name.len() > CHANNEL_BYTES_MAX {
            return Err(Reply::err(format_args!(
                "the name has {} bytes: a channel or pattern may have at most {CHANNEL_BYTES_MAX}",
                name.len()
            )));
        }
        let pattern = match subject {
            Subject::Pattern => Some(Pattern::parse(name)?),
            _ => None,
        };
        let mut all = self.lock();
        let bytes = all.bytes + name.len() + SUBSCRIPTION_OVERHEAD_BYTES;
        if bytes > self.affordable(SUBSCRIPTIONS_BYTES_MAX) {
            return Err(Reply::err(
                "this node has reached its subscription limit: use another node, or fewer channels",
            ));
        }
        let subscribed = all.names[subject as usize]
            .entry(detached(name))
            .or_insert_with(|| Subscribed { pattern, clients: BTreeMap::new() });
        if subscribed.clients.insert(client.id, client.clone()).is_none() {
            all.bytes = bytes;
        }
        Ok(())
    }

    /// Removes a subscription, if it exists.
    pub(crate) fn unsubscribe(&self, subject: Subject, name: &Bytes, client: &Subscriber) {
        let mut all = self.lock();
        let names = &mut all.names[subject as usize];
        let Some(subscribed) = names.get_mut(name) else { return };
        if subscribed.clients.remove(&client.id).is_none() {
            return;
        }
        if subscribed.clients.is_empty() {
            names.remove(name);
        }
        all.bytes -= name.len() + SUBSCRIPTION_OVERHEAD_BYTES;
    }

    /// Queues a message for this node's subscribers of a channel. Returns how many received it.
    pub(crate) fn publish(&self, subject: Subject, channel: &Bytes, message: &Bytes) -> u64 {
        let all = self.lock();
        let exact = all.names[subject as usize].get(channel).map(|subscribed| (None, subscribed));
        let patterns = match subject {
            Subject::Channel => Some(&all.names[Subject::Pattern as usize]),
            _ => None,
        };
        let matching = patterns.into_iter().flatten().filter(|(_, subscribed)| {
            subscribed.pattern.as_ref().is_some_and(|pattern| pattern.matches(channel))
        });
        let matching = matching.map(|(pattern, subscribed)| (Some(pattern.clone()), subscribed));
        let mut published = None;
        let mut clients = 0;
        for (pattern, subscribed) in exact.into_iter().chain(matching) {
            let message = published.get_or_insert_with(|| {
                let (channel, body) = (detached(channel), detached(message));
                let charge = MemoryCharge::new(&self.queued_bytes, channel.len() + body.len());
                Arc::new(Message { subject, channel, body, _charge: charge })
            });
            for client in subscribed.clients.values() {
                let _charge = MemoryCharge::new(&self.queued_bytes, MESSAGE_OVERHEAD_BYTES);
                client.push(QueuedMessage { pattern: pattern.clone(), message: message.clone(), _charge });
            }
            clients += subscribed.clients.len() as u64;
        }
        self.evict_slow_subscribers(&all);
        clients
    }

    /// Like [`Channels::publish`], for a message from a script or another node. Drops messages on the reserved Sentinel channels.
    pub(crate) fn publish_relayed(&self, subject: Subject, channel: &Bytes, message: &Bytes) -> u64 {
        if sentinel_events::is_reserved(channel) { 0 } else { self.publish(subject, channel, message) }
    }

    /// Returns how many clients of this node would get a message of this channel.
    pub(crate) fn receivers(&self, subject: Subject, channel: &Bytes) -> u64 {
        let all = self.lock();
        let patterns = all.names[Subject::Pattern as usize].values().filter(|_| subject == Subject::Channel);
        let matching = patterns
            .filter(|subscribed| subscribed.pattern.as_ref().is_some_and(|pattern| pattern.matches(channel)));
        let exact = all.names[subject as usize].get(channel);
        matching.chain(exact).map(|subscribed| subscribed.clients.len() as u64).sum()
    }

    /// Evicts the subscribers with the largest backlog until the queued messages fit in the memory limit.
    fn evict_slow_subscribers(&self, all: &Subscriptions) {
        while self.queued_bytes.load(Relaxed) > self.affordable(SUBSCRIBERS_BYTES_MAX) {
            let clients = all
                .names
                .iter()
                .flat_map(BTreeMap::values)
                .flat_map(|subscribed| subscribed.clients.values());
            let waiting = clients.map(|client| (client.waiting_bytes().unwrap_or(0), client));
            match waiting.max_by_key(|(bytes, _)| *bytes) {
                Some((1.., client)) => client.evict(),
                _ => return,
            }
        }
    }

    /// Returns how many clients of this node have subscribed to each of these names.
    pub(crate) fn count(&self, subject: Subject, names: &[Bytes]) -> Vec<(Bytes, u64)> {
        let all = self.lock();
        let count = |name| {
            all.names[subject as usize].get(name).map_or(0, |subscribed| subscribed.clients.len() as u64)
        };
        names.iter().map(|name| (name.clone(), count(name))).collect()
    }

    /// Returns the names that match a pattern, with their numbers of subscribers.
    pub(crate) fn list(&self, subject: Subject, pattern: &[u8]) -> Vec<(Bytes, u64)> {
        let Ok(pattern) = Pattern::parse(pattern) else { return Vec::new() };
        let all = self.lock();
        let matching = all.names[subject as usize].iter().filter(|(name, _)| pattern.matches(name));
        matching.map(|(name, subscribed)| (name.clone(), subscribed.clients.len() as u64)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Subscriptions> {
        self.subscriptions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client that can subscribe, with the messages that it has not read yet.
pub(crate) struct Subscriber {
    id: i64,
    waiting: Mutex<Waiting>,
    wakeup: Notify,
}

#[derive(Default)]
struct Waiting {
    messages: VecDeque<QueuedMessage>,
    bytes: usize,
    /// Whether the queue has overflowed. The client gets no more messages, and must be disconnected.
    is_behind: bool,
}

/// A published message. It is stored once, however many subscribers have yet to read it.
struct Message {
    subject: Subject,
    channel: Bytes,
    body: Bytes,
    _charge: MemoryCharge,
}

/// A message in one subscriber's queue.
struct QueuedMessage {
    /// The pattern that the channel matches; `None` if the client has subscribed to the channel itself.
    pattern: Option<Bytes>,
    message: Arc<Message>,
    _charge: MemoryCharge,
}

impl QueuedMessage {
    fn bytes(&self) -> usize {
        self.message.channel.len() + self.message.body.len() + MESSAGE_OVERHEAD_BYTES
    }

    fn reply(self) -> Reply {
        let kind = |kind: &'static str| Reply::Value(Bytes::from_static(kind.as_bytes()));
        let Message { subject, channel, body, .. } = &*self.message;
        let (channel, body) = (Reply::Value(channel.clone()), Reply::Value(body.clone()));
        Reply::Push(match (self.pattern, subject) {
            (Some(pattern), _) => vec![kind("pmessage"), Reply::Value(pattern), channel, body],
            (None, Subject::ShardChannel) => vec![kind("smessage"), channel, body],
            (None, _) => vec![kind("message"), channel, body],
        })
    }
}

/// Bytes that count against the memory limit until this is dropped.
struct MemoryCharge {
    all: Arc<AtomicUsize>,
    bytes: usize,
}

impl MemoryCharge {
    fn new(all: &Arc<AtomicUsize>, bytes: usize) -> MemoryCharge {
        all.fetch_add(bytes, Relaxed);
        MemoryCharge { all: all.clone(), bytes }
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Relaxed);
    }
}

impl Subscriber {
    pub(crate) fn new(id: i64) -> Arc<Subscriber> {
        Arc::new(Subscriber { id, waiting: Mutex::default(), wakeup: Notify::new() })
    }

    fn push(&self, message: QueuedMessage) {
        let mut waiting = self.lock();
        if waiting.is_behind {
            return;
        }
        let bytes = waiting.bytes + message.bytes();
        // A single message may be of any size.
        if bytes > SUBSCRIBER_BYTES_MAX && !waiting.messages.is_empty() {
            drop(waiting);
            return self.evict();
        }
        waiting.bytes = bytes;
        waiting.messages.push_back(message);
        drop(waiting);
        self.wakeup.notify_one();
    }

    /// Drops all queued messages. The connection then closes.
    fn evict(&self) {
        *self.lock() = Waiting { is_behind: true, ..Waiting::default() };
        self.wakeup.notify_one();
    }

    /// Takes the next message. Skips keyspace notifications about keys that the user may not read.
    pub(crate) fn next(&self, who: &Principal) -> Option<Reply> {
        loop {
            let mut waiting = self.lock();
            let queued = waiting.messages.pop_front()?;
            waiting.bytes -= queued.bytes();
            drop(waiting);
            let key = revealed_key(&queued.message.channel, &queued.message.body);
            if key.is_none_or(|(bucket, key)| who.may_with(Right::Read, bucket, key)) {
                return Some(queued.reply());
            }
        }
    }

    /// Returns how many bytes of messages are queued, or `None` if the queue has overflowed.
    pub(crate) fn waiting_bytes(&self) -> Option<usize> {
        let waiting = self.lock();
        (!waiting.is_behind).then_some(waiting.bytes)
    }

    /// Resolves when a message has arrived.
    pub(crate) async fn notified(&self) {
        self.wakeup.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Copies a small slice, which would otherwise keep the connection's whole buffer alive.
fn detached(bytes: &Bytes) -> Bytes {
    if bytes.len() < SHARED_BYTES_MIN { Bytes::copy_from_slice(bytes) } else { bytes.clone() }
}

/// The approximate memory of a subscription, excluding its name.
const SUBSCRIPTION_OVERHEAD_BYTES: usize = 256;
/// The approximate memory of a message, excluding its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    #[test]
    fn a_subscriber_that_reads_nothing_falls_behind_and_frees_its_messages() {
        let (channels, client) = (Channels::default(), Subscriber::new(1));
        channels.subscribe(Subject::Channel, &name("news"), &client).unwrap();
        let half = Bytes::from(vec![0; SUBSCRIBER_BYTES_MAX / 2]);
        assert_eq!(channels.publish(Subject::Channel, &name("news"), &half), 1);
        assert!(client.waiting_bytes().is_some_and(|bytes| bytes > half.len()));
        channels.publish(Subject::Channel, &name("news"), &half);
        assert_eq!(client.waiting_bytes(), None);
        assert!(client.next(&Principal::Anyone).is_none());
        let oversized = Bytes::from(vec![0; SUBSCRIBER_BYTES_MAX + 1]);
        let other = Subscriber::new(2);
        channels.subscribe(Subject::Channel, &name("news"), &other).unwrap();
        channels.publish(Subject::Channel, &name("news"), &oversized);
        assert!(other.next(&Principal::Anyone).is_some(), "a single message may be larger");
        assert_eq!(other.waiting_bytes(), Some(0));
    }

    #[test]
    fn a_message_counts_once_however_many_wait_for_it() {
        let channels = Channels::default();
        let clients: Vec<Arc<Subscriber>> = (0..100).map(Subscriber::new).collect();
        clients.iter().for_each(|client| channels.subscribe(Subject::Channel, &name("all"), client).unwrap());
        let body = Bytes::from(vec![0; SUBSCRIBER_BYTES_MAX / 2]);
        assert_eq!(channels.publish(Subject::Channel, &name("all"), &body), 100);
        assert!(clients.iter().all(|client| client.waiting_bytes().is_some()));
        assert!(channels.queued_bytes.load(Relaxed) < 2 * body.len());

        // Each of these has a message of its own.
        for (own, client) in clients.iter().enumerate() {
            channels.subscribe(Subject::Channel, &name(&own.to_string()), client).unwrap();
            channels.publish(Subject::Channel, &name(&own.to_string()), &body.slice(..body.len() / 2));
            assert!(channels.queued_bytes.load(Relaxed) <= SUBSCRIBERS_BYTES_MAX);
        }
        assert!(clients.iter().any(|client| client.waiting_bytes().is_none()), "some had to go");
        assert!(clients.iter().any(|client| client.waiting_bytes().is_some()), "and others stay");
        clients.iter().for_each(|client| while client.next(&Principal::Anyone).is_some() {});
        assert_eq!(channels.queued_bytes.load(Relaxed), 0);
    }

    #[test]
    fn a_small_memory_limit_bounds_messages_and_subscriptions() {
        let (channels, client) = (Channels::default(), Subscriber::new(1));
        channels.limit_memory(1000);
        let subscribed = ["a", "b", "c", "d"]
            .map(|text| channels.subscribe(Subject::Channel, &name(text), &client).is_ok());
        assert_eq!(subscribed, [true, true, true, false]);
        let body = Bytes::from(vec![0; 500]);
        channels.publish(Subject::Channel, &name("a"), &body);
        assert!(client.waiting_bytes().is_some());
        channels.publish(Subject::Channel, &name("a"), &body);
        assert_eq!(client.waiting_bytes(), None);
    }

    #[test]
    fn subscriptions_that_end_leave_nothing() {
        let (channels, client) = (Channels::default(), Subscriber::new(1));
        for subject in [Subject::Channel, Subject::Pattern, Subject::ShardChannel] {
            channels.subscribe(subject, &name("n*"), &client).unwrap();
            assert_eq!(channels.list(subject, b"*"), [(name("n*"), 1)]);
            assert_eq!(channels.count(subject, &[name("n*"), name("x")]), [(name("n*"), 1), (name("x"), 0)]);
            channels.unsubscribe(subject, &name("n*"), &client);
            channels.unsubscribe(subject, &name("n*"), &client);
        }
        let all = channels.lock();
        assert!(all.bytes == 0 && all.names.iter().all(BTreeMap::is_empty));
    }

    #[test]
    fn a_node_keeps_only_so_many_subscriptions() {
        let (channels, client) = (Channels::default(), Subscriber::new(1));
        let long = Bytes::from(vec![b'x'; CHANNEL_BYTES_MAX + 1]);
        assert!(channels.subscribe(Subject::Channel, &long, &client).is_err());
        channels.lock().bytes = SUBSCRIPTIONS_BYTES_MAX;
        assert!(channels.subscribe(Subject::Channel, &name("news"), &client).is_err());
        assert!(channels.list(Subject::Channel, b"*").is_empty());
    }
}
