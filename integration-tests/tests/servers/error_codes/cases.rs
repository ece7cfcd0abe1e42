//! The calls of services and of the failover controller, each with the error fields that it reads.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use zms_core::migration::{AclFence, BrokerAction, BrokerQuery, ConfigFence, FenceQuery, WriteFence};
use zms_integration_tests::services::KafkaCluster;
use zms_sdk::producer::FailureKind;
use zms_sdk_client::engine::{Engine, NewTopic};

use super::clients::{Clients, FENCED, PARTITIONS, Properties, READ, WRITTEN, topic};

const METADATA: &str = "Metadata.ErrorCode";
const METADATA_TOPIC: &str = "Metadata.Topics.ErrorCode";
const METADATA_PARTITION: &str = "Metadata.Topics.Partitions.ErrorCode";
const ALL_METADATA: &[&str] = &[METADATA, METADATA_TOPIC, METADATA_PARTITION];
const COORDINATOR: &str = "FindCoordinator.ErrorCode";
const COMMIT: &str = "OffsetCommit.Topics.Partitions.ErrorCode";
const OFFSETS_GROUP: &str = "OffsetFetch.Groups.ErrorCode";
const OFFSETS_PARTITION: &str = "OffsetFetch.Groups.Topics.Partitions.ErrorCode";
const LIST_OFFSETS: &str = "ListOffsets.Topics.Partitions.ErrorCode";
const FETCH_PARTITION: &str = "Fetch.Responses.Partitions.ErrorCode";
const GROUP_HEARTBEAT: &str = "ConsumerGroupHeartbeat.ErrorCode";
const DESCRIBE_CLASSIC: &str = "DescribeGroups.Groups.ErrorCode";
const DESCRIBE_GROUP: &str = "ConsumerGroupDescribe.Groups.ErrorCode";
const CONFIGS: &str = "DescribeConfigs.Results.ErrorCode";

/// The broker does not know that a response was changed, so it keeps a failed member for a session timeout.
const CLASSIC: Properties = &[("session.timeout.ms", "4000"), ("heartbeat.interval.ms", "500")];
const CONSUMER_PROTOCOL: Properties = &[("group.protocol", "consumer")];
pub(super) const SASL: Properties = &[
    ("security.protocol", "SASL_PLAINTEXT"),
    ("sasl.mechanism", "PLAIN"),
    ("sasl.username", "ops"),
    ("sasl.password", KafkaCluster::PASSWORD),
];

