//! Keeps a stale file from routing clients to a cluster that a topic has left, and checks requests against the brokers.
//!
//! The registry's migration record is consulted first. It may have been lost with the registry, so the brokers are asked too.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, future::join_all, stream};
use zms_core::zmsctl;
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{NewTopic, TopicInfo},
};
use zms_sdk_operator::admin::Admin;

use super::{
    plan::Plan,
    step::{Change, Edit, Step},
};
use crate::{
    context::Context,
    ops::{
        CONCURRENCY,
        brokers::{Brokers, endpoint::has_engine},
        edits::alteration::{Alteration, Settings, is_same_config, is_unsupported},
        inventory::Inventory,
        problem::Problem,
        registry::{dry_run::DryRun, snapshot::Snapshot},
        registry_file::file::{Fault, RegistryFile},
        repair::ensure_not_moved,
    },
    text::plural,
};

const AFTER_RESTORE: &str =
    "to restore an old export, add --no-broker-checks and then run `zmsctl doctor --repair`";

/// A cluster that has responded, with the names of its topics.
struct Connection {
    brokers: Arc<Brokers>,
    topics: BTreeSet<String>,
}

/// The Kafka clusters that the checks need. No other kind of cluster can be migrated.
struct Clusters(BTreeMap<ClusterName, Result<Connection, Problem>>);

impl Plan<'_> {
    /// Checks the new routes against migration records only.
    pub(crate) fn check_records(&mut self) {
        for step in &mut self.steps {
            for (topic, cluster) in new_routes(step) {
                step.check(ensure_not_left(self.file, &self.snapshot, &topic, &cluster));
                let filed = self.file.migrations.get(&topic).map(|(_, nodes)| nodes);
                if self
                    .snapshot
                    .migrations
                    .get(&topic)
                    .ok()
                    .flatten()
                    .or(filed)
                    .is_some_and(|it| it.is_fenced(&cluster))
                {
                    step.check(Err(closed(&topic, &cluster)));
                }
            }
        }
    }

    /// Reports the requests that cannot be handled without the brokers. A plan only warns, so that it can validate a file.
    pub(crate) fn skip_requests(&mut self, is_plan: bool) {
        for step in self.steps.iter_mut().filter(|step| step.request.is_some()) {
            let reason =
                "partitions, replication and config need the brokers; omit --no-broker-checks".to_owned();
            if is_plan { step.warnings.push(reason) } else { step.refuse(reason) }
        }
    }

    /// Checks the new routes against migration records and brokers, and decides which Kafka topics to create.
    pub(crate) async fn check_routes(&mut self, inventory: &Inventory<'_>) {
        for step in &mut self.steps {
            for (topic, cluster) in new_routes(step) {
                step.check(ensure_not_left(self.file, &self.snapshot, &topic, &cluster));
            }
            // A migration changes the topic's configs, so they cannot be compared until it ends.
            if let Some(running) = step.request.and_then(|(_, it)| self.snapshot.ensure_idle(&it.topic).err())
            {
                step.check(Err(running));
            }
        }
        self.refuse_dependents();
        let (clusters, file) = (&self.connect(inventory.context).await, self.file);
        let standbys: Vec<_> = self.steps.iter().map(|step| self.kept_standby(step)).collect();
        let steps = self.steps.iter_mut().zip(standbys).filter(|(step, _)| step.problem.is_none());
        let checks = stream::iter(steps).map(|(step, standby)| async move {
            if let Some(standby) = standby {
                clusters.check_standby(step, standby).await;
            }
            let result = clusters.check(inventory, file, step).await;
            result.unwrap_or_else(|problem| {
                step.check(Err(problem));
                None
            })
        });
        let faults: Vec<_> = checks.buffer_unordered(CONCURRENCY).collect().await;
        self.faults.extend(faults.into_iter().flatten());
    }

    /// Refuses the changes of configs that would let unhandled records expire, unless the operator accepts
    /// that.
    pub(crate) fn check_losses(&mut self, is_accepted: bool) {
        for step in &mut self.steps {
            let Some(alteration) = &mut step.alteration else { continue };
            let accepted = alteration.accept_losses(is_accepted);
            step.warnings.append(&mut alteration.warnings);
            step.check(accepted);
        }
    }

    /// Returns the topic of a step and its standby, if the topic has had that before and does not migrate.
    fn kept_standby(&self, step: &Step<'_>) -> Option<(TopicName, ClusterName)> {
        let topic = TopicName::new(&step.place.name).ok().filter(|_| step.place.kind == "topic")?;
        let entry = self.snapshot.topics.get(&topic).ok()??;
        let is_changed =
            matches!(&step.edit, Some(Edit::Topic(_, change)) if change.after.standby != entry.standby);
        let standby = self.snapshot.standby_of(&topic, entry)?;
        (!is_changed && self.snapshot.ensure_idle(&topic).is_ok()).then_some((topic, standby))
    }

    async fn connect(&self, context: &Context) -> Clusters {
        let admin = &Admin::new(DryRun::over(self.registry.clone()));
        let (mut needed, mut all) = (BTreeSet::new(), BTreeSet::new());
        for step in self.steps.iter().filter(|step| step.problem.is_none()) {
            needed.extend(new_routes(step).into_iter().map(|(_, cluster)| cluster));
            needed.extend(step.request.map(|(cluster, _)| cluster.clone()));
            // The configs apply to the standby and to the cluster of a gray release too.
            needed.extend(self.kept_standby(step).map(|(_, standby)| standby));
            if let Some(topic) =
                step.request.map(|(_, it)| it).filter(|it| !it.settings.is_empty()).map(|it| &it.topic)
                && let Ok(Some(entry)) = self.snapshot.topics.get(topic)
            {
                needed.extend(self.snapshot.standby_of(topic, entry));
                needed.extend(entry.gate.iter().map(|gate| gate.cluster.clone()));
            }
            // Connect as the file says. The plan has made this write before, and `carry_out` reports its errors.
            if let Some(edit @ Edit::Cluster(name, _)) = &step.edit {
                let _ = edit.write(admin).await;
                all.insert(name.clone());
            }
        }
        // A topic may have been migrated to any cluster.
        if self.steps.iter().any(|step| step.problem.is_none() && new_topic(step).is_some()) {
            needed
                .extend(self.snapshot.clusters.readable().flat_map(|(name, _)| name.parse::<ClusterName>()));
            needed.append(&mut all);
        }
        let connect = async |name: &ClusterName| {
            if !has_engine(name, &admin.cluster(name).await?) {
                return Ok::<_, Problem>(None);
            }
            let brokers = Arc::new(Brokers::connect(admin, name, context.timeout()).await?);
            Ok(Some(Connection { topics: brokers.topics().await?.names, brokers }))
        };
        let connections = join_all(needed.iter().map(&connect)).await;
        Clusters(
            needed
                .into_iter()
                .zip(connections)
                .filter_map(|(name, it)| Some((name, it.transpose()?)))
                .collect(),
        )
    }
}

