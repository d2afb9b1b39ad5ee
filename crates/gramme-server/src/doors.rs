//! The doors through which clients come: [`http`] and [`resp`], and the code that both share.

pub(crate) mod http;
pub(crate) mod resp;

pub(crate) use super::net::connection_limit::{ConnectionLimit, ConnectionPermit};

#[cfg(test)]
mod tests;
