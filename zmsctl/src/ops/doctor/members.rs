//! Reports consumers that are registered but are not members of their group at the brokers, and partitions
//! that no member has.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use zms_core::consumer::assignor::ASSIGNOR_PROPERTY;
use zms_sdk_client::{
    ClusterName, GroupName,
    engine::{ClusterAdmin, EngineError, GroupMember},
    producer::FailureKind,
};
use zms_sdk_operator::admin::{Admin, BrokerKind, GroupMeta, LiveClient, absent_consumers};

use super::{
    UNLESS_RESTORED, assignor, finding::Finding, snapshot::RegistrySnapshot, subject::Subject,
    topic::partition_list, uncommitted,
};
use crate::{
    context::run_blocking,
    error::CommandError,
    ops::{
        backlog::{offset_reader::OffsetReader, stranded::clusters_of},
        brokers::{endpoint::Endpoint, group_creation},
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn check(admin: &Admin, snapshot: &RegistrySnapshot, timeout: Duration) -> Vec<Finding> {
    let clusters = snapshot.clusters.names().map(|name| (name.as_str(), Mutex::default())).collect();
    let comparison = Comparison { admin, snapshot, timeout, clusters };
    let groups = snapshot.scope.groups.iter().map(async |name| {
        let topics = snapshot.group_per_topic(name);
        let mut findings = join_all(topics.iter().map(|meta| comparison.group(name, meta))).await;
        findings.extend(join_all(topics.iter().map(|meta| comparison.unowned(name, meta))).await);
        if findings.iter().all(Option::is_none) {
            findings
                .extend(join_all(topics.iter().map(|meta| comparison.unreadable_offsets(name, meta))).await);
        }
        findings.extend(join_all(topics.iter().map(|meta| comparison.uncommitted(name, meta))).await);
        findings.push(comparison.missing_on_brokers(name).await);
        findings.retain(Option::is_some);
        findings.dedup();
        findings.push(comparison.assignor(name).await);
        findings
    });
    join_all(groups).await.into_iter().flatten().flatten().collect()
}

struct Comparison<'a> {
    admin: &'a Admin,
    snapshot: &'a RegistrySnapshot,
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
    /// Repeats the comparison until the timeout, because a consumer registers before it joins.
    async fn group(&self, name: &str, meta: &GroupMeta) -> Option<Finding> {
        let group = GroupName::new(name).ok()?;
        let subject = Subject::new("group", &name);
        let started = Instant::now();
        loop {
            match self.absent(&group, meta).await.transpose()? {
                Ok(_) if started.elapsed() < self.timeout => sleep(POLL_INTERVAL).await,
                Ok(absent) => {
                    let found = format!(
                        "has registered consumers that are not members on cluster {}: {absent}",
                        meta.cluster
                    );
                    return Some(
                        Finding::error(subject, found)
                            .means("they receive no messages: they have died, cannot join, or have missed a change of cluster")
                            .action(format!("{UNLESS_RESTORED}; otherwise read the log of {absent}, and restart it")),
                    );
                }
                Err(failure) => return Some(unreadable(name, meta, &failure)),
            }
        }
    }

    /// Repeats the request until the timeout, because a rebalance leaves partitions without an owner too.
    async fn unowned(&self, name: &str, meta: &GroupMeta) -> Option<Finding> {
        let group = GroupName::new(name).ok()?;
        let started = Instant::now();
        let partitions = loop {
            match self.unowned_partitions(&group, meta).await {
                Ok(partitions) if partitions.is_empty() => return None,
                Ok(_) if started.elapsed() < self.timeout => sleep(POLL_INTERVAL).await,
                Ok(partitions) => break partition_list(&partitions),
                Err(failure) => return Some(unreadable(name, meta, &failure)),
            }
        };
        let found = format!("has no owner for {partitions} of topic {}", meta.topic);
        Some(
            Finding::warning(Subject::new("group", &name), found)
                .means("their messages wait; a Java consumer finds new partitions after metadata.max.age.ms")
                .action("wait for up to 5 minutes, or restart the group's consumers"),
        )
    }

    /// Returns no partition unless the members have some.
    async fn unowned_partitions(
        &self,
        group: &GroupName,
        meta: &GroupMeta,
    ) -> Result<Vec<i32>, CommandError> {
        if self.registered(group, meta).await?.is_empty() {
            return Ok(Vec::new());
        }
        let group = group.clone();
        let topic = meta.topic.clone();
        let timeout = self.timeout;
        let unowned = self.request(&meta.cluster, move |client| {
            let count = client.topic(&topic, timeout)?.map_or(0, |info| info.partitions);
            let members = client.members(&group, &topic, timeout)?;
            let owned: BTreeSet<_> = members.into_iter().flat_map(|member| member.partitions).collect();
            Ok((0..count).filter(|it| !owned.is_empty() && !owned.contains(it)).collect::<Vec<_>>())
        });
        unowned.await
    }

    /// A migration reads these offsets even if the group has no member.
    async fn unreadable_offsets(&self, name: &str, meta: &GroupMeta) -> Option<Finding> {
        let (group, topic, timeout) = (GroupName::new(name).ok()?, meta.topic.clone(), self.timeout);
        let read = self.request(&meta.cluster, move |client| {
            // Other checks report a topic that is missing or lacks a leader, and a name that the brokers
            // reject.
            let is_led = match client.topic(&topic, timeout) {
                Err(error) if error.kind == FailureKind::Unreachable => return Err(error),
                info => info.ok().flatten().is_some_and(|info| info.leaderless.is_empty()),
            };
            let error = is_led.then(|| client.committed(&group, &topic, timeout).err()).flatten();
            error.filter(|error| error.kind != FailureKind::Rejected).map_or(Ok(()), Err)
        });
        let is_of_brokers =
            |error: &CommandError| matches!(error, CommandError::Unavailable(_) | CommandError::Other(_));
        let error = read.await.err().filter(is_of_brokers)?;
        let found = format!("its offsets of topic {} cannot be read: {error}", meta.topic);
        Some(
            Finding::warning(Subject::new("group", &name), found)
                .without_reading(meta.cluster.as_str())
                .means("its lag is unknown, and the topic cannot migrate unless the migration is forced")
                .action("check the group's brokers, and that this principal may describe the group"),
        )
    }

    /// [`Self::unreadable_offsets`] reports offsets that cannot be read.
    async fn uncommitted(&self, name: &str, meta: &GroupMeta) -> Option<Finding> {
        let (group, topic, timeout) = (GroupName::new(name).ok()?, meta.topic.clone(), self.timeout);
        let is_on_kafka = self.snapshot.cluster(meta.cluster.as_str())?.broker == BrokerKind::Kafka;
        // A member of the SDK commits each partition when it gets it.
        if !is_on_kafka || meta.broadcast || !self.admin.members(&group).await.ok()?.is_empty() {
            return None;
        }
        let finding = self.request(&meta.cluster, move |client| {
            let Some(info) = client.topic(&topic, timeout)?.filter(|info| info.leaderless.is_empty()) else {
                return Ok(None);
            };
            let commits = client.committed(&group, &topic, timeout)?;
            // A group without any offset is new, and starts as `consumeFrom` says.
            if commits.is_empty() || usize::try_from(info.partitions) == Ok(commits.len()) {
                return Ok(None);
            }
            Ok(uncommitted::check(&group, &topic, &commits, &client.log_ranges(&topic, timeout)?))
        });
        finding.await.ok()?
    }

    /// Kafka creates a group of any name on demand, but other brokers may not.
    async fn missing_on_brokers(&self, name: &str) -> Option<Finding> {
        let group = GroupName::new(name).ok()?;
        let meta = self.snapshot.group(name)?;
        self.snapshot.cluster(meta.cluster.as_str()).filter(|it| it.broker != BrokerKind::Kafka)?;
        let remedy = format!("`{}`", group_creation::command(&group, &meta.cluster));
        let timeout = self.timeout;
        let lacking =
            self.request(&meta.cluster, move |client| match client.brokers_without_group(&group, timeout) {
                Err(error) if error.kind == FailureKind::Rejected => Ok(Err(error.reason)),
                result => result.map(Ok),
            });
        match lacking.await {
            Ok(Ok(brokers)) if brokers.is_empty() => None,
            Ok(Ok(brokers)) => Some(
                Finding::warning(
                    Subject::new("group", &name),
                    format!("does not exist on {}", brokers.join(", ")),
                )
                .means(
                    "Java consumers receive nothing from there, nor do others without the right to create it",
                )
                .action(remedy),
            ),
            Ok(Err(rejection)) => Some(
                Finding::error(Subject::new("group", &name), rejection)
                    .means("its consumers cannot start")
                    .action("register the group under another name"),
            ),
            Err(failure) => Some(unreadable(name, meta, &failure)),
        }
    }

    /// Runs even if no consumer seems absent, because an unregistered member can take its place in the count.
    /// [`Self::group`] reports a group that cannot be read.
    async fn assignor(&self, name: &str) -> Option<Finding> {
        let (group, meta) = (GroupName::new(name).ok()?, self.snapshot.group(name)?);
        let mut registered = self.registered(&group, meta).await.ok()?;
        registered.retain(|client| meta.gate.as_ref().is_none_or(|gate| !gate.admits(client.ip.as_slice())));
        if registered.is_empty() && !meta.consumer.contains_key(ASSIGNOR_PROPERTY) {
            return None;
        }
        let (id, timeout) = (group.clone(), self.timeout);
        let live = self.request(&meta.cluster, move |client| client.describe_group(&id, timeout)).await;
        assignor::check(&group, meta, &live.ok()??, &registered)
    }

    async fn registered(&self, group: &GroupName, meta: &GroupMeta) -> Result<Vec<LiveClient>, CommandError> {
        // Java consumers, which register without data, join even a broadcast group.
        let joins = |client: &LiveClient| {
            client.data.as_ref().is_none_or(|data| !meta.broadcast && data["broadcast"] != true)
        };
        Ok(self
            .admin
            .members(group)
            .await?
            .into_iter()
            .filter(joins)
            .filter(|client| client.is_for_topic(&meta.topic))
            .collect())
    }

    async fn absent(&self, group: &GroupName, meta: &GroupMeta) -> Result<Option<String>, CommandError> {
        let clients = self.registered(group, meta).await?;
        let registered: Vec<_> = clients.iter().map(|client| client.node.as_str()).collect();
        if registered.is_empty() {
            return Ok(None);
        }
        let mut members =
            self.members_on(clusters_of(&meta.cluster, meta.gate.as_ref()), group, meta).await?;
        if absent_consumers(&registered, &members).is_some() {
            let reader = OffsetReader::new(self.admin.clone(), self.timeout);
            members.extend(
                self.members_on(reader.unfinished_clusters((group, meta)).await?, group, meta).await?,
            );
        }
        Ok(absent_consumers(&registered, &members))
    }

    async fn members_on(
        &self,
        clusters: BTreeSet<ClusterName>,
        group: &GroupName,
        meta: &GroupMeta,
    ) -> Result<Vec<GroupMember>, CommandError> {
        let mut members = Vec::new();
        for cluster in clusters {
            let (group, topic, timeout) = (group.clone(), meta.topic.clone(), self.timeout);
            members
                .extend(self.request(&cluster, move |client| client.members(&group, &topic, timeout)).await?);
        }
        Ok(members)
    }

    async fn request<T: Send + 'static>(
        &self,
        cluster: &ClusterName,
        send: impl FnOnce(&dyn ClusterAdmin) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, CommandError> {
        let known =
            self.clusters.get(cluster.as_str()).zip(self.snapshot.connectable_cluster(cluster.as_str()));
        let (connection, entry) =
            known.ok_or_else(|| CommandError::Missing(format!("cluster {cluster} has no usable entry")))?;
        let mut connection = connection.lock().await;
        if let Connection::Unopened = *connection {
            *connection = Connection::Open(Endpoint::of(self.admin, cluster, entry)?.admin()?);
        }
        if let Connection::Open(client) = &*connection {
            let client = Arc::clone(client);
            match run_blocking(move || Ok(send(&*client))).await? {
                Err(error) if error.kind == FailureKind::Unreachable => *connection = Connection::Unreachable,
                response => {
                    return response
                        .map_err(|error| CommandError::Other(format!("cluster {cluster}: {error}")));
                }
            }
        }
        Err(CommandError::Unavailable(format!("cluster {cluster} did not respond")))
    }
}

fn unreadable(group: &str, meta: &GroupMeta, failure: &CommandError) -> Finding {
    Finding::warning(Subject::new("group", &group), format!("its members cannot be read: {failure}"))
        .without_reading(meta.cluster.as_str())
        .means("its registered consumers may not be receiving messages")
        .action("check that the cluster responds and that this identity may describe the group")
}
