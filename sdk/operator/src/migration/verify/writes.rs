//! Checks that the target accepts writes. It sends no record, because consumers would receive it.

use futures_util::future::join;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{AclGrant, AclOperation, BrokerQuery, BrokerResponse, Check, Risk, TopicAccess, WriteState},
    zmsctl,
};
use zms_sdk_client::engine::EngineError;

use super::Migration;
use crate::migration::{
    clusters::Clusters,
    target::{MinInSyncRule, min_in_sync},
    text::first_few,
};

const WRITES: &str = "target-writes";
const ACCESS: &str = "client-access";

pub(super) async fn checks(migration: &Migration<'_>) -> Vec<Check> {
    let Migration { shared, topic, target, .. } = *migration;
    let (partitions, access) = join(accepts_writes(&shared.clusters, topic, target), access(migration)).await;
    vec![partitions, access]
}

/// Passes if every partition of `topic` on `target` has a leader, enough replicas in sync and no write fence.
pub(in crate::migration) async fn accepts_writes(
    clusters: &Clusters,
    topic: &TopicName,
    target: &ClusterName,
) -> Check {
    let unreadable = |reason: &str| {
        Check::block(
            WRITES,
            format!("cannot confirm that {target} accepts writes: {reason}"),
            zmsctl!("doctor --topic {}", topic).to_string(),
        )
    };
    // Every leader responds for itself, so this also fails for a partition without one.
    match clusters.answer(topic, BrokerQuery::writes(target)).await {
        BrokerResponse::Writes(WriteState::Open { .. }) => {
            replicas(clusters, topic, target).await.unwrap_or_else(|error| unreadable(&error.reason))
        }
        BrokerResponse::Unreadable(reason) => unreadable(&reason),
        _ => Check::block(
            WRITES,
            format!("the topic is fenced on {target}, so every send fails"),
            zmsctl!("topic reopen {} --cluster {}", topic, target).to_string(),
        ),
    }
}

async fn replicas(
    clusters: &Clusters,
    topic: &TopicName,
    target: &ClusterName,
) -> Result<Check, EngineError> {
    let topic = topic.clone();
    let state = clusters.query(target, move |client, timeout| {
        let replicas = client.inspector().map(|brokers| brokers.replicas(&topic, timeout)).transpose()?;
        Ok(replicas.zip(client.topic_config(&topic, timeout)?))
    });
    let Some((replicas, config)) = state.await? else {
        return Ok(Check::pass(WRITES, format!("the topic is not fenced on {target}")));
    };
    let minimum = min_in_sync(&config.settings);
    let is_capped = MinInSyncRule::of(&config.settings) == MinInSyncRule::Capped;
    let short =
        replicas.iter().filter(|it| it.in_sync < if is_capped { minimum.min(it.assigned) } else { minimum });
    let short = first_few(short.map(|it| it.partition));
    Ok(if short.is_empty() {
        Check::pass(
            WRITES,
            format!("on {target}, every partition has a leader, enough replicas in sync, and no fence"),
        )
    } else {
        let detail = format!(
            "partitions on {target} have fewer replicas in sync than the min.insync.replicas={minimum} that acks=all needs: {short}"
        );
        Check::block(WRITES, detail, "restore the replicas, or lower min.insync.replicas")
            .unless_accepted(Risk::UnderMinIsr)
    })
}

async fn access(migration: &Migration<'_>) -> Check {
    let Migration { topic, target, .. } = *migration;
    let denied = |whom: &str| {
        let remedy = format!(
            "allow the producers Write on topic {topic} on {target}, and remove any ACL that denies it"
        );
        Check::block(ACCESS, format!("{target} denies Write on the topic to {whom}"), remedy)
            .unless_accepted(Risk::DeniedClients)
    };
    let acls = match migration.ask(BrokerQuery::access(target)).await {
        BrokerResponse::Access(TopicAccess::Unchecked) => {
            return Check::pass(ACCESS, format!("{target} has no authorizer"));
        }
        BrokerResponse::Access(TopicAccess::Acls(acls)) => acls,
        _ => Vec::new(),
    };
    let has_producers = !migration.state.producers.is_empty();
    let name = topic.clone();
    let shared = migration.shared.clusters.inspect(target, move |brokers, timeout| {
        Ok(brokers.shared_principal().zip(brokers.may_write(&name, timeout)?))
    });
    let everyone =
        AclGrant { principal: "User:*".to_owned(), host: "*".to_owned(), operation: AclOperation::Write };
    let writers = acls
        .iter()
        .filter(|acl| acl.right.operation == AclOperation::Write && !acl.right.is_denied_by(&acls));
    let writers = first_few(writers.map(|acl| &acl.right.principal));
    match shared.await {
        Ok(Some((principal, true))) => Check::pass(ACCESS, format!("{principal} has Write on {target}")),
        _ if everyone.is_denied_by(&acls) => denied("every user"),
        Ok(Some((principal, false))) if has_producers => denied(&principal),
        _ if !writers.is_empty() => Check::pass(ACCESS, format!("Write on {target} is allowed to {writers}")),
        Ok(_) if has_producers && !acls.is_empty() => denied("all but super users"),
        _ => Check::unknown(
            ACCESS,
            format!("no readable ACL shows which principals have Write on {target}"),
            "confirm that the producers' sends succeed",
        ),
    }
}
