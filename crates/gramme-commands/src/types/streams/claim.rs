//! XCLAIM and XAUTOCLAIM: a consumer takes over entries that are pending for others.

use super::groups::{check_name, commit, find};
use super::options::{self, id};
use super::{Stream, id_reply};
use crate::action::Action;
use crate::numbers::integer;
use crate::types::collections::change;
use crate::{Draft, word};
use bytes::Bytes;
use gramme_core::collection::entries::{Header, Id};
use gramme_core::collection::groups::{Group, Pending};
use gramme_wire::resp::Reply;
use std::collections::BTreeMap;

/// `XCLAIM key group consumer min-idle id [id...] [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`.
pub(crate) fn xclaim(args: &[Bytes]) -> Result<Action, Reply> {
    let args = args.to_vec();
    Ok(change(move |draft| {
        let (stream, mut group) = find(draft, 0, [&args[1], &args[2]], "")?;
        let mut claim = Claim::new(&args[3], min_idle_ms(&args[4], "XCLAIM")?, draft.now_ms())?;
        let ids: Vec<Id> = args[5..].iter().map_while(|text| id(text, 0).ok()).collect();
        let (is_forced, last_id) = claim.parse_options(&args[5 + ids.len()..], draft.now_ms())?;
        for id in ids {
            let pending = claim.changed.get(&id).cloned().unwrap_or_else(|| group.pending(&stream.0, id));
            if pending.is_some() || is_forced && stream.0.contains(&id.name()) {
                claim.visit(draft, (&stream, &group), id, pending)?;
            }
        }
        if last_id > group.position {
            group.position = last_id;
            let edits = [Header::read(&stream.0).put()].into_iter().chain(group.reset());
            super::edit(draft, 0, edits.collect())?;
        }
        claim.commit(draft, &group)?;
        Ok(Reply::Array(claim.claimed))
    }))
}

/// `XAUTOCLAIM key group consumer min-idle start [COUNT count] [JUSTID]`: replies with the next start, the claimed entries, and the ids of
/// pending entries that the stream no longer has.
pub(crate) fn xautoclaim(args: &[Bytes]) -> Result<Action, Reply> {
    let (min_idle_ms, first) = (min_idle_ms(&args[4], "XAUTOCLAIM")?, options::first(&args[5])?);
    let (mut count, mut just_ids, mut rest) = (DEFAULT_COUNT, false, &args[6..]);
    while let [option, others @ ..] = rest {
        rest = match (&*word(option), others) {
            ("count", [text, others @ ..]) => {
                let valid = integer(text).ok().filter(|count| (1..=COUNT_MAX).contains(count));
                count = valid.ok_or_else(|| Reply::err("COUNT must be > 0"))? as usize;
                others
            }
            ("justid", _) => {
                just_ids = true;
                others
            }
            _ => return Err(Reply::err("syntax error")),
        };
    }
    let [key, name, consumer] = [1, 2, 3].map(|at| args[at].clone());
    Ok(change(move |draft| {
        let (stream, group) = find(draft, 0, [&key, &name], "")?;
        let mut claim = Claim { just_ids, ..Claim::new(&consumer, min_idle_ms, draft.now_ms())? };
        let (mut all, mut attempts) = (group.pending_from(&stream.0, first), 0..count * ATTEMPTS_PER_ENTRY);
        while claim.changed.len() < count
            && let Some((id, pending)) = attempts.next().and_then(|_| all.next())
        {
            claim.visit(draft, (&stream, &group), id, Some(pending))?;
        }
        let next = all.next().map_or(Id::ZERO, |(id, _)| id);
        claim.commit(draft, &group)?;
        let deleted = claim.changed.iter().filter(|(_, pending)| pending.is_none());
        let deleted = deleted.map(|(id, _)| id_reply(*id)).collect();
        Ok(Reply::Array(vec![id_reply(next), Reply::Array(claim.claimed), Reply::Array(deleted)]))
    }))
}

fn min_idle_ms(text: &Bytes, command: &str) -> Result<u64, Reply> {
    let invalid = |_| Reply::err(format_args!("Invalid min-idle-time argument for {command}"));
    Ok(integer(text).map_err(invalid)?.max(0) as u64)
}

