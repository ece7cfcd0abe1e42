//! Keeps `rd_kafka_flush` from returning while no record is in flight.
//!
//! librdkafka ignores `linger.ms` for the duration of a flush, and a flush ends when the application has
//! destroyed every delivery report. With one report kept, a single flush covers many sends. A flush for each
//! send would wake one more thread of ours, and the thread of every broker.

use parking_lot::Mutex;

use super::event::Event;

/// A producer's latest delivery report. Must be dropped before its client.
///
/// The records of a kept report point to payloads that may have been freed. Destroying it does not read them.
#[derive(Default)]
pub(super) struct KeptReport(Mutex<State>);

#[derive(Default)]
struct State {
    is_wanted: bool,
    report: Option<Event>,
}

// SAFETY: an event that was taken from its queue belongs to no thread, and this one is only destroyed.
unsafe impl Send for State {}

impl KeptReport {
    /// Takes a report that has been read, and destroys either it or the one before it.
    pub(super) fn offer(&self, report: Event) {
        let mut state = self.0.lock();
        state.report = state.is_wanted.then_some(report);
    }

    /// Keeps a report from the next one on.
    pub(super) fn begin(&self) {
        self.0.lock().is_wanted = true;
    }

    /// Destroys the report, and keeps no further one.
    pub(super) fn end(&self) {
        *self.0.lock() = State::default();
    }
}
