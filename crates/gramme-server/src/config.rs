//! What a node loads at startup: settings, cluster file, identity, certificates and store.

pub mod cluster_file;
pub mod identity;
pub(crate) mod members_file;
pub mod origin;
pub mod partitions;
pub mod seed_file;
pub mod settings;
pub(crate) mod store;
pub(crate) mod strict_file;
pub(crate) mod tls;
