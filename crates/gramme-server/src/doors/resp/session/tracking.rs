//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO, and the invalidations that a connection sends.

use super::Session;
use crate::doors::resp::dispatch::command::Command;
use crate::doors::resp::state::inbox::Waiting;
use crate::doors::resp::tracking::INVALIDATIONS;
use crate::doors::resp::{RespShard, Shared, word};
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_core::gossip::user::Right;
use gramme_core::limits::KEY_BYTES_MAX;
use gramme_wire::pubsub::KeyChange;
use gramme_wire::resp::{Reply, Version};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The options of a connection that tracks keys. It stops when this is dropped.
pub(super) struct Tracker {
    redis: Arc<Shared>,
    id: i64,
    options: Options,
    /// What CLIENT CACHING has said for the running command or transaction, and for the next one.
    caching: [bool; 2],
    is_in_transaction: bool,
    is_redirect_broken: bool,
}

#[derive(Default)]
struct Options {
    is_broadcast: bool,
    is_opt_in: bool,
    is_opt_out: bool,
    is_no_loop: bool,
    redirect: Option<i64>,
    prefixes: Vec<Bytes>,
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.redis.tracking.remove(self.id, &self.options.prefixes);
    }
}

impl Options {
    fn parse(shard: &RespShard, mut args: &[Bytes]) -> Result<Options, Reply> {
        let mut options = Options::default();
        while let [option, rest @ ..] = args {
            args = rest;
            match (&*word(option), rest) {
                ("bcast", _) => options.is_broadcast = true,
                ("optin", _) => options.is_opt_in = true,
                ("optout", _) => options.is_opt_out = true,
                ("noloop", _) => options.is_no_loop = true,
                ("redirect", [_, ..]) if options.redirect.is_some() => {
                    return Err(Reply::err("A client can only redirect to a single other client"));
                }
                ("redirect", [id, rest @ ..]) => {
                    let missing = || Reply::err("The client ID you want redirect to does not exist");
                    (options.redirect, args) =
                        (Some(shard.redis.clients.find(integer(id)?).ok_or_else(missing)?.id), rest);
                }
                ("prefix", [prefix, rest @ ..]) => {
                    options.prefixes.push(Bytes::copy_from_slice(prefix));
                    args = rest;
                }
                _ => return Err(Reply::err("syntax error")),
            }
        }
        Ok(options)
    }

    /// Checks the options against each other, and against those that the client has already.
    fn check(&self, before: Option<&Options>) -> Result<(), Reply> {
        let known = before.map_or(&[][..], |before| &before.prefixes);
        let refusal = if !self.is_broadcast && !self.prefixes.is_empty() {
            "PREFIX option requires BCAST mode to be enabled"
        } else if before.is_some_and(|before| before.is_broadcast != self.is_broadcast) {
            "You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode."
        } else if self.is_broadcast && (self.is_opt_in || self.is_opt_out) {
            "OPTIN and OPTOUT are not compatible with BCAST"
        } else if self.is_opt_in && self.is_opt_out {
            "You can't specify both OPTIN mode and OPTOUT mode"
        } else if before
            .is_some_and(|before| self.is_opt_in && before.is_opt_out || self.is_opt_out && before.is_opt_in)
        {
            "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode."
        } else if known.len() + self.prefixes.len() > PREFIXES_MAX
            || self.prefixes.iter().any(|prefix| prefix.len() > KEY_BYTES_MAX)
        {
            "a client may track at most 256 prefixes of 1,024 bytes each: use shorter ones, which cover more keys"
        } else {
            return self.check_overlaps(known);
        };
        Err(Reply::err(refusal))
    }

    fn check_overlaps(&self, known: &[Bytes]) -> Result<(), Reply> {
        for (position, prefix) in self.prefixes.iter().enumerate() {
            let others = known.iter().map(|other| (other, "an existing"));
            let mut others =
                others.chain(self.prefixes[position + 1..].iter().map(|other| (other, "another provided")));
            if let Some((other, which)) =
                others.find(|(other, _)| other.starts_with(prefix) || prefix.starts_with(other))
            {
                let [prefix, other] = [prefix, other].map(|prefix| String::from_utf8_lossy(prefix));
                return Err(Reply::err(format_args!(
                    "Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
                )));
            }
        }
        Ok(())
    }
}

