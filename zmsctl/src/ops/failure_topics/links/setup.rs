//! Creates and registers whatever the links of a group need.
//!
//! The caller writes the group's entry afterwards. An interrupted run therefore leaves no dangling link, and
//! the next one continues it.

use std::{collections::BTreeMap, fmt};

use zms_core::{
    consumer::retry_topic,
    migration::{ConfigFence, failover::standby_of},
    zmsctl,
};
use zms_sdk_client::{ClusterName, GroupName, TopicName, engine::NewTopic, producer};
use zms_sdk_operator::admin::{AdminError, GroupMeta, Safety, TopicMeta};

use super::{
    Role,
    inspection::{Content, Description, HEADER_ALLOWANCE, Inspection},
    reader_fault,
};
use crate::{
    error::CommandError,
    ops::{brokers::group_creation, migration::failover, problem::Problem, repair::ensure_not_moved},
};

const DAY_MS: i64 = 86_400_000;
/// The settings that a new topic takes from the group's topic, if that does not inherit them from the
/// brokers.
const COPIED_SETTINGS: [&str; 2] = ["min.insync.replicas", "unclean.leader.election.enable"];

/// The steps that complete the links of one group.
#[derive(Debug)]
pub(crate) struct SetUp {
    /// In the order in which they are carried out.
    pub(crate) actions: Vec<Action>,
    pub(crate) warnings: Vec<String>,
    /// The group's topics that do not exist on their brokers. A new topic takes its settings from them.
    pub(crate) absent_sources: Vec<TopicName>,
    sources: Vec<Description>,
}

#[derive(Debug)]
pub(crate) struct Action {
    pub(crate) kind: ActionKind,
    pub(crate) topic: TopicName,
    cluster: ClusterName,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ActionKind {
    Create(Role),
    Register,
    AddReader,
    SetStandby,
}

/// The entry of a group before and after a change.
#[derive(Clone, Copy)]
pub(crate) struct GroupChange<'a> {
    pub(crate) name: &'a GroupName,
    /// `None` for a new group.
    pub(crate) before: Option<&'a GroupMeta>,
    pub(crate) after: &'a GroupMeta,
}

impl SetUp {
    /// Finds what is missing, and writes nothing. Fails if a topic cannot serve, or would lose messages.
    pub(crate) async fn plan(inspection: &Inspection<'_>, group: GroupChange<'_>) -> Result<Self, Problem> {
        let mut setup = Self {
            actions: Vec::new(),
            warnings: Vec::new(),
            absent_sources: Vec::new(),
            sources: Vec::new(),
        };
        let mut standbys = BTreeMap::new();
        for topic in group.after.topic_names() {
            let entry = inspection.admin.topic(&topic).await?;
            if let Some(standby) = idle_standby(inspection, &topic, &entry).await? {
                standbys.entry(entry.cluster.clone()).or_insert(standby);
            }
            match inspection.describe(&topic, &entry.cluster).await? {
                Some(description) => setup.sources.push(description),
                None => setup.absent_sources.push(topic),
            }
        }
        let home = inspection.admin.topic(&group.after.topic).await?.cluster;
        for role in Role::ALL {
            let Some(topic) = role.topic_of(group.after) else { continue };
            let entry = registered(inspection.admin.topic(topic).await)?;
            let cluster = entry.as_ref().map_or(&home, |entry| &entry.cluster);
            let found = inspection.describe(topic, cluster).await?;
            let link = Link { role, topic, cluster, entry: entry.as_ref(), found: found.as_ref() };
            link.check_use(inspection, group).await?;
            setup.add(inspection, &link, standbys.get(cluster)).await?;
        }
        Ok(setup)
    }

    /// Fails if a topic has to be created, and one whose settings it needs does not exist.
    pub(crate) fn check_sources(&self) -> Result<(), Problem> {
        let creates = self.actions.iter().any(|action| matches!(action.kind, ActionKind::Create(_)));
        let Some(topic) = self.absent_sources.first().filter(|_| creates) else { return Ok(()) };
        Err(CommandError::Missing(format!(
            "topic {topic} does not exist on its cluster; create it first, because its retry and dead-letter topics take \
             their settings from it"
        ))
        .into())
    }

