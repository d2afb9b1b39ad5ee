//! The internal command that returns popped elements to their old positions. It is not in the command table, so neither clients nor
//! scripts can call it, and it runs at the node that submits it.

use crate::KeyCommand;
use crate::types::collections::{change, error_reply};
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::collection::{Edit, EditOp, Kind};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run, Taken};
use std::rc::Rc;

/// Returns the run that puts elements back, or `None` if no blocking pop can have taken them. Its reply counts those that were missing.
pub fn put_back_run(taken: &Taken) -> Option<Run> {
    let database = BUCKETS_OF_DATABASES.iter().position(|bucket| *bucket == taken.key.bucket())?;
    let (name, _) = COMMANDS.into_iter().find(|(_, kind)| *kind == taken.kind)?;
    let elements = taken.elements.iter().flat_map(|(name, value)| [name.clone(), value.clone()]);
    let words = [name.into(), Bytes::copy_from_slice(taken.key.key())].into_iter().chain(elements);
    Some(Run::pipeline(vec![Command::new(database as u8, words.collect())]))
}

/// Whether [`put_back_run`] has built this run.
pub fn is_put_back(run: &Run) -> bool {
    matches!(&run.commands[..], [only] if kind_of(only).is_some())
}

fn kind_of(command: &Command) -> Option<Kind> {
    COMMANDS.into_iter().find(|(name, _)| command.words[0] == name).map(|(_, kind)| kind)
}

pub(super) fn parse(command: &Command) -> Option<KeyCommand> {
    let (kind, words) = (kind_of(command)?, command.words.clone());
    let key = Key::new(command.bucket(), words.get(1)?).ok()?;
    let action = change(move |draft| {
        let current = draft.members(0, kind).map_err(error_reply)?;
        let elements = words[2..].as_chunks::<2>().0;
        let missing = elements.iter().filter(|[name, _]| !current.contains(name)).count();
        // An element that is still there is rewritten. The pop may be stored at a node that is down, and then removes only the old version.
        let edits = elements.iter().map(|[name, value]| Edit {
            name: name.clone(),
            to: EditOp::Value(current.get(name).unwrap_or_else(|| value.clone())),
        });
        draft.edit_members(0, kind, edits.collect()).map_err(error_reply)?;
        Ok(Reply::Integer(missing as i64))
    });
    Some(KeyCommand::new(Rc::from([Some(key)]), action))
}

const COMMANDS: [(&str, Kind); 2] = [("put back items", Kind::List), ("put back members", Kind::Sorted)];
