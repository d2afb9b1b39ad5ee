//! Sends a store requests as many clients would, and measures how long each takes. The store may be Gramme, Redis, or any
//! other that speaks Redis' protocol.
//!
//! With a given *rate* the load is an *open loop*: each request is due at a fixed time, whether the store keeps up or not,
//! and its latency counts from that time. So a store that stands still for a second makes a second's worth of requests
//! late, as it would for real users. Without a rate, each client sends its next request when it has the last answer.
//!
//! A request that breaks, or is not answered in time, is sent once more, to the next node. It fails if both attempts do.
//!
//! ```text
//! mix    which operation comes next, on which key      keys    how keys are spread
//! run    the loop: sends what is due, takes answers     link    a connection, speech: what is said on it
//! tally  latencies, failures and gaps                   check   whether acknowledged writes are still there
//! pace   when operations are due                        cpu     the processor time of the servers
//! plot   a result as a picture                          commands  counters, lists and scripts, in a loop of their own
//! ```

mod check;
mod commands;
mod cpu;
mod keys;
mod link;
mod mix;
mod pace;
pub mod plot;
mod run;
mod speech;
mod tally;

pub use check::Checked;
pub use commands::{CommandReport, CommandWorkload};
pub use cpu::used as processor_time;
pub use keys::Spread;
pub use link::Tls;
pub use mix::{Mix, Workload};
pub use pace::Pace;
pub use run::{CHECKED_SIZE_MIN, Load, Stage};
pub use speech::Door;
pub use tally::{Latency, Report, Second};