/// The arguments of one XCLAIM or XAUTOCLAIM, and its results so far.
struct Claim {
    consumer: Bytes,
    min_idle_ms: u64,
    /// When the claimed entries count as delivered.
    delivered_ms: u64,
    /// The delivery count for the claimed entries, if the client sets it with RETRYCOUNT.
    deliveries: Option<u64>,
    just_ids: bool,
    /// The new state of pending entries; `None` for those that the stream no longer has.
    changed: BTreeMap<Id, Option<Pending>>,
    claimed: Vec<Reply>,
}

impl Claim {
    fn new(consumer: &Bytes, min_idle_ms: u64, now_ms: u64) -> Result<Claim, Reply> {
        check_name("consumer", consumer)?;
        let (consumer, changed, claimed) = (consumer.clone(), BTreeMap::new(), Vec::new());
        Ok(Claim {
            consumer,
            min_idle_ms,
            delivered_ms: now_ms,
            deliveries: None,
            just_ids: false,
            changed,
            claimed,
        })
    }

    /// Parses the options of XCLAIM. Returns FORCE and LASTID.
    fn parse_options(&mut self, args: &[Bytes], now_ms: u64) -> Result<(bool, Id), Reply> {
        let (mut is_forced, mut last_id, mut args) = (false, Id::ZERO, args.iter());
        while let Some(option) = args.next() {
            let name = word(option);
            let unknown = || {
                Reply::err(format_args!("Unrecognized XCLAIM option '{}'", String::from_utf8_lossy(option)))
            };
            match &*name {
                "force" => is_forced = true,
                "justid" => self.just_ids = true,
                "lastid" => last_id = id(args.next().ok_or_else(unknown)?, 0)?,
                "idle" | "time" | "retrycount" => {
                    let number = integer(args.next().ok_or_else(unknown)?).map_err(|_| {
                        Reply::err(format_args!("Invalid {} option argument for XCLAIM", name.to_uppercase()))
                    })?;
                    // A time before 1970 or in the future means now.
                    let past = u64::try_from(number).ok().filter(|ms| *ms <= now_ms);
                    match &*name {
                        "idle" => self.delivered_ms = now_ms - past.unwrap_or(0),
                        "time" => self.delivered_ms = past.unwrap_or(now_ms),
                        _ => self.deliveries = u64::try_from(number).ok(),
                    }
                }
                _ => return Err(unknown()),
            }
        }
        Ok((is_forced, last_id))
    }

    /// Claims an entry if it has been idle for long enough, or is not pending at all.
    fn visit(
        &mut self,
        draft: &Draft<'_>,
        (stream, group): (&Stream, &Group),
        id: Id,
        before: Option<Pending>,
    ) -> Result<(), Reply> {
        draft.budget.visit(1)?;
        if !stream.0.contains(&id.name()) {
            self.changed.insert(id, None);
            return Ok(());
        }
        if before
            .as_ref()
            .is_some_and(|entry| draft.now_ms().saturating_sub(entry.delivered_ms) < self.min_idle_ms)
        {
            return Ok(());
        }
        let counted = before.map_or(1, |before| before.deliveries).saturating_add((!self.just_ids).into());
        let deliveries = self.deliveries.unwrap_or(counted);
        let pending =
            Pending { consumer: self.consumer.clone(), delivered_ms: self.delivered_ms, deliveries };
        self.changed.insert(id, Some(pending));
        draft.budget.gather(group.name.len() + self.consumer.len())?;
        self.claimed.extend(if self.just_ids {
            Some(id_reply(id))
        } else {
            stream.gather(&draft.budget, id, 0)?
        });
        Ok(())
    }

    fn commit(&self, draft: &mut Draft<'_>, group: &Group) -> Result<(), Reply> {
        let edits = self.changed.iter().map(|(id, pending)| group.set_pending(*id, pending.as_ref()));
        commit(draft, 0, (group, &self.consumer), edits.collect(), !self.claimed.is_empty())
    }
}

/// As in Redis: XAUTOCLAIM's default and maximum COUNT, and how many entries it may examine for each one that it may claim.
const DEFAULT_COUNT: usize = 100;
const COUNT_MAX: i64 = i64::MAX / 16;
const ATTEMPTS_PER_ENTRY: usize = 10;
