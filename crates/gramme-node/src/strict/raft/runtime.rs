//! openraft's runtime, on [`Env`]. The library calls static functions, so they find the replica's [`Scope`] in a thread-local variable. It is
//! set only while code runs that uses the library, since a simulation has many shards on one thread.

use super::channels::{self, Channels};
use super::pace::Pace;
use crate::Timeouts;
use crate::env::{Env, Mono, Task};
use openraft::async_runtime::{self, AsyncRuntime};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::cell::RefCell;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;

/// The environment and the clock of one group.
pub(in crate::strict) struct Scope {
    pub(in crate::strict) env: Env,
    pub(in crate::strict) pace: Pace,
}

impl Scope {
    pub(in crate::strict) fn new(env: Env, timeouts: Timeouts) -> Rc<Scope> {
        Rc::new(Scope { env, pace: Pace::new(timeouts.factor()) })
    }

    fn now(&self) -> Mono {
        self.pace.time_at(self.env.now())
    }

    /// A slowed clock may speed up at any moment, so it sleeps in steps.
    async fn sleep_until(self: Rc<Self>, at: Mono) {
        while self.now() < at {
            let left = match (at.since(self.now()), self.pace.slowdown()) {
                (left, 1) => left,
                (left, slowdown) => left.saturating_mul(slowdown).min(SLOWED_SLEEP_MAX),
            };
            self.env.sleep_until(self.env.now() + left).await;
        }
    }
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<Scope>>> = const { RefCell::new(None) };
}

/// Lets `call` use the library.
pub(in crate::strict) fn enter<T>(scope: &Rc<Scope>, call: impl FnOnce() -> T) -> T {
    let outer = CURRENT.replace(Some(scope.clone()));
    let result = call();
    CURRENT.set(outer);
    result
}

pub(in crate::strict) fn current_scope() -> Rc<Scope> {
    CURRENT.with_borrow(Option::clone).expect("the library is used only within `enter`")
}

/// A future that may use the library, also while it is dropped.
pub(in crate::strict) struct Scoped<T> {
    scope: Rc<Scope>,
    future: Option<Pin<Box<dyn Future<Output = T>>>>,
}

impl<T> Scoped<T> {
    pub(in crate::strict) fn new(scope: &Rc<Scope>, future: impl Future<Output = T> + 'static) -> Scoped<T> {
        Scoped { scope: scope.clone(), future: Some(Box::pin(future)) }
    }
}

impl<T> Future for Scoped<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Scoped { scope, future } = &mut *self;
        enter(scope, || future.as_mut().expect("it is taken only by `drop`").as_mut().poll(cx))
    }
}

impl<T> Drop for Scoped<T> {
    fn drop(&mut self) {
        enter(&self.scope, || self.future = None);
    }
}

#[derive(Debug)]
pub(super) struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: 'static> = oneshot::Receiver<T>;
    type Sleep = Task;
    type Instant = Instant;
    type TimeoutError = &'static str;
    type Timeout<R, F: Future<Output = R>> = Timeout<F>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = Channels;
    type Watch = Channels;
    type Oneshot = Channels;
    type Mutex<T: 'static> = channels::Mutex<T>;

    fn spawn<F: Future + 'static>(task: F) -> oneshot::Receiver<F::Output> {
        let (scope, (sender, receiver)) = (current_scope(), oneshot::channel());
        scope.env.spawn("raft", Scoped::new(&scope, async move { _ = sender.send(task.await) }));
        receiver
    }

    fn sleep(duration: Duration) -> Task {
        let scope = current_scope();
        let at = scope.now() + duration;
        Box::pin(scope.sleep_until(at))
    }

    fn sleep_until(at: Instant) -> Task {
        Box::pin(current_scope().sleep_until(at.0 - BEFORE_START))
    }

    fn timeout<R, F: Future<Output = R>>(duration: Duration, work: F) -> Timeout<F> {
        Timeout { work: Box::pin(work), timer: Runtime::sleep(duration) }
    }

    fn timeout_at<R, F: Future<Output = R>>(at: Instant, work: F) -> Timeout<F> {
        Timeout { work: Box::pin(work), timer: Runtime::sleep_until(at) }
    }

    /// A panic ends the process, so no task outlives one.
    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(current_scope().env.random())
    }

    fn new(_threads: usize) -> Runtime {
        Runtime
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, _: F) -> T {
        unreachable!("only the library's own tests block")
    }
}

pub(super) struct Timeout<F> {
    work: Pin<Box<F>>,
    timer: Task,
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, &'static str>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.work.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Ok(done)),
            Poll::Pending => self.timer.as_mut().poll(cx).map(|()| Err("timed out")),
        }
    }
}

/// A [`Mono`] that is shifted by [`BEFORE_START`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Instant(Mono);

impl async_runtime::Instant for Instant {
    fn now() -> Instant {
        Instant(current_scope().now() + BEFORE_START)
    }

    fn checked_add(&self, duration: Duration) -> Option<Instant> {
        Some(Instant(Mono(self.0.0.checked_add(duration.as_nanos().try_into().ok()?)?)))
    }

    fn checked_sub(&self, duration: Duration) -> Option<Instant> {
        Some(Instant(Mono(self.0.0.checked_sub(duration.as_nanos().try_into().ok()?)?)))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, duration: Duration) -> Instant {
        Instant(self.0 + duration)
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;

    fn sub(self, duration: Duration) -> Instant {
        Instant(self.0 - duration)
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Instant) -> Duration {
        self.0.since(earlier.0)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

const SLOWED_SLEEP_MAX: Duration = Duration::from_millis(100);
/// The library subtracts timeouts from the present, so its clock must reach back to before the process started.
const BEFORE_START: Duration = Duration::from_secs(3600);
