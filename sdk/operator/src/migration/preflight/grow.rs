//! The checks that precede a partition increase. They find the clients and settings with which it cannot keep order.

use std::sync::Arc;

use futures_util::future::{join_all, join3};
use zms_core::{
    metadata::{
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{Blocker, Check, Coordinator, MigrationPlan, Mode, ObservedState, PartitionResponse, Risk},
    text::plural,
};
use zms_sdk_client::engine::inspect::BrokerGroup;

use super::{
    DrainCache, Preflight,
    activity::runs_without_members,
    consumers::{LIMIT, NAME as CONSUMERS},
    context::Context,
    members, plan,
    producers::{self, Activity, NAME as PRODUCERS},
};
use crate::migration::{
    grow::{GrowOptions, request_partitions},
    hand_over::Inquiry,
    inventory::GroupScan,
    options::MigrationOptions,
    shared::Shared,
    text::{doctor, first_few, unreadable},
};

const PARTITIONS: &str = "partitions";
const CLIENTS: &str = "registered-clients";
const UNORDERED: &str = "may handle the records of a key out of order";

/// The topic as the checks have found it, if it has yet to grow.
pub(in crate::migration) struct Checked {
    pub(in crate::migration) cluster: ClusterName,
    pub(in crate::migration) partitions: usize,
    pub(in crate::migration) groups: Arc<GroupScan>,
}

/// Checks the increase that `coordinator` would start. Writes nothing.
pub(in crate::migration) async fn run(
    shared: &Shared,
    topic: &TopicName,
    grow: &GrowOptions,
    coordinator: &Coordinator,
    mut state: ObservedState,
) -> (Preflight, Option<Checked>) {
    let shared = &shared.patient();
    let mut refusals = super::survey(shared, topic, coordinator, &mut state).await.refusals;
    // These are listed below, whether or not the operator accepts them.
    refusals.retain(|refusal| !matches!(refusal, Blocker::UnorderedClient { .. }));
    let checks = refusals.iter().map(|refusal| from_refusal(topic, refusal)).collect::<Vec<_>>();
    let cluster = state.topic.as_ref().map(|entry| &entry.value.cluster);
    let found = cluster.and_then(|cluster| Some((cluster, state.known_topic(cluster)?.partitions)));
    let refusals = checks.iter().map(|check| Blocker::Check(Box::new(check.clone()))).collect();
    let mut preflight = Preflight {
        checks,
        survey: MigrationPlan { refusals, ..Default::default() },
        ..Preflight::default()
    };
    let Some((cluster, current)) = found else { return (preflight.with_outages(shared), None) };
    if current >= grow.partitions {
        if preflight.can_begin() {
            preflight.checks.push(Check::pass(
                PARTITIONS,
                format!("the topic has grown to {} already", plural(current, "partition")),
            ));
        }
        return (preflight, None);
    }

    let options = MigrationOptions::to(cluster.clone()).mode(Mode::Grow);
    let options = &grow.accepted_risks.iter().copied().fold(options, MigrationOptions::accept);
    let batch = DrainCache::default();
    let context = &Context::new(shared, topic, cluster, options, &state, &batch);
    let (request, consumers, producers) = join3(
        validate(context, current, grow.partitions),
        Box::pin(context.if_inspectable(consumers(context))),
        context.if_inspectable(async { vec![producers(context).await] }),
    )
    .await;
    let internal = context.if_inspectable(super::internal_topic::checks(context)).await;
    let checks = [
        Box::pin(super::stray_clients::checks(shared, topic, &state, false)).await,
        internal,
        vec![request, compaction(context)],
        registered_clients(context),
        producers,
        consumers,
        Box::pin(context.if_inspectable(super::new_partitions::checks(context))).await,
        Box::pin(super::reads::checks(context)).await,
    ];
    for check in checks.concat() {
        preflight.push(check, options);
    }
    super::reads::add_timeouts(&mut preflight, context);
    let groups = context.source_groups().await;
    (preflight.with_outages(shared), Some(Checked { cluster: cluster.clone(), partitions: current, groups }))
}

fn from_refusal(topic: &TopicName, refusal: &Blocker) -> Check {
    let detail = refusal.to_string();
    match refusal {
        Blocker::NotMorePartitions { current, .. } => Check::block(
            PARTITIONS,
            detail,
            format!("choose more than {current}; partitions cannot be removed"),
        ),
        Blocker::BarrierTooLarge { .. } | Blocker::NotRegistered => {
            let detail = if let Blocker::NotRegistered = refusal {
                "producers of this topic do not register, so they cannot be paused".to_owned()
            } else {
                detail
            };
            Check::block(
                PARTITIONS,
                detail,
                "add the partitions with Kafka's own tools, which do not keep order",
            )
        }
        _ => plan::from_refusal(topic, refusal),
    }
}

async fn validate(context: &Context<'_>, current: usize, partitions: usize) -> Check {
    let cluster = context.source;
    match request_partitions(context.clusters, context.topic, (cluster, partitions), true).await {
        PartitionResponse::Accepted => Check::pass(
            PARTITIONS,
            format!("{cluster} permits the increase from {current} to {partitions} partitions"),
        ),
        PartitionResponse::Refused(reason) => Check::block(
            PARTITIONS,
            format!("{cluster} refuses to add partitions: {reason}"),
            "fix the cause, then run the command again",
        ),
        PartitionResponse::Failed(reason) => Check::unread(
            PARTITIONS,
            format!("{cluster} did not validate the request: {reason}"),
            doctor(cluster),
        ),
        _ => Check::unknown(PARTITIONS, format!("{cluster} did not validate the request"), doctor(cluster)),
    }
}

fn compaction(context: &Context<'_>) -> Check {
    const NAME: &str = "compaction";
    let policy = context.topic_on(context.source).and_then(|topic| topic.settings.get("cleanup.policy"));
    if !policy.is_some_and(|policy| policy.contains("compact")) {
        return Check::pass(NAME, "the topic is not compacted");
    }
    let detail = "the topic is compacted: a key that changes its partition keeps its last record in the old one, and no \
                  later record or tombstone removes it";
    Check::block(NAME, detail, "copy the records to a new topic with more partitions")
        .unless_accepted(Risk::UncompactedKeys)
}

fn registered_clients(context: &Context<'_>) -> Vec<Check> {
    let clients = context.state.unordered_clients(context.topic).into_iter();
    let mut checks: Vec<_> =
        clients.map(|client| unordered(CLIENTS, client.to_string(), "update or stop that client")).collect();
    if checks.is_empty() && context.state.outdated_clients().is_empty() {
        checks.push(Check::pass(CLIENTS, "every registered client keeps order when partitions are added"));
    }
    let with_java = context.state.members.iter().filter(|(_, members)| members.values().any(Option::is_none));
    checks.extend(with_java.map(|(group, _)| {
        let detail = format!(
            "group {group} has Java consumers, so its new partitions stay unread until their \
             metadata.max.age.ms has passed, 5 minutes by default"
        );
        Check::warn(CLIENTS, detail, "to end that wait, restart its Java consumers after the increase")
    }));
    checks.extend(context.state.groups.keys().filter(|group| !context.is_running(group)).map(|group| {
        let detail =
            format!("group {group} has no running consumer; it keeps order if it starts with this SDK");
        Check::warn(CLIENTS, detail, "do not start it with a Java client while it has a backlog")
    }));
    checks
}

async fn producers(context: &Context<'_>) -> Check {
    let consequence = "an unregistered producer does not pause, and uses the old partition count for minutes";
    let remedy = "stop any such producer until the partitions are added";
    match producers::observe(context).await {
        Err(error) => unreadable(PRODUCERS, "the recent writes", context.source, &error),
        Ok(Activity::None) => Check::pass(PRODUCERS, "the topic has no recent records"),
        Ok(Activity::Registered) => producers::registered(context),
        Ok(Activity::Recent) => Check::warn(
            PRODUCERS,
            format!("the topic has recent records and no producer is registered; {consequence}"),
            remedy,
        ),
        Ok(Activity::Ongoing) => unordered(
            PRODUCERS,
            format!("records are arriving and no producer is registered; {consequence}"),
            remedy,
        ),
    }
}

async fn consumers(context: &Context<'_>) -> Vec<Check> {
    let scan = context.source_groups().await;
    let checks = join_all(scan.groups.iter().map(async |(name, group)| {
        match context.state.groups.keys().find(|bound| bound.as_str() == name) {
            Some(name) if !group.members.is_empty() => unregistered_members(context, name, group).await,
            _ => unregistered_group(context, name, group).await,
        }
    }));
    let mut checks: Vec<_> = checks.await.into_iter().flatten().chain(scan.unknown.iter().cloned()).collect();
    checks.extend(Box::pin(super::share_groups::before_growth(context)).await);
    if checks.is_empty() {
        checks.push(Check::pass(CONSUMERS, "every group of the topic is registered").limited(LIMIT));
    }
    checks
}

async fn unregistered_members(context: &Context<'_>, name: &GroupName, group: &BrokerGroup) -> Option<Check> {
    let topic = context.topic.as_str();
    // Read after the brokers, so that a member that has just started is registered.
    let registrations = context.registrations(&path::group(name)).await;
    let registrations = registrations.or_else(|| context.state.members.get(name).cloned());
    let found = members::unexplained(group, topic, &registrations.unwrap_or_default());
    let labels = first_few(found.iter().copied().map(members::label));
    let detail = format!("group {name} has members without a registration ({labels}), which {UNORDERED}");
    let remedy = "stop or restart those consumers; one that was killed leaves after its session timeout";
    (!found.is_empty()).then(|| unordered(CONSUMERS, detail, remedy))
}

async fn unregistered_group(context: &Context<'_>, name: &str, group: &BrokerGroup) -> Option<Check> {
    let topic = context.topic.as_str();
    let remedy = "stop those consumers, or port them to this SDK with a registered group";
    let members = group.members_on(topic);
    if !members.is_empty() {
        let members = first_few(members.into_iter().map(members::label));
        let detail =
            format!("group {name} is not registered for the topic: its members ({members}) {UNORDERED}");
        return Some(unordered(CONSUMERS, detail, remedy));
    }
    group.offsets.get(topic)?;
    let scan = context.source_groups().await;
    if Inquiry::new(context.shared, context.topic).is_plain(&scan, name).await.is_ok_and(|is_plain| !is_plain)
    {
        // Registered groups, broadcast instances and standalone readers apply the barrier.
        return None;
    }
    Some(if runs_without_members(context, name, group).await {
        let detail =
            format!("group {name} has current offsets from manually assigned consumers, which {UNORDERED}");
        unordered(CONSUMERS, detail, remedy)
    } else {
        let detail = format!("the plain group {name} has offsets on the topic; if it starts, it {UNORDERED}");
        Check::warn(
            CONSUMERS,
            detail,
            "let it consume its backlog first, or delete the group if it is unused",
        )
    })
}

fn unordered(name: &'static str, detail: String, remedy: &str) -> Check {
    Check::block(name, detail, remedy).unless_accepted(Risk::UnorderedClients)
}
