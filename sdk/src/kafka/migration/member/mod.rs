//! Committing positions for a group that nobody is a member of now.
//!
//! Brokers take a commit from anybody while a group is empty. So a slow one could come when the group works again, and
//! put it back. A commit by a member of the group's present generation cannot: for this once we are that member.

mod standby;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use zms_core::{
    consumer::{
        assignor::{ASSIGNOR_PROPERTY, Assignor, MIGRATION_CLIENT_ID},
        commit_metadata::{CommitMetadata, StartTag},
    },
    metadata::name::{GroupName, TopicName},
};

use super::{
    super::{
        consumer::KafkaConsumer,
        error::{deadline, failure},
    },
    KafkaMoves,
};
use crate::engine::{
    AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec, EngineError,
    FailureKind, Membership, Start,
};

/// Longest text beside a position: what brokers take unless told otherwise.
const LONGEST_TEXT: usize = 4096;
/// How long a member that vanished without leaving counts as one: the shortest that brokers take unless told otherwise.
const SESSION: &str = "6000";

impl KafkaMoves {
    /// Joins the group, commits these positions where it has none, a lower one, or one that an aborted move has fixed, and
    /// leaves.
    pub(super) fn commit_as_member(
        &self,
        (topic, group): (&TopicName, &GroupName),
        offsets: &[i64],
        tags: (Option<&StartTag>, &[String]),
        limit: Duration,
    ) -> Result<(), EngineError> {
        let deadline = deadline(limit);
        let others = self.members(group, limit)?;
        if others.count > 0 {
            return Err(busy(group, &others.names));
        }
        let assigned = Arc::new(Assigned::default());
        let spec = self.member_of(topic, group);
        let listener = Arc::clone(&assigned) as Arc<dyn AssignmentListener>;
        let opened = KafkaConsumer::open(&spec, listener, &self.tokens);
        let mut member = opened.map_err(|error| failure(FailureKind::Other, error.to_string()))?;
        let committed = joined(&mut member, &assigned, (offsets.len(), deadline))
            .and_then(|()| commit(&member, offsets, tags, deadline));
        Box::new(member).close();
        committed.map_err(|error| EngineError {
            reason: format!("group {group} on cluster {}: {error}", self.cluster.name),
            ..error
        })
    }

    fn member_of(&self, topic: &TopicName, group: &GroupName) -> ConsumerSpec {
        ConsumerSpec {
            cluster: Arc::new(self.cluster.clone()),
            client_id: MIGRATION_CLIENT_ID.to_owned(),
            group: group.clone(),
            topic: topic.clone(),
            membership: Membership::Group,
            properties: vec![
                ("session.timeout.ms".to_owned(), SESSION.to_owned()),
                // A Java consumer that joins meanwhile would not survive a rejection. SDK consumers retry.
                (ASSIGNOR_PROPERTY.to_owned(), Assignor::Range.offer().to_owned()),
            ],
        }
    }
}

/// Waits until all partitions are ours. As long as they are not, the group has other members.
fn joined(
    member: &mut KafkaConsumer,
    assigned: &Assigned,
    (partitions, deadline): (usize, Instant),
) -> Result<(), EngineError> {
    while assigned.held().len() < partitions {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            let reason =
                format!("{} of {partitions} partitions were assigned in time", assigned.held().len());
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

fn commit(
    member: &KafkaConsumer,
    offsets: &[i64],
    (tag, aborted): (Option<&StartTag>, &[String]),
    deadline: Instant,
) -> Result<(), EngineError> {
    let partitions: Vec<i32> = (0..).take(offsets.len()).collect();
    let known = member.committed(&partitions, deadline.saturating_duration_since(Instant::now()))?;
    let is_void = |known: &CommittedOffset| {
        let tag = CommitMetadata::decode(known.offset, &known.metadata).and_then(|progress| progress.start);
        tag.is_some_and(|tag| aborted.iter().any(|id| id == tag.as_str()))
    };
    let is_behind = |partition: i32, offset: i64| {
        known.iter().all(|known| known.partition != partition || known.offset < offset || is_void(known))
    };
    let wanted =
        partitions.iter().zip(offsets).filter(|(partition, offset)| is_behind(**partition, **offset));
    let text = |offset| {
        let progress = CommitMetadata { start: tag.cloned(), ..CommitMetadata::default() };
        progress.encode(offset, LONGEST_TEXT)
    };
    let positions: Vec<_> = wanted
        .map(|(partition, offset)| CommittedOffset {
            partition: *partition,
            offset: *offset,
            metadata: text(*offset),
        })
        .collect();
    if Instant::now() >= deadline {
        return Err(failure(FailureKind::Unreachable, "joining took all the time there was"));
    }
    member.commit(&positions)
}

fn busy(group: &GroupName, names: &[String]) -> EngineError {
    let reason = format!("group {group} has live members, which commit for themselves: {}", names.join(", "));
    failure(FailureKind::Superseded, reason)
}

/// The partitions that are ours. Nothing is handled, so none flows.
#[derive(Default)]
struct Assigned(Mutex<Vec<i32>>);

impl Assigned {
    fn held(&self) -> MutexGuard<'_, Vec<i32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AssignmentListener for Assigned {
    fn assigned(&self, control: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        control.pause(partitions);
        self.held().extend(partitions);
        Vec::new()
    }

    fn revoked(&self, _control: &dyn ConsumerControl, partitions: &[i32], _lost: bool) {
        self.held().retain(|partition| !partitions.contains(partition));
    }
}
