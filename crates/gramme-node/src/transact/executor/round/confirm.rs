//! Confirms that a round without entries has held all its locks at one moment (`docs/rounds.md#reads-of-several-keys`).
//!
//! A primary may be replaced after its grant. A transaction can then change that key, and another which the round has yet to lock.

use super::{Abort, Round};
use crate::transact::failover::deadlines::PROBE_AFTER;
use crate::transact::ledger::rank;
use crate::transact::mailbox::Mail;
use crate::transact::send::send;
use gramme_core::locks::Address;
use gramme_core::terms::Term;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::transact::{Confirm, LedgerMessage, Transact};
use std::collections::{BTreeMap, BTreeSet};

/// The terms that the homes of each partition have promised, by their replies.
type Promises = BTreeMap<(PartitionId, NodeId), Term>;

impl Round {
    /// Whether a reply shows several keys, which were not read in one step.
    pub(super) fn needs_confirmation(&self) -> bool {
        let is_safe = |job: &super::Job| {
            let run = job.program.run();
            run.commands.iter().any(|command| {
                let settings = self.node.settings(command.bucket());
                self.node.is_safe(&settings, run.r.unwrap_or(settings.r))
            })
        };
        self.attempt.grant_messages > 1
            && self.jobs.iter().any(|job| job.program.reads_keys_together() && is_safe(job))
    }

    /// Waits until each primary has confirmed its locks, and a majority of the homes that it has no successor.
    pub(super) async fn confirm(&mut self, releases: bool) -> Result<(), Abort> {
        let primaries =
            BTreeSet::from_iter(self.granted().map(|(_, locked, _)| (locked.partition, locked.primary)));
        let mut awaited = self.send_confirms(&primaries, releases);
        let (node, mut promises) = (self.node.clone(), Promises::new());
        let (began, live) = (node.env.now(), node.live());
        let is_confirmed = |promises: &Promises, &(partition, primary): &(PartitionId, Address)| {
            promises.get(&(partition, primary.node)).is_some_and(|&own| {
                let follows =
                    |home| promises.get(&(partition, home)).is_some_and(|&term| rank(term) <= rank(own));
                live.is_majority(partition, follows)
            })
        };
        let has_answered =
            |awaited: &BTreeSet<Address>| primaries.iter().all(|(_, primary)| !awaited.contains(primary));
        while !(has_answered(&awaited) && primaries.iter().all(|primary| is_confirmed(&promises, primary))) {
            match self.mailbox.next().await {
                Mail::Message(from, Transact::Ledger(LedgerMessage::Confirmed { has_locks, terms, .. })) => {
                    has_locks.then_some(()).ok_or(Abort::Retry)?;
                    awaited.remove(&from);
                    promises
                        .extend(terms.into_iter().map(|(partition, term)| ((partition, from.node), term)));
                }
                Mail::Message(from, Transact::Granted(_)) => _ = self.attempt.contacts.insert(from),
                Mail::Message(..) => {}
                Mail::Lost(_) => return Err(Abort::Retry),
                Mail::Tick => {
                    let waited = node.env.now().since(began);
                    awaited.iter().filter(|_| waited >= PROBE_AFTER).for_each(|shard| node.probe(shard.node));
                    let has_all = awaited.is_empty() && waited >= PROBE_AFTER;
                    if has_all || waited >= node.timeouts().request() + node.extra_time() {
                        return Err(Abort::Retry);
                    }
                }
            }
        }
        self.attempt
            .contacts
            .retain(|contact| !releases || !primaries.iter().any(|(_, primary)| primary == contact));
        Ok(())
    }

    /// Returns the shards that were asked.
    fn send_confirms(
        &self,
        primaries: &BTreeSet<(PartitionId, Address)>,
        releases: bool,
    ) -> BTreeSet<Address> {
        let (node, owner, live) = (&self.node, self.owner, self.node.live());
        let mut messages: BTreeMap<Address, Confirm> = BTreeMap::new();
        let empty = || Confirm { owner, granted: None, releases, partitions: Vec::new() };
        for &(partition, primary) in primaries {
            let grant = self.attempt.grants[&primary].expect("each primary has its ledgers");
            let granted =
                messages.entry(primary).or_insert_with(empty).granted.get_or_insert((grant, Vec::new()));
            granted.1.push(partition);
            for home in
                live.homes(partition).into_iter().filter(|&home| home != primary.node && node.reaches(home))
            {
                let shard = Address { node: home, shard: node.shard_of(partition) as u8 };
                messages.entry(shard).or_insert_with(empty).partitions.push(partition);
            }
        }
        let asked = messages.keys().copied().collect();
        messages
            .into_iter()
            .for_each(|(to, confirm)| _ = send(node, to, LedgerMessage::Confirm(confirm).into()));
        asked
    }
}
