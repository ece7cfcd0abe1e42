//! Checks that each group which does not read the registry can be handed over to the target.

use futures_util::future::join_all;
use zms_core::{
    metadata::name::TopicName,
    migration::{Cause, Check, Risk},
    zmsctl,
};
use zms_sdk_client::engine::inspect::BrokerMember;

use super::{
    activity::runs_without_members,
    backlog,
    consumers::{JOIN, LIMIT, NAME},
    context::Context,
    groups::PlannedGroup,
    linked, members,
};
use crate::migration::{
    MigrationError,
    hand_over::{CHECK, Inquiry, Tracked, is_internal_to, is_return, other_topics, store},
    options::PreflightScope,
    text::{first_few, records, unreadable},
};

/// Returns the topic's plain groups, including the dismissed ones.
pub(super) async fn find(context: &Context<'_>) -> Result<Vec<Tracked>, MigrationError> {
    let Some(inquiry) = inquiry(context).await else { return Ok(Vec::new()) };
    let mut groups = inquiry.read().await?;
    for tracked in groups.iter_mut().filter(|_| context.options.copies_history) {
        tracked.declare(&context.options.history_loaders);
    }
    Ok(groups)
}

/// Returns `None` if the source's groups cannot be listed at all.
pub(super) async fn inquiry<'a>(context: &Context<'a>) -> Option<Inquiry<'a>> {
    let Context { shared, topic, source, target, .. } = *context;
    if context.is_forced() || !context.is_inspectable().await {
        return None;
    }
    let inquiry = Inquiry::new(shared, topic).thorough().searching(source, context.source_groups().await);
    Some(if is_return(context.state, target) {
        inquiry.searching(target, context.groups_on(target).await)
    } else {
        inquiry
    })
}

pub(super) fn unreadable_nodes(topic: &TopicName, error: &MigrationError) -> Check {
    let remedy = format!(
        "run the command again, or replace a damaged node: {}",
        zmsctl!("migrate dismiss {} GROUP", topic)
    );
    Check::block(CHECK, format!("the plain groups cannot be read: {error}"), remedy)
}

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { topic, source, target, .. } = *context;
    let groups = match context.plain_groups().await {
        Ok(groups) => groups.iter().filter(|it| !it.group.is_dismissed).collect::<Vec<_>>(),
        Err(error) => return vec![unreadable_nodes(topic, error)],
    };
    let mut checks =
        join_all(groups.iter().map(|it| check_group(context, it)).collect::<Vec<_>>()).await.concat();
    if !groups.is_empty() {
        let detail = format!(
            "these groups get no new records until they are restarted on {target}: {}. The topics that they \
             write must migrate first, and a reader with its own offsets must discard them",
            first_few(groups.iter().map(|it| &it.group.name))
        );
        checks.push(
            Check::warn(
                CHECK,
                detail,
                format!("restart each once it is ready: {}", zmsctl!("migrate status {}", topic)),
            )
            .because(Cause::PlainGroups)
            .limited(LIMIT),
        );
    } else if !context.is_forced()
        && let Some(cause) = context.source_groups().await.unknown.first()
    {
        let detail = format!("a plain group that is not found on {source} gets no start offsets");
        checks.push(Check::unknown(CHECK, detail, cause.advice()));
    }
    if !context.is_forced() && is_return(context.state, target) {
        checks.extend(context.groups_on(target).await.unknown.iter().filter(|gap| gap.is_unread()).cloned());
    }
    checks
}

