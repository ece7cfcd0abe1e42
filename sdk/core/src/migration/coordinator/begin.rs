//! The transition from `idle` to `init`: validates a migration request and writes the first record.

use std::time::Duration;

use super::{
    Blocker, BrokerAction, BrokerQuery, BrokerResponse, CoordinatorConfig, MigrationPlan, MigrationRequest,
    Now, ObservedState, Safeguard, Step, TopicFacts, Warning, WriteState,
    access::access_queries,
    context::{Decision, wait},
    memory::Memory,
    without,
};
use crate::{
    metadata::{
        TopicMeta,
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        ClosedCluster, ConfigFence, FencePlan, Mode, Phase, Record, Terms, Versioned, Write, WriteOp,
    },
    stats::statistics::is_internal,
};

/// Compares two identities. That of a cluster without an id lists its brokers, which come and go.
pub(super) fn is_same_cluster(one: &str, other: &str) -> bool {
    one.split(',').any(|part| other.split(',').any(|it| it == part))
}

/// The inputs of a step before the migration has started.
pub(super) struct StartContext<'a> {
    pub(super) copy: super::copy::CopySettings,
    pub(super) topic: &'a TopicName,
    pub(super) settings: &'a CoordinatorConfig,
    pub(super) now: Now,
    pub(super) state: &'a ObservedState,
    pub(super) request: &'a MigrationRequest,
    pub(super) terms: &'a Terms,
    /// The time since this coordinator's first step.
    pub(super) waited: Duration,
}

