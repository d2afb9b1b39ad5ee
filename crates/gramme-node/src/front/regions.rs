//! Serves the requests of other regions, and starts the tasks that regions need. A cluster without regions runs none of them.

use super::properties::Scope;
use super::strict::{Route, route};
use crate::env::Mono;
use crate::front::Node;
use crate::heal::regions::{audit, compare, fill, push, requests, verify};
use crate::heal::{Healer, closing, evict, exchange};
use crate::peers::refused;
use crate::request::Get;
use crate::ring::{Membership, greetings, share};
use crate::shard::state::Remote;
use crate::shard::{Layer, fetch, now_or_later};
use crate::transact::door::regions as commands;
use crate::{strict, transact};
use gramme_core::limits::{REGION_REQUEST_MS, SERVED_MAX};
use gramme_core::{NodeId, PartitionId};
use gramme_wire::resp::Reply;
use gramme_wire::{Body, Failure, Message, PeerReply, PeerRequest, Reason, RegionCall, RegionRequest};
use std::time::Duration;

/// Starts the background tasks once a layout names a region, or a region asks to be linked.
pub(super) fn start_if_needed(node: &Node) {
    let is_needed = || node.has_regions() || node.cluster.known().has_regions();
    if node.regions.is_started.get() || !is_needed() {
        return;
    }
    node.regions.is_started.set(true);
    Healer::spawn(node, "compare with regions", compare::run_loop);
    Healer::spawn(node, "push to regions", push::run_loop);
    Healer::spawn(node, "audit regions", audit::run_loop);
    if node.options.shard == 0 {
        Membership::spawn(node, "greet regions", greetings::run_loop);
    }
}

/// Serves a Redis GET in a cluster with regions.
pub(super) async fn get_string(
    node: &Node,
    partition: PartitionId,
    get: Get,
    ticket: u64,
    deadline: Mono,
) -> Result<Reply, Failure> {
    let reply = transact::get(node, partition, get.clone(), ticket, deadline).await?;
    if reply == Reply::Null && fill::fetch_missing(node, partition, &get.key, deadline).await {
        return transact::get(node, partition, get, ticket, deadline).await;
    }
    Ok(reply)
}

/// Handles a message from another region.
pub(super) fn handle_message(node: &Node, message: Message) {
    let Message { correlation, partition, remaining_us, body, .. } = message;
    let call = match body {
        Body::Request(PeerRequest::Region(call)) => call,
        Body::Request(_) => return,
        Body::Reply(reply) => return node.regions.remotes.deliver(correlation, reply),
    };
    if matches!(call.request, RegionRequest::Run { id, expires_ms, .. } if commands::is_duplicate(node, id, expires_ms))
    {
        return;
    }
    let remaining = Duration::from_micros(remaining_us.into()).min(Duration::from_millis(REGION_REQUEST_MS));
    let deadline = node.env.now() + remaining;
    now_or_later(node, "serve a region", async move |node| {
        let reply_to = call.reply_to.clone();
        let body = serve(&node, partition, *call, deadline).await.unwrap_or_else(refused).into();
        // If the reply cannot be sent, the request times out.
        node.env
            .send_to_region(&reply_to, Message { correlation, partition, remaining_us: 0, sent_ns: 0, body });
    });
}

async fn serve(
    node: &Node,
    partition: PartitionId,
    call: RegionCall,
    deadline: Mono,
) -> Result<PeerReply, Reason> {
    let RegionCall { from, to, reply_to, request } = call;
    let is_for_node = matches!(request, RegionRequest::Greet { .. } | RegionRequest::Settings(_));
    let is_in_range = usize::from(partition.0) < node.live().partitions();
    // A node that is stopping waits for such confirmations.
    let is_closed = node.is_leaving() && !matches!(request, RegionRequest::Received { .. });
    if to != node.region_id() || from == to || is_closed || is_for_node == is_in_range {
        return Err(Reason::WrongNode);
    }
    match request {
        RegionRequest::Greet { known, description } if node.options.shard == 0 => {
            greetings::answer(node, from, known, description)
        }
        _ if !node.is_linked(from) => Err(Reason::StaleLayout),
        _ if node.waiting_peer_requests() >= SERVED_MAX => Err(Reason::Overloaded),
        RegionRequest::Settings(versions) if node.options.shard == 0 => {
            share::serve_region(node, versions).await
        }
        RegionRequest::Greet { .. }
        | RegionRequest::Settings(_)
        | RegionRequest::IsFilled
        | RegionRequest::Overwritten(_) => Err(Reason::WrongNode),
        RegionRequest::Compare { digests } => compare::answer(node, digests).await,
        RegionRequest::Push { records, sender_frontier, overwritten, deltas } => {
            let from = Remote { region: from, address: reply_to.into() };
            Ok(push::receive(node, from, (records, deltas), &sender_frontier, overwritten, deadline).await)
        }
        RegionRequest::Pull { seen } => exchange::begin_for_region(node, from, partition, seen).await,
        RegionRequest::PullMore { session, after } => {
            exchange::more(node, NodeId(from.0), session, after).await
        }
        RegionRequest::Fetch { key, state, wanted } => {
            fetch::serve_fetch(node, partition, &key, state, &wanted).await
        }
        RegionRequest::Verify { frontier, siblings, root } => {
            verify::answer(node, partition, &frontier, siblings, root).await
        }
        RegionRequest::Read { key, .. } if node.partition_of(&key) != partition => Err(Reason::WrongNode),
        RegionRequest::Read { key, min, needs_all_homes } => {
            requests::answer_read(node, key, min, needs_all_homes, deadline).await
        }
        RegionRequest::Run { id, expires_ms, run } => {
            match route(node, Scope::Run(&run)) {
                Route::Ordinary(_ordinary) => {
                    Ok(commands::serve_run(node, *run, expires_ms, (from, id)).await)
                }
                // The sender has yet to learn of the conversion.
                Route::Strict(bucket) => Err(strict::being_converted(&bucket)),
            }
        }
        RegionRequest::Received { id } => Ok(transact::pop_received(node, id)),
        RegionRequest::Publish { messages } => Ok(commands::serve_publish(node, &messages)),
        RegionRequest::LastUsed { keys } => evict::last_used_in_region(node, partition, &keys).await,
        RegionRequest::Strict(call) => Box::pin(strict::serve_region(node, *call, deadline)).await,
        RegionRequest::Ends => closing::ends_for_region(node, partition),
        RegionRequest::Survey { about, regions } => {
            closing::survey_for_region(node, partition, about, regions).await
        }
        RegionRequest::Freeze { incarnation, set, regions } => {
            closing::freeze_for_region(node, partition, (incarnation, set), regions).await
        }
    }
}
