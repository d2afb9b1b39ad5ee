//! Chooses which nodes a read asks, best first.
//!
//! Responsive homes come first, beginning with this node. The others are ordered by the power of two choices: of two random homes, the
//! cheaper (by latency and queue length) comes first. If the fastest home always came first, all readers would flood it.
//!
//! A home that is merely slow comes before any fallback, because a fallback has only hints, and a client that asks for all copies expects
//! those of the homes. A silent home comes after the healthy fallbacks, since it is unlikely to reply. Only a strict read (`pr`) still
//! needs it.

use crate::coordinate::Coordinator;
use crate::request::Health;
use gramme_core::limits::N_MAX;
use gramme_core::{NodeId, PartitionId};
use std::collections::VecDeque;

/// Returns the homes and the first [`FALLBACKS_UP_MAX`] healthy fallbacks, in the order in which a read asks them. Unhealthy fallbacks that
/// precede those on the preference list are included.
pub(crate) fn readers(node: &Coordinator, partition: PartitionId) -> VecDeque<NodeId> {
    let now = node.env.now();
    let detector = node.detector.borrow();
    let me = node.id();
    let live = node.live();
    let read_homes = live.reads().homes(partition);
    let mut all: Vec<Candidate> = Vec::with_capacity(live.members().len().min(N_MAX + FALLBACKS_UP_MAX));
    for &home in read_homes {
        let (class, cost) = match home == me {
            // This node's replica is incomplete. Its record is merged into the result, but does not count towards R, so it is asked late.
            true if node.home(partition).is_some_and(|r| !node.is_complete(&r)) => (HOME_SILENT, 0),
            true => (HOME_UP, 0),
            false if detector.is_silent(home) => (HOME_SILENT, 0),
            false => (home_class(detector.health(home, now)), detector.cost(home, now)),
        };
        all.push(Candidate { class, cost, id: home });
    }
    // Homes in the next layout come before the other fallbacks, since they have more of the partition's data.
    let next_homes = live.homes(partition).into_iter().filter(|home| !read_homes.contains(home));
    let mut up = 0;
    for (rank, fallback) in next_homes.chain(live.fallbacks(partition).iter().copied()).enumerate() {
        let health = if fallback == me { Health::Up } else { detector.health(fallback, now) };
        all.push(Candidate { class: fallback_class(health), cost: rank as u64, id: fallback });
        up += usize::from(health == Health::Up);
        if up == FALLBACKS_UP_MAX {
            break;
        }
    }
    all.sort_by_key(|member| member.class);
    let mut order = VecDeque::with_capacity(all.len());
    for members in all.chunk_by_mut(|one, next| one.class == next.class) {
        if matches!(members[0].class, HOME_UP | HOME_SLOW) {
            by_two_choices(members, me, &mut order, || node.env.random());
        } else {
            members.sort_unstable();
            order.extend(members.iter().map(|member| member.id));
        }
    }
    order
}

/// A node that a read may ask. Lower classes are asked first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    class: u8,
    cost: u64,
    id: NodeId,
}

/// Appends the members to `order`: first this node, if it is among them, and then repeatedly the cheaper of two random ones.
fn by_two_choices(
    members: &mut [Candidate],
    me: NodeId,
    order: &mut VecDeque<NodeId>,
    mut random: impl FnMut() -> u64,
) {
    let mut own = members.iter().position(|member| member.id == me);
    for remaining in (1..=members.len()).rev() {
        let at = match own.take() {
            Some(own) => own,
            None if remaining == 1 => 0,
            None => cheaper_of_two(&members[..remaining], random()),
        };
        members.swap(at, remaining - 1);
        order.push_back(members[remaining - 1].id);
    }
}

/// Returns the index of the cheaper of two members chosen by `random`. On a tie it is the first of the two, which is random.
fn cheaper_of_two(members: &[Candidate], random: u64) -> usize {
    let one = random as usize % members.len();
    let other = (one + 1 + (random >> 32) as usize % (members.len() - 1)) % members.len();
    if members[other].cost < members[one].cost { other } else { one }
}

fn home_class(health: Health) -> u8 {
    match health {
        Health::Up => HOME_UP,
        Health::Suspect => HOME_SLOW,
        Health::Down => HOME_DOWN,
    }
}

fn fallback_class(health: Health) -> u8 {
    match health {
        Health::Up => 2,
        Health::Suspect => 4,
        Health::Down => 6,
    }
}

/// Twice as many fallbacks as any read needs. Considering all would make each read slower in a large cluster.
const FALLBACKS_UP_MAX: usize = 2 * N_MAX;

const HOME_UP: u8 = 0;
const HOME_SLOW: u8 = 1;
const HOME_SILENT: u8 = 3;
const HOME_DOWN: u8 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn first_of(members: &[(u64, NodeId)], random: u64) -> NodeId {
        let mut order = VecDeque::new();
        let mut members: Vec<_> =
            members.iter().map(|&(cost, id)| Candidate { class: HOME_UP, cost, id }).collect();
        by_two_choices(&mut members, NodeId(1), &mut order, || random);
        assert_eq!(order.len(), members.len());
        order[0]
    }

    #[test]
    fn the_dearest_of_three_is_never_first() {
        let members = [(10, NodeId(2)), (20, NodeId(3)), (30, NodeId(4))];
        for one in 0..3_u64 {
            for other in 0..2_u64 {
                assert_ne!(first_of(&members, one | other << 32), NodeId(4));
            }
        }
    }

    #[test]
    fn at_the_same_cost_both_have_their_turn() {
        let members = [(10, NodeId(2)), (10, NodeId(3))];
        assert_ne!(first_of(&members, 0), first_of(&members, 1));
    }

    #[test]
    fn this_node_is_asked_first() {
        assert_eq!(first_of(&[(1, NodeId(2)), (0, NodeId(1)), (1, NodeId(3))], 0), NodeId(1));
    }
}
