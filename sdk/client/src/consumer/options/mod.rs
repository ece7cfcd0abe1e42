//! Subscription settings. No other part of the consumer names librdkafka properties.

pub(crate) mod client_spec;
pub(crate) mod configured;
pub(crate) mod mode;
pub(crate) mod offset_store;
pub(crate) mod ordering;
pub(crate) mod overrides;
pub(crate) mod tags;

use std::{
    fmt,
    num::{NonZeroU32, NonZeroUsize},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use tokio::{runtime::Handle, sync::watch};
use zms_core::{
    consumer::{backpressure::Load, rate::Rate},
    metadata::name::{ClientId, InstanceName},
    routing::{cutover::DrainTimeouts, route::GroupRoute},
    text::plural,
};

use self::{mode::ModeOptions, ordering::Ordering};
use super::handler::{
    assignment::AssignmentCallback, dead_letter::DeadLetterSink, retry_policy::RetryPolicy,
};
use crate::engine::prefetch_budget::DEFAULT_BUFFER_BYTES;

/// librdkafka's default of `max.poll.interval.ms`.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(300);

/// The part of the poll interval that a revocation needs besides its wait for handlers: a heartbeat to learn of
/// the rebalance, up to 10 s for a commit in flight, the assignment callback and the final commit.
const REVOCATION_RESERVE: Duration = Duration::from_secs(30);
/// The time for the final commit and for leaving the group, in a shutdown that the SDK begins itself.
const LEAVE_RESERVE: Duration = Duration::from_secs(5);

/// How long a partition may stand still before the health reports it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StandstillLimit {
    pub(crate) stuck_after: Duration,
    /// How long the subscription's settings make a fetched message wait.
    pub(crate) planned_wait: Duration,
}

/// The properties that the SDK sets itself, including aliases, with advice. They are rejected rather than silently
/// ignored.
const RESERVED: &[(&str, &str)] = &[
    ("allow.auto.create.topics", "topics are created by operators, never by a reader"),
    ("auto.commit.enable", COMMITS_ARE_MANAGED),
    ("auto.offset.reset", "use consume_from, or the group's consumeFrom in the registry"),
    ("bootstrap.servers", "the registry, or the setting kafka, says where the cluster is"),
    ("client.id", "use client_id"),
    ("enable.auto.commit", COMMITS_ARE_MANAGED),
    ("enable.auto.offset.store", COMMITS_ARE_MANAGED),
    ("enable.partition.eof", "it tracks log end offsets by other means"),
    ("group.id", "pass the group to subscribe"),
    ("metadata.broker.list", "the registry, or the setting kafka, says where the cluster is"),
    ("plugin.library.paths", "it loads code"),
];
const COMMITS_ARE_MANAGED: &str = "offsets are committed when messages are done, not when they are fetched";

/// A subscription's settings. They are documented on [`Subscriber`](crate::Subscriber).
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub(crate) struct Options {
    /// Empty if the group's entry alone names the topics.
    pub(crate) topics: Vec<String>,
    pub(crate) workers: usize,
    /// Whether the application set `workers`.
    pub(crate) explicit_workers: bool,
    pub(crate) ordering: Ordering,
    pub(crate) work_stealing: bool,
    pub(crate) stuck_after: Duration,
    pub(crate) publishes_errors: bool,
    pub(crate) is_ready_when_caught_up: bool,
    pub(crate) timeout: Option<Duration>,
    pub(crate) batch_wait: Duration,
    pub(crate) delay: Duration,
    /// Overrides `workers`.
    pub(crate) adaptive: Option<RangeInclusive<usize>>,
    /// Messages per second.
    pub(crate) rate: Option<u32>,
    /// The burst size of `rate`. Defaults to a tenth of it.
    pub(crate) burst: Option<u32>,
    pub(crate) retry: RetryPolicy,
    /// Overrides the handle's dead-letter sink.
    pub(crate) dead_letters: Option<Arc<dyn DeadLetterSink>>,
    pub(crate) buffer: Load,
    pub(crate) ahead: usize,
    pub(crate) batch: usize,
    pub(crate) commit_interval: Duration,
    /// `None` waits as long as the group allows.
    pub(crate) drain_limit: Option<Duration>,
    pub(crate) drain_timeouts: DrainTimeouts,
    pub(crate) mode: ModeOptions,
    pub(crate) on_assignment: Option<AssignmentCallback>,
    pub(crate) start_offsets: Option<AssignmentCallback>,
    /// The runtime of the callbacks, set when the subscription starts.
    pub(crate) runtime: Option<Handle>,
    pub(crate) client_id: String,
    /// The client consumes one of the subscription's several topics.
    pub(crate) is_one_of_several: bool,
    /// The client consumes the retry topic of the group with this route.
    pub(crate) retries_of: Option<watch::Receiver<Arc<GroupRoute>>>,
    pub(crate) properties: Vec<(String, String)>,
}

