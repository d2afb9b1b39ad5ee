//! One client's connection: its socket, pipeline, options and permissions.

pub(crate) mod connection;
pub(crate) mod permissions;
pub(crate) mod pipeline;
pub(crate) mod record;
pub(crate) mod scope;
pub(crate) mod unread;
