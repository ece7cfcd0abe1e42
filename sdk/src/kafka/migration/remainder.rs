//! Whether a stretch of a log holds any message: offsets alone do not tell, for compaction, aborted transactions and the
//! marks of transactions leave gaps.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use rdkafka::{Offset, TopicPartitionList, client::DefaultClientContext};
use zms_core::metadata::{ClusterSpec, name::TopicName};

use super::{
    super::{
        config::Settings,
        error::{coded, deadline, failure, reported, translated},
        tokens::{Tokens, are_wanted},
    },
    KafkaMoves,
};
use crate::engine::{EngineError, FailureKind, OpenError};
use crate::kafka::ffi::{Consumer, ErrorCode, position};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether a stretch of a partition's log holds any message, for one who moves nothing.
pub(in crate::kafka) fn has_messages(
    cluster: &ClusterSpec,
    tokens: &Tokens,
    topic: &TopicName,
    (partition, stretch): (i32, Range<i64>),
    limit: Duration,
) -> Result<bool, EngineError> {
    let refused = |error: OpenError| failure(FailureKind::Other, error.to_string());
    let partition = usize::try_from(partition)
        .map_err(|_| failure(FailureKind::UnknownTopic, "partitions have no negative numbers"))?;
    KafkaMoves::open(cluster, tokens).map_err(refused)?.remainder(
        topic,
        (partition, stretch.start, stretch.end),
        limit,
    )
}

impl KafkaMoves {
    /// Reads without a group, as a consumer would see it: messages of aborted transactions do not count.
    pub(super) fn remainder(
        &self,
        topic: &TopicName,
        (partition, from, to): (usize, i64, i64),
        limit: Duration,
    ) -> Result<bool, EngineError> {
        let deadline = deadline(limit);
        let partition = i32::try_from(partition)
            .map_err(|_| failure(FailureKind::UnknownTopic, "no topic has so many partitions"))?;
        let reader = self.reader(topic).map_err(|error| failure(FailureKind::Other, error.to_string()))?;
        let mut place = TopicPartitionList::new();
        let placed = place.add_partition_offset(topic.as_str(), partition, Offset::Offset(from));
        placed.map_err(|error| translated(&error))?;
        reader.assign(&place).map_err(coded)?;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let reason = format!("{topic}/{partition} was not read from {from} to {to} in time");
                return Err(failure(FailureKind::Unreachable, reason));
            }
            match reader.poll(left.min(POLL_INTERVAL), |message| message.offset() < to) {
                Some(Ok(is_inside)) => return Ok(is_inside),
                // At the end of what transactions let be read; one that is open may yet add to what is asked about.
                Some(Err(error)) if error.code == ErrorCode::PARTITION_EOF => {
                    return self.end_is_final(topic, (partition, to), left);
                }
                // librdkafka looks up the coordinator of any `group.id`. Fetching from an explicit offset does not need it.
                Some(Err(error)) if error.code == ErrorCode::GROUP_AUTHORIZATION_FAILED => {}
                Some(Err(error)) => return Err(reported(&error)),
                // There is no end-of-partition event while transaction markers keep arriving.
                None if position(reader.client(), topic.as_str(), partition) >= Some(to) => return Ok(false),
                None => {}
            }
        }
    }

    fn end_is_final(
        &self,
        topic: &TopicName,
        (partition, to): (i32, i64),
        limit: Duration,
    ) -> Result<bool, EngineError> {
        let ends = self.ends(topic, limit)?;
        let stable =
            usize::try_from(partition).ok().and_then(|at| ends.get(at)).map_or(0, |ends| ends.stable);
        if stable >= to {
            return Ok(false);
        }
        let reason = format!("an open transaction on {topic}/{partition} at {stable} hides what follows");
        Err(failure(FailureKind::Other, reason))
    }

    pub(super) fn reader(&self, topic: &TopicName) -> Result<Consumer<DefaultClientContext>, OpenError> {
        self.reader_with(topic, Settings::for_remainders)
    }

    pub(super) fn reader_with(
        &self,
        topic: &TopicName,
        configure: fn(Settings) -> Settings,
    ) -> Result<Consumer<DefaultClientContext>, OpenError> {
        // Never joined: the client library wants a name.
        let settings = Settings::questions(&self.cluster)?.for_group(&format!("zms-remainder-{topic}"));
        let reader: Consumer<_> = configure(settings).open(DefaultClientContext)?;
        if are_wanted(&self.cluster) {
            self.tokens.of(&self.cluster.name).provide(reader.client());
        }
        Ok(reader)
    }
}
