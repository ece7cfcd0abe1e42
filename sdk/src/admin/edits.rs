//! Edits of topics: each by compare-and-set on all that it rests on, and many by one write.

use std::{
    collections::BTreeMap,
    slice,
    sync::{Mutex, PoisonError},
};

use futures_util::{StreamExt, future::join_all, stream};
use zms_core::metadata::{
    ClusterMeta, GroupMeta, TopicMeta,
    name::{ClusterName, TopicName},
};

use super::{
    Admin, AdminError, Entry, Safety,
    java::JavaRoute,
    store::{ATTEMPTS, Found, Kind, Properties, contended, moving, replacement},
    topic::{check, refuse_unfit},
};
use crate::registry::port::{Op, RegistryError};

/// Topics that are changed by one write, which `ZooKeeper` takes up to a mebibyte of.
const TOGETHER: usize = 100;

/// So many writes are prepared at a time.
const SIDE_BY_SIDE: usize = 4;

/// A change that was asked for.
struct Edit<'a> {
    name: &'a TopicName,
    found: Found<TopicMeta>,
    after: TopicMeta,
}

/// What edits rest on beside their topics, read once for all of them.
struct Estate {
    clusters: BTreeMap<ClusterName, Result<Found<ClusterMeta>, AdminError>>,
    groups: Vec<Entry<GroupMeta>>,
}

impl Admin {
    /// Changes a topic. `change` is called again if somebody else wrote meanwhile. Another cluster takes effect at
    /// once and moves no message: it is refused while the topic is in use.
    ///
    /// # Errors
    /// [`AdminError::Missing`] without the topic or its new cluster; [`AdminError::Moving`] if it would change the
    /// cluster or the gate during a migration, or be the second write to the entry before the cutover;
    /// [`AdminError::InUse`] if it would change the cluster of a topic with groups or producers, unless forced;
    /// [`AdminError::Invalid`], also for producer settings with which no producer could be opened on the cluster.
    pub async fn set_topic(
        &self,
        name: &TopicName,
        safety: Safety,
        mut change: impl FnMut(&mut TopicMeta),
    ) -> Result<TopicMeta, AdminError> {
        let results = self.set_topics(slice::from_ref(name), safety, |_, topic| change(topic)).await;
        results.into_iter().next().unwrap_or_else(|| Err(contended::<TopicMeta>(name.as_str(), 0)))
    }

