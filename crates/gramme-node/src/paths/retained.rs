//! The latest messages to one peer, retained for retransmission: those of Redis commands, and relayed reads and merges. Their receivers
//! tolerate duplicates. A message that is not retained, or not any more, is covered by its sender's timeout.

use crate::env::Mono;
use gramme_core::Content;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Commit, LedgerMessage, Ran, Transact};
use gramme_wire::{Body, Message, PeerReply, PeerRequest};
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct Retained {
    /// Oldest first, each with its approximate size.
    messages: VecDeque<(Message, usize)>,
    bytes: usize,
}

impl Retained {
    pub(super) fn push(&mut self, message: Message, is_relayed: bool) {
        let payload =
            command_bytes(&message.body).or_else(|| is_relayed.then(|| quorum_bytes(&message.body))?);
        let Some(payload) = payload.filter(|&bytes| bytes <= BYTES_MAX / 2) else {
            return;
        };
        self.bytes += payload + OVERHEAD_BYTES;
        self.messages.push_back((message, payload + OVERHEAD_BYTES));
        while self.bytes > BYTES_MAX {
            self.drop_oldest();
        }
    }

    pub(super) fn drop_before(&mut self, time: Mono) {
        while self.messages.front().is_some_and(|(message, _)| message.sent_ns < time.0) {
            self.drop_oldest();
        }
    }

    pub(super) fn take(&mut self) -> Vec<Message> {
        std::mem::take(self).messages.into_iter().map(|(message, _)| message).collect()
    }

    fn drop_oldest(&mut self) {
        self.bytes -= self.messages.pop_front().map_or(0, |(_, bytes)| bytes);
    }
}

/// Returns the size of a message that a read or write quorum needs, or `None` for any other.
fn quorum_bytes(body: &Body) -> Option<usize> {
    match body {
        Body::Request(
            PeerRequest::Merge { record, changes, .. } | PeerRequest::MergeCommitted { record, changes, .. },
        ) => Some(record.len() + changes.len()),
        Body::Request(PeerRequest::MergeBatch { records, .. }) => {
            Some(records.iter().map(|replicated| replicated.record.len() + KEY_BYTES).sum())
        }
        Body::Request(PeerRequest::Read { .. }) => Some(KEY_BYTES),
        Body::Request(PeerRequest::Check { keys }) => Some(keys.len() * KEY_BYTES),
        Body::Request(_) => None,
        Body::Reply(reply) => quorum_reply_bytes(reply),
    }
}

fn quorum_reply_bytes(reply: &PeerReply) -> Option<usize> {
    match reply {
        PeerReply::Merge | PeerReply::Same => Some(0),
        PeerReply::Read { record, .. } => Some(record.as_ref().map_or(0, |record| record.len())),
        PeerReply::Changed { record, changes, .. } => Some(record.len() + changes.len()),
        PeerReply::Checked { latest } => Some(latest.len() * KEY_BYTES),
        PeerReply::Fenced { reply, .. } => quorum_reply_bytes(reply),
        _ => None,
    }
}

/// Returns the size of a message of a Redis command, or `None` if it is not retained.
fn command_bytes(body: &Body) -> Option<usize> {
    match body {
        Body::Request(PeerRequest::Set { put }) => Some(put.bytes()),
        Body::Reply(PeerReply::Stored { .. } | PeerReply::Forward { .. }) => Some(0),
        Body::Request(PeerRequest::Transact { message, .. }) => transact_bytes(message),
        _ => None,
    }
}

fn transact_bytes(message: &Transact) -> Option<usize> {
    let reply_bytes = |ran: &Ran| ran.replies.iter().map(Reply::size).sum::<usize>();
    let commit_bytes =
        |commit: &Commit| commit.changes.iter().map(|change| change.put.bytes() + KEY_BYTES).sum::<usize>();
    Some(match message {
        Transact::Run { run, .. } => run.size().1 + run.commands.len() * KEY_BYTES,
        Transact::Ran { result, .. } => result.as_ref().map_or(0, reply_bytes),
        Transact::Lock(lock) => lock.keys.len() * KEY_BYTES,
        Transact::Granted(granted) => {
            let values = granted.grants.iter().filter_map(|(_, grant)| grant.as_ref().ok()?.value.as_ref());
            let sizes = values.map(|value| match &value.content {
                Content::Value(text) => text.len(),
                Content::Elements(elements) => elements.bytes() as usize,
                Content::Tombstone => 0,
            });
            sizes.sum::<usize>() + granted.grants.len() * KEY_BYTES
        }
        Transact::Commit(commit) => commit_bytes(commit),
        Transact::Propose { proposal, runs } => {
            commit_bytes(&proposal.commit) + runs.iter().map(|(_, ran)| reply_bytes(ran)).sum::<usize>()
        }
        Transact::Committed { results, .. } => results.len() * KEY_BYTES,
        Transact::Ledger(LedgerMessage::Prepare { entries, .. }) => {
            entries.iter().map(|(_, entry)| entry.bytes()).sum()
        }
        // These are repeated anyway, or would be out of date.
        Transact::Ledger(_)
        | Transact::Recover(_)
        | Transact::Recovered { .. }
        | Transact::Blocked { .. }
        | Transact::Busy { .. } => return None,
        _ => 0,
    })
}

const BYTES_MAX: usize = 256 << 10;
/// What a message, and each key in it, count beside their values.
const OVERHEAD_BYTES: usize = 256;
const KEY_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Dot;

    fn message(sent_ns: u64, body: impl Into<Body>) -> Message {
        Message {
            correlation: 0,
            partition: Message::NO_PARTITION,
            remaining_us: 0,
            sent_ns,
            body: body.into(),
        }
    }

    #[test]
    fn only_the_latest_messages_of_commands_are_retained() {
        let (mut retained, stored) =
            (Retained::default(), |at| message(at, PeerReply::Stored { dot: Dot::default() }));
        (0..5_000).for_each(|at| retained.push(stored(at), false));
        assert_eq!(retained.messages.len(), BYTES_MAX / OVERHEAD_BYTES);
        retained.push(message(5_000, PeerRequest::Ping), true);
        retained.drop_before(Mono(4_998));
        assert_eq!(retained.take(), [stored(4_998), stored(4_999)]);
        assert_eq!(retained.bytes, 0);
    }

    #[test]
    fn the_reply_to_a_merge_is_retained_only_if_it_is_relayed() {
        let mut retained = Retained::default();
        retained.push(message(1, PeerReply::Merge), false);
        retained.push(message(2, PeerReply::Merge), true);
        assert_eq!(retained.take(), [message(2, PeerReply::Merge)]);
    }
}
