//! What a read says of a key's present value.

use crate::text::time;
use gramme_commands::Current;
use gramme_core::Sibling;
use gramme_node::request::Got;
use gramme_wire::Expect;

/// Returns the value that a key had when it was read.
pub(crate) fn current(got: &Got) -> Current<'_> {
    Current::from_record(&got.record, got.mode, got.now_ms)
}

/// Returns the condition that a key is still as it was read. That of a key without a value does not name its tombstone: homes remove
/// that at different times, so the coordinator may no longer have it.
pub(crate) fn unchanged(got: &Got) -> Expect {
    match got.record.values(got.now_ms).next() {
        None => Expect::Absent,
        Some(_) => Expect::Tag(got.record.tag()),
    }
}

/// Returns when a value was set. A number that began with an addition tells no time.
pub(crate) fn written_at(sibling: &Sibling) -> Option<String> {
    Some(sibling.stamp.ms()).filter(|&ms| ms > 0).map(time::iso)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_commands::new_sibling;
    use gramme_core::bucket::Mode;
    use gramme_core::{Content, Context, Dot, Incarnation, Record};

    fn read(content: Content) -> Got {
        let sibling = Sibling { dot: Dot::new(Incarnation(1), 1), ..new_sibling(content, 1000, 0) };
        let record = Record::new().put(&Context::blind(), sibling);
        let context = Context::of(&record, None);
        Got { record, mode: Mode::Lww, now_ms: 2000, context, acks: Default::default(), explain: Vec::new() }
    }

    /// For some seconds after a DEL, one home had the tombstone and the first home no longer did. Commands that relied on the key then
    /// failed with TRYAGAIN, and workers of rq ended.
    #[test]
    fn a_command_that_finds_a_key_deleted_does_not_rely_on_its_tombstone() {
        assert_eq!(unchanged(&read(Content::Tombstone)), Expect::Absent);
        assert!(matches!(unchanged(&read(Content::Value("v".into()))), Expect::Tag(_)));
    }
}