async fn check_group(context: &Context<'_>, tracked: &Tracked) -> Vec<Check> {
    let Context { topic, source, target, .. } = *context;
    let name = &tracked.group.name;
    let on = &tracked.group.runs_on;
    let activity = activity(context, tracked).await;
    let unread = tracked.unread_on(on);
    let obstacle = match left_behind(context, tracked) {
        Some(check) => Some(check),
        None => obstacle(context, tracked, activity.is_some()).await,
    };
    let next = match unread {
        _ if obstacle.is_some() => "cannot be handed over as it is".to_owned(),
        _ if on == target => format!("stays on {target}"),
        _ if stalls(context, tracked) => format!("must commit or be skipped, then restart on {target}"),
        _ if activity.is_some() => format!("needs a restart on {target}"),
        Some(0) => format!("must start on {target} once it is ready"),
        _ if context.is_registered(name) => {
            format!("must finish {on} first, and the migration waits for that")
        }
        _ => format!("must finish {on}, then start on {target}"),
    };
    let wait = format!("restart it on {target} after: {}", zmsctl!("migrate wait {} {}", topic, name));
    let usual = match &activity {
        _ if on == target => Check::pass(NAME, format!("plain group {name} is still on {target}")),
        Some(activity) => {
            let detail = format!(
                "plain group {name} {activity}, and gets no new records until it is restarted on {target}"
            );
            Check::block(NAME, detail, "stop those consumers")
                .because(Cause::RunningPlainGroup(name.as_str().into()))
                .unless_accepted(Risk::ConsumerRestarts)
        }
        None => Check::warn(NAME, format!("plain group {name} is stopped, and {next}"), wait)
            .because(Cause::StoppedPlainGroup(name.as_str().into())),
    };
    context.plain_rows.lock().push(PlannedGroup {
        name: name.clone(),
        client: "plain",
        running: tracked.described.contains_key(on).then_some(activity.is_some()),
        unread,
        next,
        stands_for: Some(usual.cause.clone()).filter(|cause| *cause != Cause::Other),
    });
    let mut checks = vec![obstacle.unwrap_or(usual)];
    checks.extend(without_commits(context, tracked, activity.is_some()));
    if on == source && context.options.checks == PreflightScope::All {
        checks.extend(other_topics_of(context, tracked).await);
    }
    checks
}

/// Returns whether the migration would wait for a registered group that may never commit.
fn stalls(context: &Context<'_>, tracked: &Tracked) -> bool {
    tracked.group.never_commits
        && context.is_registered(&tracked.group.name)
        && tracked.unread_on(context.source) > Some(0)
}

/// The brokers do not show whether a group without commits reads from the start or from the end.
fn without_commits(context: &Context<'_>, tracked: &Tracked, is_running: bool) -> Vec<Check> {
    let name = &tracked.group.name;
    if !tracked.group.never_commits || tracked.unread_on(context.source).is_none_or(|count| count == 0) {
        return Vec::new();
    }
    let is_undecided = context.options.copies_history && tracked.group.loads_history.is_none();
    let skips = is_undecided.then(|| {
        let detail = format!(
            "plain group {name} has never committed, so it is unknown whether it needs start offsets behind \
             the copied history; without them, auto.offset.reset=latest skips the records between the \
             cutover and its restart"
        );
        let remedy = format!(
            "add --loads-history {name}=yes if it reads the whole topic at each start, or else \
             --loads-history {name}=no"
        );
        // A Streams application restores its internal topics without the group.
        let is_reading = is_running && !is_internal_to(name, context.topic.as_str());
        if is_reading && tracked.group.runs_on == *context.source {
            Check::block(CHECK, detail, remedy)
        } else {
            Check::warn(CHECK, detail, remedy)
        }
    });
    let stall = stalls(context, tracked).then(|| {
        let detail =
            format!("group {name} has never committed, and the migration would wait for its commits");
        Check::warn(
            backlog::NAME,
            detail,
            format!("if it never commits: {}", zmsctl!("group remove {}", name)),
        )
        .because(Cause::Backlog(name.as_str().into()))
    });
    skips.into_iter().chain(stall).collect()
}

/// Describes the signs that the group is running.
async fn activity(context: &Context<'_>, Tracked { group, described, .. }: &Tracked) -> Option<String> {
    let topic = context.topic.as_str();
    let found = described.get(&group.runs_on)?;
    let members = found.members_on(topic);
    if !members.is_empty() {
        return Some(format!(
            "has members without a registration ({})",
            first_few(members.into_iter().map(members::label))
        ));
    }
    // The application has had to finish an internal topic, so its offsets there are always current.
    (!is_internal_to(&group.name, topic)
        && group.runs_on == *context.source
        && runs_without_members(context, &group.name, found).await)
        .then(|| "has current offsets from consumers that the brokers do not list".to_owned())
}

/// Finds a group that has not followed an earlier migration, and would now pass its unread records.
fn left_behind(context: &Context<'_>, Tracked { group, copies, .. }: &Tracked) -> Option<Check> {
    let topic = context.topic;
    let (cluster, count) = group.stranded_by(context.target, copies)?;
    let amount = count.map_or_else(|| "an unknown number of records".to_owned(), records);
    let detail =
        format!("plain group {} runs on {}, and would miss {amount} on {cluster}", group.name, group.runs_on);
    Some(stranding(
        detail,
        format!("let it catch up or dismiss it, as this shows: {}", zmsctl!("migrate status {}", topic)),
    ))
}

