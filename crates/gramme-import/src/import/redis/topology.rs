//! Parses a Redis Cluster's topology: the reply to CLUSTER NODES, and MOVED and ASK errors.

use super::Address;
use std::collections::BTreeMap;

/// The nodes of a Redis Cluster.
#[derive(Debug, Default)]
pub(super) struct Topology {
    /// The masters that own or receive slots.
    pub(super) masters: Vec<Address>,
    /// Every HOST:PORT by which an earlier import may have known a node, including replicas and failed nodes.
    pub(super) names: Vec<String>,
    /// The slots of each master, by its id.
    slots: BTreeMap<String, Vec<String>>,
}

impl Topology {
    /// Parses the reply of the node at `seed`. `None` if it is malformed.
    pub(super) fn parse(nodes: &str, seed: &Address) -> Option<Topology> {
        let mut topology = Topology::default();
        for line in nodes.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [id, endpoint, flags, _master, _ping, _pong, _epoch, _link, slots @ ..] = &words[..] else {
                return None;
            };
            // IP:PORT@BUS_PORT,HOSTNAME. Older servers omit the last parts.
            let mut parts = endpoint.split(',');
            let (ip, port) = parts.next()?.split('@').next()?.rsplit_once(':')?;
            let port = port.parse().ok()?;
            let by_ip = seed.with_node(ip, port);
            let by_name = parts.next().filter(|name| !name.is_empty()).map(|name| seed.with_node(name, port));
            topology
                .names
                .extend([Some(&by_ip), by_name.as_ref()].into_iter().flatten().map(Address::host_port));
            if slots.is_empty() {
                continue;
            }
            topology.slots.insert((*id).to_owned(), slots.iter().map(|slot| (*slot).to_owned()).collect());
            topology.masters.push(match by_name {
                _ if flags.split(',').any(|flag| flag == "myself") => seed.clone(),
                // Certificates are issued for host names.
                Some(by_name) if seed.is_tls => by_name,
                _ => by_ip,
            });
        }
        Some(topology)
    }

    /// Returns whether no slot has moved since `earlier`, or is moving now, as far as this node knows.
    pub(super) fn is_settled_since(&self, earlier: &Topology) -> bool {
        self.slots == earlier.slots && !self.slots.values().flatten().any(|slot| slot.starts_with('['))
    }
}

/// The target of a MOVED or ASK redirect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Redirect {
    pub(super) host: String,
    pub(super) port: u16,
    /// Whether the slot is still migrating there, so that commands need ASKING.
    pub(super) is_ask: bool,
}

impl Redirect {
    pub(super) fn parse(error: &str) -> Option<Redirect> {
        let [code @ ("MOVED" | "ASK"), _slot, endpoint] = error.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (host, port) = endpoint.rsplit_once(':')?;
        Some(Redirect { host: host.to_owned(), port: port.parse().ok()?, is_ask: code == "ASK" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "a :7000@17000 myself,master - 0 0 1 connected 0-8000\n\
        b 10.0.0.2:7000@17000,Two.example,shard-id=1 master - 0 0 2 connected 8001-16383\n\
        c ::1:7001@17001,,shard-id=1 slave,fail b 0 0 2 disconnected\n";

    fn parse(nodes: &str, seed: &str) -> Topology {
        Topology::parse(nodes, &Address::parse(seed).unwrap()).unwrap()
    }

    #[test]
    fn masters_are_copied_and_all_nodes_are_remembered() {
        let masters = |seed| parse(NODES, seed).masters.iter().map(Address::host_port).collect::<Vec<_>>();
        assert_eq!(masters("redis://tunnel:1"), ["tunnel:1", "10.0.0.2:7000"]);
        assert_eq!(masters("rediss://tunnel:1"), ["tunnel:1", "two.example:7000"]);
        let names = parse(NODES, "redis://one").names;
        assert_eq!(names, ["one:7000", "10.0.0.2:7000", "two.example:7000", "[::1]:7001"]);
    }

    #[test]
    fn slots_that_move_and_failovers_are_noticed() {
        let before = parse(NODES, "redis://one");
        assert!(before.is_settled_since(&before));
        for (from, to) in [("0-8000", "0-7999"), ("0-8000", "0-8000 [5->-b]"), ("b 10", "c 10")] {
            assert!(!parse(&NODES.replace(from, to), "redis://one").is_settled_since(&before), "{to}");
        }
    }

    #[test]
    fn only_moved_and_ask_are_redirects() {
        let expected = Redirect { host: "::1".into(), port: 7001, is_ask: true };
        assert_eq!(Redirect::parse("ASK 3999 ::1:7001"), Some(expected));
        assert_eq!(Redirect::parse("NOPERM no h:1"), None);
    }
}
