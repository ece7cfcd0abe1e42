//! Shows on stderr how far a large `apply` has come.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use serde_json::json;

use crate::{context::Output, output::print::note};

const ENTRIES_PER_LINE: usize = 250;

pub(super) struct Counter {
    output: Output,
    total: usize,
    done: AtomicUsize,
}

impl Counter {
    pub(super) fn new(output: Output, total: usize) -> Self {
        Self { output, total, done: AtomicUsize::new(0) }
    }

    pub(super) fn advance(&self) {
        let done = self.done.fetch_add(1, Relaxed) + 1;
        if done.is_multiple_of(ENTRIES_PER_LINE) {
            note(&match self.output {
                Output::Table => format!("processed {done} of {} entries", self.total),
                Output::Json => json!({ "progress": { "done": done, "total": self.total } }).to_string(),
            });
        }
    }
}
