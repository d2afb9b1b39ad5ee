//! Makes the requests of clients wait for the node's startup, for a closed strict bucket, and for their turn in the shard's intake.

use super::properties::{BULK, DATA, GROWS, Properties, QUEUED, Scope, TIMED};
use crate::env::Mono;
use crate::front::Node;
use crate::peers::Arrival;
use crate::probe::Operation;
use crate::request::{Call, ClientState, Request};
use crate::ring::startup;
use crate::shard::{Applicant, Ended, Permit};
use crate::strict;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Ran, Run};
use gramme_wire::{Failure, Reason};

impl Node {
    /// Returns a call's permit if it needs one, its arrival and its deadline.
    pub(super) async fn admit_call(
        &self,
        call: &Call,
        properties: Properties<'_>,
    ) -> Result<(Option<Permit>, Arrival, Mono), Reason> {
        let mut timeout = self.timeouts().scale_request(call.timeout_ms);
        let mut waited_since = if properties.has(DATA) { self.wait_for_startup().await } else { None };
        if !properties.has(QUEUED) {
            if properties.has(DATA) {
                self.admit()?;
            }
            let arrival = Arrival::from_client(self.env.now(), call.client.emptied);
            return Ok((None, backdated(arrival, waited_since), arrival.at + timeout));
        }
        refuse_forgotten(self, properties.scope)?;
        let has_deadline = properties.has(TIMED);
        if let Some(bucket) = self.closed_bucket(properties.scope).filter(|_| !properties.has(BULK)) {
            let began = self.env.now();
            let patience = if has_deadline { timeout } else { self.timeouts().round() };
            let opened = Box::pin(strict::wait_until_open(self, bucket, began + patience)).await;
            let waited = self.env.now().since(began);
            let operation = if properties.has(GROWS) { Operation::Put } else { Operation::Get };
            opened.inspect_err(|_| self.coordinated(operation, waited, false))?;
            (timeout, waited_since) = (patience.saturating_sub(waited), waited_since.or(Some(began)));
        }
        let applicant = Applicant {
            client: &call.client,
            bucket: properties.scope.find_bucket(|_| true),
            timeout: has_deadline.then_some(timeout),
            is_bulk: properties.has(BULK),
            run: None,
            value_bytes: match &call.request {
                Request::Put(put) | Request::SetString(put) => put.op.value_len(),
                _ => 0,
            },
        };
        let (permit, arrival) = self.enter_intake(applicant).await?;
        let deadline =
            if has_deadline { arrival.at } else { permit.started_at() + self.extra_time() } + timeout;
        Ok((Some(permit), backdated(arrival, waited_since), deadline))
    }

    /// Like [`Node::admit_run`]. The time of a refused run counts as spent in the queue.
    pub(super) async fn admit_timed(
        &self,
        run: &Run,
        client: &ClientState,
        began: Mono,
    ) -> Result<(Permit, Arrival), Failure> {
        self.admit_run(run, client).await.map_err(|reason| {
            self.account(client.timesheet.as_ref(), began, None, Ended::Unexplained);
            Failure::not_applied(reason)
        })
    }

    async fn admit_run(&self, run: &Run, client: &ClientState) -> Result<(Permit, Arrival), Reason> {
        let mut waited_since = self.wait_for_startup().await;
        refuse_forgotten(self, Scope::Run(run))?;
        if let Some(bucket) = self.closed_bucket(Scope::Run(run)) {
            let began = self.env.now();
            Box::pin(strict::wait_until_open(self, bucket, began + self.timeouts().round())).await?;
            waited_since = waited_since.or(Some(began));
        }
        let bucket = run.commands.first().map(|command| command.bucket());
        let applicant =
            Applicant { client, bucket, timeout: None, is_bulk: false, run: Some(run), value_bytes: 0 };
        let (permit, arrival) = self.enter_intake(applicant).await?;
        Ok((permit, backdated(arrival, waited_since)))
    }

    /// Returns the strict bucket for which a request must wait before it enters the intake. During an outage or a conversion, the clients
    /// of that bucket could otherwise take the slots of all others.
    fn closed_bucket<'r>(&self, scope: Scope<'r>) -> Option<&'r str> {
        let find = || scope.find_bucket(|bucket| strict::is_closed(self, bucket));
        (self.requests_in_flight() >= FEW_REQUESTS && !self.strict_buckets().is_empty()).then(find)?
    }

    /// Returns when the wait began, if there was one.
    async fn wait_for_startup(&self) -> Option<Mono> {
        if self.startup.is_over.get() {
            return None;
        }
        let began = self.env.now();
        Box::pin(startup::wait(self)).await;
        Some(began)
    }
}

pub(super) fn has_failed_command(ran: &Ran) -> bool {
    ran.replies.iter().any(|reply| matches!(reply, Reply::Failed(_)))
}

/// A pause that the node has noticed while a write waited concerns that write, too.
fn backdated(arrival: Arrival, waited_since: Option<Mono>) -> Arrival {
    Arrival { picked_up: waited_since.unwrap_or(arrival.picked_up), ..arrival }
}

fn refuse_forgotten(node: &Node, scope: Scope<'_>) -> Result<(), Reason> {
    let find = || scope.find_bucket(|bucket| startup::has_forgotten(node, bucket));
    match startup::has_forgotten_any(node).then(find).flatten() {
        None => Ok(()),
        Some(bucket) => Err(Reason::Strict(format!(
            "the bucket {bucket} is strict, but this node has lost its data and reaches no node that has the bucket: try another node, and see `gramme status`"
        ))),
    }
}

/// So few block no other, wherever they wait.
const FEW_REQUESTS: usize = 8;
