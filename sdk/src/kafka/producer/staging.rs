//! The timer for blocks that are still being filled.
//!
//! Staging is enabled only if records linger anyway, and only while delivery reports keep the poll thread busy. That thread
//! sends the staged blocks every millisecond, so a sending thread never has to wake it.

use std::{mem, sync::Arc};

use parking_lot::Mutex;

use crate::engine::StagedBlock;

/// The blocks that the poll thread has to send, or `None` while staging is disabled.
#[derive(Default)]
pub(super) struct Staging(Mutex<Option<Vec<Arc<dyn StagedBlock>>>>);

impl Staging {
    pub(super) fn enable(&self) {
        self.0.lock().get_or_insert_default();
    }

    /// Returns `false` if staging is disabled.
    pub(super) fn add(&self, block: Arc<dyn StagedBlock>) -> bool {
        self.0.lock().as_mut().map(|blocks| blocks.push(block)).is_some()
    }

    /// Sends the staged blocks, and returns whether there were any.
    pub(super) fn send(&self) -> bool {
        let blocks = self.0.lock().as_mut().map(mem::take);
        send_all(blocks)
    }

    /// Stops staging and sends the staged blocks.
    pub(super) fn disable(&self) {
        let blocks = self.0.lock().take();
        send_all(blocks);
    }
}

fn send_all(blocks: Option<Vec<Arc<dyn StagedBlock>>>) -> bool {
    blocks.into_iter().flatten().map(StagedBlock::send_staged).count() > 0
}
