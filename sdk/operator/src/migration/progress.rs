//! The progress of a migration, for display and monitoring.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use serde::Serialize;
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{
        self, AckPhase, Blocker, BrokerQuery, Client, GroupState, MigrationRequest, Mode, ObservedState,
        Phase, Record, Step, Versioned, Warning, registration::RegistrationData,
    },
};

use super::json;

/// A snapshot of a migration, as of the last reading of the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MigrationProgress {
    /// The topic.
    #[serde(serialize_with = "json::text")]
    pub topic: TopicName,
    /// The migration id. Empty before the start.
    pub id: String,
    /// The phase, which is [`Phase::Idle`] before the start and after the end.
    #[serde(serialize_with = "json::text")]
    pub phase: Phase,
    /// The ordering guarantee.
    #[serde(serialize_with = "json::text")]
    pub mode: Mode,
    /// The number of cutover attempts.
    pub round: u64,
    /// The source cluster.
    #[serde(serialize_with = "json::text_if_any")]
    pub from: Option<ClusterName>,
    /// The target cluster.
    #[serde(serialize_with = "json::text_if_any")]
    pub to: Option<ClusterName>,
    /// The cluster being closed in [`Phase::Closing`]. This is the source, or the target if the migration was
    /// aborted after reopening it.
    #[serde(serialize_with = "json::text_if_any")]
    pub left: Option<ClusterName>,
    /// The name of the coordinator that started the migration.
    pub begun_by: String,
    /// The start time in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// The conditions that the migration is waiting for. Empty while it advances.
    #[serde(serialize_with = "json::texts")]
    pub waits_for: Vec<Blocker>,
    /// Warnings such as differences in ACLs and topic configuration, which are compared just before the
    /// cutover. They do not delay the migration.
    #[serde(serialize_with = "json::texts")]
    pub warnings: Vec<Warning>,
    /// The registry error that is currently delaying the run.
    pub trouble: Option<String>,
    /// The topic's groups.
    pub groups: Vec<GroupProgress>,
    /// The registered clients, producers first.
    pub clients: Vec<ClientProgress>,
}

/// The progress of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupProgress {
    /// The group.
    #[serde(serialize_with = "json::text")]
    pub name: GroupName,
    /// The group's current cluster.
    #[serde(serialize_with = "json::text")]
    pub cluster: ClusterName,
    /// The group's lag behind the cutover or final offsets on the old cluster, summed over all partitions.
    /// `None` if those offsets or the group's commits are not known.
    pub behind: Option<u64>,
    /// The group switched without consuming the source.
    pub was_skipped: bool,
    /// The group is suspended.
    pub is_suspended: bool,
    /// The number of registered consumers.
    pub members: usize,
}

/// A registered client and its acknowledgement of the current phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientProgress {
    /// The registration name, which includes the client's address, instance, version and start time.
    pub node: String,
    /// The client's role.
    pub role: ClientRole,
    /// Whether the client has acknowledged the phase.
    pub answer: AckStatus,
    /// The last reported age of its oldest send in flight, in milliseconds.
    pub oldest_in_flight_ms: u64,
}

/// The role of a registered client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ClientRole {
    /// A producer.
    Producer,
    /// A consumer in this group.
    Member(#[serde(serialize_with = "json::text")] GroupName),
}

/// The state of a client's acknowledgement of the current phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum AckStatus {
    /// The client has acknowledged the phase.
    Given,
    /// The migration is waiting for the client.
    Awaited,
    /// The phase needs no acknowledgement from the client.
    NotNeeded,
    /// The client does not support migrations. It is one of ZMS's Java clients.
    Impossible,
}

impl ClientProgress {
    /// Returns `true` if the migration is waiting for this client.
    pub fn is_late(&self) -> bool {
        self.answer == AckStatus::Awaited
    }
}

/// The progress of a history copy, in source offsets over all partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CopyProgress {
    /// The offsets that have been copied.
    pub copied: u64,
    /// The offsets that the source retains. Grows while producers send.
    pub total: u64,
}