pub(super) const CASES: &[Case] = &[
    Case::first("login", warm, &["SaslHandshake.ErrorCode", "SaslAuthenticate.ErrorCode"]).with(SASL),
    Case::first("first_send", send, &["ApiVersions.ErrorCode", "InitProducerId.ErrorCode"]),
    Case::first("first_send", send, ALL_METADATA),
    Case::later("send", send, &["Produce.Responses.PartitionResponses.ErrorCode"]),
    Case::later("meet", meet, &[METADATA, METADATA_TOPIC, METADATA_PARTITION, LIST_OFFSETS]).responses(2),
    Case::later("was_recreated", was_recreated, ALL_METADATA).responses(2),
    Case::later("write_access", write_access, ALL_METADATA).responses(3),
    Case::first("join", consume, &[COORDINATOR, "JoinGroup.ErrorCode", "SyncGroup.ErrorCode"]).with(CLASSIC),
    Case::first("join", consume, &[METADATA, METADATA_TOPIC, METADATA_PARTITION, LIST_OFFSETS]).with(CLASSIC),
    Case::later("consume", consume, &["Fetch.ErrorCode", FETCH_PARTITION]).with(CLASSIC),
    Case::later("consume", consume, &["Heartbeat.ErrorCode", COMMIT]).with(CLASSIC),
    Case::later("refresh", refresh, ALL_METADATA).with(CLASSIC).responses(2),
    Case::later("offsets", offsets, &[OFFSETS_GROUP, OFFSETS_PARTITION, LIST_OFFSETS]).with(CLASSIC),
    Case::later("new_epoch", new_epoch, &["OffsetForLeaderEpoch.Topics.Partitions.ErrorCode"]).with(CLASSIC),
    Case::later("leave", leave, &["LeaveGroup.ErrorCode"]).with(CLASSIC),
    Case::first("join_848", consume, &[GROUP_HEARTBEAT, METADATA, METADATA_TOPIC]).with(CONSUMER_PROTOCOL),
    Case::later("consume_848", consume, &[GROUP_HEARTBEAT, COMMIT]).with(CONSUMER_PROTOCOL),
    Case::later("offsets_848", offsets, &[OFFSETS_GROUP]).with(CONSUMER_PROTOCOL),
    Case::later("leave_848", leave, &[GROUP_HEARTBEAT]).with(CONSUMER_PROTOCOL),
    Case::first("probe", probe, &[METADATA, OFFSETS_GROUP]),
    Case::first("describe_group", describe_group, &[COORDINATOR, DESCRIBE_GROUP, DESCRIBE_CLASSIC]),
    Case::later("survey", survey, ALL_METADATA).responses(2),
    Case::later("ends", ends, &[METADATA, METADATA_TOPIC, METADATA_PARTITION, LIST_OFFSETS]).responses(2),
    Case::first("committed", committed, &[COORDINATOR, OFFSETS_GROUP, OFFSETS_PARTITION]),
    Case::first("remainder", remainder, &[FETCH_PARTITION]),
    Case::later("groups", groups, &["ListGroups.ErrorCode"]),
    Case::later("access", access, &["DescribeAcls.ErrorCode"]),
    Case::later("create", create, &["CreateTopics.Topics.ErrorCode", "CreatePartitions.Results.ErrorCode"]),
    Case::later("config_fence", config_fence, &[CONFIGS, "IncrementalAlterConfigs.Responses.ErrorCode"]),
    Case::later(
        "acl_fence",
        acl_fence,
        &["CreateAcls.Results.ErrorCode", "DeleteAcls.FilterResults.ErrorCode"],
    ),
    Case::later("acl_fence", acl_fence, &["DeleteAcls.FilterResults.MatchingAcls.ErrorCode"]),
    Case::first("standby", standby, &[DESCRIBE_CLASSIC, COMMIT]),
];

/// A call takes the timeout of each of its requests.
type Call = fn(&mut Clients<'_>, Duration) -> Result<()>;

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) call: Call,
    pub(super) fields: &'static [&'static str],
    pub(super) properties: Properties,
    pub(super) succeeds_first: bool,
    /// The errors begin in each of this many responses in turn, since an error may end the call.
    pub(super) responses: usize,
}