/// The settings that the poll loop needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemberLimits {
    pub(crate) buffer: Load,
    pub(crate) batch: usize,
    pub(crate) ahead: usize,
    pub(crate) commit_interval: Duration,
    pub(crate) standstill: StandstillLimit,
}

impl fmt::Debug for Options {
    /// Omits property values, which may include passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.properties.iter().map(|(name, _)| name).collect();
        f.debug_struct("Options")
            .field("topics", &self.topics)
            .field("workers", &self.workers)
            .field("ordering", &self.ordering)
            .field("work_stealing", &self.work_stealing)
            .field("stuck_after", &self.stuck_after)
            .field("publishes_errors", &self.publishes_errors)
            .field("is_ready_when_caught_up", &self.is_ready_when_caught_up)
            .field("timeout", &self.timeout)
            .field("batch_wait", &self.batch_wait)
            .field("delay", &self.delay)
            .field("adaptive", &self.adaptive)
            .field("rate", &self.rate)
            .field("burst", &self.burst)
            .field("retry", &self.retry)
            .field("buffer", &self.buffer)
            .field("ahead", &self.ahead)
            .field("commit_interval", &self.commit_interval)
            .field("drain_limit", &self.drain_limit)
            .field("departure", &self.drain_timeouts)
            .field("mode", &self.mode)
            .field("client_id", &self.client_id)
            .field("properties", &names)
            .finish_non_exhaustive()
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            topics: Vec::new(),
            workers: std::thread::available_parallelism().map_or(4, NonZeroUsize::get),
            explicit_workers: false,
            ordering: Ordering::default(),
            work_stealing: false,
            stuck_after: Duration::from_secs(60),
            publishes_errors: false,
            is_ready_when_caught_up: false,
            timeout: None,
            batch_wait: Duration::ZERO,
            delay: Duration::ZERO,
            adaptive: None,
            rate: None,
            burst: None,
            retry: RetryPolicy::new(),
            dead_letters: None,
            buffer: Load { messages: 50_000, bytes: DEFAULT_BUFFER_BYTES },
            ahead: 20_000,
            batch: 500,
            commit_interval: Duration::from_secs(1),
            drain_limit: None,
            drain_timeouts: DrainTimeouts {
                stalled: Duration::from_secs(60),
                unreachable: Duration::from_secs(10),
            },
            mode: ModeOptions::default(),
            on_assignment: None,
            start_offsets: None,
            runtime: None,
            client_id: "zms-sdk".to_owned(),
            is_one_of_several: false,
            retries_of: None,
            properties: Vec::new(),
        }
    }
}

impl Options {
    /// Returns `true` if the application keeps state or offsets for the partitions that it is assigned.
    pub(crate) fn has_callback(&self) -> bool {
        self.on_assignment.is_some() || self.start_offsets.is_some()
    }

