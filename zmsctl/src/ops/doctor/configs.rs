//! Compares a topic's configs with those of its other copies.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use zms_core::{
    migration::{ConfigFence, failover::standby_of, is_fence_config},
    zmsctl,
};
use zms_sdk_client::{ClusterName, TopicName, engine::migration::TopicConfig};
use zms_sdk_operator::migration::CLUSTER_BOUND;

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::{
    context::Context,
    ops::{
        CONCURRENCY,
        edits::alteration::{Settings, changes, is_same_config, read_config},
        inventory::{Inventory, Topic},
        problem::Problem,
    },
};

/// Another check reports a standby that lacks the topic.
pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let inventory = &match Inventory::new(context).await {
        Ok(inventory) => inventory,
        Err(failure) => return vec![unread(Subject::registry(), &failure.into())],
    };
    let may_have_copies = |name: &&String| {
        let has_second_cluster =
            snapshot.topic(name).is_some_and(|it| it.standby.is_some() || it.gate.is_some());
        !snapshot.is_migrating(*name) && (has_second_cluster || snapshot.record(name).is_some())
    };
    let topics =
        snapshot.scope.topics.iter().filter(may_have_copies).filter_map(|name| TopicName::new(name).ok());
    let checks = stream::iter(topics.collect::<Vec<_>>()).map(|name| async move {
        let topic = match inventory.topic(&name).await {
            Ok(topic) => topic,
            Err(problem) => return vec![unread(Subject::new("topic", &name), &problem)],
        };
        let Some(entry) = &topic.entry else { return Vec::new() };
        let gate = entry.gate.as_ref().map(|gate| &gate.cluster);
        let used =
            gate.into_iter().chain(standby_of(entry, Some(&topic.record))).map(|it| (it.clone(), false));
        let copies: Vec<_> = used.chain(topic.idle_copies().into_iter().map(|it| (it, true))).collect();
        let mut findings = Vec::new();
        for (cluster, is_idle) in copies.into_iter().filter(|(cluster, _)| *cluster != entry.cluster) {
            findings.extend(
                match differences(inventory, &topic, (&entry.cluster, &cluster), is_idle).await {
                    Ok(settings) => finding(&name, &cluster, &settings, is_idle),
                    Err((cause, problem)) => {
                        Some(unknown(&name, &cluster, &problem, is_idle).without_reading(cause.as_str()))
                    }
                },
            );
        }
        findings
    });
    checks.buffered(CONCURRENCY).concat().await
}

/// Returns the values that the copy on `other` lacks. A failure names the cluster that has caused it.
async fn differences<'a>(
    inventory: &Inventory<'_>,
    topic: &Arc<Topic>,
    (home, other): (&'a ClusterName, &'a ClusterName),
    is_idle: bool,
) -> Result<Settings, (&'a ClusterName, Problem)> {
    let on = |cluster| move |problem| (cluster, problem);
    if is_idle && inventory.idle_copy(topic, other).await.map_err(on(other))?.is_none() {
        return Ok(Settings::new());
    }
    let home_brokers = Arc::clone(&inventory.cluster(home).await.map_err(on(home))?.brokers);
    let brokers = Arc::clone(&inventory.cluster(other).await.map_err(on(other))?.brokers);
    if !home_brokers.capabilities().topic_settings || !brokers.capabilities().topic_settings {
        return Ok(Settings::new());
    }
    let copy = read_config(&brokers, &topic.name).await.map_err(on(other))?;
    let wanted = wanted(&read_config(&home_brokers, &topic.name).await.map_err(on(home))?, &copy);
    let changes = changes(other, &copy, &wanted, &topic.record).map_err(on(other))?;
    Ok(changes.into_iter().map(|it| (it.name, it.to)).collect())
}

/// Returns the topic's own configs, and its inherited values for those that only the copy sets.
fn wanted(home: &TopicConfig, copy: &TopicConfig) -> Settings {
    let is_fenced = is_fence_config(&copy.settings);
    let is_wanted = |(name, value): &(&String, &String)| {
        let Some(of_copy) = copy.settings.get(*name) else { return false };
        let is_of_fence =
            is_fenced && [ConfigFence::LIMIT, ConfigFence::COMPRESSION].contains(&name.as_str());
        let differs = !is_same_config(value, of_copy);
        // A copy with fewer replicas needs a minimum of its own.
        let is_own = copy.overrides.contains(*name) && !is_of_fence && *name != "min.insync.replicas";
        !CLUSTER_BOUND.contains(&name.as_str())
            && if home.overrides.contains(*name) { differs || is_of_fence } else { differs && is_own }
    };
    home.settings.iter().filter(is_wanted).map(|(name, value)| (name.clone(), Some(value.clone()))).collect()
}

fn finding(topic: &TopicName, cluster: &ClusterName, settings: &Settings, is_idle: bool) -> Option<Finding> {
    let pairs = settings.iter().filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)));
    let pairs = Some(pairs.collect::<Vec<_>>()).filter(|pairs| !pairs.is_empty())?;
    let subject = Subject::new("topic", &topic);
    let found = format!("its copy on {cluster} does not have {}", pairs.join(", "));
    let finding = if is_idle {
        Finding::note(subject, found).means("a migration to that cluster would change the topic's configs")
    } else {
        Finding::warning(subject, found).means("records that go to that cluster are kept by other rules")
    };
    let alter = zmsctl!("topic alter {}", topic).each("--config {}", &pairs);
    Some(finding.action(format!("give every copy these values: {alter}")))
}

fn unknown(topic: &TopicName, cluster: &ClusterName, problem: &Problem, is_idle: bool) -> Finding {
    let subject = Subject::new("topic", &topic);
    let found = format!("the configs of its copy on {cluster} were not compared: {problem}");
    let finding = if is_idle { Finding::note(subject, found) } else { Finding::warning(subject, found) };
    finding.means("that copy may have other configs").action("fix the cause, and run the command again")
}

fn unread(subject: Subject, problem: &Problem) -> Finding {
    Finding::warning(subject, format!("the configs of copies were not compared: {problem}"))
        .means("a copy may have other configs")
        .action("fix the cause, and run the command again")
}
