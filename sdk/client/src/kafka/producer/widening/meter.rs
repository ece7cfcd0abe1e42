//! Passes the requests of one client to its producer's [`Pacing`](super::pacing::Pacing).

use std::{
    cell::Cell,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{Shared, pacing::Pacing};
use crate::kafka::{
    ffi::{ApiKey, EarlyReport, ErrorCode, Interceptor, Response},
    producer::{KafkaProducer, linger_thread::LingerThread},
};

/// Twice the longest reconnect backoff, and shorter than a lockout, so that one reconnection is none.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(4);

thread_local! {
    /// The produce requests in flight on the connection of this thread.
    static IN_FLIGHT: Cell<usize> = const { Cell::new(0) };
}

pub(super) struct Meter {
    /// The client's position among those of the producer.
    pub(super) client: usize,
    pub(super) pacing: Arc<Mutex<Pacing>>,
    producer: OnceLock<Weak<Shared>>,
    linger: OnceLock<Arc<LingerThread>>,
    has_producer_id: AtomicBool,
    connected_at: Mutex<Option<Instant>>,
    answered_at: Mutex<Option<Instant>>,
}

impl Meter {
    pub(super) fn new(client: usize, pacing: Arc<Mutex<Pacing>>) -> Arc<Self> {
        Arc::new(Self {
            client,
            pacing,
            producer: OnceLock::new(),
            linger: OnceLock::new(),
            has_producer_id: AtomicBool::new(false),
            connected_at: Mutex::new(None),
            answered_at: Mutex::new(None),
        })
    }

    /// Names the client that has been opened with this meter, and its producer.
    pub(super) fn attach(&self, producer: Weak<Shared>, client: &KafkaProducer) {
        self.producer.get_or_init(|| producer);
        self.linger.get_or_init(|| Arc::clone(&client.linger_thread));
    }

    /// Returns whether the client has just begun a connection. A broker at its limit accepts a connection and
    /// closes it, which librdkafka does not report as an error.
    pub(super) fn is_reconnecting(&self) -> bool {
        self.connected_at.lock().is_some_and(|at| at.elapsed() < RECONNECT_INTERVAL)
    }

    /// Returns when a broker last answered on a connection that the client could use.
    pub(super) fn answered_at(&self) -> Option<Instant> {
        *self.answered_at.lock()
    }

    /// Returns whether a broker has responded to the client's request for a producer id.
    pub(super) fn has_producer_id(&self) -> bool {
        self.has_producer_id.load(Ordering::Relaxed)
    }
}

impl Interceptor for Meter {
    fn on_request(&self, api: ApiKey) {
        // This begins a new connection.
        if api == ApiKey::API_VERSIONS {
            IN_FLIGHT.set(0);
            *self.connected_at.lock() = Some(Instant::now());
        }
    }

    fn on_produce(&self, bytes: usize) {
        IN_FLIGHT.set(IN_FLIGHT.get() + 1);
        self.pacing.lock().handle_request(IN_FLIGHT.get(), bytes);
    }

    fn on_produce_end(&self, _error: ErrorCode) {
        IN_FLIGHT.set(IN_FLIGHT.get().saturating_sub(1));
    }

    fn on_response(&self, response: &Response<'_>) {
        if response.api == ApiKey::INIT_PRODUCER_ID {
            self.has_producer_id.store(true, Ordering::Relaxed);
        }
        if response.api != ApiKey::API_VERSIONS {
            *self.answered_at.lock() = Some(Instant::now());
        }
        self.pacing.lock().handle_response(response.round_trip, response.api == ApiKey::PRODUCE);
    }

    fn on_report(&self, report: &EarlyReport<'_>) {
        // A batch counts once, with the age of its first record.
        if report.position > 0 {
            return;
        }
        let mut pacing = self.pacing.lock();
        let before = pacing.width();
        if let Some(age) = report.message.age().filter(|_| report.message.error().is_none()) {
            let has_lingered = self.linger.get().is_none_or(|thread| thread.lingers());
            pacing.handle_batch(age, has_lingered);
        }
        pacing.handle_time(Instant::now());
        let has_changed = pacing.width() != before;
        // The manager takes its own lock before this one, so keeping it in `wake_manager` could deadlock.
        drop(pacing);
        if has_changed && let Some(producer) = self.producer.get().and_then(Weak::upgrade) {
            producer.wake_manager();
        }
    }

    fn on_throttle(&self) {
        self.pacing.lock().handle_throttle();
    }
}
