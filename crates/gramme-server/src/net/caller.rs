//! The address of the HTTP client whose request is being served, for the logs. A connection and all of its requests run
//! in one task, and the task knows the address.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;

tokio::task_local! {
    static ADDRESS: SocketAddr;
}

pub(crate) fn serve<F: Future>(address: SocketAddr, connection: F) -> impl Future<Output = F::Output> {
    ADDRESS.scope(plain_address(address), connection)
}

/// Returns an address as people write it. At a socket for both families, clients with IPv4 come from `::ffff:10.0.0.1`.
pub(crate) fn plain_address(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// The client's address, as logs show it.
#[derive(Clone, Copy)]
pub(crate) struct Caller;

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match ADDRESS.try_with(|address| *address) {
            Ok(address) => write!(f, "{address}"),
            Err(_) => f.write_str("unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_with_ipv4_are_named_so_at_a_socket_for_both_families() {
        for (seen, named) in [
            ("[::ffff:10.0.0.1]:5000", "10.0.0.1:5000"),
            ("10.0.0.1:5000", "10.0.0.1:5000"),
            ("[fd00::1]:5000", "[fd00::1]:5000"),
        ] {
            assert_eq!(plain_address(seen.parse().unwrap()).to_string(), named);
        }
    }
}
