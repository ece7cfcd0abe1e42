//! A snapshot of the registry, which all checks share.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::{metadata::path, migration::MigrationRecord};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{Admin, AdminError, ClusterMeta, Entry, GroupMeta, MetaError, TopicMeta},
    spi::RegistryError,
};

use super::{Request, finding::Finding};
use crate::{error::CommandError, ops::failure_topics::links::Role};

/// Entries by name. An empty node is `Ok(None)`.
pub(super) type Entries<M> = BTreeMap<String, Result<Option<M>, MetaError>>;

#[derive(Debug, Default)]
pub(super) struct RegistrySnapshot {
    pub(super) clusters: Entries<ClusterMeta>,
    /// Clusters that replace a secured one and have no `security.protocol`.
    pub(super) downgraded: BTreeSet<String>,
    pub(super) topics: Entries<TopicMeta>,
    pub(super) groups: Entries<GroupMeta>,
    /// The running migrations, by topic.
    pub(super) migrations: BTreeMap<String, MigrationRecord>,
    /// The other migration records, by topic.
    pub(super) idle_records: BTreeMap<String, MigrationRecord>,
    pub(super) scope: Scope,
}

/// The entries that `--cluster` and `--topic` select, or all of them.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    pub(crate) clusters: BTreeSet<String>,
    pub(crate) topics: BTreeSet<String>,
    pub(crate) groups: BTreeSet<String>,
}

fn reads_from(group: &GroupMeta, cluster: &str) -> bool {
    group.topic_clusters().iter().any(|used| used.as_str() == cluster)
}

impl RegistrySnapshot {
    /// Reads the registry. Unreadable nodes become findings, and only an unreachable registry is an error.
    pub(super) async fn read(admin: &Admin, args: &Request) -> Result<(Self, Vec<Finding>), CommandError> {
        let mut findings = Vec::new();
        let mut snapshot = Self {
            clusters: listed(path::CLUSTERS, admin.clusters().await, &mut findings)?,
            topics: listed(path::TOPICS, admin.topics().await, &mut findings)?,
            groups: listed(path::GROUPS, admin.group_entries().await, &mut findings)?,
            ..Self::default()
        };
        snapshot.scope = snapshot.select_scope(args)?;
        for name in snapshot.clusters.keys().filter_map(|name| ClusterName::new(name).ok()) {
            match admin.connectable_cluster(&name).await {
                Err(AdminError::Downgraded { cluster, .. }) => drop(snapshot.downgraded.insert(cluster)),
                Err(error @ AdminError::Registry(_)) => return Err(error.into()),
                _ => {}
            }
        }
        snapshot.read_migrations(admin, &mut findings).await?;
        Ok((snapshot, findings))
    }

    /// Returns each topic that a group's entry names, with the command that sets it up.
    pub(super) fn linked_topics(&self) -> BTreeMap<TopicName, String> {
        let groups =
            self.groups.keys().filter_map(|name| Some((GroupName::new(name).ok()?, self.group(name)?)));
        let links = groups.flat_map(|(name, group)| {
            Role::ALL
                .map(|role| role.topic_of(group).map(|topic| (topic.clone(), role.command(&name, topic))))
        });
        links.flatten().collect()
    }

    /// Returns a cluster's entry if it is readable.
    pub(super) fn cluster(&self, name: &str) -> Option<&ClusterMeta> {
        self.clusters.get(name)?.as_ref().ok()?.as_ref()
    }

    /// A cluster's entry, unless connecting would be a downgrade to plaintext, which the settings check reports.
    pub(super) fn connectable_cluster(&self, name: &str) -> Option<&ClusterMeta> {
        self.cluster(name).filter(|_| !self.downgraded.contains(name))
    }

    /// Returns a topic's entry if it is readable.
    pub(super) fn topic(&self, name: &str) -> Option<&TopicMeta> {
        self.topics.get(name)?.as_ref().ok()?.as_ref()
    }

    /// Returns a group's entry if it is readable.
    pub(super) fn group(&self, name: &str) -> Option<&GroupMeta> {
        self.groups.get(name)?.as_ref().ok()?.as_ref()
    }

    /// Returns a group's entry as it applies to each of its topics, or nothing if it is unreadable.
    pub(super) fn group_per_topic(&self, name: &str) -> Vec<GroupMeta> {
        self.group(name).map(GroupMeta::per_topic).unwrap_or_default()
    }