impl Case {
    /// The errors reach new clients.
    const fn first(name: &'static str, call: Call, fields: &'static [&'static str]) -> Self {
        Self { name, call, fields, properties: &[], succeeds_first: false, responses: 1 }
    }

    /// The errors reach clients on which the call has succeeded.
    const fn later(name: &'static str, call: Call, fields: &'static [&'static str]) -> Self {
        Self { succeeds_first: true, ..Self::first(name, call, fields) }
    }

    const fn with(self, properties: Properties) -> Self {
        Self { properties, ..self }
    }

    const fn responses(self, responses: usize) -> Self {
        Self { responses, ..self }
    }
}

fn warm(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.producer().warm(&topic(WRITTEN), timeout)?;
    Ok(())
}

fn send(clients: &mut Clients<'_>, _: Duration) -> Result<()> {
    clients.send(WRITTEN)
}

fn meet(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.producer().meet(&topic(WRITTEN), timeout);
    warm(clients, timeout)?;
    clients.send(WRITTEN)
}

fn was_recreated(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let was_recreated = clients.producer().was_recreated(&topic(WRITTEN), timeout)?;
    assert!(!was_recreated, "an error was taken for a new topic");
    Ok(())
}

fn write_access(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    Ok(clients.producer().check_write_access(&topic(WRITTEN), timeout)?)
}

fn consume(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.consume(timeout)
}

fn refresh(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let refreshed = clients.consumer().refresh_partitions(timeout);
    clients.consumer().topic_metadata(timeout).and(refreshed)?;
    clients.consume(timeout)
}

fn offsets(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let consumer = clients.consumer();
    consumer.committed(&PARTITIONS, timeout)?;
    let found = consumer.offsets_for_times(&PARTITIONS, 0, timeout);
    consumer.log_ranges(&PARTITIONS, timeout).and(found)?;
    clients.consume(timeout)
}

/// A consumer validates its position when the leader epoch rises, here from none to the real one.
fn new_epoch(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.consume(timeout)?;
    let no_epoch = clients.broker.set("Metadata.Topics.Partitions.LeaderEpoch", -1);
    clients.consumer().partitions(timeout)?;
    drop(no_epoch);
    clients.consumer().partitions(timeout)?;
    Ok(())
}

fn leave(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.close();
    clients.consume(timeout)
}

fn probe(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    Ok(clients.engine.probe_consumer(&clients.spec, timeout)?)
}

fn describe_group(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.engine.describe_group(&clients.spec, timeout)?;
    Ok(())
}

/// The controller replaces its client after a fatal error.
fn survey(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let survey = clients.controller().survey(&BTreeMap::from([(topic(READ), 1)]), timeout);
    if survey.as_ref().is_err_and(|error| error.kind == FailureKind::Fatal) {
        clients.close();
    }
    ensure!(survey?.is_some_and(|it| it.writes.len() == 1), "the survey lacks the topic");
    Ok(())
}

fn ends(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    ask(&BrokerQuery::Ends { cluster: clients.spec.cluster.name.clone() }, clients, timeout)
}

fn committed(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let cluster = clients.spec.cluster.name.clone();
    ask(&BrokerQuery::Committed { cluster, group: clients.spec.group.clone() }, clients, timeout)
}

fn remainder(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let cluster = clients.spec.cluster.name.clone();
    ask(&BrokerQuery::Remainder { cluster, partition: 0, from: 0, to: 1 }, clients, timeout)
}

fn access(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    ask(&BrokerQuery::Access { cluster: clients.spec.cluster.name.clone() }, clients, timeout)
}

fn ask(query: &BrokerQuery, clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.controller().answer(&topic(READ), query, timeout)?;
    Ok(())
}

fn groups(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    clients.controller().inspector().unwrap().groups(timeout)?;
    Ok(())
}

/// The broker only validates these requests, so that they can be repeated.
fn create(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let new =
        NewTopic { topic: topic("new"), partitions: 1, replication: Some(1), settings: BTreeMap::new() };
    clients.controller().create_topic(&new, true, timeout)?;
    clients.controller().add_partitions(&topic(WRITTEN), PARTITIONS.len() + 1, true, timeout)?;
    Ok(())
}

/// All trials share the topic, so none removes the fence.
fn config_fence(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let query = FenceQuery::new(clients.spec.cluster.name.clone());
    let support = clients.controller().fence_support(&topic(WRITTEN), &query, timeout);
    let mut fence = WriteFence::default();
    fence.config = Some(ConfigFence::default());
    clients.controller().set_fence(&topic(FENCED), &fence, timeout).and(support)?;
    Ok(())
}

/// ACLs need no existing topic, so each trial has its own.
fn acl_fence(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let topic = topic(clients.spec.group.as_str());
    let mut fence = WriteFence::default();
    fence.acl.insert(AclFence::default()).adds_deny = true;
    clients.controller().set_fence(&topic, &fence, timeout)?;
    clients.controller().remove_fence(&topic, &fence, timeout)?;
    Ok(())
}

fn standby(clients: &mut Clients<'_>, timeout: Duration) -> Result<()> {
    let cluster = clients.spec.cluster.name.clone();
    let group = clients.spec.group.clone();
    let member = clients.controller().join_standby(&topic(READ), &group, timeout)?.context("no standby")?;
    let offsets = vec![0; PARTITIONS.len()];
    let result = member.commit(BrokerAction::CommitAsMember {
        cluster,
        group,
        offsets,
        tag: None,
        aborted: Vec::new(),
    });
    member.leave();
    Ok(result?)
}
