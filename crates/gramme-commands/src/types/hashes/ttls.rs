//! The TTLs of a hash's fields: HEXPIRE and its family, HGETEX, HSETEX and HGETDEL. Replies and errors follow Redis 8.

mod options;

use super::{field_reply, fields, set_one};
use crate::action::Action;
use crate::numbers::ExpiryOption::{self, Ex, ExAt, Px, PxAt};
use crate::types::collections::change;
use crate::{Draft, word};
use bytes::Bytes;
use gramme_core::collection::EditOp;
use gramme_core::notifications::Event;
use gramme_wire::resp::Reply;
use options::{Family, NewTtl, Options, Time, listed_fields};

/// `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS count field...`, and HPEXPIRE, HEXPIREAT and HPEXPIREAT.
pub(crate) fn hexpire(args: &[Bytes]) -> Result<Action, Reply> {
    let command = word(&args[0]);
    let unit: ExpiryOption = match &*command {
        "hexpire" => Ex,
        "hpexpire" => Px,
        "hexpireat" => ExAt,
        _ => PxAt,
    };
    let parsed = Time::parse(&command, unit, &args[2])
        .and_then(|time| Ok((time, Options::parse(&command, Family::Expire, &args[3..])?)));
    Ok(change(move |draft| {
        fields(draft)?;
        let (time, options) = parsed.as_ref().map_err(Clone::clone)?;
        let (at_ms, mut events) = (time.resolve(draft, &command)?, Events::default());
        let mut expire = |field: &Bytes| {
            let (exists, until) = fields(draft).map(|all| (all.contains(field), all.expires_ms(field)))?;
            let is_allowed = match options.condition.as_deref() {
                Some("nx") => until.is_none(),
                Some("xx") => until.is_some(),
                Some("gt") => until.is_some_and(|until| at_ms > until),
                Some(_) => until.is_none_or(|until| at_ms < until),
                None => true,
            };
            Ok(Reply::Integer(match (exists, is_allowed) {
                (false, _) => MISSING,
                (true, false) => 0,
                (true, true) => 1 + i64::from(events.expire(draft, field, at_ms)?),
            }))
        };
        let replies = options.fields.iter().map(&mut expire).collect::<Result<_, Reply>>()?;
        events.raise(draft);
        Ok(Reply::Array(replies))
    }))
}

/// `HTTL key FIELDS count field...`, and HPTTL, HEXPIRETIME and HPEXPIRETIME.
pub(crate) fn httl(args: &[Bytes]) -> Result<Action, Reply> {
    let (command, names) = (word(&args[0]), listed_fields(&args[2..]));
    let (is_relative, unit_ms) = (command.ends_with("ttl"), if command.starts_with("hp") { 1 } else { 1000 });
    Ok(crate::types::collections::read_only(move |draft| {
        let (fields, from_ms) = (fields(draft)?, if is_relative { draft.now_ms() } else { 0 });
        let time = |field: &Bytes| match fields.expires_ms(field) {
            Some(at_ms) => (at_ms - from_ms).div_ceil(unit_ms) as i64,
            None if fields.contains(field) => NO_TTL,
            None => MISSING,
        };
        Ok(Reply::Array(names.as_ref().map_err(Clone::clone)?.iter().map(time).map(Reply::Integer).collect()))
    }))
}

/// `HPERSIST key FIELDS count field...`.
pub(crate) fn hpersist(args: &[Bytes]) -> Result<Action, Reply> {
    let names = listed_fields(&args[2..]);
    Ok(change(move |draft| {
        fields(draft)?;
        let (mut replies, mut events) = (Vec::new(), Events::default());
        for field in names.as_ref().map_err(Clone::clone)? {
            replies.push(Reply::Integer(match fields(draft)?.contains(field) {
                false => MISSING,
                true if events.persist(draft, field)? => 1,
                true => NO_TTL,
            }));
        }
        events.raise(draft);
        Ok(Reply::Array(replies))
    }))
}

/// `HGETDEL key FIELDS count field...`.
pub(crate) fn hgetdel(args: &[Bytes]) -> Result<Action, Reply> {
    let names = listed_fields(&args[2..]);
    Ok(change(move |draft| {
        fields(draft)?;
        let mut values = Vec::new();
        for field in names.as_ref().map_err(Clone::clone)? {
            let value = field_reply(&*fields(draft)?, field);
            if value != Reply::Null {
                set_one(draft, field, EditOp::Remove)?;
            }
            values.push(value);
        }
        Ok(Reply::Array(values))
    }))
}

