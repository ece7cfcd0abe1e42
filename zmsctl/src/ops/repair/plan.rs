//! Decides the repair of each topic, writes it, and waits until the clients follow.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Serialize;
use zms_core::{
    metadata::path,
    migration::{
        GroupRecord,
        restore::{CopyState, Doubt, locate, rebuild},
    },
    zmsctl,
};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, StrayClient, TopicRepair};

use super::{Survey, Surveyor};
use crate::{
    ops::{CONCURRENCY, problem::Problem},
    text::first_few,
    time::now_ms,
};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A connected client publishes its route a few round trips after the registry has changed.
const PUBLISHING_TIME: Duration = Duration::from_secs(1);

/// Waits up to `timeout` until no more clients arrive, because a repair often follows `apply` or `cluster add`
/// at once.
pub(crate) async fn await_clients(admin: &Admin, timeout: Duration) -> Result<(), Problem> {
    let deadline = tokio::time::Instant::now() + timeout;
    let mut before = admin.registry().children(path::UNLISTED).await?;
    loop {
        tokio::time::sleep(PUBLISHING_TIME).await;
        let now = admin.registry().children(path::UNLISTED).await?;
        if std::mem::replace(&mut before, now) == before || tokio::time::Instant::now() >= deadline {
            return Ok(());
        }
    }
}

/// The plan for one topic, and later its result.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Step {
    pub(crate) topic: String,
    /// The topic's cluster, if the evidence shows it.
    pub(crate) cluster: Option<String>,
    pub(crate) changes: Vec<String>,
    /// The operator's next steps after the repair.
    pub(crate) next: Vec<String>,
    /// Why the topic is left alone, or its repair is not verified.
    pub(crate) problem: Option<String>,
    #[serde(skip)]
    repair: Option<TopicRepair>,
    #[serde(skip)]
    groups: Vec<GroupName>,
}

impl Surveyor<'_> {
    /// Plans the repair of `topics`. `to` is the operator's choice of their cluster.
    pub(crate) async fn plan(&self, topics: Vec<TopicName>, to: Option<&ClusterName>) -> Vec<Step> {
        let steps = stream::iter(topics).map(async |topic| {
            let planned = async {
                let survey = self.survey(&topic).await.map_err(|problem| problem.message)?;
                let home = match to {
                    Some(to) => check_choice(&survey, to)?,
                    None => verified_home(&survey)?,
                };
                Ok(self.step(&survey, &home))
            };
            Box::pin(planned).await.unwrap_or_else(|problem| Step::left_alone(&topic, problem))
        });
        steps.buffered(CONCURRENCY).collect().await
    }

    fn step(&self, survey: &Survey, home: &ClusterName) -> Step {
        let Survey { topic, evidence, .. } = survey;
        let repair = TopicRepair {
            topic: topic.clone(),
            record_version: survey.record_version,
            nodes: rebuild(evidence, home, &format!("r{:016x}", fastrand::u64(..)), now_ms()),
            kept_topic: survey.kept_topic(),
            kept_groups: survey.kept_groups(),
            found_groups: evidence
                .groups
                .iter()
                .filter(|(_, it)| it.is_unregistered)
                .map(|(name, _)| name.clone())
                .collect(),
        };
        let mut changes = self.entry_changes(survey, &repair);
        changes.extend(record_changes(survey, &repair));
        let mut next = Vec::new();
        if repair.nodes.record.is_running() {
            next.push(zmsctl!("migrate resume {}", topic).to_string());
        }
        match evidence.state(home) {
            CopyState::Fenced if !repair.nodes.record.is_running() => {
                next.push(zmsctl!("topic reopen {} --cluster {}", topic, home).to_string());
            }
            CopyState::Missing => {
                next.push(zmsctl!("topic create {} --cluster {} --partitions <N>", topic, home).to_string());
            }
            _ => {}
        }
        Step {
            topic: topic.to_string(),
            cluster: Some(home.to_string()),
            changes,
            next,
            problem: None,
            repair: Some(repair),
            groups: evidence.groups.keys().cloned().collect(),
        }
    }

    fn entry_changes(&self, survey: &Survey, repair: &TopicRepair) -> Vec<String> {
        let mut changes = Vec::new();
        let after = repair.topic_entry(survey.entry.as_ref());
        match &survey.entry {
            None => changes.push(format!("add the topic on {}", after.cluster)),
            Some(before) if before.cluster != after.cluster => {
                changes.push(format!("point the topic from {} to {}", before.cluster, after.cluster));
            }
            Some(before) if before.encode() != after.encode() => {
                changes.push("restore its standby or gray release".to_owned());
            }
            Some(_) => {}
        }
        for name in repair.nodes.groups.keys() {
            let before = self.snapshot.groups.usable(name);
            let Some(after) = repair.group_entry(name, before) else { continue };
            match before.and_then(|entry| entry.for_topic(&survey.topic)) {
                None if repair.found_groups.contains(name) => changes.push(format!(
                    "add group {name} with default settings, because it has unread records on {}",
                    after.cluster
                )),
                None => changes.push(format!("add group {name} on {}", after.cluster)),
                Some(before) if before.cluster != after.cluster => {
                    changes.push(format!("point group {name} from {} to {}", before.cluster, after.cluster));
                }
                Some(before) if before.encode() != after.encode() => {
                    changes.push(format!("restore the topics of group {name}"));
                }
                Some(_) => {}
            }
        }
        changes
    }
}

