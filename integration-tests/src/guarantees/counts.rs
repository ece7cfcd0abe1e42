//! Checks for loss and duplicates.

use zms_core::verify::Report;

/// Requires one count of a group's [`Report`] to be zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct MustBeZero {
    pub(super) name: &'static str,
    count: fn(&Report) -> u64,
}

impl MustBeZero {
    pub(super) const LOST: Self = Self { name: "G1 no loss", count: |report| report.lost.count };
    pub(super) const DUPLICATES: Self =
        Self { name: "G4 no duplicates", count: |report| report.redelivered.count + report.copied.count };
    pub(super) const REDELIVERIES: Self =
        Self { name: "G4 nothing delivered again", count: |report| report.redelivered.count };
    /// This holds for an idempotent producer even where deliveries repeat.
    pub(super) const COPIES: Self =
        Self { name: "G4 nothing stored twice", count: |report| report.copied.count };

    pub(super) fn verdict(self, report: &Report) -> Result<(), String> {
        if (self.count)(report) == 0 { Ok(()) } else { Err(report.to_string()) }
    }
}
