//! The commands for keys of any type: EXISTS, DEL, TYPE, RENAME, COPY and the like.

use crate::action::Action;
use crate::errors::{unknown_subcommand, wrong_arity};
use crate::numbers::integer;
use crate::{Access, Draft, ReadMode, word};
use bytes::Bytes;
use gramme_core::collection::Kind;
use gramme_core::record::Content;
use gramme_wire::resp::Reply;

/// `EXISTS key [key...]`. A key that is named twice counts twice, as in Redis.
pub(crate) fn exists(_: &[Bytes]) -> Result<Action, Reply> {
    let run =
        |draft: &mut Draft<'_>| Reply::Integer((0..draft.len()).map(|at| i64::from(draft.exists(at))).sum());
    Ok(Action::Run { read_mode: ReadMode::Presence, access: Access::Read, run: Box::new(run) })
}

/// `DEL key [key...]`: returns how many existed.
pub(crate) fn del(_: &[Bytes]) -> Result<Action, Reply> {
    let run =
        |draft: &mut Draft<'_>| Reply::Integer((0..draft.len()).map(|at| i64::from(draft.delete(at))).sum());
    Ok(Action::Run { read_mode: ReadMode::Presence, access: Access::Delete, run: Box::new(run) })
}

/// `TYPE key`.
pub(crate) fn kind(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::read_only(|draft| {
        Reply::Simple(if draft.exists(0) { type_name(draft.current(0).kind()) } else { "none" })
    }))
}

/// Returns what TYPE calls a collection of this kind, or a string.
pub fn type_name(kind: Option<Kind>) -> &'static str {
    kind.map_or("string", Kind::name)
}

/// `OBJECT ENCODING key`: returns the encoding that Redis would choose.
pub(crate) fn object(args: &[Bytes]) -> Result<Action, Reply> {
    match (&*word(&args[1]), args.len()) {
        ("encoding", 3) => Ok(Action::read_only(|draft| match draft.current(0).value() {
            None if draft.current(0).kind() == Some(Kind::Set) => Reply::Text("hashtable".into()),
            None if draft.current(0).kind() == Some(Kind::Stream) => Reply::Text("stream".into()),
            None if draft.exists(0) => Reply::Text("listpack".into()),
            None => Reply::Null,
            Some(value) if integer(value).is_ok() => Reply::Text("int".into()),
            Some(value) if value.len() <= EMBEDDED_BYTES_MAX => Reply::Text("embstr".into()),
            Some(_) => Reply::Text("raw".into()),
        })),
        // Elsewhere the door replies to it.
        ("freq", 3) => Err(Reply::err("OBJECT FREQ is not allowed inside a transaction")),
        (known @ ("encoding" | "freq"), _) => Err(wrong_arity(&format!("object|{known}"))),
        _ => Err(unknown_subcommand("OBJECT", &args[1])),
    }
}

/// `MEMORY USAGE key [SAMPLES count]`: returns how many bytes one node stores for the key.
pub(crate) fn memory(args: &[Bytes]) -> Result<Action, Reply> {
    let option = args.get(3).map(word);
    match (&*word(&args[1]), option.as_deref(), args.len()) {
        ("usage", None, 3) => {}
        ("usage", Some("samples"), 5) => _ = integer(&args[4])?,
        ("usage", _, 2) => return Err(wrong_arity("memory|usage")),
        ("usage", ..) => return Err(Reply::err("syntax error")),
        _ => return Err(unknown_subcommand("MEMORY", &args[1])),
    }
    let key = args[2].len();
    Ok(Action::read_only(move |draft| match draft.current(0).sibling() {
        None => Reply::Null,
        Some(sibling) => {
            let meta: usize = sibling.meta.iter().map(|(name, text)| name.len() + text.len()).sum();
            let value = match &sibling.content {
                Content::Value(value) => value.len(),
                Content::Elements(elements) => elements.bytes() as usize,
                Content::Tombstone => 0,
            };
            Reply::Integer((key + value + sibling.content_type.len() + meta + RECORD_BYTES) as i64)
        }
    }))
}

/// `RENAME key newkey`.
pub(crate) fn rename(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::change(|draft| {
        if !draft.exists(0) {
            return Reply::err("no such key");
        }
        rename_in(draft);
        Reply::Ok
    }))
}

/// `RENAMENX key newkey`.
pub(crate) fn renamenx(_: &[Bytes]) -> Result<Action, Reply> {
    Ok(Action::change(|draft| {
        if !draft.exists(0) {
            return Reply::err("no such key");
        }
        let is_free = !draft.exists(1);
        if is_free {
            rename_in(draft);
        }
        Reply::Integer(is_free.into())
    }))
}

fn rename_in(draft: &mut Draft<'_>) {
    if !draft.is_same(0, 1) {
        draft.copy(0, 1);
        draft.delete(0);
    }
}

/// `COPY source destination [REPLACE]`.
pub(crate) fn copy(args: &[Bytes]) -> Result<Action, Reply> {
    let mut replace = false;
    for option in &args[3..] {
        match &*word(option) {
            "replace" => replace = true,
            "db" => {
                return Err(Reply::Unsupported(
                    "the option DB of COPY is not supported: GET the value, SELECT the other database, and SET it there".into(),
                ));
            }
            _ => return Err(Reply::err("syntax error")),
        }
    }
    if args[1] == args[2] {
        return Err(Reply::err("source and destination objects are the same"));
    }
    Ok(Action::change(move |draft| {
        let copies = draft.exists(0) && (replace || !draft.exists(1));
        if copies {
            draft.copy(0, 1);
        }
        Reply::Integer(copies.into())
    }))
}

/// An estimate of a record's overhead beyond its key, value, content type and metadata.
const RECORD_BYTES: usize = 100;
/// The longest string for which Redis uses the `embstr` encoding.
const EMBEDDED_BYTES_MAX: usize = 44;
