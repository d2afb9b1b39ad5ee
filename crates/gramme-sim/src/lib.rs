//! The deterministic simulation that tests the real code of the nodes. It simulates network, disks, clocks, faults and
//! clients. Its checkers read only the histories of clients and the contents of disks. `docs/simulator.md` explains
//! how to use it.
//!
//! Reading order: [`rng`] and [`log`]; [`executor`], [`timer`] and [`clock`]; [`net`] and [`disk`], which only decide;
//! [`world`], which has the main loop; [`mod@env`] and [`engine`], through which a node sees the world; [`knobs`],
//! [`nemesis`] and [`workload`], which draw a run; [`cluster`], [`client`], [`counter`], [`fields`], [`queue`], [`redis`] and
//! [`watcher`], which act; [`history`], [`evidence`]
//! and [`check`], which judge, also for real processes; [`run`] and [`course`], which carry out one run. [`model`]
//! tests the versioning rules alone; [`placement`] and [`balance`] repeat Figures 8 and 6 of the paper, and [`cost`] serves a profiler.
//!
//! One seed gives one run, which is the same on every machine and in every process, at one commit. Sockets, file
//! systems and data races are not simulated; only tests with real processes show those.
#![forbid(unsafe_code)]

pub mod admin;
mod agenda;
pub mod armed;
pub mod balance;
pub mod batch;
pub mod check;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod cost;
pub mod counter;
pub mod course;
pub mod coverage;
pub mod disk;
pub mod engine;
pub mod env;
pub mod evidence;
pub mod executor;
pub mod fields;
pub mod history;
pub mod judged;
pub mod knobs;
pub mod last_reads;
pub mod log;
pub mod meta;
pub mod model;
pub mod nemesis;
pub mod net;
pub mod placement;
#[cfg(planted)]
pub mod planted;
pub mod queue;
pub mod redis;
pub mod regression;
pub mod rng;
pub mod run;
pub mod scenarios;
pub mod script;
pub mod shrink;
pub mod timer;
pub mod watcher;
pub mod workload;
pub mod world;