    fn select_scope(&self, args: &Request) -> Result<Scope, CommandError> {
        let (cluster, topic) =
            (args.cluster.as_ref().map(ClusterName::as_str), args.topic.as_ref().map(TopicName::as_str));
        for (kind, name, is_known) in [
            ("cluster", cluster, cluster.is_none_or(|name| self.clusters.contains_key(name))),
            ("topic", topic, topic.is_none_or(|name| self.topics.contains_key(name))),
        ] {
            if !is_known {
                let name = name.unwrap_or_default();
                let reason = format!("{kind} {name} is not in the registry; see `zmsctl {kind} list`");
                return Err(CommandError::Missing(reason));
            }
        }
        let on =
            |name: &str| self.topic(name).zip(cluster).is_some_and(|(meta, cluster)| uses(meta, cluster));
        let is_topic =
            |name: &str| topic.is_none_or(|topic| topic == name) && (cluster.is_none() || on(name));
        let topics: BTreeSet<String> = self.topics.keys().filter(|name| is_topic(name)).cloned().collect();

        let is_all = cluster.is_none() && topic.is_none();
        let is_group = |name: &str| {
            let Some(meta) = self.group(name) else { return is_all };
            let is_bound = meta.topic_names().iter().any(|topic| topics.contains(topic.as_str()));
            is_all
                || is_bound
                || (topic.is_none() && cluster.is_some_and(|cluster| reads_from(meta, cluster)))
        };
        let groups: BTreeSet<String> = self.groups.keys().filter(|name| is_group(name)).cloned().collect();

        let used = |name: &str| {
            topics.iter().filter_map(|topic| self.topic(topic)).any(|meta| uses(meta, name))
                || groups.iter().filter_map(|group| self.group(group)).any(|meta| reads_from(meta, name))
        };
        let is_cluster = |name: &str| match cluster {
            Some(cluster) => cluster == name,
            None => topic.is_none() || used(name),
        };
        let clusters = self.clusters.keys().filter(|name| is_cluster(name)).cloned().collect();
        Ok(Scope { clusters, topics, groups })
    }

    async fn read_migrations(
        &mut self,
        admin: &Admin,
        findings: &mut Vec<Finding>,
    ) -> Result<(), CommandError> {
        for name in self.scope.topics.clone() {
            let Ok(topic) = TopicName::new(&name) else { continue };
            let record = admin.migration(&topic).await;
            if let Some(record) = or_finding(&path::migration(&topic), record, findings)?.flatten() {
                let records = if record.is_running() { &mut self.migrations } else { &mut self.idle_records };
                records.insert(name, record);
            }
        }
        Ok(())
    }
}

/// Whether a topic is routed to a cluster, for all clients or for those in its gray release.
pub(super) fn uses(topic: &TopicMeta, cluster: &str) -> bool {
    let gate = topic.gate.as_ref().map(|gate| gate.cluster.as_str());
    topic.cluster.as_str() == cluster || gate == Some(cluster)
}

fn listed<M>(
    path: &str,
    entries: Result<Vec<Entry<M>>, AdminError>,
    findings: &mut Vec<Finding>,
) -> Result<Entries<M>, CommandError> {
    let entries = or_finding(path, entries, findings)?.unwrap_or_default();
    Ok(entries.into_iter().map(|entry| (entry.name, entry.meta)).collect())
}

/// Turns a failed read into a finding, unless the registry is unreachable.
pub(super) fn or_finding<T>(
    path: &str,
    result: Result<T, AdminError>,
    findings: &mut Vec<Finding>,
) -> Result<Option<T>, CommandError> {
    match result {
        Ok(result) => Ok(Some(result)),
        // The node was deleted concurrently.
        Err(AdminError::Missing { .. }) => Ok(None),
        Err(error @ AdminError::Registry(RegistryError::Unavailable { .. } | RegistryError::Closed)) => {
            Err(error.into())
        }
        Err(AdminError::Unreadable(error)) => {
            findings.push(
                Finding::error("registry", error.to_string())
                    .means("clients hold the topic's sends until the record can be read")
                    .action("find out which tool wrote the node, and fix it manually"),
            );
            Ok(None)
        }
        Err(error) => {
            findings.push(
                Finding::error("registry", format!("{path} cannot be read: {error}"))
                    .means(
                        "its contents were not checked, and clients with this identity cannot read it either",
                    )
                    .action("authenticate with --zk-auth, or grant read permission in the node's ACL"),
            );
            Ok(None)
        }
    }
}
