use super::*;

const PEER: NodeId = NodeId(1);
const NEIGHBOURS: [NodeId; 2] = [NodeId(2), NodeId(3)];

fn at(ms: u64) -> Mono {
    Mono(ms * 1_000_000)
}

fn member(id: NodeId) -> Member {
    let text = || id.to_string();
    Member { id, name: text(), address: text(), http: text(), zone: "here".to_string(), weight: 1 }
}

fn connected_at(ms: u64) -> Detector {
    let all = [PEER, NEIGHBOURS[0], NEIGHBOURS[1]].map(member);
    let mut detector = Detector::new(&all, Timeouts::default());
    all.iter().for_each(|peer| detector.connected(peer.id, at(ms)));
    detector
}

#[test]
fn a_peer_is_down_until_a_connection_stands_and_when_it_breaks() {
    let mut detector = Detector::new(&[member(PEER)], Timeouts::default());
    assert_eq!(detector.health(PEER, at(0)), Health::Down);
    detector.connected(PEER, at(1));
    assert_eq!(detector.health(PEER, at(2)), Health::Up);
    detector.disconnected(PEER);
    assert_eq!(detector.health(PEER, at(3)), Health::Down);
}

#[test]
fn silence_makes_suspect_then_down_and_a_word_makes_up() {
    let mut detector = connected_at(0);
    assert_eq!(detector.health(PEER, at(599)), Health::Up);
    assert_eq!(detector.health(PEER, at(700)), Health::Suspect);
    assert_eq!(detector.health(PEER, at(1600)), Health::Down);
    detector.heard(PEER, at(1700));
    assert_eq!(detector.health(PEER, at(1701)), Health::Up);
}

#[test]
fn one_open_question_and_not_a_word_since_is_enough() {
    let mut detector = connected_at(0);
    detector.asked(PEER, RequestKind::Read, at(100));
    assert!(detector.detect_silence(at(115)).is_empty(), "the timeout has not passed");
    assert_eq!(detector.detect_silence(at(125)), [PEER]);
    assert!(detector.detect_silence(at(126)).is_empty(), "it is reported only once");
    assert!(detector.is_silent(PEER));
    assert_eq!(detector.health(PEER, at(126)), Health::Suspect);
}

#[test]
fn a_peer_that_says_anything_has_not_gone_silent() {
    let mut detector = connected_at(0);
    detector.asked(PEER, RequestKind::Merge, at(100));
    detector.heard(PEER, at(110));
    assert!(detector.detect_silence(at(400)).is_empty());
}

#[test]
fn what_may_take_its_time_makes_nobody_silent() {
    let mut detector = connected_at(0);
    detector.asked(PEER, RequestKind::Long, at(100));
    assert!(detector.detect_silence(at(400)).is_empty());
    detector.unanswered(PEER, RequestKind::Long, at(1_000), Duration::from_millis(900));
    detector.heard(PEER, at(1_000));
    assert_eq!(detector.health(PEER, at(1_000)), Health::Up);
}

#[test]
fn one_that_was_silent_is_watched_for_a_while_when_it_is_back() {
    let mut detector = connected_at(0);
    detector.asked(PEER, RequestKind::Read, at(0));
    detector.detect_silence(at(30));
    detector.heard(PEER, at(500));
    assert!(!detector.is_silent(PEER), "nobody need take its place");
    assert_eq!(detector.health(PEER, at(1_400)), Health::Suspect, "but others are asked first");
    detector.heard(PEER, at(1_450));
    assert_eq!(detector.health(PEER, at(1_501)), Health::Up);
}

#[test]
fn a_blink_is_forgiven_at_once() {
    let mut detector = connected_at(0);
    detector.asked(PEER, RequestKind::Read, at(0));
    detector.detect_silence(at(30));
    detector.heard(PEER, at(40));
    assert_eq!(detector.health(PEER, at(41)), Health::Up);
}

