//! Operations on consumer group entries, `/zms/consumergroup/<group>`.

use zms_core::consumer::retry_topic;
use zms_core::metadata::{
    ClusterMeta, Format, GroupMeta, PLACEHOLDER_NAMES, TopicMeta,
    name::{GroupName, TopicName},
    property::{self, Dropped, Scope},
};
use zms_sdk_client::registry::port::Op;

use super::{
    Admin, Entry, Safety,
    client::LiveClient,
    error::AdminError,
    java::JavaRoute,
    link_rules::check_links,
    store::{ATTEMPTS, EntryKind, Properties, RoutedEntry, contended},
    validate::{check_gate, ensure_unused, refused_settings},
};

impl Admin {
    /// Adds a group that is bound to `topic`, on the topic's cluster. `fill` sets its other fields, and is called again
    /// after a concurrent write. For a group on several topics, use [`Format::Json`] and call [`GroupMeta::set_topics`]
    /// in `fill`.
    ///
    /// # Errors
    /// [`AdminError::Exists`]; [`AdminError::Missing`] if the topic does not exist; [`AdminError::Moving`];
    /// [`AdminError::Invalid`]; [`AdminError::Misplaced`] if `fill` sets another cluster, or a topic of one.
    pub async fn add_group(
        &self,
        name: &GroupName,
        format: Format,
        topic: &TopicName,
        mut fill: impl FnMut(&mut GroupMeta),
    ) -> Result<GroupMeta, AdminError> {
        for _ in 0..ATTEMPTS {
            let cluster = self.store.find::<TopicMeta>(topic.as_str()).await?.meta.cluster;
            let empty = GroupMeta::new(&GroupMeta::path(name.as_str()), format, topic.clone(), cluster);
            let mut meta = empty.clone();
            fill(&mut meta);
            self.check_group(name, &empty, &meta).await?;
            let mut guards = self.placement_guards(name, &meta, Safety::Checked).await?;
            for group in meta.per_topic() {
                guards.push(self.store.migration_guard(&group.topic, Some(&group.cluster)).await?);
            }
            self.protect_java(None, &JavaRoute::group(name, &meta)).await?;
            if self.store.add(name.as_str(), &meta, &guards).await? {
                return Ok(meta);
            }
        }
        Err(contended::<GroupMeta>(name.as_str()))
    }

    /// Returns a group with any number of topics. [`GroupMeta::per_topic`] lists them with their clusters.
    ///
    /// # Errors
    /// [`AdminError::Missing`], [`AdminError::Unreadable`].
    pub async fn group(&self, name: &GroupName) -> Result<GroupMeta, AdminError> {
        Ok(self.store.find::<GroupMeta>(name.as_str()).await?.meta)
    }

    /// Lists all groups, with any number of topics, sorted by name.
    ///
    /// # Errors
    /// [`AdminError::Registry`].
    pub async fn groups(&self) -> Result<Vec<Entry<GroupMeta>>, AdminError> {
        self.store.list().await
    }

    /// Updates a group. `change` is called again after a concurrent write.
    ///
    /// Running members pick up the change. After a manual switch of a topic, use this to switch its groups.
    ///
    /// # Errors
    /// [`AdminError::Missing`] if the group, its topic or its cluster does not exist; [`AdminError::Moving`] if it
    /// would change the topic, cluster, gray release, retry topic or dead-letter topic during a migration;
    /// [`AdminError::Invalid`]. Unless forced, [`AdminError::InUse`] if it would remove a topic that
    /// a connected member reads, or keep the group from reading another's retries, and
    /// [`AdminError::Misplaced`] if the cluster is not the topic's.
    pub async fn set_group(
        &self,
        name: &GroupName,
        safety: Safety,
        mut change: impl FnMut(&mut GroupMeta),
    ) -> Result<GroupMeta, AdminError> {
        for _ in 0..ATTEMPTS {
            let found = self.store.find_for_edit::<GroupMeta>(name.as_str(), &mut change).await?;
            let mut meta = found.meta.clone();
            change(&mut meta);
            self.check_group(name, &found.meta, &meta).await?;
            let guards = self.change_guards(name, &found.meta, &meta, safety).await?;
            self.protect_java(Some(&JavaRoute::group(name, &found.meta)), &JavaRoute::group(name, &meta))
                .await?;
            if self.store.replace(name.as_str(), &found, &meta, &guards).await? {
                return Ok(meta);
            }
        }
        Err(contended::<GroupMeta>(name.as_str()))
    }

