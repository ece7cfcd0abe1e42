//! Checks each cluster and its topics against the brokers. Each cluster gets a blocking thread.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use zms_core::zmsctl;
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{BrokerSettings, ClusterAdmin, EngineError, OpenError, TopicInfo},
    producer::{self, FailureKind},
};
use zms_sdk_operator::admin::{Admin, ClusterMeta};

use super::{
    finding::Finding,
    limits, reads,
    snapshot::{RegistrySnapshot, uses},
    subject::Subject,
    topic,
};
use crate::{
    ops::{brokers::endpoint::Endpoint, edits::clusters::short_producer_expiration},
    text::plural,
};

/// The time allowed for checking all topics of one cluster.
const TOPICS_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of checking one cluster.
#[derive(Debug)]
pub(super) struct ClusterResult {
    pub(super) cluster: String,
    /// The cluster id, if the brokers responded.
    pub(super) id: Option<String>,
    pub(super) findings: Vec<Finding>,
}

/// A topic's metadata and config, as the brokers report them.
#[derive(Debug)]
pub(super) struct TopicDescription {
    pub(super) info: TopicInfo,
    pub(super) settings: BTreeMap<String, String>,
}

/// Checks the clusters in scope in parallel. Also returns those that responded with the expected id.
pub(super) async fn check(
    admin: &Admin,
    snapshot: &RegistrySnapshot,
    timeout: Duration,
) -> (Vec<Finding>, Vec<ClusterName>) {
    let tasks = snapshot
        .scope
        .clusters
        .iter()
        .filter_map(|name| Some(cluster_check(name, snapshot.connectable_cluster(name)?, snapshot)));
    let start = |check: ClusterCheck| {
        let admin = admin.clone();
        tokio::task::spawn_blocking(move || check.run(&admin, timeout))
    };
    let tasks: Vec<_> = tasks.map(start).collect();
    let mut checked = Vec::new();
    for task in tasks {
        checked.extend(task.await.ok());
    }
    let mut findings = same_cluster(&checked);
    let responding = checked.iter().filter_map(|checked| {
        let (id, expected) = (checked.id.as_ref()?, &snapshot.cluster(&checked.cluster)?.kafka_id);
        ClusterName::new(&checked.cluster)
            .ok()
            .filter(|_| expected.as_ref().is_none_or(|expected| expected == id))
    });
    let responding = responding.collect();
    findings.extend(checked.into_iter().flat_map(|checked| checked.findings));
    (findings, responding)
}

/// The check of one cluster.
struct ClusterCheck {
    name: String,
    meta: ClusterMeta,
    /// The topics on the cluster, with their producer settings.
    topics: Vec<(TopicName, BTreeMap<String, String>)>,
    /// The retry and dead-letter topics of groups, with the commands that create them.
    linked: BTreeMap<TopicName, String>,
}

fn cluster_check(name: &str, meta: &ClusterMeta, snapshot: &RegistrySnapshot) -> ClusterCheck {
    let is_hosted = |topic: &&String| snapshot.topic(topic).is_some_and(|meta| uses(meta, name));
    let topics = snapshot.scope.topics.iter().filter(is_hosted);
    let topics = topics
        .filter_map(|topic| Some((TopicName::new(topic).ok()?, snapshot.topic(topic)?.producer.clone())))
        .collect();
    ClusterCheck { name: name.to_owned(), meta: meta.clone(), topics, linked: snapshot.linked_topics() }
}

impl ClusterCheck {
    /// Runs the check. Blocks.
    fn run(self, admin: &Admin, timeout: Duration) -> ClusterResult {
        let subject = Subject::new("cluster", &self.name);
        let mut checked = ClusterResult { cluster: self.name.clone(), id: None, findings: Vec::new() };
        let Ok(name) = ClusterName::new(&self.name) else { return checked };
        // The registry check reports an unusable entry.
        let Ok(endpoint) = Endpoint::of(admin, &name, &self.meta) else { return checked };
        let client = match endpoint.open_admin() {
            Ok(client) => client,
            Err(failure) => {
                checked.findings.push(unopened(&subject, &failure));
                return checked;
            }
        };
        match client.cluster_id(timeout) {
            Ok(id) => {
                let other = id_mismatch(&subject, self.meta.kafka_id.as_deref(), &id);
                // The topics of the wrong cluster would only produce misleading findings.
                let topics = if other.is_none() { self.contents(&client, timeout) } else { Vec::new() };
                checked.findings.extend(other);
                let lacks_id = self.meta.kafka_id.is_none() && client.capabilities().stable_cluster_id;
                checked.findings.extend(lacks_id.then(|| missing_id(&subject, &id)));
                checked.findings.extend(topics);
                checked.id = Some(id);
            }
            Err(error) => checked.findings.push(unreachable(&subject, &self, &error)),
        }
        checked
    }