impl Clusters {
    fn brokers(&self, cluster: &ClusterName) -> Result<Option<&Arc<Brokers>>, Problem> {
        let connection = self.0.get(cluster).map(Result::as_ref).transpose().map_err(Clone::clone)?;
        Ok(connection.map(|it| &it.brokers))
    }

    /// Notes a standby that has lost the topic.
    async fn check_standby(&self, step: &mut Step<'_>, (topic, standby): (TopicName, ClusterName)) {
        let is_missing = async {
            let Some(connection) = self.0.get(&standby) else { return Ok(false) };
            let Connection { brokers, topics } = connection.as_ref().map_err(Clone::clone)?;
            Ok::<_, Problem>(!topics.contains(topic.as_str()) && brokers.topic(&topic).await?.is_none())
        };
        match is_missing.await {
            Ok(is_missing) => step.missing_standby = is_missing.then_some((topic, standby)),
            Err(problem) => {
                step.warnings.push(format!("the standby was not checked: {problem}"));
                step.unread = Some(problem);
            }
        }
    }

    /// Returns a fault if the brokers reject a requested topic.
    async fn check(
        &self,
        inventory: &Inventory<'_>,
        file: &RegistryFile,
        step: &mut Step<'_>,
    ) -> Result<Option<Fault>, Problem> {
        for (topic, cluster) in new_routes(step) {
            let unverified = |problem: Problem| Problem {
                message: format!("{problem}; if {topic} is known to be on {cluster}, add --no-broker-checks"),
                ..problem
            };
            let Some(brokers) = self.brokers(&cluster).map_err(unverified)? else { continue };
            let exists = brokers.topic(&topic).await.map_err(unverified)?.is_some();
            if exists && brokers.is_closed(&topic).await.map_err(unverified)? {
                return Err(closed(&topic, &cluster));
            }
            if new_topic(step) == Some(&cluster) {
                let left = if exists { self.known_sources(file, &topic).await } else { Vec::new() };
                self.check_other_clusters(&left, step, &topic, exists)?;
            }
        }
        let Some((cluster, request)) = step.request else { return Ok(None) };
        let not_kafka = || {
            Problem::refused(format!(
                "cluster {cluster} is not a Kafka cluster; create the topic there by hand"
            ))
        };
        let brokers = self.brokers(cluster)?.ok_or_else(not_kafka)?;
        if let Some(found) = brokers.topic(&request.topic).await? {
            step.request = None;
            compare_size(request, &found)?;
            if !request.settings.is_empty() {
                self.plan_alteration(inventory, step, (request, brokers)).await?;
            }
            return Ok(None);
        }
        Box::pin(ensure_not_moved(inventory.context, &request.topic, cluster)).await?;
        step.brokers = Some(Arc::clone(brokers));
        let rejection = brokers.validate(request).await?;
        Ok(rejection.map(|reason| {
            let key = if reason.to_lowercase().replace(' ', "").contains("replicationfactor") {
                "replication"
            } else {
                "config"
            };
            step.place.fault(key, format!("cluster {cluster} rejects the topic: {reason}"))
        }))
    }

