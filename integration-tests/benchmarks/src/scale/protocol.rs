//! The requests to an instance, and its responses as lines of JSON.

use std::{
    fmt,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use zms_integration_tests::resources::Resources;
use zms_sdk::{Receipt, SendError};

/// Request: report when every watched topic has its new cluster.
pub(super) const FOLLOW: &str = "follow";
/// Request: send a first message to a sample of the unwatched topics.
pub(super) const REACH: &str = "reach";
/// Request: stop sending and report the results.
pub(super) const END: &str = "end";

/// Returns nanoseconds since the Unix epoch, which all processes on this machine agree on.
pub(super) fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

/// The measurements of an instance's startup.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Started {
    pub(super) topics: usize,
    /// The time to connect to the registry.
    pub(super) connected_ms: u128,
    /// Resource usage with one topic on each cluster.
    pub(super) first: Resources,
    /// The time to resolve all topics.
    pub(super) known_ms: u128,
    /// CPU times are zero if an earlier build does not report them.
    #[serde(default)]
    pub(super) known_cpu: Duration,
    pub(super) known: Resources,
    /// The time until every busy topic had its first message acknowledged.
    pub(super) used_ms: u128,
    #[serde(default)]
    pub(super) used_cpu: Duration,
    pub(super) used: Resources,
}

impl Started {
    /// Returns the memory per resolved topic.
    #[expect(clippy::cast_precision_loss, reason = "the figures are only printed")]
    pub(super) fn bytes_per_topic(&self) -> f64 {
        self.known.resident.saturating_sub(self.first.resident) as f64 / self.topics as f64
    }
}

impl fmt::Display for Started {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { connected_ms, known_ms, used_ms, .. } = self;
        write!(f, "connected={connected_ms}ms known={known_ms}ms used={used_ms}ms")?;
        for (when, now) in [("first", self.first), ("known", self.known), ("used", self.used)] {
            let Resources { threads, kafka_threads, kafka_clients, sockets, resident, .. } = now;
            write!(
                f,
                "\n  {when}: clients={kafka_clients} threads={threads} kafka_threads={kafka_threads} sockets={sockets} rss={}KiB",
                resident / 1024
            )?;
        }
        Ok(())
    }
}

/// The results of first messages to unwatched topics.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Reached {
    pub(super) topics: usize,
    /// The number of messages that went to the wrong cluster.
    pub(super) elsewhere: usize,
    /// The time of the last acknowledgement, in nanoseconds since the Unix epoch.
    pub(super) at: u64,
}

/// The results of an instance's sends.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(super) struct SendStats {
    pub(super) acknowledged: u64,
    pub(super) failed: u64,
    /// The longest time from a send's call to its acknowledgement.
    pub(super) longest_ms: u128,
    /// The first error.
    pub(super) failure: Option<String>,
}

impl SendStats {
    /// Records the result of a send that started at `called`.
    pub(super) fn record(&mut self, called: Instant, result: Result<Receipt, SendError>) {
        match result {
            Ok(_) => {
                self.acknowledged += 1;
                self.longest_ms = self.longest_ms.max(called.elapsed().as_millis());
            }
            Err(error) => {
                self.failed += 1;
                self.failure.get_or_insert_with(|| error.to_string());
            }
        }
    }
}

impl fmt::Display for SendStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, failed, longest_ms, failure } = self;
        write!(f, "acknowledged={acknowledged} failed={failed} longest_send={longest_ms}ms")?;
        failure.iter().try_for_each(|failure| write!(f, " ({failure})"))
    }
}
