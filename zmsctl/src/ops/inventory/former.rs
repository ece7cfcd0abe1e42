//! Finds the messages that wait on a cluster which their topics have left.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::{StreamExt, stream};
use zms_core::{
    migration::{Owner, Phase},
    stats::statistics::is_internal,
    zmsctl,
};
use zms_sdk_client::{ClusterName, TopicName, engine::inspect::Committer};
use zms_sdk_operator::migration::hand_over::Claim;

use super::{
    Inventory, Removal, Topic,
    loss::{self, Kind, Loss},
};
use crate::{
    error::CommandError,
    ops::{CONCURRENCY, problem::Problem},
};

/// The unhandled messages in one former copy.
pub(crate) struct LeftBehind {
    pub(crate) topic: TopicName,
    pub(crate) losses: Result<Vec<Loss>, Problem>,
}

impl LeftBehind {
    pub(crate) fn describe(&self, cluster: &ClusterName) -> String {
        let topic = &self.topic;
        match &self.losses {
            Ok(losses) => format!("topic {topic} has {} on {cluster}", loss::listed(losses)),
            Err(problem) => format!("topic {topic} may have unhandled messages on {cluster}: {problem}"),
        }
    }

    /// Returns whether a reader is known to need the copy, or may need it because it could not be read.
    fn may_have_reader(&self) -> bool {
        self.losses.as_ref().map_or(true, |losses| losses.iter().any(|loss| loss.kind == Kind::Unread))
    }

    pub(crate) fn remedy(&self, cluster: &ClusterName) -> String {
        match self.losses.as_deref() {
            Ok([loss, ..]) if loss.kind != Kind::DeadLetters => loss.remedy.clone(),
            Ok(_) => format!("`{}` moves them", zmsctl!("topic retire {} --cluster {}", self.topic, cluster)),
            Err(_) => "fix the cause".to_owned(),
        }
    }
}

