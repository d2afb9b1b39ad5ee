//! Storage engines: one trait, [`Engine`], and the types that implement it.
//!
//! [`memory::MemoryEngine`] loses everything when the process ends. It is for caches and tests, and for measuring a
//! node without a disk. `DiskEngine` keeps rows on disk, in a `log` or in `fjall`, each behind the feature of that name. If
//! you write another engine, test it with `conformance` (feature `conformance`).

pub mod engine;
mod key;
pub mod memory;

#[cfg(any(test, feature = "conformance"))]
pub mod conformance;

#[cfg(feature = "log")]
mod committer;
#[cfg(feature = "fjall")]
pub mod convert;
#[cfg(feature = "log")]
pub mod directory;
#[cfg(feature = "log")]
mod disk_engine;
#[cfg(feature = "fjall")]
pub mod fjall;
#[cfg(feature = "log")]
pub mod log;
#[cfg(feature = "log")]
mod packed;
#[cfg(feature = "log")]
mod read_pool;

#[cfg(feature = "log")]
pub use committer::{commit_delay, delay_syncs};
#[cfg(feature = "log")]
pub use disk_engine::{DiskEngine, JournalCheck, READ_THREADS};
pub use engine::{
    AnyEngine, Batch, Change, Engine, EngineError, LOSS_ROW, NODE_ROWS, Outliner, Page, Pending, Scan, Stats,
    Values, get_each,
};
