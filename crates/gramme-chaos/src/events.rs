//! The "events" scenario measures what ordinary events, such as a restart or a broken link, cost the Redis and HTTP clients of the nodes
//! that they do not hit. Each event gets a new cluster, and one row of the report.

mod event;
mod report;
mod traced;

pub(super) use event::Event;

use super::redis::CLOCK_ERROR_US;
use super::redis::clients::{self, Clients};
use super::regions::Topology;
use super::report::Round;
use super::run::Run;
use super::test_cluster::TestCluster;
use super::verdict::Grade;
use super::{Chaos, failure_with_logs, settle};
use clap::ValueEnum;
use gramme_check::redis::{check_strict, check_with_faults, final_reads};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::runtime;
use gramme_cli::output::remark;
use gramme_client::{Client, Options};
use gramme_core::limits::DELIVERY_MS;
use report::Row;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::task::LocalSet;
use tokio::time::sleep;
use traced::TracedClients;

/// Runs the events one after another, and prints the report.
pub(super) fn events(options: &Chaos, dir: &Path) -> Result<Grade, Failure> {
    let events = if options.events.is_empty() { Event::value_variants() } else { &options.events };
    let mut rows = Vec::new();
    for &event in events {
        let dir = dir.join(format!("{}-{}", rows.len() + 1, event.name()));
        // Dropping the runtime frees the ports of the fault proxy.
        let row = runtime()?.block_on(LocalSet::new().run_until(async {
            let topology = Topology { regions: 1, nodes_per_region: event.nodes() };
            let mut cluster = TestCluster::start(&dir, options.port, topology, 0).await?;
            let row = measure(event, &mut cluster, options).await;
            cluster.stop().await;
            row.map_err(|failure| failure_with_logs(failure.message(), &dir))
        }))?;
        if !options.json {
            remark(&format!("{}: {}", event.description(), row.verdict()));
        }
        rows.push(row);
    }
    report::print(&rows, options.json)
}

async fn measure(event: Event, cluster: &mut TestCluster, options: &Chaos) -> Result<Row, Failure> {
    let deadline = || Instant::now() + Duration::from_secs(options.settle_secs);
    let unaffected = event.affected().end;
    let (addresses, urls) =
        (cluster.redis_addresses().split_off(unaffected), cluster.urls().split_off(unaffected));
    settle::recover(cluster, deadline()).await?;

    let http = Run::new(options).begin_with_pause(&[urls], PAUSE)?;
    let mixed = Clients::start(&addresses, options.clients as usize, options.seed, "events", 0, PAUSE);
    let traced = TracedClients::start(&addresses, PAUSE);
    sleep(LEAD).await;
    let onsets = event.repeat(cluster, Duration::from_secs(options.round_secs)).await?;
    let mut round = Round::default();
    let (mut http, mixed, traced) = tokio::try_join!(http.end(&mut round), mixed.stop(), traced.stop())?;

    let mut row = Row::new(event, onsets.len(), &[&mixed, &traced.history], &round);
    row.died = cluster.dead().into_iter().map(|(node, log)| format!("node {node} died: {log}")).collect();
    if !row.died.is_empty() {
        return Ok(row);
    }
    // By then undelivered jobs are back in their queues, and the HTTP clients' TTLs have ended.
    sleep(Duration::from_millis(DELIVERY_MS)).await;
    settle::recover(cluster, deadline()).await?;
    let client = Client::without_asking(&cluster.urls(), Options::default())?;
    row.add_http(http.judge(&client).await?);
    let cuts = if event.can_hide_writes() { &onsets[..] } else { &[] };
    row.findings
        .extend(traced.judge(&clients::read(&addresses, traced::final_reads(), deadline()).await?, cuts));
    let finals = clients::read(&addresses, final_reads(&mixed.operations), deadline()).await?;

    // The checkers block this thread, which also runs the proxy.
    cluster.stop().await;
    row.add_redis(check_with_faults(&mixed.operations, &finals, CLOCK_ERROR_US));
    row.add_redis(check_strict(&mixed.operations, CLOCK_ERROR_US));
    Ok(row)
}

/// The pause of each client between two requests. It keeps a small machine from being overloaded, which would be an event of its own.
const PAUSE: Duration = Duration::from_millis(20);
/// How long the clients work before the event.
const LEAD: Duration = Duration::from_secs(1);
