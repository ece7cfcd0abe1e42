//! Phase `prepare`: waits until all clients are ready for the target, and then starts a cutover attempt.

use std::time::Duration;

use super::{
    Blocker, BrokerQuery, BrokerResponse, Safeguard, Step, WriteState,
    begin::is_same_cluster,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::Memory,
    readiness::ReadinessMemory,
    without,
};
use crate::{
    metadata::name::ClusterName,
    migration::{GroupRecord, Mode, Phase, Record, WriteOp, registration::RegistrationData},
};

impl StepContext<'_> {
    pub(super) fn prepare(&self, memory: &mut Memory) -> Decision {
        memory.attempt_failed(self.settings.back_off, self.now.monotonic);
        if !self.groups_without_record().is_empty() {
            // The queries before a check have not covered these groups.
            memory.readiness = ReadinessMemory::default();
            return self.adopt_late_groups();
        }
        let mut blockers = self.state.unreadable_nodes();
        blockers.extend(self.group_conflicts(&[self.from]));
        blockers.extend(self.state.mixed_groups());
        blockers.extend(self.state.required_upgrades());
        blockers.extend(self.unready_clients());
        self.await_clients(blockers, memory)?;
        if self.has_passed_check(memory) {
            self.await_baseline(memory)?;
            return self.pause();
        }
        self.state.ask(self.state.cutover_queries(self.from, self.to))?;
        let mut blockers = self.cluster_blockers()?;
        blockers.extend(self.foreign_members()?);
        if self.migration().mode == Mode::Strict {
            self.require_fence(memory)?;
            blockers.extend(self.open_transactions(self.from)?);
        }
        if !blockers.is_empty() {
            return Ok(Step::Wait(blockers));
        }
        if let Some((failed, left)) = memory.back_off(self.now.monotonic) {
            return Ok(wait(Blocker::BackOff { failed, left }));
        }
        if self.migration().mode == Mode::Fast {
            let round = self.migration().next_round();
            return self.fast_cutover(Record { round, ..self.in_phase(Phase::Settle) });
        }
        self.begin_check(memory)?;
        self.await_baseline(memory)?;
        self.pause()
    }

    fn fast_cutover(&self, record: Record) -> Decision {
        if without(Safeguard::Settling) {
            let ends = self.ends_now()?;
            let record = Record { phase: Phase::Drain, ..record };
            return self.cut_over(self.purpose("cut over without settling"), record, &ends);
        }
        let record = Record { topic_version: self.topic_node()?.version + 1, ..record };
        Ok(self.commit(self.purpose("cut over"), record, vec![self.set_topic()?]))
    }

    /// Adds the groups that were created after `init`. They start at the base offsets.
    pub(super) fn adopt_late_groups(&self) -> Decision {
        let group_records = self.late_group_records()?;
        let mut others: Vec<WriteOp> =
            if self.migration().phase.is_before_the_flip() { vec![self.check_topic()?] } else { Vec::new() };
        others.extend(group_records);
        Ok(self.commit(self.purpose("add late groups"), self.migration(), others))
    }

    pub(super) fn late_group_records(&self) -> Decision<Vec<WriteOp>> {
        let groups = self.groups_without_record();
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let offsets = self.cutover_offsets().ok_or_else(|| self.incomplete("the cutover offsets"))?;
        let group_record =
            |group| -> GroupRecord { self.new_group_record(group, offsets.base_start.clone()) };
        Ok(groups.into_iter().map(|group| self.put_group_record(group, &group_record(group))).collect())
    }

    pub(super) fn is_ready(&self, data: &RegistrationData) -> bool {
        data.ack.as_ref().is_some_and(|ack| ack.is_ready(&self.migration().id))
    }

    pub(super) fn unready_producers(&self) -> Vec<Blocker> {
        let mut found = Vec::new();
        let pauses = self.migration().mode != Mode::Fast;
        let is_checking = self.migration().is_checking();
        let limit_ms = self.hold_limit_ms();
        for (client, data) in self.state.sdk_producers() {
            if !self.is_ready(data) {
                found.push(Blocker::ProducerNotReady { client: client.clone() });
            } else if pauses && RegistrationData::is_slow(data.oldest_in_flight_ms, limit_ms) {
                found.push(Blocker::SlowProducer {
                    client: client.clone(),
                    age: Duration::from_millis(data.oldest_in_flight_ms),
                    limit: Duration::from_millis(limit_ms),
                });
            } else if is_checking && !self.is_of_round(data) {
                found.push(Blocker::ProducerSilent { client: client.clone() });
            }
        }
        found
    }

    fn unready_clients(&self) -> Vec<Blocker> {
        let mut found = self.unready_producers();
        for group in self.state.groups.keys() {
            let late = self.state.sdk_consumers(group).filter(|(_, data)| !self.is_ready(data));
            let late = late.filter(|_| !without(Safeguard::ReadyMembers));
            found.extend(
                late.map(|(client, _)| Blocker::MemberNotReady {
                    group: group.clone(),
                    client: client.clone(),
                }),
            );
        }
        found.extend(self.unaccepted_legacy_clients());
        found
    }

    pub(super) fn unaccepted_legacy_clients(&self) -> Vec<Blocker> {
        if self.migration().mode != Mode::Ordered || self.migration().legacy {
            return Vec::new();
        }
        let clients = self.state.legacy_clients(self.topic).into_iter();
        clients.map(|(path, client)| Blocker::Legacy { path, client }).collect()
    }

    fn cluster_blockers(&self) -> Decision<Vec<Blocker>> {
        let stated = [(self.from, &self.migration().from_kafka_id), (self.to, &self.migration().to_kafka_id)];
        let mut found: Vec<_> = stated
            .into_iter()
            .filter_map(|(cluster, stated)| self.changed_cluster_id(cluster, stated.as_ref()?))
            .collect();
        found.extend(self.too_few_partitions()?);
        self.state.ends(self.from)?;
        let opens_later = self.migration().mode == Mode::Strict && self.migration().was_closed;
        // Always queried: an unreachable target could not be reopened once the source is closed.
        let is_fit = match self.state.writes(self.to)? {
            WriteState::Open { .. } => true,
            WriteState::Closed => opens_later,
            WriteState::Changing => opens_later && self.migration().write_fence(self.to).is_some(),
        };
        if !is_fit {
            found.push(Blocker::NotYet { cluster: self.to.clone(), wanted: "open" });
        }
        Ok(found)
    }

    fn changed_cluster_id(&self, cluster: &ClusterName, stated: &str) -> Option<Blocker> {
        match self.state.facts.get(&BrokerQuery::Identity { cluster: cluster.clone() })? {
            BrokerResponse::Identity(found) if !is_same_cluster(found, stated) => {
                Some(Blocker::AnotherKafka {
                    cluster: cluster.clone(),
                    stated: stated.to_owned(),
                    found: found.clone(),
                })
            }
            _ => None,
        }
    }

    pub(super) fn too_few_partitions(&self) -> Decision<Option<Blocker>> {
        self.fewer_partitions_than(self.partitions_on(self.from)?)
    }

    fn partitions_on(&self, cluster: &ClusterName) -> Decision<usize> {
        let topic = self.state.topic_on(cluster)?;
        topic
            .map(|topic| topic.partitions)
            .ok_or_else(|| wait(Blocker::NoSuchTopic { cluster: cluster.clone() }))
    }

    pub(super) fn fewer_partitions_than(&self, from_count: usize) -> Decision<Option<Blocker>> {
        let to_count = self.partitions_on(self.to)?;
        let (from, to) = (self.from.clone(), self.to.clone());
        Ok((to_count < from_count).then_some(Blocker::FewerPartitions { from, from_count, to, to_count }))
    }

    pub(super) fn await_transactions(&self, cluster: &ClusterName) -> Decision<()> {
        wait_for_all(self.open_transactions(cluster)?)
    }

    fn open_transactions(&self, cluster: &ClusterName) -> Decision<Vec<Blocker>> {
        let open = self.state.ends(cluster)?.iter().enumerate().filter(|(_, ends)| ends.stable < ends.high);
        Ok(open
            .map(|(partition, ends)| Blocker::OpenTransaction {
                cluster: cluster.clone(),
                partition,
                stable: ends.stable,
            })
            .collect())
    }
}
