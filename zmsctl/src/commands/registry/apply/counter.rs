//! Shows on stderr how far a large `apply` has come.

use serde_json::json;

use crate::{context::Output, output::print::note, text::plural};

const ENTRIES_PER_LINE: usize = 250;

pub(super) fn show(output: Output, done: usize, total: usize) {
    if done.is_multiple_of(ENTRIES_PER_LINE) {
        note(&match output {
            Output::Table => format!("processed {done} of {}", plural(total, "entry")),
            Output::Json => json!({ "progress": { "done": done, "total": total } }).to_string(),
        });
    }
}
