//! What goes wrong. Each seed has its own odds, since most failures need several faults of one kind and few of the others.

use crate::case::Case;
use crate::history::Time;
use crate::message::{Message, ToHome, ToPrimary};
use crate::mutation::Mutation;
use crate::replica::{Replica, Standing};
use crate::ring::{MAX_NODES, Node, PARTITIONS, View};
use crate::world::{Home, Machine, Place, World};
use fastrand::Rng;

/// One in so many chances, or never if 0.
pub(crate) type Odds = u32;

#[derive(Default, Debug)]
pub(crate) struct AllOdds {
    lost_message: Odds,
    /// Without refusals, a deposed primary carries on.
    lost_refusal: Odds,
    lost_vote: Odds,
    pub(crate) repeated_message: Odds,
    /// For replication, and for all other messages.
    late_message: [Odds; 2],
    slow_sync: Odds,
    pause: Odds,
    cut: Odds,
    crash: Odds,
    lost_disk: Odds,
    /// A crash or a lost disk just after a promise, and after any other sync.
    strike_after_sync: [Odds; 2],
    /// A primary loses its homes just before it sends an entry.
    cut_before_entry: Odds,
    crash_after_entry: Odds,
    /// A primary is isolated just after it has sent an entry, and regains the other primaries before its homes.
    cut_after_entry: Odds,
    /// A candidate is cut off from the primary that it deposes, or briefly from all nodes but one.
    cut_before_takeover: Odds,
    /// A home notices that there is no primary.
    pub(crate) takeover: Odds,
    pub(crate) needless_takeover: Odds,
    pub(crate) lost_lock: Odds,
    pub(crate) ring_change: Odds,
    pub(crate) sloppy_write: Odds,
    pub(crate) door_gives_up: Odds,
    pub(crate) repair: Odds,
    /// A node learns the current view.
    pub(crate) gossip: Odds,
    pub(crate) new_run: Odds,
}

#[derive(Default)]
pub(crate) struct Faults {
    pub(crate) odds: AllOdds,
    longest: Time,
    pub(crate) paused_until: [Time; MAX_NODES],
    /// By sender and receiver.
    cut_until: [[Time; MAX_NODES]; MAX_NODES],
    /// A partition's replication fails at a node, while doors, executors and other primaries still reach it.
    stream_cut_until: [[Time; PARTITIONS]; MAX_NODES],
}

impl Faults {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let mut any = |choices: &[Odds]| choices[rng.usize(..choices.len())];
        let odds = AllOdds {
            lost_message: any(&[0, 20, 100]),
            lost_refusal: any(&[1, 20]),
            lost_vote: any(&[0, 2, 20]),
            repeated_message: any(&[0, 4, 30]),
            late_message: [any(&[0, 6, 20, 100]), any(&[0, 6, 20, 100])],
            slow_sync: any(&[0, 5, 40]),
            pause: any(&[0, 0, 150, 600]),
            cut: any(&[0, 0, 60, 200]),
            crash: any(&[0, 0, 100, 400]),
            lost_disk: any(&[0, 0, 60, 400]),
            strike_after_sync: [any(&[0, 3]), any(&[0, 0, 40])],
            cut_before_entry: any(&[0, 0, 6, 40]),
            crash_after_entry: any(&[0, 0, 0, 10]),
            cut_after_entry: any(&[0, 0, 0, 60]),
            cut_before_takeover: any(&[0, 1, 3]),
            takeover: any(&[3, 3, 20]),
            needless_takeover: any(&[15, 50, 200]),
            lost_lock: any(&[0, 3, 20]),
            ring_change: any(&[0, 15, 100]),
            sloppy_write: any(&[0, 15, 80]),
            door_gives_up: any(&[0, 20]),
            repair: any(&[2, 20]),
            gossip: any(&[3, 30]),
            new_run: any(&[2, 2, 20]),
        };
        let longest = any(&[60, 150, 400]) as Time;
        // Half of the seeds have only the faults of one part of the protocol.
        let AllOdds {
            late_message,
            repeated_message,
            needless_takeover,
            repair,
            gossip,
            new_run,
            sloppy_write,
            ..
        } = odds;
        let few = AllOdds {
            late_message,
            repeated_message,
            needless_takeover,
            repair,
            gossip,
            new_run,
            sloppy_write,
            takeover: 2,
            lost_refusal: 1,
            cut_before_takeover: 1,
            ..AllOdds::default()
        };
        let odds = match rng.u8(..8) {
            0 => AllOdds {
                cut_after_entry: 30,
                lost_vote: 3,
                late_message: [0, 20],
                new_run: 2,
                needless_takeover: 0,
                cut_before_takeover: 0,
                ..few
            },
            1 => AllOdds { slow_sync: 3, crash_after_entry: 4, late_message: [4, 0], new_run: 2, ..few },
            2 => AllOdds { ring_change: 5, cut: 40, ..few },
            3 => AllOdds {
                lost_disk: 100,
                strike_after_sync: [2, 0],
                cut: 60,
                ring_change: [0, 15][rng.usize(..2)],
                ..few
            },
            _ => odds,
        };
        Self { odds, longest, ..Self::default() }
    }

    /// Only what a healthy cluster does by itself.
    pub(crate) fn none() -> Self {
        Self { odds: AllOdds { takeover: 2, repair: 2, gossip: 2, ..AllOdds::default() }, ..Self::default() }
    }
}