    /// Calls `done` after each action.
    pub(crate) async fn carry_out(
        &self,
        inspection: &Inspection<'_>,
        done: impl Fn(&Action),
    ) -> Result<(), Problem> {
        self.check_sources()?;
        let admin = &inspection.admin;
        for action in &self.actions {
            let Action { kind, topic, cluster } = action;
            match kind {
                ActionKind::Create(role) => self.create(inspection, *role, action).await?,
                ActionKind::Register => {
                    admin
                        .add_topic(topic, admin.default_format(Some(cluster)).await?, cluster, |_| ())
                        .await?;
                }
                ActionKind::AddReader => {
                    let reader = reader_of(topic)?;
                    // The entry comes last, because a repeated run skips a reader that has one.
                    group_creation::on_cluster(
                        admin,
                        cluster,
                        reader.clone(),
                        topic.clone(),
                        inspection.context.timeout(),
                    )
                    .await?;
                    admin
                        .add_group(&reader, admin.default_format(Some(cluster)).await?, topic, |_| ())
                        .await?;
                }
                ActionKind::SetStandby => set_standby(inspection, topic, cluster).await?,
            }
            done(action);
        }
        Ok(())
    }

    async fn add(
        &mut self,
        inspection: &Inspection<'_>,
        link: &Link<'_>,
        standby: Option<&ClusterName>,
    ) -> Result<(), Problem> {
        let Link { role, topic, cluster, entry, found } = *link;
        if let Some(found) = found {
            self.warnings.extend(self.check_settings(role, found, entry.is_some())?);
        }
        let lacks_reader =
            role == Role::Retries && registered(inspection.admin.group(&reader_of(topic)?).await)?.is_none();
        let standby = standby.filter(|_| entry.is_none_or(|entry| entry.standby.is_none()));
        let needed = [
            found.is_none().then_some((ActionKind::Create(role), cluster)),
            entry.is_none().then_some((ActionKind::Register, cluster)),
            lacks_reader.then_some((ActionKind::AddReader, cluster)),
            standby.map(|standby| (ActionKind::SetStandby, standby)),
        ];
        let action = |(kind, cluster): (_, &ClusterName)| Action {
            kind,
            topic: topic.clone(),
            cluster: cluster.clone(),
        };
        self.actions.extend(needed.into_iter().flatten().map(action));
        Ok(())
    }

    /// Returns a warning for each unsuitable setting, or fails if one of them would lose messages.
    fn check_settings(
        &self,
        role: Role,
        found: &Description,
        is_registered: bool,
    ) -> Result<Vec<String>, Problem> {
        let Description { topic, cluster, .. } = found;
        let faults = found.faults(role, &self.sources);
        let texts =
            faults.iter().map(|fault| format!("the {role} {topic} {} (do: {})", fault.found, fault.remedy));
        let mut texts: Vec<_> = texts.collect();
        if !faults.iter().any(|fault| fault.loses_messages) {
            return Ok(texts);
        }
        if !is_registered {
            texts.push(format!(
                "before that, register it with `{}`",
                zmsctl!("topic add {} --cluster {}", topic, cluster)
            ));
        }
        Err(Problem::refused(format!("{}; then run this again", texts.join("; "))))
    }

    async fn create(&self, inspection: &Inspection<'_>, role: Role, action: &Action) -> Result<(), Problem> {
        let Action { topic, cluster, .. } = action;
        Box::pin(ensure_not_moved(inspection.context, topic, cluster)).await?;
        let partitions = match role {
            Role::Retries => i32::try_from(retry_topic::PARTITIONS).unwrap_or(i32::MAX),
            Role::DeadLetters => 1,
        };
        let mut new =
            NewTopic { topic: topic.clone(), partitions, replication: None, settings: BTreeMap::new() };
        let has_settings = inspection.has_topic_settings(cluster).await?;
        if has_settings {
            new.settings = self.settings(role, &inspection.admin.cluster(cluster).await?.properties);
            let neighbours = self.sources.iter().filter(|source| source.cluster == *cluster);
            if let Some(model) =
                neighbours.max_by_key(|it| (it.config.replication, it.number("min.insync.replicas")))
            {
                new.replication = Some(model.config.replication);
                let mut own = model.config.settings.clone();
                own.retain(|name, _| {
                    COPIED_SETTINGS.contains(&name.as_str()) && model.config.overrides.contains(name)
                });
                new.settings.extend(own);
            }
        }
        let brokers = inspection.brokers(cluster).await?;
        brokers.create(&new).await?;
        let has_leaders = async || Ok(inspection.logs(topic, cluster).await.is_ok());
        brokers.await_reported("elected the new topic's leaders", has_leaders).await?;
        // The topic then has the brokers' retention, which may be too short.
        if !has_settings && let Some(created) = inspection.describe(topic, cluster).await? {
            self.check_settings(role, &created, true)?;
        }
        Ok(())
    }

