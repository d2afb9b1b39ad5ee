//! Finds the forwarded edits of collections whose replies were lost with their door. Their clients retry elsewhere, so the collections must
//! keep their marks (`docs/protocol/data-types.md#removals`).

use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::replica::StoredAttempt;
use crate::request::Health;
use gramme_core::NodeId;
use std::time::Duration;

/// A reply that its door may not have passed on to the client yet.
pub(super) struct SentReply {
    door: NodeId,
    sent_at: Mono,
    attempt: StoredAttempt,
}

impl Coordinator {
    pub(crate) fn track_reply(&self, door: NodeId, attempt: StoredAttempt) {
        let mut replies = self.sent_replies.borrow_mut();
        if replies.len() == REPLIES_MAX {
            replies.pop_front();
        }
        replies.push_back(SentReply { door, sent_at: self.env.now(), attempt });
    }

    /// Forgets the replies that their doors have outlived, and puts in doubt those of doors that have failed.
    pub(crate) fn find_lost_replies(&self) {
        let (now, delivery) = (self.env.now(), self.timeouts().scale(DELIVERY_TIME));
        self.sent_replies.borrow_mut().retain(|reply| {
            let quiet = self.detector.borrow().quiet_for(reply.door, now);
            let is_delivered = now.since(reply.sent_at) > quiet + delivery;
            let is_lost = !is_delivered && self.health(reply.door) != Health::Up;
            if is_lost {
                reply.attempt.note_in_doubt();
            }
            !is_delivered && !is_lost
        });
    }
}

/// How long a reply may take to reach the door, and from there the client's socket.
const DELIVERY_TIME: Duration = Duration::from_millis(100);
const REPLIES_MAX: usize = 4096;