#[test]
fn unanswered_questions_make_suspect_even_while_it_talks() {
    let mut detector = connected_at(0);
    for _ in 0..3 {
        detector.asked(PEER, RequestKind::Read, at(5));
        detector.unanswered(PEER, RequestKind::Read, at(205), Duration::from_millis(200));
    }
    detector.heard(PEER, at(206));
    assert_eq!(detector.health(PEER, at(210)), Health::Suspect);
    detector.replied(PEER, RequestKind::Read, at(211), Duration::from_millis(1));
    assert_eq!(detector.health(PEER, at(212)), Health::Up, "an answer clears it");
}

#[test]
fn a_peer_that_left_much_unanswered_is_tried_again_after_a_while() {
    let mut detector = connected_at(0);
    let ignores = |detector: &mut Detector, ms| {
        detector.unanswered(PEER, RequestKind::Merge, at(ms), Duration::from_millis(200));
        detector.heard(PEER, at(ms));
    };
    (0..3).for_each(|_| ignores(&mut detector, 0));
    detector.heard(PEER, at(1_400));
    assert_eq!(detector.health(PEER, at(1_400)), Health::Suspect);
    assert_eq!(detector.health(PEER, at(1_500)), Health::Up);
    ignores(&mut detector, 1_600);
    assert_eq!(detector.health(PEER, at(1_600)), Health::Suspect, "and one more silence is enough");
}

/// Simulates `count` two-second intervals in which every peer replies to ten reads: `PEER` after `slow_ms`, its neighbours after 1 ms.
fn run_intervals(detector: &mut Detector, from_s: u64, count: u64, slow_ms: u64) -> Vec<(NodeId, bool)> {
    let mut changed = Vec::new();
    for interval in 0..count {
        let now = at((from_s + 2 * interval) * 1_000);
        for _ in 0..10 {
            detector.replied(PEER, RequestKind::Read, now, Duration::from_millis(slow_ms));
            for neighbour in NEIGHBOURS {
                detector.replied(neighbour, RequestKind::Read, now, Duration::from_millis(1));
            }
        }
        changed.extend(detector.judge(now, false));
    }
    changed
}

#[test]
fn a_peer_much_slower_than_its_neighbours_is_demoted_and_comes_back_when_it_is_well() {
    let mut detector = connected_at(0);
    assert_eq!(run_intervals(&mut detector, 2, 10, 9), [], "nine times slower is not degraded");
    assert_eq!(run_intervals(&mut detector, 22, 4, 50), [], "nor is a bad moment");
    assert_eq!(run_intervals(&mut detector, 30, 1, 50), [(PEER, true)]);
    assert!(detector.is_degraded(PEER));
    assert_eq!(detector.health(PEER, at(30_001)), Health::Suspect);
    assert_eq!(detector.health(NEIGHBOURS[0], at(30_001)), Health::Up);
    assert_eq!(run_intervals(&mut detector, 32, 4, 1), []);
    assert_eq!(run_intervals(&mut detector, 40, 1, 1), [(PEER, false)]);
}

/// Regression test: an idle cluster showed slow nodes for half a minute after an overload.
#[test]
fn overload_degrades_no_peer_that_has_only_its_own_past_for_comparison() {
    let is_degraded = |is_overloaded| {
        let mut detector = connected_at(0);
        for interval in 1..10 {
            let (now, took) =
                (at(2_000 * interval), Duration::from_millis(if interval == 1 { 1 } else { 80 }));
            (0..10).for_each(|_| detector.replied(PEER, RequestKind::Merge, now, took));
            detector.judge(now, is_overloaded && interval > 1);
        }
        detector.is_degraded(PEER)
    };
    assert_eq!((is_degraded(false), is_degraded(true)), (true, false));
}

#[test]
fn a_node_that_was_frozen_itself_blames_nobody() {
    let mut detector = connected_at(0);
    detector.asked(PEER, RequestKind::Read, at(1));
    assert_eq!(detector.health(PEER, at(9_000)), Health::Down);
    detector.thawed(at(9_000));
    assert!(detector.detect_silence(at(9_001)).is_empty());
    assert_eq!(detector.health(PEER, at(9_001)), Health::Up);
}

