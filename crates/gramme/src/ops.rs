//! The commands that operators use to monitor and maintain a running cluster.

pub(crate) mod activity;
pub(crate) mod apply;
pub(crate) mod bench;
pub(crate) mod doctor;
pub(crate) mod repair;
pub(crate) mod ring;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod transfers;
pub(crate) mod user;
