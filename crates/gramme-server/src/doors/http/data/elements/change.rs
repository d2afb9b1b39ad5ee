//! Parses a client's change of one element, and turns it into edits of the collection. A change never removes or overwrites an element that
//! the client has not seen.

use super::element::{Element, Id};
use crate::doors::http::problem::Problem;
use crate::os::script_timer;
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_commands::{Draft, KeyCommand, Source, numbers, script, table};
use gramme_core::collection::{Edit, EditOp, Edits, Elements, Kind, elements_of, items};
use gramme_core::{Key, Sibling};
use gramme_text::exact::BASE64;
use gramme_wire::resp::{Reply, double_text};
use serde::Deserialize;

/// Removes the element `old`, adds `new`, or does both at once.
pub(super) struct Change {
    pub(super) kind: Kind,
    old: Option<Id>,
    new: Option<New>,
}

enum New {
    /// A field of a hash, or a member of a set or sorted set, with its value as it is stored.
    Named { name: Bytes, value: Bytes },
    /// An item of a list. It takes the place of the old one, or else goes to one of the ends.
    Item { value: Bytes, is_first: bool },
    /// The alternating fields and values of a stream entry.
    Entry(Vec<Bytes>),
}

/// What the edits depend on, besides the change.
pub(super) struct Situation<'s> {
    pub(super) key: &'s Key,
    pub(super) value: Option<&'s Sibling>,
    pub(super) now_ms: u64,
    pub(super) random: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChangeJson {
    #[serde(rename = "type")]
    kind: String,
    old: Option<String>,
    new: Option<NewJson>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewJson {
    name: Option<String>,
    value: Option<String>,
    fields: Option<Vec<String>>,
    #[serde(default)]
    first: bool,
    encoding: Option<String>,
}

impl Change {
    pub(super) fn parse(body: &[u8]) -> Result<Change, Problem> {
        let ChangeJson { kind, old, new } = serde_json::from_slice(body).map_err(|error| {
            let example = r#"{"type": "hash", "new": {"name": "pen", "value": "2"}}"#;
            Problem::bad_request(format!("the body is not a change such as {example}: {error}"))
        })?;
        let kind = Kind::ALL.into_iter().find(|known| known.name() == kind).ok_or_else(|| {
            Problem::bad_request(format!("type is {kind:?}: use hash, set, zset, list or stream"))
        })?;
        if old.is_none() && new.is_none() {
            return Err(Problem::bad_request("the change is empty: give old, new or both"));
        }
        let bad_id =
            || Problem::bad_request("old is not an element's id: use the id from a page of elements");
        let old = old.map(|id| Id::decode(&id).ok_or_else(bad_id)).transpose()?;
        let new = new.map(|new| New::parse(kind, new)).transpose()?;
        if old.is_some() && matches!(new, Some(New::Item { is_first: true, .. })) {
            return Err(Problem::bad_request("a new item takes the place of the old one: leave out first"));
        }
        Ok(Change { kind, old, new })
    }

    /// Whether the change adds a stream entry. Its id must exceed all others, so it depends on the whole key.
    pub(super) fn appends_to_stream(&self) -> bool {
        matches!(self.new, Some(New::Entry(_)))
    }

    pub(super) fn edits(&self, situation: &Situation<'_>) -> Result<Edits, Problem> {
        let empty = Elements::new(self.kind);
        let elements = match situation.value.map(elements_of) {
            None => &empty,
            Some(Some(elements)) if elements.kind() == self.kind => &**elements,
            Some(other) => {
                let (found, wanted) = (other.map_or("string", |other| other.kind().name()), self.kind.name());
                return Err(precondition_failed(&format!(
                    "the key holds a {found}, not a {wanted}: read it again"
                )));
            }
        };
        let gone = || precondition_failed("the element has changed or is gone: read it again");
        let old = self.old.as_ref().map(|id| Element::find(elements, id).ok_or_else(gone)).transpose()?;
        if self.kind == Kind::Stream {
            return self.stream_edits(old, situation);
        }
        let old_name = self.old.as_ref().map(|id| &id.stored_name);
        let added = match &self.new {
            Some(New::Named { name, .. }) if Some(name) != old_name && elements.contains(name) => {
                let detail = "an element with this name exists: give its id as old to replace it";
                return Err(Problem::refused(StatusCode::PRECONDITION_FAILED, "element_exists", detail));
            }
            Some(New::Named { name, value }) => Some((name.clone(), value)),
            Some(New::Item { value, is_first }) => {
                let at_end = || name_at_end(elements, *is_first, situation.random);
                Some((old_name.cloned().unwrap_or_else(at_end), value))
            }
            Some(New::Entry(_)) | None => None,
        };
        let added = added.map(|(name, value)| Edit { name, to: EditOp::Value(value.clone()) });
        let removed = old_name.filter(|name| added.as_ref().is_none_or(|added| added.name != **name));
        let removed = removed.map(|name| Edit { name: name.clone(), to: EditOp::Remove });
        // A new value drops the TTL of its field, so that is set again.
        let ttl = old_name
            .filter(|_| self.kind == Kind::Hash)
            .and_then(|name| elements.expires_ms(name))
            .zip(added.as_ref());
        let ttl = ttl.map(|(at_ms, added)| Edit { name: added.name.clone(), to: EditOp::Expire(at_ms) });
        Ok(Edits {
            kind: self.kind,
            clears: false,
            list: [removed, added, ttl].into_iter().flatten().collect(),
        })
    }

    /// Runs XDEL and XADD on a draft, since they maintain the stream's ids, counters and limits.
    fn stream_edits(&self, old: Option<Element>, situation: &Situation<'_>) -> Result<Edits, Problem> {
        let key = Bytes::copy_from_slice(situation.key.key());
        let mut commands = Vec::from_iter(
            old.as_ref().and_then(Element::name).map(|id| vec!["xdel".into(), key.clone(), id.clone()]),
        );
        if let Some(New::Entry(fields)) = &self.new {
            commands
                .push(["xadd".into(), key, "*".into()].into_iter().chain(fields.iter().cloned()).collect());
        }
        let mut source = OneValue(situation.value);
        let no_scripts =
            script::Limits { time_ms: 0, memory_bytes: 0, visits_max: 0, meter: script_timer::start };
        let mut draft = Draft::new(&mut source, situation.now_ms, no_scripts);
        for words in commands {
            let entry = table::find(&words[0]).expect("XDEL and XADD are commands");
            let command = KeyCommand::parse(entry, situation.key.bucket(), &words).expect("they have a key");
            let reply =
                command.map_or_else(|refusal| refusal, |command| draft.run(&command, situation.random));
            if let Reply::Error(reason) | Reply::Unsupported(reason) = reply {
                return Err(Problem::bad_request(reason));
            }
        }
        if let Some(limit) = draft.budget.exceeded() {
            return Err(Problem::bad_request(limit.to_string()));
        }
        let change = draft.into_changes().remove(situation.key);
        Ok(change.and_then(|change| change.edits).expect("the commands have changed the stream").0)
    }
}

impl New {
    fn parse(kind: Kind, json: NewJson) -> Result<New, Problem> {
        let NewJson { name, value, fields, first, encoding } = json;
        let bytes = |text: String| match encoding.as_deref() {
            None => Ok(Bytes::from(text)),
            Some(BASE64) => STANDARD
                .decode(text)
                .map(Bytes::from)
                .map_err(|error| Problem::bad_request(format!("new has invalid base64: {error}"))),
            Some(other) => {
                Err(Problem::bad_request(format!("encoding is {other:?}: use base64 or leave it out")))
            }
        };
        match (kind, name, value, fields, first) {
            (Kind::Hash, Some(name), Some(value), None, false) => {
                Ok(New::Named { name: bytes(name)?, value: bytes(value)? })
            }
            (Kind::Set, Some(name), None, None, false) => {
                Ok(New::Named { name: bytes(name)?, value: Bytes::new() })
            }
            (Kind::Sorted, Some(name), Some(score), None, false) => {
                let invalid =
                    |_| Problem::bad_request("the score is not a number: use one such as 12, -0.5 or inf");
                let score = numbers::double(&bytes(score)?).map_err(invalid)?;
                Ok(New::Named { name: bytes(name)?, value: double_text(score).into() })
            }
            (Kind::List, None, Some(value), None, is_first) => {
                Ok(New::Item { value: bytes(value)?, is_first })
            }
            (Kind::Stream, None, None, Some(fields), false)
                if !fields.is_empty() && fields.len().is_multiple_of(2) =>
            {
                fields.into_iter().map(bytes).collect::<Result<_, _>>().map(New::Entry)
            }
            _ => Err(Problem::bad_request(match kind {
                Kind::Hash => "for a hash, new must have a name and a value",
                Kind::Set => "for a set, new must have only a name",
                Kind::Sorted => "for a zset, new must have a name, and the score as its value",
                Kind::List => "for a list, new must have a value, and may have first",
                Kind::Stream => {
                    "for a stream, new must have only fields: a list of alternating fields and values"
                }
            })),
        }
    }
}

fn precondition_failed(detail: &str) -> Problem {
    Problem::refused(StatusCode::PRECONDITION_FAILED, "precondition_failed", detail)
}

/// Returns the name for a new first or last item of a list.
fn name_at_end(list: &Elements, is_first: bool, random: u64) -> Bytes {
    let neighbour = list.at(if is_first { 0 } else { list.len().saturating_sub(1) }).map(|(name, _)| name);
    if is_first {
        items::before(neighbour.as_deref(), random)
    } else {
        items::after(neighbour.as_deref(), random)
    }
}

/// The value of the only key that a draft uses.
struct OneValue<'v>(Option<&'v Sibling>);

impl Source for OneValue<'_> {
    fn load(&mut self, _: &Key) -> Option<Option<Sibling>> {
        Some(self.0.cloned())
    }
}
