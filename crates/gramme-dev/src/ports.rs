//! Chooses the ports of a new cluster for `--port 0`.

use super::Start;
use super::directory::{DEV_FILE, NODES_DEFAULT, PORTS_PER_NODE};
use gramme_cli::failure::Failure;
use std::net::TcpListener;

/// Replaces port 0 with the first of enough free ports. Until its nodes listen, and while one is down, another `gramme dev` could choose
/// the same. So the result occupies the last of each node's ports, which has no other use.
pub(super) fn choose(start: &mut Start) -> Result<Vec<TcpListener>, Failure> {
    if start.port.take_if(|port| *port == 0).is_none() || start.place.dir.join(DEV_FILE).exists() {
        return Ok(Vec::new());
    }
    let count =
        PORTS_PER_NODE * usize::from(start.nodes.unwrap_or(NODES_DEFAULT)) * start.regions.len().max(1);
    let bind = |port: usize| TcpListener::bind(("127.0.0.1", port as u16)).ok();
    let reserve = |first: usize| {
        let (spare, used): (Vec<_>, Vec<_>) =
            (first..first + count).partition(|port| (port + 1) % PORTS_PER_NODE == 0);
        let reserved: Vec<_> = spare.into_iter().map(bind).collect::<Option<_>>()?;
        used.into_iter().all(|port| bind(port).is_some()).then_some((first, reserved))
    };
    let found = (FIRST..END - count).step_by(PORTS_PER_NODE).find_map(reserve);
    let (first, reserved) = found.ok_or_else(|| {
        Failure::failed(format!("no {count} ports in a row are free from {FIRST} to {END}"))
    })?;
    start.port = Some(first as u16);
    Ok(reserved)
}

/// Above the default ports of the largest cluster.
const FIRST: usize = 8500;
/// From here on, Linux picks ports for outgoing connections.
const END: usize = 32_768;
