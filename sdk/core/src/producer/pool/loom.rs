//! Checks waiting and cancelling under every interleaving of threads.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::{
    future::Future,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use ::loom::{
    sync::{Mutex, Notify},
    thread,
};

use super::*;

type TestPool = BufferPool<(), ()>;

struct NotifyWaker(Notify);

impl Wake for NotifyWaker {
    fn wake(self: Arc<Self>) {
        self.0.notify();
    }
}

fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let notify = Arc::new(NotifyWaker(Notify::new()));
    let waker = Waker::from(notify.clone());
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        notify.0.wait();
    }
}

/// Returns a pool whose only topic has acquired all of its memory.
fn full(total: usize) -> (Arc<TestPool>, TopicKey, Charge) {
    let part = |percent| Percent::new(percent).unwrap();
    let shares = Shares { topic_cap: part(100), cluster_floor: part(0), cluster_ceiling: part(100) };
    let pool = Arc::new(BufferPool::new(total, 1, shares));
    let topic = pool.open_topic();
    let all = pool.try_acquire(topic, total).unwrap();
    (pool, topic, all)
}

fn acquire(pool: &TestPool, topic: TopicKey, bytes: usize) -> Result<Charge, AcquireError> {
    match pool.acquire(topic, bytes, || ())? {
        Acquisition::Taken(charge) => Ok(charge),
        Acquisition::Wait(waiting) => block_on(waiting),
    }
}

fn release(pool: &TestPool, result: Result<Charge, AcquireError>) {
    if let Ok(charge) = result {
        pool.release(charge);
    }
}

fn assert_all_returned(pool: &TestPool, total: usize) {
    let (usage, oldest) = pool.usage();
    assert_eq!((usage.free, usage.waiting, oldest), (total, 0, None));
}

/// Runs `cancel` while the memory is being returned. The next waiter must get that memory in every case.
fn check_cancellation(cancel: fn(&TestPool, PendingAcquire<'_, (), ()>)) {
    ::loom::model(move || {
        let (pool, topic, all) = full(1);
        let first = {
            let pool = pool.clone();
            thread::spawn(move || {
                let waiting = match pool.acquire(topic, 1, || ()) {
                    Ok(Acquisition::Wait(waiting)) => waiting,
                    Ok(Acquisition::Taken(charge)) => return pool.release(charge),
                    Err(error) => panic!("{error:?}"),
                };
                cancel(&pool, waiting);
            })
        };
        let second = {
            let pool = pool.clone();
            thread::spawn(move || release(&pool, Ok(acquire(&pool, topic, 1).unwrap())))
        };
        pool.release(all);
        first.join().unwrap();
        second.join().unwrap();
        assert_all_returned(&pool, 1);
    });
}

#[test]
fn a_drop_that_races_with_the_grant_leaks_nothing() {
    check_cancellation(|pool, waiting| {
        let mut waiting = pin!(waiting);
        let notify = Waker::from(Arc::new(NotifyWaker(Notify::new())));
        if let Poll::Ready(result) = waiting.as_mut().poll(&mut Context::from_waker(&notify)) {
            release(pool, result);
        }
    });
}

#[test]
fn a_timeout_that_races_with_the_grant_leaks_nothing() {
    check_cancellation(|pool, waiting| {
        let result = waiting.cancel(|cause| {
            assert!(matches!(cause, Cause::Topic { .. } | Cause::Pool { .. }));
            AcquireError::Closed
        });
        release(pool, result);
    });
}

#[test]
fn a_wait_ends_when_close_races_with_the_grant() {
    ::loom::model(|| {
        let (pool, topic, all) = full(1);
        let waiter = {
            let pool = pool.clone();
            thread::spawn(move || {
                let result = acquire(&pool, topic, 1);
                assert!(!matches!(result, Err(AcquireError::TooLarge { .. })));
                release(&pool, result);
            })
        };
        let closer = {
            let pool = pool.clone();
            thread::spawn(move || pool.close())
        };
        pool.release(all);
        waiter.join().unwrap();
        closer.join().unwrap();
        assert_all_returned(&pool, 1);
    });
}

#[test]
fn a_wait_ends_when_the_pool_becomes_too_small_for_it() {
    ::loom::model(|| {
        let (pool, topic, all) = full(2);
        let waiter = {
            let pool = pool.clone();
            thread::spawn(move || {
                let result = acquire(&pool, topic, 2);
                assert_ne!(result, Err(AcquireError::Closed));
                release(&pool, result);
            })
        };
        let resizer = {
            let pool = pool.clone();
            thread::spawn(move || pool.resize(1))
        };
        pool.release(all);
        waiter.join().unwrap();
        resizer.join().unwrap();
        assert_all_returned(&pool, 1);
    });
}

/// A waiter that withdraws without checking for a grant must make the model fail.
#[test]
#[should_panic(expected = "bytes were lost")]
fn the_model_finds_an_unclaimed_grant() {
    ::loom::model(|| {
        let part = |percent| Percent::new(percent).unwrap();
        let shares = Shares { topic_cap: part(100), cluster_floor: part(0), cluster_ceiling: part(100) };
        let mut accounting = PoolAccounting::new(1, 1, shares);
        let topic = accounting.open_topic();
        let all = accounting.acquire(topic, 1).unwrap();
        let id = accounting.enqueue(topic, 1, ());
        let accounting = Arc::new(Mutex::new(accounting));
        let other = {
            let accounting = accounting.clone();
            thread::spawn(move || drop(accounting.lock().unwrap().withdraw(id)))
        };
        drop(accounting.lock().unwrap().release(all));
        other.join().unwrap();
        assert_eq!(accounting.lock().unwrap().free(), 1, "bytes were lost");
    });
}
