//! Chooses which node to try next, based on the failures that this client has seen. A failed node is tried last for a while, and then
//! probed with a single request. If that succeeds, it is treated like the others again. This code reads no clock: callers pass the time.
//!
//! This module also keeps the retry budget: after an initial burst, a client makes at most one retry per ten calls, so that it does not
//! double the load on a struggling cluster.

use std::time::{Duration, Instant};

/// All nodes that this client knows, with their recent failures.
#[derive(Debug)]
pub(crate) struct Nodes {
    nodes: Vec<NodeState>,
    /// How many of the nodes the caller gave. They come first in `nodes`.
    named: usize,
    /// The round-robin position among the given nodes, if calls are spread.
    turn: usize,
    spread: bool,
    retry_tenths: u32,
    /// Added to every backoff, so that clients which failed together do not return together.
    jitter: Duration,
}

#[derive(Debug)]
struct NodeState {
    base: String,
    failures: u32,
    avoid_until: Option<Instant>,
    /// Whether the node reported that it is not a member.
    is_outside: bool,
    /// Whether the client knows the node only from the ring.
    is_of_ring: bool,
    /// The number of requests in flight.
    open: u64,
    /// The moving average of the node's latency in microseconds, or 0 if unknown.
    usual_us: u64,
    /// When the node last responded.
    answered: Option<Instant>,
}

impl NodeState {
    fn new(base: String) -> NodeState {
        NodeState {
            base,
            failures: 0,
            avoid_until: None,
            is_outside: false,
            is_of_ring: false,
            open: 0,
            usual_us: 0,
            answered: None,
        }
    }

    fn is_avoided(&self, now: Instant) -> bool {
        self.avoid_until.is_some_and(|until| now < until)
    }

    /// Estimates the cost of a request to this node: its latency times the requests in flight, including this one. The latency halves with
    /// each idle second, because a node that was slow long ago may be fast again.
    fn cost(&self, now: Instant) -> u64 {
        let seconds = self.answered.map_or(0, |at| now.saturating_duration_since(at).as_secs());
        (self.open + 1) * (self.usual_us >> seconds.min(32)).max(1)
    }
}

impl Nodes {
    /// `named` are the nodes that the caller gave, in order of preference.
    pub(crate) fn new(named: Vec<String>, spread: bool) -> Nodes {
        let mut nodes = Nodes {
            nodes: Vec::new(),
            named: 0,
            turn: 0,
            spread,
            retry_tenths: RETRY_BURST * RETRY_COST_TENTHS,
            jitter: Duration::ZERO,
        };
        named.into_iter().for_each(|base| nodes.add(base));
        nodes.named = nodes.nodes.len();
        nodes
    }

    pub(crate) fn with_jitter(self, random: u64) -> Nodes {
        Nodes { jitter: Duration::from_millis(random % JITTER_MS_MAX), ..self }
    }

    /// Adds a node, unless it is known.
    pub(crate) fn add(&mut self, base: String) {
        if self.nodes.iter().all(|node| node.base != base) {
            self.nodes.push(NodeState::new(base));
        }
    }

    /// Adds a member from the ring, once it has responded at its advertised address.
    pub(crate) fn add_member(&mut self, base: &str) {
        if self.index_of(base).is_none() {
            self.nodes.push(NodeState { is_of_ring: true, ..NodeState::new(base.to_string()) });
        }
    }

    /// Forgets the nodes that the client knows only from an older ring.
    pub(crate) fn forget_all_but(&mut self, members: &[String]) {
        self.nodes.retain(|node| !node.is_of_ring || members.contains(&node.base));
    }

    /// Records that a node is not a member, and tries it after all others from now on.
    pub(crate) fn mark_outside(&mut self, base: &str) {
        let Some(at) = self.nodes.iter().position(|node| node.base == base) else { return };
        let mut node = self.nodes.remove(at);
        node.is_outside = true;
        self.named -= usize::from(at < self.named);
        self.nodes.push(node);
    }

    /// Returns the nodes that are not members.
    pub(crate) fn outside(&self) -> Vec<String> {
        self.nodes.iter().filter(|node| node.is_outside).map(|node| node.base.clone()).collect()
    }

