//! Finds the groups that the brokers know to use a topic, whether they are registered or not.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::migration::HistoryCopy;
use zms_sdk::spi::BrokerGroup;

use super::copy::TopicCopy;
use crate::ops::{
    CONCURRENCY,
    brokers::{Brokers, Client},
    problem::Problem,
};

/// Every group of one cluster.
pub(super) struct Readers(BTreeMap<String, BrokerGroup>);

impl Readers {
    pub(crate) async fn read(brokers: &Brokers) -> Result<Self, Problem> {
        let listing = brokers.groups().await?;
        if !listing.is_complete {
            return Err(Problem::refused(format!(
                "cluster {} lists only the groups that this principal may describe; grant Describe on all groups",
                brokers.cluster()
            )));
        }
        let names = listing.names.into_iter().filter(|name| !name.starts_with(HistoryCopy::GROUP_PREFIX));
        let groups = stream::iter(names)
            .map(|name| async move { Ok::<_, Problem>((brokers.group(&name).await?, name)) });
        let groups = groups.buffer_unordered(CONCURRENCY).map_ok(|(group, name)| (name, group));
        Ok(Self(groups.try_collect().await?))
    }

    /// Returns the groups that have members on the topic.
    pub(super) fn connected(&self, copy: &TopicCopy) -> Vec<&str> {
        let groups = self.0.iter().filter(|(_, group)| !group.members_on(copy.topic.as_str()).is_empty());
        groups.map(|(name, _)| name.as_str()).collect()
    }

    /// Returns the groups that have a record after one of their committed offsets.
    pub(super) async fn behind(&self, copy: &TopicCopy) -> Result<Vec<&str>, Problem> {
        let mut behind = Vec::new();
        for (name, group) in &self.0 {
            let Some(offsets) = group.offsets.get(copy.topic.as_str()) else { continue };
            for (partition, log) in (0..).zip(&copy.logs) {
                let Some(committed) = offsets.get(&partition) else { continue };
                let (topic, unread) = (copy.topic.clone(), committed.offset.max(log.low)..log.high);
                let is_empty = unread.is_empty();
                let read =
                    move |it: Client<'_>| it.admin.has_messages(&topic, (partition, unread), it.timeout);
                if !is_empty && copy.brokers.request("cannot read the topic", read).await? {
                    behind.push(name.as_str());
                    break;
                }
            }
        }
        Ok(behind)
    }
}
