//! Reproduces Figure 6 of the Dynamo paper (6.2): for each half hour of a day, the load, and the fraction of nodes whose load is more than
//! 15 % off the mean.
//!
//! In the paper, a tenth of the nodes were out of balance at high load, and a fifth at low load. High load is more even because its
//! requests touch more of the popular keys. The paper gives neither the number of nodes nor the workload. Here the ring is a real layout,
//! key popularity follows a Zipf distribution, and each request costs 1 at each home of its key.

use crate::studies::{placement, plot};
use crate::world::rng::Rng;
use gramme_core::{Key, Layout, PartitionId, ring};
use serde_json::{Value, json};
use std::f64::consts::TAU;
use std::fmt::Write as _;

/// The number of half hours in a day.
pub const WINDOWS: usize = 48;
/// A node whose load differs from the mean by more than this fraction is out of balance, as in the paper.
pub const THRESHOLD: f64 = 0.15;

const NODES: usize = 30;
const PARTITIONS: usize = 256;
const KEYS: usize = 100_000;
/// The exponent of the Zipf distribution.
const SKEW: f64 = 0.84;
const REQUESTS_AT_NOON: f64 = 20_000.0;
const REQUESTS_AT_NIGHT: f64 = 1_200.0;

/// One half hour.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Window {
    pub requests: usize,
    /// The fraction of nodes that are out of balance, averaged over all runs.
    pub out_of_balance: f64,
}

/// Measures the whole day. Each run has different random nodes and requests.
pub fn day(seed: u64, runs: usize) -> Vec<Window> {
    let mut weights = Vec::with_capacity(KEYS);
    let mut sum = 0.0;
    for rank in 1..=KEYS {
        sum += (rank as f64).powf(-SKEW);
        weights.push(sum);
    }
    let partitions: Vec<PartitionId> = (0..KEYS).map(partition).collect();
    let requests_in = |window: usize| {
        let height = 0.5 - 0.5 * (TAU * window as f64 / WINDOWS as f64).cos();
        (REQUESTS_AT_NIGHT + height * (REQUESTS_AT_NOON - REQUESTS_AT_NIGHT)) as usize
    };
    let mut windows: Vec<Window> =
        (0..WINDOWS).map(|at| Window { requests: requests_in(at), out_of_balance: 0.0 }).collect();
    for run in 0..runs {
        let mut rng = Rng::stream(seed, "balance", run as u64);
        let layout = placement::first(&mut rng, NODES, PARTITIONS);
        for window in &mut windows {
            let mut load = [0u64; NODES];
            for _ in 0..window.requests {
                let drawn = (rng.draw() >> 11) as f64 / (1u64 << 53) as f64 * sum;
                let key = weights.partition_point(|&weight| weight < drawn).min(KEYS - 1);
                add_request(&layout, partitions[key], &mut load);
            }
            window.out_of_balance += out_of_balance(&load) / runs as f64;
        }
    }
    windows
}

fn partition(rank: usize) -> PartitionId {
    let key = Key::new("default", rank.to_string().as_bytes()).expect("a number is a valid key");
    ring::partition_of(&key, PARTITIONS)
}

fn add_request(layout: &Layout, partition: PartitionId, load: &mut [u64]) {
    let homes = layout.homes(partition);
    let members = layout.members().iter().zip(load);
    members.filter(|(member, _)| homes.contains(&member.id)).for_each(|(_, load)| *load += 1);
}

fn out_of_balance(load: &[u64]) -> f64 {
    let mean = load.iter().sum::<u64>() as f64 / load.len() as f64;
    let is_off = |load: &&u64| (**load as f64 - mean).abs() > THRESHOLD * mean;
    load.iter().filter(is_off).count() as f64 / load.len() as f64
}

/// Returns the day as a table for a terminal: every second hour.
pub fn table(day: &[Window]) -> String {
    let mut text = String::from("hour   requests   out of balance\n");
    for (at, window) in day.iter().enumerate().step_by(4) {
        let _ = writeln!(
            text,
            "{:>4}   {:>8}   {:>12.0} %",
            at / 2,
            window.requests,
            100.0 * window.out_of_balance
        );
    }
    text
}

pub fn as_json(day: &[Window]) -> Value {
    let to_json =
        |window: &Window| json!({"requests": window.requests, "out_of_balance": window.out_of_balance});
    json!({"nodes": NODES, "threshold": THRESHOLD, "windows": day.iter().map(to_json).collect::<Vec<_>>()})
}

/// Returns the day as an SVG picture, with the same two curves as the figure.
pub fn svg(day: &[Window]) -> String {
    let busiest = day.iter().map(|window| window.requests).max().unwrap_or(1).max(1) as f64;
    let x = |at: usize| LEFT + at as f64 * (WIDTH - LEFT - RIGHT) / (WINDOWS - 1) as f64;
    let y = |part: f64| HEIGHT - BOTTOM - part * (HEIGHT - TOP - BOTTOM);
    let title =
        format!("Nodes out of balance while the load rises and falls: {NODES} nodes (the paper, Figure 6)");
    let mut s = plot::begin(WIDTH, HEIGHT) + &plot::title(LEFT, &title);
    for fifth in 0..=5 {
        s += &plot::grid_line(LEFT, WIDTH - RIGHT, y(f64::from(fifth) / 5.0), &format!("{} %", fifth * 10));
    }
    for at in (0..WINDOWS).step_by(8) {
        s += &plot::label(x(at), HEIGHT - BOTTOM + 20.0, plot::CENTRED, &format!("{}:00", at / 2));
    }
    let mut line = |order: usize, name: &str, colour: &str, height: &dyn Fn(&Window) -> f64| {
        let corners = day.iter().enumerate().map(|(at, window)| (x(at), y(height(window).min(1.0))));
        s += &plot::curve(corners, colour, 2);
        s += &plot::label(LEFT + 12.0, TOP + 18.0 * (order + 1) as f64, &format!("fill=\"{colour}\""), name);
    };
    // The axis ends at 50 % of the nodes, so the fraction is doubled.
    line(0, "nodes out of balance", "#c0392b", &|window| 2.0 * window.out_of_balance);
    line(1, "load, beside that of the busiest half hour", "#2471a3", &|window| {
        window.requests as f64 / busiest
    });
    s.push_str("</svg>\n");
    s
}

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 360.0;
const LEFT: f64 = 60.0;
const RIGHT: f64 = 30.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 40.0;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figure_6_comes_out_again_fewer_nodes_are_out_of_balance_at_high_load() {
        let day = day(0, 3);
        let mean = |windows: &[Window]| {
            windows.iter().map(|window| window.out_of_balance).sum::<f64>() / windows.len() as f64
        };
        let (night, noon) = (mean(&day[..4]), mean(&day[20..28]));
        assert!(noon < night, "{noon} at noon, {night} at night");
        assert_eq!(svg(&day).matches("<polyline").count(), 2);
        assert_eq!(as_json(&day)["windows"].as_array().map(Vec::len), Some(WINDOWS));
    }
}
