//! Phase `prepare`: waits until all clients are ready for the target, and then starts a cutover attempt.

use std::time::Duration;

use super::{
    Blocker, BrokerQuery, BrokerResponse, Step, WriteState,
    access::facts_of_access,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::Memory,
};
use crate::{
    metadata::name::ClusterName,
    migration::{GroupRecord, Mode, Phase, Record, WriteOp, registration::RegistrationData},
};

impl StepContext<'_> {
    pub(super) fn prepare(&self, memory: &mut Memory) -> Decision {
        memory.fence_is_over(self.settings.back_off, self.now.monotonic);
        if !self.groups_without_part().is_empty() {
            return self.adopt_late_groups();
        }
        let mut obstacles = self.world.unreadable_nodes();
        obstacles.extend(self.foreign_groups(&[self.from]));
        obstacles.extend(self.world.mixed_groups());
        obstacles.extend(self.unready());
        if !obstacles.is_empty() {
            return Ok(Step::Wait(obstacles));
        }
        self.world.ask(self.facts_before_the_flip())?;
        obstacles.extend(self.unfit_clusters()?);
        obstacles.extend(self.foreign_members()?);
        if self.move_().mode == Mode::Strict {
            self.require_fence(memory)?;
            obstacles.extend(self.open_transactions(self.from)?);
        }
        if !obstacles.is_empty() {
            return Ok(Step::Wait(obstacles));
        }
        if let Some((failed, left)) = memory.back_off(self.now.monotonic) {
            return Ok(wait(Blocker::BackOff { failed, left }));
        }
        let round = self.move_().round + 1;
        if self.move_().mode == Mode::Fast {
            return self.fast_flip(Record { round, ..self.in_phase(Phase::Settle) });
        }
        let record = Record { round, ..self.in_phase(Phase::Fence) };
        Ok(self.commit(
            self.purpose(&format!("pause producers, round {round}")),
            record,
            vec![self.check_topic()?],
        ))
    }

    fn fast_flip(&self, record: Record) -> Decision {
        if super::without(super::Safeguard::Settling) {
            let ends = self.ends_now()?;
            let record = Record { phase: Phase::Drain, ..record };
            return self.flip(self.purpose("cut over without settling"), record, &ends);
        }
        let record = Record { topic_version: self.topic_node()?.version + 1, ..record };
        Ok(self.commit(self.purpose("cut over"), record, vec![self.set_topic()?]))
    }

    /// Adds the groups that were created after `init`. They start at the base offsets.
    pub(super) fn adopt_late_groups(&self) -> Decision {
        let parts = self.late_parts()?;
        let mut others: Vec<WriteOp> =
            if self.move_().phase.is_before_the_flip() { vec![self.check_topic()?] } else { Vec::new() };
        others.extend(parts);
        Ok(self.commit(self.purpose("add late groups"), self.move_(), others))
    }

    pub(super) fn late_parts(&self) -> Decision<Vec<WriteOp>> {
        let groups = self.groups_without_part();
        if groups.is_empty() {
            return Ok(Vec::new());
        }
        let marks = self.marks().ok_or_else(|| self.incomplete("the cutover offsets"))?;
        let part = |group| -> GroupRecord { self.new_part(group, marks.base_start.clone()) };
        Ok(groups.into_iter().map(|group| self.put_part(group, &part(group))).collect())
    }

    /// Returns a blocker for each client that is not ready.
    fn unready(&self) -> Vec<Blocker> {
        let id = &self.move_().id;
        let is_ready = |data: &RegistrationData| data.ack.as_ref().is_some_and(|ack| ack.is_ready(id));
        let mut found = Vec::new();
        for (client, data) in self.world.parties() {
            if !is_ready(data) {
                found.push(Blocker::ProducerNotReady { client: client.clone() });
            } else if RegistrationData::is_slow(data.oldest_in_flight_ms, self.move_().hold_limit_ms()) {
                found.push(Blocker::SlowProducer {
                    client: client.clone(),
                    age: Duration::from_millis(data.oldest_in_flight_ms),
                    limit: self.hold_limit(),
                });
            }
        }
        for group in self.world.groups.keys() {
            let late = self.world.parties_of(group).filter(|(_, data)| !is_ready(data));
            let late = late.filter(|_| !super::without(super::Safeguard::ReadyMembers));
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
        if self.move_().mode != Mode::Ordered || self.move_().legacy {
            return Vec::new();
        }
        let clients = self.world.legacy_clients(self.topic).into_iter();
        clients.map(|(path, client)| Blocker::Legacy { path, client }).collect()
    }

    /// Returns the queries that must succeed before producers are paused.
    fn facts_before_the_flip(&self) -> Vec<BrokerQuery> {
        let mut facts = vec![
            BrokerQuery::Writes { cluster: self.to.clone() },
            BrokerQuery::Ends { cluster: self.from.clone() },
        ];
        for cluster in [self.from, self.to] {
            facts.push(BrokerQuery::Identity { cluster: cluster.clone() });
            facts.push(BrokerQuery::Topic { cluster: cluster.clone() });
        }
        // ACL differences only cause warnings, since the principal may no longer be in use.
        facts.extend(facts_of_access(self.from, self.to));
        let groups = self.world.groups.keys().cloned();
        facts.extend(groups.map(|group| BrokerQuery::Members { cluster: self.to.clone(), group }));
        facts
    }

    fn unfit_clusters(&self) -> Decision<Vec<Blocker>> {
        let stated = [(self.from, &self.move_().from_kafka_id), (self.to, &self.move_().to_kafka_id)];
        let mut found: Vec<_> = stated
            .into_iter()
            .filter_map(|(cluster, stated)| self.another_kafka(cluster, stated.as_ref()?))
            .collect();
        found.extend(self.too_few_partitions()?);
        self.world.ends(self.from)?;
        let opens_later = self.move_().mode == Mode::Strict && self.move_().was_closed;
        // Always queried: an unreachable target could not be reopened once the source is closed.
        let is_fit = match self.world.writes(self.to)? {
            WriteState::Open { .. } => true,
            WriteState::Closed => opens_later,
            WriteState::Changing => opens_later && self.move_().write_fence(self.to).is_some(),
        };
        if !is_fit {
            found.push(Blocker::NotYet { cluster: self.to.clone(), wanted: "open" });
        }
        Ok(found)
    }

    fn another_kafka(&self, cluster: &ClusterName, stated: &String) -> Option<Blocker> {
        match self.world.facts.get(&BrokerQuery::Identity { cluster: cluster.clone() })? {
            BrokerResponse::Identity(found) if found != stated => Some(Blocker::AnotherKafka {
                cluster: cluster.clone(),
                stated: stated.clone(),
                found: found.clone(),
            }),
            _ => None,
        }
    }

    pub(super) fn too_few_partitions(&self) -> Decision<Option<Blocker>> {
        let count = |cluster: &ClusterName| -> Decision<usize> {
            let facts = self.world.topic_on(cluster)?;
            facts
                .map(|facts| facts.partitions)
                .ok_or_else(|| wait(Blocker::NoSuchTopic { cluster: cluster.clone() }))
        };
        let (from_count, to_count) = (count(self.from)?, count(self.to)?);
        let (from, to) = (self.from.clone(), self.to.clone());
        Ok((to_count < from_count).then_some(Blocker::FewerPartitions { from, from_count, to, to_count }))
    }

    pub(super) fn await_transactions(&self, cluster: &ClusterName) -> Decision<()> {
        wait_for_all(self.open_transactions(cluster)?)
    }

    /// Returns a blocker for each partition with an open transaction.
    fn open_transactions(&self, cluster: &ClusterName) -> Decision<Vec<Blocker>> {
        let open = self.world.ends(cluster)?.iter().enumerate().filter(|(_, ends)| ends.stable < ends.high);
        Ok(open
            .map(|(partition, ends)| Blocker::OpenTransaction {
                cluster: cluster.clone(),
                partition,
                stable: ends.stable,
            })
            .collect())
    }
}
