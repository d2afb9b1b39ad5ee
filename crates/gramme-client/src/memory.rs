//! Remembers what each caller of a typed bucket has read or written, which is all that its put may replace
//! (`docs/clients.md#put-and-replace`). Forgetting a context costs a sibling, and never a value.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::ThreadId;

/// Whose reads and writes a put may replace.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Caller {
    Task(tokio::task::Id),
    Thread(ThreadId),
    /// A session, wherever it is used; or all callers that have only put a key.
    Anyone,
}

impl Caller {
    pub(crate) fn current() -> Caller {
        tokio::task::try_id().map_or_else(|| Caller::Thread(std::thread::current().id()), Caller::Task)
    }
}

/// A caller, and the `bucket/key` part of a key's path.
pub(crate) type Slot = (Caller, String);

/// What a put may replace. It takes a context out and leaves its own, so concurrent puts do not lose track of each other's values.
#[derive(Clone, Default)]
pub(crate) struct Known(Arc<Mutex<Contexts>>);

#[derive(Default)]
struct Contexts {
    all: Vec<String>,
    /// Whether the caller has read a value, and not written since.
    is_read: bool,
}

impl Known {
    fn new(context: Option<&str>, is_read: bool) -> Known {
        Known(Arc::new(Mutex::new(Contexts { all: Vec::from_iter(context.map(str::to_string)), is_read })))
    }

    pub(crate) fn peek(&self) -> Option<String> {
        lock(&self.0).all.last().cloned()
    }

    pub(crate) fn take(&self) -> Option<String> {
        lock(&self.0).all.pop()
    }

    /// Stores the context of a put, or gives back the one that it took.
    pub(crate) fn leave(&self, context: Option<&str>, is_written: bool) {
        let mut contexts = lock(&self.0);
        contexts.is_read &= !is_written;
        contexts.all.extend(context.map(str::to_string));
        if contexts.all.len() > CONTEXTS_MAX {
            contexts.all.remove(0);
        }
    }
}

/// Keeps the entries that were last used.
#[derive(Default)]
struct Recent {
    new: HashMap<Slot, Known>,
    old: HashMap<Slot, Known>,
}

impl Recent {
    fn get(&mut self, slot: &Slot) -> Option<Known> {
        let known = self.new.get(slot).cloned();
        known.or_else(|| self.old.remove(slot).map(|known| self.set(slot.clone(), known)))
    }

    fn set(&mut self, slot: Slot, known: Known) -> Known {
        if self.new.len() >= KEYS_KEPT {
            self.old = std::mem::take(&mut self.new);
        }
        self.new.insert(slot, known.clone());
        known
    }
}

/// The contexts of a client or a session. Callers that have not touched a key share the contexts of their puts.
#[derive(Default)]
pub(crate) struct Memory {
    own: Mutex<Recent>,
    shared: Mutex<Recent>,
}

impl Memory {
    pub(crate) fn find(&self, slot: &Slot) -> Option<Known> {
        let own = lock(&self.own).get(slot);
        own.or_else(|| lock(&self.shared).get(&(Caller::Anyone, slot.1.clone())))
    }

    pub(crate) fn shared(&self, name: String) -> Known {
        let (mut shared, slot) = (lock(&self.shared), (Caller::Anyone, name));
        shared.get(&slot).unwrap_or_else(|| shared.set(slot, Known::default()))
    }

    pub(crate) fn note(&self, slot: Slot, context: Option<&str>, is_read: bool) {
        lock(&self.own).set(slot, Known::new(context, is_read));
    }

    /// Whether the caller may still put a value that stems from a read.
    pub(crate) fn is_read(&self, slot: &Slot) -> bool {
        self.find(slot).is_some_and(|known| lock(&known.0).is_read)
    }
}

/// Where the context of a write goes once it has succeeded, which may be after [`crate::Error::again`].
#[derive(Clone, Default)]
pub(crate) enum Remember {
    #[default]
    Nothing,
    Put(Known),
    Write(Arc<Memory>, Slot),
    /// Like `Write`, but it leaves an earlier read in place, so that a put which stems from that read does not undo the update.
    Update(Arc<Memory>, Slot),
}

impl Remember {
    pub(crate) fn context(&self, context: Option<&str>) {
        match self {
            Remember::Nothing => {}
            Remember::Put(known) => known.leave(context, true),
            Remember::Update(memory, slot) if memory.is_read(slot) => {}
            Remember::Write(memory, slot) | Remember::Update(memory, slot) => {
                memory.note(slot.clone(), context, false)
            }
        }
    }
}

impl fmt::Debug for Remember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Remember")
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
}

/// How many keys are remembered at least, and half as many as at most.
const KEYS_KEPT: usize = 10_000;
/// How many contexts of one key are kept, which concurrent puts leave.
const CONTEXTS_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_reads_are_forgotten_and_do_not_evict_the_contexts_of_blind_puts() {
        let (memory, slot) = (Memory::default(), |at: usize| (Caller::current(), format!("b/{at}")));
        memory.shared("b/blind".into()).leave(Some("written"), true);
        (0..=2 * KEYS_KEPT).for_each(|at| memory.note(slot(at), Some("read"), true));
        let context = |slot| memory.find(&slot).and_then(|known| known.peek());
        assert_eq!((context(slot(0)), context(slot(KEYS_KEPT))), (None, Some("read".into())));
        assert_eq!(context((Caller::current(), "b/blind".into())), Some("written".into()));
    }
}
