//! Reads which topics take the failed messages of a topic's groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::metadata::name::{GroupName, TopicName};
use zms_sdk_client::registry::port::RegistryError;

use crate::{
    admin::{Admin, AdminError, GroupLinks},
    migration::shared::Shared,
};

/// The number of a topic's groups that are read at a time.
const CONCURRENT_GROUPS: usize = 16;

/// Returns the links of each group of `topic`, without those to `topic` itself.
pub(super) async fn by_group(
    shared: &Shared,
    topic: &TopicName,
) -> Result<BTreeMap<GroupName, GroupLinks>, RegistryError> {
    let reads: Vec<_> = shared.groups_of(topic).await?.into_iter().map(|group| read(shared, group)).collect();
    let mut groups: BTreeMap<_, _> = stream::iter(reads).buffered(CONCURRENT_GROUPS).try_collect().await?;
    for links in groups.values_mut() {
        links.retries.take_if(|link| link.topic == *topic);
        links.dead_letters.retain(|link| link.topic != *topic);
    }
    Ok(groups)
}

/// Returns the topics of [`by_group`]. A failover takes them all along, even those that no entry names,
/// because they would stop working with their cluster.
pub(in crate::migration) async fn topics(
    shared: &Shared,
    topic: &TopicName,
) -> Result<BTreeSet<TopicName>, RegistryError> {
    let groups = by_group(shared, topic).await?.into_values();
    Ok(groups
        .flat_map(|links| links.retries.into_iter().chain(links.dead_letters))
        .map(|link| link.topic)
        .collect())
}

/// Reads the entry again, because the cache lacks the keys that ZMS's console has erased.
async fn read(shared: &Shared, group: GroupName) -> Result<(GroupName, GroupLinks), RegistryError> {
    let admin = Admin::new(Arc::clone(&shared.registry));
    let links = async { admin.group_links(&group, &admin.group(&group).await?).await };
    match links.await {
        Ok(links) => Ok((group, links)),
        Err(AdminError::Registry(error)) => Err(error),
        // The group has been removed, or is unreadable and blocks every migration of its topic.
        Err(_) => Ok((group, GroupLinks::default())),
    }
}
