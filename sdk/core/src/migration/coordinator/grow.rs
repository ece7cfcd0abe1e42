//! The phases of a partition increase.
//!
//! In `fence`, producers and consumers pause and the cutover offsets are read. The write that stores them as a [`Barrier`]
//! enters `cut`, which no client can end. Only then are the partitions requested: librdkafka uses them as soon as it
//! learns of them, and they cannot be removed again.

use super::{
    Blocker, BrokerAction, Coordinator, Safeguard, Step, Task,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::Memory,
    reads::growth_queries,
    without,
};
use crate::{
    metadata::name::ClusterName,
    migration::{AckPhase, Barrier, Growth, PartitionEnds, Phase, registration::RegistrationData},
};

/// A `CreatePartitions` request. The rules of [`Step::Broker`] apply to it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct PartitionRequest {
    /// The cluster.
    pub cluster: ClusterName,
    /// The new partition count. Brokers refuse a repeated request, so a late one has no effect.
    pub partitions: usize,
    /// The brokers only check the request.
    pub validate_only: bool,
    /// The record version that the decision is based on.
    pub record_version: i32,
}

/// The result of a [`PartitionRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PartitionResponse {
    /// The brokers accepted the request, or the topic has that many partitions already.
    Accepted,
    /// The request had no effect, and would fail again.
    Refused(String),
    /// The request may still take effect.
    Failed(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct GrowMemory {
    /// The running migration is a partition increase.
    pub(super) is_observed: bool,
    request: Option<PartitionRequest>,
    /// The last response, and the record version of its request.
    response: Option<(i32, PartitionResponse)>,
    /// When this coordinator first read the mark of an abort in `cut`.
    aborting_since: Option<std::time::Duration>,
}

impl Coordinator {
    /// Takes the request that belongs to the last [`Step::Wait`], if there is one. The driver sends it instead of waiting.
    pub fn take_partition_request(&mut self) -> Option<PartitionRequest> {
        self.memory.grow.request.take()
    }

    /// Reports the result of a request that was sent.
    pub fn partitions_answered(&mut self, request: &PartitionRequest, response: PartitionResponse) {
        self.memory.grow.response = Some((request.record_version, response));
    }

    /// The time at which every request that preceded an abort has expired.
    #[cfg(all(test, not(loom)))]
    pub(crate) fn abort_deadline(&self) -> Option<std::time::Duration> {
        self.memory.grow.aborting_since.map(|since| since + BrokerAction::LIMIT)
    }
}

impl StepContext<'_> {
    pub(super) fn grow(&self, task: &Task, memory: &mut Memory) -> Decision {
        let growth = self.migration().growth.ok_or_else(|| self.incomplete("the partition counts"))?;
        // A forced migration can start only after the increase has ended.
        if self.overrides.source_is_dead {
            return Ok(self.abort_growth());
        }
        if self.migration().phase == Phase::Cut {
            return self.add_partitions(growth, task, memory);
        }
        if *task == Task::Abort {
            return Ok(self.abort_growth());
        }
        if let Some(conflict) = self.topic_conflict() {
            return Ok(self.abort_for(conflict, memory));
        }
        match self.migration().phase {
            Phase::Fence => self.fence(memory),
            _ => self.prepare_growth(growth, memory),
        }
    }

    fn prepare_growth(&self, growth: Growth, memory: &mut Memory) -> Decision {
        memory.attempt_failed(self.settings.back_off, self.now.monotonic);
        let mut blockers = self.state.unreadable_nodes();
        blockers.extend(self.state.required_upgrades());
        blockers.extend(self.unready_producers());
        blockers.extend(self.awaited_members(|data| self.is_of_round(data)));
        blockers.extend(self.unaccepted_clients());
        self.await_clients(blockers, memory)?;
        self.state.ask(growth_queries(self.from))?;
        self.partition_count()?;
        self.unchanged_ends(growth, memory)?;
        if let Some((failed, left)) = memory.back_off(self.now.monotonic) {
            return Ok(wait(Blocker::BackOff { failed, left }));
        }
        if !self.has_passed_check(memory) {
            self.begin_check(memory)?;
        }
        self.await_baseline(memory)?;
        if let Some(refusal) = self.request_partitions(growth, true, memory)? {
            return Ok(self.abort_for(refusal, memory));
        }
        self.pause()
    }

    /// Stores the barrier once every client has paused.
    pub(super) fn store_barrier(&self, growth: Growth, memory: &mut Memory) -> Decision {
        self.await_producer_acks(AckPhase::Fence)?;
        let mut blockers = self.unaccepted_clients();
        if !without(Safeguard::MembersAcknowledgeFence) {
            blockers.extend(self.awaited_members(|data| self.has_acknowledged(data, AckPhase::Fence)));
        }
        wait_for_all(blockers)?;
        if without(Safeguard::CutBeforePartitions) {
            self.request_partitions(growth, false, memory)?;
        }
        let ends = self.unchanged_ends(growth, memory)?;
        let offsets = self.quiet_source_ends(memory)?;
        // Consumers ignore a barrier beyond the log end, so records sent with `acks=1` must be replicated first.
        if self.with_acked_offsets(&offsets) != offsets {
            return Err(wait(Blocker::EndsYoung { cluster: self.from.clone(), left: self.settings.quiet }));
        }
        let mut record = self.in_phase(Phase::Cut);
        let barriers = &mut record.topic.barriers;
        barriers.retain(|barrier| barrier.cluster != *self.from || divides(barrier, ends));
        barriers.push(Barrier {
            id: record.id.clone(),
            cluster: self.from.clone(),
            offsets,
            partitions: growth.after,
            ended_at_ms: 0,
        });
        Ok(self.commit(self.purpose("store the barrier"), record, vec![self.check_topic()?]))
    }

    /// Phase `cut`. A request without a response may take effect at any time, so only a refusal or the operator aborts.
    fn add_partitions(&self, growth: Growth, task: &Task, memory: &mut Memory) -> Decision {
        if growth.is_aborting && !without(Safeguard::PartitionRequestsExpire) {
            let since = *memory.grow.aborting_since.get_or_insert(self.now.monotonic);
            let left = (since + BrokerAction::LIMIT).saturating_sub(self.now.monotonic);
            if !left.is_zero() {
                return Ok(wait(Blocker::RollingBack { left }));
            }
        }
        if self.partition_count()? >= growth.after {
            return Ok(self.complete_growth());
        }
        if growth.is_aborting {
            return Ok(self.abort_growth());
        }
        if *task != Task::Abort {
            let Some(refusal) = self.request_partitions(growth, false, memory)? else {
                // Producers wait for brokers that have not learned of the partitions yet.
                return Ok(self.complete_growth());
            };
            memory.conflict = Some(refusal);
        }
        let record = self.migration().clone().with_growth_aborting();
        Ok(self.commit(self.purpose("stop requesting the partitions"), record, Vec::new()))
    }

    /// Succeeds with `None` once the brokers have accepted the request, or with their refusal.
    fn request_partitions(
        &self,
        growth: Growth,
        validate_only: bool,
        memory: &mut Memory,
    ) -> Decision<Option<Blocker>> {
        let (cluster, record_version) = (self.from.clone(), self.record.version);
        let failed = |reason| Blocker::Failed {
            cluster: self.from.clone(),
            what: "adding partitions".to_owned(),
            reason,
        };
        memory.grow.response.take_if(|(version, _)| *version != record_version);
        match memory.grow.response.clone().map(|(_, response)| response) {
            Some(PartitionResponse::Accepted) => Ok(None),
            Some(PartitionResponse::Refused(reason)) => Ok(Some(failed(reason))),
            Some(PartitionResponse::Failed(reason)) => {
                memory.grow.response = None;
                Err(wait(failed(reason)))
            }
            None => {
                let partitions = growth.after;
                memory.grow.request = Some(PartitionRequest {
                    cluster: cluster.clone(),
                    partitions,
                    validate_only,
                    record_version,
                });
                Err(wait(Blocker::AddingPartitions { cluster, partitions }))
            }
        }
    }

    fn partition_count(&self) -> Decision<usize> {
        let topic = self.state.topic_on(self.from)?;
        Ok(topic.ok_or_else(|| wait(Blocker::NoSuchTopic { cluster: self.from.clone() }))?.partitions)
    }

    /// Returns the offsets of every partition, or aborts if another tool has changed their number.
    fn unchanged_ends(&self, growth: Growth, memory: &mut Memory) -> Decision<&[PartitionEnds]> {
        let ends = self.state.ends(self.from)?;
        if ends.len() == growth.before {
            return Ok(ends);
        }
        Err(self.abort_for(Blocker::PartitionsChanged { was: growth.before, is: ends.len() }, memory))
    }

    fn awaited_members(&self, has_acknowledged: impl Fn(&RegistrationData) -> bool) -> Vec<Blocker> {
        let mut found = Vec::new();
        for group in self.state.groups.keys() {
            let members = self.state.sdk_consumers(group);
            let late = members.filter(|(_, data)| !has_acknowledged(data));
            found.extend(
                late.map(|(client, _)| Blocker::MemberSilent {
                    group: group.clone(),
                    client: client.clone(),
                }),
            );
        }
        found
    }

    fn unaccepted_clients(&self) -> Vec<Blocker> {
        if self.migration().legacy { Vec::new() } else { self.state.unordered_clients(self.topic) }
    }

    fn complete_growth(&self) -> Step {
        let mut record = self.migration().clone();
        for barrier in record.topic.barriers.iter_mut().filter(|barrier| barrier.id == record.id) {
            barrier.ended_at_ms = self.now.unix_ms;
        }
        self.commit(self.purpose("end"), record.without_growth(), Vec::new())
    }

    fn abort_for(&self, conflict: Blocker, memory: &mut Memory) -> Step {
        memory.conflict = Some(conflict);
        self.abort_growth()
    }

    fn abort_growth(&self) -> Step {
        let mut record = self.migration().clone();
        record.topic.barriers.retain(|barrier| barrier.id != record.id);
        self.commit(self.purpose("abort"), record.without_growth(), Vec::new())
    }
}

/// Returns `false` if the records before an earlier barrier have been deleted, alone or with their topic.
fn divides(barrier: &Barrier, ends: &[PartitionEnds]) -> bool {
    let has_records = |(partition, ends): (usize, &PartitionEnds)| {
        barrier.remainder(partition, None, Some(&(ends.start..ends.high))).is_some()
    };
    barrier.partitions <= ends.len() && ends.iter().enumerate().any(has_records)
}
