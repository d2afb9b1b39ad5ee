//! The rules for a database whose bucket keeps siblings (`docs/rounds.md#databases-with-siblings`).

use super::Conditions;
use crate::errors::NEEDS_LWW;
use crate::{Change, Replaces};
use gramme_core::bucket::Mode;
use gramme_core::{Content, Key};
use gramme_wire::Reason;

impl Conditions {
    pub(super) fn has_siblings(&self) -> bool {
        self.settings.values().any(|settings| settings.mode == Mode::Siblings)
    }

    pub(super) fn keeps_siblings(&self, key: &Key) -> bool {
        self.settings_for(key).mode == Mode::Siblings
    }
}

/// Whether a change writes a value without having read the key.
pub(super) fn adds_sibling(change: &Change) -> bool {
    change.replaces == Replaces::Anything && change.sibling.content != Content::Tombstone
}

/// Refuses to write a collection, since nothing would merge its siblings.
pub(super) fn check(change: &Change) -> Result<(), Reason> {
    match change.edits.is_some() || matches!(change.sibling.content, Content::Elements(_)) {
        true => Err(Reason::Invalid(NEEDS_LWW.to_owned())),
        false => Ok(()),
    }
}

/// Turns a change into a plain write, which replaces only the values that its commands have read.
pub(super) fn make_plain(change: &mut Change) {
    (change.sum, change.is_no_op) = (None, false);
    change.replaces = match change.replaces {
        _ if adds_sibling(change) => Replaces::Nothing,
        Replaces::TtlOnly(stamp) => Replaces::TtlOnly(stamp),
        _ => Replaces::ReadValue,
    };
}
