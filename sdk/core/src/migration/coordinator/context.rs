//! The inputs of one coordinator step, the choice of its phase, and the helpers that all phases share.

use std::borrow::Borrow;

use super::{
    Blocker, BrokerAction, BrokerQuery, BrokerResponse, Client, Commit, CoordinatorConfig, GroupMembers,
    NodeState, Now, ObservedState, OutdatedClient, PartitionEnds, Safeguard, SafetyOverrides, Step, Task,
    TopicFacts, WriteState, memory::Memory, without,
};
use crate::{
    metadata::{
        GroupMeta, TopicMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        CutoverOffsets, GroupKind, GroupRecord, GroupState, Phase, Record, Round, Versioned, Write, WriteOp,
        registration::RegistrationData,
    },
};

/// A result whose error is a prerequisite step, such as a broker query, so that `?` returns it early.
pub(super) type Decision<T = Step> = Result<T, Step>;

/// The inputs of one step of a running migration.
#[derive(Clone, Copy)]
pub(super) struct StepContext<'a> {
    pub(super) copy: super::copy::CopySettings,
    pub(super) topic: &'a TopicName,
    pub(super) settings: &'a CoordinatorConfig,
    pub(super) overrides: &'a SafetyOverrides,
    pub(super) time_offsets: &'a super::group_offsets::TimeOffsets,
    pub(super) without_offsets: &'a [GroupName],
    pub(super) write_limit: &'a super::batches::WriteLimit,
    pub(super) now: Now,
    pub(super) state: &'a ObservedState,
    pub(super) record: &'a Versioned<Record>,
    pub(super) from: &'a ClusterName,
    pub(super) to: &'a ClusterName,
}

/// A group that takes part in the migration, with its entry and its group record.
#[derive(Clone, Copy)]
pub(super) struct MigratingGroup<'a> {
    pub(super) name: &'a GroupName,
    pub(super) node: &'a Versioned<GroupMeta>,
    pub(super) record: &'a Versioned<GroupRecord>,
}

/// Fails with a step that waits for `blockers`, unless there are none.
pub(super) fn wait_for_all(blockers: Vec<Blocker>) -> Decision<()> {
    if blockers.is_empty() { Ok(()) } else { Err(Step::Wait(blockers)) }
}

pub(super) fn wait(blocker: Blocker) -> Step {
    Step::Wait(vec![blocker])
}

impl ObservedState {
    /// Requests those of the queries that have no response yet.
    pub(super) fn ask(&self, queries: Vec<BrokerQuery>) -> Decision<()> {
        let missing: Vec<BrokerQuery> =
            queries.into_iter().filter(|query| !self.facts.contains_key(query)).collect();
        if missing.is_empty() { Ok(()) } else { Err(Step::Look(missing)) }
    }

    /// Returns the response to a query. Fails with a step that sends the query, or that waits if the query failed.
    fn answer(&self, query: &BrokerQuery) -> Decision<&BrokerResponse> {
        match self.facts.get(query) {
            None => Err(Step::Look(vec![query.clone()])),
            Some(BrokerResponse::Unreadable(reason)) => {
                Err(wait(Blocker::NoAnswer { reason: reason.clone(), fact: query.clone() }))
            }
            Some(answer) => Ok(answer),
        }
    }

    pub(super) fn topic_on(&self, cluster: &ClusterName) -> Decision<Option<&TopicFacts>> {
        let query = BrokerQuery::topic(cluster);
        let BrokerResponse::Topic(topic) = self.answer(&query)? else { return Err(mismatch(query)) };
        Ok(topic.as_ref())
    }

    pub(super) fn ends(&self, cluster: &ClusterName) -> Decision<&[PartitionEnds]> {
        let query = BrokerQuery::ends(cluster);
        let BrokerResponse::Ends(ends) = self.answer(&query)? else { return Err(mismatch(query)) };
        Ok(ends)
    }

