//! Updates topics in batches. Each batch is one transaction that also checks the nodes that the updates depend on.

use std::{collections::BTreeMap, slice};

use futures_util::{StreamExt, future::join_all, stream};
use parking_lot::Mutex;
use zms_core::metadata::{
    ClusterMeta, GroupMeta, TopicMeta,
    name::{ClusterName, TopicName},
};
use zms_sdk_client::registry::port::{Op, RegistryError};

use super::{
    Admin, Entry, Safety, SwitchOffsets,
    error::AdminError,
    java::JavaRoute,
    store::{
        ATTEMPTS, EntryKind, Properties, RoutedEntry, VersionedEntry, contended, migration_running,
        replacement,
    },
    topic::{check, check_producer_settings},
};

/// The number of topics per transaction. `ZooKeeper` accepts requests of up to 1 MiB.
const BATCH_SIZE: usize = 100;

/// The number of batches in progress at a time.
const CONCURRENT_BATCHES: usize = 4;

/// A requested change to one topic.
struct Edit<'a> {
    name: &'a TopicName,
    found: VersionedEntry<TopicMeta>,
    after: TopicMeta,
}

/// The clusters and groups that a batch depends on, read once per batch.
struct Dependencies {
    clusters: BTreeMap<ClusterName, Result<VersionedEntry<ClusterMeta>, AdminError>>,
    groups: Vec<Entry<GroupMeta>>,
}

impl Admin {
    /// Updates a topic. `change` is called again after a concurrent write.
    ///
    /// Changing the cluster is a manual switch: it takes effect immediately and copies no messages. The
    /// topic's history records it, so that readers finish the old cluster first.
    ///
    /// # Errors
    /// [`AdminError::Missing`] if the topic or its new cluster does not exist; [`AdminError::Moving`] if it would
    /// change the cluster or the gray release during a migration, or be the second write to the entry before the
    /// cutover; [`AdminError::InUse`] if it would change the cluster of a topic with groups or producers, unless
    /// forced; [`AdminError::Invalid`], including for producer settings that cannot work on the cluster.
    pub async fn set_topic(
        &self,
        name: &TopicName,
        safety: Safety,
        mut change: impl FnMut(&mut TopicMeta),
    ) -> Result<TopicMeta, AdminError> {
        let results = self.set_topics(slice::from_ref(name), safety, |_, topic| change(topic)).await;
        results.into_iter().next().unwrap_or_else(|| Err(contended::<TopicMeta>(name.as_str())))
    }

