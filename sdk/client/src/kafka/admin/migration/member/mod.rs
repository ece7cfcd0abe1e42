//! Commits offsets for an empty group by joining it.
//!
//! Brokers accept a commit from any client while a group is empty, so a delayed one could arrive after the consumers have
//! resumed, and rewind them. A member's commit is fenced by the group's generation.

pub(super) mod placeholder;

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
    text::plural,
};

use super::queries::group_members;
use crate::{
    engine::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec, EngineError,
        FailureKind, Membership, Start, migration::start_commits,
    },
    kafka::{
        admin::KafkaAdmin,
        consumer::KafkaConsumer,
        error::{failure, other},
        ffi::{deadline, remaining},
    },
};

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
    check_empty(admin, group, timeout)?;
    let assigned = Arc::new(AssignmentTracker::default());
    let spec = member_spec(admin, topic, group);
    let mut member = KafkaConsumer::open(&spec, Arc::clone(&assigned) as _, &admin.tokens).map_err(other)?;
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
            let reason = format!(
                "the group assigned {} of {} in time",
                assigned.0.lock().len(),
                plural(partitions, "partition")
            );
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
    let is_behind = |new: &CommittedOffset| {
        known
            .iter()
            .all(|known| known.partition != new.partition || known.offset < new.offset || is_aborted(known))
    };
    let commits: Vec<_> = start_commits(offsets, tag).into_iter().filter(is_behind).collect();
    if Instant::now() >= deadline {
        return Err(failure(FailureKind::Unreachable, "timed out joining the group"));
    }
    member.commit(&commits)
}

fn check_empty(admin: &KafkaAdmin, group: &GroupName, timeout: Duration) -> Result<(), EngineError> {
    let names = group_members(admin, group, None, timeout)?.names;
    if names.is_empty() {
        return Ok(());
    }
    let reason = format!("group {group} has live members, which commit for themselves: {}", names.join(", "));
    Err(failure(FailureKind::Superseded, reason))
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