#[test]
fn a_node_whose_own_timers_are_late_is_more_patient_first() {
    let mut detector = connected_at(0);
    detector.own_delay(Duration::from_millis(120));
    detector.asked(PEER, RequestKind::Read, at(100));
    assert!(detector.detect_silence(at(150)).is_empty());
    assert_eq!(detector.detect_silence(at(161)), [PEER], "the longer timeout still fires");
    detector.heard(PEER, at(162));
    (0..4).for_each(|_| detector.own_delay(Duration::from_millis(1)));
    detector.asked(PEER, RequestKind::Read, at(500));
    assert_eq!(detector.detect_silence(at(521)), [PEER], "the timeout returns to normal");
}

#[test]
fn patience_follows_the_peer_within_its_bounds() {
    let mut detector = connected_at(0);
    assert_eq!(detector.fallback_after(PEER), Duration::from_millis(FALLBACK_AFTER_MS_MIN));
    for ms in 0..200 {
        detector.replied(PEER, RequestKind::Merge, at(ms), Duration::from_millis(60));
    }
    let timeout = detector.fallback_after(PEER).as_millis();
    assert!((59..=62).contains(&timeout), "{timeout} ms");
    for ms in 0..9_000 {
        detector.replied(PEER, RequestKind::Merge, at(ms), Duration::from_secs(5));
    }
    assert_eq!(detector.fallback_after(PEER), Duration::from_millis(FALLBACK_AFTER_MS_MAX));
}

#[test]
fn a_queue_costs_more_than_a_slow_answer_and_old_slowness_is_forgotten() {
    let mut detector = connected_at(0);
    detector.replied(PEER, RequestKind::Read, at(0), Duration::from_millis(2));
    detector.replied(NEIGHBOURS[0], RequestKind::Read, at(0), Duration::from_millis(1));
    let costs_more =
        |detector: &Detector, ms| detector.cost(PEER, at(ms)) > detector.cost(NEIGHBOURS[0], at(ms));
    assert!(costs_more(&detector, 1));
    detector.asked(NEIGHBOURS[0], RequestKind::Read, at(1));
    assert!(!costs_more(&detector, 1));
    detector.replied(NEIGHBOURS[0], RequestKind::Read, at(3_000), Duration::from_millis(1));
    assert!(!costs_more(&detector, 3_000), "it is worth another try");
}

#[test]
fn a_stranger_is_down_and_changes_nothing() {
    let mut detector = connected_at(0);
    detector.heard(NodeId(99), at(5));
    assert_eq!(detector.health(NodeId(99), at(5)), Health::Down);
}

/// Returns the detector of node 0 in a cluster of 20, which monitors nodes 1, 2, 18 and 19.
fn in_large_cluster() -> Detector {
    let all: Vec<Member> = (1..20).map(NodeId).map(member).collect();
    let mut detector = Detector::new(&all, Timeouts::default());
    all.iter().for_each(|peer| detector.connected(peer.id, at(0)));
    detector.choose_monitored(NodeId(0), at(0));
    detector
}

#[test]
fn a_peer_that_is_not_monitored_may_be_quiet_until_it_is_asked() {
    let (mut detector, far) = (in_large_cluster(), NodeId(10));
    assert_eq!(detector.overdue(Duration::from_millis(250), at(3000)), [1, 2, 18, 19].map(NodeId));
    assert_eq!([PEER, far].map(|peer| detector.health(peer, at(3000))), [Health::Down, Health::Up]);
    detector.asked(far, RequestKind::Read, at(3000));
    assert_eq!(detector.detect_silence(at(3025)), [far], "a request notices as soon as in a small cluster");
    assert!(detector.overdue(Duration::from_millis(250), at(3250)).contains(&far));
    assert_eq!([at(3700), at(4600)].map(|now| detector.health(far, now)), [Health::Suspect, Health::Down]);
}

#[test]
fn a_peer_is_not_blamed_for_its_quiet_before_it_was_monitored() {
    let (mut detector, next) = (in_large_cluster(), NodeId(3));
    detector.disconnected(PEER);
    detector.choose_monitored(NodeId(0), at(3000));
    assert!(detector.is_monitored(next));
    assert_eq!([at(3100), at(4600)].map(|now| detector.health(next, now)), [Health::Up, Health::Down]);
}
