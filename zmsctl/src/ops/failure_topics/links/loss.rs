//! States which unhandled messages an edit of the registry would leave unattended.

use zms_core::consumer::retry_topic;
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::GroupMeta;

use super::{LinkChoice, Role};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        backlog::failures::{self, Counter, Figure},
        inventory::Inventory,
    },
    text::plural,
};

/// The reasons to refuse an edit unless it is forced. A figure that cannot be read is one too.
#[derive(Debug, Default)]
pub(crate) struct Losses(pub(crate) Vec<String>);

impl Losses {
    /// Examines a change of a group's entry, or its removal if `after` is `None`.
    pub(crate) async fn of_group_change(
        context: &Context,
        name: &GroupName,
        before: &GroupMeta,
        after: Option<&GroupMeta>,
    ) -> Result<Self, CommandError> {
        let mut losses = Self::default();
        let stops_retries = stops_retries(before, after);
        if stops_retries
            && retry_topic::group_of(name.as_str()).is_some()
            && let Some(topic) = before.topic_names().iter().find(|topic| topic.as_str() == name.as_str())
            && after.is_none_or(|after| super::reader_fault(topic, after).is_some())
        {
            losses = Self::of_topic_removal(context, topic).await?;
        }
        let has_retries =
            stops_retries && context.admin().await?.group_links(name, before).await?.retries.is_some();
        let forgotten = forgotten_dead_letters(name, before, after);
        if !has_retries && forgotten.is_none() {
            return Ok(losses);
        }
        let found = Box::pin(failures::of_group(context, name, before)).await?;
        if has_retries && !found.retries.waiting.is_zero() {
            let waiting = amount(Role::Retries, &found.retries.waiting);
            losses.0.push(format!("group {name} has {waiting}, which no member might read afterwards"));
        }
        if let Some(topic) = forgotten.filter(|_| !found.dead_letters.is_zero()) {
            let letters = amount(Role::DeadLetters, &found.dead_letters);
            losses.0.push(format!(
                "group {name} has {letters}, and `zmsctl dlq` would find those in {topic} only with --dead-letter-topic"
            ));
        }
        Ok(losses)
    }

    /// Describes what a group has not read on its clusters. Its offsets outlive its entry, so this forbids
    /// nothing.
    pub(crate) async fn of_backlog(context: &Context, name: &GroupName, group: &GroupMeta) -> Self {
        let mut lines = Vec::new();
        for meta in group.per_topic().into_iter().filter(|meta| !meta.broadcast) {
            let read = async { Inventory::new(context).await?.backlog(name, &meta).await };
            match read.await {
                Ok(0) => {}
                Ok(count) => lines.push(format!(
                    "group {name} leaves {} of topic {}",
                    plural(count, "unread record"),
                    meta.topic
                )),
                Err(problem) => lines.push(format!("the backlog of group {name} is unknown: {problem}")),
            }
        }
        Self(lines)
    }

    /// Examines the removal of a cluster's entry, after which no command reaches the former copies there. Also
    /// describes the copies whose records nobody has read and no reader waits for, which are only warnings.
    pub(crate) async fn of_cluster_removal(
        context: &Context,
        cluster: &ClusterName,
    ) -> Result<(Self, Vec<String>), CommandError> {
        let inventory = Inventory::new(context).await?;
        let (mut reasons, unwanted) = match inventory.left_with_and_without_readers(cluster).await {
            Ok((needed, others)) => (
                needed.iter().map(|it| format!("{}; {}", it.describe(cluster), it.remedy(cluster))).collect(),
                others.iter().map(|it| it.describe(cluster)).collect(),
            ),
            Err(problem) => (vec![format!("{cluster} may have unhandled messages: {problem}")], Vec::new()),
        };
        let plain = inventory.plain_groups_that_need(cluster).await;
        reasons
            .extend(plain.unwrap_or_else(|error| vec![format!("plain groups may need {cluster}: {error}")]));
        Ok((Self(reasons), unwanted))
    }

    /// Examines the removal of a topic's entry, or of the group that reads it if it is a retry topic.
    pub(crate) async fn of_topic_removal(context: &Context, topic: &TopicName) -> Result<Self, CommandError> {
        let admin = context.admin().await?;
        let namesake = retry_topic::group_of(topic.as_str());
        let role_in =
            |group: &GroupMeta| Role::ALL.into_iter().find(|role| role.topic_of(group) == Some(topic));
        let mut groups = failures::readable(&admin.groups().await?);
        groups.retain(|(name, group)| role_in(group).is_some() || namesake.as_ref() == Some(name));
        let mut losses = Self::default();
        if groups.is_empty() {
            return Ok(losses);
        }
        let counts = Box::pin(Counter::new(context).await?.count(context, &groups)).await;
        for ((name, group), found) in groups.iter().zip(counts) {
            let role = role_in(group);
            let figure =
                if role == Some(Role::DeadLetters) { &found.dead_letters } else { &found.retries.waiting };
            losses.0.extend(match role {
                Some(role) => Some(format!(
                    "{topic} is the {role} of group {name}, which has {} (`{}` makes the group stop using it)",
                    amount(role, figure),
                    role.unlink_command(name)
                )),
                None => (!figure.is_zero())
                    .then(|| format!("group {name} has {} in {topic}", amount(Role::Retries, figure))),
            });
        }
        Ok(losses)
    }
}

/// Returns whether [`Losses::of_group_change`] needs the brokers because of a link in the entry.
pub(crate) fn affects_links(name: &GroupName, before: &GroupMeta, after: &GroupMeta) -> bool {
    (before.retry_topic.is_some() && stops_retries(before, Some(after)))
        || forgotten_dead_letters(name, before, Some(after)).is_some()
}

/// The handlers of a group that has given up a topic do not expect the retries from it.
fn stops_retries(before: &GroupMeta, after: Option<&GroupMeta>) -> bool {
    after.is_none_or(|after| {
        (before.retry_topic.is_some() && after.retry_topic.is_none())
            || (after.broadcast && !before.broadcast)
            || before.topic_names().iter().any(|topic| after.for_topic(topic).is_none())
    })
}

/// Returns the linked dead-letter topic if no command would associate it with the group after the change.
fn forgotten_dead_letters<'a>(
    name: &GroupName,
    before: &'a GroupMeta,
    after: Option<&GroupMeta>,
) -> Option<&'a TopicName> {
    let default = || Role::DeadLetters.resolve(name, &LinkChoice::Default).ok().flatten();
    let next = after.and_then(|after| after.dead_letter_topic.clone()).or_else(default);
    before.dead_letter_topic.as_ref().filter(|topic| Some(*topic) != next.as_ref())
}

/// Formats a figure with its noun, such as `12 waiting retries`.
pub(crate) fn amount(role: Role, figure: &Figure) -> String {
    let noun = match (role, figure.value() == Some(1)) {
        (Role::Retries, true) => "waiting retry",
        (Role::Retries, false) => "waiting retries",
        (Role::DeadLetters, true) => "unreplayed dead letter",
        (Role::DeadLetters, false) => "unreplayed dead letters",
    };
    match figure.failure().filter(|_| figure.value().is_none()) {
        Some(failure) => format!("an unknown number of {noun} ({})", failure.message),
        None => format!("{figure} {noun}"),
    }
}
