//! Receives a client's log lines on the threads that write them.
//!
//! Some facts are available only in librdkafka's debug lines, and must be known before its thread continues.
//! The other lines wait until the client is polled, because librdkafka logs while it holds its locks.

use std::{
    ffi::{CStr, c_int},
    mem,
    sync::Arc,
};

use parking_lot::Mutex;
use rdkafka::{client::ClientContext, config::RDKafkaLogLevel};

use super::{interceptor::Interceptor, topic_id::TopicIds};

/// The debug contexts that have the lines for [`TopicIds`] and [`Interceptor::on_debug`]. Neither logs a
/// successful produce or fetch request.
pub(super) const DEBUG_CONTEXTS: &CStr = c"metadata,eos";
const MAX_WAITING: usize = 10_000;

pub(super) struct Log {
    pub(super) topic_ids: TopicIds,
    /// The most verbose level that the client's context gets.
    level: RDKafkaLogLevel,
    interceptors: Vec<Arc<dyn Interceptor>>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    lines: Vec<(c_int, String, String)>,
    dropped: usize,
}

impl Log {
    pub(super) fn new(level: RDKafkaLogLevel, interceptors: &[Arc<dyn Interceptor>]) -> Self {
        Self {
            topic_ids: TopicIds::default(),
            level,
            interceptors: interceptors.to_vec(),
            waiting: Mutex::default(),
        }
    }

    pub(super) fn write(&self, level: c_int, facility: &str, text: &str) {
        if level == RDKafkaLogLevel::Debug as c_int {
            self.topic_ids.on_debug(facility, text);
            self.interceptors.iter().for_each(|interceptor| interceptor.on_debug(facility, text));
        }
        if level <= self.level as c_int {
            let mut waiting = self.waiting.lock();
            if waiting.lines.len() < MAX_WAITING {
                waiting.lines.push((level, facility.trim().to_owned(), text.trim().to_owned()));
            } else {
                waiting.dropped += 1;
            }
        }
    }

    /// Passes the waiting lines to `context`.
    pub(super) fn serve(&self, context: &impl ClientContext) {
        let Waiting { lines, dropped } = mem::take(&mut *self.waiting.lock());
        for (level, facility, text) in lines {
            context.log(log_level(level), &facility, &text);
        }
        if dropped > 0 {
            context.log(RDKafkaLogLevel::Warning, "LOG", &format!("{dropped} log lines were dropped"));
        }
    }
}

fn log_level(level: i32) -> RDKafkaLogLevel {
    match level {
        0 => RDKafkaLogLevel::Emerg,
        1 => RDKafkaLogLevel::Alert,
        2 => RDKafkaLogLevel::Critical,
        3 => RDKafkaLogLevel::Error,
        4 => RDKafkaLogLevel::Warning,
        5 => RDKafkaLogLevel::Notice,
        6 => RDKafkaLogLevel::Info,
        _ => RDKafkaLogLevel::Debug,
    }
}
