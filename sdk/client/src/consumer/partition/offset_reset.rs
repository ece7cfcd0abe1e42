//! Resets offsets that the log has invalidated, and reports every record that is passed over as a result.

use std::ops::Range;

use tracing::{debug, warn};
use zms_core::{
    consumer::{
        commit_metadata::{CommitContext, TopicId},
        start_offset::{StartNotice, StartOffset, StartQuery},
    },
    text::escaped,
};

use super::{
    assigned::{AssignedPartitions, PartitionState},
    notifier::Notification,
};
use crate::{
    consumer::handler::delivery::Origin,
    engine::{CommittedOffset, ConsumerControl},
};

/// Logs and counts the notices of these starts.
pub(crate) fn report_starts<'a>(
    assigned: &AssignedPartitions,
    starts: impl IntoIterator<Item = (&'a i32, &'a StartOffset)>,
) {
    let (Origin { group, cluster, topic, .. }, counters) = (&*assigned.origin, &assigned.shared.stats);
    let (mut partitions, mut passed_over) = (Vec::new(), 0);
    for (&partition, &StartOffset { offset, notice, .. }) in starts {
        match notice {
            None => debug!(%group, %cluster, %topic, partition, offset, "partition starts"),
            Some(StartNotice::PassedOver(records)) => {
                partitions.push(partition);
                passed_over += records;
            }
            Some(StartNotice::Deleted(records)) => {
                counters.offset_resets.increment();
                counters.passed_over_retention.add_u64(records);
                warn!(%group, %cluster, %topic, partition, offset, records,
                      "records were deleted before they were handled; continuing at the log start");
            }
            Some(StartNotice::BeyondLogEnd(previous)) => {
                count_rewind(assigned);
                warn!(%group, %cluster, %topic, partition, offset, previous,
                      "the offset is beyond the log end; resetting it, so records may be handled again");
            }
            Some(StartNotice::TopicRecreated) => {
                count_rewind(assigned);
                warn!(%group, %cluster, %topic, partition, offset,
                      "the topic was deleted and created again; starting at the beginning of the new log");
            }
        }
    }
    if passed_over > 0 {
        counters.passed_over_at_start.add_u64(passed_over);
        warn!(%group, %cluster, %topic, ?partitions, records = passed_over,
              "no committed offset; passing over existing records as consumeFrom or start_at requires");
    }
}

/// Reports the offsets of `gaps`, which the client did not deliver, that are below the log start. The others were
/// compacted or belong to transactions.
pub(crate) fn report_gaps(
    assigned: &AssignedPartitions,
    partition: i32,
    gaps: &[Range<i64>],
    log_start: i64,
) {
    let deleted = |gap: &Range<i64>| {
        let start = StartQuery::running(partition, gap.start, log_start.min(gap.end)..gap.end).decide();
        start.offset.abs_diff(gap.start)
    };
    let records = gaps.iter().take_while(|gap| gap.start < log_start).map(deleted).sum();
    if records > 0 {
        let start = StartOffset {
            notice: Some(StartNotice::Deleted(records)),
            ..StartOffset::uncommitted(log_start)
        };
        report_starts(assigned, [(&partition, &start)]);
    }
}

/// Restarts a partition whose client has gone back to `refetched` because the log was truncated or replaced.
pub(crate) fn rewind(
    assigned: &AssignedPartitions,
    state: &mut PartitionState,
    partition: i32,
    refetched: i64,
) {
    let Some(old) = state.assignment.take() else { return };
    old.close();
    let (position, next) = {
        let tracker = &old.progress().tracker;
        (tracker.position(), tracker.next())
    };
    // The log is unchanged below `refetched`. Unfinished records there are dropped with the old assignment, so
    // they must be fetched again.
    let offset = StartQuery::running(partition, position, position.min(refetched)..refetched).decide().offset;
    let records = next.abs_diff(position.max(refetched));
    count_rewind(assigned);
    assigned.shared.stats.passed_over_truncated.add_u64(records);
    let Origin { group, cluster, topic, .. } = &*assigned.origin;
    warn!(%group, %cluster, %topic, partition, offset, expected = next, records,
          "the log was truncated or replaced; resetting the offset, and its removed records are not handled");
    state.assignment = Some(assigned.open(partition, StartOffset::uncommitted(offset)));
    // The seek also clears the client's own position, which never decreases by itself.
    (state.fresh, state.seek) = (true, true);
    // A handler that compares offsets with its stored one would discard the records that replace the lost ones.
    if assigned.stored.is_some() {
        (state.notification, state.max_stored_offset) = (Notification::AwaitsOffset, Some(refetched));
    }
    assigned.request_purge();
}

/// Compares `current` with the topic id that this client started with. Returns whether it has ever differed.
pub(crate) fn detect_recreated_topic(assigned: &AssignedPartitions, current: Option<TopicId>) -> bool {
    if let Some(id) = current.filter(|_| assigned.committer.common_metadata().is_of_other_topic(current)) {
        assigned.recreated_topic_id.get_or_init(|| id);
    }
    assigned.is_topic_recreated()
}

/// Reports the backlog of the deleted topic and commits offset 0 on the new one.
///
/// The commit replaces any old offset that reached the broker after the deletion, which a member that does not
/// compare topic ids would trust. It also keeps a restarted member from applying `consumeFrom`.
pub(crate) fn reset_for_new_topic(assigned: &AssignedPartitions, control: &dyn ConsumerControl) {
    let context =
        CommitContext { topic_id: assigned.recreated_topic_id.get().copied(), ..CommitContext::default() };
    let (mut offsets, mut records) = (Vec::new(), 0);
    for assignment in assigned.epochs() {
        let tracker = &assignment.progress().tracker;
        records += assignment.known_end().unwrap_or(0).max(tracker.next()).abs_diff(tracker.position());
        offsets.push(CommittedOffset {
            partition: assignment.partition,
            offset: 0,
            metadata: context.append_to(0, ""),
        });
    }
    assigned.shared.stats.passed_over_truncated.add_u64(records);
    let Origin { group, cluster, topic, .. } = &*assigned.origin;
    warn!(%group, %cluster, %topic, records,
          "the topic was deleted and created again; its unhandled records are lost, and the new log is read from its beginning");
    match control.commit(&offsets) {
        Ok(()) => offsets.iter().for_each(|_| count_rewind(assigned)),
        Err(error) => {
            debug!(%group, error = %escaped(&error), "commit failed; the next assignment resets the offsets");
        }
    }
}

fn count_rewind(assigned: &AssignedPartitions) {
    assigned.shared.stats.offset_resets.increment();
    assigned.shared.stats.rewinds.increment();
}
