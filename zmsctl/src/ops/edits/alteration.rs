//! Changes the configs of a topic on every copy that takes its traffic, or may take it later.

use std::{collections::BTreeMap, sync::Arc};

use zms_core::{
    metadata::path,
    migration::{ConfigFence, Owner, Record, failover::standby_of, is_fence_config},
    zmsctl,
};
use zms_sdk_client::{
    ClusterName, TopicName, engine::migration::TopicConfig, producer::FailureKind, registry::port::Op,
};
use zms_sdk_operator::admin::{Admin, AdminError};

use crate::ops::{
    backlog::stranded::clusters_of,
    brokers::Brokers,
    inventory::{
        Cluster, Inventory, Removal, Topic, TopicCopy,
        config_effect::Effect,
        loss::{self, Loss},
    },
    problem::Problem,
};

/// A size limit up to this rejects every record, and would be taken for a write fence.
const FENCE_LIMIT: i64 = 78;

/// The value of each config, or `None` for the brokers' default.
pub(crate) type Settings = BTreeMap<String, Option<String>>;

/// A change that the brokers have validated.
pub(crate) struct Alteration {
    topic: TopicName,
    /// The topic's own cluster is last. If another one fails, the topic still differs from the request.
    clusters: Vec<ClusterChanges>,
    /// A standby that lacks the topic. It gets the configs when the topic is created there.
    pub(crate) missing_standby: Option<ClusterName>,
    pub(crate) warnings: Vec<String>,
    /// Why a former copy was not compared. The warnings state it too.
    pub(crate) unread: Option<Problem>,
    /// The unhandled records that the brokers may delete afterwards.
    pub(crate) losses: Vec<Loss>,
    /// Describes those, and the copies that could not be checked for them.
    risks: Vec<String>,
}

struct ClusterChanges {
    brokers: Arc<Brokers>,
    changes: Vec<Change>,
}

pub(crate) struct Change {
    pub(crate) cluster: ClusterName,
    pub(crate) name: String,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    /// The value that applies if `to` is `None`, if the brokers report it.
    pub(crate) default: Option<String>,
    /// The write fence of a standby uses this config, so the change goes to the value that reopening
    /// restores.
    is_deferred: bool,
    effect: Effect,
}

impl Alteration {
    pub(crate) async fn plan(
        inventory: &Inventory<'_>,
        topic: &TopicName,
        settings: &Settings,
        connect: impl AsyncFn(&ClusterName) -> Result<Arc<Brokers>, Problem>,
    ) -> Result<Self, Problem> {
        let limit =
            settings.get(ConfigFence::LIMIT).and_then(|limit| limit.as_deref()?.trim().parse::<i64>().ok());
        if limit.is_some_and(|limit| limit <= FENCE_LIMIT) {
            return Err(Problem::refused(format!(
                "{} must be above {FENCE_LIMIT}, or no record fits",
                ConfigFence::LIMIT
            )));
        }
        let (record, _) = idle_record(&inventory.admin, topic).await?;
        let entry = inventory.admin.topic(topic).await?;
        let facts = inventory.topic(topic).await?;
        let mut others = clusters_of(&entry.cluster, entry.gate.as_ref());
        others.extend(standby_of(&entry, Some(&record)).cloned());
        others.remove(&entry.cluster);
        let mut alteration = Self::new(topic);
        for cluster in facts.idle_copies() {
            match Box::pin(Self::of_idle_copy(inventory, (&facts, &cluster), settings)).await {
                Ok(part) => alteration.append(part),
                Err(problem) => {
                    alteration.warnings.push(format!("the copy on {cluster} keeps its configs: {problem}"));
                    alteration.unread.get_or_insert(problem);
                }
            }
        }
        for cluster in others.iter().chain([&entry.cluster]) {
            let brokers = connect(cluster).await?;
            let is_home = *cluster == entry.cluster;
            if !is_home && !brokers.capabilities().topic_settings {
                alteration
                    .warnings
                    .push(format!("cluster {cluster} has no settings for one topic, and is left alone"));
            } else if !facts.is_routed_to(cluster) && brokers.topic(topic).await?.is_none() {
                alteration.missing_standby = Some(cluster.clone());
            } else {
                Box::pin(alteration.add(inventory, (&facts, brokers), settings, is_home)).await?;
            }
        }
        Ok(alteration)
    }