    /// A failed message is kept at least as long as its original. Its size can be up to the limit of its
    /// topic, or up to that of the clients if it was compressed there.
    fn settings(&self, role: Role, cluster: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let least = DAY_MS * if role == Role::Retries { 7 } else { 30 };
        let retentions = self.sources.iter().filter_map(|source| source.number("retention.ms"));
        let retention =
            retentions.fold(least, |longest, it| if longest.min(it) < 0 { -1 } else { longest.max(it) });
        let client = producer::limits(&BTreeMap::new(), cluster).ok().map(|limits| limits.message);
        let largest = self.sources.iter().filter_map(Description::size_limit).chain(client).max();
        let limit = largest.map(|largest| (largest + HEADER_ALLOWANCE).min(i32::MAX.unsigned_abs().into()));
        let settings = [
            ("cleanup.policy", Some("delete".to_owned())),
            ("retention.bytes", Some("-1".to_owned())),
            ("retention.ms", Some(retention.to_string())),
            (ConfigFence::LIMIT, limit.map(|limit| limit.to_string())),
        ];
        settings.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, topic, cluster } = self;
        match kind {
            ActionKind::Create(role) => write!(f, "create the {role} {topic} on cluster {cluster}"),
            ActionKind::Register => write!(f, "register topic {topic}"),
            ActionKind::AddReader => write!(f, "register group {topic}, which reads the retries"),
            ActionKind::SetStandby => write!(f, "give topic {topic} the standby {cluster}"),
        }
    }
}

/// The current state of a topic that is to be linked.
struct Link<'a> {
    role: Role,
    topic: &'a TopicName,
    cluster: &'a ClusterName,
    entry: Option<&'a TopicMeta>,
    found: Option<&'a Description>,
}

impl Link<'_> {
    /// Fails if the topic is migrating, or may belong to someone else.
    async fn check_use(&self, inspection: &Inspection<'_>, group: GroupChange<'_>) -> Result<(), Problem> {
        let Self { role, topic, cluster, .. } = *self;
        if let Some(entry) = self.entry {
            idle_standby(inspection, topic, entry).await?;
        } else if self.found.is_some()
            && inspection.logs(topic, cluster).await?.iter().any(|log| log.low < log.high)
        {
            return Err(self.refusal(&format!(
                "it has records on cluster {cluster} and is not registered; if they are this group's, first \
                 run `{}`",
                zmsctl!("topic add {} --cluster {}", topic, cluster)
            )));
        }
        if self.found.is_some() && inspection.brokers(cluster).await?.is_closed(topic).await? {
            return Err(self.refusal(&format!(
                "it has a write fence on cluster {cluster}; see `zmsctl topic reopen --help`"
            )));
        }
        match role {
            Role::Retries => self.check_retry_use(inspection, group).await,
            Role::DeadLetters => self.check_dead_letter_use(inspection, group).await,
        }
    }

    async fn check_dead_letter_use(
        &self,
        inspection: &Inspection<'_>,
        group: GroupChange<'_>,
    ) -> Result<(), Problem> {
        let Self { role, topic, cluster, .. } = *self;
        let admin = &inspection.admin;
        if let Some(owner) = retry_owner(inspection, topic.as_str()).await? {
            return Err(self.refusal(&format!("it is the retry topic of group {owner}")));
        }
        // A second group may read a dead-letter topic, so only the name tells an empty one from any other.
        if self.entry.is_none() || topic.as_str().starts_with("dlq.") {
            return Ok(());
        }
        let own = match group.before {
            Some(before) => admin.group_links(group.name, before).await?.dead_letters,
            None => Vec::new(),
        };
        let entries = admin.groups().await?;
        let mut linked = entries.iter().filter_map(|it| role.topic_of(it.meta.as_ref().ok()?.as_ref()?));
        if own.iter().any(|link| link.topic == *topic) || linked.any(|other| other == topic) {
            return Ok(());
        }
        let content = if self.found.is_some() {
            inspection.content(role, topic, cluster).await?
        } else {
            Content::Empty
        };
        let sign = match content {
            Content::Failures => None,
            Content::Other => Some("its records are not dead letters".to_owned()),
            Content::Empty if !admin.producers(topic).await?.is_empty() => {
                Some("it has producers".to_owned())
            }
            Content::Empty => {
                let groups = inspection.context.groups_of(topic).await?;
                groups.first().map(|other| format!("group {other} consumes it"))
            }
        };
        sign.map_or(Ok(()), |sign| Err(self.refusal(&format!("an application seems to use it, as {sign}"))))
    }

    async fn check_retry_use(
        &self,
        inspection: &Inspection<'_>,
        group: GroupChange<'_>,
    ) -> Result<(), Problem> {
        let Self { topic, cluster, .. } = *self;
        let admin = &inspection.admin;
        if let Some(owner) = retry_owner(inspection, group.name.as_str()).await? {
            return Err(
                self.refusal(&format!("group {} itself reads the retries of group {owner}", group.name))
            );
        }
        let reader = reader_of(topic)?;
        let reader_entry = registered(admin.group(&reader).await)?;
        if let Some(fault) = reader_entry.as_ref().and_then(|entry| reader_fault(topic, entry)) {
            return Err(self.refusal(&fault));
        }
        let is_known = match group.before {
            Some(before) => {
                admin.group_links(group.name, before).await?.retries.is_some_and(|it| it.is_confirmed)
            }
            None => false,
        };
        if is_known || self.entry.is_none() {
            return Ok(());
        }
        let content = if self.found.is_some() {
            inspection.content(self.role, topic, cluster).await?
        } else {
            Content::Empty
        };
        let sign = match content {
            Content::Failures => None,
            Content::Other => Some("its records are not retries".to_owned()),
            Content::Empty if !admin.producers(topic).await?.is_empty() => {
                Some("it has producers".to_owned())
            }
            Content::Empty if reader_entry.is_some() && !admin.members(&reader).await?.is_empty() => {
                Some(format!("group {reader} has members"))
            }
            Content::Empty => {
                let groups = inspection.context.groups_of(topic).await?;
                groups
                    .iter()
                    .find(|name| *name != reader.as_str())
                    .map(|other| format!("group {other} consumes it"))
            }
        };
        sign.map_or(Ok(()), |sign| Err(self.refusal(&format!("an application seems to use it, as {sign}"))))
    }

    fn refusal(&self, reason: &str) -> Problem {
        Problem::refused(format!("{} cannot be the {}: {reason}", self.topic, self.role))
    }
}