impl Inventory<'_> {
    /// Examines the former copies of those topics that `includes` selects, and that a registered group needs.
    pub(crate) async fn left_behind(
        &self,
        cluster: &ClusterName,
        includes: impl Fn(&TopicName) -> bool,
    ) -> Result<Vec<LeftBehind>, Problem> {
        let users = self.users().await?;
        self.examine_former(cluster, |topic| users.need(topic) && includes(topic)).await
    }

    /// Finds the records that nobody has read in the former copies of the other topics.
    async fn left_without_group(&self, cluster: &ClusterName) -> Result<Vec<LeftBehind>, Problem> {
        let users = self.users().await?;
        self.examine_former(cluster, |topic| !users.need(topic) && !is_internal(topic.as_str())).await
    }

    /// Examines all former copies. Returns those that a registered group, or a reader with offsets of its own,
    /// may have yet to finish, and then those with records that nobody waits for.
    pub(crate) async fn left_with_and_without_readers(
        &self,
        cluster: &ClusterName,
    ) -> Result<(Vec<LeftBehind>, Vec<LeftBehind>), Problem> {
        let mut needed = self.left_behind(cluster, |_| true).await?;
        let mut others = self.left_without_group(cluster).await?;
        needed.extend(others.extract_if(.., |it| it.may_have_reader()));
        Ok((needed, others))
    }

    /// Describes the plain groups that have not finished a former copy on `cluster`. Stores the progress of
    /// the others, which cannot be read once the cluster is removed.
    pub(crate) async fn plain_groups_that_need(&self, cluster: &ClusterName) -> Result<Vec<String>, Problem> {
        let migrator = &self.migrator;
        let mut found = Vec::new();
        for topic in migrator.topics_with_plain_groups().await.map_err(CommandError::from)? {
            if self.topic(&topic).await?.is_routed_to(cluster) {
                continue;
            }
            migrator.update_hand_overs(&topic).await.map_err(CommandError::from)?;
            for (group, claim) in migrator.plain_claims(&topic, cluster).await.map_err(CommandError::from)? {
                let state = match claim {
                    Claim::Dismissed => continue,
                    Claim::Unread(_) => format!("has not finished topic {topic} on {cluster}"),
                    Claim::Unknown(reason) => {
                        format!("may not have finished topic {topic} on {cluster} ({reason})")
                    }
                };
                found.push(format!(
                    "plain group {group} {state}; see `{}`",
                    zmsctl!("migrate status {}", topic)
                ));
            }
            let states = migrator.hand_overs(&topic).await.map_err(CommandError::from)?;
            let running =
                states.iter().filter(|it| it.drained && it.cluster == *cluster && !it.members.is_empty());
            found.extend(running.map(|it| {
                format!(
                    "plain group {} still runs on {cluster}; see `{}`",
                    it.group,
                    zmsctl!("migrate status {}", topic)
                )
            }));
            // The groups that the cluster lists do not depend on the registry, unless a migration has left
            // them.
            let left_behind = migrator.share_claims(&topic, cluster, &BTreeSet::new()).await;
            found.extend(left_behind.map_err(CommandError::from)?.iter().map(|group| {
                format!(
                    "share group {group} may not have finished topic {topic} on {cluster}; see `{}`",
                    zmsctl!("migrate status {}", topic)
                )
            }));
        }
        Ok(found)
    }

    async fn examine_former(
        &self,
        cluster: &ClusterName,
        includes: impl Fn(&TopicName) -> bool,
    ) -> Result<Vec<LeftBehind>, Problem> {
        let topics = self.admin.topics().await?.into_iter().filter_map(|entry| entry.name.parse().ok());
        let examined = stream::iter(topics.filter(includes)).map(|topic| async move {
            LeftBehind { losses: self.waiting_in_former(&topic, cluster).await, topic }
        });
        let mut found: Vec<_> = examined.buffered(CONCURRENCY).collect().await;
        found.retain(|it| !it.losses.as_ref().is_ok_and(Vec::is_empty));
        Ok(found)
    }

    /// Returns the unread records of the stopped groups that a running migration waits for on its `source`.
    pub(crate) async fn awaited_backlog(
        &self,
        name: &TopicName,
        source: &ClusterName,
    ) -> Result<Vec<Loss>, Problem> {
        let topic = self.topic(name).await?;
        if topic.record.phase != Phase::Drain {
            return Ok(Vec::new());
        }
        let mut stopped = Vec::new();
        for (group, meta) in self.users().await?.groups_of(name) {
            if meta.cluster == *source && (meta.suspend || self.admin.members(group).await?.is_empty()) {
                stopped.push(group.as_str());
            }
        }
        let mut backlog =
            if stopped.is_empty() { Vec::new() } else { self.waiting_in(&topic, source).await? };
        backlog.retain(|loss| {
            loss.kind == Kind::Retries || loss.group.as_deref().is_some_and(|it| stopped.contains(&it))
        });
        Ok(backlog)
    }

    async fn waiting_in_former(&self, name: &TopicName, cluster: &ClusterName) -> Result<Vec<Loss>, Problem> {
        let topic = self.topic(name).await?;
        if topic.is_routed_to(cluster) {
            return Ok(Vec::new());
        }
        if topic.is_expected_on(cluster) {
            return self.waiting_in(&topic, cluster).await;
        }
        // Other tools do not record their switches, so a cluster that cannot be read may never have had it.
        let has_own_copy = async {
            let Some((copy, home)) = self.copy(&topic, cluster).await?.zip(topic.home()) else {
                return Ok(false);
            };
            let is_alias = self.cluster(home).await?.brokers.id == copy.cluster.brokers.id;
            Ok::<_, Problem>(!is_alias && self.owner(&copy).await? == Owner::Ours)
        };
        if has_own_copy.await.unwrap_or(false) {
            self.waiting_in(&topic, cluster).await
        } else {
            Ok(Vec::new())
        }
    }

    async fn waiting_in(&self, topic: &Arc<Topic>, cluster: &ClusterName) -> Result<Vec<Loss>, Problem> {
        let Some(copy) = self.copy(topic, cluster).await? else { return Ok(Vec::new()) };
        let survivors = Vec::from_iter(topic.home().cloned());
        let mut losses = self.losses(&copy, Removal::Whole { survivors: &survivors }).await?;
        let users = self.users().await?;
        let groups = copy.cluster.groups().await?;
        // Broadcast instances and standalone readers store their offsets in groups without members.
        let is_instance = |group: &String| {
            groups
                .get(group)
                .is_some_and(|it| it.is_simple && it.has_commit_by(topic.name.as_str(), Committer::Sdk))
        };
        // Other readers do not depend on the registry.
        losses.retain(|loss| match loss.kind {
            Kind::Unread => {
                loss.group.as_ref().is_some_and(|it| users.is_group_of(&topic.name, it) || is_instance(it))
            }
            Kind::Retries | Kind::DeadLetters => true,
            Kind::NeverRead | Kind::Uncopied => !users.need(&topic.name),
            Kind::UnlistedGroups => false,
        });
        Ok(losses)
    }
}
