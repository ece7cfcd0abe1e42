//! Limits the rate and the concurrency of handler calls.

use std::{
    num::{NonZeroU32, NonZeroUsize},
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_core::consumer::{
    gradient::{Gradient, Sample},
    rate::{Bucket, Rate},
};

use super::{call_slots::CallSlots, key_locks::KeyLocks};

/// Consulted before and after each handler call. Costs nothing without a rate limit or adaptive concurrency.
pub(crate) struct HandlerLimiter {
    /// The origin of the times passed to the bucket and the gradient.
    began: Instant,
    bucket: Option<Mutex<Bucket>>,
    adaptive: Option<Adaptive>,
    running: AtomicU32,
    /// Set for a subscription with several topics.
    pub(crate) slots: Option<Arc<CallSlots>>,
    /// Set, together with `slots`, for an ordered subscription that reads a retry topic.
    pub(crate) keys: Option<Arc<KeyLocks>>,
}

/// The state of adaptive concurrency.
struct Adaptive {
    gradient: Mutex<Gradient>,
    /// A copy of the gradient's limit, written only while `gradient` is locked.
    workers: AtomicUsize,
}

/// A handler call that is being measured.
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
            slots: None,
            keys: None,
        }
    }

    /// Returns how many of `max` messages may be handled now, or else the time of the next permit.
    #[inline]
    pub(super) fn permits(&self, max: usize) -> Result<usize, Instant> {
        let Some(bucket) = &self.bucket else { return Ok(max) };
        let wanted = NonZeroU32::new(u32::try_from(max).unwrap_or(u32::MAX)).unwrap_or(NonZeroU32::MIN);
        match bucket.lock().take_up_to(self.began.elapsed(), wanted) {
            Ok(permits) => Ok(permits.get() as usize),
            Err(wait) => Err(Instant::now() + wait),
        }
    }

    pub(crate) fn is_adaptive(&self) -> bool {
        self.adaptive.is_some()
    }

    /// Returns the target number of workers, if concurrency is adaptive.
    pub(super) fn workers(&self) -> Option<NonZeroUsize> {
        NonZeroUsize::new(self.adaptive.as_ref()?.workers.load(Relaxed))
    }

    pub(super) fn begin(&self) -> Option<Call> {
        self.adaptive.as_ref()?;
        let in_flight = self.running.fetch_add(1, Relaxed) + 1;
        Some(Call { began: self.began.elapsed(), in_flight })
    }

    /// Records the end of a call. Returns `true` if the target number of workers changed.
    pub(super) fn end(&self, call: Call) -> bool {
        self.running.fetch_sub(1, Relaxed);
        let Call { began, in_flight } = call;
        let sample = Sample { began, ended: self.began.elapsed(), in_flight };
        let Some(Adaptive { gradient, workers }) = &self.adaptive else { return false };
        let mut gradient = gradient.lock();
        let changed = gradient.sample(sample);
        if let Some(limit) = changed {
            workers.store(limit as usize, Relaxed);
            if let Some((slots, limit)) = self.slots.as_ref().zip(self.workers()) {
                slots.resize(limit);
            }
        }
        changed.is_some()
    }
}
