//! Tracks which nodes have a put. Each home has a *seat*, filled by the home itself or by a fallback, so that the number of copies does not
//! drop while homes are down (section 4.6 of the paper). This is pure logic over node ids and times.
//!
//! A seat is vacant when every node that was asked to fill it has failed or timed out. The next fallback is then asked. A late reply still
//! counts.
//!
//! If a home replied "overloaded" and the put has a quorum without it, no fallback takes its seat. Handing off a hint would only add to the
//! home's load, and it gets the put from the other homes anyway.

use crate::env::Mono;
use gramme_core::NodeId;

/// The seats of one put, as a list of the nodes that were asked, in order. The first entry for each seat is its home.
#[derive(Debug, Default)]
pub(crate) struct Seats(Vec<Holder>);

/// A node that was asked to take a seat.
#[derive(Clone, Copy, Debug)]
struct Holder {
    home: NodeId,
    node: NodeId,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The node was asked. If it has not replied by this time, another is asked to fill its seat.
    Asked(Mono),
    /// The home has refused because it is overloaded. Before this time, a fallback is asked only if the quorum is otherwise out of reach.
    Overloaded(Mono),
    /// The node cannot accept the put, or does not reply.
    Failed,
    Acked,
}

/// Whether enough nodes have the put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// Enough nodes have it.
    Met,
    /// Too few nodes have it, but the outstanding replies may suffice.
    Open,
    /// Too few nodes have it, and more must be asked.
    Unmet,
}

impl Seats {
    /// Records that a home was asked, and must reply by `until`.
    pub(crate) fn ask_home(&mut self, home: NodeId, until: Mono) {
        self.0.push(Holder { home, node: home, state: State::Asked(until) });
    }

    /// Records that a fallback was asked to take a home's seat, and must reply by `until`.
    pub(crate) fn ask_fallback(&mut self, home: NodeId, fallback: NodeId, until: Mono) {
        if self.homes().any(|id| id == home) {
            self.0.push(Holder { home, node: fallback, state: State::Asked(until) });
        }
    }

    /// Forgets that `node` was asked as a fallback, and returns whether it was.
    pub(crate) fn forget_fallback(&mut self, node: NodeId) -> bool {
        self.0.extract_if(.., |holder| holder.node == node && holder.home != node).count() > 0
    }

    /// Whether `node` was asked.
    pub(crate) fn was_asked(&self, node: NodeId) -> bool {
        self.asked().any(|asked| asked == node)
    }

    /// Notes that `node` has the put.
    pub(crate) fn ack(&mut self, node: NodeId) {
        self.change(node, |_| State::Acked);
    }

    /// Notes that `node` does not have the put, and will not take it.
    pub(crate) fn failed(&mut self, node: NodeId) {
        self.change(node, |before| if before == State::Acked { before } else { State::Failed });
    }

    /// Records that the home `node` has refused because it is overloaded.
    pub(crate) fn overloaded(&mut self, node: NodeId) {
        self.change(node, |before| match before {
            State::Asked(until) => State::Overloaded(until),
            other => other,
        });
    }

    /// Called once the client has its reply. Extends the homes' timeouts to `until`, except where a fallback has already been asked.
    pub(crate) fn wait_for_homes(&mut self, until: Mono) {
        for at in 0..self.0.len() {
            let home = self.0[at].home;
            if let State::Asked(before) = self.0[at].state
                && self.seat(home).count() == 1
            {
                self.0[at].state = State::Asked(until.max(before));
            }
        }
    }

    /// Stops waiting for `node`.
    pub(crate) fn give_up(&mut self, node: NodeId, now: Mono) {
        self.change(node, |before| match before {
            State::Asked(until) => State::Asked(until.min(now)),
            other => other,
        });
    }

    /// Stops waiting for all homes.
    pub(crate) fn give_up_homes(&mut self, now: Mono) {
        let homes: Vec<NodeId> = self.homes().collect();
        homes.into_iter().for_each(|home| self.give_up(home, now));
    }

    pub(crate) fn asked(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.0.iter().map(|holder| holder.node)
    }

    /// Homes whose seats are vacant, in their order.
    pub(crate) fn vacant(&self, now: Mono, need: Need) -> Vec<NodeId> {
        self.homes().filter(|&home| self.seat(home).all(|state| state.is_vacant(now, need))).collect()
    }

