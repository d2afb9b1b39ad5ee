//! Determines a node's name and the addresses that it advertises.

use super::RunError;
use crate::config::settings::Settings;
use crate::service::{DEFAULT_ZONE, Location};
use gramme_core::Member;
use std::net::{IpAddr, SocketAddr};

/// Returns a node's name: from the settings, else from the cluster file, else derived from its id.
pub(super) fn name(settings: &Settings, member: Option<&Member>) -> String {
    match member {
        _ if !settings.node_name.is_empty() => settings.node_name.clone(),
        Some(member) => member.name.clone(),
        None => format!("node-{:.6}", settings.node_id.to_string()),
    }
}

/// Returns the address and zone that a node advertises. `door` is where its peer door listens.
pub(super) fn place(
    settings: &Settings,
    member: Option<&Member>,
    door: SocketAddr,
) -> Result<Location, RunError> {
    let zone = settings.node_zone.clone().or_else(|| member.map(|member| member.zone.clone()));
    let address = match (&settings.advertise, member) {
        (Some(address), _) => address.clone(),
        (None, Some(member)) if !has_moved(&member.address, door) => member.address.clone(),
        (None, None) if door.ip().is_unspecified() => {
            return Err(RunError::NoAdvertisedAddress(settings.peer.clone()));
        }
        _ => {
            let host = settings.peer.rsplit_once(':').map_or("", |(host, _)| host);
            format!("{host}:{}", door.port())
        }
    };
    let zone = zone.unwrap_or_else(|| DEFAULT_ZONE.to_owned());
    Ok(Location { address, zone, is_zone_set: settings.node_zone.is_some() })
}

/// Returns whether a node has moved since the cluster file was written. That is the case if the node listens on one specific address, and
/// the file has a different address of the same scope. If one is private and the other public, NAT is assumed instead. A host name in the
/// file could resolve to any address, so it never counts as a move.
fn has_moved(file: &str, door: SocketAddr) -> bool {
    let is_other = |before: SocketAddr| before != door && reach(before.ip()) == reach(door.ip());
    !door.ip().is_unspecified() && file.parse().is_ok_and(is_other)
}

/// An address's scope: from where it can be reached.
#[derive(PartialEq, Eq)]
enum Reach {
    Machine,
    Site,
    World,
}

fn reach(ip: IpAddr) -> Reach {
    match ip.to_canonical() {
        ip if ip.is_loopback() => Reach::Machine,
        IpAddr::V4(ip) if ip.is_private() || ip.is_link_local() => Reach::Site,
        IpAddr::V6(ip) if ip.is_unique_local() || ip.is_unicast_link_local() => Reach::Site,
        _ => Reach::World,
    }
}

/// Returns a warning if the advertised address differs from the one in the cluster file, or may not belong to this machine. `is_local` says
/// whether an IP address belongs to this machine.
pub(super) fn address_warning(
    settings: &Settings,
    member: Option<&Member>,
    advertised: &str,
    door: SocketAddr,
    is_local: impl Fn(IpAddr) -> bool,
) -> Option<String> {
    let member = member.filter(|_| settings.advertise.is_none())?;
    if advertised != member.address {
        return Some(format!(
            "this node has moved: it advertises {advertised}, where it listens, instead of {} from the cluster file; if peers reach it elsewhere, set listen.advertise",
            member.address
        ));
    }
    let ip = advertised.parse::<SocketAddr>().ok()?.ip();
    let is_listening = if door.ip().is_unspecified() { is_local(ip) } else { ip == door.ip() };
    (!is_listening).then(|| {
        format!(
            "this node advertises {advertised}, from the cluster file, but does not listen on that address: unless NAT or a container forwards it here, set listen.advertise to the address at which peers reach this node"
        )
    })
}

/// Returns the address at which clients reach the HTTP door: the one in the cluster file, unless the node has moved
/// since.
pub(super) fn http(member: Option<&Member>, place: &Location, door: SocketAddr) -> String {
    match member.filter(|member| !member.http.is_empty() && member.address == place.address) {
        Some(member) => member.http.clone(),
        None => advertised(door, &place.address),
    }
}

