//! The executor runs commands in rounds.
//!
//! ```text
//! queue       gathers runs for the next round
//! coalesce    lets runs on different keys share a round
//! contention  notices when the rounds of several doors conflict
//! round       locks keys, runs commands, commits their changes
//! execute     runs commands once (`thread`: on a thread of their own)
//! committer   waits for the changes, and resends them if a primary is lost (`avoided`: which ones)
//! ```

pub(super) mod avoided;
pub(super) mod coalesce;
pub(super) mod committer;
pub(super) mod contention;
pub(super) mod execute;
pub(super) mod queue;
pub(super) mod round;
pub(super) mod state;
pub(crate) mod thread;
