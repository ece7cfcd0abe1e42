//! How far a move is, for people and programs that look on.

use std::collections::BTreeMap;

use serde::Serialize;
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{
        self, AckPhase, Blocker, BrokerQuery, Client, GroupState, MigrationRequest, Mode, ObservedState,
        Phase, Record, Round, Step, Versioned, Warning, registration::RegistrationData,
    },
};

use super::json;

/// How far a move is. All clusters and phases are those of the registry when it was last read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MigrationProgress {
    /// The topic.
    #[serde(serialize_with = "json::text")]
    pub topic: TopicName,
    /// The move's id; empty before it has begun.
    pub id: String,
    /// Its phase; [`Phase::Idle`] before it has begun and once it has ended.
    #[serde(serialize_with = "json::text")]
    pub phase: Phase,
    /// What it promises.
    #[serde(serialize_with = "json::text")]
    pub mode: Mode,
    /// How often senders were asked to hold.
    pub round: u64,
    /// The cluster that the topic leaves.
    #[serde(serialize_with = "json::text_if_any")]
    pub from: Option<ClusterName>,
    /// The cluster that it goes to.
    #[serde(serialize_with = "json::text_if_any")]
    pub to: Option<ClusterName>,
    /// The cluster that is closed for writes and handled to its end in [`Phase::Closing`]: the source; of a move that was
    /// aborted after the target had been opened, the target.
    #[serde(serialize_with = "json::text_if_any")]
    pub left: Option<ClusterName>,
    /// Who began it, as he called himself.
    pub begun_by: String,
    /// When it began, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// What it waits for now, each in a sentence with what to do about it; empty while it goes on.
    #[serde(serialize_with = "json::texts")]
    pub waits_for: Vec<Blocker>,
    /// Who may use the topic on the source, by the clusters' ACLs, and not on the target, each in a sentence. Compared right
    /// before senders go over; the move does not wait for it.
    #[serde(serialize_with = "json::texts")]
    pub warnings: Vec<Warning>,
    /// Why the run cannot go on just now, if it is not for the move itself: the registry does not answer, or refuses.
    pub trouble: Option<String>,
    /// The groups that read the topic.
    pub groups: Vec<GroupProgress>,
    /// The clients that are registered now, producers first.
    pub clients: Vec<ClientProgress>,
}

/// How far a group is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupProgress {
    /// Its name.
    #[serde(serialize_with = "json::text")]
    pub name: GroupName,
    /// The cluster that it is on.
    #[serde(serialize_with = "json::text")]
    pub cluster: ClusterName,
    /// Offsets up to which it has yet to handle the cluster left behind, all partitions together; `None` while there are
    /// no marks, or nobody has asked.
    pub behind: Option<u64>,
    /// It went to the target without having handled the source.
    pub was_skipped: bool,
    /// Nothing is handled until it is resumed.
    pub is_suspended: bool,
    /// Members that are registered.
    pub members: usize,
}

/// A client and its answer to what the present phase asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClientProgress {
    /// The name of its node: address, instance, version and start of the client.
    pub node: String,
    /// What it does.
    pub role: ClientRole,
    /// Its answer.
    pub answer: AckStatus,
    /// The age of its oldest send in flight when it last said so, in milliseconds.
    pub oldest_in_flight_ms: u64,
}

/// What a client does with the topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ClientRole {
    /// It sends.
    Producer,
    /// It is a member of this group.
    Member(#[serde(serialize_with = "json::text")] GroupName),
}

/// What a client has said to what the present phase asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum AckStatus {
    /// Done.
    Given,
    /// The move waits for it.
    Awaited,
    /// The phase asks nothing of it.
    NotNeeded,
    /// It takes no part in moves: a Java client, or an SDK from before them.
    Impossible,
}

impl ClientProgress {
    /// Whether the move waits for this client.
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
        self.waits_for.iter().find_map(|obstacle| match *obstacle {
            Blocker::Copying { copied, total } => Some(CopyProgress { copied, total }),
            _ => None,
        })
    }

    /// As far as this was read, with what is to be done next.
    pub(super) fn new(topic: &TopicName, world: &ObservedState, step: &Step) -> Self {
        let record = world.current().map(|record| &record.value);
        let waits_for = match step {
            Step::Wait(obstacles) | Step::Refused(obstacles) => obstacles.clone(),
            _ => Vec::new(),
        };
        Self {
            waits_for,
            warnings: warnings(world, record).unwrap_or_default(),
            groups: groups(world, record),
            clients: clients(world, record),
            ..Self::of(topic, record)
        }
    }

    /// Describes the requested migration in place of the previous one, which the record holds until this one starts.
    pub(super) fn before_start(self, wanted: &MigrationRequest, world: &ObservedState) -> Self {
        Self {
            mode: wanted.mode.clone(),
            from: world.topic.as_ref().map(|entry| entry.value.cluster.clone()),
            to: Some(wanted.to.clone()),
            waits_for: self.waits_for,
            groups: groups(world, None),
            clients: self.clients,
            ..Self::of(&self.topic, None)
        }
    }

    /// What the record says alone.
    pub(super) fn of(topic: &TopicName, record: Option<&Record>) -> Self {
        Self {
            topic: topic.clone(),
            id: record.map(|record| record.id.clone()).unwrap_or_default(),
            phase: record.map_or(Phase::Idle, |record| record.phase.clone()),
            mode: record.map_or(Mode::Ordered, |record| record.mode.clone()),
            round: record.map_or(0, |record| record.round),
            from: record.and_then(|record| record.from.clone()),
            to: record.and_then(|record| record.to.clone()),
            left: record.and_then(|record| record.tail.clone()),
            begun_by: record.map(|record| record.coordinator.clone()).unwrap_or_default(),
            started_at_ms: record.map_or(0, |record| record.started_at_ms),
            waits_for: Vec::new(),
            warnings: Vec::new(),
            trouble: None,
            groups: Vec::new(),
            clients: Vec::new(),
        }
    }
}

