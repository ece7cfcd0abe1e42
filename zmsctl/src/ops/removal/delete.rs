//! Deletes a topic on every cluster, and in the registry.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use zms_core::{
    metadata::path,
    migration::{DeletionLock, failover::standby_of},
};
use zms_sdk::{
    ClusterName, TopicName,
    admin::{Admin, AdminError, Safety},
    migration::Check,
    spi::{Op, SharedRegistry},
};

use super::{copy::TopicCopy, readers::Readers, unknown};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        brokers::Connections, links::Role, migration::nodes::MigrationNodes, problem::Problem, removal::lock,
        unread::clusters_of,
    },
    text::first_few,
};

const USERS: &str = "registry";
const CLUSTERS: &str = "clusters";
const CONSUMERS: &str = "consumers";

/// The facts about the topic.
pub(crate) struct Deletion {
    basis: DeletionLock,
    is_registered: bool,
    /// The topic's own cluster is last, so that a failure leaves the topic usable.
    pub(crate) copies: Vec<TopicCopy>,
    /// The registered clusters on which a migration has fenced the topic.
    fenced: Vec<ClusterName>,
    pub(crate) checks: Vec<Check>,
}

impl Deletion {
    pub(crate) async fn examine(context: &Context, topic: &TopicName) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        let basis = lock::read(admin.registry(), topic).await?;
        let nodes = MigrationNodes::read(&**admin.registry(), &path::migration(topic))
            .await
            .map_err(AdminError::from)?;
        let nodes = nodes.map_err(AdminError::Unreadable)?;
        let entry = match admin.topic(topic).await {
            // `topic remove` leaves the record, which still names the clusters.
            Err(AdminError::Missing { .. }) if nodes.is_some() => None,
            entry => Some(entry?),
        };
        let mut own: BTreeSet<_> =
            entry.iter().flat_map(|it| clusters_of(&it.cluster, it.gate.as_ref())).collect();
        own.extend(
            entry.iter().flat_map(|it| it.standby.iter().chain(standby_of(it, Some(&basis.record)))).cloned(),
        );
        own.extend(basis.record.from.iter().chain(&basis.record.to).cloned());
        let mut clusters: Vec<ClusterName> =
            admin.clusters().await?.iter().filter_map(|it| it.name.parse().ok()).collect();
        clusters.sort_by_key(|cluster| entry.as_ref().is_some_and(|entry| entry.cluster == *cluster));
        let is_own = |cluster: &ClusterName| {
            own.contains(cluster) || nodes.as_ref().is_some_and(|it| it.has_left(cluster))
        };
        let mut deletion = Self {
            is_registered: entry.is_some(),
            copies: Vec::new(),
            fenced: clusters.iter().filter(|cluster| basis.record.has_fenced(cluster)).cloned().collect(),
            checks: vec![check_users(&admin, topic, entry.is_some()).await?],
            basis,
        };
        let connections = &Connections::default();
        let read = async |cluster| TopicCopy::read(connections.to(context, cluster).await?, topic).await;
        for (cluster, copy) in clusters.iter().zip(join_all(clusters.iter().map(&read)).await) {
            deletion.add(cluster, copy, is_own(cluster)).await;
        }
        Ok(deletion)
    }

    /// A topic of this name on an unrelated cluster may be someone else's. If it never had a record, it is
    /// taken for a former standby.
    async fn add(&mut self, cluster: &ClusterName, copy: Result<Option<TopicCopy>, Problem>, is_own: bool) {
        let left_alone =
            |detail| Check::warn(CLUSTERS, detail, "delete it with that cluster's own tools if it is unused");
        match copy {
            Ok(None) => {}
            Ok(Some(copy)) if is_own || copy.logs.iter().all(|log| log.high == 0) => {
                self.checks.push(check_consumers(&copy).await.unwrap_or_else(|problem| unknown(CONSUMERS, &problem)));
                self.copies.push(copy);
            }
            Ok(Some(_)) => self.checks.push(left_alone(format!(
                "a topic of this name on {cluster} is left alone, because the registry never routed this one there"
            ))),
            Err(problem) if is_own => self.checks.push(unknown(CLUSTERS, &problem)),
            Err(problem) => self.checks.push(left_alone(format!(
                "{cluster}, where the registry does not expect the topic, was not searched: {problem}"
            ))),
        }
    }

    pub(crate) async fn carry_out(&self, context: &Context, topic: &TopicName) -> Result<(), Problem> {
        let admin = context.admin().await?;
        lock::hold(&self.basis, admin.registry(), topic, self.delete(context, &admin, topic)).await
    }

    /// The registry comes last, because a repetition needs it to find the copies.
    async fn delete(&self, context: &Context, admin: &Admin, topic: &TopicName) -> Result<(), Problem> {
        for copy in &self.copies {
            copy.delete().await?;
        }
        let migrator = context.migrator().await?;
        for cluster in &self.fenced {
            // This removes the ACLs of the fence, which outlive the topic.
            migrator.reopen(topic, cluster).await.map_err(CommandError::from)?;
        }
        if self.is_registered {
            admin.remove_topic(topic, Safety::Checked).await?;
        }
        forget_migrations(admin.registry(), topic).await
    }
}

