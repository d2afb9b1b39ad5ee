//! The deterministic simulation that tests the real code of the nodes. It simulates network, disks, clocks, faults and
//! clients. Its checkers read only the histories of clients and the contents of disks. `docs/simulator.md` explains
//! how to use it.
//!
//! Reading order: [`world::rng`] and [`world::log`]; [`world::executor`], [`world::timer`] and [`world::clock`]; [`world::net`] and [`world::disk`], which only decide;
//! [`world`], which has the main loop; [`mod@env`] and [`world::engine`], through which a node sees the world; [`workload::options`],
//! [`workload::nemesis`] and [`workload`], which draw a run; [`harness::cluster`], [`workload::client`], [`workload::counter`], [`workload::fields`], [`workload::queue`], [`workload::redis`] and
//! [`workload::watcher`], which act; [`check::history`], [`check::evidence`]
//! and [`check`], which judge, also for real processes; [`harness::run`] and [`harness::course`], which carry out one run. [`model`]
//! tests the versioning rules alone; [`studies::placement`] and [`studies::balance`] repeat Figures 8 and 6 of the paper, and [`studies::cost`] serves a profiler.
//!
//! One seed gives one run, which is the same on every machine and in every process, at one commit. Sockets, file
//! systems and data races are not simulated; only tests with real processes show those.
#![forbid(unsafe_code)]

pub mod check;
pub mod harness;
pub mod model;
pub mod scenarios;
pub mod studies;
pub mod workload;
pub mod world;