    /// Removes a group from the registry. Its committed offsets remain in Kafka.
    ///
    /// # Errors
    /// [`AdminError::Missing`]; [`AdminError::Moving`]; [`AdminError::InUse`] with its members, or with the
    /// group whose retries it reads, unless forced.
    pub async fn remove_group(&self, name: &GroupName, safety: Safety) -> Result<(), AdminError> {
        for _ in 0..ATTEMPTS {
            if safety == Safety::Checked {
                self.refuse_if_retry_reader(name).await?;
                self.refuse_if_group_used(name).await?;
            }
            let guards = match self.store.find::<GroupMeta>(name.as_str()).await {
                Ok(found) => self.store.no_migration_guards(&found.meta.topic_names()).await?,
                // An empty node has no topic. The store reports a node that does not exist.
                Err(AdminError::Missing { .. }) => Vec::new(),
                // The topic is unknown, so only a forced removal is possible.
                Err(AdminError::Unreadable(_)) if safety == Safety::Forced => Vec::new(),
                Err(error) => return Err(error),
            };
            if self.store.remove::<GroupMeta>(name.as_str(), guards).await? {
                return Ok(());
            }
        }
        Err(contended::<GroupMeta>(name.as_str()))
    }

    /// Lists the connected members of a group.
    ///
    /// # Errors
    /// [`AdminError::Missing`].
    pub async fn members(&self, name: &GroupName) -> Result<Vec<LiveClient>, AdminError> {
        self.store.clients::<GroupMeta>(name.as_str()).await
    }

    /// Fails if `name` is the group that reads the retry topic of another.
    async fn refuse_if_retry_reader(&self, name: &GroupName) -> Result<(), AdminError> {
        let Some(owner) = retry_topic::group_of(name.as_str()) else { return Ok(()) };
        let linked = match self.group(&owner).await {
            Ok(entry) => entry.retry_topic.is_some_and(|topic| topic.as_str() == name.as_str()),
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => false,
            Err(error) => return Err(error),
        };
        let user = linked.then(|| format!("group {owner}, whose retries it reads"));
        ensure_unused::<GroupMeta>(name.as_str(), user.into_iter())
    }

    /// Returns the checks that guard a change of topic, cluster, gray release or linked topic.
    async fn change_guards(
        &self,
        name: &GroupName,
        before: &GroupMeta,
        after: &GroupMeta,
        safety: Safety,
    ) -> Result<Vec<Op>, AdminError> {
        let (mut left, topics) = (before.topic_names(), after.topic_names());
        if safety == Safety::Checked && (left != topics || after.broadcast && !before.broadcast) {
            let is_repair = !after.broadcast && topics.iter().map(TopicName::as_str).eq([name.as_str()]);
            if !is_repair {
                self.refuse_if_retry_reader(name).await?;
            }
        }
        if left == topics && before.topic_clusters() == after.topic_clusters() && before.gate == after.gate {
            let keeps_links = before.retry_topic == after.retry_topic
                && before.dead_letter_topic == after.dead_letter_topic;
            // A running migration has already chosen the topics that it takes along.
            return if keeps_links { Ok(Vec::new()) } else { self.store.no_migration_guards(&topics).await };
        }
        left.retain(|topic| !topics.contains(topic));
        if safety == Safety::Checked && !left.is_empty() {
            self.refuse_if_topics_read(name, &left).await?;
        }
        let mut guards = self.placement_guards(name, after, safety).await?;
        guards.extend(self.store.no_migration_guards(&after.topic_names()).await?);
        left.retain(|topic| !PLACEHOLDER_NAMES.contains(&topic.as_str()));
        guards.extend(self.store.no_migration_guards(&left).await?);
        Ok(guards)
    }