/// Returns the topic's cluster, or why it is left alone and what to do about that.
fn verified_home(survey: &Survey) -> Result<ClusterName, String> {
    let Survey { topic, evidence, unread, .. } = survey;
    let choose =
        format!("name its cluster with `{}`", zmsctl!("doctor --repair --topic {} --to CLUSTER", topic));
    let doubt = match (locate(evidence), unread.keys().next()) {
        // A copy without a fence can have a successor on any cluster, so only its clients can vouch for it.
        (Ok(_), Some(cluster)) if evidence.claims.is_empty() && !evidence.record.is_running() => {
            Doubt::Unread(cluster.clone())
        }
        (Ok(home), _) => return Ok(home),
        (Err(doubt), _) => doubt,
    };
    Err(match &doubt {
        Doubt::UnknownCluster(cluster) => {
            format!("{doubt}; add it with `{}`, and run this again", zmsctl!("cluster add {}", cluster))
        }
        Doubt::Unread(cluster) => {
            let cause = unread.get(cluster).map_or_else(|| doubt.to_string(), ToString::to_string);
            format!(
                "{cause}; fix that, with `{}` if the entry is out of date, or {choose}",
                zmsctl!("cluster set {}", cluster)
            )
        }
        Doubt::AllFenced => format!("{doubt}; add the cluster that the registry lacks, or {choose}"),
        Doubt::Nowhere => format!(
            "{doubt}; add the cluster that the registry lacks, or run `{}` if the topic was deleted",
            zmsctl!("topic remove {}", topic)
        ),
        Doubt::Several(_) | Doubt::Unproven(_) => format!("{doubt}; {choose}"),
    })
}

/// The operator's choice must not leave clients on a copy that the repair cannot drain.
fn check_choice(survey: &Survey, to: &ClusterName) -> Result<ClusterName, String> {
    let evidence = &survey.evidence;
    if let Some(problem) = survey.unread.get(to) {
        return Err(problem.to_string());
    }
    match (evidence.state(to), locate(evidence)) {
        (CopyState::Open, _) => Ok(to.clone()),
        (_, Ok(home)) if !evidence.claims.is_empty() && home != *to => Err(format!(
            "its clients use {home}, and it accepts no writes on {to}; repair it without --to, and then migrate it"
        )),
        (_, Err(doubt @ Doubt::UnknownCluster(_))) => Err(doubt.to_string()),
        _ if evidence.listed().is_none_or(|listed| listed == to) => Ok(to.clone()),
        _ => Err(format!("it accepts no writes on {to}")),
    }
}

