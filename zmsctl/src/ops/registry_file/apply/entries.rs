//! Turns each table of the file into a step: the entry that it describes, and the reason if that must not be written.

use std::collections::BTreeMap;

use zms_core::{
    metadata::property::is_plain_secret,
    metadata::{input::registry_value, path, with_unknown_fields},
    zmsctl,
};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{
    ClusterMeta, Format, GrayRelease, GroupMeta, MetaError, StatisticsLogger, TopicMeta,
};

use super::{
    omissions::refuse_omissions,
    step::{Change, Edit, Step},
};
use crate::ops::{
    problem::Problem,
    registry::{migration_nodes::MigrationNodes, snapshot::Snapshot},
    registry_file::file::{
        ClusterTable, Encoding, Fault, GroupTable, Place, RegistryFile, TopicTable,
        fields::{EXTRA, OMITTED_SECRETS},
    },
};

/// Compares a file with the registry.
pub(super) struct Comparison<'a, 's> {
    pub(crate) file: &'a RegistryFile,
    pub(super) snapshot: &'s Snapshot,
    /// The format for new entries that state none, from `--format`.
    pub(crate) format: Option<Format>,
}

/// Why a table yields no entry.
enum Obstacle {
    Fault(Fault),
    Problem(Problem),
}

impl From<Fault> for Obstacle {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl From<Problem> for Obstacle {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl<'a> Comparison<'a, '_> {
    /// Returns clusters, then topics, then groups, then records without a topic.
    pub(crate) fn steps(&self, faults: &mut Vec<Fault>) -> Vec<Step<'a>> {
        let mut steps = Vec::new();
        let mut add = |place: &'a Place, fill: &dyn Fn(&mut Step<'a>) -> Result<(), Obstacle>| {
            let mut step = Step::new(place);
            match fill(&mut step) {
                Ok(()) => refuse_omissions(&mut step),
                Err(Obstacle::Fault(fault)) => faults.push(fault),
                Err(Obstacle::Problem(problem)) => step.check(Err(problem)),
            }
            steps.push(step);
        };
        let file = self.file;
        for (name, (place, table)) in &file.clusters {
            add(place, &|step| self.cluster(name, table, step));
        }
        for (name, (place, table)) in &file.topics {
            add(place, &|step| self.topic(name, table, step));
        }
        for (name, (place, table)) in &file.groups {
            add(place, &|step| self.group(name, table, step));
        }
        for (name, (place, _)) in file.migrations.iter().filter(|(name, _)| !file.topics.contains_key(*name))
        {
            add(place, &|step| {
                self.migration(name, step);
                Ok(())
            });
        }
        steps
    }

    fn cluster(&self, name: &ClusterName, table: &ClusterTable, step: &mut Step<'a>) -> Result<(), Obstacle> {
        let (path, before) = (path::cluster(name), self.snapshot.clusters.get(name)?);
        keep_format(step, &table.encoding, before.map(ClusterMeta::format))?;
        let mut meta =
            before.cloned().unwrap_or_else(|| ClusterMeta::new(&path, self.cluster_format(name), ""));
        meta.bootstrap.clone_from(&table.bootstrap);
        meta.broker = table.broker.clone();
        if let Some(id) = &table.cluster_id {
            meta.kafka_id = Some(id.trim().to_owned()).filter(|id| !id.is_empty());
        }
        if let Some(address) = &table.server_ips {
            meta.set_server_ips(address);
        }
        meta.set_pool_settings(&table.pool);
        let mut kept = meta.properties.clone();
        kept.retain(|name, _| table.omitted_secrets.contains(name));
        kept.extend(settings(&table.properties, &meta.properties));
        meta.properties = kept;
        for secret in &table.omitted_secrets {
            if secret == EXTRA && before.is_none() && table.encoding.extra.is_none() {
                step.refuse(format!(
                    "its unknown fields seemed to hold a secret and were not exported; remove {EXTRA} from {OMITTED_SECRETS}"
                ));
            } else if secret != EXTRA && !meta.properties.contains_key(secret) {
                step.refuse(format!(
                    "the secret {secret} was stored in plain text and was not exported; add a reference such as \
                     properties.\"{secret}\" = \"${{env:NAME}}\", or remove it from {OMITTED_SECRETS}"
                ));
            }
        }
        let mut after = finished(step.place, &path, &meta.encode(), &table.encoding, ClusterMeta::parse)?;
        if before.is_some() {
            // It was read from the brokers, so a file does not change it.
            after.set_producer_expiration(meta.producer_expiration());
        }
        if let Some(before) = before {
            if before.encode() == after.encode() {
                return Ok(());
            }
            if before.broker != after.broker
                || (before.kafka_id.is_some() && before.kafka_id != after.kafka_id)
            {
                step.refuse(format!(
                    "the file has another broker type or cluster id than the registry; correct the file, or \
                     use `{}`",
                    zmsctl!("cluster set {}", name)
                ));
            }
            for (topic, MigrationNodes { record, .. }) in self.snapshot.migrations.readable() {
                if let (Ok(topic), true) =
                    (topic.parse(), record.from.iter().chain(&record.to).any(|it| it == name))
                {
                    step.check(self.snapshot.ensure_idle(&topic));
                }
            }
        }
        step.edit = Some(Edit::Cluster(name.clone(), Change { before: before.cloned(), after }));
        Ok(())
    }

    fn topic(&self, name: &'a TopicName, table: &'a TopicTable, step: &mut Step<'a>) -> Result<(), Obstacle> {
        step.placement = &table.placement.reasons;
        let cluster = cluster_of(table)?;
        self.need_cluster(step, "cluster", cluster)?;
        self.need_gate(step, table.gate.as_ref())?;
        if let Some(standby) = &table.standby {
            self.need_cluster(step, "standby", standby)?;
        }
        let (path, before) = (path::topic(name), self.snapshot.topics.get(name)?);
        keep_format(step, &table.encoding, before.map(TopicMeta::format))?;
        let format = self.entry_format(&table.encoding, cluster);
        let mut meta = before.cloned().unwrap_or_else(|| TopicMeta::new(&path, format, cluster.clone()));
        (meta.cluster, meta.gate) = (cluster.clone(), table.gate.clone());
        // After a failover, `export` writes the cluster that the topic has left, which the entry implies.
        if table.standby.is_none()
            || before.and_then(|it| self.snapshot.standby_of(name, it)) != table.standby
        {
            meta.standby.clone_from(&table.standby);
        }
        // Any other stored value means `message`.
        if [&meta.statistics, &table.statistics].contains(&&StatisticsLogger::Disk) {
            meta.statistics = table.statistics.clone();
        }
        meta.producer = settings(&table.producer, &meta.producer);
        let after = finished(step.place, &path, &meta.encode(), &table.encoding, TopicMeta::parse)?;
        step.request = table.request.as_ref().map(|request| (cluster, request));
        if before.is_none_or(|before| before.encode() != after.encode()) {
            step.edit = Some(Edit::Topic(name.clone(), Change { before: before.cloned(), after }));
            self.snapshot.ensure_idle(name)?;
        }
        if let Some(current) = before.map(|it| &it.cluster).filter(|current| *current != cluster) {
            step.refuse(format!(
                "is on cluster {current}, but the file says {cluster}; correct the file, or migrate it: `{}`",
                zmsctl!("topic migrate {} --to {}", name, cluster)
            ));
        }
        self.migration(name, step);
        Ok(())
    }

    /// Restores the file's record of a topic, unless the registry has its own.
    fn migration(&self, name: &'a TopicName, step: &mut Step<'a>) {
        let Some((_, nodes)) = self.file.migrations.get(name) else { return };
        if self.snapshot.migrations.contains(name) {
            return;
        }
        let MigrationNodes { record, .. } = nodes;
        if record.is_running() && record.failed_over_to().is_none() {
            step.refuse(format!(
                "was exported during migration {} (phase {}), which cannot be restored; set the cluster on which it is now \
                 written, and delete its table under `migrations`",
                record.id, record.phase
            ));
        } else {
            step.migration = Some((name, nodes));
        }
    }

    fn group(&self, name: &GroupName, table: &GroupTable, step: &mut Step<'a>) -> Result<(), Obstacle> {
        let homes: Vec<_> =
            table.topics.iter().map(|it| self.need_topic(step, it)).collect::<Result<_, _>>()?;
        for cluster in table.cluster.iter().chain(table.topic_clusters.values()) {
            self.need_cluster(step, "cluster", cluster)?;
        }
        self.need_gate(step, table.gate.as_ref())?;
        let (path, before) = (path::group(name), self.snapshot.groups.get(name)?);
        keep_format(step, &table.encoding, before.map(GroupMeta::format))?;
        let format = self.entry_format(&table.encoding, &homes[0]);
        let new = || GroupMeta::new(&path, format, table.topics[0].clone(), homes[0].clone());
        let mut meta = before.cloned().unwrap_or_else(new);
        if table.topics.len() > 1 && meta.format() == Format::Properties {
            let reason = "topics: an entry in ZMS's format holds one topic; several need the format json";
            return Err(step.place.fault("topics", reason).into());
        }
        meta.set_topics(&table.topics);
        let mut misplaced = None;
        for (topic, home) in table.topics.iter().zip(&homes) {
            let current = before.and_then(|before| before.for_topic(topic)).map(|it| it.cluster);
            let default = current.as_ref().unwrap_or(&homes[0]);
            let cluster = table.topic_clusters.get(topic).or(table.cluster.as_ref()).unwrap_or(default);
            if cluster != current.as_ref().unwrap_or(home) {
                misplaced = Some(match &current {
                    Some(current) => {
                        format!("reads {topic} from cluster {current}, but the file says {cluster}")
                    }
                    None => format!("would read {topic} from cluster {cluster}, but the topic is on {home}"),
                });
            }
            meta = meta.for_topic(topic).unwrap_or(meta);
            meta.cluster = cluster.clone();
        }
        (meta.gate, meta.consume_from) = (table.gate.clone(), table.consume_from);
        (meta.broadcast, meta.suspend) = (table.broadcast, table.suspend);
        meta.retry_topic.clone_from(&table.retry_topic);
        meta.dead_letter_topic.clone_from(&table.dead_letter_topic);
        let linked = table.retry_topic.iter().chain(&table.dead_letter_topic);
        let added =
            linked.filter(|it| self.file.topics.contains_key(*it) && !self.snapshot.topics.contains(it));
        step.needs.extend(added.map(|topic| ("topic", topic.to_string())));
        meta.consumer = settings(&table.consumer, &meta.consumer);
        let after = finished(step.place, &path, &meta.encode(), &table.encoding, GroupMeta::parse_entry)?;
        if before.is_none_or(|before| before.encode() != after.encode()) {
            step.edit = Some(Edit::Group(name.clone(), Change { before: before.cloned(), after }));
            let is_blocking = |topic: &&TopicName| before.is_some() || !self.snapshot.has_failed_over(topic);
            step.topics()
                .iter()
                .filter(is_blocking)
                .try_for_each(|topic| self.snapshot.ensure_idle(topic))?;
        }
        if let Some(reason) = misplaced {
            step.refuse(format!("{reason}; correct the file"));
        }
        Ok(())
    }

    fn need_cluster(&self, step: &mut Step<'a>, key: &str, cluster: &ClusterName) -> Result<(), Fault> {
        if self.snapshot.clusters.contains(cluster) {
            return Ok(());
        }
        if !self.file.clusters.contains_key(cluster) {
            return Err(step
                .place
                .fault(key, format!("cluster {cluster} is neither in the file nor in the registry")));
        }
        step.needs.push(("cluster", cluster.to_string()));
        Ok(())
    }

    fn need_gate(&self, step: &mut Step<'a>, gate: Option<&GrayRelease>) -> Result<(), Fault> {
        gate.map_or(Ok(()), |gate| self.need_cluster(step, "gate.cluster", &gate.cluster))
    }

    /// Returns the cluster that the topic is on after the file is applied.
    fn need_topic(&self, step: &mut Step<'a>, topic: &TopicName) -> Result<ClusterName, Obstacle> {
        if let Some(entry) = self.snapshot.topics.get(topic)? {
            return Ok(entry.cluster.clone());
        }
        let missing = || {
            step.place.fault("topics", format!("topic {topic} is neither in the file nor in the registry"))
        };
        let (_, table) = self.file.topics.get(topic).ok_or_else(missing)?;
        step.needs.push(("topic", topic.to_string()));
        let unplaced = |_| Problem::refused(format!("needs topic {topic}, which is not added"));
        Ok(cluster_of(table).map_err(unplaced)?.clone())
    }

    /// Follows `Admin::default_format`, with the file's clusters counted as registered.
    fn cluster_format(&self, name: &ClusterName) -> Format {
        if let Ok(Some(entry)) = self.snapshot.clusters.get(name) {
            return entry.format();
        }
        let stated = self.file.clusters.get(name).and_then(|(_, table)| table.encoding.format);
        stated.or(self.format).unwrap_or_else(|| {
            let registered = self.snapshot.clusters.readable().map(|(_, entry)| entry.format());
            let mut all =
                registered.chain(self.file.clusters.values().filter_map(|(_, it)| it.encoding.format));
            all.find(|format| *format == Format::Properties).unwrap_or_default()
        })
    }

    fn entry_format(&self, encoding: &Encoding, cluster: &ClusterName) -> Format {
        encoding.format.or(self.format).unwrap_or_else(|| self.cluster_format(cluster))
    }
}

