//! Reads the topic and group state that the migration coordinator asks for.

use std::time::Duration;

use zms_core::{
    consumer::{assignor::MIGRATION_CLIENT_ID, commit_metadata::StartTag},
    metadata::name::{GroupName, TopicName},
    migration::{Commit, ConfigFence, GroupMembers, PartitionEnds, TopicFacts},
};

use crate::{
    engine::{ClusterAdmin, CommittedOffset, EngineError, TopicInfo},
    kafka::{
        admin::KafkaAdmin,
        ffi::{self, End, deadline, remaining},
        offsets::{log_ends, parse_committed},
    },
};

/// The topic settings that must be compared between the source and the target.
const COMPARED_SETTINGS: [&str; 6] = [
    ConfigFence::LIMIT,
    "min.insync.replicas",
    "retention.ms",
    "retention.bytes",
    "cleanup.policy",
    "message.timestamp.type",
];

pub(super) fn topic_facts(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<Option<TopicFacts>, EngineError> {
    let Some(info) = admin.topic(topic, timeout)? else { return Ok(None) };
    let mut settings = admin.topic_settings(topic, timeout)?;
    settings.retain(|name, _| COMPARED_SETTINGS.contains(&name.as_str()));
    let leaderless = info.leaderless.iter().filter_map(|partition| usize::try_from(*partition).ok());
    Ok(Some(TopicFacts { partitions: partition_count(&info), leaderless: leaderless.collect(), settings }))
}

pub(super) fn partition_ends(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<Vec<PartitionEnds>, EngineError> {
    let partitions: Vec<i32> = (0..admin.existing_topic(topic, timeout)?.partitions).collect();
    let ends = [End::Low, End::High, End::Stable];
    admin.request(timeout, |client, left| {
        let deadline = deadline(left);
        if let Some(ends) = admin.ends_read_ahead(topic, left) {
            return Ok(ends);
        }
        let [start, high, stable] = log_ends(client, topic.as_str(), &partitions, ends, remaining(deadline))?;
        let ends = start.into_iter().zip(high).zip(stable);
        Ok(ends.map(|((start, high), stable)| PartitionEnds { start, high, stable }).collect())
    })
}

pub(super) fn committed_offsets(
    admin: &KafkaAdmin,
    topic: &TopicName,
    group: &GroupName,
    timeout: Duration,
) -> Result<Vec<Option<Commit>>, EngineError> {
    let list = admin.partition_list(topic, timeout)?;
    let entries = admin.group_request(timeout, |client, left| {
        ffi::fetch_group_offsets(client, group.as_str(), &list, left)
    })?;
    let mut commits = vec![None; list.count()];
    for CommittedOffset { partition, offset, metadata } in parse_committed(entries)? {
        if let Some(commit) = usize::try_from(partition).ok().and_then(|index| commits.get_mut(index)) {
            *commit = Some(Commit { offset, tag: StartTag::of_commit(offset, &metadata) });
        }
    }
    Ok(commits)
}

/// With a `topic`, leaves out the members that consume only another one.
pub(super) fn group_members(
    admin: &KafkaAdmin,
    group: &GroupName,
    topic: Option<&TopicName>,
    timeout: Duration,
) -> Result<GroupMembers, EngineError> {
    let found = admin.group_request(timeout, |client, left| {
        ffi::describe_group(client, group.as_str(), topic.map(TopicName::as_str), left)
    })?;
    let names = found.iter().map(|member| format!("{} at {}", member.client_id, member.host));
    Ok(GroupMembers { count: found.len(), names: names.collect() })
}

/// Returns the members that may consume `topic`, other than coordinators.
pub(super) fn group_consumers(
    admin: &KafkaAdmin,
    group: &GroupName,
    topic: &TopicName,
    timeout: Duration,
) -> Result<GroupMembers, EngineError> {
    let mut names = group_members(admin, group, Some(topic), timeout)?.names;
    names.retain(|name| !name.starts_with(&format!("{MIGRATION_CLIENT_ID} at ")));
    Ok(GroupMembers { count: names.len(), names })
}

pub(super) fn partition_count(topic: &TopicInfo) -> usize {
    usize::try_from(topic.partitions).unwrap_or_default()
}
