//! Writes and reads the file of a restore point (`docs/format/backup.md#restore-points`). No manifest describes it, so it has a header that
//! repeats its name, and a trailer that shows that it is whole.

use super::Point;
use crate::open::{OpenBackup, Unusable};
use crate::read::{Row, RowReader};
use crate::write::{FileWriter, NewBackup, Tally};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_core::codec::{BadBytes, Writer, seal, unseal};
use gramme_core::{ClusterId, Key};

/// Adds a point to a complete backup.
pub(crate) struct PointWriter<'b>(FileWriter<'b>);

impl<'b> PointWriter<'b> {
    pub(crate) fn new(backup: &'b NewBackup, cluster: ClusterId, point: &Point) -> PointWriter<'b> {
        PointWriter(FileWriter::new(backup, &point.name(), header(cluster, point)))
    }

    pub(crate) fn add(&mut self, key: &Key, record: &[u8]) -> Result<(), Failure> {
        self.0.add(key, record)
    }

    /// Returns the number of its rows, and its compressed size.
    pub(crate) fn finish(mut self) -> Result<(u64, u64), Failure> {
        let records = self.0.tally.summary().records;
        self.0.write(&trailer(&self.0.tally))?;
        Ok((records, self.0.finish()?.1))
    }
}

/// The rows of a point. An empty record means that the key is gone.
pub(crate) struct PointRows<'b>(RowReader<'b>);

impl<'b> PointRows<'b> {
    pub(crate) fn open(backup: &'b OpenBackup, point: &Point) -> Result<PointRows<'b>, Unusable> {
        let mut reader = RowReader::open(backup, &point.file(&backup.manifest.name), CHUNK_BYTES)?;
        let found = reader.take_header(HEADER_BYTES)?;
        let sealed = found.strip_prefix(MAGIC).ok_or(BadBytes::Malformed);
        sealed
            .and_then(|sealed| unseal(sealed, VERSION))
            .map_err(|bad| reader.damaged(format_args!("its header: {bad}")))?;
        match backup.manifest.cluster.parse().is_ok_and(|cluster| found == header(cluster, point)) {
            true => Ok(PointRows(reader)),
            false => Err(reader.damaged("it is another restore point than its name says")),
        }
    }

    /// Reads a whole point, and returns the number of its rows.
    pub(crate) fn check(backup: &OpenBackup, point: &Point) -> Result<u64, Unusable> {
        let (mut rows, mut count) = (PointRows::open(backup, point)?, 0);
        while rows.next()?.is_some() {
            count += 1;
        }
        Ok(count)
    }

    /// Must not be called after it has returned `None`.
    pub(crate) fn next(&mut self) -> Result<Option<Row>, Unusable> {
        let reader = &mut self.0;
        if reader.peek()? != Some(TRAILER_MARK) {
            return reader.next(true)?.map(Some).ok_or_else(|| reader.damaged("it is cut short"));
        }
        let expected = trailer(&reader.tally);
        match reader.take(expected.len() + 1)? == expected {
            true => Ok(None),
            false => {
                Err(reader.damaged("its rows do not have the number and checksum that its trailer says"))
            }
        }
    }
}

fn header(cluster: ClusterId, Point { snapshot, previous }: &Point) -> Bytes {
    let mut w = Writer::with_capacity(HEADER_BYTES);
    w.raw(MAGIC);
    w.u8(VERSION);
    w.u128(cluster.0);
    [*previous, snapshot.id, snapshot.time_ms].into_iter().for_each(|number| w.u64(number));
    seal(&mut w, MAGIC.len());
    w.into_bytes()
}

fn trailer(tally: &Tally) -> Bytes {
    let mut w = Writer::new();
    w.u8(TRAILER_MARK);
    w.u64(tally.summary().records);
    w.u64(tally.checksum());
    w.into_bytes()
}

const MAGIC: &[u8] = b"GRAMMEPT";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 8 + 1 + 16 + 3 * 8 + 4;
/// A row begins with the length of its key, which is never this.
const TRAILER_MARK: u8 = 0;
const CHUNK_BYTES: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dir::tests::{in_dir, store};
    use crate::gzip::tests::encode;
    use crate::keys::Keys;
    use crate::manifest::{Manifest, Moment};
    use gramme_core::Record;
    use gramme_core::codec::encode_record;

    const NAME: &str = "20250101T000000Z";
    const POINT: Point = Point { snapshot: Moment { id: 2, time_ms: 3 }, previous: 1 };

    #[test]
    fn a_point_matches_its_golden_file_and_any_damage_to_it_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        store(&backup_dir, NAME, "c");
        let new = NewBackup::reopen(backup_dir.clone(), NAME, Keys::default());
        let mut file = PointWriter::new(&new, ClusterId(7), &POINT);
        file.add(&Key::new("carts", b"a").unwrap(), &encode_record(&Record::new())).unwrap();
        file.add(&Key::new("carts", b"b").unwrap(), b"").unwrap();
        assert_eq!(file.finish().unwrap().0, 2);

        let manifest = Manifest { cluster: ClusterId(7).to_string(), ..backup_dir.manifest(NAME).unwrap() };
        let backup = OpenBackup::open(backup_dir, manifest, None).unwrap();
        assert_eq!(PointRows::check(&backup, &POINT).unwrap(), 2);
        let intact = backup.read(&POINT.file(NAME)).unwrap();
        let hex = String::from_iter(intact.iter().map(|byte| format!("{byte:02x}")));
        assert_eq!(hex, include_str!("point-1.txt").trim());

        let flipped =
            (0..intact.len()).map(|at| [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat());
        let cut = (1..intact.len()).map(|len| intact[..len].to_vec());
        for damaged in flipped.chain(cut).chain([[&intact[..], b"x"].concat()]) {
            std::fs::write(dir.path().join(POINT.file(NAME)), encode(&damaged)).unwrap();
            assert!(matches!(PointRows::check(&backup, &POINT), Err(Unusable::Damaged(_))), "{damaged:?}");
        }
    }
}
