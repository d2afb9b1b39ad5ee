//! Limits the memory for requests that are still arriving, such as half an upload or half a Redis command.
//!
//! Small requests need no reservation, so they never wait behind larger ones. For a larger request, the door reserves the whole announced
//! size before it continues reading, and waits if too little memory is free. Requests above the default maximum value size use a separate
//! half of the memory, so that a few slow ones cannot block all others. A client that stalls mid-request loses its reservation after a
//! timeout, which is shorter if others are waiting for memory.
//!
//! Once a larger request has arrived, it waits for a processing permit. If hundreds were written at once, no disk could store them within
//! the request deadline.

use gramme_core::limits::{ARRIVING_SMALL_BYTES, SILENT_CONTENDED_MS, SILENT_MS, VALUE_BYTES_DEFAULT_MAX};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The memory that all clients of a process share.
pub(crate) struct MemoryLimit {
    usual: Share,
    large: Share,
    /// Lets one request at a time grow beyond its reservation. Otherwise requests that hold memory and need more could deadlock.
    growth: Arc<Semaphore>,
    processing: Arc<Semaphore>,
    share_bytes: usize,
    processing_bytes: usize,
}

struct Share {
    free: Arc<Semaphore>,
    waiting: AtomicUsize,
}

impl Share {
    fn new(bytes: usize) -> Share {
        Share { free: Arc::new(Semaphore::new(bytes)), waiting: AtomicUsize::new(0) }
    }

    async fn take(&self, semaphore: &Arc<Semaphore>, count: usize) -> Option<OwnedSemaphorePermit> {
        self.waiting.fetch_add(1, Relaxed);
        let _waiting = Waiting(&self.waiting);
        take(semaphore, count).await
    }
}

impl MemoryLimit {
    /// Creates a limit of `arriving_bytes` for requests that are arriving, and `processing_bytes` for those being processed.
    pub(crate) fn new(arriving_bytes: usize, processing_bytes: usize) -> Arc<MemoryLimit> {
        let semaphore = |count| Arc::new(Semaphore::new(count));
        let (growth, processing) = (semaphore(1), semaphore(processing_bytes));
        let share_bytes = arriving_bytes / 2;
        let (usual, large) = (Share::new(share_bytes), Share::new(share_bytes));
        Arc::new(MemoryLimit { usual, large, growth, processing, share_bytes, processing_bytes })
    }

    /// Returns the permit for a new request, with nothing reserved yet.
    pub(crate) fn permit(self: &Arc<Self>) -> MemoryPermit {
        MemoryPermit {
            limit: self.clone(),
            is_large: false,
            bytes: ARRIVING_SMALL_BYTES,
            taken: Vec::new(),
            processing: None,
        }
    }
}

/// Waits for permits of a semaphore. These semaphores are never closed, so the result is never `None`.
async fn take(semaphore: &Arc<Semaphore>, count: usize) -> Option<OwnedSemaphorePermit> {
    semaphore.clone().acquire_many_owned(u32::try_from(count).unwrap_or(u32::MAX)).await.ok()
}

struct Waiting<'r>(&'r AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// One request's memory reservation, which is released on drop.
pub(crate) struct MemoryPermit {
    limit: Arc<MemoryLimit>,
    is_large: bool,
    /// The size up to which the request may grow without reserving more.
    bytes: usize,
    taken: Vec<OwnedSemaphorePermit>,
    processing: Option<OwnedSemaphorePermit>,
}

/// The error for a client that has stalled in the middle of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClientStalled;

impl MemoryPermit {
    /// Returns whether the reservation covers a request of `bytes` bytes.
    pub(crate) fn holds(&self, bytes: usize) -> bool {
        bytes <= self.bytes
    }

    /// Returns whether the request has reserved any shared memory.
    pub(crate) fn is_taken(&self) -> bool {
        !self.taken.is_empty()
    }

    /// Waits until the reservation covers `bytes` bytes in total, plus a small margin.
    pub(crate) async fn grow(&mut self, bytes: usize) {
        if self.holds(bytes) {
            return;
        }
        let more = bytes + ARRIVING_SMALL_BYTES - if self.is_taken() { self.bytes } else { 0 };
        if !self.is_taken() {
            self.is_large = bytes > VALUE_BYTES_DEFAULT_MAX + ARRIVING_SMALL_BYTES;
            let share = self.share();
            let taken = share.take(&share.free, more.min(self.limit.share_bytes)).await;
            self.taken.extend(taken);
            self.bytes = more;
            return;
        }
        let more = more.max(GROWTH_BYTES);
        let spare = self.share().free.clone().try_acquire_many_owned(u32::try_from(more).unwrap_or(u32::MAX));
        if let Ok(taken) = spare {
            self.taken.push(taken);
            self.bytes += more;
        } else {
            let taken = self.share().take(&self.limit.growth, 1).await;
            self.taken.extend(taken);
            // The request may now grow without further reservations, since a command's size is limited anyway.
            self.bytes = usize::MAX;
        }
    }

    fn share(&self) -> &Share {
        if self.is_large { &self.limit.large } else { &self.limit.usual }
    }

    /// Waits until the node may start processing a complete request of `bytes` bytes.
    pub(crate) async fn begin(&mut self, bytes: usize) {
        if self.is_taken() {
            self.processing = take(&self.limit.processing, bytes.min(self.limit.processing_bytes)).await;
        }
    }