    /// Validates the options and returns the initial number of workers.
    pub(crate) fn check(&self) -> Result<NonZeroUsize, String> {
        let Some(workers) = NonZeroUsize::new(self.workers) else {
            return Err("workers is 0; at least 1 is needed".to_owned());
        };
        if self.buffer.messages == 0 || self.buffer.bytes == 0 {
            return Err("max_buffered_messages and max_buffered_bytes must be at least 1".to_owned());
        }
        ClientId::new(&self.client_id).map_err(|error| format!("client_id: {error}"))?;
        let instance = self.mode.instance.as_ref().map(InstanceName::new);
        instance.transpose().map_err(|error| format!("instance_id: {error}"))?;
        if self.ahead == 0 {
            return Err("max_ahead must be at least 1".to_owned());
        }
        if self.commit_interval.is_zero() {
            return Err("commit_interval is 0; set at least a few milliseconds".to_owned());
        }
        if self.stuck_after.is_zero() {
            return Err(
                "stuck_after is 0; set it to the longest time that a handler call may take".to_owned()
            );
        }
        if self.timeout == Some(Duration::ZERO) {
            return Err("timeout is 0; set it to the longest time that an attempt may take".to_owned());
        }
        if let Some((name, reason)) = self.reserved() {
            return Err(format!("property {name}: the SDK sets it itself; {reason}"));
        }
        let interval = max_poll_interval(&self.properties);
        let longest = drain_limit(None, interval);
        if let Some(limit) = self.drain_limit.filter(|limit| *limit > longest) {
            return Err(format!(
                "drain_limit {limit:?} must be at most {longest:?}, because max.poll.interval.ms is {interval:?}: \
                 the client is not polled while it waits for handlers, so the group would evict it"
            ));
        }
        self.rate()?;
        let adaptive = self.adaptive()?;
        Ok(adaptive.map_or(workers, |workers| *workers.start()))
    }

    /// Returns the timeout of a shutdown that the SDK begins itself, which waits for calls like a revocation.
    pub(crate) fn stop_timeout(&self) -> Duration {
        drain_limit(self.drain_limit, max_poll_interval(&self.properties)) + LEAVE_RESERVE
    }

    /// Adapts the options to a blocking handler. A call cannot be cancelled at its timeout, so it is reported as stuck.
    pub(crate) fn for_blocking(self) -> Self {
        let timeout = self.timeout.filter(|timeout| !timeout.is_zero());
        Self {
            stuck_after: timeout.map_or(self.stuck_after, |timeout| timeout.min(self.stuck_after)),
            ..self
        }
    }

    /// Adapts the options to a stream, which stands in for the one worker of each pool.
    pub(crate) fn for_stream(self) -> Self {
        Self { workers: 1, explicit_workers: false, adaptive: None, ..self }
    }

    /// Returns the options for each of a subscription's `topics`. Each gets its own part of the buffer, so that a blocked
    /// topic cannot stop the others.
    pub(crate) fn for_each_of(mut self, topics: usize) -> Result<Self, String> {
        if topics == 1 {
            return Ok(self);
        }
        if self.mode.partitions.is_some() || !self.mode.start_at.is_empty() {
            let reason = "partitions and start_at name no topic, and the group has several; use Zms::standalone for each topic";
            return Err(reason.to_owned());
        }
        let part = |limit: usize| (limit / topics).max(1);
        self.buffer = Load { messages: part(self.buffer.messages), bytes: part(self.buffer.bytes) };
        Ok(Self { is_one_of_several: true, ..self })
    }

