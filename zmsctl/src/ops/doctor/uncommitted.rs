//! Reports the partitions that the SDK would read from their start if it took over a plain group.

use zms_core::{consumer::start_offset::unread_offsets, zmsctl};
use zms_sdk_client::{
    GroupName, TopicName,
    engine::{CommittedOffset, LogRange},
};

use super::{finding::Finding, subject::Subject, topic::partition_list};
use crate::text::plural;

/// Kafka's own consumers skip the records of such a partition by default. A member of the SDK cannot tell it from
/// one that was added while the group was stopped, so it reads them.
pub(super) fn check(
    group: &GroupName,
    topic: &TopicName,
    commits: &[CommittedOffset],
    logs: &[LogRange],
) -> Option<Finding> {
    let uncommitted =
        logs.iter().zip(0..).filter(|(_, partition)| commits.iter().all(|it| it.partition != *partition));
    let (mut partitions, mut records) = (Vec::new(), 0);
    for (log, partition) in uncommitted {
        let unread = unread_offsets(None, log.low..log.high);
        if !unread.is_empty() {
            partitions.push(partition);
            records += unread.end.abs_diff(unread.start);
        }
    }
    if partitions.is_empty() {
        return None;
    }
    let reset =
        zmsctl!("group reset-offsets {} --topic {}", group, topic).each("--partition {}", &partitions);
    let found = format!(
        "has no offset on {} of topic {topic}, with up to {}",
        partition_list(&partitions),
        plural(records, "record")
    );
    Some(
        Finding::note(Subject::new("group", &group), found)
            .means("a consumer of this SDK would handle them all, even with consumeFrom=latest")
            .action(format!("to skip them, stop the group and run `{}`", reset.fixed("--to latest"))),
    )
}
