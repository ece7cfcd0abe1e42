//! Benchmarks the buffer pool: `cargo bench -p zms-core --bench pool`. Prints one line for each measurement.

#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "it measures threads and time"
)]

use std::{
    future::Future,
    hint::black_box,
    pin::Pin,
    sync::{
        Arc, Barrier,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::Instant,
};

use bytes::{Bytes, BytesMut};
use zms_core::{
    metadata::name::ClusterName,
    producer::pool::{Acquisition, BufferPool, Charge, Percent, Shares, TopicKey},
};

/// A waiter's timestamp is the number of grants before it was queued.
type Shared = BufferPool<BytesMut, u64>;

const THREADS: usize = 8;

/// Releases its charge when dropped, like the SDK's permit.
struct Permit(Arc<Shared>, Option<Charge>);

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(charge) = self.1.take() {
            self.0.release(charge);
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn pool(total: usize) -> (Arc<Shared>, Vec<TopicKey>) {
    let part = |percent| Percent::new(percent).unwrap();
    let shares = Shares { topic_cap: part(100), cluster_floor: part(12), cluster_ceiling: part(100) };
    let pool = Arc::new(BufferPool::new(total, 16 << 10, shares));
    let topics = (0..THREADS).map(|topic| {
        let key = pool.open_topic();
        pool.assign_cluster(key, &ClusterName::new(format!("c{}", topic % 2)).unwrap());
        key
    });
    let topics = topics.collect();
    (pool, topics)
}

fn take(pool: &Arc<Shared>, topic: TopicKey, bytes: usize) -> Permit {
    Permit(pool.clone(), pool.try_acquire(topic, bytes).ok())
}

/// Blocks the thread until the memory is granted.
fn wait(pool: &Arc<Shared>, topic: TopicKey, bytes: usize, since: impl FnOnce() -> u64) -> Permit {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let charge = match pool.acquire(topic, bytes, since).unwrap() {
        Acquisition::Taken(charge) => charge,
        Acquisition::Wait(mut waiting) => loop {
            match Pin::new(&mut waiting).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(charge) => break charge.unwrap(),
                Poll::Pending => thread::park(),
            }
        },
    };
    Permit(pool.clone(), Some(charge))
}

/// Returns the nanoseconds per round, as the median of many short series so that preemption does not count.
fn median_nanos(mut round: impl FnMut()) -> f64 {
    const SERIES: u32 = 200;
    let mut times: Vec<_> = (0..5_000)
        .map(|_| {
            let started = Instant::now();
            for _ in 0..SERIES {
                round();
            }
            started.elapsed().as_secs_f64() * 1e9 / f64::from(SERIES)
        })
        .collect();
    times.sort_unstable_by(f64::total_cmp);
    times[times.len() / 2]
}

/// Returns the sorted nanoseconds of every round on every thread, including the time to read the clock.
fn on_threads(round: impl Fn(usize) + Sync) -> Vec<u64> {
    let start = Barrier::new(THREADS);
    let mut all: Vec<u64> = thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|number| {
                let (start, round) = (&start, &round);
                scope.spawn(move || {
                    let mut times = Vec::with_capacity(200_000);
                    start.wait();
                    for _ in 0..200_000 {
                        let started = Instant::now();
                        round(number);
                        times.push(u64::try_from(started.elapsed().as_nanos()).unwrap());
                    }
                    times
                })
            })
            .collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    all.sort_unstable();
    all
}

fn contended() {
    let nothing = on_threads(|_| ());
    println!("8 threads: the clock alone: median {} ns", nothing[nothing.len() / 2]);
    let (shared, topics) = pool(1 << 30);
    let times = on_threads(|number| drop(black_box(take(&shared, topics[number], 356))));
    let at = |percent: usize| times[times.len() * percent / 100];
    println!(
        "8 threads: acquire + release: median {} ns, 90 % {} ns, 99 % {} ns (the clock included)",
        at(50),
        at(90),
        at(99)
    );
}

/// Eight threads compete for memory that fits one, and each asks again at once.
fn fifo() {
    let (shared, topics) = pool(1_000);
    let turn = AtomicU64::new(0);
    let waits: Vec<(u64, u64)> = thread::scope(|scope| {
        let (shared, topics, turn) = (&shared, &topics, &turn);
        let threads: Vec<_> = (0..THREADS)
            .map(|_| {
                scope.spawn(move || {
                    let (mut waits, mut before) = (Vec::new(), 0);
                    for _ in 0..5_000 {
                        let mut waited = None;
                        let permit = wait(shared, topics[0], 600, || {
                            waited = Some(Instant::now());
                            before = turn.load(Ordering::SeqCst);
                            before
                        });
                        let now = turn.fetch_add(1, Ordering::SeqCst);
                        if let Some(since) = waited {
                            waits.push((now - before, u64::try_from(since.elapsed().as_nanos()).unwrap()));
                        }
                        drop(permit);
                    }
                    waits
                })
            })
            .collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let mut times: Vec<_> = waits.iter().map(|wait| wait.1).collect();
    times.sort_unstable();
    let count = u64::try_from(waits.len()).unwrap();
    println!(
        "8 threads, room for one: turns waited: mean {}, most {}; time: mean {} ns, 99 % {} ns, longest {} ns",
        waits.iter().map(|wait| wait.0).sum::<u64>() / count,
        waits.iter().map(|wait| wait.0).max().unwrap(),
        times.iter().sum::<u64>() / count,
        times[times.len() * 99 / 100],
        times[times.len() - 1],
    );
}

/// Compares counting a payload in place with copying it into a block.
fn copying() {
    let (shared, topics) = pool(1 << 30);
    for size in [100, 1 << 10, 4 << 10, 64 << 10] {
        let payload = Bytes::from(vec![7; size]);
        let counted = median_nanos(|| drop(black_box(take(&shared, topics[0], size))));
        let block = size.max(16 << 10);
        let mut memory = BytesMut::with_capacity(block);
        let copied = median_nanos(|| {
            let permit = take(&shared, topics[0], size);
            if memory.capacity() < size {
                let _again = memory.try_reclaim(block);
            }
            memory.extend_from_slice(black_box(&payload));
            drop(black_box(memory.split().freeze()));
            drop(permit);
        });
        println!("{size} B: counted {counted:.0} ns, copied into a block {copied:.0} ns");
    }
}

fn main() {
    let (shared, topics) = pool(1 << 30);
    let single = median_nanos(|| drop(black_box(take(&shared, topics[0], 356))));
    println!("1 thread: acquire + release: {single:.1} ns");
    contended();
    fifo();
    copying();
}
