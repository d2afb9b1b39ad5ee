//! The messages by which a second node, the *keeper*, protects the elements that a door pops for blocked clients
//! (`docs/redis.md#queues`).
//!
//! A door's shard draws a random `boot` when it starts, and numbers the copies that it sends from 0.

use super::{Taken, Transact};

#[derive(Clone, Debug, PartialEq)]
pub enum DeliveryMessage {
    /// A door sends numbered copies of the elements that are about to be popped. If the keeper is the executor, `claimed` is the door's
    /// reply to its claims, which therefore cannot arrive without the copies. Any other keeper replies `Acknowledged`.
    Keep { boot: u64, copies: Vec<(u64, Taken)>, claimed: Option<ClaimReply> },
    /// The reply to `Keep`, with the number of its first copy, and to `Needed`, with its `below`.
    Acknowledged { boot: u64, number: u64 },
    /// The door no longer needs this copy.
    Discard { boot: u64, number: u64 },
    /// A keeper asks which copies the door still needs. The reply is `Needed` or `Restarted`.
    Inquire { boot: u64 },
    /// Of the copies with a number under `below`, the door needs only these.
    Needed { boot: u64, below: u64, numbers: Vec<u64> },
    /// The process that sent the copies has ended.
    Restarted { boot: u64 },
}

/// The message by which a door grants claims. It is never itself a [`Transact::Delivery`].
#[derive(Clone, Debug, PartialEq)]
pub struct ClaimReply(pub Box<Transact>);

impl From<DeliveryMessage> for Transact {
    fn from(message: DeliveryMessage) -> Transact {
        Transact::Delivery(message)
    }
}
