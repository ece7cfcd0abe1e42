//! A work-stealing run queue that decides which worker runs each task, and which worker to wake.
//!
//! A task with a home is pinned to one worker. Other tasks go to the global queue. An idle worker moves several of them
//! at once to its local queue, which keeps contention on the global lock low. Idle workers steal from local queues, so
//! a task never waits behind a busy worker while another is idle.
//!
//! No wake-up is lost, because filling a local queue, going to sleep and waking a worker all happen under the global
//! lock. A worker sleeps only after it has found the global queue and all local queues empty. A thread that leaves work
//! behind wakes one sleeper, which in turn wakes the next, until work or sleepers run out. The one exception is
//! [`RunQueue::put_back`], which pushes to the worker's own local queue without the global lock. It only returns a task
//! that the worker took, so that queue is never longer than it was under the lock.

mod fair_queue;
#[cfg(all(test, loom))]
mod loom;
mod placement;
#[cfg(all(test, not(loom)))]
mod tests;

#[cfg(not(loom))]
use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    num::NonZeroUsize,
    ops::RangeInclusive,
    sync::PoisonError,
    time::Instant,
};

#[cfg(loom)]
use ::loom::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use self::{fair_queue::FairQueue, placement::Placement};

/// The number of tasks that a worker takes from the global queue at once. Loom models have few tasks but must still
/// fill local queues.
const CHUNK: RangeInclusive<usize> = if cfg!(loom) { 2..=2 } else { 1..=16 };

/// A task that may be pinned to one worker.
pub trait Homed {
    /// Returns `Some(n)` if only the worker of home `n` may run the task, and `None` if any worker may. That
    /// is worker `n % workers`, unless the queue has placed the home elsewhere.
    fn home(&self) -> Option<usize>;

    /// Returns the source of a task without a home. The sources take turns, so that the tasks of one do not
    /// wait for the whole backlog of another.
    fn source(&self) -> usize {
        0
    }
}

/// A worker's next step.
#[derive(Debug)]
pub enum Next<T> {
    /// Run this task.
    Run(T),
    /// Sleep until woken or until this time, then call [`RunQueue::next`] again.
    Sleep(Option<Instant>),
    /// Exit, because the queue has shrunk or closed.
    End,
}

/// The task queues of a pool of workers, which are numbered from 0.
///
/// Each worker calls [`next`](Self::next) in a loop, and other threads add tasks with [`put`](Self::put) and
/// [`park`](Self::park). A method that takes a `wake` list appends the workers that the caller must wake afterwards. A
/// wake-up that arrives before the worker sleeps must end that sleep immediately.
#[derive(Debug)]
pub struct RunQueue<T> {
    state: Mutex<State<T>>,
    /// A copy of the number of workers that can be read without the lock.
    workers: AtomicUsize,
}

/// A worker's handle to the queue. No other worker has the same index while it exists.
#[derive(Debug)]
pub struct WorkerHandle<T> {
    index: usize,
    local: LocalQueue<T>,
    /// How many more tasks to take from the local queue before checking the global state.
    budget: usize,
}

impl<T> WorkerHandle<T> {
    /// Returns the worker's index.
    pub fn index(&self) -> usize {
        self.index
    }
}

type LocalQueue<T> = Arc<Mutex<VecDeque<T>>>;

#[derive(Debug)]
struct State<T> {
    global: FairQueue<T>,
    slots: Vec<WorkerSlot<T>>,
    workers: usize,
    placement: Placement,
    /// The sleeping workers, most recent last.
    idle: Vec<usize>,
    /// The worker that was woken for unpinned work and has not called `next` yet.
    waking: Option<usize>,
    /// Delayed tasks by due time. The sequence number breaks ties.
    parked: BTreeMap<(Instant, u64), T>,
    next_sequence: u64,
    /// The one sleeper that has a timeout, and when it expires.
    timer: Option<(usize, Instant)>,
    /// No task is handed out before this time.
    held_until: Option<Instant>,
    /// The worker that gets the first task after a hold. The others wait until it has called `next`.
    first_after_hold: Option<usize>,
    /// The worker at which the search for that one starts next time.
    rotation: usize,
    /// Set once there has been an unpinned task. Until then the local queues are empty.
    uses_local_queues: bool,
    /// How many tasks a worker takes from the global queue at once.
    chunk: RangeInclusive<usize>,
    closed: bool,
}

