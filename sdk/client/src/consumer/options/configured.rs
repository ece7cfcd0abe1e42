//! Reads subscription settings from the configuration file and the environment.

use std::{collections::BTreeMap, time::Duration};

use zms_core::metadata::{
    input::{count, flag, keyword},
    name::{GroupName, TopicName},
};

use super::{Options, ordering::Ordering};
use crate::{
    config::{ConfigError, ConfigSource, Key},
    consumer::handler::retry_policy::Exhausted,
    engine::Engine,
};

const MILLISECOND: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_hours(24);
const YEAR: Duration = Duration::from_hours(365 * 24);
const BILLION: u64 = 1_000_000_000;
/// Each group has a copy of the section `consumer`, which can take a few megabytes.
const MAX_GROUPS: usize = 256;
/// Each group has a copy of this list too.
const MAX_TOPICS: usize = 10_000;

/// The configured defaults for all subscriptions, and the overrides for individual groups.
#[derive(Debug, Clone, Default)]
pub(crate) struct Configured {
    all: Options,
    groups: BTreeMap<String, Options>,
}

impl Configured {
    /// Reads the sections `consumer` and `group.NAME`.
    pub(crate) fn read(source: &mut ConfigSource<'_>, engine: &dyn Engine) -> Self {
        let mut configured = Self::default();
        source.fill(&["consumer"], KEYS, &mut configured.all);
        finish(source, &["consumer"], &mut configured.all, engine);
        let groups = source.sections("group");
        if groups.len() > MAX_GROUPS {
            source.reject_section(&["group"], format!("the file has more than {MAX_GROUPS} groups"));
        }
        for group in groups.into_iter().take(MAX_GROUPS) {
            if let Err(error) = GroupName::new(&group) {
                source.reject_section(&["group", &group], error.to_string());
            }
            let mut options = configured.all.clone();
            let section = ["group", group.as_str()];
            source.fill_from_file(&section, KEYS, &mut options);
            finish(source, &section, &mut options, engine);
            configured.groups.insert(group, options);
        }
        configured
    }

    /// Returns the names of all settings.
    #[cfg(test)]
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        KEYS.iter().map(|key| key.name)
    }

    pub(crate) fn of(&self, group: Option<&str>) -> Options {
        match group {
            Some(group) => self.groups.get(group).unwrap_or(&self.all).clone(),
            None => Options { topics: Vec::new(), ..self.all.clone() },
        }
    }
}

/// Applies settings from code to one subscription, which checks them as a whole when it starts.
pub(crate) fn apply_settings(
    options: &mut Options,
    settings: &[(String, String)],
) -> Result<(), ConfigError> {
    let section = &["consumer"];
    let mut source = ConfigSource::new(&|_| None).with_settings(section, settings);
    source.fill_from_file(section, KEYS, options);
    options.properties.extend(source.properties(section, |_, _| None));
    check_backoff(&mut source, section, options);
    source.finish()
}

fn finish(source: &mut ConfigSource<'_>, section: &[&str], options: &mut Options, engine: &dyn Engine) {
    options.properties.extend(source.properties(section, |name, value| engine.missing_feature(name, value)));
    let checked = options.check().and_then(|_| engine.check_consumer_properties(&options.properties));
    if let Err(reason) = checked {
        source.reject_section(section, reason);
    }
    check_backoff(source, section, options);
}

fn check_backoff(source: &mut ConfigSource<'_>, section: &[&str], options: &Options) {
    let (initial, max) = (options.retry.initial_backoff, options.retry.max_backoff);
    if initial > max {
        source.reject_section(section, format!("backoff {initial:?} exceeds max_backoff {max:?}"));
    }
}