    fn new(topic: &TopicName) -> Self {
        Self {
            topic: topic.clone(),
            clusters: Vec::new(),
            missing_standby: None,
            warnings: Vec::new(),
            unread: None,
            losses: Vec::new(),
            risks: Vec::new(),
        }
    }

    fn append(&mut self, mut other: Self) {
        self.clusters.append(&mut other.clusters);
        self.warnings.append(&mut other.warnings);
    }

    /// Plans the change of a copy that a later migration may return to. No record of it is given up for that.
    async fn of_idle_copy(
        inventory: &Inventory<'_>,
        (topic, cluster): (&Arc<Topic>, &ClusterName),
        settings: &Settings,
    ) -> Result<Self, Problem> {
        let mut part = Self::new(&topic.name);
        let copy = inventory.idle_copy(topic, cluster).await?;
        let Some(copy) = copy.filter(|copy| copy.cluster.brokers.capabilities().topic_settings) else {
            return Ok(part);
        };
        let brokers = &copy.cluster.brokers;
        part.add(inventory, (topic, Arc::clone(brokers)), settings, false).await?;
        if !part.risks.is_empty() {
            part.warnings.push(format!(
                "the copy on {cluster} keeps its retention and other configs that remove records, because {}",
                part.risks.join("; ")
            ));
            for ClusterChanges { changes, .. } in &mut part.clusters {
                changes.retain(|change| change.effect == Effect::Harmless);
            }
        }
        Ok(part)
    }

    /// Adds the changes of one copy, once its brokers have validated them.
    async fn add(
        &mut self,
        inventory: &Inventory<'_>,
        (topic, brokers): (&Arc<Topic>, Arc<Brokers>),
        settings: &Settings,
        is_home: bool,
    ) -> Result<(), Problem> {
        let cluster = brokers.cluster();
        let config = read_config(&brokers, &topic.name).await?;
        // The brokers validate only the names that get a value.
        let is_unknown = |(name, value): &(&String, &Option<String>)| {
            is_home && value.is_none() && !config.settings.contains_key(*name)
        };
        let mut changes = changes(cluster, &config, settings, &topic.record)?;
        if !changes.is_empty() || !brokers.capabilities().topic_settings {
            alter(&brokers, &topic.name, settings.clone(), true).await?;
        }
        if let Some((name, _)) = settings.iter().find(is_unknown) {
            return Err(Problem::refused(format!("the brokers of {cluster} have no topic config {name}")));
        }
        if !changes.is_empty() {
            let cluster = inventory.cluster_at(Arc::clone(&brokers));
            Box::pin(self.examine(inventory, (topic, &cluster), &config, &mut changes)).await?;
        }
        self.clusters.push(ClusterChanges { brokers, changes });
        Ok(())
    }

    /// Fails for another team's copy, and notes what the changes would let expire.
    async fn examine(
        &mut self,
        inventory: &Inventory<'_>,
        (topic, cluster): (&Arc<Topic>, &Arc<Cluster>),
        config: &TopicConfig,
        changes: &mut [Change],
    ) -> Result<(), Problem> {
        let name = cluster.name();
        if !topic.is_routed_to(name)
            && let Some(copy) = TopicCopy::read(topic, cluster).await?
            && inventory.owner(&copy).await? == Owner::Other
        {
            return Err(Problem::refused(format!(
                "nothing shows that the topic of this name on the standby {name} is ours; if it is, run \
                 `{}`, and otherwise `{}`",
                zmsctl!("topic set {} --adopt {}", topic.name, name),
                zmsctl!("topic set {} --no-standby", topic.name)
            )));
        }
        for change in changes.iter_mut().filter(|change| change.to.is_none()) {
            change.default = cluster.topic_defaults().await.ok().and_then(|mut all| all.remove(&change.name));
        }
        let is_compacted = config.settings.get("cleanup.policy").is_none_or(|it| it.contains("compact"));
        for change in &mut *changes {
            let to = change.to.as_deref().or(change.default.as_deref());
            change.effect = Effect::of(&change.name, change.from.as_deref(), to, is_compacted);
        }
        let causes = changes.iter().filter(|it| it.effect != Effect::Harmless);
        let causes = causes.map(|it| it.name.as_str()).collect::<Vec<_>>().join(", ");
        if !causes.is_empty() && cluster.brokers.is_internal(&topic.name).await? {
            return Err(Problem::refused(format!(
                "the brokers of {name} use {} themselves; change {causes} with Kafka's own tools",
                topic.name
            )));
        }
        match expiring(inventory, (topic, cluster), config, changes).await {
            Ok(losses) if losses.is_empty() => {}
            Ok(losses) => {
                self.risks.push(format!(
                    "{causes}: the brokers of {name} may then delete {}",
                    loss::listed(&losses)
                ));
                self.losses.extend(losses);
            }
            Err(problem) => {
                self.risks.push(format!("{causes}: unhandled records on {name} may then expire: {problem}"));
            }
        }
        Ok(())
    }