    /// Changes many topics, a hundred by one write: ten thousand take seconds. Each is changed, or not, as by
    /// [`set_topic`](Self::set_topic), whatever becomes of the others; the results are in the order of `names`.
    ///
    /// Dropping the future leaves the rest as it is.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
    /// # use zms_sdk::{ClusterName, TopicName, admin::{Admin, Format, Safety}, registry::MemoryRegistry};
    /// # let admin = Admin::new(MemoryRegistry::new().shared());
    /// # let a = ClusterName::new("a")?;
    /// # admin.add_cluster(&a, Format::Json, |cluster| cluster.bootstrap = "kafka-a:9092".to_owned()).await?;
    /// # let names = [TopicName::new("orders")?, TopicName::new("payments")?];
    /// # admin.add_topic(&names[0], Format::Json, &a, |_| ()).await?;
    /// let linger = |_: &TopicName, topic: &mut zms_sdk::admin::TopicMeta| {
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
        // Held while one topic is changed in memory.
        let change = &Mutex::new(change);
        let lots: Vec<_> = names.chunks(TOGETHER).map(|names| self.edit_all(names, safety, change)).collect();
        stream::iter(lots).buffered(SIDE_BY_SIDE).concat().await
    }

    async fn edit_all(
        &self,
        names: &[TopicName],
        safety: Safety,
        change: &Mutex<impl FnMut(&TopicName, &mut TopicMeta)>,
    ) -> Vec<Result<TopicMeta, AdminError>> {
        let mut results = Vec::with_capacity(names.len());
        for (name, mut outcome) in names.iter().zip(self.edit(names, safety, change).await) {
            // From here on each by itself, so that one that others write to does not hold up the rest.
            for _ in 1..ATTEMPTS {
                if !matches!(outcome, Ok(None)) {
                    break;
                }
                let alone = self.edit(slice::from_ref(name), safety, change).await;
                outcome = alone.into_iter().next().unwrap_or(Ok(None));
            }
            let contended = || contended::<TopicMeta>(name.as_str(), ATTEMPTS);
            results.push(outcome.and_then(|topic| topic.ok_or_else(contended)));
        }
        results
    }

    /// One attempt. `None` for a topic that was not changed because somebody else wrote meanwhile, or because of another one.
    async fn edit(
        &self,
        names: &[TopicName],
        safety: Safety,
        change: &Mutex<impl FnMut(&TopicName, &mut TopicMeta)>,
    ) -> Vec<Result<Option<TopicMeta>, AdminError>> {
        let found = join_all(names.iter().map(|name| {
            self.find_for_edit::<TopicMeta>(name.as_str(), move |topic| {
                change.lock().unwrap_or_else(PoisonError::into_inner)(name, topic);
            })
        }))
        .await;
        let asked = names.iter().zip(found).map(|(name, found)| {
            let found = found?;
            let mut after = found.meta.clone();
            change.lock().unwrap_or_else(PoisonError::into_inner)(name, &mut after);
            check(&found.meta, &after)?;
            Ok(Edit { name, found, after })
        });
        let asked: Vec<Result<Edit<'_>, AdminError>> = asked.collect();
        let estate = match self.estate(&asked, safety).await {
            Ok(estate) => estate,
            Err(error) if names.len() > 1 && is_refusal(&error) => {
                return names.iter().map(|_| Ok(None)).collect();
            }
            Err(error) => return names.iter().map(|_| Err(error.clone())).collect(),
        };
        let writes = join_all(asked.into_iter().map(async |edit| {
            let edit = edit?;
            let ops = self.writes(&edit, &estate, safety).await?;
            Ok((edit.after, ops))
        }));
        let (mut all, writes) = (Vec::new(), writes.await);
        for op in writes.iter().flatten().flat_map(|(_, ops)| ops) {
            // Topics of one cluster rest on the same node.
            if !matches!(op, Op::Check { .. }) || !all.contains(op) {
                all.push(op.clone());
            }
        }
        let written = if all.is_empty() { Ok(true) } else { self.store.commit(all).await };
        let written = match written {
            Err(error) if names.len() > 1 && is_refusal(&error) => Ok(false),
            written => written,
        };
        let outcome = |write: Result<(TopicMeta, Vec<Op>), AdminError>| {
            let (topic, ops) = write?;
            let is_so = ops.is_empty() || written.clone()?;
            Ok(is_so.then_some(topic))
        };
        writes.into_iter().map(outcome).collect()
    }

    /// What has to be written for an edit, and what has to stand as it is meanwhile. Nothing if it changes nothing.
    async fn writes(&self, edit: &Edit<'_>, estate: &Estate, safety: Safety) -> Result<Vec<Op>, AdminError> {
        let Edit { name, found, after } = edit;
        let before = &found.meta;
        if safety == Safety::Checked && before.cluster != after.cluster {
            self.refuse_if_topic_used(name, &estate.groups).await?;
        }
        let keeps_route = (&before.cluster, &before.gate) == (&after.cluster, &after.gate);
        let (clusters, mut ops) = if keeps_route {
            // Whether they must be there is judged elsewhere.
            (estate.known(before), Vec::new())
        } else {
            let (clusters, mut guards) = estate.standing(after)?;
            guards.push(self.store.not_moving(name).await?);
            self.protect_java(Some(&JavaRoute::topic(name, before)), &JavaRoute::topic(name, after)).await?;
            (clusters, guards)
        };
        refuse_unfit(Some((before, &estate.known(before))), after, &clusters)?;
        let Some(write) = replacement(name.as_str(), found, after)? else { return Ok(Vec::new()) };
        if keeps_route
            && let Some(record) = self.store.abortable_migration(name).await?
            && found.version > record.topic_version
        {
            return Err(moving(name, &record));
        }
        ops.push(write);
        Ok(ops)
    }

    async fn estate(
        &self,
        edits: &[Result<Edit<'_>, AdminError>],
        safety: Safety,
    ) -> Result<Estate, AdminError> {
        let (mut clusters, mut is_moved) = (BTreeMap::new(), false);
        for Edit { found, after, .. } in edits.iter().flatten() {
            is_moved |= found.meta.cluster != after.cluster;
            for name in on(&found.meta).chain(on(after)) {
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
        let asks = is_moved && safety == Safety::Checked;
        let groups = if asks { self.store.list().await? } else { Vec::new() };
        Ok(Estate { clusters, groups })
    }
}

impl Estate {
    /// The properties of a topic's clusters; none of one that cannot be read.
    fn known(&self, topic: &TopicMeta) -> Vec<Properties> {
        let found = on(topic).map(|name| self.clusters.get(name)?.as_ref().ok());
        found.map(|found| found.map_or_else(Properties::new, |found| found.meta.properties.clone())).collect()
    }

    /// The same, and checks that they still stand so when a write takes effect.
    fn standing(&self, topic: &TopicMeta) -> Result<(Vec<Properties>, Vec<Op>), AdminError> {
        let mut checks = Vec::new();
        for name in on(topic) {
            if let Some(found) = self.clusters.get(name) {
                let version = found.as_ref().map_err(Clone::clone)?.version;
                checks.push(Op::Check { path: ClusterMeta::path(name.as_str()), version });
            }
        }
        Ok((self.known(topic), checks))
    }
}

/// One of several is refused: each by itself tells which.
fn is_refusal(error: &AdminError) -> bool {
    matches!(error, AdminError::Registry(RegistryError::Denied { .. } | RegistryError::Invalid { .. }))
}

/// The clusters that a topic names.
fn on(topic: &TopicMeta) -> impl Iterator<Item = &ClusterName> {
    let gated = topic.gate.as_ref().map(|gate| &gate.cluster).filter(|gated| **gated != topic.cluster);
    [Some(&topic.cluster), gated].into_iter().flatten()
}
