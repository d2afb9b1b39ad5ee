//! Aborts a compaction when the disk runs out of space, or the store is closed.

use super::{COMPACTION_DEFERRED, COMPACTION_THREAD, Compaction};
use ::fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use std::sync::Arc;
use std::{io, thread};

/// Watches the free space during compactions: the database passes each row to this filter before writing it.
pub(crate) struct Guard(pub(crate) Arc<Compaction>);

impl Factory for Guard {
    fn name(&self) -> &'static str {
        "room"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        // Watch only compactions on our own thread. If one of the database's compactions got an error from the filter, the database would
        // refuse all further work.
        let is_ours = thread::current().name() == Some(COMPACTION_THREAD);
        Box::new(SpaceFilter { compaction: is_ours.then(|| self.0.clone()), bytes: SPACE_CHECK_BYTES })
    }
}

struct SpaceFilter {
    compaction: Option<Arc<Compaction>>,
    /// Bytes written since the free space was last checked.
    bytes: usize,
}

impl CompactionFilter for SpaceFilter {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        let Some(compaction) = &self.compaction else { return Ok(Verdict::Keep) };
        self.bytes += row.key().len() + row.value()?.len();
        if self.bytes >= SPACE_CHECK_BYTES {
            self.bytes = 0;
            if let Some(kind) = compaction.stop_reason() {
                return Err(io::Error::new(kind, COMPACTION_DEFERRED).into());
            }
        }
        Ok(Verdict::Keep)
    }
}

/// How many bytes a compaction writes between checks of the free space.
const SPACE_CHECK_BYTES: usize = 4 << 20;
