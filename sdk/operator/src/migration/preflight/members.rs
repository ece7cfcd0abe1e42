//! Finds members of the topic's registered groups that have no registration.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use zms_core::{
    metadata::{name::GroupName, path},
    migration::{Cause, Check, Client, Risk, registration::RegistrationName},
};
use zms_sdk_client::engine::{
    FailureKind,
    inspect::{BrokerGroup, BrokerMember, Committer, GroupOffset},
};

use super::{
    activity::commits_advance,
    consumers::{CONSEQUENCE, JOIN, NAME, POLL_INTERVAL, stranded},
    context::Context,
};
use crate::migration::text::{first_few, member_name, unreadable};

/// Longer than the default `session.timeout.ms`, after which the brokers remove a member that was killed.
pub(super) const SESSION_EXPIRY: Duration = Duration::from_secs(50);

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let checks = join_all(context.state.groups.keys().map(|group| check_group(context, group))).await;
    checks.into_iter().flatten().collect()
}

async fn check_group(context: &Context<'_>, name: &GroupName) -> Option<Check> {
    let (topic, source) = (context.topic.as_str(), context.source);
    if context.plain_group(name.as_str()).await.is_some() {
        return None;
    }
    let deadline = Instant::now() + SESSION_EXPIRY;
    let mut first_offsets = None;
    loop {
        let group = match context.clusters.group(source, name.as_str()).await {
            Ok(group) => group,
            // The `rights` check and the group scan report these.
            Err(error) if matches!(error.kind, FailureKind::Denied | FailureKind::Unsuited) => return None,
            Err(error) => return Some(unreadable(NAME, &format!("group {name}"), source, &error)),
        };
        // Read after the brokers, so that a member that has just started is registered.
        let registrations = context.registrations(&path::group(name)).await;
        let registrations = registrations.or_else(|| context.state.members.get(name).cloned());
        let unexplained = unexplained(&group, topic, &registrations.unwrap_or_default());
        if unexplained.is_empty() {
            return assigned_reader(context, name, &group).await;
        }
        let labels = first_few(unexplained.iter().copied().map(label));
        if unexplained.iter().all(|member| member.is_of_zms(name.as_str())) {
            let detail = format!(
                "group {name} has ZMS Java members that have lost their registration ({labels}); they follow once the \
                 group has consumed the source"
            );
            return Some(Check::warn(NAME, detail, "restart them if the final verification names them"));
        }
        let kinds: Vec<_> = unexplained.iter().map(|member| kind(&group, topic, member)).collect();
        if kinds.iter().all(|kind| *kind == Committer::Sdk) {
            let detail = format!(
                "group {name} has members without a registration ({labels}); this SDK committed their offsets, so they \
                 have stopped, lost their registry session, or lack the services' identity"
            );
            return Some(Check::warn(
                NAME,
                detail,
                "if they are still listed after their session timeout, stop them, or restart them with the \
                 services' ZMS_ZK_AUTH",
            ).because(Cause::LostRegistrations));
        }
        let offsets: Vec<_> = unexplained.iter().flat_map(|member| commits(&group, topic, member)).collect();
        let first = first_offsets.get_or_insert_with(|| (labels.clone(), offsets.clone()));
        let has_committed =
            first.0 == labels && !offsets.is_empty() && !first.1.is_empty() && first.1 != offsets;
        let is_accepted = context.options.accepts(Risk::StrandedConsumers);
        if kinds.contains(&Committer::Other) || has_committed || is_accepted || Instant::now() >= deadline {
            let mut check = stranded(format!(
                "group {name} has members without a registration ({labels}), which {CONSEQUENCE}"
            ));
            if unexplained.iter().all(|member| member.is_without_registry()) {
                check.remedy = Some(JOIN.into());
            }
            return Some(check);
        }
        // Only its session's expiry tells a killed member from an idle one.
        sleep(POLL_INTERVAL).await;
    }
}

