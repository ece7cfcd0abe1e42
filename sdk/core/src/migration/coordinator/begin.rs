//! The transition from `idle` to `init`: validates a migration request and writes the first record.

use std::time::Duration;

use super::{
    Blocker, BrokerAction, BrokerQuery, BrokerResponse, CoordinatorConfig, MigrationPlan, MigrationRequest,
    Now, ObservedState, Step, TopicFacts, Warning, WriteState,
    access::facts_of_access,
    context::{Decision, put, wait},
    memory::Memory,
};
use crate::{
    metadata::{
        TopicMeta,
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        ClosedCluster, ConfigFence, Mode, Phase, Record, Versioned, Write, WriteOp, write_fence::FencePlan,
    },
    stats::statistics::is_internal,
};

/// The inputs of a step before the migration has started.
pub(super) struct Beginning<'a> {
    pub(super) copy: super::copy::CopySettings,
    pub(super) topic: &'a TopicName,
    pub(super) settings: &'a CoordinatorConfig,
    pub(super) now: Now,
    pub(super) world: &'a ObservedState,
    pub(super) wanted: &'a MigrationRequest,
    /// The time since this coordinator's first step.
    pub(super) rested: Duration,
}

impl Beginning<'_> {
    pub(super) fn step(&self, memory: &mut Memory) -> Decision {
        let Some(node) = &self.world.topic else { return Ok(Step::Refused(vec![Blocker::NoTopic])) };
        let from = &node.value.cluster;
        let refusals = self.refusals_of_registry(&node.value);
        if !refusals.is_empty() {
            return Ok(Step::Refused(refusals));
        }
        self.world.ask(self.facts(from))?;
        let refusals = self.refusals_of_brokers(from);
        if !refusals.is_empty() {
            return Ok(Step::Refused(refusals));
        }
        if let Some(left) = self.rest_left() {
            return Ok(wait(Blocker::TooSoon { left }));
        }
        let fence = self.plan_fence(from, memory)?;
        if self.world.known_topic(&self.wanted.to).is_none() {
            return Ok(self.create_topic(from, memory));
        }
        let was_closed = match self.world.writes(&self.wanted.to)? {
            WriteState::Open { .. } => false,
            WriteState::Closed => true,
            WriteState::Changing if self.target_fence().is_some() => true,
            WriteState::Changing => {
                let cluster = self.wanted.to.clone();
                return Ok(wait(Blocker::NotYet { cluster, wanted: "open or closed" }));
            }
        };
        Ok(Step::Commit(self.write(node, was_closed, fence.as_ref())))
    }

    /// Evaluates the conditions of [`step`](Self::step) without writing.
    pub(super) fn survey(&self) -> MigrationPlan {
        let Some(node) = &self.world.topic else {
            return MigrationPlan { refusals: vec![Blocker::NoTopic], ..MigrationPlan::default() };
        };
        let from = &node.value.cluster;
        let mut refusals = self.refusals_of_registry(&node.value);
        let mut facts = self.facts(from);
        if !self.is_forced() {
            facts.extend(facts_of_access(from, &self.wanted.to));
        }
        if let Err(Step::Look(look)) = self.world.ask(facts) {
            return MigrationPlan { look, refusals, warnings: self.warnings_of_registry() };
        }
        refusals.extend(self.refusals_of_brokers(from));
        let mut warnings = self.warnings_of_registry();
        warnings.extend(self.rest_left().map(|left| Warning::WillRest { left }));
        warnings.extend(self.warnings_of_brokers(from));
        MigrationPlan { look: Vec::new(), refusals, warnings }
    }

    fn is_forced(&self) -> bool {
        self.wanted.mode == Mode::Forced
    }

    /// Returns the broker queries that validation needs. A dead source is not queried.
    fn facts(&self, from: &ClusterName) -> Vec<BrokerQuery> {
        let about = |cluster: &ClusterName| {
            let cluster = cluster.clone();
            [BrokerQuery::Identity { cluster: cluster.clone() }, BrokerQuery::Topic { cluster }]
        };
        let mut facts: Vec<BrokerQuery> = about(&self.wanted.to).into();
        if self.world.known_topic(&self.wanted.to).is_some() {
            facts.push(BrokerQuery::Writes { cluster: self.wanted.to.clone() });
        }
        if !self.is_forced() {
            facts.extend(about(from));
        }
        facts
    }

    fn refusals_of_registry(&self, node: &TopicMeta) -> Vec<Blocker> {
        let mut found = self.world.unreadable_nodes();
        let from = &node.cluster;
        if *from == self.wanted.to {
            found.push(Blocker::AlreadyThere { cluster: from.clone() });
        }
        // Producers of internal topics do not register, so they cannot be paused.
        if self.wanted.mode == Mode::Ordered && is_internal(self.topic.as_str()) {
            found.push(Blocker::NotRegistered);
        }
        let gated = node.gate.is_some().then(|| path::topic(self.topic));
        let gated_groups = self.world.groups.iter().filter(|(_, group)| group.value.gate.is_some());
        let gated = gated.into_iter().chain(gated_groups.map(|(name, _)| path::group(name)));
        found.extend(gated.map(|path| Blocker::Gated { path }));
        let elsewhere = self.world.groups.iter().filter(|(_, group)| group.value.cluster != *from);
        found.extend(elsewhere.map(|(group, node)| Blocker::GroupElsewhere {
            group: group.clone(),
            cluster: node.value.cluster.clone(),
            topic_on: from.clone(),
        }));
        if !self.is_forced() {
            found.extend(self.world.mixed_groups());
        }
        if !self.tolerates_legacy() {
            let clients = self.world.legacy_clients(self.topic).into_iter();
            found.extend(clients.map(|(path, client)| Blocker::Legacy { path, client }));
        }
        found
    }

    fn tolerates_legacy(&self) -> bool {
        self.wanted.legacy || matches!(self.wanted.mode, Mode::Strict | Mode::Forced)
    }

    fn refusals_of_brokers(&self, from: &ClusterName) -> Vec<Blocker> {
        let to = &self.wanted.to;
        let mut found: Vec<Blocker> =
            self.facts(from).into_iter().filter_map(|fact| self.silence(fact)).collect();
        if let (Some(one), Some(other)) = (self.identity(from), self.identity(to))
            && one == other
            && from != to
        {
            let (from, to) = (from.clone(), to.clone());
            found.push(Blocker::SameCluster { from, to, kafka_id: one.to_owned() });
        }
        let (source, target) = (self.world.known_topic(from), self.world.known_topic(to));
        match (source, target) {
            (Some(source), Some(target)) if target.partitions < source.partitions => {
                found.push(Blocker::FewerPartitions {
                    from: from.clone(),
                    from_count: source.partitions,
                    to: to.clone(),
                    to_count: target.partitions,
                });
            }
            (None, _) if found.is_empty() && !self.is_forced() => {
                found.push(Blocker::NoSuchTopic { cluster: from.clone() });
            }
            // Without the source, the partition count for a new topic is unknown.
            (None, None) if found.is_empty() => found.push(Blocker::NoSuchTopic { cluster: to.clone() }),
            _ => {}
        }
        found
    }

    fn silence(&self, fact: BrokerQuery) -> Option<Blocker> {
        match self.world.facts.get(&fact)? {
            BrokerResponse::Unreadable(reason) => Some(Blocker::NoAnswer { reason: reason.clone(), fact }),
            _ => None,
        }
    }

    fn identity(&self, cluster: &ClusterName) -> Option<&str> {
        match self.world.facts.get(&BrokerQuery::Identity { cluster: cluster.clone() })? {
            BrokerResponse::Identity(id) => Some(id),
            _ => None,
        }
    }

    /// Returns the remaining cooldown after the last migration. Clocks may differ, so it ends when either the
    /// stored end time or this coordinator's own wait says so.
    fn rest_left(&self) -> Option<Duration> {
        let last = self.world.current()?.value.past.last()?;
        let ago = Duration::from_millis(self.now.unix_ms.saturating_sub(last.ended_at_ms));
        let left = self.settings.rest.saturating_sub(ago.max(self.rested));
        (!left.is_zero()).then_some(left)
    }

    fn create_topic(&self, from: &ClusterName, memory: &mut Memory) -> Step {
        let source = self.world.known_topic(from).cloned().unwrap_or_default();
        let action = BrokerAction::CreateTopic {
            cluster: self.wanted.to.clone(),
            partitions: source.partitions,
            settings: source.settings,
        };
        match memory.take_failure(&action) {
            Some(reason) => wait(Blocker::Failed {
                cluster: self.wanted.to.clone(),
                what: "creating the topic".to_owned(),
                reason,
            }),
            None => Step::Broker { action, record_version: self.world.record.version() },
        }
    }

    fn warnings_of_registry(&self) -> Vec<Warning> {
        let mut found = Vec::new();
        if self.tolerates_legacy() {
            let clients = self.world.legacy_clients(self.topic).into_iter();
            found.extend(clients.map(|(path, client)| Warning::LegacyClient { path, client }));
        }
        for (group, node) in &self.world.groups {
            if self.world.parties_of(group).next().is_none() {
                found.push(Warning::NobodyAtGroup { group: group.clone() });
            }
            if node.value.suspend {
                found.push(Warning::Suspended { group: group.clone() });
            }
        }
        found
    }

    fn warnings_of_brokers(&self, from: &ClusterName) -> Vec<Warning> {
        let to = &self.wanted.to;
        // Forced mode does not query the source.
        let unknown = [from, to]
            .into_iter()
            .skip(usize::from(self.is_forced()))
            .filter(|cluster| self.identity(cluster).is_none());
        let mut found: Vec<_> =
            unknown.map(|cluster| Warning::UnknownIdentity { cluster: cluster.clone() }).collect();
        let source = self.world.known_topic(from);
        let is_compact = |facts: &TopicFacts| {
            facts.settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
        };
        found.extend(
            source
                .filter(|facts| is_compact(facts) && self.copy.initial().is_none())
                .map(|_| Warning::Compacted),
        );
        match (source, self.world.known_topic(to)) {
            (Some(source), Some(target)) => found.extend(differences(source, target)),
            (Some(source), None) => {
                let (cluster, partitions) = (to.clone(), source.partitions);
                found.push(Warning::WillBeCreated { cluster, partitions });
            }
            _ => {}
        }
        found.extend(self.world.warnings_of_access(from, to).into_iter().flatten());
        if matches!(self.world.writes(to), Ok(WriteState::Closed)) {
            found.push(Warning::WillBeOpened { cluster: to.clone() });
        }
        found
    }

    fn write(&self, node: &Versioned<TopicMeta>, was_closed: bool, fence: Option<&FencePlan>) -> Write {
        let last = self.world.current().map_or_else(Record::empty, |record| record.value.clone());
        let id = |cluster| self.identity(cluster).map(str::to_owned);
        let from = node.value.cluster.clone();
        let record = Record {
            id: self.wanted.id.as_str().to_owned(),
            phase: Phase::Init,
            mode: self.wanted.mode.clone(),
            round: 0,
            from_kafka_id: id(&from),
            to_kafka_id: id(&self.wanted.to),
            from: Some(from),
            to: Some(self.wanted.to.clone()),
            topic_version: node.version,
            tail: None,
            closed: ClosedCluster { from: false, to: was_closed, previous: last.closed.previous },
            was_closed,
            legacy: self.wanted.legacy,
            hold_limit_ms: u64::try_from(self.wanted.hold_limit.as_millis()).unwrap_or(u64::MAX),
            coordinator: self.settings.name.clone(),
            started_at_ms: self.now.unix_ms,
            touched: false,
            past: last.past,
            others: last.others,
        };
        let record = self.with_fence_plan(record, fence);
        let record = record.with_history_copy(self.copy.initial());
        let mut ops = vec![put(path::migration(self.topic), &self.world.record, record.encode())];
        // The topic or one of its groups may have changed cluster since it was read.
        if !super::without(super::Safeguard::CheckedBeginning) {
            ops.push(WriteOp::Check { path: path::topic(self.topic), version: node.version });
            let groups = self.world.groups.iter();
            ops.extend(
                groups
                    .map(|(group, node)| WriteOp::Check { path: path::group(group), version: node.version }),
            );
        }
        Write { purpose: format!("start migration {} of {}", record.id, self.topic), ops }
    }
}

impl ObservedState {
    /// Returns the differences in topic configuration and ACLs that may affect clients after a change from
    /// `from` to `to`, or `None` until both clusters have been queried.
    pub fn warnings_between(&self, from: &ClusterName, to: &ClusterName) -> Option<Vec<Warning>> {
        let mut found = self.warnings_of_access(from, to)?;
        let topics = self.known_topic(from).zip(self.known_topic(to));
        found.extend(topics.into_iter().flat_map(|(from, to)| differences(from, to)));
        Some(found)
    }
}

/// Returns the differences in partition count and configuration.
fn differences(source: &TopicFacts, target: &TopicFacts) -> Vec<Warning> {
    let mut found = Vec::new();
    if target.partitions > source.partitions {
        found.push(Warning::MorePartitions { from: source.partitions, to: target.partitions });
    }
    for (name, from) in &source.settings {
        let to = target.settings.get(name).map_or("", String::as_str);
        // The size limit of a fenced target belongs to the fence.
        if to != from && !(name == ConfigFence::LIMIT && ConfigFence::matches(Some(to), Some("gzip"))) {
            found.push(Warning::SettingDiffers { name: name.clone(), from: from.clone(), to: to.to_owned() });
        }
    }
    found
}