impl StartContext<'_> {
    pub(super) fn step(&self, memory: &mut Memory) -> Decision {
        let Some(node) = &self.state.topic else { return Ok(Step::Refused(vec![Blocker::NoTopic])) };
        let from = &node.value.cluster;
        let refusals = self.registry_refusals(&node.value);
        if !refusals.is_empty() {
            return Ok(Step::Refused(refusals));
        }
        self.state.ask(self.queries(from))?;
        let refusals = self.broker_refusals(from);
        if !refusals.is_empty() {
            return Ok(Step::Refused(refusals));
        }
        if let Some(left) = self.cooldown_left() {
            return Ok(wait(Blocker::TooSoon { left }));
        }
        let fence = self.plan_fence(from, memory)?;
        if self.state.known_topic(&self.request.to).is_none() {
            return Ok(self.create_topic(from, memory));
        }
        let was_closed = match self.state.writes(&self.request.to)? {
            WriteState::Open { .. } => false,
            WriteState::Closed => true,
            WriteState::Changing if self.target_fence().is_some() => true,
            WriteState::Changing => {
                let cluster = self.request.to.clone();
                return Ok(wait(Blocker::NotYet { cluster, wanted: "open or closed" }));
            }
        };
        Ok(Step::Commit(self.write(node, was_closed, fence)))
    }

    /// Evaluates the conditions of [`step`](Self::step) without writing.
    pub(super) fn survey(&self) -> MigrationPlan {
        let Some(node) = &self.state.topic else {
            return MigrationPlan { refusals: vec![Blocker::NoTopic], ..MigrationPlan::default() };
        };
        let from = &node.value.cluster;
        let mut refusals = self.registry_refusals(&node.value);
        let mut queries = self.queries(from);
        if !self.is_forced() {
            queries.extend(access_queries(from, &self.request.to));
        }
        if let Err(Step::Look(look)) = self.state.ask(queries) {
            return MigrationPlan { look, refusals, warnings: self.registry_warnings() };
        }
        refusals.extend(self.broker_refusals(from));
        let mut warnings = self.registry_warnings();
        warnings.extend(self.cooldown_left().map(|left| Warning::WillRest { left }));
        warnings.extend(self.broker_warnings(from));
        MigrationPlan { look: Vec::new(), refusals, warnings }
    }

    fn is_forced(&self) -> bool {
        self.request.mode == Mode::Forced
    }

    /// Returns the broker queries that validation needs. A dead source is not queried.
    fn queries(&self, from: &ClusterName) -> Vec<BrokerQuery> {
        let about = |cluster: &ClusterName| {
            let cluster = cluster.clone();
            [BrokerQuery::Identity { cluster: cluster.clone() }, BrokerQuery::Topic { cluster }]
        };
        let mut queries: Vec<BrokerQuery> = about(&self.request.to).into();
        if self.state.known_topic(&self.request.to).is_some() {
            queries.push(BrokerQuery::Writes { cluster: self.request.to.clone() });
        }
        if !self.is_forced() {
            queries.extend(about(from));
        }
        queries
    }

    fn registry_refusals(&self, node: &TopicMeta) -> Vec<Blocker> {
        let mut found = self.state.unreadable_nodes();
        let from = &node.cluster;
        if *from == self.request.to {
            found.push(Blocker::AlreadyThere { cluster: from.clone() });
        }
        // Producers of internal topics do not register, so they cannot be paused.
        if self.request.mode == Mode::Ordered && is_internal(self.topic.as_str()) {
            found.push(Blocker::NotRegistered);
        }
        found.extend(self.state.routing_refusals(self.topic, node));
        if !self.is_forced() {
            found.extend(self.state.mixed_groups());
            found.extend(self.state.required_upgrades());
        }
        if !self.tolerates_legacy() {
            let clients = self.state.legacy_clients(self.topic).into_iter();
            found.extend(clients.map(|(path, client)| Blocker::Legacy { path, client }));
        }
        found
    }

    fn tolerates_legacy(&self) -> bool {
        self.request.legacy || matches!(self.request.mode, Mode::Strict | Mode::Forced)
    }

    fn broker_refusals(&self, from: &ClusterName) -> Vec<Blocker> {
        let to = &self.request.to;
        let mut found: Vec<Blocker> =
            self.queries(from).into_iter().filter_map(|query| self.query_failure(query)).collect();
        if let (Some(one), Some(other)) = (self.identity(from), self.identity(to))
            && is_same_cluster(one, other)
            && from != to
        {
            let (from, to) = (from.clone(), to.clone());
            found.push(Blocker::SameCluster { from, to, kafka_id: one.to_owned() });
        }
        let (source, target) = (self.state.known_topic(from), self.state.known_topic(to));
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

    fn query_failure(&self, query: BrokerQuery) -> Option<Blocker> {
        match self.state.facts.get(&query)? {
            BrokerResponse::Unreadable(reason) => {
                Some(Blocker::NoAnswer { reason: reason.clone(), fact: query })
            }
            _ => None,
        }
    }

    fn identity(&self, cluster: &ClusterName) -> Option<&str> {
        match self.state.facts.get(&BrokerQuery::Identity { cluster: cluster.clone() })? {
            BrokerResponse::Identity(id) => Some(id),
            _ => None,
        }
    }

    /// Returns the remaining cooldown after the last migration. Clocks may differ, so it ends when either the
    /// stored end time or this coordinator's own wait says so.
    fn cooldown_left(&self) -> Option<Duration> {
        let last = self.state.migration()?.topic.past.last()?;
        let ago = Duration::from_millis(self.now.unix_ms.saturating_sub(last.ended_at_ms));
        // Sends fail while a failover that nobody could follow is undone. That waits only until every request
        // of the last coordinator has expired, as a rollback does.
        let undoes_failover = self.is_forced() && self.state.migration()?.mode == Mode::Forced;
        let rest =
            if undoes_failover { self.settings.rest.min(BrokerAction::LIMIT) } else { self.settings.rest };
        let left = rest.saturating_sub(ago.max(self.waited));
        (!left.is_zero()).then_some(left)
    }

    fn create_topic(&self, from: &ClusterName, memory: &mut Memory) -> Step {
        let source = self.state.known_topic(from).cloned().unwrap_or_default();
        let action = BrokerAction::CreateTopic {
            cluster: self.request.to.clone(),
            partitions: source.partitions,
            settings: source.settings,
        };
        match memory.take_failure(&action) {
            Some(reason) => wait(Blocker::Failed {
                cluster: self.request.to.clone(),
                what: "creating the topic".to_owned(),
                reason,
            }),
            None => Step::Broker { action, record_version: self.state.record.version() },
        }
    }

    fn registry_warnings(&self) -> Vec<Warning> {
        let mut found = Vec::new();
        if self.tolerates_legacy() {
            let clients = self.state.legacy_clients(self.topic).into_iter();
            found.extend(clients.map(|(path, client)| Warning::LegacyClient { path, client }));
        }
        if self.is_forced() {
            found.extend(self.state.outdated_clients().into_iter().map(Warning::OutdatedClient));
        }
        for (group, node) in &self.state.groups {
            if self.state.sdk_consumers(group).next().is_none() {
                found.push(Warning::NobodyAtGroup { group: group.clone() });
            }
            if node.value.suspend {
                found.push(Warning::Suspended { group: group.clone() });
            }
        }
        found
    }

    fn broker_warnings(&self, from: &ClusterName) -> Vec<Warning> {
        let to = &self.request.to;
        // Forced mode does not query the source.
        let unknown = [from, to]
            .into_iter()
            .skip(usize::from(self.is_forced()))
            .filter(|cluster| self.identity(cluster).is_none());
        let mut found: Vec<_> =
            unknown.map(|cluster| Warning::UnknownIdentity { cluster: cluster.clone() }).collect();
        let source = self.state.known_topic(from);
        let is_compact = |topic: &TopicFacts| {
            topic.settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
        };
        found.extend(
            source
                .filter(|topic| is_compact(topic) && self.copy.initial().is_none())
                .map(|_| Warning::Compacted),
        );
        match (source, self.state.known_topic(to)) {
            (Some(source), Some(target)) => found.extend(differences(source, target)),
            (Some(source), None)
                if matches!(
                    self.state.facts.get(&BrokerQuery::topic(to)),
                    Some(BrokerResponse::Topic(None))
                ) =>
            {
                found.push(Warning::WillBeCreated { cluster: to.clone(), partitions: source.partitions });
            }
            _ => {}
        }
        found.extend(self.state.access_warnings(from, to).into_iter().flatten());
        if matches!(self.state.writes(to), Ok(WriteState::Closed)) {
            found.push(Warning::WillBeOpened { cluster: to.clone() });
        }
        found
    }

    fn write(&self, node: &Versioned<TopicMeta>, was_closed: bool, fence_plan: Option<FencePlan>) -> Write {
        let last = self.state.migration().cloned().unwrap_or_default();
        let id = |cluster| self.identity(cluster).map(str::to_owned);
        let (from, to) = (&node.value.cluster, &self.request.to);
        let mut record = Record {
            phase: Phase::Init,
            mode: self.request.mode.clone(),
            from_kafka_id: id(from),
            to_kafka_id: id(to),
            topic_version: node.version,
            closed: ClosedCluster { from: false, to: was_closed },
            was_closed,
            legacy: self.request.legacy,
            hold_limit_ms: u64::try_from(self.request.hold_limit.as_millis()).unwrap_or(u64::MAX),
            coordinator: self.settings.name.clone(),
            started_at_ms: self.now.unix_ms,
            terms: self.terms.clone(),
            fence_plan,
            ..last.next_migration(self.request.id.as_str(), from, to).with_history_copy(self.copy.initial())
        };
        if !was_closed {
            record.forget_fence(to);
        }
        let mut ops = vec![self.state.record.put(path::migration(self.topic), record.encode())];
        // The topic or one of its groups may have changed cluster since it was read.
        if !without(Safeguard::CheckedBeginning) {
            ops.push(WriteOp::Check { path: path::topic(self.topic), version: node.version });
            let groups = self.state.groups.iter();
            ops.extend(
                groups
                    .map(|(group, node)| WriteOp::Check { path: path::group(group), version: node.version }),
            );
        }
        Write { purpose: format!("start migration {} of {}", record.id, self.topic), ops }
    }
}

