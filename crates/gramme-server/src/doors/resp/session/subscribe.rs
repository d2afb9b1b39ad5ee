//! A connection's subscriptions: SUBSCRIBE, PSUBSCRIBE, SSUBSCRIBE, and the matching UNSUBSCRIBE commands.

use super::Session;
use crate::doors::resp::conn::permissions;
use crate::doors::resp::{RespShard, word};
use crate::peers::Interest;
use crate::peers::channels::Subscriber;
use crate::service::Service;
use bytes::{Buf, Bytes};
use gramme_commands::table::Entry;
use gramme_wire::Outgoing;
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::{Replies, Reply, Version};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A client's subscriptions. They end when this is dropped.
pub(in crate::doors::resp) struct Subscriptions {
    service: Arc<Service>,
    subscriber: Arc<Subscriber>,
    /// The subscribed channels, patterns and shard channels, indexed by `Subject`.
    names: [BTreeMap<Bytes, Interest>; 3],
    /// The revision that the user list had when the client's permission to subscribe was last checked.
    revision: u64,
}

impl Subscriptions {
    pub(super) fn new(service: &Arc<Service>, client: i64) -> Subscriptions {
        let revision = service.cluster.users.revision();
        let (service, subscriber) = (service.clone(), Subscriber::new(client));
        Subscriptions { service, subscriber, names: Default::default(), revision }
    }

    pub(super) fn count(&self, subject: Subject) -> usize {
        self.names[subject as usize].len()
    }

    /// Returns the subscription count for a confirmation. Redis counts shard channels separately.
    fn count_reply(&self, subject: Subject) -> Reply {
        Reply::Integer(match subject {
            Subject::ShardChannel => self.count(subject) as i64,
            _ => (self.count(Subject::Channel) + self.count(Subject::Pattern)) as i64,
        })
    }

    fn is_empty(&self) -> bool {
        self.names.iter().all(BTreeMap::is_empty)
    }

    fn add(&mut self, subject: Subject, name: &Bytes, interest: Interest) -> Result<(), Reply> {
        if !self.names[subject as usize].contains_key(name) {
            self.service.cluster.channels.subscribe(subject, name, &self.subscriber)?;
            self.names[subject as usize].insert(Bytes::copy_from_slice(name), interest);
        }
        Ok(())
    }

    fn remove(&mut self, subject: Subject, name: &Bytes) {
        if self.names[subject as usize].remove(name).is_some() {
            self.service.cluster.channels.unsubscribe(subject, name, &self.subscriber);
        }
    }

