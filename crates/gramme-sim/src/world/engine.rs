//! [`SimEngine`] implements the storage trait over a simulated [`Disk`](crate::world::disk::Disk), for the lifetime of one process. After
//! the process has stopped, it refuses every call and changes nothing.

use crate::world::executor::Owner;
use crate::world::timer::Sleep;
use crate::world::{World, open_bucket};
use bytes::Bytes;
use gramme_storage::{Batch, Engine, EngineError, Page, Scan, Stats, Values, get_each};
use std::future::Future;
use std::rc::Rc;
use tokio::sync::oneshot;

/// The storage engine of one host.
#[derive(Clone)]
pub struct SimEngine {
    world: Rc<World>,
    host: usize,
    boot: u32,
}

impl SimEngine {
    /// Returns the engine for a host that has just started.
    pub fn new(world: Rc<World>, host: usize, boot: u32) -> SimEngine {
        SimEngine { world, host, boot }
    }

    fn is_closed(&self) -> bool {
        !self.world.is_alive(Owner::Host { host: self.host, boot: self.boot })
    }

    fn append(&self, mut batch: Batch) -> Result<oneshot::Receiver<Result<(), EngineError>>, EngineError> {
        if self.is_closed() {
            return Err(EngineError::Closed);
        }
        open_bucket::complete_new_replica(&mut batch);
        self.world.record_truth(|truth, _| truth.record_batch(self.host, &batch));
        let (sender, receiver) = oneshot::channel();
        if let Some(delay) = self.world.with_disk(self.host, |disk| disk.append(batch, sender))? {
            self.world.sync_ends(delay, self.host, self.boot);
        }
        Ok(receiver)
    }

    async fn read<T>(
        &self,
        read: impl Fn(&mut crate::world::disk::Disk) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        if self.is_closed() {
            return Err(EngineError::Closed);
        }
        let queue = self.world.read_queues.borrow().get(self.host).cloned();
        if let Some(queue) = queue {
            let _turn = queue.turn.lock().await;
            Sleep::span(self.world.clone(), queue.read_ns).await;
        }
        let (wait, is_early) = self.world.with_disk(self.host, |disk| disk.read_wait());
        let Some(wait) = wait else { return self.world.with_disk(self.host, &read) };
        let early = is_early.then(|| self.world.with_disk(self.host, &read));
        Sleep::span(self.world.clone(), wait).await;
        while self.world.with_disk(self.host, |disk| disk.condition.stalled) {
            let (wait, _) = self.world.with_disk(self.host, |disk| disk.read_wait());
            Sleep::span(self.world.clone(), wait.unwrap_or_default()).await;
        }
        match early {
            Some(found) => found,
            None => self.world.with_disk(self.host, &read),
        }
    }
}

impl Engine for SimEngine {
    async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.read(|disk| disk.get(key)).await
    }

    async fn get_many(&self, keys: &[Bytes], bytes_max: usize) -> Result<Values, EngineError> {
        self.read(|disk| get_each(keys, bytes_max, |key| disk.get(key))).await
    }

    fn get_cached(&self, key: &[u8]) -> Option<Option<Bytes>> {
        (!self.is_closed() && self.world.with_disk(self.host, |disk| disk.knows_absent(key))).then_some(None)
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static {
        let receiver = self.append(batch);
        async move { receiver?.await.unwrap_or(Err(EngineError::Closed)) }
    }

    async fn scan(&self, scan: Scan) -> Result<Page, EngineError> {
        self.read(|disk| disk.scan(&scan)).await
    }

    /// Simulated values are short, so half of the rows have an outline whatever their size.
    async fn scan_outlines(&self, scan: Scan) -> Result<Page, EngineError> {
        let mut page = self.scan(scan).await?;
        for (key, value) in
            page.rows.iter_mut().filter(|(_, value)| value.last().is_some_and(|byte| byte % 2 == 0))
        {
            if let Some(outline) = gramme_node::outline(key, value) {
                *value = outline.into();
            }
        }
        Ok(page)
    }

    fn is_low_on_space(&self) -> bool {
        self.world.with_disk(self.host, |disk| disk.is_low_on_space())
    }

    fn memory_bytes(&self, rows: u64, key_bytes: u64, value_bytes: u64) -> u64 {
        self.world.hosts.borrow()[self.host].memory.row_bytes(rows, key_bytes + value_bytes)
    }

    fn stats(&self) -> Stats {
        let usable_bytes = self.world.hosts.borrow()[self.host].memory.usable_disk_bytes;
        Stats { usable_bytes, ..self.world.with_disk(self.host, |disk| disk.stats()) }
    }
}
