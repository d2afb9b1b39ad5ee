//! Changes a few bytes of a string. A transaction or a script that does so many times copies the string only once.

use super::Draft;
use bytes::{Bytes, BytesMut};
use gramme_core::record::Content;

impl Draft<'_> {
    /// Pads the value of a key with zeros to at least `len` bytes, and lets `patch` change it. Otherwise like [`Draft::edit`].
    pub(crate) fn patch<T>(&mut self, at: usize, len: usize, patch: impl FnOnce(&mut [u8]) -> T) -> T {
        // This copies the bytes unless nothing else refers to them.
        let mut value = BytesMut::from(self.take_value(at));
        value.resize(value.len().max(len), 0);
        let result = patch(&mut value);
        self.edit(at, value.freeze());
        result
    }

    /// Returns the value of a key. If an earlier command has written it, an empty string takes its place.
    fn take_value(&mut self, at: usize) -> Bytes {
        let Some(value) = self.current(at).value().cloned() else { return Bytes::new() };
        if let Some((mut change, key)) = self.take_change(at).zip(self.keys[at].clone()) {
            change.sibling.content = Content::Value(Bytes::new());
            self.changes.insert(key, change);
        }
        value
    }
}