/// Documented on the setters of [`Subscriber`](crate::Subscriber) and [`RetryPolicy`](crate::RetryPolicy).
const KEYS: &[Key<Options>] = &[
    Key::text("topics", "up to 10000 topic names", |options, list| {
        let topics: Vec<_> = list.split(',').map(|name| name.trim().to_owned()).collect();
        let is_valid = topics.len() <= MAX_TOPICS && topics.iter().all(|name| TopicName::new(name).is_ok());
        is_valid.then(|| Options { topics, ..options })
    }),
    Key::count("workers", 1..=10_000, |options, workers| Options {
        workers: to_usize(workers),
        explicit_workers: true,
        ..options
    }),
    Key::text("ordering", "partition, key or unordered", |options, name| {
        let ordering = match keyword(name).as_str() {
            "partition" => Ordering::Partition,
            "key" => Ordering::Key,
            "unordered" => Ordering::Unordered,
            _ => return None,
        };
        Some(Options { ordering, ..options })
    }),
    Key::flag("work_stealing", |options, work_stealing| Options { work_stealing, ..options }),
    Key::time("stuck_after", MILLISECOND..=DAY, |options, stuck_after| Options { stuck_after, ..options }),
    Key::count("max_buffered_messages", 1..=BILLION, |mut options, messages| {
        options.buffer.messages = to_usize(messages);
        options
    }),
    Key::size("max_buffered_bytes", 1 << 10..=1 << 40, |mut options, bytes| {
        options.buffer.bytes = bytes;
        options
    }),
    Key::count("max_ahead", 1..=BILLION, |options, ahead| Options { ahead: to_usize(ahead), ..options }),
    Key::time("commit_interval", MILLISECOND..=HOUR, |options, commit_interval| Options {
        commit_interval,
        ..options
    }),
    Key::time("drain_limit", Duration::ZERO..=HOUR, |options, drain_limit| Options {
        drain_limit: Some(drain_limit),
        ..options
    }),
    Key::time("switch_limit", MILLISECOND..=DAY, |mut options, limit| {
        options.drain_timeouts.stalled = limit;
        options
    }),
    Key::time("unreachable_limit", MILLISECOND..=DAY, |mut options, limit| {
        options.drain_timeouts.unreachable = limit;
        options
    }),
    Key::count("attempts", 1..=BILLION, |mut options, attempts| {
        options.retry = options.retry.attempts(u32::try_from(attempts).unwrap_or(u32::MAX));
        options
    }),
    Key::time("backoff", Duration::ZERO..=DAY, |mut options, delay| {
        options.retry.initial_backoff = delay;
        options
    }),
    Key::time("max_backoff", Duration::ZERO..=DAY, |mut options, delay| {
        options.retry.max_backoff = delay;
        options
    }),
    Key::text("exhausted", "block, skip or dead-letter", |mut options, name| {
        let exhausted = match keyword(name).as_str() {
            "block" => Exhausted::Block,
            "skip" => Exhausted::Skip,
            "deadletter" => Exhausted::DeadLetter,
            _ => return None,
        };
        options.retry = options.retry.then(exhausted);
        Some(options)
    }),
    Key::text("dead_letter_topic", "a topic name", |mut options, name| {
        options.retry = options.retry.dead_letter_topic(TopicName::new(name.trim()).ok()?.as_str());
        Some(options)
    }),
    Key::flag("retry_topic", |mut options, is_used| {
        options.retry.has_retry_topic = is_used;
        options
    }),
    Key::time("delay", Duration::ZERO..=YEAR, |options, delay| Options { delay, ..options }),
    Key::text("rate_limit", "off, or messages per second from 1 to 1000000000", |options, text| {
        // As a switch, 0 would lift the limit that its author meant to tighten.
        let rate = match count(text) {
            Some(rate @ 1..=BILLION) => u32::try_from(rate).ok(),
            None if flag(text) == Some(false) => None,
            _ => return None,
        };
        Some(Options { rate, ..options })
    }),
    Key::count("rate_burst", 1..=BILLION, |options, burst| Options {
        burst: u32::try_from(burst).ok(),
        ..options
    }),
    Key::flag("publish_errors", |options, publishes_errors| Options { publishes_errors, ..options }),
    Key::flag("ready_when_caught_up", |options, is_ready_when_caught_up| Options {
        is_ready_when_caught_up,
        ..options
    }),
];

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