/// Returns the address to advertise for a door. If the door listens on all interfaces, the host is that of the peer address.
pub(super) fn advertised(door: SocketAddr, peer_address: &str) -> String {
    match peer_address.rsplit_once(':') {
        Some((host, _)) if door.ip().is_unspecified() => format!("{host}:{}", door.port()),
        _ => door.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::NodeId;

    fn settings(flags: &[(&str, &str)]) -> Settings {
        let flags = [("node.id", "00c0ffee00c0ffee")].iter().chain(flags);
        let flags: Vec<(&str, String)> = flags.map(|(key, value)| (*key, (*value).to_owned())).collect();
        Settings::load(None, [], &flags).unwrap()
    }

    fn member() -> Member {
        Member {
            id: NodeId(0xa1),
            name: "n1".into(),
            address: "n1:7402".into(),
            http: "n1.example:80".into(),
            zone: "east".into(),
            weight: 1,
        }
    }

    fn door(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_node_is_where_it_says_or_the_cluster_file_does_or_where_it_listens() {
        let actual = |flags: &[(&str, &str)], member: Option<&Member>, peer: &str| {
            let place = place(&settings(flags), member, door(peer)).unwrap();
            (place.address, place.zone)
        };
        let expected = |address: &str, zone: &str| (address.to_owned(), zone.to_owned());
        let member = member();
        assert_eq!(actual(&[], Some(&member), "0.0.0.0:7402"), expected("n1:7402", "east"));
        let moved = [("listen.advertise", "n9:7402"), ("node.zone", "west")];
        assert_eq!(actual(&moved, Some(&member), "0.0.0.0:7402"), expected("n9:7402", "west"));
        let host = [("listen.peer", "localhost:0")];
        assert_eq!(actual(&host, None, "127.0.0.1:4242"), expected("localhost:4242", "default"));
        let nowhere = place(&settings(&[]), None, door("[::]:7402"));
        assert!(matches!(nowhere, Err(RunError::NoAdvertisedAddress(_))));
    }

    /// All machines of a cluster may get new addresses at once, as cloud machines do after a stop and a start.
    #[test]
    fn a_node_that_listens_at_another_certain_address_than_in_the_cluster_file_tells_that_one() {
        let actual = |file: &str, peer: &str| {
            let member = Member { address: file.into(), ..member() };
            let settings = settings(&[("listen.peer", peer)]);
            let is_local = |ip: IpAddr| ip.to_string() == "10.0.0.9";
            let address = place(&settings, Some(&member), door(peer)).unwrap().address;
            let warning = address_warning(&settings, Some(&member), &address, door(peer), is_local);
            (address, warning.map(|warning| warning.contains("has moved")))
        };
        let expected = |address: &str, warning: Option<bool>| (address.to_owned(), warning);
        assert_eq!(actual("10.0.0.4:7402", "10.0.0.4:7402"), expected("10.0.0.4:7402", None));
        assert_eq!(actual("10.0.0.4:7402", "10.0.0.9:7402"), expected("10.0.0.9:7402", Some(true)));
        assert_eq!(actual("[fd00::4]:7402", "[fd00::9]:7402"), expected("[fd00::9]:7402", Some(true)));
        assert_eq!(actual("10.0.0.4:7402", "0.0.0.0:7402"), expected("10.0.0.4:7402", Some(false)));
        assert_eq!(actual("10.0.0.9:7402", "0.0.0.0:7402"), expected("10.0.0.9:7402", None));
        let translated = actual("203.0.113.4:7402", "10.0.0.9:7402");
        assert_eq!(translated, expected("203.0.113.4:7402", Some(false)), "a router stands between");
        assert_eq!(actual("n1:7402", "10.0.0.9:7402"), expected("n1:7402", None), "its name follows it");
    }

    #[test]
    fn the_http_door_of_a_node_that_moved_is_where_the_node_is() {
        let at =
            |address: &str| Location { address: address.to_owned(), zone: String::new(), is_zone_set: false };
        let everywhere = door("0.0.0.0:7400");
        assert_eq!(http(Some(&member()), &at("n1:7402"), everywhere), "n1.example:80");
        assert_eq!(http(Some(&member()), &at("n9:7402"), everywhere), "n9:7400");
        assert_eq!(http(None, &at("n9:7402"), everywhere), "n9:7400");
    }

    #[test]
    fn a_node_without_a_name_is_called_by_its_id() {
        assert_eq!(name(&settings(&[]), None), "node-00c0ff");
        assert_eq!(name(&settings(&[]), Some(&member())), "n1");
        assert_eq!(name(&settings(&[("node.name", "late")]), Some(&member())), "late");
    }
}
