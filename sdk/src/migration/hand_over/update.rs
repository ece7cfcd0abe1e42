//! Commits the start offsets that are due, and stores each group's progress.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::name::{ClusterName, GroupName},
    migration::{
        BrokerAction,
        hand_over::{PlainGroup, Start},
    },
};

use super::{
    inquiry::{Inquiry, Tracked},
    store,
};
use crate::{
    engine::{EngineError, migration::start_commits},
    migration::MigrationError,
    registry::port::RegistryError,
};

/// A start offset stays valid after an abort, so its tag is not the id of a migration.
const TAG: &str = "plain";
/// The age at which start offsets are committed again, unless the brokers would drop them sooner.
const RENEWAL: Duration = Duration::from_secs(24 * 3600);
/// How often an update starts again because another process has written first.
const ATTEMPTS: usize = 8;

/// Runs `update` again if another process has written one of its nodes first.
pub(super) async fn until_written<F>(update: impl Fn() -> F) -> Result<(), MigrationError>
where
    F: Future<Output = Result<(), MigrationError>>,
{
    let mut attempts = 1..ATTEMPTS;
    loop {
        match update().await {
            Err(MigrationError::Registry(
                RegistryError::Conflict { .. } | RegistryError::Exists { .. } | RegistryError::Missing { .. },
            )) if attempts.next().is_some() => {}
            result => return result,
        }
    }
}

impl Inquiry<'_> {
    /// A commit that the brokers refuse is no error. The group's status shows it, and the next call repeats it.
    pub(in crate::migration) async fn update(&self) -> Result<(), MigrationError> {
        self.update_with(|_| ()).await?;
        Box::pin(self.update_share_groups(|_| ())).await
    }

    /// Like [`update`](Self::update) without the share groups, and applies `edit` to each group first.
    pub(super) async fn update_with(&self, edit: impl Fn(&mut PlainGroup)) -> Result<(), MigrationError> {
        until_written(|| async {
            let mut updates = Vec::new();
            for mut tracked in Box::pin(self.read_with_obsolete()).await? {
                edit(&mut tracked.group);
                updates.push(self.update_group(tracked));
            }
            join_all(updates).await.into_iter().collect()
        })
        .await
    }

    async fn update_group(&self, tracked: Tracked) -> Result<(), MigrationError> {
        let Tracked { mut group, copies, described, route, stored, is_obsolete } = tracked;
        let Self { shared, topic, .. } = *self;
        // Its owner may have moved it long ago, after a migration by a version that remembered no group.
        let is_found_late =
            stored.is_none() && route.closing.is_none() && group.current.start == Start::Bypassed;
        if is_obsolete || is_found_late {
            return Ok(store::write(shared, topic, stored.as_ref(), None).await?);
        }
        let name = GroupName::of_brokers(&group.name);
        let mut to_join = BTreeMap::new();
        for position in group.starts_mut().collect::<Vec<_>>() {
            let cluster = position.cluster.clone();
            let Some(Ok(copy)) = copies.get(&cluster) else { continue };
            let now_ms = shared.now().unix_ms;
            let mut renewal = RENEWAL;
            if matches!(position.start, Start::Committed(_)) {
                renewal = renewal.min(self.on(&cluster).offset_retention().await / 3);
            }
            let due = position.due_commits(copy, now_ms.saturating_sub(renewal.as_secs() * 1000));
            if due.is_empty() {
                continue;
            }
            // Brokers have no compare-and-set, so the route is checked just before the request.
            if store::route(shared, topic).await?.as_ref() != Some(&route) {
                return Err(RegistryError::Conflict { path: PlainGroup::path(topic, name.as_str()) }.into());
            }
            if let Err(error) = self.commit(&cluster, &name, &position.next, &due).await {
                tracing::warn!(%topic, group = %name, %cluster, %error, "cannot commit the start offsets");
                continue;
            }
            position.committed(now_ms);
            if copy.keeps_tags
                && described.get(&cluster).is_some_and(|it| !it.is_simple && !it.offsets.is_empty())
            {
                to_join.insert(cluster, position.next.clone());
            }
        }
        store::write(shared, topic, stored.as_ref(), Some(&group)).await?;
        for (cluster, offsets) in to_join {
            self.restart_expiry(cluster, &name, offsets).await;
        }
        Ok(())
    }

    /// The brokers reject this if the group has members.
    async fn commit(
        &self,
        cluster: &ClusterName,
        group: &GroupName,
        offsets: &[i64],
        due: &BTreeMap<usize, i64>,
    ) -> Result<(), EngineError> {
        let mut commits = start_commits(offsets, StartTag::new(TAG).ok().as_ref());
        commits.retain(|it| usize::try_from(it.partition).is_ok_and(|at| due.contains_key(&at)));
        let group = group.clone();
        let topic = self.topic.clone();
        let commit = self.shared.clusters.query(cluster, move |client, _| {
            client
                .admin()
                .map_or(Ok(()), |admin| admin.set_positions(&group, &topic, &commits, BrokerAction::LIMIT))
        });
        commit.await
    }

    /// Kafka counts the retention of a group that has had members from the time when the last one left,
    /// whatever is committed later. Joining the group starts that time again.
    async fn restart_expiry(&self, cluster: ClusterName, group: &GroupName, offsets: Vec<i64>) {
        let tag = StartTag::new(TAG).ok();
        let join =
            BrokerAction::CommitAsMember { cluster, group: group.clone(), offsets, tag, aborted: Vec::new() };
        if let Err(error) = self.shared.clusters.turn().await.act(self.topic, join).await {
            // This is usual if the group's own consumers, or the migration of another topic, came first.
            tracing::debug!(topic = %self.topic, %group, %error, "cannot join the group");
        }
    }
}
