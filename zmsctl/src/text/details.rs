//! Hides the client library's text, which the SDK appends to its own sentence about an outage.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const START: &str = " [librdkafka: ";

static IS_VERBOSE: AtomicBool = AtomicBool::new(false);

pub(crate) fn set_verbose(is_verbose: bool) {
    IS_VERBOSE.store(is_verbose, Relaxed);
}

pub(crate) fn is_verbose() -> bool {
    IS_VERBOSE.load(Relaxed)
}

/// Returns a message without the library's text, unless the output is verbose or JSON.
pub(crate) fn shown(mut text: &str) -> String {
    let mut plain = String::new();
    while !is_verbose()
        && let Some((before, details)) = text.split_once(START)
        && let Some((_, after)) = details.split_once(']')
    {
        plain.push_str(before);
        text = after;
    }
    plain + text
}