/// Returns the group whose entry names `topic` as its retry topic.
async fn retry_owner(inspection: &Inspection<'_>, topic: &str) -> Result<Option<GroupName>, AdminError> {
    let Some(owner) = retry_topic::group_of(topic) else { return Ok(None) };
    let entry = registered(inspection.admin.group(&owner).await)?;
    Ok(entry.is_some_and(|entry| entry.retry_topic.is_some()).then_some(owner))
}

/// Returns the cluster that a topic would fail over to. Fails during a migration, which would leave a new
/// topic behind.
async fn idle_standby(
    inspection: &Inspection<'_>,
    topic: &TopicName,
    entry: &TopicMeta,
) -> Result<Option<ClusterName>, AdminError> {
    match inspection.admin.migration(topic).await? {
        Some(record) if record.is_running() => {
            let state = format!("migration {}, phase {}", record.id, record.phase);
            Err(AdminError::Moving { topic: topic.to_string(), state })
        }
        record => Ok(standby_of(entry, record.as_ref()).cloned()),
    }
}

async fn set_standby(
    inspection: &Inspection<'_>,
    topic: &TopicName,
    standby: &ClusterName,
) -> Result<(), Problem> {
    let migrator = inspection.context.migrator().await?;
    let checks = Box::pin(migrator.prepare_standbys(&[(topic.clone(), standby.clone())])).await;
    if let Some(refusal) =
        failover::refusal(topic, standby, checks.map_err(CommandError::from)?.iter().flatten())
    {
        return Err(Problem::refused(format!("{refusal}; then run this again")));
    }
    inspection.admin.set_topic(topic, Safety::Checked, |entry| entry.standby = Some(standby.clone())).await?;
    Ok(())
}

fn reader_of(topic: &TopicName) -> Result<GroupName, CommandError> {
    Ok(GroupName::new(topic.as_str())?)
}

/// Turns a missing entry into `None`.
pub(crate) fn registered<M>(entry: Result<M, AdminError>) -> Result<Option<M>, AdminError> {
    match entry {
        Err(AdminError::Missing { .. }) => Ok(None),
        entry => entry.map(Some),
    }
}
