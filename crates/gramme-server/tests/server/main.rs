//! Integration tests that run complete servers in this process, on ephemeral ports, and check what clients and peers see.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod alarm;
mod buckets;
mod client_commands;
mod cluster;
mod databases;
mod elements;
mod exact;
mod expiry;
mod grafana;
mod guarantees;
mod http;
mod http_responses;
mod join;
mod large_collections;
mod layers;
mod lifecycle;
mod lists;
mod partial_start;
mod peers;
mod pressure;
mod proxies;
mod pubsub;
mod queues;
mod readiness;
mod redis_clients;
mod resp;
mod ring;
mod scripts;
mod sentinels;
mod sizes;
#[path = "../../../gramme/tests/all/skip.rs"]
mod skip;
mod sort;
mod sorted_sets;
mod stalled_clients;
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
