//! The checks `java-producers` and `java-groups`, which predict a migration's effect on ZMS's Java clients.

use zms_core::{
    metadata::name::GroupName,
    migration::{Cause, Check, FenceKind, Mode, registration::RegistrationName},
    zmsctl,
};
use zms_sdk_client::engine::{EngineError, GroupMember, inspect::ReadAccess};

use super::context::Context;
use crate::{
    admin::membership::{absent_consumers, describe},
    migration::{
        text::{doctor, first_few},
        write_fence::java_producers,
    },
};

const PRODUCERS: &str = "java-producers";
const GROUPS: &str = "java-groups";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let mut checks = Vec::from_iter(producers(context));
    for (group, members) in &context.state.members {
        if members.values().any(Option::is_none) {
            checks.push(consumers(context, group).await);
            checks.extend(retries(context, group));
            checks.extend(dead_consumers(context, group).await);
        }
    }
    checks
}

fn producers(context: &Context<'_>) -> Option<Check> {
    let names =
        java_producers(context.state).into_iter().map(|node| describe(&RegistrationName::parse(node)));
    let names = Some(first_few(names)).filter(|names| !names.is_empty())?;
    let (source, retry) = (context.source, "make sure that these services retry failed sends");
    if context.options.checks.is_for_standby() {
        let detail = format!(
            "Java producers ({names}) do not resend: their sends fail from the start of an outage of {source} until the failover has restarted them"
        );
        return Some(Check::warn(PRODUCERS, detail, retry));
    }
    let ordered = "use --mode ordered --legacy, which fences only after the cutover";
    let (effect, remedy) = match (&context.options.mode, context.fence.get()) {
        (Mode::Forced, _) => (
            format!("for 3 s while {source} is down; sends that wait for {source} fail too"),
            retry.to_owned(),
        ),
        (Mode::Strict, Some(FenceKind::Acl)) => (
            "typically for under 0.5 s; before that, sends fail with TopicAuthorizationException while SDK producers \
             are paused"
                .to_owned(),
            format!("{retry}, or {ordered}"),
        ),
        (Mode::Strict, _) => (
            "for 3 s; before that, single records fail with RecordTooLargeException and batches are retried in a loop. \
             About 4 s of sends fail in all, and a producer that does not follow can run out of memory"
                .to_owned(),
            ordered.to_owned(),
        ),
        (_, Some(FenceKind::Acl)) => (
            "typically for under 0.5 s; one that is slow to follow gets TopicAuthorizationException until it does"
                .to_owned(),
            retry.to_owned(),
        ),
        _ => (
            format!("typically for under 0.5 s and at most 3 s; the migration waits for them to leave {source}"),
            retry.to_owned(),
        ),
    };
    let detail = format!(
        "Java producers restart at the cutover ({names}): new sends throw or return code 401, {effect}"
    );
    Some(Check::warn(PRODUCERS, detail, remedy).because(Cause::JavaClients))
}

async fn consumers(context: &Context<'_>, group: &GroupName) -> Check {
    let Context { topic, source, .. } = context;
    if context.is_broadcast(group) {
        return Check::warn(
            GROUPS,
            format!(
                "broadcast group {group} has Java consumers, which never confirm that they have read {source}"
            ),
            format!("once they have: {}", zmsctl!("migrate skip-group {} {}", topic, group)),
        )
        .because(Cause::JavaClients);
    }
    if !context.state.is_java_group(group) {
        let detail = format!(
            "group {group} switches with its SDK consumers; its Java consumers restart without a final commit, so their \
             last records can be handled twice"
        );
        return Check::pass(GROUPS, detail);
    }
    if context.is_forced() {
        let detail = format!(
            "group {group} switches at once, and returns for its backlog when {source} is back, provided that the \
             migration has Read on topic {topic} there"
        );
        return Check::pass(GROUPS, detail);
    }
    let lag = context.shared.settings.lag.as_secs();
    let slow = format!("group {group} may pause for the replica lag of {lag} s and a few seconds more");
    match can_confirm_replication(context, group).await {
        Ok(true) => Check::pass(GROUPS, short_pause(context, group)),
        Ok(false) => Check::warn(
            GROUPS,
            format!("{slow}: without Read, records that await replication on {source} cannot be ruled out"),
            format!("grant Read on topic {topic} on {source}"),
        )
        .because(Cause::JavaPause),
        Err(error) => Check::unknown(
            GROUPS,
            format!("{slow}: the replication on {source} cannot be checked: {error}"),
            doctor(source),
        )
        .because(Cause::FailedRead((*source).clone())),
    }
}

fn retries(context: &Context<'_>, group: &GroupName) -> Option<Check> {
    let applies = context.fence.get() == Some(&FenceKind::Seal) && context.state.is_java_group(group);
    let detail = format!(
        "group {group} returns to {} for its retries whenever some are due; its Java consumers restart each time",
        context.source
    );
    let remedy = format!(
        "to leave the retries behind: {}",
        zmsctl!("migrate finish {} --accept-stragglers", context.topic)
    );
    applies.then(|| Check::warn(GROUPS, detail, remedy))
}

/// Finds consumers that died in an earlier restart. The `consumers` check reports a group that cannot be read.
async fn dead_consumers(context: &Context<'_>, group: &GroupName) -> Option<Check> {
    if context.is_forced() || context.is_broadcast(group) {
        return None;
    }
    let source = context.source;
    let members = context.clusters.group(source, group.as_str()).await.ok()?.members.into_iter();
    let members: Vec<_> = members
        .map(|it| GroupMember {
            id: String::new(),
            client_id: it.client_id,
            host: it.host,
            partitions: Vec::new(),
        })
        .collect();
    let registered: Vec<_> = context.state.members.get(group)?.keys().map(String::as_str).collect();
    let absent = absent_consumers(&registered, &members)?;
    let detail = format!(
        "group {group} has registered consumers that are not members on {source}; the migration cannot succeed without them"
    );
    Some(Check::warn(GROUPS, detail, format!("restart {absent}")))
}

fn short_pause(context: &Context<'_>, group: &GroupName) -> String {
    let source = context.source;
    let (seconds, condition) = match context.fence.get() {
        Some(FenceKind::Config) => ("3", "is fenced"),
        Some(FenceKind::Acl) => ("3 to 5", "is fenced"),
        _ => ("5", "has received nothing for the 3 s in which Java producers flush"),
    };
    format!(
        "group {group} will pause for about {seconds} s: its Java consumers restart once {source} {condition} and the \
         leaders confirm that no record awaits replication. If one dies in its restart, the final verification names it"
    )
}

async fn can_confirm_replication(context: &Context<'_>, group: &GroupName) -> Result<bool, EngineError> {
    let replicas =
        context.inspect(context.source, |brokers, topic, timeout| brokers.replicas(topic, timeout));
    Ok(replicas.await?.iter().all(|replicas| replicas.assigned == 1)
        || context.may_consume(context.source, group.as_str()).await? == ReadAccess::Allowed)
}
