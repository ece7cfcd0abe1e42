//! How fast messages are handled, and how many at a time.

use std::{
    num::{NonZeroU32, NonZeroUsize},
    ops::RangeInclusive,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use zms_core::consumer::{
    gradient::{Gradient, Sample},
    rate::{Bucket, Rate},
};

/// Asked before each call of a handler, and told of its end. Costs nothing where there is neither a rate limit nor a
/// number of workers to find out.
pub(crate) struct HandlerLimiter {
    /// Times are counted from here.
    began: Instant,
    bucket: Option<Mutex<Bucket>>,
    adaptive: Option<Adaptive>,
    running: AtomicU32,
}

/// A number of workers that is found out.
struct Adaptive {
    gradient: Mutex<Gradient>,
    /// What it has come to. Changes under the lock above only.
    workers: AtomicUsize,
}

/// A call that runs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    began: Duration,
    in_flight: u32,
}

impl HandlerLimiter {
    pub(crate) fn new(rate: Option<Rate>, adaptive: Option<&RangeInclusive<NonZeroUsize>>) -> Self {
        let now = Duration::ZERO;
        let narrow = |workers: NonZeroUsize| NonZeroU32::try_from(workers).unwrap_or(NonZeroU32::MAX);
        Self {
            began: Instant::now(),
            bucket: rate.map(|rate| Mutex::new(Bucket::new(rate, now))),
            adaptive: adaptive.map(|workers| {
                let gradient = Gradient::new(narrow(*workers.start()), narrow(*workers.end()), now);
                Adaptive { workers: (gradient.limit() as usize).into(), gradient: Mutex::new(gradient) }
            }),
            running: AtomicU32::new(0),
        }
    }

    /// How many of `most` messages may be handled now.
    ///
    /// # Errors
    /// None; when it is worth asking again.
    pub(super) fn permits(&self, most: usize) -> Result<usize, Instant> {
        let Some(bucket) = &self.bucket else { return Ok(most) };
        let wanted = NonZeroU32::new(u32::try_from(most).unwrap_or(u32::MAX)).unwrap_or(NonZeroU32::MIN);
        match lock(bucket).take_up_to(self.began.elapsed(), wanted) {
            Ok(permits) => Ok(permits.get() as usize),
            Err(wait) => Err(Instant::now() + wait),
        }
    }

    /// Whether the number of workers is found out here.
    pub(crate) fn is_adaptive(&self) -> bool {
        self.adaptive.is_some()
    }

    /// How many workers there are to be, where that is found out here.
    pub(super) fn workers(&self) -> Option<NonZeroUsize> {
        NonZeroUsize::new(self.adaptive.as_ref()?.workers.load(Relaxed))
    }

    pub(super) fn begin(&self) -> Option<Call> {
        self.adaptive.as_ref()?;
        let in_flight = self.running.fetch_add(1, Relaxed) + 1;
        Some(Call { began: self.began.elapsed(), in_flight })
    }

    /// A call has ended. Whether the number of workers changes with it.
    pub(super) fn end(&self, call: Call) -> bool {
        self.running.fetch_sub(1, Relaxed);
        let Call { began, in_flight } = call;
        let sample = Sample { began, ended: self.began.elapsed(), in_flight };
        let Some(Adaptive { gradient, workers }) = &self.adaptive else { return false };
        let mut gradient = lock(gradient);
        let changed = gradient.sample(sample);
        changed.inspect(|limit| workers.store(*limit as usize, Relaxed)).is_some()
    }
}

// Plain locks: held for some arithmetic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
