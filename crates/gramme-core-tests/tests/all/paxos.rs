//! Tests that a decree is settled only once: specific cases, then every order of messages among two proposers and three acceptors, with
//! loss, duplication and proposer crashes.

use bytes::Bytes;
use gramme_core::codec::{BadBytes, Reader, Writer};
use gramme_core::limits::LAYOUT_BYTES_MAX;
use gramme_core::paxos::{
    Accepted, Acceptor, BadCertificate, Ballot, Certificate, Decree, Outcome, Proposal, Proposer, Reply,
    Request, Settled, Step, Vote, majority, read_certificate, write_certificate,
};
use gramme_core::{LayoutHash, NodeId};
use std::collections::BTreeSet;

const PARENT: Settled = Settled { decree: Decree { lineage: 0, version: 1 }, hash: LayoutHash(1) };
const OPEN: Decree = Decree { lineage: 0, version: 2 };

fn proposal(hash: u128) -> Proposal {
    Proposal { hash: LayoutHash(hash), bytes: Bytes::copy_from_slice(&hash.to_be_bytes()) }
}

fn members(count: u64) -> Vec<NodeId> {
    (1..=count).map(NodeId).collect()
}

fn proposer(hash: u128, node: u64, count: u64) -> Proposer {
    attempt(node * 1000, hash, node, count)
}

fn attempt(attempt: u64, hash: u128, node: u64, count: u64) -> Proposer {
    #[cfg(planted)]
    crate::planted::plant_what_is_asked_for();
    Proposer::new(PARENT, &members(count), proposal(hash), NodeId(node), attempt).expect("version 2 exists")
}

fn acceptor() -> Acceptor {
    #[cfg(planted)]
    crate::planted::plant_what_is_asked_for();
    Acceptor::new(PARENT)
}

fn acceptors(count: u64) -> Vec<(NodeId, Acceptor)> {
    members(count).into_iter().map(|node| (node, acceptor())).collect()
}

/// Sends the proposer's requests to the acceptors that are `up`, in order, until it has nothing more to send.
fn run(proposer: &mut Proposer, acceptors: &mut [(NodeId, Acceptor)], up: &[u64]) -> Step {
    let mut last = Step::Send;
    while last == Step::Send {
        last = Step::Wait;
        let (to, request) = proposer.requests();
        for (node, acceptor) in acceptors.iter_mut().filter(|(node, _)| to.contains(node)) {
            if up.contains(&node.0) && last == Step::Wait {
                last = proposer.handle_reply(*node, acceptor.handle(&request).reply);
            }
        }
    }
    last
}

fn certificate(step: Step) -> Certificate {
    match step {
        Step::End(Outcome::Chosen(certificate) | Outcome::AnotherWasChosen { certificate, .. }) => {
            certificate
        }
        other => panic!("nothing was chosen: {other:?}"),
    }
}

#[test]
fn alone_a_proposal_is_chosen_by_a_majority_and_its_certificate_verifies() {
    let mut acceptors = acceptors(5);
    let chosen = certificate(run(&mut proposer(7, 1, 5), &mut acceptors, &[1, 3, 5]));
    assert_eq!(chosen.settled(), Settled { decree: OPEN, hash: LayoutHash(7) });
    assert_eq!(chosen.accepted_by, [NodeId(1), NodeId(3), NodeId(5)]);
    assert_eq!(chosen.verify(PARENT, &members(5)), Ok(()));
}

#[test]
fn a_minority_chooses_nothing_and_says_what_may_still_come() {
    let mut acceptors = acceptors(5);
    let mut lonely = proposer(7, 1, 5);
    assert_eq!(run(&mut lonely, &mut acceptors, &[1, 2]), Step::Wait);
    assert_eq!(lonely.give_up(), Outcome::NoQuorum { answered: 2, needed: 3, may_come: false });
    // Three promise, then only two are there to accept: the next proposer may find it.
    let (_, prepare) = lonely.requests();
    assert_eq!(lonely.handle_reply(NodeId(3), acceptors[2].1.handle(&prepare).reply), Step::Send);
    assert_eq!(run(&mut lonely, &mut acceptors, &[1, 2]), Step::Wait);
    assert_eq!(lonely.give_up(), Outcome::NoQuorum { answered: 3, needed: 3, may_come: true });
}

