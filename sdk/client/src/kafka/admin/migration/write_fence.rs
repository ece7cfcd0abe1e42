//! Sets, removes and observes a topic's write fence.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use zms_core::{
    metadata::name::TopicName,
    migration::{ConfigFence, WriteFence, WriteState},
};

use super::{
    fence_support::{check_acls_are_visible, config_fence},
    topic_config::config_entries,
};
use crate::{
    engine::{ClusterAdmin, EngineError, FailureKind},
    kafka::{
        admin::KafkaAdmin,
        error::{failure, from_code, in_context},
        ffi::{self, ConfigEntry, ErrorCode, FenceAcl, Resource, deadline},
    },
};

const LIMIT: &str = ConfigFence::LIMIT;
const COMPRESSION: &str = ConfigFence::COMPRESSION;
/// The interval between checks whether a change has reached the leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The parts of a fence as one broker sees them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct BrokerView {
    own_limit: Option<String>,
    has_fence_config: bool,
    has_deny: bool,
    has_allow: bool,
}

impl BrokerView {
    fn of(entries: &[ConfigEntry]) -> Self {
        let own_limit = own_value(entries, LIMIT);
        let has_fence_config =
            ConfigFence::matches(own_limit.as_deref(), own_value(entries, COMPRESSION).as_deref());
        Self { own_limit, has_fence_config, ..Self::default() }
    }

    /// The limit still rejects nearly every record after an operator has reset only the compression.
    fn has_limit_of(&self, config: &ConfigFence) -> bool {
        let is_set =
            self.own_limit.as_deref().is_some_and(|limit| config.settings().contains(&(LIMIT, limit)));
        self.has_fence_config || (is_set && self.own_limit != config.previous_limit)
    }

    fn writes(&self, fence: &WriteFence) -> WriteState {
        let is_complete = match fence.acl {
            None => self.has_fence_config,
            Some(_) => self.has_deny && (fence.config.is_none() || self.has_fence_config),
        };
        let has_part =
            fence.config.as_ref().map_or(self.has_fence_config, |config| self.has_limit_of(config))
                || fence.acl.is_some_and(|acl| {
                    (acl.adds_deny && self.has_deny) || (acl.adds_allow && self.has_allow)
                });
        match (is_complete, has_part) {
            (true, _) => WriteState::Closed,
            (false, true) => WriteState::Changing,
            (false, false) => WriteState::Open { previous: self.own_limit.clone() },
        }
    }
}

/// Asks every leader, because a change reaches the brokers one by one. ACLs count only if `fence` includes them.
pub(super) fn write_state(
    admin: &KafkaAdmin,
    topic: &TopicName,
    fence: &WriteFence,
    timeout: Duration,
) -> Result<WriteState, EngineError> {
    Ok(agreed(&leader_views(admin, topic, fence, timeout)?, fence))
}

/// Sets the ACLs first, so that Java producers receive an error that they do not retry.
pub(super) fn set_fence(
    admin: &KafkaAdmin,
    topic: &TopicName,
    fence: &WriteFence,
    timeout: Duration,
) -> Result<(), EngineError> {
    let deadline = deadline(timeout);
    let create =
        |acl: FenceAcl| acl.create(admin.client(), topic.as_str(), left(deadline)?).map_err(acl_error);
    if let Some(acl) = fence.acl {
        if acl.adds_allow {
            create(FenceAcl::AllowAll)?;
        }
        if acl.adds_deny {
            create(FenceAcl::DenyWrite)?;
        }
        await_leaders(admin, topic, fence, deadline, |view| view.has_deny)?;
    }
    if let Some(config) = &fence.config {
        alter_topic(admin, topic, &fence_settings(config), left(deadline)?)?;
    }
    await_leaders(admin, topic, fence, deadline, |view| view.writes(fence) == WriteState::Closed)
}

/// Undoes [`set_fence`] in reverse order. Keeps settings that an operator has replaced since.
pub(super) fn remove_fence(
    admin: &KafkaAdmin,
    topic: &TopicName,
    fence: &WriteFence,
    timeout: Duration,
) -> Result<(), EngineError> {
    let deadline = deadline(timeout);
    let views = unless_denied(leader_views(admin, topic, fence, timeout))?;
    // A rollback must also work when the fence cannot be read.
    let views = views.unwrap_or_else(|| vec![BrokerView { has_fence_config: true, ..BrokerView::default() }]);
    if let Some(config) =
        fence.config.as_ref().filter(|config| views.iter().any(|view| view.has_limit_of(config)))
    {
        let mut settings = vec![(LIMIT, config.previous_limit.as_deref())];
        if !config.is_limit_only && views.iter().any(|view| view.has_fence_config) {
            settings.push((COMPRESSION, config.previous_compression.as_deref()));
        }
        alter_topic(admin, topic, &settings, left(deadline)?)?;
    }
    let delete =
        |acl: FenceAcl| acl.delete(admin.client(), topic.as_str(), left(deadline)?).map_err(acl_error);
    if let Some(acl) = fence.acl {
        if acl.adds_deny {
            delete(FenceAcl::DenyWrite)?;
        } else if fence.config.is_none() && views.iter().any(|view| view.has_deny) {
            let reason = format!(
                "an ACL that no migration has added denies Write on {topic} to User:*; remove it with kafka-acls"
            );
            return Err(failure(FailureKind::Rejected, reason));
        }
        if acl.adds_allow {
            delete(FenceAcl::AllowAll)?;
        }
    }
    await_leaders(admin, topic, fence, deadline, |view| matches!(view.writes(fence), WriteState::Open { .. }))
}

