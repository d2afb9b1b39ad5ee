//! Integration tests that run complete servers in this process, on ephemeral ports, and check what clients and peers see.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod alarm;
mod answers;
mod begin;
mod between;
mod board;
mod buckets;
mod client_commands;
mod cluster;
mod databases;
mod exact;
mod guarantees;
mod http;
mod join;
mod large_collections;
mod layers;
mod life;
mod lists;
mod messages;
mod peers;
mod pressure;
mod queues;
mod redis_clients;
mod resp;
mod ring;
mod scripts;
mod sentinels;
mod silent;
#[path = "../../../gramme/tests/all/skip.rs"]
mod skip;
mod sort;
mod sorted_sets;
mod standing;
mod streams;
mod tls;
mod tls_clients;
mod transactions;
mod types;
mod ui;
mod users;
mod versions;
mod waiting;
mod wire;