    pub(super) fn clear(&mut self) {
        for subject in SUBJECTS {
            for name in std::mem::take(&mut self.names[subject as usize]).into_keys() {
                self.service.cluster.channels.unsubscribe(subject, &name, &self.subscriber);
            }
        }
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Session {
    /// `SUBSCRIBE channel...`, `PSUBSCRIBE pattern...` and `SSUBSCRIBE channel...`. The other nodes are told first, so that no client can
    /// observe a subscription, for example with PUBSUB NUMSUB, while some node still withholds its messages.
    pub(in crate::doors::resp) async fn subscribe(&mut self, args: &[Bytes]) -> Reply {
        let kind = word(&args[0]);
        let subject = subject_of(&kind);
        let interests = self.subscriptions.service.cluster.interests.declare(subject, &args[1..]).await;
        let confirm =
            |(name, interest): (&Bytes, Interest)| match self.subscriptions.add(subject, name, interest) {
                Ok(()) => {
                    let count = self.subscriptions.count_reply(subject);
                    Reply::Push(vec![Reply::Text(kind.clone()), Reply::Value(name.clone()), count])
                }
                Err(refusal) => refusal,
            };
        Reply::Several(args[1..].iter().zip(interests).map(confirm).collect())
    }

    /// `UNSUBSCRIBE [channel...]`, `PUNSUBSCRIBE [pattern...]` and `SUNSUBSCRIBE [channel...]`. Without names, each ends all subscriptions
    /// of its kind.
    pub(in crate::doors::resp) fn unsubscribe(&mut self, _: &RespShard, args: &[Bytes]) -> Reply {
        let kind = word(&args[0]);
        let subject = subject_of(&kind);
        let given = match args.len() {
            1 => self.subscriptions.names[subject as usize].keys().cloned().collect(),
            _ => args[1..].to_vec(),
        };
        // Send the queued messages first, because no message from a channel may follow its unsubscribe confirmation.
        let mut replies: Vec<Reply> = std::iter::from_fn(|| self.next_message()).collect();
        if given.is_empty() {
            let count = self.subscriptions.count_reply(subject);
            replies.push(Reply::Push(vec![Reply::Text(kind.clone()), Reply::Null, count]));
        }
        for name in given {
            self.subscriptions.remove(subject, &name);
            let count = self.subscriptions.count_reply(subject);
            replies.push(Reply::Push(vec![Reply::Text(kind.clone()), Reply::Value(name), count]));
        }
        Reply::Several(replies)
    }

    /// Returns whether the connection is in subscriber mode: it uses RESP2 and has subscriptions, so most commands are not allowed.
    pub(super) fn is_in_subscriber_mode(&self) -> bool {
        self.version == Version::Resp2 && !self.subscriptions.is_empty()
    }

    /// Returns the error for a command that is not allowed in subscriber mode, where the client could not tell its reply from a message.
    pub(super) fn subscriber_mode_error(&self, entry: &Entry) -> Option<Reply> {
        let is_allowed = entry.name.ends_with("subscribe") || SUBSCRIBER_MODE_COMMANDS.contains(&entry.name);
        (self.is_in_subscriber_mode() && !is_allowed).then(|| {
            Reply::err(format_args!(
                "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                entry.name
            ))
        })
    }

    /// Returns whether the client has subscribed to anything.
    pub(in crate::doors::resp) fn has_subscriptions(&self) -> bool {
        !self.subscriptions.is_empty()
    }

    /// Returns whether the client still has permission for its subscriptions. Rechecks only if the users have changed.
    pub(in crate::doors::resp) fn may_keep_subscriptions(&mut self, service: &Service) -> bool {
        let revision = service.cluster.users.revision();
        if !self.has_subscriptions() || revision == self.subscriptions.revision {
            return true;
        }
        self.subscriptions.revision = revision;
        self.refresh_permissions(service);
        let Some(who) = &self.who else { return false };
        SUBJECTS.into_iter().all(|subject| {
            self.subscriptions.names[subject as usize]
                .keys()
                .all(|name| permissions::may_subscribe(who, subject, name))
        })
    }

    /// Returns the client's message receiver.
    pub(in crate::doors::resp) fn subscriber(&self) -> &Arc<Subscriber> {
        &self.subscriptions.subscriber
    }

    fn next_message(&self) -> Option<Reply> {
        self.subscriptions.subscriber.next(self.who.as_ref()?)
    }

    /// Moves pending messages into the output buffer, as long as the client keeps reading. Returns `false` if too many have piled up and
    /// the client must be disconnected.
    pub(in crate::doors::resp) fn take_messages(&self, out: &mut Outgoing) -> bool {
        if !self.has_subscriptions() {
            return true;
        }
        let subscriber = &self.subscriptions.subscriber;
        while out.remaining() < AHEAD_BYTES
            && let Some(message) = self.next_message()
        {
            message.write(&mut Replies::new(self.version, out));
        }
        subscriber.waiting_bytes().is_some()
    }
}

/// Returns what kind of subscription a command starts or ends.
pub(in crate::doors::resp) fn subject_of(command: &str) -> Subject {
    match command {
        "psubscribe" | "punsubscribe" => Subject::Pattern,
        "ssubscribe" | "sunsubscribe" => Subject::ShardChannel,
        _ => Subject::Channel,
    }
}

pub(super) const SUBJECTS: [Subject; 3] = [Subject::Channel, Subject::Pattern, Subject::ShardChannel];
/// The commands that a RESP2 subscriber may send, besides those that subscribe and unsubscribe.
const SUBSCRIBER_MODE_COMMANDS: [&str; 4] = ["ping", "quit", "reset", "hello"];
/// How many bytes of messages may wait in the output buffer until the client reads them.
const AHEAD_BYTES: usize = 64 << 10;
