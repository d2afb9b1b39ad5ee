//! What a read does after it has replied to its client: it collects late replies, and repairs stale homes.

use super::{Reading, ReplicaReply};
use crate::coordinate::repair::repair;
use crate::peers::Step;
use crate::probe::Probe;
use crate::request::Health;
use crate::shard::Layer;
use gramme_core::{Context, Frontier, NodeId, reclaim};

impl Reading {
    /// Continues in the background once the client has its reply: collects late replies, and then repairs stale homes. If all homes agree,
    /// no repair is sent.
    pub(super) fn continue_in_background(mut self) {
        if self.asked_peers == 0 {
            return;
        }
        let hedges = &self.node.hedges;
        hedges.set(hedges.get().saturating_sub(1));
        self.query_other_homes();
        if !self.gather.is_waiting() {
            return self.repair();
        }
        self.gather.watch_silence(false);
        let Some(permit) = self.node.linger(1) else { return self.repair() };
        self.node.clone().spawn("late answers of a get", async move |_| {
            let _permit = permit;
            while let Step::Outcome(peer, reply) = self.gather.next(self.gather.deadline()).await {
                self.node.env.probe(Probe::LateAnswer);
                self.take(peer, reply);
            }
            self.repair();
        });
    }

    /// Sends the merged record to every stale home.
    fn repair(self) {
        if self.merged.is_empty() {
            return;
        }
        if self.conflicts {
            self.node.env.probe(Probe::Conflict);
        }
        let stale = self.stale_homes();
        // While a large collection is changing, the latest change is probably still in flight to the stale homes.
        let is_transient = || self.merged.siblings().len() == 1 && self.node.store.is_changing(&self.row);
        if !stale.is_empty() && !is_transient() {
            let replies = self.replies.into_iter().map(|reply| (reply.node, reply.record)).collect();
            repair(&self.node, self.partition, &self.get.key, self.merged, replies, stale);
        }
    }

    /// Returns the homes whose records are behind the merged one, or behind the client's `min` context, each with the frontier from its
    /// reply.
    fn stale_homes(&self) -> Vec<(NodeId, Frontier)> {
        let fails_session = |reply: &ReplicaReply| {
            let holds = |min: &Context| reclaim::session_holds(&min.clock, [reply.reply()]);
            self.get.min.as_ref().is_some_and(|min| !holds(min)) && reply.record.lacks(&self.merged)
        };
        let is_stale = |reply: &&ReplicaReply| {
            reply.home && (reclaim::is_behind(reply.reply(), &self.merged) || fails_session(reply))
        };
        self.replies.iter().filter(is_stale).map(|reply| (reply.node, reply.frontier.clone())).collect()
    }

    /// If none of the queried homes has a record, also queries the others in the background: one of them may have a record that the queried
    /// homes have lost.
    fn query_other_homes(&mut self) {
        let now = self.node.env.now();
        if !self.merged.is_empty() || !self.node.repairs.borrow_mut().try_extra_read(now) {
            return;
        }
        let layout = self.live.reads().clone();
        let homes = self.not_asked.iter().copied().filter(|&id| layout.is_home(self.partition, id));
        let is_up = |id: &NodeId| self.node.health(*id) == Health::Up;
        for home in homes.filter(is_up).collect::<Vec<_>>() {
            self.not_asked.retain(|&id| id != home);
            self.quorum.asked(home, true);
            self.ask(home);
        }
    }
}
