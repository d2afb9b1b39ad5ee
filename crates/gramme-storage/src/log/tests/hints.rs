//! Tests how hint files are written.

use super::*;

/// A hint file of 4 MB used to take twice that, and pushed a small node over its memory limit.
#[test]
fn a_hint_file_is_written_extended_and_rebuilt_in_little_memory() {
    let directory = tempfile::tempdir().unwrap();
    let sizes = Sizes { min: 8 << 20, ..Sizes::default() };
    let (shared, mut writer) = open(disk::Directory(directory.path().into()), 0, sizes).unwrap();
    let mut add_and_hint = |keys: std::ops::Range<u32>| {
        for first in keys.clone().step_by(500) {
            let mut batch = Batch::new();
            (first..first + 500).for_each(|n| batch.set(format!("{n:01000}"), &b"value"[..]));
            assert!(writer.append(&[&batch]).is_ok());
            writer.sync().unwrap();
        }
        let taken = allocation_counter::measure(|| shared.write_hints(true));
        assert!(taken.bytes_max < 2 << 20, "{} bytes", taken.bytes_max);
        let hints = hint::read(&shared.segments.disk, &shared.segments.oldest().unwrap()).unwrap();
        assert!(
            hints
                .records()
                .map(|entry| entry.key.to_vec())
                .eq((0..keys.end).map(|n| format!("{n:01000}").into_bytes()))
        );
    };
    add_and_hint(0..4000);
    add_and_hint(4000..4500);

    let path = directory.path().join("00000001.hint");
    let mut damaged = std::fs::read(&path).unwrap();
    damaged[3 << 20] ^= 1;
    std::fs::write(&path, damaged).unwrap();
    add_and_hint(4500..5000);
}
