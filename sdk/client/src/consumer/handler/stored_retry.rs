//! The records of a retry topic: a failed message with headers for its origin, its attempts and its due time.

use std::str::FromStr;

use bytes::Bytes;
use zms_core::{
    consumer::retry_topic::RecordTimes,
    metadata::name::{ClusterName, TopicName},
};

use super::{delivery::Delivery, log_id::TopicCopy};
use crate::{
    engine::Record,
    message::{Forwarded, Header, Message, headers::Headers},
};

/// The prefix of the headers that the SDK adds to a retry.
pub(super) const PREFIX: &str = "__zms.retry.";

/// When a message is attempted next.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NextAttempt {
    /// In milliseconds since the Unix epoch.
    pub(crate) due_ms: u64,
    /// The number of attempts that have failed.
    pub(crate) failed: u32,
}

/// The headers of one record.
pub(super) struct StoredRetry {
    pub(super) cluster: ClusterName,
    pub(super) topic: TopicName,
    pub(super) partition: i32,
    pub(super) log_id: String,
    pub(super) offset: i64,
    pub(super) timestamp_ms: Option<i64>,
    pub(super) next: NextAttempt,
}

impl StoredRetry {
    /// Returns `None` for a record that the SDK has not written. Such a record is handled as it is.
    pub(super) fn parse(headers: Headers<'_>) -> Option<Self> {
        let (cluster, topic) = (field(headers, "cluster")?, field(headers, "topic")?);
        let partition = field(headers, "partition")?;
        Some(Self {
            // Versions before 0.1.5 write no such header.
            log_id: field(headers, "log")
                .unwrap_or_else(|| TopicCopy::named(&cluster, &topic, 0).log_id(partition)),
            cluster,
            topic,
            partition,
            offset: field(headers, "offset")?,
            timestamp_ms: field(headers, "timestamp"),
            next: NextAttempt { due_ms: field(headers, "due")?, failed: field(headers, "attempts")? },
        })
    }
}

/// Returns the times of a record in a retry topic, or `None` if the SDK has not written it.
pub(crate) fn times_of(record: &Record<'_>, fetched_ms: u64) -> Option<RecordTimes> {
    // Version 0.1.2 writes no such header. The timestamp is second choice, because brokers may replace it.
    let stored_ms = field(record.headers, "stored").or_else(|| u64::try_from(record.timestamp_ms?).ok());
    let due_ms = field(record.headers, "due")?;
    Some(RecordTimes { due_ms, stored_ms: stored_ms.unwrap_or(fetched_ms), fetched_ms })
}

/// Returns the topic that a record of a retry topic has come from, or `None` if the SDK has not written it.
pub(crate) fn topic_of(record: &Record<'_>) -> Option<TopicName> {
    field(record.headers, "topic")
}

fn field<T: FromStr>(headers: Headers<'_>, name: &str) -> Option<T> {
    let header = headers.iter().find(|header| header.name.strip_prefix(PREFIX) == Some(name))?;
    std::str::from_utf8(header.value?).ok()?.parse().ok()
}

/// Builds the record that stores `delivery` until its next attempt.
pub(crate) fn record_for(delivery: &Delivery, next: NextAttempt, now_ms: u64) -> Message {
    let values = [
        ("cluster", Some(delivery.cluster().to_string())),
        ("topic", Some(delivery.topic().to_string())),
        ("partition", Some(delivery.partition().to_string())),
        ("offset", Some(delivery.offset().to_string())),
        ("timestamp", delivery.timestamp_ms().map(|ms| ms.to_string())),
        ("attempts", Some(next.failed.to_string())),
        ("due", Some(next.due_ms.to_string())),
        ("stored", Some(now_ms.to_string())),
        ("log", Some(delivery.log_id().to_owned())),
    ];
    let mut message = Message { forwarded: Forwarded(false), ..delivery.into() };
    message.headers.extend(values.into_iter().filter_map(|(name, value)| {
        Some(Header { name: format!("{PREFIX}{name}"), value: Some(Bytes::from(value?)) })
    }));
    message
}
