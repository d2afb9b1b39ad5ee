//! Makes the requests of clients wait for the node's startup, and for their turn in the shard's intake.

use crate::env::Mono;
use crate::front::Node;
use crate::peers::Arrival;
use crate::request::{Call, ClientState, Request};
use crate::ring::startup;
use crate::shard::{Applicant, Permit};
use gramme_wire::Reason;
use gramme_wire::transact::Run;

impl Node {
    /// Returns a call's permit if it needs one, its arrival and its deadline.
    pub(super) async fn admit_call(&self, call: &Call) -> Result<(Option<Permit>, Arrival, Mono), Reason> {
        let (request, timeout) = (&call.request, self.timeouts().scale_request(call.timeout_ms));
        if request.accesses_data() {
            self.wait_for_startup().await;
        }
        let Some(mut applicant) = applicant(call) else {
            // A run is admitted when it is submitted.
            if request.accesses_data() && !matches!(request, Request::Run(_)) {
                self.admit()?;
            }
            let arrival = Arrival::from_client(self.env.now(), call.client.emptied);
            return Ok((None, arrival, arrival.at + timeout));
        };
        match request {
            Request::Create(puts) => {
                startup::refuse_forgotten(self, puts.iter().map(|put| put.key.bucket()))?
            }
            Request::RestoreNew(records) => {
                startup::refuse_forgotten(self, records.iter().map(|pulled| pulled.key.bucket()))?
            }
            _ => startup::refuse_forgotten(self, applicant.bucket.into_iter())?,
        }
        // Only these have a client's own timeout. They are refused while that is cheap, and their outcome certain. The clients of the
        // others expect a busy server to be slow, not to fail.
        let has_deadline = matches!(request, Request::Get(_) | Request::Put(_));
        applicant.timeout = has_deadline.then_some(timeout);
        let (permit, arrival) = self.enter_intake(applicant).await?;
        let deadline =
            if has_deadline { arrival.at } else { permit.started_at() + self.extra_time() } + timeout;
        Ok((Some(permit), arrival, deadline))
    }

    pub(super) async fn admit_run(
        &self,
        run: &Run,
        client: &ClientState,
    ) -> Result<(Permit, Arrival), Reason> {
        self.wait_for_startup().await;
        startup::refuse_forgotten(self, super::strict::buckets_of(run))?;
        let bucket = run.commands.first().map(|command| command.bucket());
        self.enter_intake(Applicant { client, bucket, timeout: None, is_bulk: false, is_run: true }).await
    }

    async fn wait_for_startup(&self) {
        if !self.startup.is_over.get() {
            Box::pin(startup::wait(self)).await;
        }
    }
}

/// Returns `None` for a call that bypasses the intake: it mostly waits, like a long poll, or it is an administrator's.
fn applicant(call: &Call) -> Option<Applicant<'_>> {
    let (bucket, is_bulk) = match &call.request {
        Request::Get(get) | Request::GetString(get) => (Some(get.key.bucket()), false),
        Request::Put(put) | Request::SetString(put) => (Some(put.key.bucket()), false),
        Request::List(page) => (Some(&*page.bucket), true),
        Request::Flush(_, bucket) => (Some(&**bucket), true),
        Request::Create(puts) => (puts.first().map(|put| put.key.bucket()), true),
        Request::Restore(restore) => (Some(restore.key.bucket()), true),
        Request::Copy(_) | Request::RestoreNew(_) | Request::RestoreStrict(_) => (None, true),
        _ => return None,
    };
    Some(Applicant { client: &call.client, bucket, timeout: None, is_bulk, is_run: false })
}
