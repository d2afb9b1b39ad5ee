//! The commands that need the server rather than only their keys.

pub(crate) mod acl;
pub(crate) mod conflicts;
pub(crate) mod flush;
pub(crate) mod frequency;
pub(crate) mod gramme;
pub(crate) mod keyspace;
pub(crate) mod publish;
pub(crate) mod scan;
pub(crate) mod script;
pub(crate) mod slowlog;
pub(crate) mod transaction;
pub(crate) mod wait;
