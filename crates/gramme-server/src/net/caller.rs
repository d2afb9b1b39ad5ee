//! The address of the current HTTP client, for the logs. It is task-local, since a connection and all its requests run in one task.

use gramme_text::canonical_address;
use std::fmt;
use std::future::Future;
use std::net::SocketAddr;

tokio::task_local! {
    static ADDRESS: SocketAddr;
}

pub(crate) fn serve<F: Future>(address: SocketAddr, connection: F) -> impl Future<Output = F::Output> {
    ADDRESS.scope(canonical_address(address), connection)
}

pub(crate) fn address() -> Option<SocketAddr> {
    ADDRESS.try_with(|address| *address).ok()
}

/// Passes the current client's address on to work that runs in another task.
pub(crate) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let address = ADDRESS.try_with(|address| *address);
    async move {
        match address {
            Ok(address) => ADDRESS.scope(address, work).await,
            Err(_) => work.await,
        }
    }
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