async fn check_users(admin: &Admin, topic: &TopicName, is_registered: bool) -> Result<Check, AdminError> {
    let mut users = Vec::new();
    for entry in admin.group_entries().await? {
        let meta = entry.meta.map_err(AdminError::Unreadable)?;
        let takes_dead_letters = topic.as_str().strip_prefix("dlq.") == Some(&entry.name);
        let links = |group: &_| Role::ALL.iter().any(|role| role.topic_of(group) == Some(topic));
        if meta
            .is_some_and(|group| takes_dead_letters || links(&group) || group.topic_names().contains(topic))
        {
            users.push(format!("group {}", entry.name));
        }
    }
    if is_registered {
        users.extend(admin.producers(topic).await?.iter().map(|client| format!("producer {}", client.node)));
    }
    Ok(match &users.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => Check::pass(USERS, "no group or producer is registered for the topic"),
        users => Check::block(
            USERS,
            format!("the topic is in use by {}", first_few(users)),
            "stop the services, and remove each group: zmsctl group remove NAME; for a group that only sends \
             failures there: zmsctl group set NAME with --retries false or --dead-letters false",
        ),
    })
}

async fn check_consumers(copy: &TopicCopy) -> Result<Check, Problem> {
    let (readers, cluster) = (Readers::read(&copy.brokers).await?, copy.cluster());
    let connected = readers.connected(copy);
    if !connected.is_empty() {
        let detail = format!("groups still consume the topic on {cluster}: {}", first_few(&connected));
        return Ok(Check::block(CONSUMERS, detail, "stop their consumers"));
    }
    Ok(match &readers.behind(copy).await?[..] {
        [] => Check::pass(CONSUMERS, format!("no group consumes the topic on {cluster}")),
        behind => Check::warn(
            CONSUMERS,
            format!("stopped groups have unread records on {cluster}: {}", first_few(behind)),
            "make sure that nobody needs them",
        ),
    })
}

/// Keeps a later topic of this name from inheriting offsets, fences and barriers. The record's node stays,
/// because its version must never start again.
async fn forget_migrations(registry: &SharedRegistry, topic: &TopicName) -> Result<(), Problem> {
    let record = path::migration(topic);
    let children = registry.children(&record).await?.unwrap_or_default();
    for child in children.iter().filter(|child| !DeletionLock::is_node(child)) {
        let path = format!("{record}/{child}");
        if let Some(node) = registry.read(&path).await? {
            registry.delete(&path, node.version).await?;
        }
    }
    let Some(node) = registry.read(&record).await? else { return Ok(()) };
    Ok(registry
        .commit(vec![Op::Set {
            path: record,
            data: Bytes::from_static(DeletionLock::BLANK_RECORD),
            version: node.version,
        }])
        .await?)
}
