//! Checks that ZMS's Java clients can use an entry, and can follow a change of it.

mod access;

use zms_core::{
    consumer::retry_topic,
    metadata::{
        BrokerKind, ClusterMeta, ConsumeFrom, Format, GrayRelease, GroupMeta, JavaFault, TopicMeta,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{Check, CheckStatus},
    text::escaped,
};

use super::{Admin, entry_name::EntryName, error::AdminError, store::clusters_of};

pub(crate) const FORMAT: &str = "java-format";
pub(crate) const ACCESS: &str = "java-access";
const SUSPENSION: &str = "java-groups";

/// The part of a topic or group entry that Java clients depend on. They restart when it changes.
#[derive(Debug)]
pub(crate) struct JavaRoute {
    entry: EntryName,
    fault: Option<JavaFault>,
    cluster: ClusterName,
    gate: Option<GrayRelease>,
    subscription: Option<JavaSubscription>,
    /// A change of this alone causes no restart.
    is_suspended: bool,
}

#[derive(Debug, PartialEq)]
struct JavaSubscription {
    topic: TopicName,
    broadcast: bool,
    consume_from: ConsumeFrom,
}

impl JavaRoute {
    pub(crate) fn topic(name: &TopicName, meta: &TopicMeta) -> Self {
        let (entry, cluster, gate) =
            (EntryName::Topic(name.clone()), meta.cluster.clone(), meta.gate.clone());
        Self { entry, fault: meta.java_fault(), cluster, gate, subscription: None, is_suspended: false }
    }

    pub(crate) fn group(name: &GroupName, meta: &GroupMeta) -> Self {
        let (cluster, gate) = (meta.cluster.clone(), meta.gate.clone());
        let subscription = Some(JavaSubscription {
            topic: meta.topic.clone(),
            broadcast: meta.broadcast,
            consume_from: meta.consume_from,
        });
        Self {
            entry: EntryName::Group(name.clone()),
            fault: meta.java_fault(),
            cluster,
            gate,
            subscription,
            is_suspended: meta.suspend,
        }
    }

    fn restarts_for(&self, other: &Self) -> bool {
        (&self.fault, &self.cluster, &self.gate, &self.subscription)
            != (&other.fault, &other.cluster, &other.gate, &other.subscription)
    }

    /// Returns the name that this SDK respells on `RocketMQ`. Java clients have no use for a retry or
    /// dead-letter topic.
    fn dotted_name(&self) -> Option<&str> {
        let names = [Some(self.entry.name()), self.subscription.as_ref().map(|it| it.topic.as_str())];
        let is_for_failures = |name: &str| name.starts_with("dlq.") || retry_topic::group_of(name).is_some();
        names.into_iter().flatten().find(|name| name.contains('.') && !is_for_failures(name))
    }

    pub(crate) fn is_json(&self) -> bool {
        self.fault == Some(JavaFault::Json)
    }
}

impl Admin {
    /// Returns the problems that ZMS's Java clients and console have with an entry. Each remedy is a command line.
    ///
    /// The checks are named `java-format`, `java-access` and `console-access`. The status is
    /// [`CheckStatus::Block`] where there are signs of Java clients. A registry with only JSON entries has no problems.
    ///
    /// # Errors
    /// [`AdminError::Missing`], [`AdminError::Unreadable`], [`AdminError::Registry`].
    pub async fn check_java(&self, entry: &EntryName) -> Result<Vec<Check>, AdminError> {
        let route = match entry {
            EntryName::Cluster(name) => return self.check_java_cluster(name).await,
            EntryName::Topic(name) => JavaRoute::topic(name, &self.topic(name).await?),
            EntryName::Group(name) => JavaRoute::group(name, &self.group(name).await?),
        };
        let mut checks = Vec::new();
        if let Some(fault) = route.fault {
            if route.is_json() && self.default_format(None).await? == Format::Json {
                return Ok(checks);
            }
            let detail = format!("ZMS's Java clients cannot use it: {fault}");
            checks.push(Check::warn(FORMAT, detail, convert_command(entry)));
        }
        if route.is_json() {
            return Ok(checks);
        }
        let has_java = self.has_java_clients(entry).await?;
        for cluster in clusters_of(&route.cluster, route.gate.as_ref()) {
            if let Some(check) = self.check_cluster_format(cluster).await? {
                let expects_java = has_java || self.any_cluster(ClusterMeta::expects_java_clients).await?;
                checks.push(block_if(expects_java, check));
            }
        }
        if let Some(name) = route.dotted_name()
            && self.is_rocketmq(&route.cluster).await?
        {
            let detail = format!("ZMS's Java clients cannot use {name}, because RocketMQ forbids the dot");
            checks.push(Check::warn(FORMAT, detail, entry.command("convert").fixed("--format json")));
        }
        checks.extend(self.check_client_access(entry, has_java).await?);
        checks.extend(self.check_console_access(entry).await?);
        Ok(checks)
    }

    async fn check_java_cluster(&self, name: &ClusterName) -> Result<Vec<Check>, AdminError> {
        let entry = EntryName::Cluster(name.clone());
        let format = self.cluster(name).await?.format();
        let mut checks = Vec::new();
        if format == Format::Properties || self.default_format(None).await? == Format::Properties {
            checks.extend(self.check_cluster_format(name).await?);
        }
        if format == Format::Properties {
            checks.extend(self.check_client_access(&entry, false).await?);
            checks.extend(self.check_console_access(&entry).await?);
        }
        Ok(checks)
    }

    /// Checks that Java clients on `route` can restart and reach `targets`.
    ///
    /// Java clients may be stopped or unregistered, so a source cluster that expects them also makes a format fault block.
    pub(crate) async fn check_java_restart(
        &self,
        route: &JavaRoute,
        targets: &[&ClusterName],
        assume_java: bool,
    ) -> Result<Vec<Check>, AdminError> {
        let source = self.readable_cluster(&route.cluster).await?.filter(|it| it.java_fault().is_none());
        let has_java = assume_java && source.is_some() || self.has_java_clients(&route.entry).await?;
        let expects_java = has_java || source.is_some_and(|it| it.expects_java_clients());
        let mut checks = Vec::new();
        for &target in targets {
            checks
                .extend(self.check_cluster_format(target).await?.map(|check| block_if(expects_java, check)));
        }
        let targets: Vec<_> = targets.iter().map(|&name| EntryName::Cluster(name.clone())).collect();
        for entry in targets.iter().chain([&route.entry]) {
            if let Some(mut check) = self.check_client_access(entry, has_java).await? {
                check.detail = format!("{entry}: {}", check.detail);
                checks.push(check);
            }
        }
        Ok(checks)
    }

    /// Checks that the Java consumers of `route` survive a restart on `cluster`. On `RocketMQ`, one of a suspended
    /// group throws when it starts, and no longer watches its entry.
    pub(crate) async fn check_suspension(
        &self,
        route: &JavaRoute,
        cluster: &ClusterName,
    ) -> Result<Option<Check>, AdminError> {
        let is_fatal = route.is_suspended
            && self.is_rocketmq(cluster).await?
            && self.has_java_clients(&route.entry).await?;
        let detail =
            format!("{} is suspended, so its Java consumers would not restart on {cluster}", route.entry);
        Ok(is_fatal
            .then(|| Check::block(SUSPENSION, detail, route.entry.command("set").fixed("--suspend false"))))
    }

    async fn is_rocketmq(&self, cluster: &ClusterName) -> Result<bool, AdminError> {
        Ok(self.readable_cluster(cluster).await?.is_some_and(|it| it.broker == BrokerKind::RocketMq))
    }

    /// Refuses a write that would stop Java clients, and logs one that might. `before` is `None` for a new entry.
    ///
    /// Call it after reading the cluster versions that guard the write.
    pub(super) async fn protect_java(
        &self,
        before: Option<&JavaRoute>,
        after: &JavaRoute,
    ) -> Result<(), AdminError> {
        let entry = &after.entry;
        if after.is_json() {
            if before.is_none() && self.default_format(Some(&after.cluster)).await? == Format::Properties {
                tracing::warn!(%entry, "ZMS's Java clients cannot use a JSON entry");
            }
            return Ok(());
        }
        let mut checks = Vec::new();
        match before.filter(|before| !before.is_json()) {
            Some(before) if !before.restarts_for(after) => {}
            Some(before) => {
                let switched = (before.cluster != after.cluster).then_some(&after.cluster);
                let gated =
                    after.gate.as_ref().filter(|_| before.gate != after.gate).map(|gate| &gate.cluster);
                let targets: Vec<_> = [switched, gated].into_iter().flatten().collect();
                checks = self.check_java_restart(before, &targets, false).await?;
                checks.extend(self.check_suspension(after, &after.cluster).await?);
            }
            None => {
                for cluster in clusters_of(&after.cluster, after.gate.as_ref()) {
                    checks.extend(self.check_new_entry_on(cluster).await?);
                }
            }
        }
        for check in checks {
            let (remedy, Check { status, detail, .. }) = (check.advice(), check);
            if status == CheckStatus::Block {
                return Err(AdminError::BreaksJava { reason: detail, remedy });
            }
            tracing::warn!(%entry, remedy, "{}", escaped(&detail));
        }
        Ok(())
    }

    /// Checks, without writing, that a new topic or group on `cluster` may have `format`.
    ///
    /// # Errors
    /// [`AdminError::BreaksJava`], [`AdminError::Registry`].
    pub async fn check_format(&self, format: Format, cluster: &ClusterName) -> Result<(), AdminError> {
        if format == Format::Properties
            && let Some(check @ Check { status: CheckStatus::Block, .. }) =
                self.check_new_entry_on(cluster).await?
        {
            return Err(AdminError::BreaksJava { remedy: check.advice(), reason: check.detail });
        }
        Ok(())
    }

    /// Checks the cluster of a new `.properties` entry.
    async fn check_new_entry_on(&self, cluster: &ClusterName) -> Result<Option<Check>, AdminError> {
        let Some(check) = self.check_cluster_format(cluster).await? else { return Ok(None) };
        Ok(Some(block_if(self.any_cluster(ClusterMeta::expects_java_clients).await?, check)))
    }

    async fn check_cluster_format(&self, name: &ClusterName) -> Result<Option<Check>, AdminError> {
        let fault = self.readable_cluster(name).await?.and_then(|cluster| cluster.java_fault());
        Ok(fault.map(|fault| {
            let detail = format!("ZMS's Java clients and collector cannot use cluster {name}: {fault}");
            Check::warn(FORMAT, detail, convert_command(&EntryName::Cluster(name.clone())))
        }))
    }

    /// Returns `None` for a missing or invalid cluster, which other checks report.
    async fn readable_cluster(&self, name: &ClusterName) -> Result<Option<ClusterMeta>, AdminError> {
        match self.cluster(name).await {
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => Ok(None),
            other => other.map(Some),
        }
    }

    async fn has_java_clients(&self, entry: &EntryName) -> Result<bool, AdminError> {
        Ok(!self.java_clients(entry).await?.is_empty())
    }

    /// Returns the names of the Java registrations under an entry.
    pub(super) async fn java_clients(&self, entry: &EntryName) -> Result<Vec<String>, AdminError> {
        let clients = match entry {
            EntryName::Cluster(_) => Vec::new(),
            EntryName::Topic(name) => self.producers(name).await?,
            EntryName::Group(name) => self.members(name).await?,
        };
        Ok(clients.into_iter().filter(|client| client.proto.is_none()).map(|client| client.node).collect())
    }
}

fn convert_command(entry: &EntryName) -> String {
    entry.command("convert").fixed("--format properties").into()
}

fn block_if(blocks: bool, mut check: Check) -> Check {
    if blocks {
        check.status = CheckStatus::Block;
    }
    check
}