impl ObservedState {
    /// Finds the gray releases and the groups that send some clients to another cluster than the topic's.
    pub(super) fn routing_refusals(&self, topic: &TopicName, node: &TopicMeta) -> Vec<Blocker> {
        let (from, mut found) = (&node.cluster, Vec::new());
        let gated = node.gate.is_some().then(|| path::topic(topic));
        let gated_groups = self.groups.iter().filter(|(_, group)| group.value.gate.is_some());
        let gated = gated.into_iter().chain(gated_groups.map(|(name, _)| path::group(name)));
        found.extend(gated.map(|path| Blocker::Gated { path }));
        let elsewhere = self.groups.iter().filter(|(_, group)| group.value.cluster != *from);
        found.extend(elsewhere.map(|(group, node)| Blocker::GroupElsewhere {
            group: group.clone(),
            cluster: node.value.cluster.clone(),
            topic_on: from.clone(),
        }));
        found
    }

    /// Returns the differences in topic configuration and ACLs that may affect clients after a change from
    /// `from` to `to`, or `None` until both clusters have been queried.
    pub fn warnings_between(&self, from: &ClusterName, to: &ClusterName) -> Option<Vec<Warning>> {
        let mut found = self.access_warnings(from, to)?;
        let topics = self.known_topic(from).zip(self.known_topic(to));
        found.extend(topics.into_iter().flat_map(|(from, to)| differences(from, to)));
        Some(found)
    }
}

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
