//! Reports an ACL fence or a seal on a topic's own cluster. On a cluster that a topic has left, it reports
//! writes and a missing fence.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use zms_core::{
    consumer::start_offset::unread_offsets,
    migration::{ConfigFence, History, Record},
    zmsctl,
};
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{ClusterAdmin, EngineError},
    producer::FailureKind,
};
use zms_sdk_operator::migration::Migrator;

use super::{
    Request, UNLESS_RESTORED,
    finding::Finding,
    snapshot::{RegistrySnapshot, uses},
    subject::Subject,
};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::brokers::endpoint::Endpoint,
    text::plural,
};

/// A topic on a cluster that it has left.
struct FormerTopic {
    name: TopicName,
    /// The offsets up to which the migration had it consumed.
    ends: Vec<i64>,
    /// It was closed without a recorded fence, as version 0.1.0 does.
    may_have_zero_limit: bool,
    /// The record says that it has a fence there.
    was_fenced: bool,
}

/// Filters by `args` because the snapshot's scope holds only the clusters that routes name.
pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot, args: &Request) -> Vec<Finding> {
    let clusters = snapshot.clusters.names().filter_map(|name| ClusterName::new(name).ok());
    let clusters: Vec<_> =
        clusters.filter(|name| args.cluster.as_ref().is_none_or(|only| only == name)).collect();
    let topics = snapshot.topics.names().filter_map(|name| TopicName::new(name).ok());
    let (mut findings, mut former) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for topic in topics.filter(|name| args.topic.as_ref().is_none_or(|only| only == name)) {
        // Other checks report unreadable nodes.
        let (Some(entry), Ok(Some((record, history)))) =
            (snapshot.topic(topic.as_str()), past_migrations(context, &topic).await)
        else {
            continue;
        };
        for cluster in &clusters {
            let fence = record.write_fence(cluster);
            if uses(entry, cluster.as_str()) {
                let kind = fence.and_then(|it| it.acl.map(|_| "acl").or(it.seal.map(|_| "seal")));
                if let Some(kind) = kind {
                    findings.extend(recorded_fence(context, &topic, cluster, kind).await);
                }
            } else if let Some(past) = history.left(cluster).filter(|_| !record.has_retired(cluster))
                && let Some(ends) = [&past.final_to, &past.drain_to].into_iter().find(|ends| !ends.is_empty())
            {
                let may_have_zero_limit =
                    fence.is_none() && record.topic.previous_limits.contains_key(cluster);
                former.entry(cluster).or_default().push(FormerTopic {
                    name: topic.clone(),
                    ends: ends.clone(),
                    may_have_zero_limit,
                    was_fenced: record.has_fenced(cluster),
                });
            }
        }
    }
    let checks = former.into_iter().map(|(cluster, topics)| async move {
        let found = former_cluster(context, cluster.clone(), topics).await;
        found.unwrap_or_else(|error| vec![unchecked(Subject::new("cluster", &cluster), cluster, &error)])
    });
    findings.extend(join_all(checks).await.into_iter().flatten());
    findings
}

/// The finding for a write fence on a cluster that the topic's producers use.
pub(super) fn fenced(topic: &str, cluster: &str, cause: &str) -> Finding {
    Finding::error(Subject::new("topic", &topic), format!("is closed on cluster {cluster}: {cause}"))
        .means("every send is refused; a migration fences a topic on the cluster that it leaves")
        .action(format!(
            "{UNLESS_RESTORED}; if the topic belongs there, run `{}`",
            zmsctl!("topic reopen {} --cluster {}", topic, cluster)
        ))
}

/// Returns `None` if the topic was never migrated, or is being migrated.
async fn past_migrations(
    context: &Context,
    topic: &TopicName,
) -> Result<Option<(Record, History)>, CommandError> {
    let record = context.admin().await?.migration(topic).await?;
    let Some(record) = record.filter(|record| !record.is_running() && !record.id.is_empty()) else {
        return Ok(None);
    };
    Ok(Some((record, context.migration_history(topic).await?)))
}

async fn recorded_fence(
    context: &Context,
    topic: &TopicName,
    cluster: &ClusterName,
    kind: &str,
) -> Option<Finding> {
    let is_fenced =
        async { Ok::<_, CommandError>(context.migrator().await?.is_fenced(topic, cluster).await?) };
    match is_fenced.await {
        Ok(is_fenced) => is_fenced
            .then(|| fenced(topic.as_str(), cluster.as_str(), &format!("the {kind} fence is in place"))),
        Err(error) => Some(
            Finding::warning(
                Subject::new("topic", &topic),
                format!("may have the {kind} fence on cluster {cluster}: {error}"),
            )
            .means("a migration has set one there, under which every send is refused")
            .action("fix the cause and run this again"),
        ),
    }
}

