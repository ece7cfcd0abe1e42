//! Reads the retry and dead-letter topics of many groups.

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, GroupLinks, GroupMeta};

/// The number of groups that are read at a time.
const CONCURRENCY: usize = 64;

/// A group with the topics that it consumes, and those that take its failures.
pub(crate) struct LinkedGroup {
    pub(crate) name: GroupName,
    pub(crate) topics: Vec<TopicName>,
    pub(crate) links: GroupLinks,
}

/// Returns the links of each of `groups` that still exists.
pub(crate) async fn read<'a>(
    admin: &Admin,
    groups: impl Iterator<Item = (&'a str, &'a GroupMeta)>,
) -> Result<Vec<LinkedGroup>, AdminError> {
    let groups = groups.filter_map(|(name, group)| Some((GroupName::new(name).ok()?, group)));
    let reads = groups.map(|(name, group)| async move {
        match admin.group_links(&name, group).await {
            Ok(links) => Ok(Some(LinkedGroup { name, topics: group.topic_names(), links })),
            Err(AdminError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    });
    let found: Vec<_> = stream::iter(reads.collect::<Vec<_>>()).buffered(CONCURRENCY).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}