#[derive(Debug)]
struct WorkerSlot<T> {
    pinned: VecDeque<T>,
    local: LocalQueue<T>,
    asleep: bool,
    taken: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T: Homed> Default for RunQueue<T> {
    fn default() -> Self {
        Self {
            state: Mutex::new(State {
                global: FairQueue::default(),
                slots: Vec::new(),
                workers: 0,
                placement: Placement::default(),
                idle: Vec::new(),
                waking: None,
                parked: BTreeMap::new(),
                next_sequence: 0,
                timer: None,
                held_until: None,
                first_after_hold: None,
                rotation: 0,
                uses_local_queues: false,
                chunk: CHUNK,
                closed: false,
            }),
            workers: AtomicUsize::new(0),
        }
    }
}

impl<T: Homed> RunQueue<T> {
    /// Creates a queue whose workers take one task at a time, in FIFO order. No task waits behind a blocked worker,
    /// even if the other workers are never idle. Each task costs one acquisition of the global lock.
    pub fn unbatched() -> Self {
        let queue = Self::default();
        lock(&queue.state).chunk = 1..=1;
        queue
    }

    /// Sets the number of workers and returns the handles that need a new worker. Surplus workers exit at their next call
    /// to [`next`](Self::next). Does nothing if the queue is closed.
    pub fn resize(&self, workers: NonZeroUsize, wake: &mut Vec<usize>) -> Vec<WorkerHandle<T>> {
        let mut state = lock(&self.state);
        if state.closed {
            return Vec::new();
        }
        if state.workers != workers.get() {
            state.placement.resize(workers.get());
        }
        state.workers = workers.get();
        self.workers.store(workers.get(), Relaxed);
        while state.slots.len() < workers.get() {
            let local = Arc::new(Mutex::new(VecDeque::new()));
            state.slots.push(WorkerSlot { pinned: VecDeque::new(), local, asleep: false, taken: false });
        }
        let displaced: Vec<T> = state.slots.iter_mut().flat_map(|slot| slot.pinned.drain(..)).collect();
        for work in displaced {
            state.push(work, wake);
        }
        for surplus in workers.get()..state.slots.len() {
            state.wake_worker(surplus, wake);
        }
        let vacant = state.slots[..workers.get()].iter_mut().enumerate().filter(|(_, slot)| !slot.taken);
        let handle = |(index, slot): (usize, &mut WorkerSlot<T>)| {
            slot.taken = true;
            WorkerHandle { index, local: Arc::clone(&slot.local), budget: 0 }
        };
        let handles = vacant.map(handle).collect();
        state.wake_next(wake);
        handles
    }

    /// Returns the number of workers.
    pub fn workers(&self) -> usize {
        self.workers.load(Relaxed)
    }

    /// Sets the homes that are in use. A new one goes to a worker with the fewest, and keeps it until a
    /// resize.
    pub fn place(&self, homes: &BTreeSet<usize>) {
        let state = &mut *lock(&self.state);
        if !state.closed {
            state.placement.update(homes, state.workers.max(1));
        }
    }

    /// Returns the worker that runs the tasks of a home.
    pub fn worker_of(&self, home: usize) -> usize {
        let state = lock(&self.state);
        state.placement.worker_of(home, state.workers.max(1))
    }

    /// Returns how many workers have no home although others have several.
    pub fn avoidably_idle(&self) -> usize {
        let state = lock(&self.state);
        state.placement.avoidably_idle(state.workers)
    }

    /// Returns the workers that sleep because they have no task.
    pub fn idle_workers(&self) -> BTreeSet<usize> {
        let state = lock(&self.state);
        state.idle.iter().copied().filter(|_| state.held_until.is_none()).collect()
    }

    /// Releases a handle whose worker could not be started.
    #[expect(clippy::needless_pass_by_value, reason = "the handle must not be used again")]
    pub fn vacate(&self, handle: WorkerHandle<T>, wake: &mut Vec<usize>) {
        lock(&self.state).leave(&handle, wake);
    }

    /// Adds tasks, leaving `work` empty.
    pub fn put(&self, work: &mut Vec<T>, wake: &mut Vec<usize>) {
        let mut state = lock(&self.state);
        for work in work.drain(..) {
            state.push(work, wake);
        }
        state.wake_next(wake);
    }

    /// Requeues the task that this worker has just run, behind all others.
    pub fn put_back(&self, handle: &WorkerHandle<T>, work: T, wake: &mut Vec<usize>) {
        if work.home().is_none() {
            lock(&handle.local).push_back(work);
            return;
        }
        lock(&self.state).push(work, wake);
    }