fn record_changes(survey: &Survey, repair: &TopicRepair) -> Vec<String> {
    let (before, after) = (&survey.evidence.record, &repair.nodes.record);
    let mut changes = Vec::new();
    let is_same = before.id == after.id && before.phase == after.phase;
    match (&after.from, &after.to) {
        (Some(from), Some(to)) if after.is_running() && !is_same => {
            changes.push(format!("record an unfinished migration from {from} to {to}"));
        }
        (Some(from), Some(to)) if !is_same => {
            let outcome = if after.was_aborted(&after.id) { "an aborted" } else { "a finished" };
            changes.push(format!("record {outcome} migration from {from} to {to}"));
        }
        _ => {}
    }
    let starts_at_history = |part: &GroupRecord| part.start_at.iter().all(|offset| *offset == 0);
    if after.history_copy.is_some() && repair.nodes.parts.values().any(starts_at_history) {
        changes.push("let groups without offsets on the target handle the copied history again".to_owned());
    }
    for cluster in survey.evidence.copies.keys() {
        if after.has_fenced(cluster) && !before.has_fenced(cluster) {
            changes.push(format!("record the write fence on {cluster}"));
        } else if after.has_retired(cluster) && !before.has_retired(cluster) {
            changes.push(format!("record that the copy on {cluster} is deleted"));
        }
    }
    let keeping: Vec<_> = survey.strays.iter().map(StrayClient::name).collect();
    if !keeping.is_empty() {
        let keeping: Vec<_> = keeping.iter().map(String::as_str).collect();
        changes.push(format!("let these follow the registry again: {}", first_few(&keeping)));
    }
    changes
}

impl Step {
    fn left_alone(topic: &TopicName, problem: String) -> Self {
        Self {
            topic: topic.to_string(),
            cluster: None,
            changes: Vec::new(),
            next: Vec::new(),
            problem: Some(problem),
            repair: None,
            groups: Vec::new(),
        }
    }
}

/// Writes the repairs, and waits up to `timeout` for the clients. Topics share groups, so they take turns.
pub(crate) async fn carry_out(admin: &Admin, steps: &mut [Step], timeout: Duration) {
    for step in steps.iter_mut() {
        let Some(repair) = &step.repair else { continue };
        if let Err(error) = admin.repair(repair).await {
            step.problem = Some(error.to_string());
        }
    }
    let deadline = tokio::time::Instant::now() + timeout;
    let verify = async |step: &mut Step| {
        let Some(repair) = step.repair.as_ref().filter(|_| step.problem.is_none()) else { return };
        loop {
            match strays_of(admin, &repair.topic, &step.groups).await {
                Ok(strays) if strays.is_empty() => return,
                result if tokio::time::Instant::now() >= deadline => {
                    let cause = result.map_or_else(
                        |problem| problem.message,
                        |strays| strays.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
                    );
                    return step.problem =
                        Some(format!("it is repaired, but its clients are not known to follow: {cause}"));
                }
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    };
    stream::iter(steps).for_each_concurrent(CONCURRENCY, verify).await;
}

async fn strays_of(
    admin: &Admin,
    topic: &TopicName,
    groups: &[GroupName],
) -> Result<Vec<StrayClient>, Problem> {
    // A client registers under its entry before it leaves this list.
    let unlisted = admin.unlisted_clients().await?;
    let mut strays: Vec<_> = unlisted.iter().filter_map(|it| StrayClient::unlisted(it, topic)).collect();
    for group in [None].into_iter().chain(groups.iter().map(Some)) {
        strays.extend(admin.stray_clients(topic, group).await?.0);
    }
    Ok(strays)
}
