//! The admin API: cluster, ring, buckets, users, backups and the dashboard.

pub(crate) mod activity;
pub(crate) mod bootstrap;
pub(crate) mod buckets;
pub(crate) mod busy;
pub(crate) mod changes;
pub(crate) mod cluster;
mod compact;
pub(crate) mod load;
pub(crate) mod names;
pub(crate) mod overview;
pub(crate) mod plan;
pub(crate) mod records;
pub(crate) mod redis;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod ring;
pub(crate) mod snapshot;
pub(crate) mod transfers;
pub(crate) mod ui;
pub(crate) mod upgrade;
pub(crate) mod users;
pub(crate) mod writes;
