//! Forwards the SDK's log events to the other language.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI32, AtomicU64, Ordering::Relaxed},
    },
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span,
    subscriber::Interest,
};
use zms_core::text::escaped;

use crate::events::Events;

const DEBUG: i32 = 10;
const INFO: i32 = 20;
const WARNING: i32 = 30;
const ERROR: i32 = 40;

static LEVEL: AtomicI32 = AtomicI32::new(INFO);

/// One log event.
#[derive(Debug, Default)]
pub struct LogRecord {
    /// As in Python: 10 for debug, 20 for info, 30 for a warning and 40 for an error.
    pub level: i32,
    /// The text.
    pub message: String,
    /// The names and values of the other fields.
    pub fields: Vec<(&'static str, String)>,
}

/// Sets the lowest [level](LogRecord::level) that is forwarded.
pub fn set_log_level(level: i32) {
    LEVEL.store(level, Relaxed);
}

/// Adds all further log events to `events`. Only the first call has an effect.
pub fn forward_logs<T: Send + 'static>(
    events: Arc<Events<T>>,
    wrap: impl Fn(LogRecord) -> T + Send + Sync + 'static,
) {
    drop(tracing::subscriber::set_global_default(Forwarder { events, wrap, dropped: AtomicU64::new(0) }));
}

struct Forwarder<T, F> {
    events: Arc<Events<T>>,
    wrap: F,
    /// The events that found the queue full since the last one that did not.
    dropped: AtomicU64,
}

/// Returns `None` for spans, and for the details of dependencies.
fn level_of(metadata: &Metadata<'_>) -> Option<i32> {
    let level = match *metadata.level() {
        Level::ERROR => ERROR,
        Level::WARN => WARNING,
        Level::INFO => INFO,
        _ => DEBUG,
    };
    let is_wanted = level >= WARNING || metadata.target().starts_with("zms");
    (metadata.is_event() && is_wanted && *metadata.level() != Level::TRACE).then_some(level)
}

impl<T: Send + 'static, F: Fn(LogRecord) -> T + Send + Sync + 'static> Subscriber for Forwarder<T, F> {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if level_of(metadata).is_some() { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        level_of(metadata).is_some_and(|level| level >= LEVEL.load(Relaxed))
    }

    fn event(&self, event: &Event<'_>) {
        if self.events.is_full() {
            self.dropped.fetch_add(1, Relaxed);
            return;
        }
        let mut record =
            LogRecord { level: level_of(event.metadata()).unwrap_or(DEBUG), ..LogRecord::default() };
        event.record(&mut record);
        let dropped = self.dropped.swap(0, Relaxed);
        record.fields.extend((dropped > 0).then(|| ("dropped_log_records", dropped.to_string())));
        self.events.push((self.wrap)(record));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

impl Visit for LogRecord {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Python's formatters escape nothing.
        let text = escaped(&format!("{value:?}"));
        match field.name() {
            "message" => self.message = text,
            name => self.fields.push((name, text)),
        }
    }
}
