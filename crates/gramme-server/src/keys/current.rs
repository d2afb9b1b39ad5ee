//! Derives a key's current value from the result of a read.

use gramme_commands::Current;
use gramme_core::Sibling;
use gramme_node::request::Got;
use gramme_text::time;
use gramme_wire::Expect;

/// Returns the value that a key had when it was read.
pub(crate) fn current(got: &Got) -> Current<'_> {
    Current::from_record(&got.record, got.mode, got.now_ms)
}

/// Returns the condition that a key is unchanged since it was read. For a deleted key the condition is "absent" rather than the tombstone's
/// tag: homes reclaim tombstones at different times, so the coordinator may no longer have the tombstone.
pub(crate) fn unchanged(got: &Got) -> Expect {
    match got.record.values(got.now_ms).next() {
        None => Expect::Absent,
        Some(_) => Expect::Tag(got.etag()),
    }
}

/// Returns when a value was written. A counter that was created by an increment has no timestamp.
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
        let context = Context::from_record(&record, None);
        Got { record, mode: Mode::Lww, now_ms: 2000, context, acks: Default::default(), explain: Vec::new() }
    }

    /// For a few seconds after a DEL, one home may have the tombstone while the first home has reclaimed it. Commands that depend on the
    /// key must not fail with TRYAGAIN then: that error stops rq's workers.
    #[test]
    fn a_command_that_finds_a_key_deleted_does_not_rely_on_its_tombstone() {
        assert_eq!(unchanged(&read(Content::Tombstone)), Expect::Absent);
        assert!(matches!(unchanged(&read(Content::Value("v".into()))), Expect::Tag(_)));
    }
}
