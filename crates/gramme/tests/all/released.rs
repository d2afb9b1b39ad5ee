//! Compatibility with releases: the data of releases 83b03a0, 5feb7bb and 5ab0ddf3 stays usable, and so do programs that were written
//! against the first.

mod client;
mod command;
mod data;
mod http;
mod raw_http;
mod redis;