    /// Adds a task that must not run before `due`.
    pub fn park(&self, due: Instant, work: T, wake: &mut Vec<usize>) {
        let mut state = lock(&self.state);
        if state.closed {
            return;
        }
        state.next_sequence += 1;
        let number = state.next_sequence;
        state.parked.insert((due, number), work);
        state.wake_next(wake);
    }

    /// Suspends all workers until `until`. The calling worker must put its task back first.
    pub fn hold(&self, handle: &mut WorkerHandle<T>, until: Instant, wake: &mut Vec<usize>) {
        handle.budget = 0;
        let mut state = lock(&self.state);
        state.held_until = Some(until);
        state.wake_next(wake);
    }

    /// Returns the worker's next step.
    pub fn next(
        &self,
        handle: &mut WorkerHandle<T>,
        clock: impl FnOnce() -> Instant,
        wake: &mut Vec<usize>,
    ) -> Next<T> {
        if handle.budget > 0 && handle.index < self.workers.load(Relaxed) {
            handle.budget -= 1;
            if let Some(work) = lock(&handle.local).pop_front() {
                return Next::Run(work);
            }
        }
        let mut state = lock(&self.state);
        state.arrive(handle.index, wake);
        if state.closed || handle.index >= state.workers {
            state.leave(handle, wake);
            return Next::End;
        }
        if state.next_deadline().is_some() {
            state.advance_clock(clock(), handle.index, wake);
        }
        let found = if state.is_held() { None } else { state.pick(handle) };
        let next = found.map_or_else(|| Next::Sleep(state.fall_asleep(handle.index)), Next::Run);
        state.wake_next(wake);
        next
    }

    /// Drops every task for which `keep` returns `false`.
    pub fn retain(&self, mut keep: impl FnMut(&T) -> bool) {
        let mut state = lock(&self.state);
        state.global.retain(&mut keep);
        for slot in &mut state.slots {
            slot.pinned.retain(&mut keep);
            lock(&slot.local).retain(&mut keep);
        }
        state.parked.retain(|_, work| keep(work));
    }

    /// Drops all tasks and tells all workers to exit.
    pub fn close(&self, wake: &mut Vec<usize>) {
        let mut state = lock(&self.state);
        state.closed = true;
        state.workers = 0;
        self.workers.store(0, Relaxed);
        state.global = FairQueue::default();
        state.parked.clear();
        for index in 0..state.slots.len() {
            state.slots[index].pinned.clear();
            lock(&state.slots[index].local).clear();
            state.wake_worker(index, wake);
        }
    }
}

impl<T: Homed> State<T> {
    /// Pushes a task to its worker's pinned queue or to the global queue.
    fn push(&mut self, work: T, wake: &mut Vec<usize>) {
        if self.closed {
            return;
        }
        match work.home() {
            None => {
                self.uses_local_queues = true;
                self.global.push(work);
            }
            Some(home) => {
                let owner = self.placement.worker_of(home, self.workers.max(1));
                self.slots[owner].pinned.push_back(work);
                self.wake_worker(owner, wake);
            }
        }
    }

    /// Wakes a worker if it is asleep.
    fn wake_worker(&mut self, worker: usize, wake: &mut Vec<usize>) {
        if self.slots[worker].asleep {
            self.mark_awake(worker);
            wake.push(worker);
        }
    }

    fn mark_awake(&mut self, worker: usize) {
        self.slots[worker].asleep = false;
        self.idle.retain(|idle| *idle != worker);
        self.timer = self.timer.filter(|(timer_owner, _)| *timer_owner != worker);
    }

    /// Records that a worker has called `next`.
    fn arrive(&mut self, worker: usize, wake: &mut Vec<usize>) {
        self.waking = self.waking.filter(|waking| *waking != worker);
        if self.slots[worker].asleep {
            self.mark_awake(worker);
        }
        if self.first_after_hold.take_if(|first| *first == worker).is_some() {
            self.wake_pinned(wake);
        }
    }

    fn is_held(&self) -> bool {
        self.held_until.is_some() || self.first_after_hold.is_some()
    }

    /// Returns the workers that have pinned tasks, in the order of the rotation.
    fn pinned_workers(&self) -> impl Iterator<Item = usize> {
        let all = (0..self.slots.len()).map(|step| (self.rotation + step) % self.slots.len());
        all.filter(|worker| !self.slots[*worker].pinned.is_empty())
    }

    /// Wakes the workers that went to sleep during a hold although they had pinned tasks.
    fn wake_pinned(&mut self, wake: &mut Vec<usize>) {
        for worker in self.pinned_workers().collect::<Vec<_>>() {
            self.wake_worker(worker, wake);
        }
    }

