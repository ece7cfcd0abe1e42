//! Commits offsets for an empty group by joining it.
//!
//! Brokers accept a commit from any client while a group is empty, so a delayed one could arrive after the consumers have
//! resumed, and rewind them. A member's commit is fenced by the group's generation.

pub(super) mod standby;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_core::{
    consumer::{
        assignor::{ASSIGNOR_PROPERTY, Assignor, MIGRATION_CLIENT_ID},
        commit_metadata::{CommitMetadata, StartTag},
    },
    metadata::name::{GroupName, TopicName},
};

use super::queries::group_members;
use crate::{
    engine::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec, EngineError,
        FailureKind, Membership, Start,
    },
    kafka::{
        admin::KafkaAdmin,
        consumer::KafkaConsumer,
        error::failure,
        ffi::{deadline, remaining},
    },
};

/// The brokers' default of `offset.metadata.max.bytes`.
const MAX_METADATA_BYTES: usize = 4096;
/// The brokers' default of `group.min.session.timeout.ms`, so that a crashed coordinator is evicted soon.
const SESSION_TIMEOUT_MS: &str = "6000";

/// The offsets at which a group starts on the target cluster.
pub(super) struct StartOffsets<'a> {
    /// One for each partition.
    pub(super) offsets: &'a [i64],
    /// Identifies the migration in the commit metadata.
    pub(super) tag: Option<&'a StartTag>,
    /// The tags of aborted migrations, whose commits may be overwritten.
    pub(super) aborted: &'a [String],
}

/// Joins the group, commits and leaves. Only overwrites an offset that is lower or was committed by an aborted migration.
pub(super) fn commit_as_member(
    admin: &KafkaAdmin,
    topic: &TopicName,
    group: &GroupName,
    start: &StartOffsets<'_>,
    timeout: Duration,
) -> Result<(), EngineError> {
    let deadline = deadline(timeout);
    let others = group_members(admin, group, timeout)?;
    if others.count > 0 {
        return Err(group_not_empty(group, &others.names));
    }
    let assigned = Arc::new(AssignmentTracker::default());
    let spec = member_spec(admin, topic, group);
    let listener = Arc::clone(&assigned) as Arc<dyn AssignmentListener>;
    let opened = KafkaConsumer::open(&spec, listener, &admin.tokens);
    let mut member = opened.map_err(|error| failure(FailureKind::Other, error.to_string()))?;
    let committed = await_assignment(&mut member, &assigned, start.offsets.len(), deadline)
        .and_then(|()| commit(&member, start, deadline));
    Box::new(member).close();
    committed.map_err(|error| EngineError {
        reason: format!("group {group} on cluster {}: {error}", admin.cluster.name),
        ..error
    })
}

fn member_spec(admin: &KafkaAdmin, topic: &TopicName, group: &GroupName) -> ConsumerSpec {
    ConsumerSpec {
        cluster: Arc::new(admin.cluster.clone()),
        client_id: MIGRATION_CLIENT_ID.to_owned(),
        group: group.clone(),
        topic: topic.clone(),
        membership: Membership::Group,
        properties: vec![
            ("session.timeout.ms".to_owned(), SESSION_TIMEOUT_MS.to_owned()),
            // A Java consumer that joins meanwhile would not survive a rejection. SDK consumers retry.
            (ASSIGNOR_PROPERTY.to_owned(), Assignor::Range.offer().to_owned()),
        ],
    }
}

/// Waits until this member has all partitions, which means that it is alone in the group.
fn await_assignment(
    member: &mut KafkaConsumer,
    assigned: &AssignmentTracker,
    partitions: usize,
    deadline: Instant,
) -> Result<(), EngineError> {
    while assigned.0.lock().len() < partitions {
        let left = remaining(deadline);
        if left.is_zero() {
            let reason =
                format!("{} of {partitions} partitions were assigned in time", assigned.0.lock().len());
            return Err(failure(FailureKind::Unreachable, reason));
        }
        match member.poll(left.min(Duration::from_millis(100)), 0, &mut Vec::new()) {
            Err(error) if error.is_assignor_mismatch() => {
                return Err(failure(FailureKind::Superseded, "a consumer has joined the group meanwhile"));
            }
            polled => polled?,
        }
    }
    Ok(())
}

fn commit(member: &KafkaConsumer, start: &StartOffsets<'_>, deadline: Instant) -> Result<(), EngineError> {
    let StartOffsets { offsets, tag, aborted } = *start;
    let partitions: Vec<i32> = (0..).take(offsets.len()).collect();
    let known = member.committed(&partitions, remaining(deadline))?;
    let is_aborted = |known: &CommittedOffset| {
        let tag = CommitMetadata::decode(known.offset, &known.metadata).and_then(|progress| progress.start);
        tag.is_some_and(|tag| aborted.iter().any(|id| id == tag.as_str()))
    };
    let is_behind = |partition: i32, offset: i64| {
        known.iter().all(|known| known.partition != partition || known.offset < offset || is_aborted(known))
    };
    let wanted =
        partitions.iter().zip(offsets).filter(|(partition, offset)| is_behind(**partition, **offset));
    let text = |offset| {
        let progress = CommitMetadata { start: tag.cloned(), ..CommitMetadata::default() };
        progress.encode(offset, MAX_METADATA_BYTES)
    };
    let commits: Vec<_> = wanted
        .map(|(partition, offset)| CommittedOffset {
            partition: *partition,
            offset: *offset,
            metadata: text(*offset),
        })
        .collect();
    if Instant::now() >= deadline {
        return Err(failure(FailureKind::Unreachable, "timed out joining the group"));
    }
    member.commit(&commits)
}

fn group_not_empty(group: &GroupName, names: &[String]) -> EngineError {
    let reason = format!("group {group} has live members, which commit for themselves: {}", names.join(", "));
    failure(FailureKind::Superseded, reason)
}

/// Tracks the assignment and pauses every partition.
#[derive(Default)]
struct AssignmentTracker(Mutex<Vec<i32>>);

impl AssignmentListener for AssignmentTracker {
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        control.pause(partitions);
        self.0.lock().extend(partitions);
        Vec::new()
    }

    fn revoked(&self, _control: &dyn ConsumerControl, partitions: &[i32], _lost: bool) {
        self.0.lock().retain(|partition| !partitions.contains(partition));
    }
}