    pub(super) fn writes(&self, cluster: &ClusterName) -> Decision<&WriteState> {
        let query = BrokerQuery::writes(cluster);
        let BrokerResponse::Writes(writes) = self.answer(&query)? else { return Err(mismatch(query)) };
        Ok(writes)
    }

    pub(super) fn committed(&self, cluster: &ClusterName, group: &GroupName) -> Decision<&[Option<Commit>]> {
        let query = BrokerQuery::committed(cluster, group);
        let BrokerResponse::Committed(commits) = self.answer(&query)? else { return Err(mismatch(query)) };
        Ok(commits)
    }

    pub(super) fn live_members(&self, cluster: &ClusterName, group: &GroupName) -> Decision<&GroupMembers> {
        let query = BrokerQuery::Members { cluster: cluster.clone(), group: group.clone() };
        let BrokerResponse::Members(members) = self.answer(&query)? else { return Err(mismatch(query)) };
        Ok(members)
    }

    pub(super) fn has_remainder(&self, query: BrokerQuery) -> Decision<bool> {
        let BrokerResponse::Remainder(some) = self.answer(&query)? else { return Err(mismatch(query)) };
        Ok(*some)
    }

    pub(super) fn members_of(&self, group: &GroupName) -> impl Iterator<Item = (&String, &Client)> {
        self.members.get(group).into_iter().flatten()
    }

    /// Returns the registered consumers of a group that use this SDK. A failover may meet outdated ones,
    /// which follow its phases like the others.
    pub(super) fn sdk_consumers(
        &self,
        group: &GroupName,
    ) -> impl Iterator<Item = (&String, &RegistrationData)> {
        self.members_of(group).filter_map(|(name, client)| Some((name, client.as_ref()?)))
    }

    /// Returns the registered producers that use this SDK.
    pub(super) fn sdk_producers(&self) -> impl Iterator<Item = (&String, &RegistrationData)> {
        self.producers.iter().filter_map(|(name, client)| Some((name, client.as_ref()?)))
    }

    /// Returns the entry path and registration name of each of ZMS's Java clients.
    pub(super) fn legacy_clients(&self, topic: &TopicName) -> Vec<(String, String)> {
        let of = |path: String, clients: &std::collections::BTreeMap<String, Client>| {
            let legacy = clients.iter().filter(|(_, client)| client.is_none());
            legacy.map(|(name, _)| (path.clone(), name.clone())).collect::<Vec<_>>()
        };
        let mut found = of(path::topic(topic), &self.producers);
        let members = self.members.iter().filter(|(group, _)| self.groups.contains_key(*group));
        found.extend(members.flat_map(|(group, clients)| of(path::group(group), clients)));
        found
    }

    /// Names each registered client that is older than release 0.1.5. No flag accepts such a client: the
    /// precautions for Java clients recognise them by their empty registrations, and would not cover it.
    pub fn outdated_clients(&self) -> Vec<OutdatedClient> {
        let producers = self.sdk_producers().map(|client| (None, client));
        let members = self
            .groups
            .keys()
            .flat_map(|group| self.sdk_consumers(group).map(move |client| (Some(group), client)));
        producers
            .chain(members)
            .filter(|(_, (_, data))| data.is_outdated() && !without(Safeguard::CurrentClients))
            .map(|(group, (node, _))| OutdatedClient { group: group.cloned(), node: node.clone() })
            .collect()
    }

    /// Returns a blocker for each of the [`outdated_clients`](Self::outdated_clients).
    pub(super) fn required_upgrades(&self) -> Vec<Blocker> {
        self.outdated_clients().into_iter().map(Blocker::OutdatedClient).collect()
    }