#[test]
fn who_comes_second_finishes_what_the_first_has_half_done() {
    let mut acceptors = acceptors(3);
    let mut first = proposer(7, 1, 3);
    let (_, prepare) = first.requests();
    let promises: Vec<Reply> = acceptors.iter_mut().map(|(_, a)| a.handle(&prepare).reply).collect();
    first.handle_reply(NodeId(1), promises[0].clone());
    assert_eq!(first.handle_reply(NodeId(2), promises[1].clone()), Step::Send);
    let (_, accept) = first.requests();
    assert!(acceptors[0].1.handle(&accept).changed);
    // One acceptor has accepted 7, and the first proposer is gone. The second outbids it, and learns of that proposal.
    let mut second = proposer(8, 2, 3);
    let outcome = run(&mut second, &mut acceptors, &[1, 2, 3]);
    let Step::End(Outcome::AnotherWasChosen { proposal: found, certificate }) = outcome else {
        panic!("{outcome:?}")
    };
    assert_eq!(found, proposal(7));
    assert_eq!(certificate.verify(PARENT, &members(3)), Ok(()));
}

#[test]
fn an_acceptor_holds_to_what_it_promised() {
    let mut acceptor = acceptor();
    let ballot = |round| Ballot { round, node: NodeId(1), attempt: 5 };
    let prepare = |round| Request::Prepare { decree: OPEN, parent: PARENT.hash, ballot: ballot(round) };
    let accept = |round, hash| Request::Accept {
        decree: OPEN,
        parent: PARENT.hash,
        ballot: ballot(round),
        proposal: proposal(hash),
    };
    assert_eq!(acceptor.handle(&prepare(3)).reply.vote, Vote::Promise(None));
    assert!(!acceptor.handle(&prepare(3)).changed, "repeated");
    assert_eq!(acceptor.handle(&prepare(2)).reply.vote, Vote::Outbid(ballot(3)));
    assert_eq!(acceptor.handle(&accept(2, 7)).reply.vote, Vote::Outbid(ballot(3)));
    assert_eq!(acceptor.handle(&accept(3, 7)).reply.vote, Vote::Accepted);
    let accepted = Accepted { ballot: ballot(3), proposal: proposal(7) };
    assert_eq!(acceptor.handle(&prepare(4)).reply.vote, Vote::Promise(Some(accepted)));
}

#[test]
fn only_the_decree_after_the_last_settled_is_open() {
    let mut acceptor = acceptor();
    let ballot = Ballot { round: 1, node: NodeId(1), attempt: 5 };
    let ask = |lineage, version, parent| Request::Prepare {
        decree: Decree { lineage, version },
        parent: LayoutHash(parent),
        ballot,
    };
    let two = Settled { decree: OPEN, hash: LayoutHash(7) };
    assert_eq!(acceptor.handle(&ask(0, 3, 7)).reply.vote, Vote::Behind(PARENT));
    assert_eq!(acceptor.handle(&ask(1, 2, 1)).reply.vote, Vote::Behind(PARENT), "of a lineage not heard of");
    assert_eq!(acceptor.handle(&ask(0, 2, 9)).reply.vote, Vote::OtherParent(PARENT));
    assert_eq!(acceptor.settle(two), Ok(true));
    assert_eq!(acceptor.settle(PARENT), Ok(false), "what is late is no news");
    assert_eq!(
        acceptor.settle(Settled { hash: LayoutHash(8), ..two }),
        Err(two),
        "two layouts of one number"
    );
    assert_eq!(acceptor.handle(&ask(0, 2, 1)).reply.vote, Vote::Settled(two));
    assert_eq!(acceptor.handle(&ask(0, 3, 7)).reply.vote, Vote::Promise(None));
    // A forced layout opens a lineage and fences the one before.
    let forced = Settled { decree: Decree { lineage: 1, version: 2 }, hash: LayoutHash(9) };
    assert_eq!(acceptor.settle(forced), Ok(true));
    assert_eq!(acceptor.handle(&ask(0, 4, 7)).reply.vote, Vote::Settled(forced));
    assert_eq!(acceptor.handle(&ask(1, 3, 9)).reply.vote, Vote::Promise(None));
}

