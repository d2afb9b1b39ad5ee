//! The state of the scripted environment, and the executor of its tasks.

use super::*;

/// The node's scripted environment.
pub struct World {
    /// How slow the peers' clocks run, in parts per million.
    pub peers_slow_ppm: Cell<u64>,
    /// How far the peers' clocks are ahead because this node's were paused.
    pub peers_ahead_ms: Cell<u64>,
    /// By how much the node's wall clock is ahead.
    pub wall_ahead_ms: Cell<u64>,
    pub(super) now: Cell<u64>,
    pub(super) seed: Cell<u64>,
    pub(super) timers: RefCell<Vec<(u64, Waker)>>,
    tasks: RefCell<BTreeMap<u64, Task>>,
    spawned: Cell<u64>,
    ready: Arc<Mutex<Vec<u64>>>,
    pub(super) inbox: RefCell<VecDeque<Event>>,
    pub(super) reader: RefCell<Option<Waker>>,
    pub(super) sent: RefCell<Vec<Sent>>,
    /// What the node has sent to its other shards.
    pub(super) facts: RefCell<Vec<Fact>>,
    pub unreachable: RefCell<BTreeSet<NodeId>>,
    /// The peers whose connection has ended.
    pub(super) disconnected: RefCell<BTreeSet<NodeId>>,
    /// The peers through which the node has searched for another.
    pub relays_asked: RefCell<BTreeSet<NodeId>>,
    /// Peers that do not reply to pings. Ignoring their other requests is up to the test.
    pub frozen: RefCell<BTreeSet<NodeId>>,
    pub probes: RefCell<Vec<Probe>>,
    /// The ring states that the node has published.
    pub rings: RefCell<Vec<Arc<gramme_node::Ring>>>,
    pub(super) notifications: Cell<gramme_core::notifications::Notifications>,
    /// The channel and the text of each message for subscribers.
    pub messages: RefCell<Vec<(bytes::Bytes, bytes::Bytes)>>,
    pub disk: ScriptEngine,
    pub memory: Cell<Memory>,
    /// While this is `Some`, the work for other threads waits in it.
    pub pool: RefCell<Option<Vec<PooledWork>>>,
}

type PooledWork = Box<dyn FnOnce() + Send>;

struct TaskWaker {
    id: u64,
    ready: Arc<Mutex<Vec<u64>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        // Each poll has a new waker, so duplicates would multiply with every notification.
        let mut ready = self.ready.lock().unwrap();
        if !ready.contains(&self.id) {
            ready.push(self.id);
        }
    }
}

impl World {
    pub(super) fn new(memory: MemoryEngine, seed: u64) -> Rc<World> {
        Rc::new(World {
            notifications: Cell::default(),
            messages: RefCell::default(),
            disconnected: RefCell::default(),
            relays_asked: RefCell::default(),
            peers_slow_ppm: Cell::new(0),
            peers_ahead_ms: Cell::new(0),
            wall_ahead_ms: Cell::new(0),
            now: Cell::new(1_000_000_000),
            seed: Cell::new(seed),
            timers: RefCell::default(),
            tasks: RefCell::default(),
            spawned: Cell::new(0),
            ready: Arc::default(),
            inbox: RefCell::default(),
            reader: RefCell::default(),
            facts: RefCell::default(),
            sent: RefCell::default(),
            unreachable: RefCell::default(),
            frozen: RefCell::default(),
            probes: RefCell::default(),
            rings: RefCell::default(),
            disk: ScriptEngine::new(memory),
            memory: Cell::new(Memory::UNLIMITED),
            pool: RefCell::default(),
        })
    }

    /// The test's monotonic clock.
    pub fn now_ms(&self) -> u64 {
        self.now.get() / 1_000_000
    }

    /// The monotonic clock of the peers.
    pub fn peers_now(&self) -> u64 {
        let now = self.now.get();
        now - now / 1_000_000 * self.peers_slow_ppm.get() + self.peers_ahead_ms.get() * 1_000_000
    }

    /// Sets the clock, and wakes the timers that are due without running their tasks.
    pub fn set_now_ms(&self, ms: u64) {
        self.now.set(ms * 1_000_000);
        self.fire_timers();
    }

    /// Adds a task.
    pub fn spawn_task(&self, work: impl Future<Output = ()> + 'static) {
        self.spawn(Box::pin(work));
    }

    /// How often the node has reported this probe.
    pub fn probed(&self, probe: Probe) -> usize {
        self.probes.borrow().iter().filter(|&&seen| seen == probe).count()
    }

    /// How many tasks have not ended.
    pub fn tasks_alive(&self) -> usize {
        self.tasks.borrow().len()
    }

    /// Polls woken tasks until none are left.
    pub fn run(&self) {
        loop {
            let ready = std::mem::take(&mut *self.ready.lock().unwrap());
            if ready.is_empty() {
                return;
            }
            for id in ready {
                let Some(mut work) = self.tasks.borrow_mut().remove(&id) else { continue };
                let waker = Waker::from(Arc::new(TaskWaker { id, ready: self.ready.clone() }));
                if work.as_mut().poll(&mut Cx::from_waker(&waker)).is_pending() {
                    self.tasks.borrow_mut().insert(id, work);
                }
            }
        }
    }

    pub(super) fn spawn(&self, work: Task) {
        let id = self.spawned.get() + 1;
        self.spawned.set(id);
        self.tasks.borrow_mut().insert(id, work);
        self.ready.lock().unwrap().push(id);
    }

    pub(super) fn post(&self, event: Event) {
        self.inbox.borrow_mut().push_back(event);
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    pub(super) fn next_timer(&self) -> Option<u64> {
        self.timers.borrow().iter().map(|timer| timer.0).min()
    }

    pub(super) fn fire_timers(&self) {
        let now = self.now.get();
        let (due, later) = self.timers.take().into_iter().partition(|timer| timer.0 <= now);
        *self.timers.borrow_mut() = later;
        let due: Vec<(u64, Waker)> = due;
        due.into_iter().for_each(|timer| timer.1.wake());
    }
}
