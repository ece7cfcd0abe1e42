//! Lets admin requests wait out the brokers' quotas.
//!
//! A broker responds to a client that exceeds a quota, and then ignores its connection for the throttle time.
//! The quota on request time does so for about a second after each request, and the quota on new partitions
//! for minutes.

use std::{
    cell::Cell,
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::KafkaAdmin;
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        error::{failure, other},
        ffi::{self, Client, deadline, remaining},
        logging::ClientLog,
    },
};

/// The longest wait for the quota on new partitions.
const MAX_WAIT: Duration = Duration::from_secs(600);
/// The timeout of a read whose first attempt a throttle has used up.
const THROTTLED_TIMEOUT: Duration = Duration::from_secs(120);

thread_local! {
    static IS_READING: Cell<bool> = const { Cell::new(false) };
}

/// Marks a thread while it runs a read, which may consist of further reads.
struct OuterRead;

impl OuterRead {
    /// Returns `None` within another read.
    fn begin() -> Option<Self> {
        if IS_READING.replace(true) { None } else { Some(Self) }
    }
}

impl Drop for OuterRead {
    fn drop(&mut self) {
        IS_READING.set(false);
    }
}

/// The throttle times of one client.
pub(super) struct Throttle {
    log: ClientLog,
    total: Mutex<Duration>,
    ends_at: Mutex<Instant>,
}

impl Throttle {
    pub(super) fn new(cluster: &str, client: &str) -> Self {
        Self {
            log: ClientLog::new(cluster, client),
            total: Mutex::default(),
            ends_at: Mutex::new(Instant::now()),
        }
    }

    /// Records and returns the time that the client has reported in this thread's last poll.
    pub(super) fn update(&self) -> Duration {
        let time = ffi::take_throttle_time();
        if !time.is_zero() {
            self.log.throttled(time);
            *self.total.lock() += time;
            *self.ends_at.lock() = deadline(time);
        }
        time
    }

    pub(super) fn remaining(&self) -> Duration {
        remaining(*self.ends_at.lock())
    }
}

/// The client that creates topics and partitions. It has its own connection, so that its throttle delays no
/// other request. It sends one request at a time, because each response tells how long the next has to wait.
#[derive(Default)]
pub(super) struct CreationClient {
    admin: Option<Box<KafkaAdmin>>,
    /// The last timeout, which also ends the requests that were waiting for their turn.
    timeout: Option<(Instant, EngineError)>,
}

/// How a request that creates something treats a throttle.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiting {
    /// The timeout starts when the throttle ends.
    Before,
    /// The request also waits out the throttle that it causes, because the next one cannot wait.
    BeforeAndAfter,
    /// The request must not start after its timeout.
    WithinTimeout,
}

impl KafkaAdmin {
    /// Runs `read` with a timeout that allows for the cluster's [latency](super::latency). Repeats it once if
    /// throttles have taken half of that time, or if only this attempt has revealed the latency. The reads
    /// within `read` share its time.
    pub(super) fn read_despite_throttle<T>(
        &self,
        timeout: Duration,
        mut read: impl FnMut(Duration) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let Some(_outer) = OuterRead::begin() else { return read(timeout) };
        let mut attempt = |timeout| read(timeout).map_err(|error| self.name_cluster(&error, timeout));
        let allowance = self.latency.allowance();
        let first = timeout.saturating_add(allowance);
        let before = *self.throttle.total.lock();
        let result = attempt(first);
        if !result.as_ref().is_err_and(|error| error.kind == FailureKind::Unreachable) {
            return result;
        }
        self.poll_events();
        let throttled = self.throttle.total.lock().saturating_sub(before);
        if throttled > first / 2 {
            attempt(THROTTLED_TIMEOUT.max(first))
        } else if self.latency.allowance() > allowance * 2 {
            attempt(timeout.saturating_add(self.latency.allowance()))
        } else {
            result
        }
    }

    /// Sends a request that counts against the quota on new partitions, as a dry run does too.
    pub(super) fn request_creation(
        &self,
        timeout: Duration,
        waiting: Waiting,
        send: impl FnOnce(&Client, Duration) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let started = Instant::now();
        let is_limited = waiting == Waiting::WithinTimeout;
        let guard =
            if is_limited { self.creations.try_lock_for(timeout) } else { Some(self.creations.lock()) };
        let mut guard = guard.ok_or_else(|| {
            let reason =
                format!("an earlier request for partitions still waits for cluster {}", self.cluster.name);
            failure(FailureKind::Unreachable, reason)
        })?;
        let creations = &mut *guard;
        if let Some((_, error)) = creations.timeout.as_ref().filter(|(at, _)| *at > started) {
            return Err(error.clone());
        }
        let admin = match &mut creations.admin {
            Some(admin) => admin,
            none => none.insert(Box::new(Self::open(&self.cluster, &self.tokens).map_err(other)?)),
        };
        let left = || timeout.saturating_sub(started.elapsed());
        admin.wait_out_throttle(if is_limited { left() } else { MAX_WAIT })?;
        let result = admin.request_once(
            if is_limited { left() } else { timeout.saturating_add(self.latency.allowance()) },
            send,
        );
        match &result {
            Ok(()) if waiting == Waiting::BeforeAndAfter => admin.wait_out_throttle(MAX_WAIT)?,
            Err(error) if error.kind == FailureKind::Unreachable => {
                creations.timeout = Some((Instant::now(), error.clone()));
            }
            _ => {}
        }
        result
    }

    fn wait_out_throttle(&self, limit: Duration) -> Result<(), EngineError> {
        let time = self.throttle.remaining();
        if time > limit {
            return Err(self.throttle_error(time));
        }
        thread::sleep(time);
        Ok(())
    }

    fn throttle_error(&self, time: Duration) -> EngineError {
        let reason = format!("a quota of cluster {} delays requests by {time:.0?}", self.cluster.name);
        failure(FailureKind::Unreachable, reason)
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::*;
    use crate::{
        kafka::{tests::spec, tokens::TokenCache},
        testing::MockCluster,
    };

    const TIMEOUT: Duration = Duration::from_millis(10);

    #[test]
    fn a_read_within_another_gets_no_further_time() {
        let mock = MockCluster::start(1).unwrap();
        let admin = KafkaAdmin::open(&spec(&mock), &TokenCache::default()).unwrap();
        admin.latency.throttled(Duration::from_secs(1));
        let nested =
            admin.read_despite_throttle(TIMEOUT, |left| admin.read_despite_throttle(left, Ok)).unwrap();
        assert!(nested > TIMEOUT);
        assert_eq!(admin.read_despite_throttle(TIMEOUT, Ok).unwrap(), nested);
    }

    #[test]
    fn a_limited_creation_does_not_wait_behind_a_throttled_one() {
        let mock = MockCluster::start(1).unwrap();
        let admin = KafkaAdmin::open(&spec(&mock), &TokenCache::default()).unwrap();
        let _earlier = admin.creations.lock();
        let result = admin.request_creation(TIMEOUT, Waiting::WithinTimeout, |_, _| Ok(()));
        assert_eq!(result.unwrap_err().kind, FailureKind::Unreachable);
    }
}
