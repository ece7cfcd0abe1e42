//! Forwards librdkafka's log lines and errors to `tracing`. Each kind is logged once a minute with a count of the
//! suppressed lines, because a dead broker causes thousands.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use zms_core::text::escaped;

use super::ffi::ClientError;
use crate::util::log_throttle::LogThrottle;

const WINDOW: Duration = Duration::from_secs(60);
/// A kind is a librdkafka facility or error code, of which there are a few dozen. Any excess shares one throttle.
const MAX_KINDS: usize = 256;

/// One throttle for each kind of log line.
#[derive(Debug, Default)]
struct Limiter {
    kinds: HashMap<String, LogThrottle>,
}

impl Limiter {
    /// Returns the number of suppressed lines if this one should be logged.
    fn admit(&mut self, kind: &str, now: Instant) -> Option<u64> {
        let kind = if self.kinds.len() < MAX_KINDS || self.kinds.contains_key(kind) { kind } else { "other" };
        if let Some(throttle) = self.kinds.get(kind) {
            return throttle.pass_at(now);
        }
        self.kinds.entry(kind.to_owned()).or_insert(LogThrottle::new(WINDOW)).pass_at(now)
    }
}

#[derive(Debug)]
pub(super) struct ClientLog {
    cluster: String,
    client: String,
    limiter: Mutex<Limiter>,
    throttled_until: Mutex<Option<Instant>>,
}

impl ClientLog {
    pub(super) fn new(cluster: &str, client: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            client: client.to_owned(),
            limiter: Mutex::default(),
            throttled_until: Mutex::default(),
        }
    }

    /// Logs a line from librdkafka.
    pub(super) fn line(&self, level: RDKafkaLogLevel, facility: &str, text: &str) {
        let (cluster, client) = (self.cluster.as_str(), self.client.as_str());
        // Every client gets all properties of its cluster, so librdkafka warns about those for the other client type.
        if matches!(level, RDKafkaLogLevel::Debug) || facility == "CONFWARN" {
            tracing::debug!(target: "zms_sdk::kafka", cluster, client, facility, "{}", escaped(&text));
            return;
        }
        let Some(left_out) = self.admit(facility) else { return };
        match level {
            RDKafkaLogLevel::Warning => {
                tracing::warn!(target: "zms_sdk::kafka", cluster, client, facility, left_out,
                    "{}", escaped(&text));
            }
            RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info => {
                tracing::info!(target: "zms_sdk::kafka", cluster, client, facility, left_out,
                    "{}", escaped(&text));
            }
            _ if facility == "FAIL" && text.contains("Connect to ") => {
                let text = super::error::with_details("cannot connect to a broker", text);
                tracing::error!(target: "zms_sdk::kafka", cluster, client, facility, left_out,
                    "{}", escaped(&text));
            }
            _ => {
                tracing::error!(target: "zms_sdk::kafka", cluster, client, facility, left_out,
                    "{}", escaped(&text));
            }
        }
    }

    /// Logs an error event as a warning, because librdkafka recovers by itself.
    pub(super) fn error(&self, error: &ClientError) {
        let kind = error.code.known().map_or_else(|| error.code.to_string(), |code| format!("{code:?}"));
        self.warn(&kind, &error.text);
    }

    /// Reports that a broker delays the client.
    pub(super) fn throttled(&self, time: Duration) {
        let mut until = self.throttled_until.lock();
        *until = Some(Instant::now() + time).max(*until);
        drop(until);
        if self.admit("throttle").is_some() {
            let Self { cluster, client, .. } = self;
            tracing::warn!(target: "zms_sdk::throttle", "a quota of cluster {cluster} throttles {client} for {time:.1?}");
        }
    }

    /// Returns the end of the latest throttle, which may have passed.
    pub(super) fn throttled_until(&self) -> Option<Instant> {
        *self.throttled_until.lock()
    }

    /// Logs a throttled warning from the adapter.
    pub(super) fn warn(&self, kind: &str, text: &str) {
        let (cluster, client) = (self.cluster.as_str(), self.client.as_str());
        if let Some(left_out) = self.admit(kind) {
            tracing::warn!(target: "zms_sdk::kafka", cluster, client, kind, left_out, "{}", escaped(&text));
        }
    }

    fn admit(&self, kind: &str) -> Option<u64> {
        self.limiter.lock().admit(kind, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_a_minute_counts_the_suppressed_ones() {
        let mut limiter = Limiter::default();
        let start = Instant::now();
        assert_eq!(limiter.admit("FAIL", start), Some(0));
        for second in 1..60 {
            assert_eq!(limiter.admit("FAIL", start + Duration::from_secs(second)), None);
        }
        assert_eq!(limiter.admit("ERROR", start), Some(0), "another kind is not held back");
        assert_eq!(limiter.admit("FAIL", start + Duration::from_secs(60)), Some(59));
        assert_eq!(limiter.admit("FAIL", start + Duration::from_secs(61)), None);
    }

    #[test]
    fn the_number_of_kinds_is_bounded() {
        let mut limiter = Limiter::default();
        let now = Instant::now();
        for number in 0..10 * MAX_KINDS {
            limiter.admit(&number.to_string(), now);
        }
        assert!(limiter.kinds.len() <= MAX_KINDS + 1);
    }
}
