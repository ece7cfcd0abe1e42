//! The start and the outcome of a partition increase.

use std::time::Duration;

use super::{
    Blocker, BrokerQuery, Coordinator, MigrationPlan, Now, ObservedState, Step, TaskOutcome,
    another_migration,
    context::{Decision, wait},
};
use crate::{
    metadata::{MAX_SIZE, TopicMeta, name::TopicName, path},
    migration::{Barrier, GrowRequest, Record, Write, WriteOp},
    stats::statistics::is_internal,
};

/// The most that one offset adds to the record.
const OFFSET_BYTES: usize = 20;

impl Coordinator {
    /// Makes a coordinator with [`Task::Resume`](super::Task::Resume) start a partition increase, unless that has started
    /// already. It ends with [`TaskOutcome::Moved`] to the topic's own cluster.
    ///
    /// The driver of every coordinator must serve [`take_partition_request`](Self::take_partition_request).
    #[must_use]
    pub fn growing(mut self, request: GrowRequest) -> Self {
        self.grow = Some(request);
        self
    }

    /// Returns `true` if this coordinator starts a partition increase, or has found one running.
    pub fn is_growing(&self) -> bool {
        self.grow.is_some() || self.memory.grow.is_observed
    }

    pub(super) fn grow_while_idle(&self, now: Now, state: &ObservedState) -> Decision {
        let record = state.migration();
        let has_started = |request: &GrowRequest| {
            self.memory.grow.is_observed || record.is_some_and(|it| it.has_seen_growth(request.id.as_str()))
        };
        if let Some(request) = self.grow.as_ref().filter(|request| !has_started(request)) {
            return self.start_growth(request, now, state);
        }
        let requested = self.grow.as_ref().map(|request| request.id.as_str());
        let id = requested.or(self.memory.id.as_deref()).unwrap_or_default().to_owned();
        let barrier = record.into_iter().flat_map(|it| &it.topic.barriers).find(|barrier| barrier.id == id);
        Ok(Step::Done(match barrier {
            Some(barrier) => TaskOutcome::Moved { id, to: barrier.cluster.clone() },
            None => TaskOutcome::Aborted { id, conflict: self.memory.conflict.clone() },
        }))
    }

    pub(super) fn survey_growth(
        &self,
        request: &GrowRequest,
        now: Now,
        state: &ObservedState,
    ) -> MigrationPlan {
        let step = match state.migration().filter(|record| record.is_running()) {
            Some(record) => Step::Refused(vec![another_migration(record)]),
            None => self.start_growth(request, now, state).unwrap_or_else(|early| early),
        };
        match step {
            Step::Look(look) => MigrationPlan { look, ..MigrationPlan::default() },
            Step::Refused(refusals) => MigrationPlan { refusals, ..MigrationPlan::default() },
            _ => MigrationPlan::default(),
        }
    }

    fn start_growth(&self, request: &GrowRequest, now: Now, state: &ObservedState) -> Decision {
        let refuse = |blocker| Step::Refused(vec![blocker]);
        let entry = state.topic.as_ref().ok_or_else(|| refuse(Blocker::NoTopic))?;
        let cluster = &entry.value.cluster;
        state.ask(vec![BrokerQuery::topic(cluster)])?;
        let current = match state.topic_on(cluster) {
            Ok(Some(topic)) => topic.partitions,
            Ok(None) => return Err(refuse(Blocker::NoSuchTopic { cluster: cluster.clone() })),
            Err(Step::Wait(blockers)) => return Err(Step::Refused(blockers)),
            Err(step) => return Err(step),
        };
        let last = state.migration().cloned().unwrap_or_default();
        if let Some(barrier) = last.last_growth_on(cluster) {
            if barrier.partitions == current && current == request.partitions {
                return Ok(Step::Done(TaskOutcome::NothingToDo));
            }
            // The broker has not learned of the last increase yet.
            if barrier.partitions > current && barrier.is_recent(now.unix_ms) {
                let left = (barrier.ended_at_ms + Barrier::PROPAGATION_MS).saturating_sub(now.unix_ms);
                return Ok(wait(Blocker::TooSoon { left: Duration::from_millis(left) }));
            }
        }
        let mut refusals = self.registry_refusals(&entry.value, state);
        if request.partitions <= current {
            refusals.push(Blocker::NotMorePartitions { current, requested: request.partitions });
        }
        if last.encode().len() + current * OFFSET_BYTES > MAX_SIZE * 3 / 4 {
            refusals.push(Blocker::BarrierTooLarge { partitions: current });
        }
        if !request.accepts_unordered {
            refusals.extend(state.unordered_clients(&self.topic));
        }
        if !refusals.is_empty() {
            return Ok(Step::Refused(refusals));
        }
        let record = Record {
            topic_version: entry.version,
            coordinator: self.settings.name.clone(),
            started_at_ms: now.unix_ms,
            ..last.next_growth(request, cluster, current)
        };
        let ops = vec![
            state.record.put(path::migration(&self.topic), record.encode()),
            WriteOp::Check { path: path::topic(&self.topic), version: entry.version },
        ];
        let purpose = format!("start adding partitions, {} of {}", record.id, self.topic);
        Ok(Step::Commit(Write { purpose, ops }))
    }

    fn registry_refusals(&self, entry: &TopicMeta, state: &ObservedState) -> Vec<Blocker> {
        let mut found = state.unreadable_nodes();
        found.extend(is_internal(self.topic.as_str()).then_some(Blocker::NotRegistered));
        found.extend(state.routing_refusals(&self.topic, entry));
        found.extend(state.required_upgrades());
        found
    }
}

impl ObservedState {
    /// Names each registered Java client, because it does not keep order when partitions are added.
    pub fn unordered_clients(&self, topic: &TopicName) -> Vec<Blocker> {
        let producers = self.producers.iter().map(|client| (format!("a producer of {topic}"), client));
        let members = self.groups.keys().flat_map(|group| {
            self.members_of(group).map(move |client| (format!("a consumer of group {group}"), client))
        });
        producers
            .chain(members)
            .filter(|(_, (_, data))| data.is_none())
            .map(|(role, (client, _))| Blocker::UnorderedClient { role, client: client.clone() })
            .collect()
    }
}
