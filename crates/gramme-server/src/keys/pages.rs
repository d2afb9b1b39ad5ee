//! Lists the keys of a bucket, partition by partition and page by page.

use super::time_slice::TimeSlice;
use crate::service::{Service, failure_of};
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::limits::{LIST_PAGE_KEYS_MAX, REQUEST_MS};
use gramme_core::{PartitionId, Record};
use gramme_node::request::{ListPage, Listed, Request, Response};
use gramme_wire::Failure;

/// Which keys to list, and whether to include their values.
#[derive(Clone, Copy)]
pub(crate) struct Listing<'b> {
    pub(crate) bucket: &'b str,
    /// Only keys that begin with this.
    pub(crate) prefix: &'b [u8],
    pub(crate) keys_max: usize,
    pub(crate) values: bool,
    /// How many homes must reply. `None` uses the bucket's setting.
    pub(crate) r: Option<Level>,
    pub(crate) timeout_ms: u64,
}

impl<'b> Listing<'b> {
    /// Lists all keys of a bucket, without their values.
    pub(crate) fn new(bucket: &'b str) -> Listing<'b> {
        let keys_max = LIST_PAGE_KEYS_MAX;
        Listing { bucket, prefix: b"", keys_max, values: false, r: None, timeout_ms: REQUEST_MS }
    }

    /// Reads the page of a partition that starts after the key `after`.
    pub(crate) async fn page(
        &self,
        service: &Service,
        partition: PartitionId,
        after: Option<Bytes>,
    ) -> Result<Listed, Box<Failure>> {
        self.page_by(Request::List, service, partition, after).await
    }

    /// Like [`Listing::page`], with another kind of request.
    pub(crate) async fn page_by(
        &self,
        request: impl FnOnce(ListPage) -> Request,
        service: &Service,
        partition: PartitionId,
        after: Option<Bytes>,
    ) -> Result<Listed, Box<Failure>> {
        let page = ListPage {
            partition,
            bucket: self.bucket.to_owned(),
            prefix: Bytes::copy_from_slice(self.prefix),
            after,
            keys_max: self.keys_max.min(LIST_PAGE_KEYS_MAX) as u32,
            values: self.values,
            r: self.r,
        };
        match service.call(self.timeout_ms, request(page)).await {
            Response::Listed(mut listed) => {
                listed.entries.iter_mut().for_each(|(_, record)| record.resolve(listed.now_ms));
                Ok(listed)
            }
            other => Err(failure_of(other)),
        }
    }

    /// Calls `take` for each key of a partition.
    pub(crate) async fn each(
        &self,
        service: &Service,
        partition: PartitionId,
        mut take: impl FnMut(Bytes, &Record),
    ) -> Result<(), Box<Failure>> {
        let (mut after, mut time_slice) = (None, TimeSlice::begin());
        loop {
            let listed = self.page(service, partition, after).await?;
            for (key, record) in listed.entries {
                take(key, &record);
                time_slice.step().await;
            }
            match listed.next_after {
                Some(next) => after = Some(next),
                None => return Ok(()),
            }
        }
    }
}