    fn contents(&self, client: &Arc<dyn ClusterAdmin>, timeout: Duration) -> Vec<Finding> {
        let none = BTreeMap::new();
        // The registry check reports invalid producer settings.
        let message = producer::limits(&none, &self.meta.properties).map(|limits| limits.message);
        match client.broker_settings(timeout) {
            Ok(brokers) => {
                let mut findings = message.map_or_default(|it| limits::cluster(&self.name, &brokers, it));
                findings.extend(self.unrecorded_expiration(&brokers));
                findings.extend(self.topics(client, &brokers, timeout));
                findings
            }
            Err(error) => {
                let mut findings = vec![unreadable_broker_configs(&self.name, &error)];
                findings.extend(self.topics(client, &[], timeout));
                findings
            }
        }
    }

    fn unrecorded_expiration(&self, brokers: &[BrokerSettings]) -> Option<Finding> {
        let Self { name, meta, .. } = self;
        let found = short_producer_expiration(brokers)?;
        meta.producer_expiration().is_none_or(|stated| stated > found).then(|| {
            Finding::error(
                Subject::new("cluster", &name),
                format!("forgets idle producers after {found:?}, which is sooner than its clients expect"),
            )
            .means("a send can succeed although its message was not stored")
            .action(format!(
                "`{}`, which records that time",
                zmsctl!("cluster set {} --bootstrap {}", name, meta.bootstrap)
            ))
        })
    }

    /// Stops at the first timeout, so that a cluster that has just failed does not cost one for each topic.
    fn topics(
        &self,
        client: &Arc<dyn ClusterAdmin>,
        brokers: &[BrokerSettings],
        timeout: Duration,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut led = Vec::new();
        let deadline = Instant::now() + TOPICS_TIMEOUT;
        for (done, (name, overrides)) in self.topics.iter().enumerate() {
            let unchecked = self.topics.len() - done;
            if Instant::now() > deadline {
                findings.push(unfinished(
                    &self.name,
                    unchecked,
                    &format!("timed out after {TOPICS_TIMEOUT:?}"),
                ));
                return findings;
            }
            let description = match describe_topic(client, name, timeout) {
                Ok(description) => description,
                Err(error) if error.kind == FailureKind::Unreachable => {
                    findings.push(unfinished(&self.name, unchecked, &error.to_string()));
                    return findings;
                }
                Err(error) => {
                    findings.push(undescribed(name, &self.name, &error));
                    continue;
                }
            };
            if description.as_ref().is_some_and(|it| it.info.leaderless.is_empty()) {
                led.push(name.clone());
            }
            let mut found = topic::check(name, &self.name, &self.meta, description.as_ref());
            let limits = producer::limits(overrides, &self.meta.properties);
            if let (Some(description), Ok(limits)) = (&description, limits) {
                found.extend(limits::topic(
                    &Subject::new("topic", &name),
                    &description.settings,
                    brokers,
                    &limits,
                ));
            }
            match (self.linked.get(name), description) {
                (Some(command), None) => {
                    found = found.into_iter().map(|it| it.action(format!("`{command}`"))).collect();
                }
                // Its size limit exceeds the others on purpose, to leave room for headers.
                (Some(_), Some(_)) => found.retain(|finding| !finding.is_about_large_limit),
                (None, _) => {}
            }
            findings.append(&mut found);
        }
        findings.extend(reads::check(&self.name, &**client, &led, timeout, Instant::now() + TOPICS_TIMEOUT));
        findings
    }
}

fn describe_topic(
    client: &Arc<dyn ClusterAdmin>,
    name: &TopicName,
    timeout: Duration,
) -> Result<Option<TopicDescription>, EngineError> {
    let Some(info) = client.topic(name, timeout)? else { return Ok(None) };
    let settings = match client.topic_settings(name, timeout) {
        // The leaders can still be checked, and the missing settings are a finding of their own.
        Err(error) if error.kind == FailureKind::Denied => BTreeMap::new(),
        settings => settings?,
    };
    Ok(Some(TopicDescription { info, settings }))
}

fn unopened(subject: &Subject, failure: &OpenError) -> Finding {
    let action = match failure {
        OpenError::MissingFeature { .. } => {
            "install zmsctl with that feature (`--features`); services that use this cluster need it too"
        }
        OpenError::NotAllowed { .. } => {
            "correct the property, or confirm that the entry is as intended, and only then extend that list"
        }
        _ => "provide the referenced variable or file in this shell, or correct the property",
    };
    Finding::warning(subject, failure.to_string())
        .naming_its_subject()
        .cause_for(&subject.name)
        .means("the cluster could not be checked from here; services elsewhere may be able to use it")
        .action(action)
}