/// Fails if a pool has not yielded the topic's cluster or standby.
fn cluster_of(table: &TopicTable) -> Result<&ClusterName, Problem> {
    match (&table.placement.problem, &table.cluster) {
        (Some(problem), _) => Err(problem.clone()),
        (None, Some(cluster)) => Ok(cluster),
        (None, None) => Err(Problem::refused("has no cluster yet".to_owned())),
    }
}

/// A stale file must not undo a conversion that ZMS's Java clients depend on.
fn keep_format(step: &Step<'_>, encoding: &Encoding, current: Option<Format>) -> Result<(), Problem> {
    let Place { kind, name, .. } = step.place;
    match current.zip(encoding.format) {
        Some((current, wanted)) if current != wanted => Err(Problem::refused(format!(
            "has the format {current}, but the file says {wanted}; correct the file, or run `{}`",
            zmsctl!("{} convert {} --format {}", kind, name, wanted)
        ))),
        _ => Ok(()),
    }
}

/// Rewrites values as `set` does, except those that are already stored. The file cannot hold a plain-text secret, so a stored
/// one is kept.
fn settings(
    wanted: &BTreeMap<String, String>,
    stored: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let value = |name: &String, value: &String| {
        if stored.get(name) == Some(value) { value.clone() } else { registry_value(name, value) }
    };
    let mut settings = stored.clone();
    settings.retain(|name, value| is_plain_secret(name, value));
    settings.extend(wanted.iter().map(|(name, text)| (name.clone(), value(name, text))));
    settings
}

/// Adds the file's unknown fields, and returns the entry as clients will read it.
fn finished<M>(
    place: &Place,
    path: &str,
    data: &[u8],
    encoding: &Encoding,
    parse: fn(&str, &[u8]) -> Result<Option<M>, MetaError>,
) -> Result<M, Fault> {
    let extended = encoding.extra.as_ref().map(|extra| with_unknown_fields(path, data, extra)).transpose();
    let extended = extended.map_err(|error| place.fault(EXTRA, format!("{EXTRA}: {error}")))?;
    let entry = parse(path, extended.as_deref().unwrap_or(data)).map_err(|error| place.fault("", error))?;
    entry.ok_or_else(|| place.fault("", "the entry is empty"))
}
