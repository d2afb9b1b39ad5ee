use super::*;

fn net() -> Net {
    Net::new(1, 3, NetProfile { base_us: 100, jitter_us: 50, straggler_permille: 0, closes_in_order: false })
}

#[test]
fn without_a_connection_nothing_leaves() {
    let mut net = net();
    assert_eq!(net.send(0, 1), None);
    assert_eq!(net.dial(0, 1, true).changes, [LinkChange::Up(0, 1), LinkChange::Up(1, 0)]);
    assert!(net.send(0, 1).is_some_and(|(_, arrivals)| arrivals.len() == 1));
    assert_eq!(net.send(0, 2), None);
}

#[test]
fn a_cut_is_silent_and_one_way() {
    let mut net = net();
    net.dial(0, 1, true);
    net.cut(0, 1);
    assert!(net.send(0, 1).is_some_and(|(_, arrivals)| arrivals.is_empty()), "it left and never arrives");
    assert!(net.send(1, 0).is_some_and(|(_, arrivals)| arrivals.len() == 1));
    net.mend(0, 1);
    assert!(net.send(0, 1).is_some_and(|(_, arrivals)| arrivals.len() == 1));
}

#[test]
fn what_arrives_on_a_connection_that_the_receiver_gave_up_is_refused() {
    let mut net = net();
    net.dial(0, 1, true);
    let (connection, _) = net.send(0, 1).expect("the connection is open");
    assert_eq!(net.notice(1, 0, connection).changes, [LinkChange::Down(1, 0)]);
    let (delivered, consequences) = net.arrive(Flight { from: 0, to: 1, connection });
    assert!(!delivered);
    let heard = NetEvent::Notice { host: 0, peer: 1, number: connection };
    assert!(consequences.later.iter().any(|(_, later)| *later == heard), "the sender hears of it");
}

#[test]
fn a_new_connection_ends_the_old_one_and_has_a_new_number() {
    let mut net = net();
    net.dial(0, 1, true);
    let (old, _) = net.send(0, 1).expect("the connection is open");
    net.stopped(1, true);
    assert_eq!(
        net.dial(0, 1, true).changes,
        [LinkChange::Down(0, 1), LinkChange::Up(0, 1), LinkChange::Up(1, 0)]
    );
    let (new, _) = net.send(0, 1).expect("the connection is open");
    assert_ne!(old, new);
    assert!(!net.arrive(Flight { from: 0, to: 1, connection: old }).0);
}
