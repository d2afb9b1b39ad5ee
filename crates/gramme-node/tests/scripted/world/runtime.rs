//! The scripted clock, network and randomness of the node under test.

use super::*;
use bytes::Bytes;
use gramme_core::notifications::Notifications;
use gramme_wire::pubsub::Subject;
use gramme_wire::{Relay, Relayed};

#[derive(Clone)]
pub struct ScriptEnv(pub Rc<World>);

impl Runtime for ScriptEnv {
    fn now(&self) -> Mono {
        Mono(self.0.now.get())
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS + self.0.now.get() / 1_000_000 + self.0.wall_ahead_ms.get()
    }

    fn random(&self) -> u64 {
        // splitmix64
        let state = self.0.seed.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.0.seed.set(state);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn sleep_until(&self, at: Mono) -> Task {
        let world = self.0.clone();
        Box::pin(poll_fn(move |cx| {
            if world.now.get() >= at.0 {
                return Poll::Ready(());
            }
            world.timers.borrow_mut().push((at.0, cx.waker().clone()));
            Poll::Pending
        }))
    }

    fn spawn(&self, _name: &'static str, task: Task) {
        self.0.spawn(task);
    }

    fn send(&self, to: NodeId, message: &Message) -> bool {
        if self.0.unreachable.borrow().contains(&to) {
            return false;
        }
        let Message { correlation, body, partition, .. } = message.clone();
        if body == Body::Request(PeerRequest::Ping) && !self.0.frozen.borrow().contains(&to) {
            let clock = TimeReport {
                wall_ms: WALL_MS + self.0.now.get() / 1_000_000 + self.0.peers_ahead_ms.get(),
                agreed_ms: None,
            };
            let pong = Message {
                correlation,
                remaining_us: 0,
                partition,
                sent_ns: self.0.peers_now(),
                body: Body::Reply(PeerReply::Ping { time: clock }),
            };
            self.0.post(Event::Message { from: to, connection: 1, message: pong });
        }
        // A peer stores whatever is shared with it, and knows nothing else. The test replies for one that is frozen.
        if matches!(body, Body::Request(PeerRequest::Share { .. })) && !self.0.frozen.borrow().contains(&to) {
            let (body, sent_ns) = (PeerReply::Shared(Box::default()).into(), self.0.peers_now());
            let message = Message { body, sent_ns, ..message.clone() };
            self.0.post(Event::Message { from: to, connection: 1, message });
            return true;
        }
        // No relay reaches a peer that the node has lost.
        if let Body::Request(PeerRequest::Relay(relay)) = &body
            && matches!(relay.content, Relayed::Probe { .. })
        {
            self.0.relays_asked.borrow_mut().insert(to);
            if self.0.disconnected.borrow().contains(&relay.to) && !self.0.frozen.borrow().contains(&to) {
                let notice = Relay {
                    from: relay.to,
                    to: relay.from,
                    shard: relay.shard,
                    content: Relayed::Unreachable,
                };
                let (body, sent_ns) = (PeerRequest::Relay(Box::new(notice)).into(), self.0.peers_now());
                let message = Message { body, sent_ns, ..message.clone() };
                self.0.post(Event::Message { from: to, connection: 1, message });
            }
            return true;
        }
        self.0.sent.borrow_mut().push(Sent { to, correlation, body });
        true
    }

    fn poll_events(&self, cx: &mut Cx<'_>, events: &mut Vec<Event>, max: usize) -> Poll<()> {
        let mut inbox = self.0.inbox.borrow_mut();
        if inbox.is_empty() {
            *self.0.reader.borrow_mut() = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = inbox.len().min(max);
        events.extend(inbox.drain(..count));
        Poll::Ready(())
    }

    fn notify_shards(&self, fact: Fact) {
        self.0.facts.borrow_mut().push(fact);
    }

    fn notify_shard(&self, _shard: usize, _fact: Fact) {}

    fn spawn_thread(&self, _work: Box<dyn FnOnce() + Send>) {
        unreachable!("no scripted test has a slow script");
    }

    fn run_in_pool(&self, work: Box<dyn FnOnce() + Send>) -> Task {
        match &mut *self.0.pool.borrow_mut() {
            Some(waiting) => waiting.push(work),
            None => work(),
        }
        Box::pin(std::future::ready(()))
    }

    fn notifications(&self) -> Notifications {
        self.0.notifications.get()
    }

    fn set_notifications(&self, setting: Notifications) {
        self.0.notifications.set(setting);
    }

    fn publish(&self, _: Subject, channel: &Bytes, message: &Bytes) {
        self.0.messages.borrow_mut().push((channel.clone(), message.clone()));
    }

    fn engine(&self) -> &dyn AnyEngine {
        &self.0.disk
    }

    fn memory(&self) -> Memory {
        self.0.memory.get()
    }

    fn set_ring(&self, ring: Arc<gramme_node::Ring>) {
        self.0.rings.borrow_mut().push(ring);
    }

    fn probe(&self, probe: Probe) {
        self.0.probes.borrow_mut().push(probe);
    }
}