/// What an operator should know of a move that runs; `None` as long as brokers were not asked.
pub(super) fn warnings(world: &ObservedState, record: Option<&Record>) -> Option<Vec<Warning>> {
    let record = record.filter(|record| record.is_running())?;
    if record.is_downgraded() {
        return Some(vec![Warning::Downgraded]);
    }
    world.warnings_between(record.from.as_ref()?, record.to.as_ref()?)
}

fn groups(world: &ObservedState, record: Option<&Record>) -> Vec<GroupProgress> {
    let of = |(name, node): (&GroupName, &Versioned<zms_core::metadata::GroupMeta>)| GroupProgress {
        name: name.clone(),
        cluster: node.value.cluster.clone(),
        behind: record.and_then(|record| behind(world, record, name)),
        was_skipped: world.parts.get(name).and_then(migration::NodeState::content).is_some_and(|part| {
            record.is_some_and(|record| record.id == part.value.id) && part.value.state == GroupState::Skipped
        }),
        is_suspended: node.value.suspend,
        members: world.members.get(name).map_or(0, BTreeMap::len),
    };
    world.groups.iter().map(of).collect()
}

/// How far a group is from the marks on the cluster left behind, as far as brokers were asked.
fn behind(world: &ObservedState, record: &Record, group: &GroupName) -> Option<u64> {
    let marks = world.marks.content().map(|marks| &marks.value).filter(|marks| marks.id == record.id)?;
    let (cluster, marks) = match record.phase {
        Phase::Drain => (record.from.as_ref()?, &marks.drain_to),
        Phase::Closing => (record.tail.as_ref()?, &marks.final_to),
        _ => return None,
    };
    let asked = BrokerQuery::Committed { cluster: cluster.clone(), group: group.clone() };
    let migration::BrokerResponse::Committed(commits) = world.facts.get(&asked)? else { return None };
    let left = marks.iter().enumerate().map(|(partition, mark)| {
        let position = commits.get(partition).and_then(Option::as_ref).map_or(0, |commit| commit.offset);
        u64::try_from(mark - position).unwrap_or_default()
    });
    Some(left.sum())
}

fn clients(world: &ObservedState, record: Option<&Record>) -> Vec<ClientProgress> {
    let running = record.filter(|record| record.is_running());
    let producers =
        world.producers.iter().map(|(node, client)| answered(node, client, running, ClientRole::Producer));
    let members = world.members.iter().flat_map(|(group, members)| {
        members
            .iter()
            .map(|(node, client)| answered(node, client, running, ClientRole::Member(group.clone())))
    });
    producers.chain(members).collect()
}

fn answered(node: &str, client: &Client, record: Option<&Record>, role: ClientRole) -> ClientProgress {
    let party = client.as_ref().filter(|client| client.takes_part());
    let answer = match (party, record) {
        (None, _) => AckStatus::Impossible,
        (Some(_), None) => AckStatus::NotNeeded,
        (Some(party), Some(record)) => answer(party, record, &role),
    };
    let oldest_in_flight_ms = client.as_ref().map_or(0, |client| client.oldest_in_flight_ms);
    ClientProgress { node: node.to_owned(), role, answer, oldest_in_flight_ms }
}

fn answer(client: &RegistrationData, record: &Record, role: &ClientRole) -> AckStatus {
    let ack = client.ack.as_ref();
    let given = match (&record.phase, role) {
        (Phase::Prepare, _) => ack.is_some_and(|ack| ack.is_ready(&record.id)),
        (Phase::Fence, ClientRole::Producer) => ack.is_some_and(|ack| ack.is_of(record, AckPhase::Fence)),
        (Phase::Settle, ClientRole::Producer) => ack.is_some_and(|ack| ack.is_of(record, AckPhase::Settle)),
        _ => return AckStatus::NotNeeded,
    };
    if given { AckStatus::Given } else { AckStatus::Awaited }
}

/// Whether a write has senders hold that did not before.
pub(super) fn begins_fence(before: Option<&Record>, after: &Record) -> bool {
    after.phase == Phase::Fence && before.is_none_or(|before| Round::of(before) != Round::of(after))
}
