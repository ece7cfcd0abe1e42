//! Reports the plain groups that have not followed their topics.

use futures_util::{StreamExt, stream};
use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::migration::{
    Migrator,
    hand_over::{HandOver, State},
};

use super::{Request, finding::Finding, subject::Subject};
use crate::ops::CONCURRENCY;

/// Also returns the states that the findings are based on.
pub(super) async fn check(migrator: &Migrator, args: &Request) -> (Vec<Finding>, Vec<HandOver>) {
    let unknown = |subject: Subject, error| {
        Finding::warning(subject, format!("its plain groups cannot be read: {error}"))
            .means("a group that a migration has left behind may go unreported")
            .action(
                "fix the cause and run this again; `zmsctl migrate dismiss` replaces a group's damaged node",
            )
    };
    let topics = match &args.topic {
        Some(topic) => vec![topic.clone()],
        None => match migrator.topics_with_plain_groups().await {
            Ok(topics) => topics,
            Err(error) => return (vec![unknown(Subject::registry(), error)], Vec::new()),
        },
    };
    let results: Vec<_> =
        stream::iter(&topics).map(|it| migrator.hand_overs(it)).buffered(CONCURRENCY).collect().await;
    let mut findings = Vec::new();
    let mut states = Vec::new();
    for (topic, result) in topics.iter().zip(results) {
        match result {
            Ok(found) => states.extend(found),
            Err(error) => findings.push(unknown(Subject::new("topic", &topic), error)),
        }
    }
    let owed: Vec<_> = stream::iter(&topics)
        .map(|it| migrator.groups_owed_offsets(it))
        .buffered(CONCURRENCY)
        .collect()
        .await;
    for (topic, result) in topics.iter().zip(owed) {
        match result {
            Ok(groups) => findings.extend(groups.iter().map(|group| without_new_offsets(topic, group))),
            Err(error) => findings.push(unknown(Subject::new("topic", &topic), error)),
        }
    }
    let is_in_scope = |status: &&HandOver| {
        let names = |cluster: &ClusterName| {
            status.cluster == *cluster || status.restart.as_ref().is_some_and(|it| it.cluster == *cluster)
        };
        args.cluster.as_ref().is_none_or(names) || status.state == State::Unknown
    };
    findings.extend(states.iter().filter(is_in_scope).filter_map(finding));
    (findings, states)
}

fn without_new_offsets(topic: &TopicName, group: &str) -> Finding {
    Finding::error(
        Subject::new("group", &group),
        format!("may lack offsets on the new partitions of topic {topic}"),
    )
    .means("a growth was interrupted, and the group may skip the first records of those partitions")
    .action(format!("before the group starts: {}", zmsctl!("migrate resume {}", topic)))
}

fn finding(status: &HandOver) -> Option<Finding> {
    let HandOver { topic, group, state, detail, .. } = status;
    let subject = Subject::new("group", &group);
    let found = format!("{state} for topic {topic}: {detail}");
    let finding = match state {
        State::Moved => return None,
        State::Missed => {
            Finding::error(subject, found).means("its consumers report no error about those records")
        }
        State::Unknown => {
            Finding::warning(subject, found).means("it does not use the SDK, and may miss records")
        }
        State::ReadingSource | State::Ready => Finding::warning(subject, found).means(format!(
            "it does not use the SDK, so it gets no new records until its restart; `{}` gives it up",
            status.dismissal()
        )),
    };
    Some(finding.action(status.remedy.clone().unwrap_or_default()))
}