    /// Updates many topics, in transactions of 100. Each topic succeeds or fails independently, as with
    /// [`set_topic`](Self::set_topic). The results are in the order of `names`.
    ///
    /// Dropping the future leaves the remaining topics unchanged.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
    /// # use zms_sdk_client::{ClusterName, TopicName, registry::MemoryRegistry};
    /// # use zms_sdk_operator::admin::{Admin, Format, Safety};
    /// # let admin = Admin::new(MemoryRegistry::new().shared());
    /// # let a = ClusterName::new("a")?;
    /// # admin.add_cluster(&a, Format::Json, |cluster| cluster.bootstrap = "kafka-a:9092".to_owned()).await?;
    /// # let names = [TopicName::new("orders")?, TopicName::new("payments")?];
    /// # admin.add_topic(&names[0], Format::Json, &a, |_| ()).await?;
    /// let linger = |_: &TopicName, topic: &mut zms_sdk_operator::admin::TopicMeta| {
    ///     topic.producer.insert("linger".to_owned(), "20".to_owned());
    /// };
    /// for (name, result) in names.iter().zip(admin.set_topics(&names, Safety::Checked, linger).await) {
    ///     println!("{name}: {:?}", result.map(|topic| topic.producer));
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(()) })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub async fn set_topics(
        &self,
        names: &[TopicName],
        safety: Safety,
        change: impl FnMut(&TopicName, &mut TopicMeta),
    ) -> Vec<Result<TopicMeta, AdminError>> {
        self.switch_topics(names, safety, &SwitchOffsets::new(), change).await
    }

    /// Like [`set_topics`](Self::set_topics). If a topic returns to a cluster, `offsets` lets readers tell
    /// its earlier records there from the new ones.
    pub async fn switch_topics(
        &self,
        names: &[TopicName],
        safety: Safety,
        offsets: &SwitchOffsets,
        change: impl FnMut(&TopicName, &mut TopicMeta),
    ) -> Vec<Result<TopicMeta, AdminError>> {
        let change = &Mutex::new(change);
        let batches: Vec<_> =
            names.chunks(BATCH_SIZE).map(|names| self.update_batch(names, safety, offsets, change)).collect();
        stream::iter(batches).buffered(CONCURRENT_BATCHES).concat().await
    }

    async fn update_batch(
        &self,
        names: &[TopicName],
        safety: Safety,
        offsets: &SwitchOffsets,
        change: &Mutex<impl FnMut(&TopicName, &mut TopicMeta)>,
    ) -> Vec<Result<TopicMeta, AdminError>> {
        let mut results = Vec::with_capacity(names.len());
        for (name, mut outcome) in names.iter().zip(self.edit(names, safety, offsets, change).await) {
            // Retry topics individually, so that one contended topic does not hold up the rest.
            for _ in 1..ATTEMPTS {
                if !matches!(outcome, Ok(None)) {
                    break;
                }
                let alone = self.edit(slice::from_ref(name), safety, offsets, change).await;
                outcome = alone.into_iter().next().unwrap_or(Ok(None));
            }
            let contended = || contended::<TopicMeta>(name.as_str());
            results.push(outcome.and_then(|topic| topic.ok_or_else(contended)));
        }
        results
    }

    /// Makes one attempt. Returns `None` for a topic that must be retried because the transaction failed.
    async fn edit(
        &self,
        names: &[TopicName],
        safety: Safety,
        offsets: &SwitchOffsets,
        change: &Mutex<impl FnMut(&TopicName, &mut TopicMeta)>,
    ) -> Vec<Result<Option<TopicMeta>, AdminError>> {
        let found = join_all(names.iter().map(|name| {
            self.store.find_for_edit::<TopicMeta>(name.as_str(), move |topic| change.lock()(name, topic))
        }))
        .await;
        let edits = names.iter().zip(found).map(|(name, found)| {
            let found = found?;
            let mut after = found.meta.clone();
            change.lock()(name, &mut after);
            check(&found.meta, &after)?;
            Ok(Edit { name, found, after })
        });
        let edits: Vec<Result<Edit<'_>, AdminError>> = edits.collect();
        let dependencies = match self.dependencies(&edits, safety).await {
            Ok(dependencies) => dependencies,
            Err(error) if names.len() > 1 && may_be_single_topic(&error) => {
                return names.iter().map(|_| Ok(None)).collect();
            }
            Err(error) => return names.iter().map(|_| Err(error.clone())).collect(),
        };
        let writes = join_all(edits.into_iter().map(async |edit| {
            let edit = edit?;
            let ops = self.writes(&edit, &dependencies, safety, offsets).await?;
            Ok((edit.after, ops))
        }));
        let (mut all, writes) = (Vec::new(), writes.await);
        for op in writes.iter().flatten().flat_map(|(_, ops)| ops) {
            // Topics on the same cluster share a check.
            if !matches!(op, Op::Check { .. }) || !all.contains(op) {
                all.push(op.clone());
            }
        }
        let written = if all.is_empty() { Ok(true) } else { self.store.commit(all).await };
        let written = match written {
            Err(error) if names.len() > 1 && may_be_single_topic(&error) => Ok(false),
            written => written,
        };
        let outcome = |write: Result<(TopicMeta, Vec<Op>), AdminError>| {
            let (topic, ops) = write?;
            let is_applied = ops.is_empty() || written.clone()?;
            Ok(is_applied.then_some(topic))
        };
        writes.into_iter().map(outcome).collect()
    }

    /// Returns the write for an edit and the checks that guard it, or nothing if the topic is unchanged.
    async fn writes(
        &self,
        edit: &Edit<'_>,
        dependencies: &Dependencies,
        safety: Safety,
        offsets: &SwitchOffsets,
    ) -> Result<Vec<Op>, AdminError> {
        let Edit { name, found, after } = edit;
        let before = &found.meta;
        if safety == Safety::Checked && before.cluster != after.cluster {
            self.refuse_if_topic_used(name, &dependencies.groups).await?;
        }
        let keeps_route = (&before.cluster, &before.gate) == (&after.cluster, &after.gate);
        // If the route is unchanged, its clusters need not exist.
        let mut ops = Vec::new();
        if !keeps_route {
            ops = dependencies.guards(after)?;
            ops.extend(self.switch_writes(name, (before, after), offsets).await?);
            self.protect_java(Some(&JavaRoute::topic(name, before)), &JavaRoute::topic(name, after)).await?;
        }
        ops.extend(self.standby_guard(before, after).await?);
        let clusters = dependencies.properties(after);
        check_producer_settings(Some((before, &dependencies.properties(before))), after, &clusters)?;
        let Some(write) = replacement(name.as_str(), found, after)? else { return Ok(Vec::new()) };
        if keeps_route
            && let Some(record) = self.store.abortable_migration(name).await?
            && found.version > record.topic_version
        {
            return Err(migration_running(name, &record));
        }
        ops.push(write);
        Ok(ops)
    }

    async fn dependencies(
        &self,
        edits: &[Result<Edit<'_>, AdminError>],
        safety: Safety,
    ) -> Result<Dependencies, AdminError> {
        let (mut clusters, mut changes_cluster) = (BTreeMap::new(), false);
        for Edit { found, after, .. } in edits.iter().flatten() {
            changes_cluster |= found.meta.cluster != after.cluster;
            for name in [found.meta.clusters(), after.clusters()].concat() {
                if clusters.contains_key(name) {
                    continue;
                }
                let found = self.store.find(name.as_str()).await;
                if let Err(AdminError::Registry(error)) = found {
                    return Err(error.into());
                }
                clusters.insert(name.clone(), found);
            }
        }
        let needs_groups = changes_cluster && safety == Safety::Checked;
        let groups = if needs_groups { self.store.list().await? } else { Vec::new() };
        Ok(Dependencies { clusters, groups })
    }
}

impl Dependencies {
    /// Returns the properties of a topic's clusters. They are empty for an unreadable cluster.
    fn properties(&self, topic: &TopicMeta) -> Vec<Properties> {
        let found = topic.clusters().into_iter().map(|name| self.clusters.get(name)?.as_ref().ok());
        found.map(|found| found.map_or_else(Properties::new, |found| found.meta.properties.clone())).collect()
    }

    /// Returns the version checks that guard a topic's clusters.
    fn guards(&self, topic: &TopicMeta) -> Result<Vec<Op>, AdminError> {
        let mut checks = Vec::new();
        for name in topic.clusters() {
            if let Some(found) = self.clusters.get(name) {
                let version = found.as_ref().map_err(Clone::clone)?.version;
                checks.push(Op::Check { path: ClusterMeta::path(name.as_str()), version });
            }
        }
        Ok(checks)
    }
}

/// Returns whether the error may be caused by a single topic, which individual retries will identify.
fn may_be_single_topic(error: &AdminError) -> bool {
    matches!(error, AdminError::Registry(RegistryError::Denied { .. } | RegistryError::Invalid { .. }))
}