    /// A hold usually ends with a single permit of the rate limit. The worker with the timer would take that
    /// every time and starve the tasks that are pinned to the others, so the workers go first in rotation.
    fn end_hold(&mut self, caller: usize, wake: &mut Vec<usize>) {
        self.held_until = None;
        let is_waiting = |worker: &usize| *worker == caller || self.slots[*worker].asleep;
        let Some(first) = self.pinned_workers().find(is_waiting) else { return };
        self.rotation = first + 1;
        if first == caller {
            self.first_after_hold = None;
            self.wake_pinned(wake);
        } else {
            self.first_after_hold = Some(first);
            self.wake_worker(first, wake);
        }
    }

    fn leave(&mut self, handle: &WorkerHandle<T>, wake: &mut Vec<usize>) {
        self.slots[handle.index].taken = false;
        let remaining = std::mem::take(&mut *lock(&handle.local));
        if !self.closed {
            self.global.extend(remaining);
        }
        self.wake_next(wake);
    }

    /// Returns the time at which the hold ends or the next delayed task is due.
    fn next_deadline(&self) -> Option<Instant> {
        self.held_until.or_else(|| self.parked.first_key_value().map(|((due, _), _)| *due))
    }

    /// Ends an expired hold and queues the delayed tasks that are due.
    fn advance_clock(&mut self, now: Instant, caller: usize, wake: &mut Vec<usize>) {
        if self.held_until.is_some_and(|held_until| held_until <= now) {
            self.end_hold(caller, wake);
        }
        while self.parked.first_key_value().is_some_and(|((due, _), _)| *due <= now) {
            if let Some((_, work)) = self.parked.pop_first() {
                self.push(work, wake);
            }
        }
    }

    fn pick(&mut self, handle: &mut WorkerHandle<T>) -> Option<T> {
        if let Some(pinned) = self.slots[handle.index].pinned.pop_front() {
            return Some(pinned);
        }
        if !self.uses_local_queues {
            return None;
        }
        let mut local = lock(&handle.local);
        // Requeued tasks go to the back of the global queue, so that they cannot starve the others.
        self.global.extend(local.drain(..));
        let share = self.global.len() / (2 * self.workers.max(1));
        let chunk = share.clamp(*self.chunk.start(), *self.chunk.end());
        self.global.take(chunk, &mut local);
        if let Some(first) = local.pop_front() {
            handle.budget = local.len();
            return Some(first);
        }
        drop(local);
        self.steal(handle)
    }

    /// Steals half of another worker's local queue.
    fn steal(&mut self, handle: &mut WorkerHandle<T>) -> Option<T> {
        let count = self.slots.len();
        for other in (1..count).map(|step| (handle.index + step) % count) {
            let mut local = lock(&self.slots[other].local);
            let half = local.len().div_ceil(2);
            let mut stolen: VecDeque<T> = local.drain(..half).collect();
            drop(local);
            if let Some(first) = stolen.pop_front() {
                handle.budget = stolen.len();
                lock(&handle.local).append(&mut stolen);
                return Some(first);
            }
        }
        None
    }

    /// Marks a worker as asleep and returns its timeout, if it gets one.
    fn fall_asleep(&mut self, worker: usize) -> Option<Instant> {
        self.slots[worker].asleep = true;
        self.idle.push(worker);
        let next_deadline = self.next_deadline()?;
        if self.timer.is_none() {
            self.timer = Some((worker, next_deadline));
            return Some(next_deadline);
        }
        None
    }

    /// Wakes one sleeper if there is work, or if the earliest deadline has no timer.
    fn wake_next(&mut self, wake: &mut Vec<usize>) {
        if self.idle.is_empty() || self.waking.is_some() {
            return;
        }
        let timer_owner = self.timer.map(|(worker, _)| worker);
        let woken = if !self.is_held() && self.has_work() {
            let other = self.idle.iter().rev().find(|idle| Some(**idle) != timer_owner);
            other.or(self.idle.last()).copied()
        } else {
            match (self.next_deadline(), self.timer) {
                (Some(next_deadline), Some((worker, at))) if next_deadline < at => Some(worker),
                (Some(_), None) => self.idle.last().copied(),
                _ => None,
            }
        };
        if let Some(worker) = woken {
            self.waking = Some(worker);
            self.wake_worker(worker, wake);
        }
    }

    /// Returns `true` if an idle worker would find an unpinned task.
    fn has_work(&self) -> bool {
        let in_local_queue = || self.slots.iter().any(|slot| !lock(&slot.local).is_empty());
        self.global.len() > 0 || (self.uses_local_queues && in_local_queue())
    }
}
