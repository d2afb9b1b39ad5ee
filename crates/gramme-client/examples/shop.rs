//! A worker for `scripts/carts.py --with target/release/examples/shop`. The workers update shared carts while nodes fail.
//!
//! The arguments are the nodes, the worker's number, the number of updates, and the number of carts. Each output line is JSON: the number
//! of updates since the last line, and at the end what was added and removed.

use gramme_client::{Bucket, Builder, Client};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

type Cart = BTreeMap<String, Option<String>>;

fn merge(mut a: Cart, b: Cart) -> Cart {
    for (line, item) in b {
        a.entry(line).and_modify(|old| *old = old.take().filter(|_| item.is_some())).or_insert(item);
    }
    a
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [nodes, number, updates, carts] = &arguments[..] else {
        return Err("usage: shop NODE,NODE,... NUMBER UPDATES CARTS".into());
    };
    let (updates, carts): (u64, u64) = (updates.parse()?, carts.parse()?);
    let nodes: Vec<&str> = nodes.split(',').collect();
    let client: Client = Builder::default().connect(&nodes).await?;
    let bucket = Bucket::new(&client, "carts").merge(merge);
    let (mut added, mut removed, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    let mut longest = Duration::ZERO;
    let mut rng = number.parse::<u64>()?.wrapping_add(1) << 32;
    for made in 1..=updates {
        // Pseudo-random, and the same in every run.
        rng = rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let choice = rng >> 33;
        let (name, line) = (format!("cart-{}", choice % carts), format!("{number}-{made}"));
        let start = Instant::now();
        let change = |cart: Option<Cart>| {
            let mut cart = cart.unwrap_or_default();
            let lines: Vec<String> =
                cart.iter().filter(|(_, item)| item.is_some()).map(|(line, _)| line.clone()).collect();
            if choice % 10 < 3 && !lines.is_empty() {
                let gone = lines[choice as usize % lines.len()].clone();
                removed.push(gone.clone());
                cart.insert(gone, None);
            } else {
                added.push((name.clone(), line.clone()));
                cart.insert(line.clone(), Some("pen".to_string()));
            }
            Some(cart)
        };
        if let Err(error) = bucket.update(&name, change).await {
            failed.push(format!("{name}: {error}"));
        }
        longest = longest.max(start.elapsed());
        if made % REPORT == 0 {
            println!("{REPORT}");
        }
    }
    println!(
        "{}",
        json!({ "added": added, "removed": removed, "failed": failed, "longest": longest.as_secs_f64() })
    );
    Ok(())
}

const REPORT: u64 = 10;
