//! Decides where a command runs: on the fast path, in a round, or at this door.

pub(crate) mod command;
pub(crate) mod handlers;
pub(crate) mod rounds;
pub(crate) mod waiting;
