//! Tells the topics that our clients use from those that are merely registered.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{metadata::path, migration::CopyNote};
use zms_sdk_client::{ClusterName, TopicName};

use super::{Inventory, Topic};
use crate::ops::{CONCURRENCY, problem::Problem};

impl Inventory<'_> {
    /// Returns those of `topics` that may have clients, and of which none is known to follow the registry.
    /// The brokers cannot report a reader without a group, so only a client's registration or an operator can
    /// tell.
    pub(crate) async fn used_by_others<'t>(
        &self,
        topics: impl Iterator<Item = &'t TopicName>,
    ) -> Result<BTreeSet<TopicName>, Problem> {
        let read = stream::iter(topics).map(|name| async move {
            let topic = self.topic(name).await?;
            Ok::<_, Problem>((!self.has_our_clients(&topic).await?).then_some(topic))
        });
        let unproven: Vec<_> = read.buffer_unordered(CONCURRENCY).try_collect().await?;
        let mut found = BTreeSet::new();
        let mut by_cluster = BTreeMap::<ClusterName, Vec<TopicName>>::new();
        for topic in unproven.into_iter().flatten() {
            let Some(home) = topic.home() else { continue };
            if topic.record.copy_note(home) == Some(CopyNote::Imported) {
                found.insert(topic.name.clone());
            } else {
                by_cluster.entry(home.clone()).or_default().push(topic.name.clone());
            }
        }
        for (cluster, topics) in by_cluster {
            let cluster = self.cluster(&cluster).await?;
            let with_records = cluster.brokers.request("cannot read the end offsets", move |it| {
                let ends = it.admin.end_offsets(&topics, it.timeout);
                let is_new = |ends: &Vec<i64>| ends.iter().all(|end| *end == 0);
                Ok(topics.into_iter().zip(ends).filter(move |(_, ends)| !ends.as_ref().is_ok_and(is_new)))
            });
            found.extend(with_records.await?.map(|(topic, _)| topic));
        }
        Ok(found)
    }

    async fn has_our_clients(&self, topic: &Topic) -> Result<bool, Problem> {
        let users = self.users().await?;
        if topic.home().is_some_and(|home| topic.is_adopted_on(home))
            || users.linked.contains(&topic.name)
            || topic.history.moves.iter().any(|it| it.from != it.to && !topic.record.was_aborted(&it.id))
        {
            return Ok(true);
        }
        // Producers register below the topic's entry, and members below their group's.
        let consumers = users.groups_of(&topic.name).iter().map(|(group, _)| path::group(group));
        let groups = consumers.chain(users.dead_letters_in(&topic.name).as_ref().map(path::group));
        for entry in groups.chain([path::topic(&topic.name)]) {
            if self.admin.registry().has_had_children(&entry).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
