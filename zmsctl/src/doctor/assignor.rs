//! Explains how a group's assignor keeps consumers out of it.

use std::{sync::Arc, time::Duration};

use zms_core::{
    assignor::{ASSIGNOR_PROPERTY, Assignor, Peer},
    resolve::cluster_spec,
    route::ChangeId,
};
use zms_sdk::{
    GroupName,
    admin::{ClusterMeta, GroupMeta, LiveClient},
    engine::port::{ConsumerSpec, Engine, Membership},
    kafka::KafkaEngine,
};

use super::finding::Finding;
use crate::{context::ask, failure::Failure};

/// A group whose members have agreed on an assignor.
pub(super) struct LiveGroup<'a> {
    name: &'a GroupName,
    meta: &'a GroupMeta,
    assignor: String,
}

impl<'a> LiveGroup<'a> {
    /// Returns `None` if the group is empty or rebalancing.
    pub(super) async fn describe(
        name: &'a GroupName,
        meta: &'a GroupMeta,
        cluster: &ClusterMeta,
        timeout: Duration,
    ) -> Result<Option<Self>, Failure> {
        let cluster = cluster_spec(&meta.cluster, cluster, ChangeId::default())
            .map_err(|fault| Failure::Refused(fault.to_string()))?;
        let spec = ConsumerSpec {
            cluster: Arc::new(cluster.spec),
            client_id: "zms-admin".to_owned(),
            group: name.clone(),
            topic: meta.topic.clone(),
            membership: Membership::Alone,
            properties: Vec::new(),
        };
        let group = ask(move || Ok(KafkaEngine::new().describe_group(&spec, timeout)))
            .await?
            .map_err(|error| Failure::Other(format!("cluster {}: {error}", meta.cluster)))?;
        Ok(group.and_then(|group| Some(Self { name, meta, assignor: group.live_assignor()?.to_owned() })))
    }

    /// Reports an entry that sets other assignors than the members use.
    pub(super) fn check_setting(&self) -> Option<Finding> {
        let Self { name, meta, assignor } = self;
        let setting = meta.consumer.get(ASSIGNOR_PROPERTY)?;
        setting.split(',').all(|offered| offered.trim() != assignor).then(|| {
            let found = format!("sets the assignor {setting}, but its members use {assignor}");
            Finding::warning(format!("group {name}"), found)
                .means(format!("SDK consumers cannot join unless every member also offers {setting}"))
                .todo(format!("zmsctl group set {name} --unset-consumer {ASSIGNOR_PROPERTY}"))
        })
    }

    /// Adds the cause and the remedy to a finding about registered consumers that are not members.
    pub(super) fn explain(&self, finding: Finding, registered: &[LiveClient]) -> Finding {
        let Self { name, meta, assignor } = self;
        let kind = |client: &LiveClient| {
            Peer::of(client.data.as_ref().map(ToString::to_string).unwrap_or_default().as_bytes())
        };
        let has = |peer| registered.iter().any(|client| kind(client) == Some(peer));
        let lacks =
            |client| format!("the members use the assignor {assignor}, which {client} does not offer");
        let set = |value: &str| format!("zmsctl group set {name} --consumer {ASSIGNOR_PROPERTY}={value}");
        let is_configured = meta.consumer.contains_key(ASSIGNOR_PROPERTY);
        match (Assignor::parse(assignor), self.check_setting()) {
            (None, _) => finding.means(lacks("the SDK or ZMS's Java client")).todo(format!(
                "add range to the members' {ASSIGNOR_PROPERTY}, then restart ZMS's Java consumers"
            )),
            (Some(live), _) if live != Assignor::Range && has(Peer::RangeOnly) => {
                finding.means(lacks("ZMS's Java client")).todo(format!(
                    "run `{}`, change members that set their own assignor, then restart the Java consumers",
                    set("range")
                ))
            }
            (_, Some(setting)) => finding.means(format!("its entry {}", setting.found)).todo(setting.action),
            (Some(live), _) if live.is_eager() && !is_configured && has(Peer::CooperativeOnly) => {
                finding.means(lacks("SDK 0.1.0 by default")).todo(set(assignor))
            }
            _ => {
                let action = format!("{}; if it sets an assignor, that must be {assignor}", finding.action);
                finding.todo(action)
            }
        }
    }
}
