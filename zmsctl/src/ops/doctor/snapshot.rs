//! Adds the scope of the checks to a snapshot of the registry.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Deref,
};

use zms_core::migration::Record;
use zms_sdk_client::{ClusterName, GroupName, TopicName, registry::port::RegistryError};
use zms_sdk_operator::admin::{Admin, AdminError, ClusterMeta, GroupMeta, MetaError, TopicMeta};

use super::{Request, finding::Finding, subject::Subject};
use crate::{
    error::CommandError,
    ops::{failure_topics::links::Role, registry::snapshot::Snapshot},
};

#[derive(Debug)]
pub(super) struct RegistrySnapshot {
    snapshot: Snapshot,
    /// Clusters that replace a secured one and have no `security.protocol`.
    pub(super) downgraded: BTreeSet<String>,
    pub(super) scope: Scope,
}

impl Deref for RegistrySnapshot {
    type Target = Snapshot;

    fn deref(&self) -> &Snapshot {
        &self.snapshot
    }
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
        let (snapshot, refusals) = Snapshot::read_permitted(admin.registry(), args.topic.as_ref()).await?;
        let mut snapshot = Self { snapshot, downgraded: BTreeSet::new(), scope: Scope::default() };
        snapshot.scope = snapshot.select_scope(args)?;
        for name in snapshot.snapshot.clusters.names().filter_map(|name| ClusterName::new(name).ok()) {
            match admin.connectable_cluster(&name).await {
                Err(AdminError::Downgraded { cluster, .. }) => drop(snapshot.downgraded.insert(cluster)),
                Err(error @ AdminError::Registry(_)) => return Err(error.into()),
                _ => {}
            }
        }
        let records = snapshot.scope.topics.iter().filter_map(|name| snapshot.migrations.filled.get(name));
        let damaged = records.filter_map(|record| record.as_ref().err()).map(unreadable_record);
        let findings = refusals.iter().map(|(path, error)| refused(path, error)).chain(damaged).collect();
        Ok((snapshot, findings))
    }

    /// Returns the migration records of the topics in the scope.
    pub(super) fn records(&self) -> impl Iterator<Item = (&String, &Record)> {
        self.scope.topics.iter().filter_map(|name| Some((name, self.record(name)?)))
    }

    /// Returns each topic that a group's entry names, with the command that sets it up.
    pub(super) fn linked_topics(&self) -> BTreeMap<TopicName, String> {
        let groups =
            self.groups.names().filter_map(|name| Some((GroupName::new(name).ok()?, self.group(name)?)));
        let links = groups.flat_map(|(name, group)| {
            Role::ALL
                .map(|role| role.topic_of(group).map(|topic| (topic.clone(), role.command(&name, topic))))
        });
        links.flatten().collect()
    }

    /// Returns a cluster's entry if it is readable.
    pub(super) fn cluster(&self, name: &str) -> Option<&ClusterMeta> {
        self.clusters.usable(name)
    }

    /// A cluster's entry, unless connecting would be a downgrade to plaintext, which the settings check reports.
    pub(super) fn connectable_cluster(&self, name: &str) -> Option<&ClusterMeta> {
        self.cluster(name).filter(|_| !self.downgraded.contains(name))
    }

    /// Returns a topic's entry if it is readable.
    pub(super) fn topic(&self, name: &str) -> Option<&TopicMeta> {
        self.topics.usable(name)
    }

    /// Returns a group's entry if it is readable.
    pub(super) fn group(&self, name: &str) -> Option<&GroupMeta> {
        self.groups.usable(name)
    }

    /// Returns a group's entry as it applies to each of its topics, or nothing if it is unreadable.
    pub(super) fn group_per_topic(&self, name: &str) -> Vec<GroupMeta> {
        self.group(name).map_or_default(GroupMeta::per_topic)
    }

    fn select_scope(&self, args: &Request) -> Result<Scope, CommandError> {
        let (cluster, topic) =
            (args.cluster.as_ref().map(ClusterName::as_str), args.topic.as_ref().map(TopicName::as_str));
        for (kind, name, is_known) in [
            ("cluster", cluster, cluster.is_none_or(|name| self.clusters.has_node(name))),
            ("topic", topic, topic.is_none_or(|name| self.topics.has_node(name))),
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
        let topics: BTreeSet<String> = self.topics.names().filter(|name| is_topic(name)).cloned().collect();

        let is_all = cluster.is_none() && topic.is_none();
        let is_group = |name: &str| {
            let Some(meta) = self.group(name) else { return is_all };
            let is_bound = meta.topic_names().iter().any(|topic| topics.contains(topic.as_str()));
            is_all
                || is_bound
                || (topic.is_none() && cluster.is_some_and(|cluster| reads_from(meta, cluster)))
        };
        let groups: BTreeSet<String> = self.groups.names().filter(|name| is_group(name)).cloned().collect();

        let used = |name: &str| {
            topics.iter().filter_map(|topic| self.topic(topic)).any(|meta| uses(meta, name))
                || groups.iter().filter_map(|group| self.group(group)).any(|meta| reads_from(meta, name))
        };
        let is_cluster = |name: &str| match cluster {
            Some(cluster) => cluster == name,
            None => topic.is_none() || used(name),
        };
        let clusters = self.clusters.names().filter(|name| is_cluster(name)).cloned().collect();
        Ok(Scope { clusters, topics, groups })
    }
}

/// Whether a topic is routed to a cluster, for all clients or for those in its gray release.
pub(super) fn uses(topic: &TopicMeta, cluster: &str) -> bool {
    let gate = topic.gate.as_ref().map(|gate| gate.cluster.as_str());
    topic.cluster.as_str() == cluster || gate == Some(cluster)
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
            findings.push(unreadable_record(&error));
            Ok(None)
        }
        Err(error) => {
            findings.push(refused(path, &error));
            Ok(None)
        }
    }
}

fn unreadable_record(error: &MetaError) -> Finding {
    Finding::error(Subject::registry(), error.to_string())
        .means("the topic can neither migrate nor fail over, and clients that cannot read the record do not start")
        .action("find out which tool wrote the node, and correct it with ZooKeeper's own client")
}

fn refused(path: &str, error: &AdminError) -> Finding {
    Finding::error(Subject::registry(), format!("{path} cannot be read: {error}"))
        .means("its contents were not checked, and clients with this identity cannot read it either")
        .action("authenticate with --zk-auth, or grant read permission in the node's ACL")
}
