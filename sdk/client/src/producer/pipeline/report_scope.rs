//! Marks the threads on which the callbacks of sends run.

use std::cell::Cell;

thread_local! {
    static IN_DELIVERY_REPORT: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether this thread is handling delivery reports. Blocking it on a send would deadlock.
pub(crate) fn in_delivery_report() -> bool {
    IN_DELIVERY_REPORT.get()
}

/// Sets [`in_delivery_report`] until it is dropped.
pub(super) struct ReportScope {
    previous: bool,
}

impl ReportScope {
    pub(super) fn enter() -> Self {
        Self { previous: IN_DELIVERY_REPORT.replace(true) }
    }
}

impl Drop for ReportScope {
    fn drop(&mut self) {
        IN_DELIVERY_REPORT.set(self.previous);
    }
}