    /// Returns the next time at which a seat may become vacant, unless a reply arrives first.
    pub(crate) fn next_at(&self, now: Mono) -> Option<Mono> {
        let open = self.0.iter().filter(|holder| !self.seat(holder.home).any(|state| state == State::Acked));
        let times = open.filter_map(|holder| match holder.state {
            State::Asked(until) | State::Overloaded(until) => Some(until),
            State::Failed | State::Acked => None,
        });
        times.filter(|&until| until > now).min()
    }

    fn homes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.0.iter().filter(|holder| holder.node == holder.home).map(|holder| holder.home)
    }

    /// The states of the nodes that were asked for a home's seat.
    fn seat(&self, home: NodeId) -> impl Iterator<Item = State> + '_ {
        self.0.iter().filter(move |holder| holder.home == home).map(|holder| holder.state)
    }

    fn change(&mut self, node: NodeId, to: impl Fn(State) -> State) {
        let holders = self.0.iter_mut().filter(|holder| holder.node == node);
        holders.for_each(|holder| holder.state = to(holder.state));
    }
}

impl State {
    fn is_vacant(self, now: Mono, need: Need) -> bool {
        match self {
            State::Asked(until) => now >= until,
            State::Overloaded(until) => match need {
                Need::Met => false,
                Need::Open => now >= until,
                Need::Unmet => true,
            },
            State::Failed => true,
            State::Acked => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);
    const D: NodeId = NodeId(4);
    const E: NodeId = NodeId(5);

    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    fn three() -> Seats {
        let mut seats = Seats::default();
        [A, B, C].into_iter().for_each(|home| seats.ask_home(home, at(20)));
        seats.ack(A);
        seats
    }

    #[test]
    fn a_silent_home_loses_its_seat_after_its_patience_and_the_silent_fallback_after_its_own() {
        let mut seats = three();
        seats.ack(B);
        assert_eq!(seats.vacant(at(19), Need::Open), []);
        assert_eq!(seats.next_at(at(19)), Some(at(20)));
        assert_eq!(seats.vacant(at(20), Need::Open), [C]);
        seats.ask_fallback(C, D, at(40));
        seats.wait_for_homes(at(1000));
        assert_eq!(seats.vacant(at(39), Need::Open), []);
        assert_eq!(seats.vacant(at(40), Need::Open), [C], "the next fallback is due");
        seats.ask_fallback(C, E, at(60));
        seats.ack(D);
        assert_eq!(seats.vacant(at(90), Need::Open), [], "late is not never");
        assert_eq!(seats.next_at(at(41)), None);
    }

    #[test]
    fn who_fails_is_replaced_at_once_and_who_has_it_stays() {
        let mut seats = three();
        seats.failed(B);
        assert_eq!(seats.vacant(at(0), Need::Open), [B]);
        seats.ack(C);
        seats.failed(C);
        assert_eq!(
            seats.vacant(at(99), Need::Open),
            [B],
            "an acknowledgement stands, whatever comes after it"
        );
    }

    #[test]
    fn an_overloaded_home_keeps_its_seat_once_enough_have_the_put_and_loses_it_below_that() {
        let mut seats = three();
        seats.ack(B);
        seats.overloaded(C);
        assert_eq!(seats.vacant(at(5), Need::Open), [], "the others may yet be enough");
        assert_eq!(seats.vacant(at(20), Need::Open), [C]);
        assert_eq!(seats.vacant(at(5), Need::Unmet), [C]);
        assert_eq!(seats.vacant(at(99_999), Need::Met), []);
    }

    #[test]
    fn after_the_answer_a_silent_home_has_until_the_deadline() {
        let mut seats = three();
        seats.ack(B);
        seats.wait_for_homes(at(1000));
        assert_eq!(seats.vacant(at(999), Need::Met), []);
        assert_eq!(seats.next_at(at(50)), Some(at(1000)));
        assert_eq!(seats.vacant(at(1000), Need::Met), [C]);
    }

    #[test]
    fn a_seat_that_a_fallback_has_is_not_vacant_though_its_home_failed() {
        let mut seats = three();
        seats.failed(C);
        seats.ask_fallback(C, D, at(40));
        seats.ack(D);
        seats.ack(B);
        assert_eq!(seats.vacant(at(500), Need::Unmet), []);
        assert!(seats.was_asked(D) && !seats.was_asked(E));
    }
}
