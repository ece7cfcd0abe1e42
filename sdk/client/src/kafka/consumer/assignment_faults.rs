//! Compares a group's assignment with its topic's partitions.
//!
//! With the classic protocol nothing else does. The leader assigns the partitions in one metadata response,
//! which may be stale, and librdkafka rejoins only if its own subscription's metadata changes.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, task::Poll, time::Duration};

use tracing::warn;

use super::member_fetcher::Member;
use crate::{
    engine::{AssignmentFaults, EngineError, FailureKind, GroupAssignment, GroupMember},
    kafka::{
        error::{from_code, kind_of},
        ffi::{self, BackgroundCalls, ErrorCode},
    },
};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Makes the requests with the member's own client, without blocking its polls.
pub(super) struct AssignmentQuery {
    group: String,
    request: Option<BackgroundCalls<Option<AssignmentFaults>>>,
    has_warned: bool,
}

impl AssignmentQuery {
    pub(super) fn new(group: String) -> Self {
        Self { group, request: None, has_warned: false }
    }

    pub(super) fn poll(&mut self, member: &Member) -> Poll<Result<GroupAssignment, EngineError>> {
        let Some(request) = &self.request else {
            self.request = self.start(member);
            return if self.request.is_some() {
                Poll::Pending
            } else {
                Poll::Ready(Ok(GroupAssignment::Rebalancing))
            };
        };
        let Some(response) = request.result(Duration::ZERO) else { return Poll::Pending };
        self.request = None;
        let has_other_topic = member.context().has_other_topic.load(Relaxed);
        let broker_assigns = member.context().session.as_ref().is_some_and(|it| it.broker_assigns);
        Poll::Ready(match response {
            Ok(Some(faults)) => Ok(GroupAssignment::Stable(AssignmentFaults { has_other_topic, ..faults })),
            Ok(None) => Ok(GroupAssignment::Rebalancing),
            // With `group.protocol=consumer` a description needs a right on each topic of the group. Those
            // brokers compute the assignment themselves, and from their own metadata.
            Err(code) if broker_assigns && kind_of(code) == FailureKind::Denied => {
                Ok(GroupAssignment::Undescribed)
            }
            Err(ErrorCode::UNSUPPORTED_FEATURE) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    warn!(
                        group = self.group,
                        "these brokers describe no groups, so a partition without an owner goes unnoticed"
                    );
                }
                Ok(GroupAssignment::Undescribed)
            }
            Err(code) => Err(from_code(code)),
        })
    }

    /// Returns `None` unless the client is a member and knows its coordinator.
    fn start(&self, member: &Member) -> Option<BackgroundCalls<Option<AssignmentFaults>>> {
        let context = member.context();
        let session = context.session.as_ref()?;
        let (coordinator, group, topic) = (session.coordinator()?, self.group.clone(), context.topic.clone());
        let revokes_while_stable = !session.broker_assigns && member.is_cooperative();
        let own = context.prefetch.lock().assigned();
        let request = BackgroundCalls::new(context.poll_waker.waker());
        request.start(member.client(), move |client| -> Result<_, ErrorCode> {
            let partitions = ffi::topic_metadata(client, &topic, TIMEOUT)?.partitions;
            if usize::try_from(partitions) == Ok(own.len()) {
                return Ok(Some(AssignmentFaults::default()));
            }
            let members = ffi::describe_stable_group(client, coordinator, &group, &topic, TIMEOUT)?;
            Ok(members.map(|members| faults(&members, partitions, revokes_while_stable)))
        });
        Some(request)
    }
}

fn faults(members: &[GroupMember], partitions: i32, revokes_while_stable: bool) -> AssignmentFaults {
    let owned: BTreeSet<_> = members.iter().flat_map(|member| &member.partitions).collect();
    AssignmentFaults {
        unowned: (0..partitions).filter(|partition| !owned.contains(partition)).collect(),
        // A sticky assignor never moves all partitions, and needs a second member to move any.
        may_be_revoking: revokes_while_stable && members.len() > 1 && !owned.is_empty(),
        has_other_topic: false,
    }
}
