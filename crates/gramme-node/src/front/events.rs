//! Handles the events that reach a shard, and runs its heartbeat.

use crate::data_state::DataState;
use crate::env::{Event, Fact};
use crate::front::{Node, regions, relay, serve};
use crate::heal::exchange::{self, refill};
use crate::heal::{evict, handoff, trees};
use crate::ring::{bucket_gossip, cluster_gossip, install, startup, steps, votes};
use crate::snapshot::{self, Snapshots};
use crate::strict::Strict;
use crate::{coordinate, transact};
use gramme_core::NodeId;
use gramme_core::limits::FREEZE_MS;
use gramme_core::locks::Address;
use gramme_wire::{Body, Message, PeerReply};
use std::time::Duration;

impl Node {
    pub(crate) fn handle_event(&self, event: Event) {
        match event {
            Event::Message { from, connection, message } => {
                self.handle_message(from, Some(connection), message)
            }
            Event::PeerUp(peer) => {
                relay::connected(self, peer);
                // This starts the timeouts of the replicas that have been waiting to reach another home.
                self.homes.borrow().values().for_each(|replica| _ = self.is_verified(replica));
            }
            Event::PeerDown(peer) => relay::disconnected(self, peer),
            Event::Fact(Fact::Buckets(buckets)) => {
                self.buckets.borrow_mut().merge(&buckets);
            }
            Event::Fact(Fact::Roots { from, reply, roots }) => {
                trees::roots::compare(self, from, reply, &roots);
            }
            Event::Fact(Fact::Directory(state)) => {
                set_directory_state(self, state);
                if self.options.shard == 0 && state == DataState::Complete {
                    startup::check_for_total_loss(self);
                }
            }
            Event::Fact(Fact::Layouts(installing)) => self.layout_switch.enqueue(installing),
            Event::Fact(Fact::NewestLayout(newest)) => startup::on_newest_layout(self, newest),
            Event::Fact(Fact::StrictBucketsLost) => self.startup.are_strict_buckets_lost.set(true),
            Event::Fact(Fact::Report(report)) => steps::on_report(self, report),
            Event::Fact(Fact::Differs(peer)) if self.options.shard == 0 => {
                cluster_gossip::send_digest(self, peer)
            }
            Event::Fact(Fact::Differs(_)) => {}
            Event::Fact(Fact::Stopped(peer)) => relay::refused(self, peer),
            Event::Fact(Fact::Suspected(peer)) => self.suspect(peer),
            Event::Fact(Fact::Transact(envelope)) => {
                transact::receive(self, envelope.from, envelope.message, envelope.deadline)
            }
            Event::Fact(Fact::Observations(observations)) => self.follow(&observations),
            Event::Region(message) => regions::handle_message(self, message),
            Event::Fact(Fact::Regions(contacts)) => self.regions.set_contacts(contacts),
            Event::Fact(Fact::Usage(shard, usage)) => _ = self.env.quotas().of_shards.insert(shard, usage),
            Event::Fact(Fact::UsageTotals(totals)) => self.env.quotas().totals = totals,
            Event::Fact(Fact::Task(task)) => task.start(&[self as &Strict, self as &Snapshots]),
            Event::Fact(Fact::Removed) => {
                self.cluster.rejected.set(!self.sees_majority());
            }
            Event::Fact(Fact::Digests { from, correlation, digests }) => {
                exchange::on_digests(self, from, correlation, &digests);
            }
        }
    }

    /// Called when a peer can be reached, directly or through a relay.
    pub(super) fn peer_up(&self, peer: NodeId) {
        self.detector.borrow_mut().connected(peer, self.env.now());
        self.choose_monitored();
        transact::connected(self, peer);
        self.env.clocks().connected(peer);
        self.ask_clock(peer);
        if self.sees_majority() {
            self.cluster.rejected.set(false);
        }
        self.capacities.borrow_mut().newcomers.insert(peer);
        transact::report_capacity(self);
        handoff::on_reconnect(self);
        if self.options.shard == 0 {
            bucket_gossip::send_digest(self, peer);
            cluster_gossip::send_digest(self, peer);
        }
        if self.options.exchange {
            exchange::connected(self, peer);
        }
    }

    /// Called when no path to a peer is left.
    pub(super) fn peer_down(&self, peer: NodeId) {
        self.detector.borrow_mut().disconnected(peer);
        self.choose_monitored();
        self.env.clocks().disconnected(peer);
        coordinate::on_peer_lost(self, peer);
        self.routes.on_disconnect(peer);
        transact::disconnected(self, peer);
        self.capacities.borrow_mut().forget(peer);
        exchange::disconnected(self, peer);
        self.cluster.agreeing.borrow_mut().remove(&peer);
    }

    pub(crate) fn handle_message(&self, from: NodeId, connection: Option<u64>, message: Message) {
        self.heard_time(from, connection, &message);
        let Message { correlation, partition, remaining_us, sent_ns, body } = message;
        let now = self.env.now();
        if self.detector.borrow().has_ignored(from, self.timeouts().silence(), now) {
            self.reach.borrow_mut().count_return();
        }
        match body {
            Body::Reply(PeerReply::Digests { compared }) => {
                self.detector.borrow_mut().heard(from, now);
                exchange::on_reply(self, from, correlation, compared);
            }
            Body::Reply(mut reply) => {
                if let PeerReply::Fenced { shard, terms, reply: inner } = reply {
                    transact::handle_deposed(self, Address { node: from, shard }, terms);
                    reply = *inner;
                }
                self.env.paths().to(from).replied(now);
                transact::replied(self, from);
                if let Some(reply) = coordinate::on_reply(self, from, correlation, reply, now) {
                    self.routes.on_reply(from, correlation, reply);
                }
            }
            Body::Request(request) => {
                self.detector.borrow_mut().heard(from, now);
                let deadline = self.transit.borrow().deadline(from, sent_ns, remaining_us, now);
                serve::serve(self, from, correlation, partition, request, deadline);
            }
        }
    }

    pub(crate) async fn heartbeat_loop(self) {
        let env = &self.env;
        // The first pull may begin before the first beat, and must know which buckets are caches.
        evict::start_if_needed(&self);
        loop {
            let due = env.now() + BEAT;
            env.sleep_until(due).await;
            self.beat();
            self.pulse.borrow_mut().tick();
            self.check_health(env.now().since(due));
            self.admission().beat(self.queues_percent());
            self.ping_quiet_peers();
            self.find_lost_replies();
            self.maintain_paths();
            transact::report_slow_disk(&self);
            transact::give_up_on_down_peers(&self);
            self.keep_time();
            // In this order, a cache that exceeds its quota looks for expired keys before it evicts.
            self.measure_quotas();
            transact::watch_expiry(&self);
            transact::report_capacity(&self);
            evict::start_if_needed(&self);
            regions::start_if_needed(&self);
            install::report(&self);
            snapshot::expire(&self);
        }
    }
}

/// Handles a new state of the data directory. After data loss, the shard refills all its replicas.
fn set_directory_state(node: &Node, state: DataState) {
    let before = node.directory.replace(state);
    if state != DataState::Refilling || before == DataState::Refilling {
        return;
    }
    if node.options.shard == 0 {
        votes::forget(node);
    }
    for (_, replica) in node.homes() {
        // If the store refuses this, it refuses client writes too. Either way, the replica's "not found" no longer counts.
        let _ = replica.begin_refill(0);
    }
    refill::continue_all(node);
}

const BEAT: Duration = Duration::from_millis(100);

const _: () = assert!(BEAT.as_millis() < FREEZE_MS as u128 / 2, "an idle loop must not look frozen");
