//! The errors that keep a server from starting, or stop it.

use crate::config::cluster_file::ClusterFileError;
use crate::config::identity::IdentityError;
use crate::config::settings::SettingsError;
use gramme_core::NodeId;
use gramme_storage::fjall::OpenError;
use std::path::PathBuf;
use std::{fmt, io};

/// Why a server did not start, or stopped. `Display` is one sentence.
#[derive(Debug)]
pub enum RunError {
    /// The settings contradict each other, or cannot work.
    Settings(SettingsError),
    /// The cluster file cannot be used.
    ClusterFile(ClusterFileError),
    /// This node is not among the cluster's members, and does not ask to join them.
    NotAMember { node: NodeId, file: PathBuf },
    /// The peer door listens on all interfaces, and neither the settings nor the cluster file give an address to advertise.
    NoAdvertisedAddress(String),
    /// The server cannot listen on an address.
    Listen {
        key: &'static str,
        /// The address that the setting `key` specifies.
        address: String,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// The TLS files cannot be used.
    Tls(String),
    /// The data directory needs a migration, and this member still runs an older release.
    OlderMember(String),
    /// The store cannot be opened.
    Store(OpenError),
    /// The identity in the data directory cannot be used, for example because it is another member's.
    Identity(PathBuf, IdentityError),
    /// A thread or a shard cannot be started.
    Start(String),
    /// A write or a sync of the running store failed. Starting the node again may help.
    StoreFailed(PathBuf, String),
    /// A node with a seed file has stopped, because it was removed and has handed over its data.
    Removed,
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RunError::Settings(e) => write!(f, "{e}"),
            RunError::Removed => write!(f, "this node was removed from its cluster"),
            RunError::ClusterFile(e) => write!(f, "{e}"),
            RunError::NotAMember { node, file } => write!(
                f,
                "node {node} is not a member of the cluster in {}, and has never asked to join: start it with the id that `gramme cluster init` gave it, or add --join HOST:PORT with the peer address of any member",
                file.display()
            ),
            RunError::NoAdvertisedAddress(address) => write!(
                f,
                "listen.peer = {address:?} does not say where peers can reach this node, and neither does the cluster file: set listen.advertise to host:port as other machines reach it"
            ),
            RunError::Listen { key, address, cause } if cause.kind() == io::ErrorKind::AddrInUse => write!(
                f,
                "{key} = {address:?}: the port is in use by another process: stop that process, or choose another port"
            ),
            RunError::Listen { key, address, cause } => {
                write!(f, "{key} = {address:?} cannot be listened on: {cause}")
            }
            RunError::Tls(e) => write!(f, "{e}"),
            RunError::OlderMember(member) => write!(
                f,
                "{member} still runs an older release, which this one cannot work beside, so the data directory was not migrated and is unchanged: stop all nodes, and then start them with this release; see docs/upgrade.md"
            ),
            RunError::Store(e) => write!(f, "{e}"),
            RunError::Identity(directory, e) => {
                write!(f, "the data directory {} cannot be used: {e}", directory.display())
            }
            RunError::Start(e) => write!(f, "the server cannot start: {e}"),
            RunError::StoreFailed(directory, e) => write!(
                f,
                "a write to the store in {} failed ({e}), so this process has exited: all acknowledged writes are on its disk or on its peers. Start it again; if that fails too, check the disk (space, cables, the kernel log), or move the directory away and let the node refill from its peers",
                directory.display()
            ),
        }
    }
}

impl std::error::Error for RunError {}