    /// Fails if unhandled records may expire, unless the operator accepts that. It is then a warning.
    pub(crate) fn accept_losses(&mut self, is_accepted: bool) -> Result<(), Problem> {
        if !is_accepted && !self.risks.is_empty() {
            return Err(Problem::refused(format!(
                "{}; nothing was changed. --accept-loss accepts that",
                self.risks.join("; ")
            )));
        }
        self.warnings.append(&mut self.risks);
        Ok(())
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.clusters.iter().flat_map(|cluster| &cluster.changes)
    }

    /// Applies the changes, and reads them back.
    pub(crate) async fn carry_out(&self, admin: &Admin) -> Result<(), Problem> {
        let topic = &self.topic;
        let (mut record, version) = idle_record(admin, topic).await?;
        let id = record.id.clone();
        let deferred: Vec<_> = self.changes().filter(|change| change.is_deferred).collect();
        if let Some(version) = version.filter(|_| !deferred.is_empty()) {
            for Change { cluster, name, to, .. } in deferred {
                record.save_fenced_setting(cluster, name, to.as_deref());
            }
            admin
                .registry()
                .commit(vec![Op::Set { path: path::migration(topic), data: record.encode(), version }])
                .await?;
        }
        for change in
            self.changes().filter(|it| ["retention.ms", "cleanup.policy"].contains(&it.name.as_str()))
        {
            admin.forget_expiry(topic, &change.cluster).await?;
        }
        for ClusterChanges { brokers, changes } in &self.clusters {
            let direct = changes.iter().filter(|change| !change.is_deferred);
            let settings: Settings = direct.map(|change| (change.name.clone(), change.to.clone())).collect();
            if settings.is_empty() {
                continue;
            }
            alter(brokers, topic, settings.clone(), false).await?;
            let is_applied = async || {
                let config = read_config(brokers, topic).await?;
                Ok(settings.iter().all(|(name, value)| has_value(&config, name, value.as_deref())))
            };
            brokers.await_reported("changed the topic", is_applied).await?;
        }
        // A migration that has started meanwhile may have copied the old settings to its target.
        match admin.migration(topic).await? {
            Some(record) if record.id != id => Err(Problem::refused(format!(
                "a migration of {topic} started during the change; run the command again when it has ended"
            ))),
            _ => Ok(()),
        }
    }
}

/// Returns the unhandled records of one copy that `changes` let the brokers delete.
async fn expiring(
    inventory: &Inventory<'_>,
    (topic, cluster): (&Arc<Topic>, &Arc<Cluster>),
    config: &TopicConfig,
    changes: &[Change],
) -> Result<Vec<Loss>, Problem> {
    if changes.iter().all(|it| it.effect == Effect::Harmless) {
        return Ok(Vec::new());
    }
    let Some(copy) = TopicCopy::read(topic, cluster).await?.filter(|copy| copy.records() > 0) else {
        return Ok(Vec::new());
    };
    let with = |effect| changes.iter().filter(move |it| it.effect == effect);
    if with(Effect::AnyRecord).next().is_some() {
        return inventory.losses(&copy, Removal::Below(&copy.ends())).await;
    }
    let mut after = config.settings.clone();
    for Change { name, to, default, .. } in with(Effect::Retention) {
        let unknown = || Problem::refused(format!("the brokers' default for {name} cannot be read"));
        after.insert(name.clone(), to.clone().or_else(|| default.clone()).ok_or_else(unknown)?);
    }
    let expired = copy.expiring(&config.settings, &after).await?;
    let mut losses = inventory.losses(&copy, Removal::Below(&expired)).await?;
    if with(Effect::EarlierCompaction).next().is_some() {
        // Compaction can affect every reader's backlog, but only retention removes the latest value of a key.
        let is_latest_value = |loss: &Loss| loss.kind == loss::Kind::Uncopied;
        let of_whole_log = inventory.losses(&copy, Removal::Below(&copy.ends())).await?;
        losses.retain(is_latest_value);
        losses.extend(of_whole_log.into_iter().filter(|loss| !is_latest_value(loss)));
    }
    Ok(losses)
}