    /// A topic that the registry does not have may belong to someone else, so its configs are not changed.
    async fn plan_alteration(
        &self,
        inventory: &Inventory<'_>,
        step: &mut Step<'_>,
        (request, brokers): (&NewTopic, &Brokers),
    ) -> Result<(), Problem> {
        if new_topic(step).is_some() {
            let names = differing_configs(request, brokers).await?;
            if names.is_empty() {
                return Ok(());
            }
            return Err(Problem::refused(format!(
                "exists in Kafka with another {}; register it with its current configs first",
                names.join(", ")
            )));
        }
        let connect = async |cluster: &ClusterName| {
            let unknown = || Problem::refused(format!("cluster {cluster} cannot be used from here"));
            self.brokers(cluster)?.cloned().ok_or_else(unknown)
        };
        let settings: Settings =
            request.settings.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
        match Box::pin(Alteration::plan(inventory, &request.topic, &settings, connect)).await {
            Ok(mut alteration) if alteration.changes().next().is_none() => {
                step.warnings.append(&mut alteration.warnings);
                step.unread = step.unread.take().or(alteration.unread);
            }
            Ok(alteration) => step.alteration = Some(alteration),
            Err(problem) if differing_configs(request, brokers).await?.is_empty() => {
                // The edit may be the one that removes a dead standby.
                if step.edit.is_none() && !is_unsupported(brokers, &request.topic, &settings).await {
                    return Err(problem);
                }
                step.warnings
                    .push(format!("has these configs, but they are not set on every copy: {problem}"));
            }
            Err(problem) => return Err(problem),
        }
        Ok(())
    }

    /// Returns the clusters that the file says the topic has left, except those whose write fence is gone: the topic may have
    /// been migrated back since.
    async fn known_sources(&self, file: &RegistryFile, topic: &TopicName) -> Vec<&ClusterName> {
        let Some((_, nodes)) = file.migrations.get(topic) else { return Vec::new() };
        let mut sources = Vec::new();
        for (name, connection) in self.0.iter().filter(|(name, _)| nodes.has_left(name)) {
            let is_reopened = match connection {
                Ok(it) if nodes.is_fenced(name) => matches!(it.brokers.is_closed(topic).await, Ok(false)),
                _ => false,
            };
            sources.extend((!is_reopened).then_some(name));
        }
        sources
    }

    /// Looks for a migration that has left no fence: the source had none, or the topic has been deleted there.
    fn check_other_clusters(
        &self,
        known_sources: &[&ClusterName],
        step: &mut Step<'_>,
        topic: &TopicName,
        exists: bool,
    ) -> Result<(), Problem> {
        let routes = new_routes(step);
        let cluster = &routes[0].1;
        let is_explained = |other: &ClusterName| {
            routes.iter().any(|(_, routed)| routed == other) || known_sources.contains(&other)
        };
        let others = self.0.iter().filter(|(name, _)| !is_explained(name));
        let other =
            others.clone().find(|(_, it)| it.as_ref().is_ok_and(|it| it.topics.contains(topic.as_str())));
        match (other, exists) {
            (Some((other, _)), false) => {
                return Err(Problem::refused(format!(
                    "exists on cluster {other} but not on {cluster}, so it may have been migrated; \
                     {AFTER_RESTORE}; otherwise correct the file, or create it with `{}`",
                    zmsctl!("topic create {} --cluster {}", topic, cluster)
                )));
            }
            (Some((other, _)), true) => step.warnings.push(format!(
                "also exists on cluster {other}; if it has been migrated there, the file is out of date"
            )),
            (None, false) if step.request.is_none() => {
                step.warnings.push(format!(
                    "does not exist on cluster {cluster}; `partitions` in the file creates it"
                ));
            }
            (None, _) => {}
        }
        for (name, _) in others.filter(|(_, connection)| connection.is_err()) {
            step.warnings.push(format!(
                "not checked whether it also exists on cluster {name}, which cannot be reached"
            ));
        }
        Ok(())
    }
}