#[test]
fn a_member_that_lacks_the_parent_is_taught_and_then_votes() {
    let mut acceptors = acceptors(3);
    let two = Settled { decree: OPEN, hash: LayoutHash(7) };
    let mut next = Proposer::new(two, &members(3), proposal(8), NodeId(1), 1000).expect("version 3 exists");
    assert_eq!(run(&mut next, &mut acceptors, &[1, 2, 3]), Step::SendLayouts(NodeId(1), PARENT));
    assert!(acceptors.iter_mut().all(|(_, acceptor)| acceptor.settle(two) == Ok(true)));
    assert_eq!(certificate(run(&mut next, &mut acceptors, &[1, 2, 3])).hash, LayoutHash(8));
}

#[test]
fn answers_count_once_and_only_from_members_and_for_the_round() {
    let mut one = proposer(7, 1, 5);
    let promise = |round| Reply {
        decree: OPEN,
        ballot: Ballot { round, node: NodeId(1), attempt: 1000 },
        vote: Vote::Promise(None),
    };
    assert_eq!(one.handle_reply(NodeId(1), promise(1)), Step::Wait);
    assert_eq!(one.handle_reply(NodeId(1), promise(1)), Step::Wait, "doubled");
    assert_eq!(one.handle_reply(NodeId(6), promise(1)), Step::Wait, "no member");
    assert_eq!(one.handle_reply(NodeId(2), promise(9)), Step::Wait, "of another round");
    assert_eq!(one.handle_reply(NodeId(3), promise(1)), Step::Wait);
    let (to, _) = one.requests();
    assert_eq!(to, [NodeId(2), NodeId(4), NodeId(5)]);
    assert_eq!(one.handle_reply(NodeId(2), promise(1)), Step::Send);
}

#[test]
fn an_outbid_proposer_stands_back_and_then_bids_higher() {
    let mut acceptors = acceptors(3);
    let (mut low, mut high) = (proposer(7, 1, 3), proposer(8, 2, 3));
    let (_, ahead) = high.requests();
    acceptors.iter_mut().for_each(|(_, acceptor)| _ = acceptor.handle(&ahead));
    assert_eq!(run(&mut low, &mut acceptors, &[1, 2, 3]), Step::BackOff);
    assert!(low.retry());
    assert_eq!(certificate(run(&mut low, &mut acceptors, &[1, 2, 3])).hash, LayoutHash(7));
    assert_eq!(run(&mut high, &mut acceptors, &[1, 2, 3]), Step::BackOff);
    assert!(high.retry());
    assert_eq!(
        certificate(run(&mut high, &mut acceptors, &[1, 2, 3])).hash,
        LayoutHash(7),
        "chosen for ever"
    );
}

#[test]
fn a_certificate_proves_only_what_it_says() {
    let good = Certificate {
        decree: OPEN,
        parent: PARENT.hash,
        hash: LayoutHash(7),
        ballot: Ballot { round: 1, node: NodeId(1), attempt: 5 },
        accepted_by: members(3),
    };
    let five = members(5);
    assert_eq!(good.verify(PARENT, &five), Ok(()));
    let few = Certificate { accepted_by: members(2), ..good.clone() };
    assert_eq!(few.verify(PARENT, &five), Err(BadCertificate::Minority { accepted: 2, needed: 3 }));
    let twice = Certificate { accepted_by: vec![NodeId(1), NodeId(1), NodeId(2)], ..good.clone() };
    assert_eq!(twice.verify(PARENT, &five), Err(BadCertificate::NotAscending));
    let strange = Certificate { accepted_by: vec![NodeId(1), NodeId(2), NodeId(9)], ..good.clone() };
    assert_eq!(strange.verify(PARENT, &five), Err(BadCertificate::NotAMember(NodeId(9))));
    let elsewhere = Settled { hash: LayoutHash(2), ..PARENT };
    assert_eq!(good.verify(elsewhere, &five), Err(BadCertificate::NotAfter(elsewhere)));

    let mut w = Writer::new();
    write_certificate(&mut w, &good);
    let mut r = Reader::new(w.as_slice());
    assert_eq!(read_certificate(&mut r), Ok(good));
    assert_eq!(r.end(), Ok(()));
}

