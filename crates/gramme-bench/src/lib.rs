//! A load generator that simulates many clients, and measures the latency of each request. The store may be Gramme, Redis, or any other
//! that speaks the Redis protocol.
//!
//! With a *rate*, the load is an *open loop*: each request is due at a fixed time, whether or not the store keeps up, and its latency
//! counts from that time. So a store that stalls for a second delays a second's worth of requests, as it would for real users. Without a
//! rate, the load is a closed loop: each client sends its next request when it has the last reply.
//!
//! A request that fails or times out is retried once, at the next node. It counts as failed if both attempts fail.
//!
//! `mix`, `keys` and `pace` choose the next operation, its key and its due time. `run` is the event loop, and `link` a connection. `tally`
//! collects the results, `check` verifies acknowledged writes, `cpu` measures the servers' CPU time, and `plot` draws charts. `commands`
//! benchmarks counters, lists and scripts in a separate loop.

mod check;
mod commands;
mod cpu;
mod keys;
mod link;
mod mix;
mod pace;
pub mod plot;
mod protocol;
mod run;
mod tally;

pub use check::Checked;
pub use commands::{CommandReport, CommandWorkload};
pub use cpu::used as processor_time;
pub use keys::Spread;
pub use link::Tls;
pub use mix::{Mix, Workload};
pub use pace::Pace;
pub use protocol::Door;
pub use run::{CHECKED_SIZE_MIN, Load, Stage};
pub use tally::{Latency, Report, Second};
