//! `gramme dev add` and `remove`. The supervisor creates, starts and stops the nodes. This module stages the join or leave through the
//! running nodes, as `gramme cluster` does.

use super::GlobalOptions;
use super::control::{Request, send_request};
use super::grow::check_zone;
use super::ready::client;
use gramme_api::layout::History;
use gramme_api::requests::RingChange;
use gramme_api::status::Addresses;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::runtime;
use gramme_cli::output::{print_json, print_text};
use gramme_client::Error;
use gramme_core::region::check_name;
use serde_json::{Value as Json, json};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Adds a node, and stages its join.
pub(super) fn add(
    options: &GlobalOptions,
    region: Option<String>,
    zone: Option<String>,
) -> Result<(), Failure> {
    zone.as_deref().map_or(Ok(()), check_zone)?;
    region.as_deref().map_or(Ok(()), check_name).map_err(|bad| Failure::usage(bad.to_string()))?;
    let reply = send_request(options, Request::Add { region, zone })?;
    let (number, name) = (&reply["node"], reply["name"].as_str().unwrap_or_default());
    if !options.json {
        eprintln!("node {number} runs");
    }
    stage(&reply, &RingChange::join(name), DISCOVERY_TIMEOUT).map_err(|error| {
        Failure::failed(format!(
            "node {number} runs, and its join could not be staged ({}): stage it with `gramme cluster join {name}{}`",
            error.message(),
            node_flag(&reply)
        ))
    })?;
    print_staged(options, &reply, &format!("node {number} runs and its join is staged"))
}

/// Stages a node's leave, or stops it immediately if it was never a member.
pub(super) fn remove(options: &GlobalOptions, node: usize) -> Result<(), Failure> {
    let reply = send_request(options, Request::Remove(node))?;
    let name = reply["name"].as_str().unwrap_or_default();
    let membership = runtime()?.block_on(was_member(&node_urls(&reply), name));
    if !membership? {
        return forget(options, node);
    }
    let change = RingChange::leave(name);
    stage(&reply, &change, Duration::ZERO).map_err(|error| {
        Failure::failed(format!("the leave of node {node} could not be staged: {}", error.message()))
    })?;
    let later = if reply["running"] == true {
        "is stopped once it has handed over what it has".to_string()
    } else {
        format!("does not run, and hands over what it has once it does (`gramme dev start {node}`)")
    };
    print_staged(options, &reply, &format!("the leave of node {node} is staged; after the commit it {later}"))
}

/// Returns whether a node is a member, or was one in any layout that the cluster remembers.
async fn was_member(urls: &[String], name: &str) -> Result<bool, Failure> {
    let client = client(urls)?;
    let status: Addresses = parse(&client.status().await?)?;
    let history: History = parse(&client.history().await?)?;
    let members = status.members.iter().map(|member| &member.name);
    let joined = history.layouts.iter().flat_map(|layout| &layout.added);
    Ok(members.chain(joined).any(|other| other == name))
}

/// Permanently stops a node that was never a member, and so has nothing to hand over.
fn forget(options: &GlobalOptions, node: usize) -> Result<(), Failure> {
    let reply = send_request(options, Request::Forget(node))?;
    if options.json {
        return print_json(&reply);
    }
    print_text(&format!(
        "node {node} was no member and is stopped for good; if its join is staged, `gramme cluster clear` takes that back"
    ))
}

/// Stages a change through the running nodes. Retries until `timeout`, because the cluster may not know a new node yet.
fn stage(reply: &Json, change: &RingChange, timeout: Duration) -> Result<(), Failure> {
    let urls = node_urls(reply);
    runtime()?.block_on(async {
        let deadline = Instant::now() + timeout;
        loop {
            match stage_once(&urls, change).await {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() >= deadline => return Err(Failure::failed(error.to_string())),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    })
}

async fn stage_once(urls: &[String], change: &RingChange) -> Result<(), Error> {
    client(urls)?.stage(&json!(change)).await.map(drop)
}

fn print_staged(options: &GlobalOptions, reply: &Json, message: &str) -> Result<(), Failure> {
    if options.json {
        return print_json(
            &json!({ "ok": message, "node": reply["node"], "name": reply["name"], "staged": true }),
        );
    }
    print_text(&format!("{message}\nsee what it would do: gramme cluster plan{}", node_flag(reply)))
}

fn node_urls(reply: &Json) -> Vec<String> {
    reply["through"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|url| url.as_str().map(str::to_string))
        .collect()
}

/// Returns the `--node` flag that other commands need to find the cluster, or nothing if they find it by default.
fn node_flag(reply: &Json) -> String {
    match node_urls(reply).first().map(String::as_str) {
        None | Some("http://127.0.0.1:7400") => String::new(),
        // With regions, these nodes may belong to another one than the default node.
        Some("http://127.0.0.1:7410" | "http://127.0.0.1:7420") if reply["region"].is_null() => String::new(),
        Some(url) => format!(" --node {url}"),
    }
}

/// How long to wait for the cluster to learn of a new node.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