impl Session {
    /// `CLIENT TRACKING ON | OFF [REDIRECT id] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`.
    pub(super) async fn set_tracking(
        &mut self,
        shard: &RespShard,
        switch: &Bytes,
        args: &[Bytes],
    ) -> Result<Reply, Reply> {
        let mut options = Options::parse(shard, args)?;
        match &*word(switch) {
            "on" => options.check(self.tracker.as_ref().map(|tracker| &tracker.options))?,
            "off" => {
                self.stop_tracking(shard);
                return Ok(Reply::Ok);
            }
            _ => return Err(Reply::err("syntax error")),
        }
        if options.is_broadcast && options.prefixes.is_empty() {
            options.prefixes.push(Bytes::new());
        }
        let (client, tracking) = (self.client_entry.client().clone(), &shard.redis.tracking);
        tracking.add(&client, &options.prefixes);
        client.state().redirect = Some(options.redirect.unwrap_or(0));
        shard.receipts.borrow_mut().own = options.is_no_loop.then(Default::default);
        let (redis, caching, is_in_transaction, is_redirect_broken) =
            (shard.redis.clone(), [false; 2], false, false);
        let tracker = self.tracker.get_or_insert_with(|| {
            Box::new(Tracker {
                redis,
                id: client.id,
                options: Options::default(),
                caching,
                is_in_transaction,
                is_redirect_broken,
            })
        });
        let prefixes = BTreeSet::from_iter(tracker.options.prefixes.drain(..).chain(options.prefixes));
        (tracker.options, tracker.is_redirect_broken) =
            (Options { prefixes: Vec::from_iter(prefixes), ..options }, false);
        tracking.wait_until_following().await;
        Ok(Reply::Ok)
    }

    pub(super) fn stop_tracking(&mut self, shard: &RespShard) {
        (self.tracker, self.client_entry.client().state().redirect) = (None, None);
        shard.receipts.borrow_mut().own = None;
    }