async fn obstacle(context: &Context<'_>, tracked: &Tracked, is_running: bool) -> Option<Check> {
    let Context { shared, topic, source, target, .. } = *context;
    let group = &tracked.group;
    let name = &group.name;
    if let Some(Err(reason)) = tracked.copies.get(&group.runs_on).filter(|_| group.runs_on == *source) {
        return Some(unreadable(NAME, &format!("group {name}"), source, reason));
    }
    if group.runs_on == *target {
        let detail =
            format!("plain group {name} has members on {target}, and the migration cannot begin beside them");
        let is_held = context.options.copies_history || context.is_registered(name);
        return (is_running && is_held)
            .then(|| stranding(detail, "stop those consumers until the cutover".to_owned()));
    }
    if writes_failure_topics(context, tracked) {
        let detail = format!(
            "group {name} has members without a registry, which could not store their retries or dead letters \
             behind the fence"
        );
        return Some(stranding(detail, JOIN.to_owned()));
    }
    let namesake = context.clusters.group(target, name).await.map(|it| other_topics(group, topic, &it));
    if let Some(topics) = namesake.ok().filter(|it| !it.is_empty() && !group.has_used(target)) {
        let detail = format!(
            "plain group {name} gets no start offsets, because a group of this name reads {} on {target}",
            first_few(topics)
        );
        return Some(stranding(detail, "give one of the two groups another name".to_owned()));
    }
    if !context.is_registered(name) && Inquiry::new(shared, topic).is_denied(target, name).await {
        let detail =
            format!("plain group {name} gets no start offsets, because {target} denies this principal");
        let remedy = format!("grant Read on group {name} and topic {topic} on {target}");
        return Some(if is_running { stranding(detail, remedy) } else { Check::warn(NAME, detail, remedy) });
    }
    let is_sealed_in = !is_running
        && !context.is_registered(name)
        && tracked.unread_on(source) > Some(0)
        && !context.clusters.capabilities(source).await.readable_when_fenced;
    is_sealed_in.then(|| {
        let detail =
            format!("plain group {name} is stopped, and the seal of {source} would hide its unread records");
        let add = zmsctl!("group add {} --topic {}", name, topic).to_string();
        stranding(detail, format!("run it first, or make the migration wait for it: {add}"))
    })
}

/// Returns whether members with only a Kafka address write to topics that migrate with this one. They need
/// those topics to finish their backlog on the source.
fn writes_failure_topics(context: &Context<'_>, Tracked { group, described, .. }: &Tracked) -> bool {
    let entry = context.state.groups.iter().find(|(name, _)| name.as_str() == group.name);
    let has_links =
        entry.is_some_and(|(_, it)| it.value.retry_topic.is_some() || it.value.dead_letter_topic.is_some());
    let members = described.get(&group.runs_on).map_or(&[][..], |found| &found.members);
    has_links && members.iter().any(BrokerMember::is_without_registry)
}

/// Names the group's topics that [`linked`] cannot cover: the unregistered ones and the internal ones.
async fn other_topics_of(context: &Context<'_>, Tracked { group, .. }: &Tracked) -> Vec<Check> {
    let Context { shared, topic, source, target, .. } = *context;
    let name = &group.name;
    let mut checks = Vec::new();
    if let Err(error) = context.source_groups().await.internal_topics(shared, source, name).await {
        checks.push(unreadable(linked::NAME, "the changelog topics", source, &error));
    }
    let mut internal = Vec::new();
    let mut unregistered = Vec::new();
    for other in &group.topics {
        let Some(other) = TopicName::new(other).ok().filter(|it| it != topic && !context.batch.contains(it))
        else {
            continue;
        };
        match store::route(shared, &other).await {
            Ok(Some(route)) if route.home == *target => {}
            _ if is_internal_to(name, other.as_str()) => internal.push(other),
            Ok(None) => unregistered.push(other),
            _ => {}
        }
    }
    if let Some(first) = unregistered.first() {
        let detail = format!(
            "plain group {name} also reads topics that are not registered: {}",
            first_few(&unregistered)
        );
        let remedy = format!(
            "register them, so that they can migrate too: {}",
            zmsctl!("topic add {} --cluster {}", first, source)
        );
        checks.push(Check::block(linked::NAME, detail, remedy).unless_accepted(Risk::StrandedConsumers));
    }
    if !internal.is_empty() {
        let detail = format!(
            "the Streams application {name} keeps its state in {}, which must follow before its restart",
            first_few(internal)
        );
        let remedy = format!(
            "stop it once it has read {source}, and run the command from: {}",
            zmsctl!("migrate status {}", topic)
        );
        checks.push(Check::warn(linked::NAME, detail, remedy));
    }
    checks
}

fn stranding(detail: String, remedy: String) -> Check {
    Check::block(NAME, detail, remedy).unless_accepted(Risk::StrandedConsumers)
}