fn is_replication(message: &Message) -> bool {
    matches!(message, Message::Home(_) | Message::Promise(..) | Message::Primary(ToPrimary::Synced { .. }))
}

impl World {
    pub(crate) fn happens(&mut self, odds: Odds) -> bool {
        odds != 0 && self.one_in(odds)
    }

    fn is_stream_cut(&self, from: Node, to: Place) -> bool {
        [from, to.node].iter().any(|&node| self.faults.stream_cut_until[node][to.partition] > self.now)
    }

    /// Whether a failure detector at `at` would suspect `node`.
    pub(crate) fn is_silent(&self, node: Node, at: Place) -> bool {
        let until = self.faults.paused_until[node].max(self.faults.cut_until[node][at.node]);
        node != at.node && (until > self.now || self.is_stream_cut(node, at))
    }

    /// `None` if the message is lost.
    pub(crate) fn delay(&mut self, from: Node, to: Place, message: &Message) -> Option<Time> {
        let is_cut = self.faults.cut_until[from][to.node] > self.now
            || is_replication(message) && self.is_stream_cut(from, to);
        let odds = match message {
            Message::Home(ToHome::Refused(_)) => self.faults.odds.lost_refusal,
            Message::Primary(ToPrimary::Vote(..)) => self.faults.odds.lost_vote,
            _ => self.faults.odds.lost_message,
        };
        if from != to.node && (is_cut || self.happens(odds)) {
            return None;
        }
        let odds = self.faults.odds.late_message[usize::from(!is_replication(message))];
        Some(if self.happens(odds) { self.duration() } else { 0 })
    }

    pub(crate) fn sync_time(&mut self) -> Time {
        if self.happens(self.faults.odds.slow_sync) { self.duration() } else { self.rng.usize(1..4) }
    }

    pub(crate) fn duration(&mut self) -> Time {
        let longest = if self.rng.bool() { self.faults.longest } else { 15 };
        self.rng.usize(1..longest)
    }

    pub(crate) fn inject_faults(&mut self, at: Place) {
        if self.happens(self.faults.odds.pause) {
            self.faults.paused_until[at.node] = self.now + self.duration();
        }
        if self.happens(self.faults.odds.cut) {
            self.cut(at);
        }
        if self.happens(self.faults.odds.crash) {
            let is_everywhere = self.one_in(8);
            self.coverage.note(Case::AllRestarted, is_everywhere);
            for node in self.all_nodes().filter(|node| is_everywhere || node == at.node).iter() {
                self.crash(node);
            }
        }
        if self.happens(self.faults.odds.lost_disk) && self.can_lose_disk() {
            self.lose_disk(at.node);
        }
    }

    pub(crate) fn strike_after_sync(&mut self, at: Place, promised_to: Option<Node>) {
        if !self.happens(self.faults.odds.strike_after_sync[usize::from(promised_to.is_none())]) {
            return;
        }
        if let Some(candidate) = promised_to.filter(|_| self.rng.bool()) {
            self.faults.paused_until[candidate] = self.now + self.duration();
        }
        if self.faults.odds.lost_disk != 0 && self.can_lose_disk() {
            self.lose_disk(at.node);
        } else {
            self.crash(at.node);
        }
    }