    /// Finds groups that mix broadcast and ordinary consumers, which migrate differently.
    pub(super) fn mixed_groups(&self) -> Vec<Blocker> {
        let groups = self.groups.iter().filter(|(_, node)| !node.value.broadcast);
        let mixed = groups.filter_map(|(group, _)| {
            let (all, some): (Vec<_>, Vec<_>) =
                self.members_of(group).partition(|(_, client)| is_broadcast(client));
            let (handles_all, shares) = (all.first()?.0.clone(), some.first()?.0.clone());
            Some(Blocker::MixedGroup { group: group.clone(), handles_all, shares })
        });
        mixed.collect()
    }

    pub(super) fn unreadable_nodes(&self) -> Vec<Blocker> {
        let nodes = self.unreadable.iter();
        nodes
            .map(|(path, reason)| Blocker::Unreadable { path: path.clone(), reason: reason.clone() })
            .collect()
    }
}

/// Returns `true` if the client has registered as a broadcast consumer.
pub(super) fn is_broadcast(client: &Client) -> bool {
    client.as_ref().is_some_and(|data| data.broadcast)
}

/// Reports a driver bug: the response has the wrong variant.
fn mismatch(query: BrokerQuery) -> Step {
    wait(Blocker::NoAnswer { fact: query, reason: "the response does not match the query".to_owned() })
}

impl<'a> StepContext<'a> {
    /// Decides the next step of the phase. `recovery.rs` wraps it.
    pub(super) fn step(&self, task: &Task, memory: &mut Memory) -> Decision {
        if self.migration().mode.is_grow() {
            return self.grow(task, memory);
        }
        let can_abort = matches!(self.migration().phase, Phase::Init | Phase::Prepare | Phase::Fence);
        if *task == Task::Abort {
            if can_abort {
                return self.abort();
            }
            let phase = self.migration().phase.to_string();
            let is_aborting =
                self.migration().phase == Phase::Closing && self.migration().tail.as_ref() == Some(self.to);
            if !is_aborting {
                return Ok(Step::Refused(vec![Blocker::TooLate { phase }]));
            }
        }
        if can_abort && let Some(conflict) = self.topic_conflict() {
            memory.conflict = Some(conflict);
            return self.abort();
        }
        if let Some(step) = self.copy_step(memory)? {
            return Ok(step);
        }
        if self.is_forced_now() {
            return self.force(memory);
        }
        if let Some(step) = self.end_without_source().or_else(|| self.skip_in_closing()) {
            return Ok(step);
        }
        match self.migration().phase {
            Phase::Init => self.init(memory),
            Phase::Prepare => self.prepare(memory),
            Phase::Fence => self.fence(memory),
            Phase::Cut => self.cut(memory),
            Phase::Settle => self.settle(),
            Phase::Drain => self.drain(memory),
            Phase::Closing => self.closing(memory),
            Phase::Idle | Phase::Unknown(_) => Ok(Step::Wait(Vec::new())),
        }
    }

