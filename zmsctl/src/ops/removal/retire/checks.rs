//! Decides whether the copy that a migration has left on a cluster may be deleted.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{StreamExt, stream};
use zms_core::{
    metadata::{name::shell_quoted, path},
    migration::{DeletionLock, failover::standby_of},
};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{AdminError, GroupMeta, TopicMeta},
    migration::{Check, Migrator},
};

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        CONCURRENCY,
        brokers::{Brokers, Connections},
        group_links::{self, LinkedGroup},
        migration::nodes::MigrationNodes,
        problem::Problem,
        removal::{copy::TopicCopy, lock, readers::Readers, unknown},
        unhandled::{CopyLetters, letters_in_copy},
        unread::{self, Query, clusters_of},
    },
    text::{first_few, plural},
};

const ROUTES: &str = "registry";
const FENCE: &str = "write-fence";
const CONSUMED: &str = "consumed";
const TARGET: &str = "current-cluster";
const AUTO_CREATION: &str = "auto-creation";

/// The facts about one topic.
pub(crate) struct Retirement {
    pub(crate) topic: TopicName,
    /// `None` if it could not be read.
    pub(crate) basis: Option<DeletionLock>,
    /// `None` if the topic does not exist on the cluster, or a check says why it was not read.
    pub(crate) copy: Option<TopicCopy>,
    pub(crate) checks: Vec<Check>,
}

/// The facts that the topics of one cluster share.
struct Source<'a> {
    context: &'a Context,
    migrator: &'a Migrator,
    brokers: Arc<Brokers>,
    connections: Connections,
    readers: Result<Readers, Problem>,
    auto_creation: Check,
    /// The registered groups of each topic.
    groups: BTreeMap<TopicName, Vec<(GroupName, GroupMeta)>>,
    /// The dead-letter topics of the registered groups, each with one of its groups.
    dead_letter_topics: BTreeMap<TopicName, GroupName>,
}

/// Checks `topics` on one cluster. Fails if the registry or the cluster cannot be read at all.
pub(crate) async fn examine(
    context: &Context,
    migrator: &Migrator,
    cluster: &ClusterName,
    topics: &[TopicName],
    accepts_auto_creation: bool,
) -> Result<Vec<Retirement>, CommandError> {
    let registry = &context.registry().await?;
    let bases: Vec<_> =
        stream::iter(topics).map(|topic| lock::read(registry, topic)).buffered(CONCURRENCY).collect().await;
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    let admin = context.admin().await?;
    let entries = admin.group_entries().await?;
    let readable = entries.iter().filter_map(|it| Some((it.name.as_str(), it.meta.as_ref().ok()?.as_ref()?)));
    let mut dead_letter_topics = BTreeMap::new();
    for LinkedGroup { name, links, .. } in group_links::read(&admin, readable).await? {
        dead_letter_topics.extend(links.dead_letters.into_iter().map(|link| (link.topic, name.clone())));
    }
    for entry in entries {
        // An unreadable group may be one of any topic.
        let (Some(meta), Ok(name)) =
            (entry.meta.map_err(AdminError::Unreadable)?, GroupName::new(&entry.name))
        else {
            continue;
        };
        for meta in meta.per_topic() {
            groups.entry(meta.topic.clone()).or_default().push((name.clone(), meta));
        }
    }
    let connections = Connections::default();
    let brokers = connections.to(context, cluster).await?;
    let (readers, auto_creation) =
        tokio::join!(Readers::read(&brokers), check_auto_creation(&brokers, accepts_auto_creation));
    let source = &Source {
        context,
        migrator,
        brokers,
        connections,
        readers,
        auto_creation,
        groups,
        dead_letter_topics,
    };
    let examined = stream::iter(topics.iter().zip(bases)).map(|(topic, basis)| source.examine(topic, basis));
    let mut retirements: Vec<_> = examined.buffered(CONCURRENCY).collect().await;
    // The search has a deadline, which suits this many topics.
    for some in retirements.chunks_mut(CONCURRENCY) {
        source.check_registered_groups(some).await?;
    }
    Ok(retirements)
}

pub(super) async fn check_auto_creation(brokers: &Brokers, is_accepted: bool) -> Check {
    let cluster = brokers.cluster();
    let detail = format!(
        "the brokers of {cluster} create missing topics, so a producer that has missed the migration would create this \
         one again, and its records would be acknowledged and never consumed"
    );
    let remedy = "turn off auto.create.topics.enable (autoCreateTopicEnable on RocketMQ)";
    match brokers
        .request("cannot read the brokers' settings", |it| {
            it.topic_admin()?.creates_topics_on_demand(it.timeout)
        })
        .await
    {
        Ok(false) => Check::pass(AUTO_CREATION, format!("the brokers of {cluster} create no missing topics")),
        Ok(true) if is_accepted => Check::warn(AUTO_CREATION, detail, remedy),
        Ok(true) => {
            let remedy = format!("{remedy}, or add --accept-auto-creation if every producer uses this SDK");
            Check::block(AUTO_CREATION, detail, remedy)
        }
        Err(problem) if is_accepted => Check::warn(AUTO_CREATION, problem.to_string(), remedy),
        Err(problem) => unknown(AUTO_CREATION, &problem),
    }
}