async fn former_cluster(
    context: &Context,
    cluster: ClusterName,
    topics: Vec<FormerTopic>,
) -> Result<Vec<Finding>, CommandError> {
    let admin = context.admin().await?;
    let client = Endpoint::read(&admin, &cluster).await?.admin()?;
    let timeout = context.timeout();
    let name = cluster.clone();
    let (mut findings, fenced) = run_blocking(move || {
        let mut findings = Vec::new();
        let mut fenced = Vec::new();
        for topic in topics {
            match topic.check(&*client, &cluster, timeout) {
                Ok(finding) => {
                    findings.extend(finding);
                    fenced.extend(topic.was_fenced.then_some(topic.name));
                }
                Err(error) if error.kind == FailureKind::UnknownTopic => {}
                // A dead cluster costs one timeout.
                Err(error) if error.kind == FailureKind::Unreachable => {
                    findings.push(unchecked(Subject::new("cluster", &cluster), &cluster, &error));
                    break;
                }
                Err(error) => findings.push(unchecked(Subject::new("topic", &topic.name), &cluster, &error)),
            }
        }
        Ok((findings, fenced))
    })
    .await?;
    let migrator = context.migrator().await?;
    let missing = join_all(fenced.iter().map(|topic| missing_fence(&migrator, topic, &name))).await;
    findings.extend(missing.into_iter().flatten());
    Ok(findings)
}

async fn missing_fence(migrator: &Migrator, topic: &TopicName, cluster: &ClusterName) -> Option<Finding> {
    let found = match migrator.is_fully_fenced(topic, cluster).await {
        Ok(true) => return None,
        Ok(false) => format!("has lost its write fence on its former cluster {cluster}"),
        Err(error) => return Some(unchecked(Subject::new("topic", &topic), cluster, &error)),
    };
    Some(
        Finding::warning(Subject::new("topic", &topic), found)
            .means("a producer that did not follow can write records there that no group reads")
            .action(format!(
                "pause the tool that manages the topic and restore the fence, or give it up once no producer \
             uses {cluster}: `{}`",
                zmsctl!("topic reopen {} --cluster {}", topic, cluster)
            )),
    )
}

impl FormerTopic {
    fn check(
        &self,
        client: &dyn ClusterAdmin,
        cluster: &ClusterName,
        timeout: Duration,
    ) -> Result<Option<Finding>, EngineError> {
        let (topic, subject) = (&self.name, Subject::new("topic", &self.name));
        let mut records = 0;
        for (index, (partition, log)) in (0..).zip(client.log_ranges(topic, timeout)?).enumerate() {
            // A shorter log belongs to a topic that was created again.
            let start = unread_offsets(self.ends.get(index).copied(), log.low..log.high).start;
            // Transaction markers pass a fence. If the range cannot be fetched, its offsets count.
            if start < log.high
                && client.has_messages(topic, (partition, start..log.high), timeout).unwrap_or(true)
            {
                records += log.high.abs_diff(start);
            }
        }
        if records > 0 {
            let what = format!(
                "received {} on cluster {cluster} after it was migrated away",
                plural(records, "record")
            );
            return Ok(Some(
                Finding::warning(subject, what)
                    .means("a producer did not follow the migration, or a removed broker has returned; groups do not consume that cluster")
                    .action("restart or reconfigure such a producer; each group with unread records has a finding of its own"),
            ));
        }
        let has_zero_limit = self.may_have_zero_limit
            && client
                .topic_settings(topic, timeout)?
                .get(ConfigFence::LIMIT)
                .is_some_and(|limit| limit == "0");
        Ok(has_zero_limit.then(|| {
            Finding::note(
                subject,
                format!("is fenced with max.message.bytes=0 on its former cluster {cluster}"),
            )
            .means("a transaction that touches it there cannot end, and can block other transactional ids")
            .action(format!(
                "once no producer uses it there, run `{}`",
                zmsctl!("topic reopen {} --cluster {}", topic, cluster)
            ))
        }))
    }
}

fn unchecked(subject: Subject, cluster: &ClusterName, error: &dyn std::fmt::Display) -> Finding {
    Finding::warning(subject, format!("writes to {cluster} after a migration are unknown: {error}"))
        .without_reading(cluster.as_str())
        .means("a producer that did not follow may have left records there")
        .action("fix the cause and run this again, or remove a cluster that is no longer used")
}