/// Returns the cluster of a topic that the step adds.
fn new_topic<'s>(step: &'s Step<'_>) -> Option<&'s ClusterName> {
    match &step.edit {
        Some(Edit::Topic(_, Change { before: None, after })) => Some(&after.cluster),
        _ => None,
    }
}

/// Returns each topic and cluster to which the step starts to route clients. A new topic's own cluster is first.
///
/// A group's own cluster is never among them: it is that of its topic.
fn new_routes(step: &Step<'_>) -> Vec<(TopicName, ClusterName)> {
    match &step.edit {
        Some(Edit::Topic(name, Change { before, after })) => {
            let gate = after.gate.as_ref().filter(|_| before.as_ref().is_none_or(|it| it.gate != after.gate));
            let clusters = new_topic(step)
                .into_iter()
                .chain(gate.map(|it| &it.cluster).filter(|it| **it != after.cluster));
            clusters.map(|cluster| (name.clone(), cluster.clone())).collect()
        }
        Some(Edit::Group(_, Change { before, after })) => {
            let is_new = before
                .as_ref()
                .is_none_or(|it| it.gate != after.gate || it.topic_names() != after.topic_names());
            let Some(gate) = after.gate.as_ref().filter(|gate| is_new && gate.cluster != after.cluster)
            else {
                return Vec::new();
            };
            after.topic_names().into_iter().map(|topic| (topic, gate.cluster.clone())).collect()
        }
        _ => Vec::new(),
    }
}

/// Fails if the registry knows of a migration away from `cluster` that the file does not. A file with the same record may
/// describe a manual switch back.
fn ensure_not_left(
    file: &RegistryFile,
    snapshot: &Snapshot,
    topic: &TopicName,
    cluster: &ClusterName,
) -> Result<(), Problem> {
    let Some(stored) = snapshot.migrations.get(topic)? else { return Ok(()) };
    let is_known = file
        .migrations
        .get(topic)
        .is_some_and(|(_, filed)| filed.record.id == stored.record.id && !filed.record.is_running());
    if is_known || !stored.has_left(cluster) {
        return Ok(());
    }
    Err(Problem::refused(format!(
        "a migration has taken {topic} from cluster {cluster}; see `{}`, and correct the file",
        zmsctl!("migrate status {}", topic)
    )))
}

fn closed(topic: &TopicName, cluster: &ClusterName) -> Problem {
    Problem::refused(format!(
        "{topic} is closed on cluster {cluster} by the write fence of a migration; {AFTER_RESTORE}; \
         otherwise correct the file to name the cluster that it was migrated to"
    ))
}

/// Returns the names of the requested configs whose effective value is another.
async fn differing_configs<'r>(request: &'r NewTopic, brokers: &Brokers) -> Result<Vec<&'r str>, Problem> {
    let current = brokers.settings(&request.topic).await?;
    let differs = |(name, wanted): &(&String, &String)| {
        current.get(*name).is_none_or(|value| !is_same_config(value, wanted))
    };
    Ok(request.settings.iter().filter(differs).map(|(name, _)| name.as_str()).collect())
}

/// Fails if the size of an existing topic differs from the request.
fn compare_size(request: &NewTopic, found: &TopicInfo) -> Result<(), Problem> {
    let mut differences = Vec::new();
    if found.partitions != request.partitions {
        differences.push(format!("{}, not {}", plural(found.partitions, "partition"), request.partitions));
    }
    if let Some(wanted) = request.replication.filter(|wanted| *wanted != found.replication) {
        differences.push(format!("replication {}, not {wanted}", found.replication));
    }
    if differences.is_empty() {
        return Ok(());
    }
    let mut differences = differences.join("; ") + "; `apply` changes only the configs of existing topics";
    if found.partitions < request.partitions {
        let NewTopic { topic, partitions, .. } = request;
        differences = format!(
            "{differences}; to add partitions: {}",
            zmsctl!("topic grow {} --partitions {}", topic, partitions)
        );
    }
    Err(Problem::refused(format!("exists in Kafka with {differences}")))
}