/// Returns the topic's record and its version. A migration reads and changes the configs, so none may run.
async fn idle_record(admin: &Admin, topic: &TopicName) -> Result<(Record, Option<i32>), AdminError> {
    let path = path::migration(topic);
    let Some(node) = admin.registry().read(&path).await? else { return Ok((Record::default(), None)) };
    let record = Record::parse(&path, &node.data)?.unwrap_or_default();
    if record.is_running() {
        let state = format!("migration {}, phase {}", record.id, record.phase);
        return Err(AdminError::Moving { topic: topic.to_string(), state });
    }
    Ok((record, Some(node.version)))
}

pub(crate) fn changes(
    cluster: &ClusterName,
    config: &TopicConfig,
    settings: &Settings,
    record: &Record,
) -> Result<Vec<Change>, Problem> {
    let is_fenced = is_fence_config(&config.settings);
    let mut changes = Vec::new();
    for (name, to) in settings {
        let mut updated = record.clone();
        let is_deferred = is_fenced && updated.save_fenced_setting(cluster, name, to.as_deref());
        if is_fenced && !is_deferred && name == ConfigFence::LIMIT {
            return Err(Problem::refused(format!(
                "the topic is closed on {cluster} by a {name} that no migration has recorded"
            )));
        }
        if if is_deferred { updated != *record } else { !has_value(config, name, to.as_deref()) } {
            let from = config.settings.get(name).filter(|_| !is_deferred).cloned();
            changes.push(Change {
                cluster: cluster.clone(),
                name: name.clone(),
                from,
                to: to.clone(),
                default: None,
                is_deferred,
                effect: Effect::AnyRecord,
            });
        }
    }
    Ok(changes)
}

fn has_value(config: &TopicConfig, name: &str, wanted: Option<&str>) -> bool {
    let own = config.settings.get(name).filter(|_| config.overrides.contains(name));
    match (own, wanted) {
        (Some(own), Some(wanted)) => is_same_config(own, wanted),
        (own, wanted) => own.is_none() && wanted.is_none(),
    }
}

/// Brokers report a value in their own spelling: `0.5` for `0.50`, and lists without spaces.
pub(crate) fn is_same_config(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|text| text.replace(' ', "").to_ascii_lowercase());
    let number = |text: &str| text.parse().ok().map(f64::to_bits);
    match (one.parse::<i64>(), other.parse::<i64>()) {
        (Ok(one), Ok(other)) => one == other,
        _ => one == other || (number(&one).is_some() && number(&one) == number(&other)),
    }
}

pub(crate) async fn read_config(brokers: &Brokers, topic: &TopicName) -> Result<TopicConfig, Problem> {
    let topic = topic.clone();
    let config = brokers
        .request("cannot read the topic's configs", move |it| it.migration.topic_config(&topic, it.timeout));
    Ok(config.await?.unwrap_or_default())
}

async fn alter(
    brokers: &Brokers,
    topic: &TopicName,
    settings: Settings,
    validate_only: bool,
) -> Result<(), Problem> {
    let topic = topic.clone();
    let request = brokers.request("cannot change the topic", move |it| {
        it.topic_admin()?.alter_topic(&topic, &settings, validate_only, it.timeout)
    });
    request.await
}

/// Returns whether the brokers cannot change the configs of any topic, like RocketMQ and Kafka before 2.3.
pub(crate) async fn is_unsupported(brokers: &Brokers, topic: &TopicName, settings: &Settings) -> bool {
    let topic = topic.clone();
    let settings = settings.clone();
    let validation = brokers.request("cannot change the topic", move |it| {
        let result = it.topic_admin()?.alter_topic(&topic, &settings, true, it.timeout);
        Ok(result.is_err_and(|error| error.kind == FailureKind::Unsuited))
    });
    !brokers.capabilities().topic_settings || validation.await.unwrap_or(false)
}