    /// Returns the first reserved property that is set, with its advice.
    fn reserved(&self) -> Option<&'static (&'static str, &'static str)> {
        self.properties.iter().find_map(|(set, _)| RESERVED.iter().find(|(name, _)| name == set))
    }

    /// Returns the bounds for adaptive concurrency, if it is enabled.
    pub(crate) fn adaptive(&self) -> Result<Option<RangeInclusive<NonZeroUsize>>, String> {
        let Some(bounds) = &self.adaptive else { return Ok(None) };
        match (NonZeroUsize::new(*bounds.start()), NonZeroUsize::new(*bounds.end())) {
            (Some(min), Some(max)) if min <= max => Ok(Some(min..=max)),
            _ => Err(format!(
                "adaptive {bounds:?} workers; the range must be ascending and start at 1 or more"
            )),
        }
    }

    /// Returns the rate limit, if there is one.
    pub(crate) fn rate(&self) -> Result<Option<Rate>, String> {
        let Some(messages) = self.rate else { return Ok(None) };
        let burst = self.burst.unwrap_or(messages.div_ceil(10));
        match (NonZeroU32::new(messages), NonZeroU32::new(burst)) {
            (Some(messages), Some(burst)) => Ok(Some(Rate::per_second(messages).burst(burst))),
            _ => Err(format!(
                "rate_limit of {} per second with a burst of {burst}; both must be at least 1",
                plural(messages, "message")
            )),
        }
    }

    pub(crate) fn limits(&self) -> MemberLimits {
        MemberLimits {
            buffer: self.buffer,
            batch: self.batch,
            ahead: self.ahead,
            commit_interval: self.commit_interval,
            standstill: StandstillLimit {
                stuck_after: self.stuck_after,
                planned_wait: self.delay.saturating_add(self.batch_wait),
            },
        }
    }
}

/// Returns how long a member waits for its calls before it releases their partitions. The group evicts a member
/// that takes longer than its poll interval to rejoin.
pub(crate) fn drain_limit(configured: Option<Duration>, max_poll_interval: Duration) -> Duration {
    let longest = max_poll_interval.saturating_sub(REVOCATION_RESERVE).max(max_poll_interval / 2);
    configured.map_or(longest, |limit| limit.min(longest))
}

/// Returns the effective `max.poll.interval.ms`.
pub(crate) fn max_poll_interval(properties: &[(String, String)]) -> Duration {
    let set = properties.iter().rev().find(|(name, _)| name == "max.poll.interval.ms");
    set.and_then(|(_, value)| value.parse().ok()).map_or(MAX_POLL_INTERVAL, Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: impl FnOnce(&mut Options)) -> String {
        let mut options = Options::default();
        change(&mut options);
        options.check().unwrap_err()
    }

    #[test]
    fn the_defaults_are_valid() {
        assert!(Options::default().check().is_ok());
    }

    #[test]
    fn invalid_options_are_rejected_by_name() {
        assert!(refused(|o| o.workers = 0).contains("workers"));
        assert!(refused(|o| o.rate = Some(0)).contains("rate_limit"));
        assert!(refused(|o| (o.rate, o.burst) = (Some(1), Some(0))).contains("rate_limit"));
        assert!(refused(|o| o.adaptive = Some(0..=1)).contains("adaptive"));
        #[expect(clippy::reversed_empty_ranges, reason = "the test is that this is rejected")]
        let reversed = Some(3..=2);
        assert!(refused(|o| o.adaptive = reversed).contains("adaptive"));
        assert!(refused(|o| o.buffer.bytes = 0).contains("max_buffered_bytes"));
        assert!(refused(|o| o.stuck_after = Duration::ZERO).contains("stuck_after"));
        assert!(refused(|o| o.timeout = Some(Duration::ZERO)).contains("timeout"));
        assert!(refused(|o| o.ahead = 0).contains("max_ahead"));
        assert!(refused(|o| o.commit_interval = Duration::ZERO).contains("commit_interval"));
        assert!(refused(|o| o.drain_limit = Some(Duration::from_secs(271))).contains("300s"));
        for (name, _) in RESERVED {
            let set = |o: &mut Options| o.properties.push(((*name).to_owned(), "hunter2".to_owned()));
            assert!(refused(set).starts_with(&format!("property {name}: ")), "{name}");
            assert!(!refused(set).contains("hunter2"));
        }
    }

    #[test]
    fn the_drain_limit_follows_the_poll_interval() {
        for (configured, interval, expected) in
            [(None, 300, 270), (None, 1800, 1770), (None, 6, 3), (Some(5), 300, 5), (Some(100), 60, 30)]
        {
            let limit = drain_limit(configured.map(Duration::from_secs), Duration::from_secs(interval));
            assert_eq!(limit, Duration::from_secs(expected), "{configured:?}, {interval}");
        }
    }
}
