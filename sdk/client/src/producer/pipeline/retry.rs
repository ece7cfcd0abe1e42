//! Records that came back from a client and wait to be sent again.
//!
//! A record comes back when its cluster rejects it with a non-retriable error, or when it is recalled from a client that
//! does not respond. A rejection may mean that the route is out of date, so the pipeline keeps the record and tells its
//! [`RejectionListener`], which then either releases or fails it.

use std::{collections::HashMap, mem, sync::Arc, time::Duration};

use tokio::time::Instant;
use zms_core::{
    metadata::name::ClusterName,
    producer::hold::{Held, HoldQueue},
};

use super::{
    recalled::RecalledQueue,
    record::{PendingRecord, PreviousAttempt},
};
use crate::{engine::FailureKind, producer::buffer::BufferPermit};

/// After a rejection is confirmed, records of at least that size fail without another check for this long.
const CONFIRMED_REJECTION_TTL: Duration = Duration::from_secs(5);
/// After a denial or a missing topic is confirmed, further ones fail without another check for this long.
const CONFIRMED_DENIAL_TTL: Duration = Duration::from_secs(1);

/// Decides what happens to the records that a cluster has rejected.
pub(crate) trait RejectionListener: Send + Sync {
    /// Starts a review. The pipeline does not call this again until `TopicPipeline::try_end_review` has succeeded.
    ///
    /// Must not block: it runs on the thread that delivers reports.
    fn on_rejected(self: Arc<Self>);
}

/// Whether records that the current cluster has denied, or has no topic or partition for, are sent once more.
pub(crate) enum DenialRetry {
    /// There are none, or their retry was denied too.
    No,
    /// Earlier sends are still in flight. They will be denied too, and must not be overtaken.
    Later,
    /// The topic is held for the retry. Refresh the client's metadata, then release it.
    Now,
}

/// A topic's rejected and recalled records.
#[derive(Default)]
pub(super) struct RetryQueue {
    pub(super) records: HoldQueue<PendingRecord>,
    pub(super) recalled: RecalledQueue,
    /// The cluster that has refused the topic, a partition or an oversized batch, since the last release began.
    pub(super) refused_by: Option<ClusterName>,
    /// The last record of each partition that was acknowledged while those of an oversized batch were queued.
    pub(super) acknowledged: HashMap<i32, u64>,
    pub(super) is_under_review: bool,
    confirmed: Option<ConfirmedRejection>,
}

/// A rejection by the cluster that the latest route leads to.
struct ConfirmedRejection {
    cluster: ClusterName,
    /// Size of the smallest rejected record.
    size: usize,
    kind: FailureKind,
    until: Instant,
}

impl RetryQueue {
    pub(super) fn len(&self) -> usize {
        self.records.len() + self.recalled.len()
    }

    /// Removes the record that was sent first. A recalled one stays if `charge` finds no memory for it.
    pub(super) fn pop(&mut self, charge: impl Fn(usize) -> Option<BufferPermit>) -> Option<PendingRecord> {
        let rejected = self.records.first().map(|record| record.context.attempt.sequence);
        match self.recalled.next_sequence() {
            Some(recalled) if rejected.is_none_or(|rejected| recalled < rejected) => {
                self.recalled.pop(charge)
            }
            _ => self.records.pop().map(|held| held.item),
        }
    }

    /// Returns whether a confirmed rejection already explains why a record of `size` bytes was rejected.
    pub(super) fn is_confirmed(&self, attempt: &PreviousAttempt, size: usize) -> bool {
        self.confirmed.as_ref().is_some_and(|known| {
            let is_alike =
                known.kind == attempt.error.kind && (known.kind.is_refusal_of_topic() || size >= known.size);
            known.cluster == attempt.cluster
                && attempt.oversized.is_none()
                && is_alike
                && Instant::now() < known.until
        })
    }

    /// Removes the records that `cluster` has rejected, and remembers the rejection as confirmed.
    pub(super) fn confirm(&mut self, cluster: &ClusterName) -> Vec<PendingRecord> {
        let rejected = self.records.extract_if(|record| {
            let previous = record.context.attempt.previous.as_deref();
            previous.is_some_and(|attempt| {
                (!attempt.is_in_doubt || attempt.is_of_missing_topic())
                    && attempt.oversized.is_none()
                    && attempt.cluster == *cluster
            })
        });
        let causes = rejected
            .iter()
            .filter_map(|it| Some((it.context.attempt.previous.as_ref()?.error.kind, it.message.size())));
        if let Some((kind, size)) = causes.min_by_key(|(kind, size)| (!kind.is_refusal_of_topic(), *size)) {
            let ttl = if kind.is_refusal_of_topic() { CONFIRMED_DENIAL_TTL } else { CONFIRMED_REJECTION_TTL };
            let until = Instant::now() + ttl;
            self.confirmed = Some(ConfirmedRejection { cluster: cluster.clone(), size, kind, until });
        }
        rejected
    }

    /// Returns whether each record names a partition that its client does not know.
    pub(super) fn lacks_only_named_partitions(&mut self) -> bool {
        let names_missing = |record: &&mut PendingRecord| {
            let previous = record.context.attempt.previous.as_deref();
            record.message.partition.is_some()
                && previous.is_some_and(PreviousAttempt::is_of_missing_partition)
        };
        let count = self.records.iter_mut().filter(names_missing).count();
        count > 0 && count == self.len()
    }

    pub(super) fn forget_confirmed_denial(&mut self) {
        self.confirmed.take_if(|known| known.kind.is_refusal_of_topic());
    }

    /// Marks the records that `cluster` has denied, or whose topic or partition it lacks, for a retry with new
    /// metadata. Returns `false` if there are none, or if that retry has been refused already.
    pub(super) fn mark_denied_for_retry(&mut self, cluster: &ClusterName) -> bool {
        let (mut has_denials, mut was_retried) = (false, false);
        for attempt in self.records.iter_mut().filter_map(|record| record.context.attempt.previous.as_mut()) {
            if attempt.needs_metadata() && attempt.cluster == *cluster {
                has_denials = true;
                // librdkafka refuses a topic for some seconds after a broker has called it unknown.
                was_retried |=
                    mem::replace(&mut attempt.is_refreshed, true) && !attempt.is_of_missing_topic();
            }
        }
        has_denials && !was_retried
    }

    /// Restores the send order. After a denial the client rejects new sends before it reports those in flight.
    pub(super) fn begin_release(&mut self) {
        self.refused_by = None;
        let mut records = self.records.take_all();
        records.sort_by_key(|held| held.item.context.attempt.sequence);
        for Held { item, deadline } in records {
            self.records.push(item, deadline);
        }
    }
}
