//! Keeps properties within the ranges in which librdkafka works. It accepts wider ones.

use super::config::ClientSettings;

/// librdkafka converts some times to microseconds in 32 bits, so that a longer one becomes negative
/// (<https://github.com/confluentinc/librdkafka/issues/5740>).
const MAX_TIME_MS: i64 = i32::MAX as i64 / 1000;
const METADATA_AGE: &str = "metadata.max.age.ms";
const SESSION_TIMEOUT: &str = "session.timeout.ms";
const HEARTBEAT: &str = "heartbeat.interval.ms";
/// The times whose range exceeds [`MAX_TIME_MS`], and which librdkafka 2.16.0 converts in that way.
const OVERFLOWING: [&str; 7] = [
    "broker.address.ttl",
    "coordinator.query.interval.ms",
    METADATA_AGE,
    "reconnect.backoff.max.ms",
    // It must not exceed its maximum.
    "reconnect.backoff.ms",
    SESSION_TIMEOUT,
    "topic.metadata.propagation.max.ms",
];
/// librdkafka counts the wait for a response towards these two times. With a millisecond or less, a consumer of
/// a local broker never joined its group, and a distant broker needs more.
const MIN_PATIENCE_MS: i64 = 1000;
const REBOOTSTRAP_TRIGGER: &str = "metadata.recovery.rebootstrap.trigger.ms";
const MAX_IDLE: &str = "connections.max.idle.ms";
/// Unless it is set, the metadata's maximum age is this many refresh intervals.
const REFRESHES_PER_AGE: i64 = 3;
const REFRESH_INTERVAL: &str = "topic.metadata.refresh.interval.ms";
/// With a millisecond, metadata expires before a consumer can use it.
const MIN_REFRESH_INTERVAL_MS: i64 = 100;
/// Kafka's recommendation. With rarer heartbeats, a single late one ends the session.
const HEARTBEATS_PER_SESSION: i64 = 3;

/// Limits the times of any client.
pub(super) fn fit_times(settings: &mut ClientSettings) {
    if number(settings, REFRESH_INTERVAL).is_some_and(|ms| (1..MIN_REFRESH_INTERVAL_MS).contains(&ms)) {
        settings.put(REFRESH_INTERVAL, &MIN_REFRESH_INTERVAL_MS.to_string());
    }
    let refresh = number(settings, REFRESH_INTERVAL).filter(|ms| *ms > 0);
    if let Some(refresh) = refresh.filter(|_| settings.get(METADATA_AGE).is_none()) {
        settings.put(METADATA_AGE, &(refresh * REFRESHES_PER_AGE).to_string());
    }
    for property in OVERFLOWING {
        if number(settings, property).is_some_and(|ms| ms > MAX_TIME_MS) {
            settings.put(property, &MAX_TIME_MS.to_string());
        }
    }
    // An idle time of 0 keeps connections open.
    for (property, too_short) in [(REBOOTSTRAP_TRIGGER, 0..MIN_PATIENCE_MS), (MAX_IDLE, 1..MIN_PATIENCE_MS)] {
        if number(settings, property).is_some_and(|ms| too_short.contains(&ms)) {
            settings.put(property, &MIN_PATIENCE_MS.to_string());
        }
    }
}

/// Makes a member's heartbeats frequent enough for its session.
pub(super) fn fit_heartbeat(settings: &mut ClientSettings) {
    // The defaults fit, and the group protocol `consumer` permits neither property.
    if settings.get(SESSION_TIMEOUT).or(settings.get(HEARTBEAT)).is_none() {
        return;
    }
    let longest = settings.value(SESSION_TIMEOUT).map(|ms: i64| (ms / HEARTBEATS_PER_SESSION).max(1));
    if let Some(longest) = longest.filter(|longest| settings.value(HEARTBEAT) > Some(*longest)) {
        settings.put(HEARTBEAT, &longest.to_string());
    }
}

/// Returns a property that has been set, as librdkafka reads it.
fn number(settings: &ClientSettings, property: &str) -> Option<i64> {
    settings.get(property).and_then(|_| settings.value(property))
}
