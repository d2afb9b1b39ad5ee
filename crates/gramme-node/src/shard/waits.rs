//! Finds out where the time of a client's request has gone (`docs/operations.md#slow-requests`).
//!
//! The layers report what they know under the request's ticket. When the request ends, the rest of its time is divided between this shard's
//! disk and the peers.

use crate::env::Mono;
use crate::request::{ClientState, Timesheet};
use crate::shard::{Permit, Shard};
use gramme_wire::transact::{Ran, Waits};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// What is known about the requests in flight, by ticket.
#[derive(Default)]
pub(super) struct Reported(RefCell<BTreeMap<u64, Waits>>);

/// How a request has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// This shard has coordinated a read or a write.
    Coordinated { writes: bool },
    /// An executor has run it, and reported on it if it was slow there.
    Executed,
    /// No executor has said why it took so long.
    Unexplained,
}

impl Shard {
    pub(crate) fn report_waits(&self, ticket: u64, waits: Waits) {
        if ticket == 0 || waits.total() < Waits::WORTH_KNOWING {
            return;
        }
        let mut reported = self.reported_waits.0.borrow_mut();
        *reported.entry(ticket).or_default() += waits;
        // A write may outlive its request, so that nobody takes its report.
        if reported.len() > REPORTS_MAX {
            reported.pop_first();
        }
    }

    /// Reports what the executor of a run has measured.
    pub(crate) fn report_run(&self, ticket: u64, ran: &Ran) {
        if let Some(waits) = ran.waits {
            self.report_waits(ticket, waits);
        }
    }

    /// Like [`Shard::account`], for a run. It has failed if there is no `ran`.
    pub(crate) fn account_run(&self, client: &ClientState, began: Mono, permit: &Permit, ran: Option<&Ran>) {
        ran.inspect(|ran| self.report_run(permit.ticket, ran));
        let ended = if ran.is_some() { Ended::Executed } else { Ended::Unexplained };
        self.account(client.timesheet.as_ref(), began, Some(permit), ended);
    }

    /// Returns the waits of a job that has arrived at its executor at `arrived`, if its door should have them. What its `round` does not
    /// account for, the job has spent waiting for other rounds.
    pub(crate) fn waits_to_send(&self, arrived: Mono, now: Mono, round: Waits) -> Option<Waits> {
        let took = now.since(arrived);
        (took >= Waits::WORTH_KNOWING && self.env.sends_waits())
            .then(|| Waits { lock_us: Waits::us(took.saturating_sub(round.total())), ..round })
    }

    /// Divides the time since `began` between this shard's disk and the peers.
    pub(crate) fn disk_and_peers(&self, began: Mono, now: Mono, writes: bool) -> Waits {
        let disk = self.store.time_at_disk(began, writes).min(now.since(began));
        let peers = if self.layout().n() > 1 { now.since(began) - disk } else { Duration::ZERO };
        Waits { disk_us: Waits::us(disk), peer_us: Waits::us(peers), ..Waits::default() }
    }

    /// Tells a client where the time since `began` has gone. A request without a permit has not left the queue.
    pub(crate) fn account(
        &self,
        timesheet: Option<&Timesheet>,
        began: Mono,
        permit: Option<&Permit>,
        ended: Ended,
    ) {
        let Some(timesheet) = timesheet else { return };
        let now = self.env.now();
        if now.since(began) < Waits::WORTH_KNOWING {
            return;
        }
        let started = permit.map_or(now, |permit| permit.started_at().max(began));
        let reported = permit.and_then(|permit| self.reported_waits.0.borrow_mut().remove(&permit.ticket));
        let mut waits = reported.unwrap_or_default();
        if ended != Ended::Unexplained {
            let writes = ended == Ended::Coordinated { writes: true } && waits.disk_us == 0;
            waits += self.disk_and_peers((started + waits.total()).min(now), now, writes);
        }
        waits += Waits { queue_us: Waits::us(started.since(began)), ..Waits::default() };
        timesheet.add(waits);
    }
}

const REPORTS_MAX: usize = 4096;