impl Source<'_> {
    async fn examine(&self, topic: &TopicName, basis: Result<DeletionLock, AdminError>) -> Retirement {
        let mut retirement = Retirement { topic: topic.clone(), basis: None, copy: None, checks: Vec::new() };
        match basis {
            Ok(basis) => {
                if let Err(check) = self.run_checks(&mut retirement, &basis).await {
                    retirement.checks.push(check);
                }
                retirement.basis = Some(basis);
            }
            Err(error) => retirement.checks.push(registry_obstacle(topic, &error)),
        }
        retirement
    }

    /// Fails with a check after which the others would be meaningless.
    async fn run_checks(&self, retirement: &mut Retirement, basis: &DeletionLock) -> Result<(), Check> {
        let topic = &retirement.topic;
        let entry = async { Ok::<_, CommandError>(self.context.admin().await?.topic(topic).await) }.await;
        let entry = entry.map_err(|error| unknown(ROUTES, &error.into()))?;
        let entry = entry.map_err(|error| registry_obstacle(topic, &error))?;
        retirement.checks.push(self.check_routes(topic, &entry, basis)?);
        let copy = TopicCopy::read(Arc::clone(&self.brokers), topic).await;
        let Some(copy) = copy.map_err(|problem| unknown(FENCE, &problem))? else {
            return self.check_was_there(topic, basis).await;
        };
        retirement.checks.extend([
            self.check_fence(topic, basis).await,
            self.check_target(topic, &entry.cluster).await,
            self.auto_creation.clone(),
        ]);
        let others = self.check_other_groups(&copy).await;
        retirement.checks.extend(others.unwrap_or_else(|problem| Some(unknown(CONSUMED, &problem))));
        retirement.checks.extend(self.check_dead_letters(topic).await);
        retirement.copy = Some(copy);
        Ok(())
    }

    /// Tells a repeated command from one that names the wrong cluster.
    async fn check_was_there(&self, topic: &TopicName, basis: &DeletionLock) -> Result<(), Check> {
        let cluster = self.brokers.cluster();
        let read = async {
            let registry = self.context.registry().await?;
            let nodes = MigrationNodes::read(&*registry, &path::migration(topic)).await;
            Ok::<_, CommandError>(nodes.map_err(AdminError::from)?.map_err(AdminError::Unreadable)?)
        };
        let nodes = read.await.map_err(|error| unknown(ROUTES, &error.into()))?;
        let in_record = basis.record.from.iter().chain(&basis.record.to).any(|it| it == cluster);
        if in_record || nodes.is_some_and(|nodes| nodes.has_left(cluster)) {
            return Ok(());
        }
        let detail =
            format!("{topic} does not exist on {cluster}, and no recorded migration has left it there");
        Err(Check::block(ROUTES, detail, "check the cluster's name"))
    }

    fn groups_of(&self, topic: &TopicName) -> &[(GroupName, GroupMeta)] {
        self.groups.get(topic).map_or(&[], Vec::as_slice)
    }

    fn check_routes(
        &self,
        topic: &TopicName,
        entry: &TopicMeta,
        basis: &DeletionLock,
    ) -> Result<Check, Check> {
        let cluster = self.brokers.cluster();
        let block = |detail: String, remedy: String| Err(Check::block(ROUTES, detail, remedy));
        let reads_it = |(_, meta): &&(GroupName, GroupMeta)| {
            clusters_of(&meta.cluster, meta.gate.as_ref()).contains(cluster)
        };
        if clusters_of(&entry.cluster, entry.gate.as_ref()).contains(cluster) {
            block(
                format!("producers send to {topic} on {cluster}"),
                format!("migrate it first: zmsctl topic migrate {topic} --to CLUSTER"),
            )
        } else if [entry.standby.as_ref(), standby_of(entry, Some(&basis.record))].contains(&Some(cluster)) {
            block(
                format!("{cluster} is the standby of {topic}"),
                format!("zmsctl topic set {topic} --no-standby"),
            )
        } else if let Some((group, _)) = self.groups_of(topic).iter().find(reads_it) {
            block(
                format!("group {group} reads {topic} from {cluster}"),
                format!("zmsctl doctor --topic {topic}"),
            )
        } else {
            Ok(Check::pass(
                ROUTES,
                format!("the topic is on {}, and no entry of it names {cluster}", entry.cluster),
            ))
        }
    }

    async fn check_fence(&self, topic: &TopicName, basis: &DeletionLock) -> Check {
        let cluster = self.brokers.cluster();
        // RocketMQ's brokers accept writes to a topic that is only read-only.
        let is_complete = basis.record.has_fenced(cluster)
            && basis
                .record
                .write_fence(cluster)
                .and_then(|fence| fence.seal)
                .is_none_or(|seal| seal.is_sealed);
        match self.migrator.is_fully_fenced(topic, cluster).await {
            Ok(true) if is_complete => {
                Check::pass(FENCE, format!("every leader on {cluster} rejects writes"))
            }
            Ok(_) => Check::block(
                FENCE,
                format!(
                    "no migration keeps {topic} fenced on {cluster}, so a producer may still use it there"
                ),
                "delete it with the cluster's own tools once you know that none does",
            ),
            Err(error) => unknown(FENCE, &CommandError::from(error).into()),
        }
    }

    /// The former copy must not be the only one.
    async fn check_target(&self, topic: &TopicName, home: &ClusterName) -> Check {
        match async { self.connections.to(self.context, home).await?.topic(topic).await }.await {
            Ok(Some(info)) if info.leaderless.is_empty() => {
                Check::pass(TARGET, format!("the topic is available on {home}"))
            }
            Ok(_) => Check::block(
                TARGET,
                format!("the topic is missing on {home}, or has partitions without a leader"),
                format!("zmsctl doctor --topic {topic}"),
            ),
            Err(problem) => unknown(TARGET, &problem),
        }
    }

    /// Covers unregistered groups, broadcast instances and readers that store their positions.
    async fn check_other_groups(&self, copy: &TopicCopy) -> Result<Option<Check>, Problem> {
        let (readers, cluster) = (self.readers.as_ref().map_err(Clone::clone)?, copy.cluster());
        let is_other =
            |name: &&str| self.groups_of(&copy.topic).iter().all(|(group, _)| group.as_str() != *name);
        let connected: Vec<_> = readers.connected(copy).into_iter().filter(is_other).collect();
        if !connected.is_empty() {
            let detail = format!("groups still consume the topic on {cluster}: {}", first_few(&connected));
            return Ok(Some(Check::block(CONSUMED, detail, "stop their consumers")));
        }
        let behind: Vec<_> = readers.behind(copy).await?.into_iter().filter(is_other).collect();
        Ok((!behind.is_empty()).then(|| {
            let detail = format!("groups have unread records on {cluster}: {}", first_few(&behind));
            Check::block(CONSUMED, detail, "let them finish, or delete them with the cluster's own tools")
        }))
    }

    /// No group reads a dead-letter topic, so its letters are unhandled until they are replayed.
    async fn check_dead_letters(&self, topic: &TopicName) -> Vec<Check> {
        // The letters of a group that has been removed can still be replayed.
        let by_name = || GroupName::new(topic.as_str().strip_prefix("dlq.")?).ok();
        let Some(group) = self.dead_letter_topics.get(topic).cloned().or_else(by_name) else {
            return Vec::new();
        };
        let cluster = self.brokers.cluster();
        let letters = match letters_in_copy(self.context, topic, cluster, &group).await {
            Ok(letters) => letters,
            Err(error) => return vec![unknown(CONSUMED, &error.into())],
        };
        let block = |(group, letters): (GroupName, CopyLetters)| {
            let count = plural(letters.only_here, "dead letter");
            let detail = format!("group {group} has {count} on {cluster}, neither replayed nor copied");
            let remedy = format!(
                "wait until retention deletes them, or replay them: zmsctl dlq replay {} --dead-letter-topic {topic}",
                shell_quoted(&group)
            );
            Check::block(CONSUMED, detail, remedy)
        };
        letters.into_iter().filter(|(_, letters)| letters.only_here > 0).map(block).collect()
    }

    /// Uses the search of `doctor`, which knows where a group without committed offsets would start.
    async fn check_registered_groups(&self, retirements: &mut [Retirement]) -> Result<(), CommandError> {
        let (admin, cluster) = (self.context.admin().await?, self.brokers.cluster());
        let mut queries = Vec::new();
        for topic in retirements.iter().filter(|it| it.copy.is_some()).map(|it| &it.topic) {
            let entry = admin.topic(topic).await?;
            for (group, meta) in self.groups_of(topic) {
                queries.extend(Query::for_clusters(group, meta, &entry, &[cluster.clone()].into()));
            }
        }
        let report = unread::search(self.context, queries, self.context.timeout()).await;
        for Retirement { topic, checks, .. } in retirements.iter_mut().filter(|it| it.copy.is_some()) {
            for unread in report.unread.iter().filter(|unread| unread.query.meta.topic == *topic) {
                let detail = format!("group {} {}", unread.query.group, unread.summary());
                checks.push(Check::block(CONSUMED, detail, unread.action()));
            }
            if let Some(unchecked) = report.unknown.get(cluster).filter(|_| !self.groups_of(topic).is_empty())
            {
                checks.push(unknown(CONSUMED, &Problem::refused(unchecked.summary())));
            }
            if checks.iter().all(|check| check.name != CONSUMED) {
                checks.push(Check::pass(CONSUMED, format!("no group has an unread record on {cluster}")));
            }
        }
        Ok(())
    }
}

fn registry_obstacle(topic: &TopicName, error: &AdminError) -> Check {
    match error {
        AdminError::Moving { .. } => {
            Check::block(ROUTES, error.to_string(), format!("zmsctl migrate status {topic}"))
        }
        error => unknown(ROUTES, &error.clone().into()),
    }
}
