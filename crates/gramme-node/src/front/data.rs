//! Dispatches the calls for ordinary buckets. With linked regions, a read or write may also wait for those.

use super::{Node, regions};
use crate::coordinate::{self, CopyFor};
use crate::env::Mono;
use crate::heal::regions::requests;
use crate::peers::Arrival;
use crate::request::{Call, Request, Response};
use crate::shard::Layer;
use crate::transact;
use crate::transact::door::conditions;
use gramme_core::Key;
use gramme_wire::Failure;

impl Node {
    pub(super) async fn dispatch(
        &self,
        call: Call,
        arrival: Arrival,
        deadline: Mono,
    ) -> Result<Response, Failure> {
        Ok(match call.request {
            Request::Replicate(key, dot) => {
                Box::pin(requests::replicate(self, key, dot, call.regions, deadline)).await?;
                Response::Replicated
            }
            Request::Get(get) => {
                let _counted = self.track_in_flight();
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&get.key));
                let read = async |get| match self.has_regions() {
                    true => Box::pin(requests::get(self, partition, get, deadline)).await,
                    false => coordinate::get(self, partition, get, deadline).await,
                };
                Response::Got(Box::new(coordinate::get_for_client(self, partition, get, read).await?))
            }
            Request::Put(put) => {
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&put.key));
                let key = self.has_regions().then(|| put.key.clone());
                let mut done = if conditions::needs_primary(self, &put) {
                    let put = async move |node: &Node| {
                        conditions::put(node, partition, *put, arrival, deadline).await
                    };
                    self.task("put", put).await?
                } else {
                    coordinate::put(self, partition, *put, arrival, deadline).await?
                };
                if let Some(key) = key.filter(|key| self.regions_needed(key, call.regions) > 0) {
                    done.regions =
                        Box::pin(requests::replicate(self, key, done.dot, call.regions, deadline)).await?;
                }
                Response::Done(Box::new(done))
            }
            Request::GetString(get) => {
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&get.key));
                Response::Reply(match self.has_regions() {
                    true => {
                        Box::pin(regions::get_string(self, partition, get, arrival.ticket, deadline)).await?
                    }
                    false => transact::get(self, partition, get, arrival.ticket, deadline).await?,
                })
            }
            Request::SetString(put) => {
                let partition = call.partition.unwrap_or_else(|| self.partition_of(&put.key));
                let key = (self.regions_needed(&put.key, None) > 0).then(|| put.key.clone());
                let receipt = transact::set(self, partition, *put, arrival, deadline).await?;
                if let Some(key) = key {
                    let dot = receipt.map(|receipt| receipt.last_dot()).unwrap_or_default();
                    Box::pin(requests::replicate(self, key, dot, None, deadline)).await?;
                }
                Response::Stored(receipt)
            }
            Request::Run(run) => Response::Ran(Box::new(self.submit(*run, call.client).await?)),
            Request::Confirm(receipt, wanted) => {
                Response::Confirmed(Box::pin(coordinate::confirm(self, receipt, wanted, deadline)).await)
            }
            Request::List(page) => {
                let listed =
                    self.task("list", async move |node| coordinate::list(node, page, deadline).await);
                Response::Listed(listed.await?)
            }
            Request::Feed(call) => Response::Fed(Box::new(Box::pin(crate::feed::read(self, *call)).await?)),
            Request::Copy(page) => {
                let copied = self.task("copy", async move |node| {
                    coordinate::copy(node, page, CopyFor::Backup, deadline).await
                });
                Response::Copied(copied.await?)
            }
            Request::Snapshot(call) => Box::pin(crate::snapshot::call(self, *call, deadline)).await?,
            Request::Flush(partition, bucket) => {
                let flush =
                    async move |node: &Node| coordinate::flush(node, partition, &bucket, arrival).await;
                Response::Flushed(self.task("flush", flush).await?)
            }
            Request::Create(puts) => {
                let create =
                    async move |node: &Node| Ok(coordinate::create(node, puts, arrival, deadline).await);
                Response::Created(self.task("create", create).await?)
            }
            Request::Watch(key, tag) => {
                let partition = self.partition_of(&key);
                Response::Watched(coordinate::watch(self, partition, &key, tag, deadline).await)
            }
            Request::Restore(restore) => {
                self.note_restore(&restore.key);
                let restored =
                    async move |node: &Node| coordinate::restore_saved(node, *restore, deadline).await;
                Response::Restored(self.task("restore", restored).await?)
            }
            Request::RestoreNew(records) => {
                records.iter().for_each(|pulled| self.note_restore(&pulled.key));
                let restore =
                    async move |node: &Node| Ok(coordinate::restore_new(node, records, deadline).await);
                Response::RestoredNew(self.task("restore", restore).await?)
            }
            Request::RestoreStrict(rows) => {
                let restore = async move |node: &Node| crate::strict::restore(node, *rows, deadline).await;
                Response::RestoredStrict(self.task("restore", restore).await?)
            }
            Request::MarkRestored(bucket, rows) => {
                let mark = async move |node: &Node| crate::strict::mark_restored(node, &bucket, &rows).await;
                self.task("restore", mark).await.map(|()| Response::Marked)?
            }
            Request::Locate(key) => Response::Located(coordinate::locate(self, key, deadline).await),
            Request::Sizes(partition) => Response::Sizes(self.partition_sizes(partition)),
            Request::RandomKey(partition, bucket) => Response::RandomKey(self.random_key(partition, &bucket)),
            Request::Bucket(name) => Response::Bucket(self.settings(&name)),
            Request::Admin(request) => Box::pin(self.administer(request, deadline)).await?,
        })
    }

    fn note_restore(&self, key: &Key) {
        self.holes.note_restore(self.partition_of(key), self.env.now());
    }
}