    /// Returns all nodes, starting with those that the caller gave.
    pub(crate) fn all(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.base.clone()).collect()
    }

    /// Returns the order in which a call should try the nodes: `homes` first, and failed nodes last. Once a failed node's backoff has
    /// ended, one call may try it first, as a probe. Other calls keep avoiding the node until it responds.
    pub(crate) fn order(&mut self, now: Instant, homes: &[String]) -> Vec<String> {
        let start = if self.spread { self.turn % self.named.max(1) } else { 0 };
        self.turn = self.turn.wrapping_add(1);
        let named = (0..self.named).map(|i| (start + i) % self.named.max(1));
        let homes: Vec<usize> = homes.iter().filter_map(|home| self.index_of(home)).collect();
        let others = named.chain(self.named..self.nodes.len()).filter(|at| !homes.contains(at));
        let (good, avoided): (Vec<usize>, Vec<usize>) =
            homes.iter().copied().chain(others).partition(|&at| !self.nodes[at].is_avoided(now));
        if let Some(first) = good.first().map(|&at| &mut self.nodes[at])
            && first.avoid_until.is_some()
        {
            first.avoid_until = Some(now + backoff(first.failures));
        }
        good.into_iter().chain(avoided).map(|at| self.nodes[at].base.clone()).collect()
    }

    /// Balances load by the power of two choices: picks two homes at random, and puts the cheaper one first and the other second. If the
    /// fastest home always came first, all clients would flood it.
    pub(crate) fn choose(&self, homes: &mut [String], now: Instant, random: u64) {
        if homes.len() < 2 {
            return;
        }
        let others = homes.len() - 1;
        homes.swap(0, random as u32 as usize % homes.len());
        homes.swap(1, 1 + (random >> 32) as usize % others);
        let cost = |home: &String| self.index_of(home).map_or(0, |at| self.nodes[at].cost(now));
        if cost(&homes[1]) < cost(&homes[0]) {
            homes.swap(0, 1);
        }
    }

    fn index_of(&self, base: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.base == base)
    }

    /// Records that a request to a node has started.
    pub(crate) fn request_started(&mut self, base: &str) {
        if let Some(at) = self.index_of(base) {
            self.nodes[at].open += 1;
        }
    }

    /// Records that a request has finished or was abandoned.
    pub(crate) fn request_ended(&mut self, base: &str) {
        if let Some(at) = self.index_of(base) {
            self.nodes[at].open = self.nodes[at].open.saturating_sub(1);
        }
    }

    /// Records a node's latency for a key operation.
    pub(crate) fn record_latency(&mut self, base: &str, now: Instant, latency: Duration) {
        if let Some(at) = self.index_of(base) {
            let (node, us) = (&mut self.nodes[at], latency.as_micros() as u64);
            node.usual_us = if node.usual_us == 0 { us } else { (4 * node.usual_us + us) / 5 };
            node.answered = Some(now);
        }
    }

    /// Records that a node closed the connection, was silent, could not be reached, or could not serve a call that
    /// another node may serve.
    pub(crate) fn failed(&mut self, base: &str, now: Instant) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.base == base) {
            // If many calls fail at the same moment, they count as one failure.
            if node.avoid_until.is_none_or(|until| now >= until) || node.failures == 0 {
                node.failures = node.failures.saturating_add(1);
            }
            node.avoid_until = Some(now + backoff(node.failures) + self.jitter);
        }
    }

    /// Records that a node served a request, or refused one that every node would refuse.
    pub(crate) fn succeeded(&mut self, base: &str) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.base == base) {
            node.failures = 0;
            node.avoid_until = None;
        }
    }

    /// Reserves one retry for a new call, if the budget allows.
    pub(crate) fn reserve_retry(&mut self) -> bool {
        self.retry_tenths = (self.retry_tenths + 1).min(RETRY_BURST * RETRY_COST_TENTHS);
        let granted = self.retry_tenths >= RETRY_COST_TENTHS;
        if granted {
            self.retry_tenths -= RETRY_COST_TENTHS;
        }
        granted
    }

    /// Returns an unused retry to the budget.
    pub(crate) fn return_retry(&mut self) {
        self.retry_tenths = (self.retry_tenths + RETRY_COST_TENTHS).min(RETRY_BURST * RETRY_COST_TENTHS);
    }
}

fn backoff(failures: u32) -> Duration {
    BACKOFF_INITIAL * 2u32.pow(failures.saturating_sub(1).min(BACKOFF_DOUBLINGS_MAX))
}

