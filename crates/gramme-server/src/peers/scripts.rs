//! This node's script cache for EVALSHA. It is in memory only, as in Redis.
//!
//! SCRIPT LOAD and SCRIPT FLUSH go to all nodes. A node that was down gets the loaded scripts when it connects, and fetches any missing
//! script from the others. It also learns of a flush that it has missed. A script's *name* is the SHA-1 of its source, so nodes cannot
//! disagree about its text.

use bytes::Bytes;
use gramme_commands::script::{ScriptCache, Text};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(crate) struct Scripts(Mutex<Caches>);

/// Two separate caches, so that many EVALs cannot evict the scripts that clients have loaded.
#[derive(Default)]
struct Caches {
    loaded: ScriptCache,
    evaluated: ScriptCache,
    /// The time of the latest SCRIPT FLUSH, or 0.
    flushed_ms: u64,
}

impl Scripts {
    fn lock(&self) -> MutexGuard<'_, Caches> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up a script by its SHA-1, which must be in lower case.
    pub(crate) fn find(&self, name: &str) -> Option<Text> {
        let caches = self.lock();
        caches.loaded.find(name).or_else(|| caches.evaluated.find(name))
    }

    /// Caches a script from EVAL, or one fetched from another node.
    pub(crate) fn keep(&self, text: &Text) {
        self.lock().evaluated.insert(text);
    }

    pub(super) fn load(&self, text: &Text) {
        self.lock().loaded.insert(text);
    }

    pub(super) fn flushed_ms(&self) -> u64 {
        self.lock().flushed_ms
    }

    pub(super) fn flush(&self, at_ms: u64) {
        let mut caches = self.lock();
        *caches = Caches { flushed_ms: caches.flushed_ms.max(at_ms), ..Caches::default() };
    }

    /// Applies the latest flush that a peer knows, if this node has missed it. Returns whether the peer has not missed one itself.
    pub(super) fn catch_up(&self, flushed_ms: u64) -> bool {
        let mut caches = self.lock();
        if flushed_ms > caches.flushed_ms {
            *caches = Caches { flushed_ms, ..Caches::default() };
        }
        flushed_ms == caches.flushed_ms
    }

    /// Returns the sources of the cached scripts with these hashes. Stops adding sources once their total size reaches `REPLY_BYTES`.
    pub(super) fn sources_of(&self, names: &[Bytes]) -> Vec<Bytes> {
        let found =
            names.iter().filter_map(|name| self.find(str::from_utf8(name).ok()?)).map(|text| text.source);
        let mut bytes = 0;
        let fits = |source: &Bytes| {
            bytes += source.len();
            bytes - source.len() < REPLY_BYTES
        };
        found.take_while(fits).collect()
    }

    /// Returns a digest that is equal on nodes that have loaded the same scripts.
    pub(super) fn digest(&self) -> u64 {
        let start = |name: &str| u64::from_str_radix(name.get(..16)?, 16).ok();
        self.lock().loaded.all().filter_map(|(name, _)| start(name)).fold(0, |digest, start| digest ^ start)
    }

    pub(super) fn loaded_sources(&self) -> Vec<Bytes> {
        self.lock().loaded.all().map(|(_, source)| source.clone()).collect()
    }
}

/// The total source size at which a reply to another node is cut off.
const REPLY_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_evals_do_not_displace_a_loaded_script() {
        let (scripts, text) =
            (Scripts::default(), |number: u32| Text::new(format!("return {number}").into()));
        scripts.load(&text(0));
        (1..=10_001).for_each(|number| scripts.keep(&text(number)));
        assert_eq!([0, 1, 2].map(|number| scripts.find(&text(number).name).is_some()), [true, false, true]);
    }
}
