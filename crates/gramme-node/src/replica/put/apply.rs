//! Applies the operation of a put to the stored record: completes the new sibling, and decides what it replaces.
//! [`lww`] has the rules.

use crate::store::LimitCheck;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::collection::{self, Edit, EditError, EditOp, Edits, Retention};
use gramme_core::lww::{self, Operation};
use gramme_core::record::checksum;
use gramme_core::{Content, Context, Dot, NodeId, Record, Sibling, Stamp};
use gramme_wire::{Op, Put, Reason};

/// A write that has passed its checks, but is not stored yet.
pub(in crate::replica) struct PendingWrite<'w> {
    pub(in crate::replica) put: &'w Put,
    pub(in crate::replica) stored: &'w Record,
    pub(in crate::replica) standing: LimitCheck,
    pub(in crate::replica) settings: &'w BucketSettings,
    pub(in crate::replica) retention: Retention<'w>,
    /// A new stamp, even if the sibling keeps an older one.
    pub(in crate::replica) stamp: Stamp,
    /// See [`lww::Write::apply_as`].
    pub(in crate::replica) change_dot: Option<Dot>,
    pub(in crate::replica) now_ms: u64,
    /// The new sibling. It starts with the put's own content and time to live.
    pub(in crate::replica) sibling: Sibling,
    /// What the write replaces.
    pub(in crate::replica) saw: Context,
}

impl<'w> PendingWrite<'w> {
    /// Returns the completed sibling, and the context of what it replaces.
    pub(in crate::replica) fn apply(self) -> Result<(Sibling, Context), Reason> {
        if self.settings.mode != Mode::Lww {
            return self.check_without_merging().map(|()| (self.sibling, self.saw));
        }
        let operation = self.operation();
        let PendingWrite { stored, retention, now_ms, stamp, mut sibling, saw, .. } = self;
        // An import recognises its keys by their request ids, and Gramme's own cleanup must not take a key from it.
        if self.put.op.edits() == Some(&Edits::remove_expired())
            && let [only] = stored.siblings()
        {
            sibling.request = sibling.request.on_behalf_of(only.request);
        }
        let write = lww::Write { stored, retention, now_ms, stamp, sibling, saw };
        let (sibling, saw) =
            write.apply_as(operation, self.change_dot).map_err(|unchanged| match unchanged {
                EditError::WrongKind => Reason::WrongType,
                EditError::NoSum(no_sum) => Reason::NoSum(no_sum),
            })?;
        if let Some(edits) = self.put.op.edits().filter(|_| self.standing == LimitCheck::Requested) {
            check_size(edits, &sibling, self.settings)?;
        }
        Ok((sibling, saw))
    }

    fn operation(&self) -> Operation<'w> {
        let expiry = self.expiry_from(self.now_ms);
        match self.put.op {
            Op::Set(_) | Op::Delete { collection: None } | Op::Expire { .. } => Operation::Replace,
            Op::Delete { collection: Some(_) } => Operation::DeleteCollection,
            Op::SetTtl { stamp, .. } => Operation::SetTtl(self.expiry_from(stamp.ms())),
            Op::AddRegisters(_) => Operation::AddRegisters,
            Op::Add { by, named, sets_ttl, .. } => {
                Operation::Add { by, name: named.then_some(self.put.request), expiry, sets_ttl }
            }
            Op::Edit { ref edits, sets_ttl } => Operation::Edit { edits, expiry, sets_ttl },
        }
    }

    /// Checks a write in a `siblings` bucket, which stores its content as it is.
    fn check_without_merging(&self) -> Result<(), Reason> {
        match &self.put.op {
            Op::Add { .. } if collection::visible(self.stored, self.now_ms).is_some() => {
                Err(Reason::WrongType)
            }
            op if op.is_for_collection() => {
                Err(Reason::Invalid(gramme_commands::errors::NEEDS_LWW.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Returns when the value expires if its time to live starts at `from_ms`; 0 means never.
    fn expiry_from(&self, from_ms: u64) -> u64 {
        let ttl_ms = self.sibling.ttl_ms;
        self.put.expires_ms.unwrap_or(if ttl_ms == 0 { 0 } else { from_ms.saturating_add(ttl_ms) })
    }
}

/// Returns the sibling that replaces a record which has no concurrent writers, as in a strict bucket.
pub(crate) fn overwrite_alone(
    stored: &Record,
    put: &Put,
    (settings, standing): (&BucketSettings, LimitCheck),
    (dot, stamp, author): (Dot, Stamp, NodeId),
    now_ms: u64,
) -> Result<Sibling, Reason> {
    let write = PendingWrite {
        put,
        stored,
        standing,
        settings,
        retention: Retention::default(),
        stamp,
        change_dot: None,
        now_ms,
        sibling: new_sibling(put, settings, (dot, put.op.kept_stamp().unwrap_or(stamp), author)),
        saw: Context::from_record(stored, None),
    };
    Ok(write.apply()?.0)
}

/// Returns a sibling with the put's own content and time to live.
pub(in crate::replica) fn new_sibling(
    put: &Put,
    settings: &BucketSettings,
    (dot, stamp, author): (Dot, Stamp, NodeId),
) -> Sibling {
    let content = put.op.content();
    let until = |at: u64| at.saturating_sub(stamp.ms()).max(1);
    Sibling {
        dot,
        checksum: checksum(&content),
        content,
        stamp,
        request: put.request,
        author,
        ttl_ms: put.expires_ms.map(until).or(put.ttl_ms).unwrap_or(settings.ttl_ms),
        content_type: put.content_type.clone(),
        meta: put.meta.clone(),
    }
}

/// Refuses an element that is larger than a value may be, and a collection that has grown too large.
fn check_size(edits: &Edits, sibling: &Sibling, settings: &BucketSettings) -> Result<(), Reason> {
    // Merged siblings can exceed the size limit, and clients must then still be able to remove elements.
    let only_removes = edits.only_remove();
    let bytes_of = |edit: &Edit| match &edit.to {
        EditOp::Value(value) => edit.name.len().max(value.len()),
        EditOp::Sum(_) => edit.name.len(),
        EditOp::Remove | EditOp::Expire(_) => 0,
    };
    let largest = edits.list.iter().map(|edit| bytes_of(edit) as u64).max();
    if let Some(bytes) = largest.filter(|&bytes| bytes > settings.value_bytes_max) {
        return Err(Reason::ValueTooLarge { bytes, max: settings.value_bytes_max });
    }
    match &sibling.content {
        Content::Elements(elements) if !only_removes => elements
            .check_size()
            .map_err(|too_large| Reason::Invalid(format!("{too_large}: remove some elements"))),
        _ => Ok(()),
    }
}