/// `HGETEX key [EX seconds | PX ms | EXAT time | PXAT time | PERSIST] FIELDS count field...`.
pub(crate) fn hgetex(args: &[Bytes]) -> Result<Action, Reply> {
    let options = Options::parse("hgetex", Family::Get, &args[2..]);
    Ok(change(move |draft| {
        fields(draft)?;
        let options = options.as_ref().map_err(Clone::clone)?;
        let at_ms = options.expires_ms(draft, "hgetex")?;
        let (mut values, mut events) = (Vec::new(), Events::default());
        for field in &options.fields {
            let value = field_reply(&*fields(draft)?, field);
            match at_ms {
                _ if value == Reply::Null => {}
                Some(at_ms) => _ = events.expire(draft, field, at_ms)?,
                None if options.ttl == Some(NewTtl::Persist) => _ = events.persist(draft, field)?,
                None => {}
            }
            values.push(value);
        }
        events.raise(draft);
        Ok(Reply::Array(values))
    }))
}

/// `HSETEX key [FNX | FXX] [EX seconds | PX ms | EXAT time | PXAT time | KEEPTTL] FIELDS count field value...`.
pub(crate) fn hsetex(args: &[Bytes]) -> Result<Action, Reply> {
    let options = Options::parse("hsetex", Family::Set, &args[2..])?;
    Ok(change(move |draft| {
        let (before, at_ms) = (fields(draft)?, options.expires_ms(draft, "hsetex")?);
        let must_exist = options.condition.as_ref().map(|condition| condition == "fxx");
        let pairs = || options.fields.as_chunks().0.iter().map(|[field, value]| (field, value));
        if must_exist.is_some_and(|must_exist| pairs().any(|(field, _)| before.contains(field) != must_exist))
        {
            return Ok(Reply::Integer(0));
        }
        let mut events = Events::default();
        for (field, value) in pairs() {
            set_one(draft, field, EditOp::Value(value.clone()))?;
            let kept_ms = before.expires_ms(field).filter(|_| options.ttl == Some(NewTtl::Keep));
            kept_ms.map(|at_ms| set_one(draft, field, EditOp::Expire(at_ms))).transpose()?;
            at_ms.map(|at_ms| events.expire(draft, field, at_ms)).transpose()?;
        }
        draft.raise(0, Event::Hset);
        events.raise(draft);
        Ok(Reply::Integer(1))
    }))
}

/// Changes the TTLs of fields that exist, and remembers the command's event.
#[derive(Default)]
struct Events(Option<Event>);

impl Events {
    /// Returns whether the time has passed, so that the field is deleted.
    fn expire(&mut self, draft: &mut Draft<'_>, field: &Bytes, at_ms: u64) -> Result<bool, Reply> {
        let has_passed = at_ms <= draft.now_ms();
        let (edit, event) =
            if has_passed { (EditOp::Remove, Event::Hdel) } else { (EditOp::Expire(at_ms), Event::Hexpire) };
        self.0 = Some(event);
        set_one(draft, field, edit).map(|()| has_passed)
    }

    /// Returns whether the field had a TTL.
    fn persist(&mut self, draft: &mut Draft<'_>, field: &Bytes) -> Result<bool, Reply> {
        let has_ttl = fields(draft)?.expires_ms(field).is_some();
        if has_ttl {
            self.0 = Some(Event::Hpersist);
            set_one(draft, field, EditOp::Expire(0))?;
        }
        Ok(has_ttl)
    }

    fn raise(self, draft: &mut Draft<'_>) {
        self.0.into_iter().for_each(|event| draft.raise(0, event));
    }
}

const MISSING: i64 = -2;
const NO_TTL: i64 = -1;

#[cfg(test)]
mod tests {
    use crate::types::transcript::{expect, with_draft};

    #[test]
    fn a_ttl_survives_increments_and_copies_but_not_hset() {
        let lines = [
            ("HSETEX h PX 5000 FIELDS 3 a 1 b 2 c 3", "1"),
            ("HINCRBY h a 4", "5"),
            ("HINCRBYFLOAT h b 0.5", "2.5"),
            ("HSET h c 4", "0"),
            ("COPY h g", "1"),
            ("HPTTL g FIELDS 4 a b c d", "[5000 5000 -1 -2]"),
            ("HPEXPIRE h 9000 GT GT FIELDS 3 a c d", "[1 0 -2]"),
            ("HSETEX h KEEPTTL FIELDS 1 a x", "1"),
            ("HPERSIST h FIELDS 2 b c", "[1 -1]"),
            ("HEXPIRETIME h FIELDS 2 a b", "[10 -1]"),
            ("HGETEX h PXAT 5 FIELDS 2 a a", "[x (nil)]"),
            ("HGETDEL h FIELDS 2 b c", "[2.5 4]"),
            ("EXISTS h", "0"),
        ];
        with_draft(|draft| expect(draft, &lines));
    }
}
