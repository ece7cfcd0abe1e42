//! The timer for blocks that are still being filled.
//!
//! Staging is enabled only if records linger anyway, and only while delivery reports keep the client's thread busy. That thread
//! sends the staged blocks every millisecond, so a sending thread never has to wake it.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::block::StagedBlock;

/// The lowest `linger.ms` at which records may be staged, which delays them by about a millisecond.
pub(crate) const MIN_LINGER: Duration = Duration::from_millis(2);
/// The number of reports at once that enables staging.
pub(crate) const MIN_REPORTS: usize = 64;
/// The approximate time for which a record stays staged.
pub(crate) const INTERVAL: Duration = Duration::from_millis(1);
/// The number of intervals without a staged record that disables staging.
pub(crate) const MAX_IDLE_INTERVALS: u32 = 100;

/// The blocks that the client's thread has to send, or `None` while staging is disabled.
#[derive(Default)]
pub(crate) struct Staging(Mutex<Option<Vec<Arc<dyn StagedBlock>>>>);

impl Staging {
    pub(crate) fn enable(&self) {
        self.0.lock().get_or_insert_default();
    }

    /// Returns `false` if staging is disabled.
    pub(crate) fn add(&self, block: Arc<dyn StagedBlock>) -> bool {
        self.0.lock().as_mut().map(|blocks| blocks.push(block)).is_some()
    }

    /// Sends the staged blocks, and returns whether there were any.
    pub(crate) fn send(&self) -> bool {
        let blocks = self.0.lock().as_mut().map(mem::take);
        send_all(blocks)
    }

    /// Stops staging and sends the staged blocks.
    pub(crate) fn disable(&self) {
        let blocks = self.0.lock().take();
        send_all(blocks);
    }
}

fn send_all(blocks: Option<Vec<Arc<dyn StagedBlock>>>) -> bool {
    blocks.into_iter().flatten().map(StagedBlock::send_staged).count() > 0
}
