//! Checks the other topics of a plain group, because all of its consumers use one cluster.

use zms_core::{
    consumer::retry_topic,
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::hand_over::{PlainGroup, Progress},
    zmsctl,
};

use super::{
    discovery::is_internal_to,
    inquiry::{Inquiry, Tracked},
    store,
};
use crate::migration::MigrationError;

/// The other topics that keep a group from restarting on a cluster.
#[derive(Default)]
pub(super) struct Companions {
    /// It has yet to finish these on its cluster, or its progress on them is unknown.
    pub(super) unfinished: Vec<TopicName>,
    /// It consumes these, and they have not migrated.
    pub(super) inputs: Vec<TopicName>,
    /// These changelog and repartition topics have not migrated.
    pub(super) internal: Vec<TopicName>,
    /// Those of the topics to migrate that have no entry.
    pub(super) unregistered: Vec<TopicName>,
}

impl Inquiry<'_> {
    pub(super) async fn companions(
        &self,
        tracked: &Tracked,
        to: &ClusterName,
    ) -> Result<Companions, MigrationError> {
        let Tracked { group, described, .. } = tracked;
        let mut found = Companions::default();
        let topics: Vec<_> = group
            .topics
            .iter()
            .filter_map(|it| TopicName::new(it).ok())
            .filter(|it| it != self.topic)
            .collect();
        for topic in topics {
            let other = Inquiry::new(self.shared, &topic).only_group(&group.name);
            let remembered = other.read().await?.pop();
            if remembered.as_ref().is_some_and(|it| it.group.is_dismissed) {
                continue;
            }
            let progress = remembered.as_ref().map(Tracked::progress);
            let route = store::route(self.shared, &topic).await?;
            let has_arrived = route.as_ref().is_some_and(|it| it.home == *to);
            let on_source =
                described.get(&group.runs_on).filter(|it| it.offsets.contains_key(topic.as_str()));
            let source = other.on(&group.runs_on);
            let is_finished = match progress {
                Some(Progress::Ready(cluster)) if cluster == *to => true,
                Some(progress) if has_arrived => progress == Progress::Moved,
                None if has_arrived => on_source.is_none() && route.is_some_and(|it| it.closing.is_none()),
                _ if source.describe().await == Ok(None) => true,
                _ => {
                    found.unregistered.extend(route.is_none().then(|| topic.clone()));
                    if !is_internal_to(&group.name, topic.as_str()) {
                        found.inputs.push(topic.clone());
                        continue;
                    }
                    found.internal.push(topic.clone());
                    match on_source {
                        Some(offsets) => source.has_unread(offsets).await == Ok(false),
                        None => true,
                    }
                }
            };
            found.unfinished.extend((!is_finished).then(|| topic.clone()));
        }
        found.unfinished.extend(self.unfinished_retries(group, to).await?);
        Ok(found)
    }

    /// Returns the group's retry topic if a reader without a registry has yet to finish it. That reader has a
    /// group of its own, but is part of the same process.
    async fn unfinished_retries(
        &self,
        group: &PlainGroup,
        to: &ClusterName,
    ) -> Result<Option<TopicName>, MigrationError> {
        let names = GroupName::new(&group.name).and_then(|group| retry_topic::names_for(&group));
        let Ok((topic, reader)) = names else { return Ok(None) };
        // The route comes first, because a migration remembers the readers before it changes the route.
        let route = store::route(self.shared, &topic).await?;
        let retries = Inquiry::new(self.shared, &topic).only_group(reader.as_str());
        let is_finished = match retries.read().await?.pop() {
            Some(reader) => match reader.progress() {
                Progress::Ready(cluster) => cluster == *to,
                Progress::Moved => reader.group.runs_on == *to || reader.group.is_dismissed,
                _ => reader.group.is_dismissed,
            },
            // The retry topic's migration begins only at the cutover of the group's topic.
            None if route.is_some_and(|it| it.home == group.runs_on) => {
                retries.on(&group.runs_on).has_backlog(reader.as_str()).await == Ok(false)
            }
            None => true,
        };
        Ok((!is_finished).then_some(topic))
    }
}

impl Companions {
    /// Returns the commands that move the inputs, or else the internal topics.
    pub(super) fn commands(&self, from: &ClusterName, to: &ClusterName) -> String {
        let (topics, flag) = if self.inputs.is_empty() {
            (&self.internal, "--copy-history")
        } else {
            (&self.inputs, "--accept-restarts")
        };
        let missing = topics.iter().filter(|topic| self.unregistered.contains(topic));
        let mut commands: Vec<_> =
            missing.map(|topic| zmsctl!("topic add {} --cluster {}", topic, from).to_string()).collect();
        commands.push(zmsctl!("topic migrate").each("{}", topics).words("--to {}", &[to]).fixed(flag).into());
        commands.join(" && ")
    }
}
