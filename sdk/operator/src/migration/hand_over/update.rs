//! Commits the offsets that are due, and stores each group's progress.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::name::{ClusterName, GroupName},
    migration::{
        BrokerAction,
        hand_over::{CopyState, PlainGroup, Position, Route, Start},
    },
    text::escaped,
};
use zms_sdk_client::{
    engine::{CommittedOffset, EngineError, FailureKind, migration::start_commits},
    registry::port::RegistryError,
};

use super::{
    HandOver,
    inquiry::{Inquiry, Tracked},
    store,
};
use crate::migration::MigrationError;

/// The age at which offsets are committed again, unless the brokers would drop them sooner.
const RENEWAL_MS: u64 = 24 * 3600 * 1000;
/// With a short retention, offsets are renewed this often within it, so that one failure does no harm.
const RENEWALS_PER_RETENTION: u64 = 3;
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

    /// Updates the groups if this process may write the registry, and returns their states.
    pub(super) async fn updated_states(&self) -> Result<Vec<HandOver>, MigrationError> {
        match self.update().await {
            Ok(()) | Err(MigrationError::Registry(RegistryError::Denied { .. })) => self.states().await,
            Err(error) => Err(error),
        }
    }

    /// Like [`update`](Self::update) without the share groups, and applies `edit` to each group first.
    pub(super) async fn update_with(&self, edit: impl Fn(&mut PlainGroup)) -> Result<(), MigrationError> {
        self.update_tracked(|tracked| edit(&mut tracked.group)).await
    }

    /// Stores whether each of these groups loads the history.
    pub(in crate::migration) async fn declare(
        self,
        answers: &BTreeMap<String, bool>,
    ) -> Result<(), MigrationError> {
        let inquiry = self.thorough().only_groups(answers.keys().cloned().collect());
        inquiry.update_tracked(|tracked| tracked.declare(answers)).await
    }

    async fn update_tracked(&self, edit: impl Fn(&mut Tracked)) -> Result<(), MigrationError> {
        until_written(|| async {
            let mut updates = Vec::new();
            for mut tracked in Box::pin(self.read_with_obsolete()).await? {
                edit(&mut tracked);
                updates.push(self.update_group(tracked));
            }
            join_all(updates).await.into_iter().collect()
        })
        .await
    }

    async fn update_group(&self, tracked: Tracked) -> Result<(), MigrationError> {
        let Tracked { mut group, copies, described, route, stored, is_obsolete, .. } = tracked;
        let Self { shared, topic, .. } = *self;
        // Its owner may have moved it long ago, after a migration by a version that remembered no group.
        let is_found_late =
            stored.is_none() && route.closing.is_none() && group.current.start == Start::Bypassed;
        if is_obsolete || is_found_late {
            return Ok(store::write(shared, topic, stored.as_ref(), None).await?);
        }
        let name = GroupName::of_brokers(&group.name);
        let is_settled = group.is_settled();
        let mut to_join = Vec::new();
        for (position, copy) in group.starts_mut(&copies) {
            let cluster = position.cluster.clone();
            // A group that has followed its topic keeps its own offsets alive, as any group does.
            if is_settled && cluster == route.home {
                continue;
            }
            let has_had_members =
                described.get(&cluster).is_some_and(|found| !found.is_simple && !found.offsets.is_empty());
            let has_committed = self.commit_due(&name, position, copy, &route, !has_had_members).await?;
            // A commit does not restart the retention of a group that has had members.
            let expires_regardless = has_had_members && copy.offset_retention_ms.is_some();
            if has_committed && expires_regardless {
                to_join.push((cluster, copy.logs.len()));
            }
        }
        store::write(shared, topic, stored.as_ref(), Some(&group)).await?;
        for (cluster, partitions) in to_join {
            self.restart_expiry(cluster, &name, partitions).await;
        }
        Ok(())
    }

    /// Commits the start offsets that are due, or else renews the group's own. Returns whether it did so.
    ///
    /// A commit renews only the offsets of a group that `is_simple`. The others would need a
    /// [join](Self::restart_expiry), which is not worth its risk on a cluster where the group may start any
    /// time.
    async fn commit_due(
        &self,
        group: &GroupName,
        position: &mut Position,
        copy: &CopyState,
        route: &Route,
        is_simple: bool,
    ) -> Result<bool, MigrationError> {
        let Self { shared, topic, .. } = *self;
        let now_ms = shared.now().unix_ms;
        let renew_before_ms = copy.offset_retention_ms.map_or(0, |kept_ms| {
            let max_age_ms = RENEWAL_MS.min(kept_ms / RENEWALS_PER_RETENTION);
            now_ms.saturating_sub(max_age_ms)
        });
        let due = position.due_commits(copy, renew_before_ms);
        let renews_own = is_simple && position.needs_renewal(copy, renew_before_ms);
        if due.is_empty() && !renews_own {
            return Ok(false);
        }
        // Brokers have no compare-and-set, so the route is checked just before the request.
        if store::route(shared, topic).await?.as_ref() != Some(route) {
            return Err(RegistryError::Conflict { path: PlainGroup::path(topic, group.as_str()) }.into());
        }
        let mut starts = start_commits(&position.next, Some(&StartTag::of_plain_group()));
        starts.retain(|start| usize::try_from(start.partition).is_ok_and(|at| due.contains_key(&at)));
        match self.commit(&position.cluster, group, copy, starts).await {
            Ok(false) => return Ok(false),
            Ok(true) if due.is_empty() => position.renewed(now_ms),
            Ok(true) => position.committed(now_ms),
            // The documented rights do not cover a group's own offsets on a former cluster.
            Err(error) if due.is_empty() && error.kind == FailureKind::Denied => return Ok(false),
            Err(error) => {
                let cluster = &position.cluster;
                tracing::warn!(%topic, %group, %cluster, error = %escaped(&error),
                    "cannot commit a plain group's offsets");
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Commits `starts`, or else the group's own offsets with their metadata. Commits nothing if the offsets
    /// have changed since `copy` was read, because the group is then running.
    async fn commit(
        &self,
        cluster: &ClusterName,
        group: &GroupName,
        copy: &CopyState,
        starts: Vec<CommittedOffset>,
    ) -> Result<bool, EngineError> {
        let read = copy.commits.clone();
        let choose = move |current: Vec<CommittedOffset>| {
            let is_known = |commit: &CommittedOffset| {
                let before = usize::try_from(commit.partition).ok().and_then(|at| read.get(at)?.as_ref());
                before.is_some_and(|before| before.offset == commit.offset)
            };
            // Another process may have committed the same start offsets.
            let has_run = !current.iter().all(|commit| is_known(commit) || starts.contains(commit));
            if has_run {
                Vec::new()
            } else if starts.is_empty() {
                current
            } else {
                starts.clone()
            }
        };
        self.on(cluster).change_offsets(group, choose).await
    }

    /// Kafka counts the retention of a group that has had members from the time when the last one left,
    /// whatever is committed later. Joining the group starts that time again. The brokers reject a consumer
    /// with another assignor that starts during the join, but without it the start offsets could expire at
    /// once.
    async fn restart_expiry(&self, cluster: ClusterName, group: &GroupName, partitions: usize) {
        let no_offsets = vec![-1; partitions];
        let join = BrokerAction::CommitAsMember {
            cluster,
            group: group.clone(),
            offsets: no_offsets,
            tag: None,
            aborted: Vec::new(),
        };
        if let Err(error) = self.shared.clusters.turn().await.act(self.topic, join).await {
            // This is usual if the group's own consumers, or the migration of another topic, came first.
            tracing::debug!(topic = %self.topic, %group, error = %escaped(&error), "cannot join the group");
        }
    }

    /// Stores a group that a report has found in a worse state, unless this process may only read. If
    /// another process has written first, that one has seen the same or a later state.
    pub(super) async fn remember_fault(&self, tracked: &Tracked) {
        let Tracked { group, stored, is_worse, .. } = tracked;
        if *is_worse
            && stored.is_some()
            && let Err(error) = store::write(self.shared, self.topic, stored.as_ref(), Some(group)).await
        {
            tracing::debug!(topic = %self.topic, group = group.name, error = %escaped(&error),
                "cannot store the group");
        }
    }
}