    pub(super) fn migration(&self) -> &'a Record {
        &self.record.value
    }

    pub(super) fn round(&self) -> Round {
        Round::of(self.migration())
    }

    /// Returns the cutover offsets if they belong to this migration.
    pub(super) fn cutover_offsets(&self) -> Option<&'a CutoverOffsets> {
        let offsets = self.state.marks.content().map(|offsets| &offsets.value);
        offsets.filter(|offsets| offsets.id == self.migration().id)
    }

    /// Returns a group's record if it belongs to this migration.
    pub(super) fn group_record(&self, group: &GroupName) -> Option<&'a Versioned<GroupRecord>> {
        let group_record = self.state.parts.get(group).and_then(NodeState::content);
        group_record.filter(|stored| stored.value.belongs_to(&self.migration().id))
    }

    pub(super) fn topic_node(&self) -> Decision<&'a Versioned<TopicMeta>> {
        self.state.topic.as_ref().ok_or_else(|| wait(Blocker::NoTopic))
    }

    /// Returns a step that writes `record` and `others` in one transaction.
    pub(super) fn commit(&self, purpose: String, record: impl Borrow<Record>, others: Vec<WriteOp>) -> Step {
        let path = path::migration(self.topic);
        let set = WriteOp::Set { path, data: record.borrow().encode(), version: self.record.version };
        Step::Commit(Write { purpose, ops: std::iter::once(set).chain(others).collect() })
    }

    pub(super) fn purpose(&self, what: &str) -> String {
        format!("{what}, migration {} of {}", self.migration().id, self.topic)
    }

    pub(super) fn incomplete(&self, what: &'static str) -> Step {
        wait(Blocker::Incomplete { phase: self.migration().phase.to_string(), what })
    }

    pub(super) fn in_phase(&self, phase: Phase) -> Record {
        Record { phase, ..self.migration().clone() }
    }

    pub(super) fn check_topic(&self) -> Decision<WriteOp> {
        let version = self.topic_node()?.version;
        Ok(WriteOp::Check { path: path::topic(self.topic), version })
    }

    pub(super) fn check_groups(&self) -> impl Iterator<Item = WriteOp> + 'a {
        let groups = self.state.groups.iter();
        groups.map(|(group, node)| WriteOp::Check { path: path::group(group), version: node.version })
    }

    pub(super) fn put_offsets(&self, offsets: &CutoverOffsets) -> WriteOp {
        self.state.marks.put(path::migration_offsets(self.topic), offsets.encode())
    }

    pub(super) fn put_group_record(&self, group: &GroupName, group_record: &GroupRecord) -> WriteOp {
        let path = path::migration_group(self.topic, group);
        self.state.parts.get(group).unwrap_or(&NodeState::Missing).put(path, group_record.encode())
    }

    pub(super) fn set_topic(&self) -> Decision<WriteOp> {
        let node = self.topic_node()?;
        let mut meta = node.value.clone();
        meta.cluster = self.to.clone();
        Ok(WriteOp::Set { path: path::topic(self.topic), data: meta.encode(), version: node.version })
    }

    /// Returns the operations that point a group at `cluster` and mark it as switched.
    pub(super) fn set_group(&self, group: MigratingGroup<'_>, cluster: &ClusterName) -> [WriteOp; 2] {
        let mut entry = group.node.value.clone();
        entry.cluster = cluster.clone();
        let group_record = GroupRecord { state: GroupState::Moved, ..group.record.value.clone() };
        [
            WriteOp::Set { path: path::group(group.name), data: entry.encode(), version: group.node.version },
            self.put_group_record(group.name, &group_record),
        ]
    }

    /// Returns the groups that have a group record in this migration and are still in the registry.
    pub(super) fn migrating_groups(&self) -> impl Iterator<Item = MigratingGroup<'a>> {
        let context = *self;
        let groups = self.state.groups.iter();
        groups.filter_map(move |(name, node)| {
            Some(MigratingGroup { name, node, record: context.group_record(name)? })
        })
    }

    /// Returns a conflict unless the topic's entry names `needed`.
    pub(super) fn topic_conflict_with(&self, needed: &ClusterName) -> Option<Blocker> {
        let found = match &self.state.topic {
            None => "nothing".to_owned(),
            Some(node) if node.value.cluster == *needed => return None,
            Some(node) => format!("cluster {}", node.value.cluster),
        };
        Some(Blocker::Conflict { path: path::topic(self.topic), found, needed: format!("cluster {needed}") })
    }

    /// Returns a step that performs `action`, or that waits once if the action has just failed.
    pub(super) fn act(&self, action: BrokerAction, memory: &mut Memory) -> Step {
        match memory.take_failure(&action) {
            Some(reason) => wait(Blocker::Failed {
                cluster: action.cluster().clone(),
                what: describe_action(&action),
                reason,
            }),
            None => Step::Broker { action, record_version: Some(self.record.version) },
        }
    }

    /// Detects an external change of the topic's entry. Valid only before the cutover; afterwards only the
    /// entry's cluster matters.
    pub(super) fn topic_conflict(&self) -> Option<Blocker> {
        let path = path::topic(self.topic);
        let needed = format!("cluster {} at version {}", self.from, self.migration().topic_version);
        let found = match &self.state.topic {
            None => "nothing".to_owned(),
            Some(node) if node.version == self.migration().topic_version || self.is_rewrite(node) => {
                return None;
            }
            Some(node) => format!("cluster {} at version {}", node.value.cluster, node.version),
        };
        Some(Blocker::Conflict { path, found, needed })
    }

    /// Whether the entry was saved again with the same route, as ZMS's console does on every edit. Two writes can hide a
    /// switch to the target and back, which reorders records.
    fn is_rewrite(&self, node: &Versioned<TopicMeta>) -> bool {
        node.value.cluster == *self.from
            && node.value.gate.is_none()
            && Some(node.version) == self.migration().topic_version.checked_add(1)
            && !without(Safeguard::TolerateRewrite)
    }

    /// Returns a conflict for each group whose cluster is not in `allowed`.
    pub(super) fn group_conflicts(&self, allowed: &[&ClusterName]) -> Vec<Blocker> {
        let foreign = self.state.groups.iter().filter(|(_, node)| !allowed.contains(&&node.value.cluster));
        let conflict = |(group, node): (&GroupName, &Versioned<GroupMeta>)| Blocker::Conflict {
            path: path::group(group),
            found: format!("cluster {}", node.value.cluster),
            needed: format!(
                "cluster {}",
                allowed.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(" or ")
            ),
        };
        foreign.map(conflict).collect()
    }

    /// Returns `true` if the group has consumers that support migrations and commit the group's offsets.
    pub(super) fn has_sdk_consumers(&self, group: &GroupName) -> bool {
        !self.is_broadcast(group) && self.state.sdk_consumers(group).any(|(_, data)| !data.broadcast)
    }

    /// Returns `true` if the group's entry or all of its registered consumers declare broadcast. A group
    /// without consumers keeps the kind in its group record.
    pub(super) fn is_broadcast(&self, group: &GroupName) -> bool {
        let mut members = self.state.members_of(group).peekable();
        if self.state.groups.get(group).is_some_and(|node| node.value.broadcast) {
            true
        } else if members.peek().is_none() {
            self.group_record(group).is_some_and(|stored| stored.value.kind == GroupKind::Broadcast)
        } else {
            members.all(|(_, client)| is_broadcast(client))
        }
    }

    /// Returns the group's committed offset. The group record substitutes for a missing or invalid commit.
    pub(super) fn committed_offset(
        &self,
        group: &GroupName,
        cluster: &ClusterName,
        partition: usize,
    ) -> Decision<Option<i64>> {
        let commits = self.state.committed(cluster, group)?;
        let commit = commits.get(partition).and_then(Option::as_ref).filter(|commit| self.is_valid(commit));
        let (commit, group_record) =
            (commit.map(|commit| commit.offset), self.group_record(group).map(|stored| &stored.value));
        if cluster == self.to {
            return Ok(commit.max(group_record.and_then(|stored| stored.start_at.get(partition).copied())));
        }
        Ok(commit
            .or_else(|| group_record.and_then(|stored| stored.from_at.get(partition).copied().flatten())))
    }

    /// Returns `false` for a start offset that an aborted migration committed.
    pub(super) fn is_valid(&self, commit: &Commit) -> bool {
        commit.tag.as_ref().is_none_or(|tag| !self.migration().was_aborted(tag.as_str()))
    }
}

pub(super) fn describe_action(action: &BrokerAction) -> String {
    match action {
        BrokerAction::CreateTopic { .. } => "creating the topic".to_owned(),
        BrokerAction::Close { .. } => "closing the topic for writes".to_owned(),
        BrokerAction::Open { .. } => "opening the topic for writes".to_owned(),
        BrokerAction::CommitAsMember { group, .. } => {
            format!("committing the start offsets of group {group}")
        }
    }
}