fn unreachable(subject: &Subject, check: &ClusterCheck, error: &EngineError) -> Finding {
    let bootstrap = &check.meta.bootstrap;
    let topics = plural(check.topics.len() as u64, "topic");
    if error.kind == FailureKind::Denied {
        let uses_tokens = check.meta.properties.values().any(|it| it.eq_ignore_ascii_case("OAUTHBEARER"));
        let first = if uses_tokens {
            "check ZMS_TOKEN_FILE or ZMS_TOKEN_COMMAND on this host; otherwise "
        } else {
            ""
        };
        return Finding::error(subject, error.to_string())
            .cause_for(&check.name)
            .means(format!("clients with these settings cannot log in; it hosts {topics}"))
            .action(format!(
                "{first}correct the cluster's sasl.* and ssl.* properties, or the files and variables that \
                 they refer to"
            ));
    }
    Finding::error(subject, format!("cannot be reached at {bootstrap}: {error}"))
        .cause_for(&check.name)
        .means(format!("clients here cannot use it, and nothing on it was checked; it hosts {topics}"))
        .action("check that its brokers are up and reachable from here, and that security.protocol and the credentials are correct")
}

fn id_mismatch(subject: &Subject, expected: Option<&str>, found: &str) -> Option<Finding> {
    let expected = expected.filter(|expected| *expected != found)?;
    let name = &subject.name;
    Some(
        Finding::error(
            subject,
            format!("is Kafka cluster {found}, but the registry has clusterId {expected}"),
        )
        .means("the bootstrap servers belong to a different cluster; clients refuse it")
        .action(format!(
            "correct the bootstrap servers, or `{}` if this is the intended cluster",
            zmsctl!("cluster set {} --kafka-id {}", name, found)
        )),
    )
}

fn missing_id(subject: &Subject, found: &str) -> Finding {
    let name = &subject.name;
    Finding::note(subject, "has no Kafka cluster id in the registry")
        .means("clients cannot detect a different cluster at its address, for example after a host is reused")
        .action(format!(
            "`{}`, if this is the intended cluster",
            zmsctl!("cluster set {} --kafka-id {}", name, found)
        ))
}

fn unreadable_broker_configs(cluster: &str, error: &EngineError) -> Finding {
    Finding::note(Subject::new("cluster", &cluster), format!("cannot read its broker configs: {error}"))
        .means("the brokers' size limits and producer expiration were not checked")
        .action("grant this principal DescribeConfigs on the cluster, and run this again")
}

fn undescribed(topic: &TopicName, cluster: &str, error: &EngineError) -> Finding {
    Finding::warning(
        Subject::new("topic", &topic),
        format!("cannot be described on cluster {cluster}: {error}"),
    )
    .means("its existence, leaders and size limits were not checked")
    .action("grant this principal Describe on the topic, and run this again")
}

fn unfinished(cluster: &str, unchecked: usize, reason: &str) -> Finding {
    Finding::warning(
        Subject::new("cluster", &cluster),
        format!("{unchecked} of its topics could not be checked: {reason}"),
    )
    .means("they may have unreported problems")
    .action("check whether the cluster is overloaded or down, and run this again")
}

/// Reports entries that point to the same cluster.
fn same_cluster(checked: &[ClusterResult]) -> Vec<Finding> {
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for one in checked {
        if let Some(id) = &one.id {
            names.entry(id).or_default().insert(&one.cluster);
        }
    }
    let shared = names.into_iter().filter(|(_, names)| names.len() > 1);
    shared
        .map(|(id, names)| {
            let names = names.into_iter().collect::<Vec<_>>().join(" and ");
            Finding::warning(Subject::new("clusters", &names), format!("are the same cluster, {id}"))
                .means("a topic cannot be migrated between them, and clients open their connections twice")
                .action("keep one of the names, and point topics and groups to it")
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_entries_with_the_same_cluster_id() {
        let checked = |cluster: &str, id: Option<&str>| ClusterResult {
            cluster: cluster.to_owned(),
            id: id.map(str::to_owned),
            findings: Vec::new(),
        };
        let all = [("a", Some("X")), ("b", Some("Y")), ("c", Some("X")), ("d", None), ("e", None)];
        let found = same_cluster(&all.map(|(cluster, id)| checked(cluster, id)));
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].subject.to_string(), "clusters a and c");
    }
}
