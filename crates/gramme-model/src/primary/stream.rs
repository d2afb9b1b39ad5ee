//! Replicates the log, and advances the watermark.

use super::Turn;
use crate::ledger::Position;
use crate::message::{Message, ToHome};
use crate::ring::Node;
use crate::set::Set;
use std::rc::Rc;

impl Turn<'_> {
    fn other_homes(&self) -> Set {
        self.world.rings[self.at.partition].homes(self.primary.term.view).without(self.at.node)
    }

    /// Also sends a new probe. Returns whether there were entries.
    pub(super) fn send_new_entries(&mut self) -> bool {
        let latest = (self.replica().end(), self.primary.probe);
        let sent = std::mem::replace(&mut self.primary.sent, latest);
        if sent.0 < latest.0 {
            self.world.strike_before_entry(self.at);
            self.world.acknowledge(self.at, 0);
        }
        if sent != latest {
            self.other_homes().iter().for_each(|to| self.send_entries(to, sent.0));
        }
        sent.0 < latest.0
    }

    /// Sends each home what it has not acknowledged. The primary keeps no entries for a home that is behind.
    pub(crate) fn resend(&mut self) {
        for to in self.other_homes().iter() {
            match self.primary.synced[to] {
                Some(synced) if synced >= self.replica().trimmed => self.send_entries(to, synced),
                _ => self.send_log(to, false),
            }
        }
    }

    fn send_entries(&mut self, to: Node, after: Position) {
        let (term, probe, replica) = (self.primary.term, self.primary.probe, self.replica());
        let (entries, chosen) = (replica.entries_after(after).to_vec(), replica.applied);
        self.world.send(self.at, to, Message::Home(ToHome::Append { term, after, entries, chosen, probe }));
    }

    pub(super) fn send_log(&mut self, to: Node, snapshot: bool) {
        let (term, log) = (self.primary.term, Rc::new(self.replica().clone()));
        self.world.send(self.at, to, Message::Home(ToHome::Install { term, log, snapshot }));
    }

    pub(super) fn note_synced(&mut self, from: Node, end: Position, probe: u32) {
        self.primary.synced[from] = self.primary.synced[from].max(Some(end));
        self.primary.probed[from] = self.primary.probed[from].max(probe);
        let positions = self.primary.synced.into_iter().flatten();
        if let Some(chosen) = positions.filter(|&it| self.is_quorum(self.primary.synced_through(it))).max() {
            self.world.apply_through(self.at, chosen);
        }
    }
}