#[test]
fn what_an_acceptor_wrote_opens_and_damage_is_noticed() {
    let mut acceptor = acceptor();
    assert_eq!(Acceptor::decode(&acceptor.encode()), Ok(acceptor.clone()));
    let ballot = Ballot { round: 2, node: NodeId(1), attempt: 5 };
    let accept =
        Request::Accept { decree: OPEN, parent: PARENT.hash, ballot, proposal: proposal(u128::MAX / 3) };
    assert!(acceptor.handle(&accept).changed);
    let bytes = acceptor.encode();
    assert_eq!(Acceptor::decode(&bytes), Ok(acceptor));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x20;
        assert_eq!(Acceptor::decode(&damaged), Err(BadBytes::Checksum));
        assert!(Acceptor::decode(&bytes[..at]).is_err());
    }
    let too_large = Proposal { hash: LayoutHash(1), bytes: vec![0; LAYOUT_BYTES_MAX + 1].into() };
    let mut large = Acceptor::new(PARENT);
    large.handle(&Request::Accept { decree: OPEN, parent: PARENT.hash, ballot, proposal: too_large });
    assert_eq!(Acceptor::decode(&large.encode()), Err(BadBytes::Malformed));
}

/// A state of the model. Any message ever sent may arrive at any time, any number of times, or never. A proposer may act on any majority of
/// promises, begin a new round at any time, or crash and never act again. Accept requests and acceptances are never removed, so a world
/// contains its history.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    acceptors: Vec<Acceptor>,
    proposers: Vec<Proposer>,
    /// How many retries each proposer has left.
    retries_left: Vec<u8>,
    requests: BTreeSet<Request>,
    /// Replies, and which acceptor gave them.
    replies: BTreeSet<(NodeId, Reply)>,
}

impl World {
    fn new(proposers: &[Proposer], retries_left: &[u8]) -> World {
        World {
            acceptors: vec![acceptor(); 3],
            proposers: proposers.to_vec(),
            retries_left: retries_left.to_vec(),
            requests: proposers.iter().map(|one| one.requests().1).collect(),
            replies: BTreeSet::new(),
        }
    }

    /// Every world that is one event away.
    fn next(&self) -> Vec<World> {
        let mut worlds = Vec::new();
        for (at, acceptor) in self.acceptors.iter().enumerate() {
            for request in &self.requests {
                let mut acceptor = acceptor.clone();
                let reply = (NodeId(at as u64 + 1), acceptor.handle(request).reply);
                // An `Outbid` only gives its proposer a round to exceed, which retrying already covers.
                if matches!(reply.1.vote, Vote::Outbid(_)) || self.replies.contains(&reply) {
                    continue;
                }
                let mut world = self.clone();
                world.acceptors[at] = acceptor;
                world.replies.insert(reply);
                worlds.push(world);
            }
        }
        for at in 0..self.proposers.len() {
            worlds.extend(self.after_promises(at));
            if self.retries_left[at] > 0 {
                let mut world = self.clone();
                world.retries_left[at] -= 1;
                assert!(world.proposers[at].retry());
                world.requests.insert(world.proposers[at].requests().1);
                worlds.push(world);
            }
        }
        worlds
    }