impl MigrationProgress {
    /// Returns the progress of the history copy while the migration waits for it.
    pub fn copy(&self) -> Option<CopyProgress> {
        self.waits_for.iter().find_map(|blocker| match *blocker {
            Blocker::Copying { copied, total } => Some(CopyProgress { copied, total }),
            _ => None,
        })
    }

    /// Describes the observed state, and the blockers of `step`.
    pub(super) fn new(topic: &TopicName, state: &ObservedState, step: &Step) -> Self {
        let record = state.migration();
        let waits_for = match step {
            Step::Wait(blockers) | Step::Refused(blockers) => blockers.clone(),
            _ => Vec::new(),
        };
        let mut clients = clients(state, record);
        let awaited: BTreeSet<_> = waits_for.iter().filter_map(Blocker::awaited_client).collect();
        for client in clients.iter_mut().filter(|client| awaited.contains(client.node.as_str())) {
            client.answer = AckStatus::Awaited;
        }
        Self {
            waits_for,
            warnings: warnings(state, record).into_iter().flatten().chain(delays(record)).collect(),
            groups: groups(state, record),
            clients,
            ..Self::of(topic, record)
        }
    }

    /// Describes the requested migration in place of the previous one, which the record holds until this one starts.
    pub(super) fn before_start(self, request: &MigrationRequest, state: &ObservedState) -> Self {
        Self {
            mode: request.mode.clone(),
            from: state.topic.as_ref().map(|entry| entry.value.cluster.clone()),
            to: Some(request.to.clone()),
            waits_for: self.waits_for,
            groups: groups(state, None),
            clients: self.clients,
            ..Self::of(&self.topic, None)
        }
    }

    /// Describes the record alone, without groups and clients.
    pub(super) fn of(topic: &TopicName, record: Option<&Record>) -> Self {
        let record = record.cloned().unwrap_or_default();
        Self {
            topic: topic.clone(),
            round: record.attempts(),
            id: record.id,
            phase: record.phase,
            mode: record.mode,
            from: record.from,
            to: record.to,
            left: record.tail,
            begun_by: record.coordinator,
            started_at_ms: record.started_at_ms,
            waits_for: Vec::new(),
            warnings: Vec::new(),
            trouble: None,
            groups: Vec::new(),
            clients: Vec::new(),
        }
    }
}

/// Returns the warnings of a running migration, or `None` if the brokers have not been queried.
pub(super) fn warnings(state: &ObservedState, record: Option<&Record>) -> Option<Vec<Warning>> {
    let record = record.filter(|record| record.is_running())?;
    if record.is_downgraded {
        return Some(vec![Warning::Downgraded]);
    }
    state.warnings_between(record.from.as_ref()?, record.to.as_ref()?)
}

/// Names the clients that have delayed a migration which has yet to cut over.
pub(super) fn delays(record: Option<&Record>) -> Option<Warning> {
    Warning::of_delays(record.filter(|record| matches!(record.phase, Phase::Prepare | Phase::Fence))?)
}

fn groups(state: &ObservedState, record: Option<&Record>) -> Vec<GroupProgress> {
    let of = |(name, node): (&GroupName, &Versioned<zms_core::metadata::GroupMeta>)| GroupProgress {
        name: name.clone(),
        cluster: node.value.cluster.clone(),
        behind: record.and_then(|record| behind(state, record, name)),
        was_skipped: record.is_some_and(|record| was_skipped(state, record, name)),
        is_suspended: node.value.suspend,
        members: state.members.get(name).map_or(0, BTreeMap::len),
    };
    state.groups.iter().map(of).collect()
}

pub(super) fn was_skipped(state: &ObservedState, record: &Record, group: &GroupName) -> bool {
    let stored = state.parts.get(group).and_then(migration::NodeState::content);
    stored.is_some_and(|stored| stored.value.id == record.id && stored.value.state == GroupState::Skipped)
}