/// Finds a consumer that has taken over a stopped group, and assigns its partitions itself.
async fn assigned_reader(context: &Context<'_>, name: &GroupName, group: &BrokerGroup) -> Option<Check> {
    let offsets = group.offsets.get(context.topic.as_str())?;
    let is_unexplained = group.members.is_empty()
        && !context.is_running(name)
        && offsets.values().any(|it| it.committer != Committer::Sdk);
    if !is_unexplained || !commits_advance(context, name.as_str(), offsets).await {
        return None;
    }
    // A consumer of this SDK may have run meanwhile.
    let later = context.clusters.group(context.source, name.as_str()).await.ok()?;
    let has_registration = context.registrations(&path::group(name)).await.is_some_and(|it| !it.is_empty());
    let is_foreign = |(partition, now): (&i32, &GroupOffset)| {
        now.committer != Committer::Sdk && offsets.get(partition) != Some(now)
    };
    (!has_registration && later.offsets.get(context.topic.as_str())?.iter().any(is_foreign)).then(|| {
        stranded(format!(
            "group {name} has commits from a consumer without a registration, which {CONSEQUENCE}"
        ))
    })
}

/// Returns the members that may lack a registration; none if there are enough registrations for all.
pub(super) fn unexplained<'a>(
    group: &'a BrokerGroup,
    topic: &str,
    registrations: &BTreeMap<String, Client>,
) -> Vec<&'a BrokerMember> {
    let on_topic =
        |member: &&BrokerMember| member.assignment.is_empty() || member.assignment.contains_key(topic);
    let mut members: Vec<_> =
        group.members.iter().filter(|member| member.may_consume(topic)).filter(on_topic).collect();
    let (mut java, mut renamed) = (0, 0);
    for (node, client) in registrations {
        let instance = RegistrationName::parse(node).instance;
        match client {
            None => java += 1,
            Some(data) if data.broadcast => {}
            // The instance name is the default client id, and several processes can share it.
            Some(_) if group.members.iter().any(|member| member.client_id == instance) => {
                members.retain(|member| member.client_id != instance);
            }
            Some(_) => renamed += 1,
        }
    }
    let foreign = members.iter().filter(|member| member.is_of_other_library()).count();
    if foreign <= java && members.len() <= java + renamed {
        members.clear();
    } else if foreign <= java {
        members.retain(|member| !member.is_of_other_library());
    }
    members
}

/// Infers a member's client library from its client id and from the last commits of its partitions.
fn kind(group: &BrokerGroup, topic: &str, member: &BrokerMember) -> Committer {
    let commits = commits(group, topic, member);
    let any = |committer| commits.iter().any(|commit| commit.committer == committer);
    if member.is_of_other_library() || any(Committer::Other) {
        Committer::Other
    } else if any(Committer::Sdk) {
        Committer::Sdk
    } else {
        Committer::Unknown
    }
}

fn commits(group: &BrokerGroup, topic: &str, member: &BrokerMember) -> Vec<GroupOffset> {
    let partitions = member.assignment.get(topic).into_iter().flatten();
    partitions.filter_map(|partition| group.offsets.get(topic)?.get(partition).copied()).collect()
}

pub(super) fn label(member: &BrokerMember) -> String {
    member_name(&member.client_id, &member.host)
}

#[cfg(test)]
mod tests {
    use zms_core::migration::registration::{RegistrationData, Role};

    use super::*;

    /// The instance `java` registers as ZMS's client does.
    fn left_over(client_ids: &[&str], instances: &[&str]) -> Vec<String> {
        let member = |id: &&str| BrokerMember { client_id: (*id).to_owned(), ..BrokerMember::default() };
        let group =
            BrokerGroup { members: client_ids.iter().map(member).collect(), ..BrokerGroup::default() };
        let registrations = instances.iter().enumerate().map(|(number, instance)| {
            let data = (*instance != "java").then(|| RegistrationData::new(Role::Member));
            (format!("ip||{instance}||1||now||{number}"), data)
        });
        unexplained(&group, "t", &registrations.collect()).iter().map(|it| it.client_id.clone()).collect()
    }

    #[test]
    fn registrations_explain_restarted_renamed_and_java_members() {
        assert_eq!(left_over(&["billing", "billing"], &["billing"]), [""; 0]);
        assert_eq!(left_over(&["custom", "consumer-1"], &["billing", "java"]), [""; 0]);
    }

    #[test]
    fn a_registration_does_not_hide_another_member() {
        assert_eq!(left_over(&["billing", "audit"], &["billing"]), ["audit"]);
        assert_eq!(left_over(&["rdkafka"], &["billing"]), ["rdkafka"]);
        assert_eq!(left_over(&["consumer-1", "billing"], &["java"]), ["billing"]);
        assert_eq!(left_over(&["consumer-1", "consumer-2"], &["java"]).len(), 2);
    }
}