/// Checks the rights that [`remove_fence`] needs.
pub(super) fn validate_fence_removal(
    admin: &KafkaAdmin,
    topic: &TopicName,
    fence: &WriteFence,
    timeout: Duration,
) -> Result<(), EngineError> {
    let client = admin.client();
    if fence.acl.is_some() {
        FenceAcl::Probe.delete(client, topic.as_str(), timeout).map_err(acl_error)?;
    }
    let Some(config) = &fence.config else { return Ok(()) };
    let settings = [(LIMIT, config.previous_limit.as_deref())];
    ffi::validate_topic_settings(client, topic.as_str(), &settings, None, timeout)
        .map_err(|code| in_context(code, &format!("AlterConfigs on topic {topic}")))
}

/// Closes a topic for a caller that saves only its size limit, and so cannot restore its own compression.
pub(super) fn close_topic(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<(), EngineError> {
    let deadline = deadline(timeout);
    let mut config = config_fence(admin, topic, false, timeout)?
        .map_err(|reason| failure(FailureKind::Unsuited, reason))?;
    if ConfigFence::matches(config.previous_limit.as_deref(), config.previous_compression.as_deref()) {
        return Ok(());
    }
    config.is_limit_only |= config.previous_compression.is_some();
    alter_topic(admin, topic, &fence_settings(&config), left(deadline)?)
}

/// Reopens a topic that was closed by [`close_topic`] or by version 0.1.0.
pub(super) fn reopen_topic(
    admin: &KafkaAdmin,
    topic: &TopicName,
    previous_limit: Option<&str>,
    timeout: Duration,
) -> Result<(), EngineError> {
    let deadline = deadline(timeout);
    let entries = unless_denied(config_entries(admin, Resource::Topic(topic.as_str()), timeout))?;
    let view = BrokerView::of(&entries.unwrap_or_default());
    let mut settings = vec![(LIMIT, previous_limit)];
    if view.has_fence_config && !ConfigFence::matches(view.own_limit.as_deref(), None) {
        settings.push((COMPRESSION, None));
    }
    alter_topic(admin, topic, &settings, left(deadline)?)?;
    await_leaders(admin, topic, &WriteFence::default(), deadline, |view| !view.has_fence_config)
}

fn alter_topic(
    admin: &KafkaAdmin,
    topic: &TopicName,
    settings: &[(&str, Option<&str>)],
    timeout: Duration,
) -> Result<(), EngineError> {
    ffi::set_topic_settings(admin.client(), topic.as_str(), settings, timeout)
        .map_err(|code| in_context(code, &format!("AlterConfigs on topic {topic}")))
}

/// Returns at once if the fence may not be read: the change was accepted, and the caller verifies it separately.
fn await_leaders(
    admin: &KafkaAdmin,
    topic: &TopicName,
    fence: &WriteFence,
    deadline: Instant,
    is_done: impl Fn(&BrokerView) -> bool,
) -> Result<(), EngineError> {
    loop {
        let views = unless_denied(leader_views(admin, topic, fence, left(deadline)?))?;
        if views.iter().flatten().all(&is_done) {
            return Ok(());
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// ACLs outlive their topic, so a deleted topic with an ACL fence is looked up on every broker.
fn leader_views(
    admin: &KafkaAdmin,
    topic: &TopicName,
    fence: &WriteFence,
    timeout: Duration,
) -> Result<Vec<BrokerView>, EngineError> {
    let client = admin.client();
    let mut views = Vec::new();
    if fence.acl.is_some() && admin.topic(topic, timeout)?.is_none() {
        let brokers = ffi::broker_ids(client, timeout).map_err(from_code)?;
        views.extend(brokers.into_iter().map(|broker| (broker, BrokerView::default())));
    } else {
        let describe = |leader| {
            (leader, ffi::describe_configs(client, Resource::Topic(topic.as_str()), Some(leader), timeout))
        };
        let requests: Vec<_> = leader_ids(admin, topic, timeout)?.into_iter().map(describe).collect();
        for (leader, request) in requests {
            let entries = request.map_err(from_code)?.response();
            let entries =
                entries.map_err(|code| in_context(code, &format!("DescribeConfigs on topic {topic}")))?;
            if !entries.iter().any(|entry| entry.name == LIMIT) {
                return Err(failure(FailureKind::Other, format!("broker {leader} does not report {LIMIT}")));
            }
            views.push((leader, BrokerView::of(&entries)));
        }
    }
    if let Some(acl) = fence.acl {
        for (broker, view) in &mut views {
            let exists =
                |acl: FenceAcl| acl.exists(client, topic.as_str(), *broker, timeout).map_err(from_code);
            view.has_deny = exists(FenceAcl::DenyWrite)?;
            view.has_allow = acl.adds_allow && exists(FenceAcl::AllowAll)?;
        }
        if views.iter().any(|(_, view)| !view.has_deny) {
            check_acls_are_visible(admin, topic, timeout)
                .map_err(|code| in_context(code, "Describe on the cluster"))?;
        }
    }
    Ok(views.into_iter().map(|(_, view)| view).collect())
}

fn leader_ids(
    admin: &KafkaAdmin,
    topic: &TopicName,
    timeout: Duration,
) -> Result<BTreeSet<i32>, EngineError> {
    let partitions = admin.partitions(topic, timeout)?;
    if let Some(leaderless) = partitions.iter().find(|partition| partition.leader < 0) {
        let reason = format!("partition {} of {topic} has no leader", leaderless.id);
        return Err(failure(FailureKind::Unreachable, reason));
    }
    Ok(partitions.iter().map(|partition| partition.leader).collect())
}

/// Returns a setting's value unless the topic inherits it.
pub(super) fn own_value(entries: &[ConfigEntry], name: &str) -> Option<String> {
    entries.iter().find(|entry| entry.name == name && entry.is_topic_override)?.value.clone()
}

pub(super) fn fence_settings(config: &ConfigFence) -> Vec<(&'static str, Option<&'static str>)> {
    config.settings().iter().map(|(name, value)| (*name, Some(*value))).collect()
}

fn agreed(views: &[BrokerView], fence: &WriteFence) -> WriteState {
    let mut states = views.iter().map(|view| view.writes(fence));
    states.next().filter(|first| states.all(|other| other == *first)).unwrap_or(WriteState::Changing)
}

/// No request may start after the deadline, because the record may have changed by then.
fn left(deadline: Instant) -> Result<Duration, EngineError> {
    let left = deadline.checked_duration_since(Instant::now());
    left.ok_or_else(|| failure(FailureKind::Unreachable, "the change has not reached every leader in time"))
}

fn unless_denied<T>(result: Result<T, EngineError>) -> Result<Option<T>, EngineError> {
    match result {
        Err(error) if error.kind == FailureKind::Denied => Ok(None),
        result => result.map(Some),
    }
}

fn acl_error(code: ErrorCode) -> EngineError {
    in_context(code, "Alter on the cluster")
}

#[cfg(test)]
mod tests {
    use zms_core::migration::AclFence;

    use super::*;

    fn view(limit: &str, compression: Option<&str>) -> BrokerView {
        let has_fence_config = ConfigFence::matches(Some(limit), compression);
        BrokerView { own_limit: Some(limit.to_owned()), has_fence_config, ..BrokerView::default() }
    }

    #[test]
    fn a_topic_is_closed_once_every_leader_says_so() {
        let (open, fence) = (BrokerView::default(), WriteFence::default());
        for closed in [view("0", None), view("1", None), view("78", Some("gzip"))] {
            assert_eq!(agreed(&[closed.clone(), closed.clone()], &fence), WriteState::Closed);
            assert_eq!(agreed(&[closed, open.clone()], &fence), WriteState::Changing);
        }
        assert_eq!(agreed(&[open.clone(), open], &fence), WriteState::Open { previous: None });
        assert_eq!(agreed(&[view("78", None)], &fence), WriteState::Open { previous: Some("78".to_owned()) });
        assert_eq!(agreed(&[], &fence), WriteState::Changing);
    }

    #[test]
    fn a_partial_fence_is_neither_open_nor_closed() {
        let (mut fence, mut acl) = (WriteFence::default(), AclFence::default());
        (fence.config, fence.acl) = (Some(ConfigFence::default()), Some(acl));
        let denied = BrokerView { has_deny: true, ..BrokerView::default() };
        assert_eq!(denied.writes(&fence), WriteState::Open { previous: None }, "the operator's own ACL");

        (acl.adds_deny, acl.adds_allow) = (true, true);
        fence.acl = Some(acl);
        let allowed = BrokerView { has_allow: true, ..BrokerView::default() };
        for partial in [allowed, denied, view("78", Some("gzip")), view("78", None)] {
            assert_eq!(partial.writes(&fence), WriteState::Changing, "{partial:?}");
        }
        assert_eq!(
            BrokerView { has_deny: true, ..view("78", Some("gzip")) }.writes(&fence),
            WriteState::Closed
        );
    }
}
