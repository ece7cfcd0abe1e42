//! The checks and changes of a cluster that need its brokers or other entries.

use std::time::Duration;

use zms_core::{metadata::BrokerKind, routing::resolve::ASSUMED_PRODUCER_EXPIRATION, zmsctl};
use zms_sdk_client::{ClusterName, TopicName, engine::BrokerSettings, producer::FailureKind};
use zms_sdk_operator::admin::{Admin, AdminError, ClusterMeta};

use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        brokers::{
            Brokers,
            endpoint::{Endpoint, has_engine},
        },
        placement::ensure_one_engine,
        problem::Problem,
    },
};

/// The timeout for reading the id of a cluster that may be down.
pub(crate) const ID_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the brokers for the cluster's id. Returns `None` for brokers without a stable one.
pub(crate) async fn stable_id(
    admin: &Admin,
    name: &ClusterName,
    cluster: &ClusterMeta,
    timeout: Duration,
) -> Result<Option<String>, CommandError> {
    let client = Endpoint::of(admin, name, cluster)?.admin()?;
    run_blocking(move || {
        let id = client.cluster_id(timeout).map_err(|error| CommandError::Other(error.to_string()))?;
        Ok(client.capabilities().stable_cluster_id.then_some(id))
    })
    .await
}

/// Returns the brokers' shortest producer expiration, if it is shorter than clients assume.
pub(crate) fn short_producer_expiration(brokers: &[BrokerSettings]) -> Option<Duration> {
    let of = |BrokerSettings { settings, .. }: &BrokerSettings| {
        // Before Kafka 3.4, producers expire with transactional ids.
        let ms =
            settings.get("producer.id.expiration.ms").or(settings.get("transactional.id.expiration.ms"))?;
        ms.parse().ok().map(Duration::from_millis)
    };
    brokers.iter().filter_map(of).min().filter(|it| *it < ASSUMED_PRODUCER_EXPIRATION)
}

/// Stores a Kafka cluster's [`short_producer_expiration`] in its entry. Returns a warning if it cannot be
/// read, because a cluster may be registered before its brokers run.
pub(crate) async fn record_producer_expiration(
    admin: &Admin,
    name: &ClusterName,
) -> Result<Option<String>, AdminError> {
    const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
    const TIMEOUT: Duration = Duration::from_secs(10);
    let cluster = admin.cluster(name).await?;
    if cluster.broker != BrokerKind::Kafka {
        return Ok(None);
    }
    let read = async {
        let client = Endpoint::of(admin, name, &cluster)?.admin()?;
        run_blocking(move || {
            let settings = client.cluster_id(CONNECT_TIMEOUT).and_then(|_| client.broker_settings(TIMEOUT));
            settings.map_err(|it| CommandError::Other(it.to_string()))
        })
        .await
    };
    match read.await.map(|brokers| short_producer_expiration(&brokers)) {
        Ok(found) if found == cluster.producer_expiration() => {}
        Ok(found) => drop(admin.set_cluster(name, |it| it.set_producer_expiration(found)).await?),
        Err(error) => {
            return Ok(Some(format!(
                "cannot read the producer expiration ({error}). Once that is resolved, run: {}",
                zmsctl!("doctor --cluster {}", name)
            )));
        }
    }
    Ok(None)
}

/// Fails unless the brokers accept the address and the credentials of `changed`, and are the same cluster as
/// before. `changed` reads the entry with the change. Other settings are not tried, so that they can be edited
/// during an outage.
pub(crate) async fn try_connection(
    (current, changed): (&Admin, &Admin),
    name: &ClusterName,
    timeout: Duration,
) -> Result<(), CommandError> {
    let Ok(before) = current.cluster(name).await else { return Ok(()) };
    let after = changed.cluster(name).await?;
    let credentials = |cluster: &ClusterMeta| {
        let is_credential =
            |key: &str| ["security.", "sasl.", "ssl.", "https."].iter().any(|it| key.starts_with(it));
        cluster.properties.clone().into_iter().filter(|(key, _)| is_credential(key)).collect::<Vec<_>>()
    };
    let has_moved = before.bootstrap != after.bootstrap;
    if !has_engine(name, &after) || (!has_moved && credentials(&before) == credentials(&after)) {
        return Ok(());
    }
    let refused = |reason: String| {
        CommandError::Refused(format!(
            "the new settings do not work from here: {reason}; nothing was changed. --force stores them anyway"
        ))
    };
    let brokers =
        Brokers::connect(changed, name, timeout).await.map_err(|problem| refused(problem.message))?;
    if after.broker == BrokerKind::RocketMq {
        try_a_topic(changed, &brokers).await.map_err(|problem| refused(problem.message))?;
    }
    // Without an id in the entry, only the old address tells which cluster is meant.
    if has_moved
        && before.kafka_id.is_none()
        && after.kafka_id.is_none()
        && brokers.capabilities().stable_cluster_id
        && let Ok(old) = Brokers::connect(current, name, timeout.min(ID_TIMEOUT)).await
        && old.id != brokers.id
    {
        return Err(refused(format!(
            "they lead to the cluster {}, and the current ones to {}",
            brokers.id, old.id
        )));
    }
    Ok(())
}

/// `RocketMQ`'s name servers answer without credentials, so only a request to a broker tries those.
async fn try_a_topic(admin: &Admin, brokers: &Brokers) -> Result<(), Problem> {
    let mut topics = admin.topics().await?;
    topics.retain(|entry| matches!(&entry.meta, Ok(Some(topic)) if topic.cluster == *brokers.cluster()));
    let Some(topic) = topics.iter().find_map(|entry| TopicName::new(&entry.name).ok()) else { return Ok(()) };
    let read =
        brokers.request("cannot read a topic", move |it| match it.admin.log_ranges(&topic, it.timeout) {
            Err(error) if error.kind != FailureKind::UnknownTopic => Err(error),
            _ => Ok(()),
        });
    read.await
}

/// Fails if the cluster would join a pool with another kind of broker.
pub(crate) async fn check_pool(
    admin: &Admin,
    pool: &str,
    name: &ClusterName,
    cluster: &ClusterMeta,
) -> Result<(), CommandError> {
    let entries = admin.clusters().await?;
    let others = entries.iter().filter_map(|it| Some((it.name.as_str(), it.meta.as_ref().ok()?.as_ref()?)));
    let members =
        others.filter(|(_, other)| other.pool_settings().is_ok_and(|it| it.pool.as_deref() == Some(pool)));
    ensure_one_engine(pool, members.chain([(name.as_str(), cluster)]))
}

/// Removes the queues of a RocketMQ broker that is gone, and returns the topics that had any.
pub(crate) async fn forget_broker(
    context: &Context,
    cluster: ClusterName,
    broker: String,
) -> Result<Vec<String>, CommandError> {
    let admin = context.admin().await?;
    // A migration stores offsets by partition number.
    admin.refuse_if_migrating(&cluster).await?;
    let client = Endpoint::read(&admin, &cluster).await?.admin()?;
    let timeout = context.timeout();
    run_blocking(move || match client.forget_broker(&broker, timeout) {
        Err(error) => {
            let what = format!("cannot forget {broker} in all topics (the command is safe to repeat)");
            Err(CommandError::Cluster { cluster, what, error })
        }
        Ok(None) => Err(CommandError::Refused(format!("cluster {cluster} is not a RocketMQ cluster"))),
        Ok(Some(topics)) if topics.is_empty() => {
            Err(CommandError::Missing(format!("no topic of cluster {cluster} has queues on {broker}")))
        }
        Ok(Some(topics)) => Ok(topics),
    })
    .await
}