    /// Returns checks that the topics are unchanged, and that the group's clusters exist.
    async fn placement_guards(
        &self,
        name: &GroupName,
        group: &GroupMeta,
        safety: Safety,
    ) -> Result<Vec<Op>, AdminError> {
        let mut checks = Vec::new();
        for group in group.per_topic() {
            let topic = self.store.find::<TopicMeta>(group.topic.as_str()).await?;
            if safety == Safety::Checked && topic.meta.cluster != group.cluster {
                return Err(AdminError::Misplaced {
                    group: name.to_string(),
                    topic: group.topic.to_string(),
                    cluster: group.cluster.to_string(),
                    lives_on: topic.meta.cluster.to_string(),
                });
            }
            checks.push(Op::Check { path: TopicMeta::path(group.topic.as_str()), version: topic.version });
        }
        let (_, mut guards) = self.store.clusters(group).await?;
        guards.extend(checks);
        Ok(guards)
    }

    /// Fails if a member may be reading one of `topics`. One that names no topic reads the group's only one.
    async fn refuse_if_topics_read(&self, name: &GroupName, topics: &[TopicName]) -> Result<(), AdminError> {
        let may_read = |member: &LiveClient| {
            let own = member.data.as_ref().and_then(|data| data.get("topic")?.as_str());
            own.is_none_or(|own| topics.iter().any(|topic| topic == own))
        };
        let readers = self.members(name).await?.into_iter().filter(may_read);
        ensure_unused::<GroupMeta>(name.as_str(), readers.map(|member| format!("member {}", member.node)))
    }

    async fn refuse_if_group_used(&self, name: &GroupName) -> Result<(), AdminError> {
        let members = self.store.registered::<GroupMeta>(name.as_str()).await?;
        ensure_unused::<GroupMeta>(name.as_str(), members.into_iter().map(|node| format!("member {node}")))
    }

    /// Refuses only new faults: an existing one must not block the fix of another.
    async fn check_group(
        &self,
        name: &GroupName,
        before: &GroupMeta,
        after: &GroupMeta,
    ) -> Result<(), AdminError> {
        if after.format() == Format::Properties && after.has_several_topics() {
            let reason = format!(
                "an entry in ZMS's format holds one topic; group {name} needs the format json for several, which ZMS's \
                 Java clients cannot read"
            );
            return Err(AdminError::invalid("topic", reason));
        }
        check_gate(after.gate.as_ref())?;
        check_links(name, before, after)?;
        for (name, _) in
            after.consumer.iter().filter(|(name, value)| before.consumer.get(*name) != Some(value))
        {
            property::check(Scope::Consumer, name)?;
        }
        let known = self.refused_on_clusters(before).await?;
        match self.refused_on_clusters(after).await?.into_iter().find(|refused| !known.contains(refused)) {
            None => Ok(()),
            Some(refused) => Err(AdminError::invalid("consumer", refused.reason)),
        }
    }

    async fn refused_on_clusters(&self, group: &GroupMeta) -> Result<Vec<Dropped>, AdminError> {
        let mut refused = Vec::new();
        if group.consumer.is_empty() {
            return Ok(refused);
        }
        for cluster in group.clusters() {
            let properties = match self.store.find::<ClusterMeta>(cluster.as_str()).await {
                Ok(found) => found.meta.properties,
                Err(error @ AdminError::Registry(_)) => return Err(error),
                Err(_) => Properties::new(),
            };
            refused.extend(refused_settings(group, &properties));
        }
        Ok(refused)
    }
}