    /// `CLIENT CACHING YES | NO`.
    pub(super) fn set_caching(&mut self, answer: &Bytes) -> Reply {
        let Some(tracker) = &mut self.tracker else {
            return Reply::err(
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
            );
        };
        match &*word(answer) {
            "yes" if !tracker.options.is_opt_in => {
                Reply::err("CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
            }
            "no" if !tracker.options.is_opt_out => {
                Reply::err("CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
            }
            "yes" | "no" => {
                tracker.caching = [true, !tracker.is_in_transaction];
                Reply::Ok
            }
            _ => Reply::err("syntax error"),
        }
    }

    /// `CLIENT TRACKINGINFO`.
    pub(super) fn tracking_info(&self) -> Reply {
        let (mut flags, mut prefixes) = (vec![if self.tracker.is_some() { "on" } else { "off" }], Vec::new());
        if let Some(Tracker { options, caching: [caching, _], is_redirect_broken, .. }) =
            self.tracker.as_deref()
        {
            let all = [
                ("bcast", options.is_broadcast),
                ("optin", options.is_opt_in),
                ("caching-yes", options.is_opt_in && *caching),
                ("optout", options.is_opt_out),
                ("caching-no", options.is_opt_out && *caching),
                ("noloop", options.is_no_loop),
                ("broken_redirect", *is_redirect_broken),
            ];
            flags.extend(all.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
            prefixes.clone_from(&options.prefixes);
        }
        let text = |text: &str| Reply::Text(text.to_owned());
        Reply::Map(vec![
            (text("flags"), Reply::Set(flags.into_iter().map(text).collect())),
            (text("redirect"), Reply::Integer(self.client_entry.client().state().redirect.unwrap_or(-1))),
            (text("prefixes"), Reply::values(prefixes)),
        ])
    }

    /// Called before each command that the client sends. CLIENT CACHING lasts for one, or for a whole transaction.
    pub(in crate::doors::resp) fn begin_command(&mut self) {
        if let Some(tracker) = &mut self.tracker {
            tracker.is_in_transaction = self.queue.is_some();
            if !tracker.is_in_transaction {
                tracker.caching = [tracker.caching[1], false];
            }
        }
    }

    /// Notes the keys of a command that is about to run.
    pub(super) fn track(&mut self, shard: &RespShard, command: &Command) {
        if command.writes() {
            self.written.extend(command.keys().cloned());
        }
        if command.scope.tracks_script || !command.writes() && self.tracks_reads() {
            command.keys().for_each(|key| track_key(shard, command.scope.client_id, key.key()));
        }
    }

    /// Whether the client wants to hear of changes to the keys that its running command reads.
    pub(super) fn tracks_reads(&self) -> bool {
        self.tracker.as_deref().is_some_and(|Tracker { options, caching: [caching, _], .. }| {
            !options.is_broadcast && if *caching { !options.is_opt_out } else { !options.is_opt_in }
        })
    }

    /// Invalidates the keys that the last commands have written, for the clients of this node.
    pub(in crate::doors::resp) fn invalidate_written(&mut self, shard: &RespShard) {
        if !self.written.is_empty() {
            let (written, has_written) =
                (std::mem::take(&mut self.written), shard.receipts.borrow_mut().take_has_written());
            let changes = written
                .into_iter()
                .filter(|_| has_written)
                .map(|key| KeyChange { key, dot: Default::default() });
            let except =
                self.tracker.as_ref().filter(|tracker| tracker.options.is_no_loop).map(|tracker| tracker.id);
            shard.redis.tracking.invalidate_written(changes, except);
        }
    }

    /// Returns the messages for the invalidations in the client's inbox, or passes them on to another connection.
    pub(super) fn invalidations(&mut self, shard: &RespShard, waiting: &mut Waiting) -> Vec<Reply> {
        let mut messages = self.invalidation(waiting.redirected.items.take(), true);
        let keys = self.invalidated_keys(shard, waiting);
        let Some(tracker) =
            self.tracker.as_mut().filter(|_| keys.as_ref().is_none_or(|keys| !keys.is_empty()))
        else {
            return messages;
        };
        match tracker.options.redirect.map(|id| (id, shard.redis.clients.find(id))) {
            None => messages.extend(self.invalidation(keys, false)),
            Some((_, Some(target))) => target.inbox.redirect(keys),
            Some((id, None)) => {
                tracker.is_redirect_broken = true;
                let broken =
                    Reply::Push(vec![Reply::Text("tracking-redir-broken".into()), Reply::Integer(id)]);
                messages.extend((self.version == Version::Resp3).then_some(broken));
            }
        }
        messages
    }

    /// Returns the keys that the client must drop; `None` stands for all.
    fn invalidated_keys(&mut self, shard: &RespShard, waiting: &mut Waiting) -> Option<Vec<Bytes>> {
        self.refresh_permissions(&shard.service);
        let Some(tracker) = &self.tracker else { return Some(Vec::new()) };
        let receipts = shard.receipts.borrow();
        let is_own = |change: &KeyChange| receipts.own.as_ref().is_some_and(|own| own.contains(&change.dot));
        let may_read = |KeyChange { key, .. }: &KeyChange| {
            !tracker.options.is_broadcast
                || self.who.as_ref().is_some_and(|who| who.may_with(Right::Read, key.bucket(), key.key()))
        };
        let changes =
            waiting.changes.items.take()?.into_iter().filter(|change| !is_own(change) && may_read(change));
        let changed = changes.map(|change| Bytes::copy_from_slice(change.key.key()));
        let keys = BTreeSet::from_iter(changed.chain(waiting.evicted.items.take()?));
        shard.redis.tracking.untrack(tracker.id, keys.iter());
        Some(Vec::from_iter(keys))
    }

    /// A RESP2 connection can get an invalidation only as a pub/sub message.
    /// Each key gets a message of its own, because some clients read only the first.
    fn invalidation(&self, keys: Option<Vec<Bytes>>, is_redirected: bool) -> Vec<Reply> {
        let bodies = keys.map_or_else(
            || vec![Reply::Null],
            |keys| keys.into_iter().map(|key| Reply::values([key])).collect(),
        );
        let text = |text: &'static [u8]| Reply::Value(Bytes::from_static(text));
        let message = |body| match self.version {
            Version::Resp3 => Some(Reply::Push(vec![text(b"invalidate"), body])),
            Version::Resp2 if is_redirected && self.has_subscriptions() => {
                Some(Reply::Push(vec![text(b"message"), text(INVALIDATIONS), body]))
            }
            Version::Resp2 => None,
        };
        bodies.into_iter().filter_map(message).collect()
    }
}

pub(in crate::doors::resp) fn track_key(shard: &RespShard, client_id: i64, key: &[u8]) {
    let bytes_max = (shard.service.memory.limits().limit_bytes as usize / MEMORY_SHARE).min(TABLE_BYTES_MAX);
    shard.redis.tracking.track(client_id, key, bytes_max, shard.random.word());
}

const PREFIXES_MAX: usize = 256;
/// The table of a node takes at most this much, and one part in [`MEMORY_SHARE`] of its memory.
const TABLE_BYTES_MAX: usize = 128 << 20;
const MEMORY_SHARE: usize = 32;