    /// The worlds in which a proposer has received two promises and sends its accept request.
    fn after_promises(&self, at: usize) -> Vec<World> {
        let is_promise = |reply: &&(NodeId, Reply)| matches!(reply.1.vote, Vote::Promise(_));
        let promises: Vec<_> = self.replies.iter().filter(is_promise).collect();
        let mut worlds = Vec::new();
        for (i, one) in promises.iter().enumerate() {
            for other in &promises[i + 1..] {
                let mut proposer = self.proposers[at].clone();
                proposer.handle_reply(one.0, one.1.clone());
                if proposer.handle_reply(other.0, other.1.clone()) == Step::Send {
                    let mut world = self.clone();
                    world.requests.insert(proposer.requests().1);
                    world.proposers[at] = proposer;
                    worlds.push(world);
                }
            }
        }
        worlds
    }

    /// Drops what can no longer matter: prepares and promises of a ballot whose proposer has moved on. A late prepare could only make an
    /// acceptor refuse a later message, which is the same as losing that message.
    fn pruned(mut self) -> World {
        let preparing: Vec<Request> = self.proposers.iter().map(|one| one.requests().1).collect();
        self.requests.retain(|one| matches!(one, Request::Accept { .. }) || preparing.contains(one));
        let asked = |ballot: Ballot| {
            let is_prepare =
                |one: &Request| matches!(one, Request::Prepare { ballot: b, .. } if *b == ballot);
            preparing.iter().any(is_prepare)
        };
        self.replies.retain(|(_, reply)| reply.vote == Vote::Accepted || asked(reply.ballot));
        self
    }

    /// Every proposal that a majority has accepted under one ballot, whether or not any proposer knows it.
    fn chosen(&self) -> BTreeSet<LayoutHash> {
        let accepted = |wanted: Ballot| {
            let is_acceptance =
                |(_, reply): &&(NodeId, Reply)| reply.ballot == wanted && reply.vote == Vote::Accepted;
            self.replies.iter().filter(is_acceptance).count()
        };
        let chosen = |request: &Request| match request {
            Request::Accept { ballot, proposal, .. } if accepted(*ballot) >= majority(3) => {
                Some(proposal.hash)
            }
            _ => None,
        };
        self.requests.iter().filter_map(chosen).collect()
    }
}

/// Whether a proposer that gives up now reports correctly: it may rule out its own proposal only if no acceptor was asked to accept it.
fn is_truthful(world: &World, proposer: &Proposer) -> bool {
    let own =
        |request: &Request| matches!(request, Request::Accept { proposal, .. } if proposal == proposer.own());
    match proposer.give_up() {
        Outcome::NoQuorum { may_come: false, .. } => !world.requests.iter().any(own),
        _ => true,
    }
}

/// Visits every reachable world. Returns their number, and the layouts chosen in any of them.
fn explore(world: World) -> (usize, BTreeSet<LayoutHash>) {
    let mut seen = BTreeSet::from([world.clone()]);
    let mut open = vec![world];
    let mut ever = BTreeSet::new();
    while let Some(world) = open.pop() {
        let chosen = world.chosen();
        assert!(chosen.len() <= 1, "two layouts were chosen: {chosen:?}");
        ever.extend(chosen);
        assert!(world.proposers.iter().all(|proposer| is_truthful(&world, proposer)));
        for world in world.next().into_iter().map(World::pruned) {
            if seen.insert(world.clone()) {
                open.push(world);
            }
        }
    }
    (seen.len(), ever)
}

#[test]
fn no_order_of_two_proposers_and_three_acceptors_chooses_two() {
    let (worlds, ever) = explore(World::new(&[proposer(7, 1, 3), proposer(8, 2, 3)], &[1, 0]));
    assert_eq!(ever.len(), 2, "either may win");
    assert!(worlds > 20_000, "{worlds} worlds are too few to prove anything");
}

#[test]
fn a_proposer_that_crashed_and_begins_again_with_another_proposal_chooses_no_second() {
    // The restarted proposer has the same node and begins at the same round; the random `attempt` distinguishes their ballots.
    let again = attempt(4321, 9, 1, 3);
    let (worlds, ever) = explore(World::new(&[proposer(7, 1, 3), again, proposer(8, 2, 3)], &[0, 0, 0]));
    assert_eq!(ever.len(), 3, "each may win");
    assert!(worlds > 40_000, "{worlds} worlds are too few to prove anything");
}
