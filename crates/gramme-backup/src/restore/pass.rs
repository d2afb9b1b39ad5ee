//! One pass of a restore over some keys: collects their rows into requests, and counts what the cluster has done with them.

use super::summary::Count;
use crate::upload::{Chunk, Upload};
use gramme_cli::failure::Failure;
use gramme_client::{Back, Client, Restoring, RowOrigin};
use gramme_core::Key;
use gramme_core::backup::write_row;
use gramme_core::codec::Writer;
use std::ops::RangeInclusive;

/// How the rows of a restore are sent.
pub(super) struct Sending<'s> {
    pub(super) client: &'s Client,
    pub(super) mode: Back,
    /// Whether a row without a value deletes its key.
    pub(super) is_exact: bool,
    /// Whether each record begins with the tag that its key must have.
    pub(super) has_tags: bool,
    pub(super) is_json: bool,
}

pub(super) struct Pass {
    upload: Upload,
    origin: Option<RowOrigin>,
    /// The size of a request.
    bytes_max: usize,
    /// The rows for the next request. They may span several partitions, because each request adds a line to the audit log.
    rows: Writer,
    /// Their positions in the backup.
    numbers: Vec<RangeInclusive<u64>>,
    pub(super) count: Count,
}

impl Sending<'_> {
    pub(super) fn writes(&self, origin: Option<RowOrigin>) -> Result<Pass, Failure> {
        let mut restoring = Restoring::begin(self.mode)?;
        if self.is_exact {
            restoring = restoring.exact();
        }
        if self.has_tags {
            restoring = restoring.if_unchanged();
        }
        if self.is_json && self.mode == Back::Over {
            restoring = restoring.with_names();
        }
        let (upload, count) =
            (Upload::begin(self.client, restoring, self.mode, self.is_json), Count::new(self.is_json));
        Ok(Pass { upload, origin, bytes_max: CHUNK_BYTES, rows: Writer::new(), numbers: Vec::new(), count })
    }

    pub(super) fn deletes(&self) -> Result<Pass, Failure> {
        Ok(Pass { bytes_max: DELETES_BYTES, ..self.writes(None)? })
    }
}

impl Pass {
    /// `number` is the row's position in its state. Returns whether that has filled a request.
    pub(super) async fn add(&mut self, number: u64, key: &Key, record: &[u8]) -> Result<bool, Failure> {
        self.count.read += 1;
        write_row(&mut self.rows, key, record);
        if self.origin.is_some() {
            let first =
                self.numbers.pop_if(|last| last.end() + 1 == number).map_or(number, |last| *last.start());
            self.numbers.push(first..=number);
        }
        let is_full = self.rows.len() >= self.bytes_max || self.numbers.len() >= CHUNK_RANGES_MAX;
        if is_full {
            self.send().await?;
        }
        Ok(is_full)
    }

    pub(super) async fn finish(mut self) -> Result<Count, Failure> {
        self.send().await?;
        self.upload.finish(|report| self.count.add(report)).await?;
        Ok(self.count)
    }

    async fn send(&mut self) -> Result<(), Failure> {
        let (rows, numbers) =
            (std::mem::take(&mut self.rows).into_bytes(), std::mem::take(&mut self.numbers));
        let origin = self.origin.clone().map(|origin| RowOrigin { rows: numbers, ..origin });
        self.upload.send(Chunk { rows, origin }, |report| self.count.add(report)).await
    }
}

const CHUNK_BYTES: usize = 512 << 10;
/// The ranges of row numbers go into the request's URL.
const CHUNK_RANGES_MAX: usize = 128;
/// Rows without values are small, but each is a write of its own.
const DELETES_BYTES: usize = 32 << 10;
