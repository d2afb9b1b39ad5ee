//! Chooses the node that Sentinel clients see as the master, and notifies them when it changes. The master is the live member with the
//! lowest id, so nodes that see the same members agree without an election.
//!
//! Invariant: a node publishes the change whenever it starts reporting a new master, so a client that asks once and then waits for
//! `+switch-master` never misses one.

use super::{NAMES, others, split_address};
use crate::peers::sentinel_events::{SDOWN, SWITCH_MASTER};
use crate::service::{Service, readiness};
use bytes::Bytes;
use gramme_core::NodeId;
use gramme_core::limits::{SENTINEL_NAME_BYTES_MAX, SENTINEL_NAMES_MAX};
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A node and the address of its Redis port.
pub(super) type Node = (NodeId, String);

/// What this node has reported to Sentinel clients.
#[derive(Default)]
pub(in crate::doors::resp) struct Failover(Mutex<State>);

#[derive(Default)]
struct State {
    /// The names under which clients have asked for the master, besides [`NAMES`]. Clients ignore events for other names.
    names: BTreeSet<String>,
    /// The latest list of usable members, and when it was taken. `None` until the first Sentinel client appears.
    latest: Option<(Instant, View)>,
}

/// The members that clients can use, sorted by id. Empty while this node is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
struct View(Vec<Node>);

impl Failover {
    /// Remembers a client's name for the master, so that events are published under it too.
    pub(super) fn remember(&self, name: &[u8]) -> Result<(), Reply> {
        let name = String::from_utf8_lossy(name);
        // Ignore names with whitespace. An event's fields are space-separated, so clients could misread part of such a name as an address.
        if NAMES.contains(&&*name) || name.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return Ok(());
        }
        let names = &mut self.lock().names;
        if name.len() > SENTINEL_NAME_BYTES_MAX
            || names.len() >= SENTINEL_NAMES_MAX && !names.contains(&*name)
        {
            return Err(Reply::err(format_args!(
                "a node accepts at most {SENTINEL_NAMES_MAX} master names of up to {SENTINEL_NAME_BYTES_MAX} bytes: use the name mymaster"
            )));
        }
        names.insert(name.into_owned());
        Ok(())
    }

    /// Returns the master, or `None` if this node cannot serve. Publishes what has changed since the last call.
    pub(super) async fn master(&self, service: &Service) -> Option<Node> {
        let began = Instant::now();
        let readiness = readiness::evaluate(service).await;
        let mut up = members(service);
        up.retain(|(id, _)| readiness.unavailable_reason().is_none() && !readiness.unreachable.contains(id));
        let view = View(up);

        let mut state = self.lock();
        if let Some((at, before)) = &state.latest {
            if *at > began {
                // A call that started later has already stored a newer view. Use that one.
                return before.0.first().cloned();
            }
            for (channel, addresses) in events(before, &view, &service.cluster.hello.resp) {
                for name in NAMES.into_iter().chain(state.names.iter().map(String::as_str)) {
                    let kind = if channel == SDOWN { "master " } else { "" };
                    let message = Bytes::from(format!("{kind}{name} {addresses}"));
                    service.cluster.channels.publish(Subject::Channel, &Bytes::from(channel), &message);
                }
            }
        }
        let master = view.0.first().cloned();
        state.latest = Some((began, view));
        master
    }

    /// Publishes the events for Sentinel clients, starting when the first one appears. Never returns.
    pub(in crate::doors::resp) async fn watch(&self, service: &Service) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let subscribers = service.cluster.channels.count(Subject::Channel, &[Bytes::from(SWITCH_MASTER)]);
            if subscribers.iter().any(|(_, count)| *count > 0) {
                // The subscriber may have got the master from another node, and any member may have died since. So start from a view in
                // which all members are up.
                self.lock().latest.get_or_insert_with(|| (Instant::now(), View(members(service))));
            }
            let is_in_use = self.lock().latest.is_some();
            if is_in_use {
                self.master(service).await;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the members whose Redis address is known, in order of id.
fn members(service: &Service) -> Vec<Node> {
    let mut members = others(service);
    if service.layout().member(service.node()).is_some() {
        members.push((service.node(), service.cluster.hello.resp.clone()));
    }
    members.sort_unstable();
    members
}

/// Returns the events to publish when the view changes from `before` to `now`, each as its channel and its addresses.
///
/// `+switch-master` is also published when a node other than the master goes down, because clients may be using that node. A node reports
/// itself as the master if a network partition separates it from the real one. For the same reason, a
/// node announces the master when it becomes ready again.
fn events(before: &View, now: &View, own_address: &str) -> Vec<(&'static str, String)> {
    let words = |address: &str| {
        let (host, port) = split_address(address);
        format!("{host} {port}")
    };
    let Some(master) = now.0.first() else { return Vec::new() };
    let gone: Vec<&Node> = before.0.iter().filter(|node| !now.0.contains(node)).collect();
    let mut events: Vec<_> = gone.iter().map(|(_, address)| (SDOWN, words(address))).collect();
    let previous = match before.0.first() {
        None => Some(own_address),
        Some(former) if former != master => Some(former.1.as_str()),
        Some(_) => gone.first().map(|(_, address)| address.as_str()),
    };
    events.extend(
        previous.map(|previous| (SWITCH_MASTER, format!("{} {}", words(previous), words(&master.1)))),
    );
    events
}

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_sent_to_the_master_whenever_they_may_be_at_a_dead_node() {
        let view = |ids: &[u64]| View(ids.iter().map(|&id| (NodeId(id), format!("h:{id}"))).collect());
        let between = |before: &[u64], now: &[u64]| {
            let events = events(&view(before), &view(now), "h:3");
            events.iter().map(|(channel, words)| format!("{channel} {words}")).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(between(&[1, 2, 3], &[1, 2, 3]), "");
        assert_eq!(between(&[1, 2, 3], &[2, 3]), "+sdown h 1, +switch-master h 1 h 2");
        assert_eq!(between(&[2, 3], &[1, 2, 3]), "+switch-master h 2 h 1");
        assert_eq!(between(&[1, 2, 3], &[1, 3]), "+sdown h 2, +switch-master h 2 h 1");
        assert_eq!(between(&[1, 3], &[1, 2, 3]), "");
        assert_eq!(between(&[1, 2, 3], &[]), "", "a node that is cut off knows no master");
        assert_eq!(between(&[], &[2, 3]), "+switch-master h 3 h 2");
    }

    #[test]
    fn a_node_remembers_only_so_many_names() {
        let failover = Failover::default();
        assert!(failover.remember(&[b'n'; SENTINEL_NAME_BYTES_MAX + 1]).is_err());
        (0..SENTINEL_NAMES_MAX).for_each(|at| assert!(failover.remember(at.to_string().as_bytes()).is_ok()));
        assert!(failover.remember(b"another").is_err());
        assert!(failover.remember(b"0").is_ok() && failover.remember(b"mymaster").is_ok());
    }
}