/// Returns the group's lag on the old cluster, if its committed offsets were queried.
fn behind(state: &ObservedState, record: &Record, group: &GroupName) -> Option<u64> {
    let offsets =
        state.marks.content().map(|offsets| &offsets.value).filter(|offsets| offsets.id == record.id)?;
    let (cluster, offsets) = match record.phase {
        Phase::Drain => (record.from.as_ref()?, &offsets.drain_to),
        Phase::Closing => (record.tail.as_ref()?, &offsets.final_to),
        _ => return None,
    };
    let asked = BrokerQuery::committed(cluster, group);
    let migration::BrokerResponse::Committed(commits) = state.facts.get(&asked)? else { return None };
    let ends = match state.facts.get(&BrokerQuery::ends(cluster)) {
        Some(migration::BrokerResponse::Ends(ends)) => &ends[..],
        _ => &[],
    };
    let left = offsets.iter().enumerate().map(|(partition, mark)| {
        let position = commits.get(partition).and_then(Option::as_ref).map_or(0, |commit| commit.offset);
        ends.get(partition).map_or(position, |ends| ends.unread(Some(position)).start)..*mark
    });
    Some(count_offsets(left))
}

/// Returns the total length of the ranges. It saturates, because the registry may store any number as an offset.
pub(super) fn count_offsets(ranges: impl Iterator<Item = Range<i64>>) -> u64 {
    let ranges = ranges.filter(|range| !range.is_empty());
    ranges.map(|range| range.end.abs_diff(range.start)).fold(0, u64::saturating_add)
}

fn clients(state: &ObservedState, record: Option<&Record>) -> Vec<ClientProgress> {
    let running = record.filter(|record| record.is_running());
    let producers = state
        .producers
        .iter()
        .map(|(node, client)| client_progress(node, client, running, ClientRole::Producer));
    let members = state.members.iter().flat_map(|(group, members)| {
        members
            .iter()
            .map(|(node, client)| client_progress(node, client, running, ClientRole::Member(group.clone())))
    });
    producers.chain(members).collect()
}

fn client_progress(node: &str, client: &Client, record: Option<&Record>, role: ClientRole) -> ClientProgress {
    let answer = match (client, record) {
        (None, _) => AckStatus::Impossible,
        (Some(_), None) => AckStatus::NotNeeded,
        (Some(participant), Some(record)) => answer(participant, record, &role),
    };
    let oldest_in_flight_ms = client.as_ref().map_or(0, |client| client.oldest_in_flight_ms);
    ClientProgress { node: node.to_owned(), role, answer, oldest_in_flight_ms }
}

fn answer(client: &RegistrationData, record: &Record, role: &ClientRole) -> AckStatus {
    let ack = client.ack.as_ref();
    let given = match (&record.phase, role) {
        (Phase::Prepare, _) => ack.is_some_and(|ack| ack.is_ready(&record.id)),
        (Phase::Fence, _) if record.mode.is_grow() => {
            ack.is_some_and(|ack| ack.is_of(record, AckPhase::Fence))
        }
        (Phase::Fence, ClientRole::Producer) => ack.is_some_and(|ack| ack.is_of(record, AckPhase::Fence)),
        (Phase::Settle, ClientRole::Producer) => ack.is_some_and(|ack| ack.is_of(record, AckPhase::Settle)),
        _ => return AckStatus::NotNeeded,
    };
    if given { AckStatus::Given } else { AckStatus::Awaited }
}

/// Returns `true` if the change from `before` to `after` pauses producers.
pub(super) fn pauses_producers(before: Option<&Record>, after: &Record) -> bool {
    after.phase == Phase::Fence && before.is_none_or(|before| before.phase != Phase::Fence)
}

/// Returns whether a write is a cutover or an end, after which no pause follows.
pub(super) fn ends_pauses(before: Option<&Record>, after: &Record) -> bool {
    before.is_some_and(|before| before.phase.is_before_the_flip()) && !after.phase.is_before_the_flip()
}