/// How many retries a client may make at once, for example when a node fails during many calls.
const RETRY_BURST: u32 = 512;
/// The cost of a retry in the budget, in tenths of a retry. Each call earns one tenth.
const RETRY_COST_TENTHS: u32 = 10;
/// The backoff after a node's first failure, during which all other nodes are tried first. Each further failure doubles it.
const BACKOFF_INITIAL: Duration = Duration::from_millis(500);
/// How many times [`BACKOFF_INITIAL`] can double. Four doublings of 500 ms give 8 s, so a recovered node is tried again within 8 s.
const BACKOFF_DOUBLINGS_MAX: u32 = 4;
const JITTER_MS_MAX: u64 = 250;

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Nodes {
        let mut nodes = Nodes::new(vec!["a".into(), "b".into()], false);
        nodes.add("c".into());
        nodes.add("a".into());
        nodes
    }

    #[test]
    fn named_nodes_come_first_and_learned_ones_once() {
        let now = Instant::now();
        assert_eq!(three().order(now, &[]), ["a", "b", "c"]);
    }

    #[test]
    fn a_node_that_failed_is_asked_last_then_tried_by_a_single_call_and_cleared_by_an_answer() {
        let (mut nodes, now) = (three(), Instant::now());
        nodes.failed("a", now);
        assert_eq!(nodes.order(now, &[]), ["b", "c", "a"]);
        let later = now + BACKOFF_INITIAL;
        assert_eq!(nodes.order(later, &[])[0], "a", "its time is over: one call tries it");
        assert_eq!(nodes.order(later, &[])[0], "b", "the next call does not wait for that trial");
        nodes.succeeded("a");
        assert_eq!(nodes.order(later, &[]), ["a", "b", "c"]);
    }

    #[test]
    fn a_node_that_keeps_failing_is_tried_ever_more_seldom_but_never_given_up() {
        let (mut nodes, mut now) = (three(), Instant::now());
        for _ in 0..20 {
            nodes.failed("a", now);
            now += BACKOFF_INITIAL * 2u32.pow(BACKOFF_DOUBLINGS_MAX);
            assert_eq!(nodes.order(now, &[])[0], "a");
        }
    }

    #[test]
    fn members_that_only_an_older_ring_names_are_forgotten() {
        let mut nodes = three();
        ["a", "d", "e"].into_iter().for_each(|base| nodes.add_member(base));
        nodes.forget_all_but(&["e".to_string()]);
        assert_eq!(nodes.all(), ["a", "b", "c", "e"]);
    }

    #[test]
    fn homes_come_first_unless_they_have_failed() {
        let (mut nodes, now) = (three(), Instant::now());
        let homes = ["c".to_string(), "b".to_string()];
        assert_eq!(nodes.order(now, &homes), ["c", "b", "a"]);
        nodes.failed("c", now);
        assert_eq!(nodes.order(now, &homes), ["b", "a", "c"]);
        let later = now + BACKOFF_INITIAL;
        assert_eq!(nodes.order(later, &[])[0], "a", "a call for another key is no trial");
        assert_eq!(nodes.order(later, &homes)[0], "c");
        assert_eq!(nodes.order(later, &homes)[0], "b");
    }

    #[test]
    fn the_dearer_of_two_homes_is_never_first_until_it_was_left_alone_for_long() {
        let (mut nodes, now) = (three(), Instant::now());
        for (base, ms) in [("a", 1), ("b", 2), ("c", 40)] {
            nodes.record_latency(base, now, Duration::from_millis(ms));
        }
        let firsts = |nodes: &Nodes, now| {
            let roll = (0..9).map(|roll: u64| (roll % 3) | ((roll / 3) << 32));
            let first = |random| {
                let mut homes = ["a", "b", "c"].map(str::to_string);
                nodes.choose(&mut homes, now, random);
                homes[0].clone()
            };
            roll.map(first).collect::<std::collections::BTreeSet<String>>()
        };
        assert_eq!(Vec::from_iter(firsts(&nodes, now)), ["a", "b"]);
        (0..99).for_each(|_| nodes.request_started("a"));
        assert_eq!(Vec::from_iter(firsts(&nodes, now)), ["b", "c"], "a has much to do");
        (0..99).for_each(|_| nodes.request_ended("a"));
        let later = now + Duration::from_secs(9);
        ["a", "b"].into_iter().for_each(|base| nodes.record_latency(base, later, Duration::from_millis(2)));
        assert!(firsts(&nodes, later).contains("c"), "it may be fast again");
    }

    #[test]
    fn spread_calls_take_turns_among_the_named_only() {
        let (mut nodes, now) = (Nodes::new(vec!["a".into(), "b".into()], true), Instant::now());
        nodes.add("c".into());
        let firsts: Vec<String> = (0..4).map(|_| nodes.order(now, &[])[0].clone()).collect();
        assert_eq!(firsts, ["a", "b", "a", "b"]);
    }

    #[test]
    fn retries_stay_within_a_tenth_of_the_calls_after_the_first_burst() {
        let mut nodes = three();
        let granted = (0..RETRY_BURST + 1000).filter(|_| nodes.reserve_retry()).count();
        let earned = (RETRY_BURST as usize + 1000) / 10;
        assert!(granted <= RETRY_BURST as usize + earned, "{granted}");
        let mut unused = three();
        assert!((0..10_000).all(|_| {
            let granted = unused.reserve_retry();
            unused.return_retry();
            granted
        }));
    }
}
