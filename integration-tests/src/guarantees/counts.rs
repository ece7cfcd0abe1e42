//! Checks for loss and duplicates.

use zms_core::verify::{Checker, Report};

use super::{Guarantee, Record};

/// Requires one count of a [`Checker`]'s report to be zero.
#[derive(Debug)]
pub(super) struct MustBeZero {
    name: &'static str,
    count: fn(&Report) -> u64,
    /// Only the loss check tracks acknowledgements, and so reports outstanding messages.
    tracks_acknowledgements: bool,
    checker: Checker,
}

impl MustBeZero {
    /// Every acknowledged message is handled.
    pub(super) fn lost() -> Self {
        Self { tracks_acknowledgements: true, ..Self::new("G1 no loss", |report| report.lost.count) }
    }

    /// No message is redelivered after it was done, or stored twice.
    pub(super) fn duplicates() -> Self {
        Self::new("G4 no duplicates", |report| report.redelivered.count + report.copied.count)
    }

    /// No message is redelivered after it was done.
    pub(super) fn redeliveries() -> Self {
        Self::new("G4 nothing delivered again", |report| report.redelivered.count)
    }

    /// No message is stored twice. This holds for an idempotent producer even where deliveries repeat.
    pub(super) fn copies() -> Self {
        Self::new("G4 nothing stored twice", |report| report.copied.count)
    }

    fn new(name: &'static str, count: fn(&Report) -> u64) -> Self {
        Self { name, count, tracks_acknowledgements: false, checker: Checker::default() }
    }
}

impl Guarantee for MustBeZero {
    fn name(&self) -> &'static str {
        self.name
    }

    fn acknowledged(&mut self, record: &Record) {
        if self.tracks_acknowledgements {
            self.checker.acknowledged(&record.stream, record.number);
        }
    }

    fn ended(&mut self, record: &Record, done: bool) {
        if done {
            self.checker.handled(&record.stream, record.number, &record.at);
        }
    }

    fn outstanding(&self) -> u64 {
        self.checker.outstanding()
    }

    fn verdict(&self) -> Result<(), String> {
        let report = self.checker.report();
        if (self.count)(&report) == 0 { Ok(()) } else { Err(report.to_string()) }
    }
}
