//! Forwards a SET from its door to the key's primary.
//!
//! If the door is a home and W is 2, the primary replies as soon as its own copy is durable, and the door counts its own copy as the
//! second. That takes one round trip instead of two.

use super::strings::begin_as_primary;
use crate::coordinate::{confirm, within};
use crate::env::Mono;
use crate::peers::{Arrival, PeerOutcome, Step};
use crate::probe::Probe;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::unless_lost;
use crate::transact::failover::deposed;
use crate::transact::next::Next;
use gramme_core::limits::FALLBACK_AFTER_MS_MIN;
use gramme_core::{Dot, Key, NodeId, Outcome, PartitionId};
use gramme_wire::transact::Receipt;
use gramme_wire::{Failure, PeerReply, PeerRequest, Put, Reason};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The door's side: sends the SET to the primary, and waits until W nodes have it.
pub(in crate::transact) async fn forward(
    node: &Transactor,
    partition: PartitionId,
    primary: NodeId,
    put: &Put,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Receipt, Next> {
    if node.may_have_waited(arrival) {
        return Err(Next::after_direct_set(Failure::not_applied(Reason::Frozen)));
    }
    if deposed::notify(node, primary) {
        return Err(Next::Retry(Outcome::NotApplied));
    }
    let depositions = deposed::count(node, primary);
    // The primary must not start the write after this node has given up on it, or it would hide later writes.
    let sent_at = node.env.now();
    let begin_by = sent_at + node.timeouts().silence();
    let mut gather = node.routes.open(partition, begin_by);
    gather.ask(primary, PeerRequest::Set { put: Box::new(put.clone()) });
    let reply = std::future::poll_fn(|cx| gather.poll_reply(cx));
    let reply = unless_lost(node, primary, deadline + node.timeouts().silence(), reply).await;
    match reply {
        Some(Step::Outcome(_, PeerOutcome::Replied(PeerReply::Stored { dot }))) => {
            // If the primary's sync was slow, this node's probably is too.
            let timeout = OWN_COPY_TIMEOUT_MIN.max(node.env.now().since(sent_at));
            let receipt = await_second_copy(node, partition, &put.key, dot, timeout, deadline).await;
            if deposed::count(node, primary) == depositions {
                Ok(receipt?)
            } else {
                Err(Next::Retry(Outcome::MaybeApplied))
            }
        }
        Some(Step::Outcome(_, PeerOutcome::Replied(PeerReply::Forward { result }))) => result
            .map(|done| Receipt::new(partition, &done))
            .map_err(|failure| Next::after_direct_set(*failure)),
        Some(Step::Outcome(_, PeerOutcome::Replied(PeerReply::Refused { failure }))) => {
            Err(Next::after_direct_set(*failure))
        }
        Some(Step::Outcome(_, PeerOutcome::Unsent)) => Err(Next::Retry(Outcome::NotApplied)),
        _ => Err(Next::Retry(Outcome::MaybeApplied)),
    }
}

/// Waits until a home other than the primary has the write on disk. That is nearly always this node. If its copy is late, asks the others.
async fn await_second_copy(
    node: &Transactor,
    partition: PartitionId,
    key: &Key,
    Dot { incarnation, n }: Dot,
    mut timeout: Duration,
    deadline: Mono,
) -> Result<Receipt, Failure> {
    let receipt = Receipt { partition, incarnation, first: n, last: n, copies: 2, durable: 2 };
    loop {
        let until = node.env.now() + timeout;
        let own_copy = await_own_copy(node, partition, key, Dot::new(incarnation, n), until);
        if within(node, until, own_copy).await == Some(true) {
            return Ok(receipt);
        }
        node.env.probe(Probe::OwnCopyLate);
        let until = node.env.now() + 2 * timeout;
        if Box::pin(confirm(node, receipt, 2, until)).await >= 2 {
            return Ok(receipt);
        }
        if node.env.now() >= deadline {
            return Err(Failure::maybe_applied(Reason::Unavailable));
        }
        node.env.sleep_until(until).await;
        timeout = (2 * timeout).min(node.timeouts().silence());
    }
}

/// Returns whether this home has the write on disk. Waits until `until` for the write to arrive.
async fn await_own_copy(node: &Transactor, partition: PartitionId, key: &Key, dot: Dot, until: Mono) -> bool {
    let Some(home) = node.home(partition) else { return false };
    let (store, row) = (&node.store, home.row(key));
    while !home.seen().has(dot) {
        if !store.watch(&row).next(until).await {
            return false;
        }
    }
    store.check().is_ok() && store.wait(store.batch_of(&row)).await.is_ok()
}

/// The primary's side: coordinates a SET that `door` has forwarded.
pub(crate) async fn set_for_peer(
    node: &Transactor,
    door: NodeId,
    partition: PartitionId,
    put: Put,
    arrival: Arrival,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let _in_flight = node.track_in_flight();
    let deadline = arrival.at + node.timeouts().request() + node.extra_time();
    let write = match begin_as_primary(node, partition, &put, arrival, deadline).await {
        Ok(write) => write,
        Err(next) => return respond(PeerReply::Forward { result: Err(next.into_wire()) }),
    };
    let respond = Rc::new(Cell::new(Some(respond)));
    if let Some((dot, batch)) = write.first_copy().filter(|_| node.live.borrow().is_home(partition, door)) {
        let respond = respond.clone();
        node.store.when_durable(batch, move |synced| {
            if let Some(respond) = synced.ok().and_then(|()| respond.take()) {
                respond(PeerReply::Stored { dot });
            }
        });
    }
    let result = write.finish().await;
    if let Some(respond) = respond.take() {
        respond(PeerReply::Forward { result: result.map(Box::new).map_err(Box::new) });
    }
}

/// A door waits at least this long for its own copy before it asks the other homes.
const OWN_COPY_TIMEOUT_MIN: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MIN);