    pub(crate) fn strike_before_entry(&mut self, at: Place) {
        if self.happens(self.faults.odds.cut_before_entry) {
            self.faults.stream_cut_until[at.node][at.partition] = self.now + self.duration();
        }
    }

    pub(crate) fn strike_after_entry(&mut self, at: Place) {
        if self.happens(self.faults.odds.crash_after_entry) {
            self.crash(at.node);
        } else if self.faults.stream_cut_until[at.node][at.partition] <= self.now
            && self.happens(self.faults.odds.cut_after_entry)
        {
            let until = self.now + self.rng.usize(100..350);
            self.faults.cut_until.iter_mut().for_each(|from| from[at.node] = until);
            self.faults.stream_cut_until[at.node][at.partition] = until + 100;
        }
    }

    pub(crate) fn strike_before_takeover(&mut self, at: Place) {
        if self.happens(self.faults.odds.cut_before_takeover) {
            let until = self.now + self.duration();
            let primaries = self.nodes_where(at.partition, |home| home.primary.is_some());
            match self.rng.u8(..3) {
                0 => primaries.iter().for_each(|it| self.faults.stream_cut_until[it][at.partition] = until),
                1 => primaries.iter().for_each(|it| self.faults.cut_until[at.node][it] = until),
                _ => {
                    let others = self.all_nodes().without(self.rng.usize(..self.nodes.len()));
                    others.iter().for_each(|it| self.faults.cut_until[at.node][it] = self.now + 10);
                }
            }
        }
    }

    /// Isolates a node or one of its streams, splits the cluster, or breaks links in one direction.
    fn cut(&mut self, at: Place) {
        let (until, kind) = (self.now + self.duration(), self.rng.u8(..4));
        if kind == 0 {
            self.faults.stream_cut_until[at.node][at.partition] = until;
            return;
        }
        let side = self.all_nodes().filter(|node| node == at.node || kind > 1 && self.rng.bool());
        for inside in side.iter() {
            for outside in self.all_nodes().filter(|node| !side.contains(node)).iter() {
                self.faults.cut_until[inside][outside] = until;
                if kind != 3 {
                    self.faults.cut_until[outside][inside] = until;
                }
            }
        }
    }

    pub(crate) fn crash(&mut self, node: Node) {
        self.note(format_args!("n{node} crashes"));
        let Machine { homes, pending, .. } = std::mem::take(&mut self.nodes[node]);
        pending.iter().for_each(|_| self.coverage.note(Case::Unanswered, true));
        for (partition, Home { replica, disk, view, .. }) in homes.into_iter().enumerate() {
            // The system may have written what was not synced.
            let end = replica.end();
            let mut disk = if self.one_in(4) { replica } else { disk };
            self.coverage.note(Case::UnsyncedLost, disk.end() < end);
            if self.mutated(Mutation::TermsOnlyInMemory) && disk.standing == Standing::Votes {
                disk.promised = disk.installed;
            }
            self.nodes[node].homes[partition] = Home { replica: disk.clone(), disk, view, ..Home::default() };
        }
    }

    /// The protocol survives the loss of one disk at a time.
    fn can_lose_disk(&self) -> bool {
        (0..PARTITIONS).all(|partition| {
            let voters = self.nodes_where(partition, |home| home.disk.standing == Standing::Votes);
            voters.includes(self.current_homes(partition))
        })
    }

    pub(crate) fn lose_disk(&mut self, node: Node) {
        self.crash(node);
        self.note(format_args!("n{node} has lost its disk"));
        self.coverage.note(Case::DiskLost, true);
        let standing =
            if self.mutated(Mutation::VoteAfterDiskLoss) { Standing::Votes } else { Standing::Lost };
        for partition in 0..PARTITIONS {
            let counting = self.nodes_where(partition, |home| {
                home.candidate.as_ref().is_some_and(|it| it.has_promise(node))
            });
            self.coverage.note(Case::PromiseLost, counting.len() > 0);
            let disk = Replica { standing, ..Replica::default() };
            // A node learns the newest layout when it regains its vote on layouts, before it refills anything.
            let View(newest) = self.rings[partition].view;
            let view = View(newest.saturating_sub(usize::from(self.mutated(Mutation::RefillInOldView))));
            self.nodes[node].homes[partition] = Home { replica: disk.clone(), disk, view, ..Home::default() };
        }
    }
}