    /// Releases the processing permit, so that another request may start.
    pub(crate) fn end(&mut self) {
        self.processing = None;
    }

    /// Waits for more of a request. Fails if the client sends nothing for too long.
    pub(crate) async fn await_input<T>(&self, read: impl Future<Output = T>) -> Result<T, ClientStalled> {
        let mut read = std::pin::pin!(read);
        let mut silent = Duration::ZERO;
        loop {
            if let Ok(read) = tokio::time::timeout(CONTENDED_STALL_TIMEOUT, read.as_mut()).await {
                return Ok(read);
            }
            silent += CONTENDED_STALL_TIMEOUT;
            let is_contended = self.is_taken() && self.share().waiting.load(Relaxed) > 0;
            if is_contended || silent >= STALL_TIMEOUT {
                return Err(ClientStalled);
            }
        }
    }
}

/// How long a client may stall in the middle of a request.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_millis(SILENT_MS);
const CONTENDED_STALL_TIMEOUT: Duration = Duration::from_millis(SILENT_CONTENDED_MS);
const GROWTH_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use gramme_core::limits::{ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX};
    use std::future::pending;

    const LARGE: usize = 16 << 20;

    /// Returns permits that together use up the memory for large requests.
    fn fill(limit: &Arc<MemoryLimit>) -> Vec<MemoryPermit> {
        let take = || {
            let mut permit = limit.permit();
            permit.grow(LARGE).now_or_never().map(|()| permit)
        };
        std::iter::from_fn(take).collect()
    }

    #[test]
    fn the_largest_record_of_a_backup_takes_all_room_for_large_requests() {
        let limit = MemoryLimit::new(ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX);
        let mut permit = limit.permit();
        assert!(permit.grow(gramme_core::limits::RESTORE_BYTES_MAX).now_or_never().is_some());
        assert!(fill(&limit).is_empty());
    }

    #[test]
    fn small_requests_go_on_while_large_ones_wait_for_room() {
        let limit = MemoryLimit::new(ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX);
        let mut permits = fill(&limit);
        assert!(permits.len() * LARGE <= ARRIVING_BYTES_MAX && permits.len() > 4);
        assert!(limit.permit().grow(ARRIVING_SMALL_BYTES).now_or_never().is_some());
        let mut late = limit.permit();
        let mut waits = Box::pin(late.grow(LARGE));
        assert!(waits.as_mut().now_or_never().is_none());
        permits.pop();
        assert!(waits.now_or_never().is_some());
    }

    #[test]
    fn slow_requests_of_unusual_size_leave_room_for_the_usual_ones() {
        let limit = MemoryLimit::new(ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX);
        let _permits = fill(&limit);
        let mut usual: Vec<MemoryPermit> = (0..100).map(|_| limit.permit()).collect();
        let all =
            usual.iter_mut().all(|permit| permit.grow(VALUE_BYTES_DEFAULT_MAX).now_or_never().is_some());
        assert!(all);
    }

    #[test]
    fn large_requests_are_worked_on_in_turn_and_small_ones_at_once() {
        let limit = MemoryLimit::new(ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX);
        let (mut permits, mut small) = (fill(&limit), limit.permit());
        let begun = permits
            .iter_mut()
            .map(|permit| permit.begin(LARGE).now_or_never())
            .take_while(Option::is_some)
            .count();
        assert_eq!(begun, LARGE_REQUESTS_BYTES_MAX / LARGE);
        assert!(small.begin(1).now_or_never().is_some());
        permits[0].end();
        assert!(permits[begun].begin(LARGE).now_or_never().is_some());
    }

    #[test]
    fn requests_that_hold_room_and_need_more_do_not_wait_for_each_other() {
        let limit = MemoryLimit::new(ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX);
        let mut permits = fill(&limit);
        let (first, others) = permits.split_first_mut().unwrap();
        assert!(first.grow(3 * LARGE).now_or_never().is_some(), "one may always go on");
        assert!(first.grow(4 * LARGE).now_or_never().is_some(), "to its end");
        let mut second = Box::pin(others[0].grow(3 * LARGE));
        assert!(second.as_mut().now_or_never().is_none());
        first.taken.clear();
        assert!(second.now_or_never().is_some(), "and then the next");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_client_has_half_a_minute_and_less_if_others_want_its_room() {
        let limit = MemoryLimit::new(ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX);
        let start = tokio::time::Instant::now();
        assert_eq!(limit.permit().await_input(pending::<()>()).await, Err(ClientStalled));
        assert_eq!(start.elapsed(), STALL_TIMEOUT);
        let permits = fill(&limit);
        let (mut late, start) = (limit.permit(), tokio::time::Instant::now());
        tokio::select! {
            () = late.grow(LARGE) => panic!("there is no room"),
            silent = permits[0].await_input(pending::<()>()) => assert_eq!(silent, Err(ClientStalled)),
        }
        assert_eq!(start.elapsed(), CONTENDED_STALL_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_that_goes_on_is_never_too_slow() {
        let permit = MemoryLimit::new(ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX).permit();
        for _ in 0..100 {
            let piece = tokio::time::sleep(STALL_TIMEOUT - CONTENDED_STALL_TIMEOUT);
            assert_eq!(permit.await_input(piece).await, Ok(()));
        }
    }
}
