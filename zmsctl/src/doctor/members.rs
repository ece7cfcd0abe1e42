//! Reports consumers that are registered but are not members of their group at the brokers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use zms_core::assignor::ASSIGNOR_PROPERTY;
use zms_sdk::{
    ClusterName, GroupName,
    admin::{Admin, GroupMeta, LiveClient, absent_consumers},
    engine::port::{ClusterAdmin, FailureKind, GroupMember},
};

use super::{
    assignor::LiveGroup,
    estate::Estate,
    finding::{Finding, Severity},
};
use crate::{
    context::{ask, open_cluster},
    failure::Failure,
    unread::clusters_of,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn check(admin: &Admin, estate: &Estate, timeout: Duration) -> Vec<Finding> {
    let clusters = estate.clusters.keys().map(|name| (name.as_str(), Mutex::default())).collect();
    let comparison = Comparison { admin, estate, timeout, clusters };
    let groups = estate.scope.groups.iter().map(|name| comparison.group(name));
    join_all(groups).await.into_iter().flatten().collect()
}

struct Comparison<'a> {
    admin: &'a Admin,
    estate: &'a Estate,
    timeout: Duration,
    /// The lock limits each cluster to one request at a time.
    clusters: BTreeMap<&'a str, Mutex<Connection>>,
}

#[derive(Default)]
enum Connection {
    #[default]
    Unopened,
    Open(Arc<dyn ClusterAdmin>),
    /// Further requests would only wait for the same timeout.
    Unreachable,
}

impl Comparison<'_> {
    async fn group(&self, name: &str) -> Option<Finding> {
        let (group, meta) = (GroupName::new(name).ok()?, self.estate.group(name)?);
        match self.compare(&group, meta).await {
            Some(absent) if absent.severity == Severity::Error => {
                let Some(live) = self.live_group(&group, meta).await else { return Some(absent) };
                Some(live.explain(absent, &self.admin.members(&group).await.unwrap_or_default()))
            }
            None if meta.consumer.contains_key(ASSIGNOR_PROPERTY) => {
                self.live_group(&group, meta).await?.check_setting()
            }
            other => other,
        }
    }

    /// Other checks report a cluster or a group that cannot be read.
    async fn live_group<'a>(&self, group: &'a GroupName, meta: &'a GroupMeta) -> Option<LiveGroup<'a>> {
        self.members(&meta.cluster, group, meta).await.ok().filter(|members| !members.is_empty())?;
        let _connection = self.clusters.get(meta.cluster.as_str())?.lock().await;
        LiveGroup::describe(group, meta, self.estate.cluster(meta.cluster.as_str())?, self.timeout)
            .await
            .ok()?
    }

    /// Repeats the comparison until the timeout, because a consumer registers before it joins.
    async fn compare(&self, group: &GroupName, meta: &GroupMeta) -> Option<Finding> {
        let subject = format!("group {group}");
        let started = Instant::now();
        loop {
            match self.absent(group, meta).await.transpose()? {
                Ok(_) if started.elapsed() < self.timeout => sleep(POLL_INTERVAL).await,
                Ok(absent) => {
                    let found = format!(
                        "has registered consumers that are not members on cluster {}: {absent}",
                        meta.cluster
                    );
                    return Some(
                        Finding::error(subject, found)
                            .means("they receive no messages: they have died, cannot join, or have missed a change of cluster")
                            .todo(format!("read the log of {absent}, and restart it")),
                    );
                }
                Err(failure) => {
                    return Some(
                        Finding::warning(subject, format!("its members cannot be read: {failure}"))
                            .means("its registered consumers may not be receiving messages")
                            .todo("check that the cluster responds and that this identity has Describe on the group"),
                    );
                }
            }
        }
    }

    async fn absent(&self, group: &GroupName, meta: &GroupMeta) -> Result<Option<String>, Failure> {
        // Java consumers, which register without data, join even a broadcast group.
        let joins = |client: &&LiveClient| {
            client.data.as_ref().is_none_or(|data| !meta.broadcast && data["broadcast"] != true)
        };
        let clients = self.admin.members(group).await?;
        let registered: Vec<_> = clients.iter().filter(joins).map(|client| client.node.as_str()).collect();
        if registered.is_empty() {
            return Ok(None);
        }
        let mut members = Vec::new();
        for cluster in clusters_of(&meta.cluster, meta.gate.as_ref()) {
            members.extend(self.members(&cluster, group, meta).await?);
        }
        Ok(absent_consumers(&registered, &members))
    }

    async fn members(
        &self,
        cluster: &ClusterName,
        group: &GroupName,
        meta: &GroupMeta,
    ) -> Result<Vec<GroupMember>, Failure> {
        let known = self.clusters.get(cluster.as_str()).zip(self.estate.cluster(cluster.as_str()));
        let (connection, entry) =
            known.ok_or_else(|| Failure::Missing(format!("cluster {cluster} has no usable entry")))?;
        let mut connection = connection.lock().await;
        if let Connection::Unopened = *connection {
            *connection = Connection::Open(open_cluster(cluster, entry)?);
        }
        if let Connection::Open(client) = &*connection {
            let (client, group, topic, timeout) =
                (Arc::clone(client), group.clone(), meta.topic.clone(), self.timeout);
            match ask(move || Ok(client.members(&group, &topic, timeout))).await? {
                Err(error) if error.kind == FailureKind::Unreachable => *connection = Connection::Unreachable,
                members => {
                    return members.map_err(|error| Failure::Other(format!("cluster {cluster}: {error}")));
                }
            }
        }
        Err(Failure::NoAnswer(format!("cluster {cluster} did not respond")))
    }
}
